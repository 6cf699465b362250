//! Finds out whether the beginning of a compacted log is a copy of the source without its end. Must not change the log.
//!
//! A record in the end lets the cleaner remove the older records of its key. Without the end, the key would have no value. Each broker cleans
//! its replica at its own times, so all replicas are compared.

use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::Side;
use truemirror_kafka::records::cursor::Cursor;

use super::guarantees::Guarantees;
use super::pass::Unread;
use super::report::LogRange;
use super::sides::Sides;
use crate::comparer::Comparer;

/// The part of a compacted log that is to stay.
#[derive(Debug)]
pub(super) struct Beginning<'a> {
    pub(super) sides: &'a Sides,
    pub(super) replicas: &'a [BrokerId],
    pub(super) range: LogRange,
    /// The source's last stable offset.
    pub(super) source_end: i64,
    /// True to leave out the destination's aborted transactions.
    pub(super) committed: bool,
    pub(super) guarantees: Guarantees,
}

impl Beginning<'_> {
    /// `None` if the range can stay. Otherwise the offset from which the destination can have records that the source lacks for good.
    pub(super) async fn damage(&self) -> Result<Option<i64>, Unread> {
        let (sides, range) = (self.sides, self.range);
        let mut source = Cursor::new(Some(sides.reader(Side::Source, range, true)));
        let replica = |broker: &BrokerId| {
            let reader = sides.reader(Side::Destination, range, self.committed);
            (
                Cursor::new(Some(reader.of_replica(*broker))),
                Comparer::new(true),
            )
        };
        let mut replicas: Vec<_> = self.replicas.iter().map(replica).collect();
        let mut own_from = None;
        loop {
            let mut next = source.offset().await.map_err(Unread::source)?;
            for (log, _) in &mut replicas {
                next = lower(next, log.offset().await.map_err(Unread::destination)?);
            }
            let Some(offset) = next else { break };
            let theirs = source.at(offset).await.map_err(Unread::source)?;
            for (log, comparer) in &mut replicas {
                let ours = log.at(offset).await.map_err(Unread::destination)?;
                if comparer.compare(theirs.as_ref(), ours.as_ref()).is_some() {
                    own_from = lower(own_from, Some(offset));
                }
                // A record in the end has replaced this tombstone. Consumers that have read the key would miss its deletion.
                if let (Some(record), None) = (&theirs, &ours)
                    && self.guarantees.keeps_tombstone(record)
                {
                    comparer.demand(record);
                }
            }
        }
        for (log, comparer) in &replicas {
            if comparer.overflowed() {
                return Ok(Some(range.start));
            }
            // No reader gets to the end of a log that ends with a hole.
            if comparer.lacks(Side::Destination) || log.batch_end() != Some(range.end) {
                own_from = lower(own_from, Some(range.end));
            }
        }
        // One replica is enough to find keys that the source has deleted.
        if let Some((_, comparer)) = replicas.first_mut() {
            let later = LogRange {
                start: range.end,
                end: self.source_end,
            };
            let mut later = sides.reader(Side::Source, later, true);
            let read = comparer.look_ahead(Side::Source, &mut later).await;
            read.map_err(Unread::source)?;
            if comparer.lacks(Side::Source) {
                own_from = lower(own_from, comparer.lacking().map(|(offset, _)| offset));
            }
        }
        Ok(own_from)
    }
}

/// The lower one of the offsets that are there.
pub(super) fn lower(one: Option<i64>, other: Option<i64>) -> Option<i64> {
    one.into_iter().chain(other).min()
}
