//! Counts the records of the source below the end of a copy that the copy does not have. Equal log
//! ends prove nothing: a source can lose its tail and take other records at the same offsets. Must
//! not count the records behind the copy.

use std::ops::Range;

use truemirror_domain::failover::forecast::Count;
use truemirror_kafka::records::log::Log;
use truemirror_verify::Unread;
use truemirror_verify::zip::ZipReader;

/// The most offsets that are compared. Earlier records are counted by their offsets.
const COMPARED_OFFSETS: i64 = 100_000;

/// The last record is searched in so many offsets, in turn. A log can end with markers and aborted
/// records.
const WINDOWS: [i64; 3] = [4, 1_000, COMPARED_OFFSETS];

/// Both logs of a partition, up to an offset that both have reached.
#[derive(Debug)]
pub(crate) struct Overlap {
    pub(crate) source: Log,
    pub(crate) destination: Log,
    pub(crate) source_start: i64,
    pub(crate) destination_start: i64,
    pub(crate) end_offset: i64,
}

/// How the source's records in a range compare.
#[derive(Debug, Default)]
struct Compared {
    unmatched: i64,
    /// Whether the copy has the first and the last record; `None` if the range has no record.
    ends: Option<(bool, bool)>,
}

impl Overlap {
    /// The count if nothing can be compared.
    pub(crate) fn unknown(&self) -> Count {
        let offsets = self.end_offset.saturating_sub(self.source_start);
        Count::up_to(offsets.max(0))
    }

    /// Counts the unmatched records. Unless the partition `is_failed`, an equal last record proves
    /// that there are none.
    pub(crate) async fn unmatched(&self, is_failed: bool) -> Result<Count, Unread> {
        if !is_failed && self.ends_alike().await? {
            return Ok(Count::exactly(0));
        }
        let range = self.last(COMPARED_OFFSETS, self.source_start);
        let compared = self.compare(range.clone()).await?;
        let earlier = match compared.ends {
            Some((true, _)) if !is_failed => 0,
            _ => range.start.saturating_sub(self.source_start),
        };
        Ok(Count {
            least: compared.unmatched,
            most: Some(compared.unmatched.saturating_add(earlier)),
        })
    }

    async fn ends_alike(&self) -> Result<bool, Unread> {
        let floor = self.source_start.max(self.destination_start);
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
        Ok(self.destination_start <= self.end_offset)
    }

    fn last(&self, offsets: i64, floor: i64) -> Range<i64> {
        self.end_offset.saturating_sub(offsets).max(floor)..self.end_offset
    }

    async fn compare(&self, range: Range<i64>) -> Result<Compared, Unread> {
        let read = |log: &Log, start| log.read(range.start.max(start)..range.end, true).sparing();
        let copy = read(&self.destination, self.destination_start);
        let mut logs = ZipReader::new(read(&self.source, self.source_start), [copy]);
        let mut compared = Compared::default();
        while let Some(pair) = logs.next_pair().await? {
            let is_there = match pair.records() {
                (None, _) => continue,
                // Each side removes old tombstones at its own time.
                (Some(record), None) if record.value.is_none() => continue,
                _ => pair.is_equal(),
            };
            compared.unmatched = compared.unmatched.saturating_add(i64::from(!is_there));
            let first = compared.ends.map_or(is_there, |(first, _)| first);
            compared.ends = Some((first, is_there));
        }
        Ok(compared)
    }
}
