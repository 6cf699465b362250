//! Counts the records that a repair would remove from a diverged destination topic, by deleting the
//! topic or truncating its logs, and how many of them exist only on the destination. It only
//! counts. `truemirror_rescue` saves the latter records in a rescue topic first.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{StreamExt, TryStreamExt, stream};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::permit::Approval;
use truemirror_rescue::{Pick, Rescue};
use truemirror_verify::PARTITIONS_AT_ONCE;
use truemirror_wire::records::Record;

use super::needs::Extent;
use super::subject::Subject;
use super::unknown::Unknown;

/// How many bytes of a topic are read to count its records. Beyond that, every offset counts as a
/// record.
const COUNTED_BYTES: usize = 4 << 20;

/// The size of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amount {
    /// The removed records, including those of aborted transactions.
    pub records: u64,
    /// False if `records` is an upper limit.
    pub is_exact: bool,
    /// Removed records that the source does not have. A rescue saves exactly these.
    pub only_at_destination: u64,
}

/// The records of some logs, as far as they are counted.
#[derive(Debug, Default)]
struct Tally {
    records: u64,
    has_unread_offsets: bool,
}

impl Tally {
    fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            has_unread_offsets: self.has_unread_offsets || other.has_unread_offsets,
        }
    }

    fn add_batch(&mut self, records: usize) {
        self.records = self
            .records
            .saturating_add(records.try_into().unwrap_or(u64::MAX));
    }

    /// Counts each of these offsets as a record, since it may hold one.
    fn add_unread(&mut self, offsets: Range<i64>) {
        let unread = u64::try_from(offsets.end.saturating_sub(offsets.start)).unwrap_or(0);
        self.records = self.records.saturating_add(unread);
        self.has_unread_offsets |= unread > 0;
    }
}

impl Subject<'_> {
    /// Counts the records that removing `extent` would take away. `rescue_starts` has the
    /// partitions that a rescue would read, each with its first offset.
    pub(super) async fn amount(
        &self,
        extent: Extent<'_>,
        rescue_starts: &[(i32, i64)],
    ) -> Result<Amount, Unknown> {
        let tally = match extent {
            Extent::Topic => self.count_whole_topic().await?,
            Extent::Ends(cuts) => {
                let records = cuts.iter().map(|(_, cut)| cut.records);
                Tally {
                    records: records.fold(0, u64::saturating_add),
                    ..Tally::default()
                }
            }
        };

        let nothing_covered = Approval::default();
        Ok(Amount {
            records: tally.records,
            is_exact: !tally.has_unread_offsets,
            only_at_destination: self.own_records(rescue_starts, &nothing_covered).await?,
        })
    }

    /// Counts the records that only the destination has. Each partition in `rescue_starts` is
    /// counted from the given offset on. Records whose removal is already permitted by `approval`
    /// are left out.
    pub async fn own_records(
        &self,
        rescue_starts: &[(i32, i64)],
        approval: &Approval,
    ) -> Result<u64, Unknown> {
        // This runs a rescue that only counts. It writes no timestamp, so its clock can be a
        // constant.
        let rescue = Rescue::counting(self.rescue_parts(self.unused_name(), || 0));

        let rescue = &rescue;
        let counts = stream::iter(rescue_starts.to_vec()).map(|(index, start)| async move {
            let from = start.max(approval.covers_all_below(index));
            let mut uncovered = |record: &Record| {
                if approval.covers(index, record.offset, record.timestamp) {
                    Pick::Skip
                } else {
                    Pick::Save
                }
            };
            Box::pin(rescue.save_picked(index, from, &mut uncovered)).await
        });

        let counts = counts
            .buffer_unordered(PARTITIONS_AT_ONCE)
            .try_collect::<Vec<u64>>()
            .await;
        Ok(counts
            .map_err(Unknown::of)?
            .into_iter()
            .fold(0, u64::saturating_add))
    }

    async fn count_whole_topic(&self) -> Result<Tally, Unknown> {
        let logs = self.ends(Side::Destination).await?;
        let bytes_read = &AtomicUsize::new(0);

        let counts = stream::iter(logs).map(|(index, ends)| {
            self.count_partition(index, ends.log_start..ends.high_watermark, bytes_read)
        });
        let tallies: Vec<_> = counts
            .buffer_unordered(PARTITIONS_AT_ONCE)
            .try_collect()
            .await?;
        Ok(tallies.into_iter().fold(Tally::default(), Tally::plus))
    }

    /// Counts the records in the `unread` offsets of one partition. It stops reading once
    /// `bytes_read`, which all partitions of the topic share, reaches `COUNTED_BYTES`.
    async fn count_partition(
        &self,
        index: i32,
        mut unread: Range<i64>,
        bytes_read: &AtomicUsize,
    ) -> Result<Tally, Unknown> {
        let mut tally = Tally::default();
        let mut reader = self.reader(Side::Destination, index, unread.clone());

        while bytes_read.load(Ordering::Relaxed) < COUNTED_BYTES && !unread.is_empty() {
            match reader.next().await.map_err(Unknown::of)? {
                Some(batch) => {
                    tally.add_batch(batch.records.len());
                    bytes_read.fetch_add(batch.size_bytes, Ordering::Relaxed);
                    unread.start = batch.end_offset;
                }
                None => unread.start = unread.end,
            }
        }
        tally.add_unread(unread);
        Ok(tally)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_count_is_exact_only_if_all_offsets_were_read() {
        let cases = [
            ("all is read", 9, 9, 3, false),
            ("the last batch ends behind the log", 12, 9, 3, false),
            ("four offsets are left", 5, 9, 7, true),
        ];
        for (case, position, end, records, has_unread_offsets) in cases {
            let mut partly_read = Tally::default();
            partly_read.add_batch(1);
            partly_read.add_unread(position..end);
            let mut fully_read = Tally::default();
            fully_read.add_batch(2);

            let tally = partly_read.plus(fully_read);

            assert_eq!(tally.records, records, "{case}");
            assert_eq!(tally.has_unread_offsets, has_unread_offsets, "{case}");
        }
    }
}
