//! Finds the root cause when a mirror's last batches are at the wrong offsets: a record that
//! another producer wrote to the destination just before them.
//!
//! Batches that were in flight land after that record. If their responses are lost, a comparison
//! sees a difference only in those batches, and would blame the mirror.

use truemirror_domain::append::MAX_IN_FLIGHT;
use truemirror_domain::records::align::AlignFailure;
use truemirror_kafka::records::reader::ReadError;

use super::alignment::Request;

impl Request {
    /// If `failure` is a difference in one of the mirror's own batches, looks for a batch of
    /// another producer just before it, and returns that batch as the failure. Returns other
    /// failures as they are.
    pub(super) async fn first_cause(
        &self,
        failure: AlignFailure,
        log_start: i64,
    ) -> Result<AlignFailure, ReadError> {
        let difference_offset = match failure {
            AlignFailure::Differs { offset, .. } => offset,
            AlignFailure::Ahead { source_end, .. } => source_end,
            _ => return Ok(failure),
        };
        let written_from = self.common.adopted_end.unwrap_or(i64::MAX);

        let mut offset = difference_offset;
        // The mirror sends no further batch before it has seen the offset of the first batch in
        // flight. So at most `MAX_IN_FLIGHT` of its batches can follow the other producer's record,
        // and the search goes back no further.
        for _ in 0..=MAX_IN_FLIGHT {
            if offset < written_from.max(log_start) {
                break;
            }
            match self.sides.destination_batch(offset).await? {
                Some(batch) if self.own_producer_ids.contains(&batch.producer_id) => {
                    offset = batch.base_offset.saturating_sub(1);
                }
                Some(batch) if offset < difference_offset => {
                    return Ok(AlignFailure::ForeignWriter {
                        offset: batch.base_offset,
                        producer_id: batch.producer_id,
                    });
                }
                // The failure names the other producer already, or the log has no readable batch
                // there.
                _ => break,
            }
        }
        Ok(failure)
    }
}
