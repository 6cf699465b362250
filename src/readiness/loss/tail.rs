//! Counts the source's records after the end offset of the destination's copy, which a failover
//! would lose. They have to be read, because markers and aborted records also take up offsets.
//! Comparing the two logs is left to `unmatched`.

use std::ops::Range;

use tokio::time::{Instant, timeout_at};
use tracing::debug;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::forecast::{Batch, Count, Tail, Uncopied};
use truemirror_domain::types::ProducerId;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;

/// At most this many offsets of a partition are read. The rest is estimated from the offsets.
const COUNTED_OFFSETS: i64 = 100_000;

/// The offsets to count.
#[derive(Debug)]
pub struct TailRead {
    pub log: Log,
    pub range: Range<i64>,
    /// Counting stops before the first batch of a producer for which this returns true.
    pub ends_at: fn(ProducerId) -> bool,
}

/// The records of a [`TailRead`].
#[derive(Debug)]
pub struct CountedTail {
    pub uncopied: Uncopied,
    /// The end of the range, or the offset at which `ends_at` stopped the count.
    pub end_offset: i64,
}

impl TailRead {
    /// Counts the records until the `deadline`. If the count is incomplete by then, the records
    /// read so far are the lower bound, the number of offsets is the upper bound, and the open
    /// transactions are unknown.
    pub async fn count(&self, deadline: Instant) -> CountedTail {
        let mut tail = Tail::default();
        let reading = timeout_at(deadline, self.read(&mut tail)).await;
        let uncopied = tail.end();

        if let Ok(Some(end_offset)) = reading {
            return CountedTail {
                uncopied,
                end_offset,
            };
        }
        let records = Count {
            least: uncopied.records.least,
            most: Some(self.range.end.saturating_sub(self.range.start)),
        };
        CountedTail {
            uncopied: Uncopied {
                records,
                open: None,
            },
            end_offset: self.range.end,
        }
    }

    /// Feeds the batches of the range into `tail`. Returns the offset at which the count ends;
    /// `None` if a part of the range was not read.
    async fn read(&self, tail: &mut Tail) -> Option<i64> {
        let Range { start, end } = self.range;
        let read_end = end.min(start.saturating_add(COUNTED_OFFSETS));
        let mut reader = self
            .log
            .read(start..read_end, IsolationLevel::ReadUncommitted);

        loop {
            let batch = match reader.next().await {
                Ok(Some(batch)) => batch,
                Ok(None) => return (read_end == end).then_some(end),
                Err(error) => {
                    debug!(
                        partition = %self.log.partition,
                        error = %chain(&error),
                        "could not count the records that are not mirrored yet"
                    );
                    return None;
                }
            };
            if (self.ends_at)(batch.producer_id) {
                return Some(batch.base_offset.max(start));
            }

            tail.see(&Batch {
                producer_id: batch.producer_id,
                transactional: batch.transactional,
                aborts: batch.aborts,
                records: i64::try_from(batch.records.len()).unwrap_or(i64::MAX),
                first_offset: batch.records.first().map(|record| record.offset),
            });
        }
    }
}
