//! Counts the records of the source below the end of a copy that the copy does not have. Equal log ends prove nothing: a source can lose
//! its tail and take other records at the same offsets. Must not count the records behind the copy.

use std::ops::Range;
use std::time::Duration;

use truemirror_domain::failover::forecast::Count;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::record_format::differing_parts;
use truemirror_kafka::records::cursor::Cursor;
use truemirror_kafka::records::reader::{ReadError, ReadOptions, VisibleReader};

/// The time limit of each response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The most offsets that are compared. Earlier records are counted by their offsets.
const COMPARED_OFFSETS: i64 = 100_000;

/// The last record is searched in so many offsets, in turn. A log can end with markers and aborted records.
const WINDOWS: [i64; 3] = [4, 1_000, COMPARED_OFFSETS];

/// One log of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Log<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) topic_id: TopicId,
    pub(crate) start_offset: i64,
}

/// Both logs of a partition, up to an offset that both have reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overlap<'c> {
    pub(crate) partition: &'c TopicPartition,
    pub(crate) source: Log<'c>,
    pub(crate) destination: Log<'c>,
    pub(crate) end_offset: i64,
}

/// How the source's records in a range compare.
#[derive(Debug, Default)]
struct Compared {
    unmatched: i64,
    /// Whether the copy has the first and the last record; `None` if the range has no record.
    ends: Option<(bool, bool)>,
}

impl Overlap<'_> {
    /// The count if nothing can be compared.
    pub(crate) fn unknown(&self) -> Count {
        let offsets = self.end_offset.saturating_sub(self.source.start_offset);
        Count::up_to(offsets.max(0))
    }

    /// Counts the unmatched records. Unless the partition `is_failed`, an equal last record proves that there are none.
    pub(crate) async fn unmatched(&self, is_failed: bool) -> Result<Count, ReadError> {
        if !is_failed && self.ends_alike().await? {
            return Ok(Count::exactly(0));
        }
        let range = self.last(COMPARED_OFFSETS, self.source.start_offset);
        let compared = self.compare(range.clone()).await?;
        let earlier = match compared.ends {
            Some((true, _)) if !is_failed => 0,
            _ => range.start.saturating_sub(self.source.start_offset),
        };
        Ok(Count {
            least: compared.unmatched,
            most: Some(compared.unmatched.saturating_add(earlier)),
        })
    }

    async fn ends_alike(&self) -> Result<bool, ReadError> {
        let floor = self.source.start_offset.max(self.destination.start_offset);
        for offsets in WINDOWS {
            let range = self.last(offsets, floor);
            if let Some((_, last)) = self.compare(range.clone()).await?.ends {
                return Ok(last);
            }
            if range.start <= floor {
                break;
            }
        }
        // A copy that begins behind the source's end has none of the source's records.
        Ok(self.destination.start_offset <= self.end_offset)
    }

    fn last(&self, offsets: i64, floor: i64) -> Range<i64> {
        self.end_offset.saturating_sub(offsets).max(floor)..self.end_offset
    }

    async fn compare(&self, range: Range<i64>) -> Result<Compared, ReadError> {
        let mut source = self.records(self.source, &range);
        let mut destination = self.records(self.destination, &range);
        let mut compared = Compared::default();
        while let Some(record) = source.next().await? {
            let is_there = match destination.at(record.offset).await? {
                Some(copy) => differing_parts(&record, &copy).is_none(),
                // Each side removes old tombstones at its own time.
                None if record.value.is_none() => continue,
                None => false,
            };
            compared.unmatched = compared.unmatched.saturating_add(i64::from(!is_there));
            let first = compared.ends.map_or(is_there, |(first, _)| first);
            compared.ends = Some((first, is_there));
        }
        Ok(compared)
    }

    fn records(&self, log: Log<'_>, range: &Range<i64>) -> Cursor {
        let options = ReadOptions {
            request_timeout: TIMEOUT,
            patience: TIMEOUT,
            ..ReadOptions::new(Lane::Compare, true)
        };
        let range = range.start.max(log.start_offset)..range.end;
        let (cluster, partition) = (log.cluster.clone(), self.partition.clone());
        let reader = VisibleReader::new(cluster, partition, log.topic_id, range, options);
        Cursor::new(Some(reader.sparing()))
    }
}
