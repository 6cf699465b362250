//! Counts the records that a deletion or a truncation removes. Must not save them.

use truemirror_domain::side::Side;
use truemirror_rescue::Rescue;
use truemirror_verify::Surplus;

use super::subject::{Subject, Unknown};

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

impl Subject<'_> {
    /// Counts the records of these `cuts`, or of the whole topic if there are none. `own` has the
    /// offsets at which a rescue begins.
    pub(super) async fn amount(
        &self,
        cuts: &[(i32, Surplus)],
        own: &[(i32, i64)],
    ) -> Result<Amount, Unknown> {
        let (records, is_exact) = match cuts {
            [] => self.all_records().await?,
            cuts => (
                cuts.iter()
                    .map(|(_, cut)| cut.records)
                    .fold(0, u64::saturating_add),
                true,
            ),
        };
        let rescue = Rescue::counting(self.rescue_parts(self.unused_name(), || 0));
        let mut only_at_destination = 0_u64;
        for (index, from) in own {
            let found = Box::pin(rescue.save_partition(*index, *from)).await;
            only_at_destination = only_at_destination.saturating_add(found.map_err(Unknown::of)?);
        }
        Ok(Amount {
            records,
            is_exact,
            only_at_destination,
        })
    }

    async fn all_records(&self) -> Result<(u64, bool), Unknown> {
        let mut records = 0_u64;
        let mut bytes = 0_usize;
        let mut is_exact = true;
        for (index, ends) in self.ends(Side::Destination).await? {
            let mut next = ends.log_start;
            let end = ends.high_watermark;
            let mut reader = self.reader(Side::Destination, index, next..end);
            while bytes < COUNTED_BYTES && next < end {
                let Some(batch) = reader.next().await.map_err(Unknown::of)? else {
                    next = end;
                    break;
                };
                records =
                    records.saturating_add(batch.records.len().try_into().unwrap_or(u64::MAX));
                bytes = bytes.saturating_add(batch.size_bytes);
                next = batch.end_offset;
            }
            let unread = u64::try_from(end.saturating_sub(next)).unwrap_or(0);
            records = records.saturating_add(unread);
            is_exact &= unread == 0;
        }
        Ok((records, is_exact))
    }
}
