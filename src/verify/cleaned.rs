//! Checks whether a diverged, compacted log would be a correct copy of the source once its diverged
//! tail is truncated.
//!
//! A record in the tail lets the cleaner remove the older records of its key. After the truncation,
//! that key would have no value. Each broker cleans its replica on its own schedule, so all
//! replicas are compared.

use std::ops::Range;

use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::BrokerId;
use truemirror_kafka::records::isolation::IsolationLevel::{self, ReadCommitted};

use super::guarantees::Guarantees;
use super::sides::{Sides, Unread};
use super::zip::{DESTINATION, ZipReader};
use crate::comparer::Comparer;

/// The part of a compacted destination log that a truncation would keep.
#[derive(Debug)]
pub(super) struct KeptRange<'a> {
    pub(super) sides: &'a Sides,
    pub(super) replicas: &'a [BrokerId],
    pub(super) range: Range<i64>,
    /// The source's last stable offset.
    pub(super) source_end: i64,
    /// The isolation level for reading the destination.
    pub(super) isolation: IsolationLevel,
    pub(super) guarantees: BySide<Guarantees>,
}

impl KeptRange<'_> {
    /// Returns `None` if the range is a correct copy on all replicas, and can stay. Otherwise the
    /// whole log must be mirrored again, and the result is the offset from which the destination
    /// may have records that the source lacks permanently.
    pub(super) async fn first_damaged_offset(&self) -> Result<Option<i64>, Unread> {
        let sides = self.sides;
        let range = &self.range;
        let copy = || sides.destination.read(range.clone(), self.isolation);
        let copies = self.replicas.iter().map(|id| copy().of_replica(*id));
        let mut logs = ZipReader::new(sides.source.read(range.clone(), ReadCommitted), copies);

        let indexes = (DESTINATION..).take(self.replicas.len());
        let mut replicas: Vec<_> = indexes.map(|log| (log, Comparer::new(true))).collect();

        let mut own_from = None;
        while let Some(offset) = logs.next_pair().await?.map(|pair| pair.offset) {
            for (log, comparer) in &mut replicas {
                let (source_record, replica_record) = logs.zip.pair(*log).records();
                if comparer.compare(source_record, replica_record).is_some() {
                    own_from = lower(own_from, Some(offset));
                }

                // A log must not lack a tombstone that is too young to have expired, unless it has
                // a later record of that key. The cleaner may have dropped the tombstone for a
                // record in the tail that is truncated or was lost. The consumers of that log would
                // then miss the deletion.
                let (lacking, record) = match (source_record, replica_record) {
                    (Some(record), None) => (Side::Destination, record),
                    (None, Some(record)) => (Side::Source, record),
                    _ => continue,
                };
                if self.guarantees[lacking].keeps_tombstone(record) {
                    comparer.demand(lacking, record);
                }
            }
        }

        for (log, comparer) in &replicas {
            // There are too many keys to check, so to be safe the whole range counts as existing
            // only on the destination.
            if comparer.overflowed() {
                return Ok(Some(range.start));
            }
            // A replica is damaged if it lacks the latest record of a key. It also is if compaction
            // has removed the last batch of the range: no consumer could reach the end of the
            // truncated log.
            let end = logs.zip.batch(*log).map(|batch| batch.end_offset);
            if comparer.lacks(Side::Destination) || end != Some(range.end) {
                own_from = lower(own_from, Some(range.end));
            }
        }

        // Look for records that the destination has and the source lacks, with no later record of
        // their key on the source. One replica is enough to find these keys, which the source has
        // deleted.
        if let Some((_, comparer)) = replicas.first_mut() {
            let mut later = sides.source.read(range.end..self.source_end, ReadCommitted);
            let read = comparer.look_ahead(Side::Source, &mut later).await;
            read.map_err(Unread::source)?;
            if comparer.lacks(Side::Source) {
                own_from = lower(own_from, comparer.lacking().map(|(offset, _)| offset));
            }
        }
        Ok(own_from)
    }
}

/// Returns the lower of two optional offsets, or the only one.
fn lower(first: Option<i64>, second: Option<i64>) -> Option<i64> {
    first.into_iter().chain(second).min()
}
