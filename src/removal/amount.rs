//! Counts the records that a deletion or a truncation removes. Must not save them.

use futures::{StreamExt, TryStreamExt, stream};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::permit::Approval;
use truemirror_rescue::{Pick, Rescue};
use truemirror_wire::records::Record;

use super::comparison::COMPARED_AT_ONCE;
use super::needs::Extent;
use super::subject::Subject;
use super::unknown::Unknown;

/// Bytes of a topic that are read to count its records. Behind them, every offset counts as a
/// record.
const COUNTED_BYTES: usize = 4 << 20;

/// The size of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amount {
    /// Removed records, with those of aborted transactions.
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
    bytes_read: usize,
    has_unread_offsets: bool,
}

impl Tally {
    fn may_read_more(&self) -> bool {
        self.bytes_read < COUNTED_BYTES
    }

    fn add_batch(&mut self, records: usize, bytes: usize) {
        self.records = self
            .records
            .saturating_add(records.try_into().unwrap_or(u64::MAX));
        self.bytes_read = self.bytes_read.saturating_add(bytes);
    }

    /// Each of these offsets can have a record.
    fn add_unread(&mut self, offsets: std::ops::Range<i64>) {
        let unread = u64::try_from(offsets.end.saturating_sub(offsets.start)).unwrap_or(0);
        self.records = self.records.saturating_add(unread);
        self.has_unread_offsets |= unread > 0;
    }
}

impl Subject<'_> {
    /// `rescue_starts` has the partitions that a rescue would read, each with its first offset.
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

    /// Counts the records that only the destination has. Each partition in `rescue_starts` counts
    /// from that offset on, without the records that the `approval` covers.
    pub async fn own_records(
        &self,
        rescue_starts: &[(i32, i64)],
        approval: &Approval,
    ) -> Result<u64, Unknown> {
        // A rescue that only counts writes no timestamp, so its clock is a constant.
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
            .buffer_unordered(COMPARED_AT_ONCE)
            .try_collect::<Vec<u64>>()
            .await;
        Ok(counts
            .map_err(Unknown::of)?
            .into_iter()
            .fold(0, u64::saturating_add))
    }

    async fn count_whole_topic(&self) -> Result<Tally, Unknown> {
        let mut tally = Tally::default();
        for (index, ends) in self.ends(Side::Destination).await? {
            let mut unread = ends.log_start..ends.high_watermark;
            let mut reader = self.reader(Side::Destination, index, unread.clone());

            while tally.may_read_more() && !unread.is_empty() {
                match reader.next().await.map_err(Unknown::of)? {
                    Some(batch) => {
                        tally.add_batch(batch.records.len(), batch.size_bytes);
                        unread.start = batch.end_offset;
                    }
                    None => unread.start = unread.end,
                }
            }
            tally.add_unread(unread);
        }
        Ok(tally)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_exact_until_an_offset_stays_unread() {
        let cases = [
            ("all is read", 9, 9, 3, false),
            ("the last batch ends behind the log", 12, 9, 3, false),
            ("four offsets are left", 5, 9, 7, true),
        ];
        for (case, position, end, records, has_unread_offsets) in cases {
            let mut tally = Tally::default();
            assert!(tally.may_read_more());

            tally.add_batch(3, COUNTED_BYTES);
            tally.add_unread(position..end);

            assert!(!tally.may_read_more());
            assert_eq!(tally.records, records, "{case}");
            assert_eq!(tally.has_unread_offsets, has_unread_offsets, "{case}");
        }
    }
}
