//! Reads the undecided records of the source, which are behind its last stable offset, when a partition is stopped. Other producers may
//! have finished records between those of an open transaction. Must not append, and must not run before all decided records are copied.
//!
//! A stop does not wait for transactions. An open transaction counts as aborted, so that the destination has nothing undecided.

use std::ops::Range;
use std::time::Duration;

use super::partition::Partition;
use crate::domain::partition::{Hidden, Transactions, Undecided};
use crate::domain::types::{BatchHeader, ProducerId, TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane};
use crate::kafka::reader::{ReadError, ReadOptions, VisibleReader};
use crate::wire::batch::RawBatch;

/// The time limit for reading one batch.
const PATIENCE: Duration = Duration::from_secs(5);

impl Partition {
    /// Adds transactions whose first records were left out to the aborted ones of an answer. Their end counts as an abort, even if the
    /// source has committed them since.
    pub(super) fn leave_out(
        &mut self,
        batches: &[RawBatch],
        aborted: &mut Vec<(ProducerId, i64)>,
        markers: &mut [bool],
    ) {
        let offset = self.queue.reading.offset;
        for one in &mut self.queue.left_out {
            if one.end_offset.is_some_and(|end| end <= offset) {
                continue;
            }
            aborted.push((one.producer_id, one.first_offset));
            let end = batches.iter().zip(&mut *markers).find(|(batch, _)| {
                let header = &batch.header;
                header.has(BatchHeader::CONTROL)
                    && header.producer_id == one.producer_id
                    && header.end_offset() > offset
            });
            if let Some((batch, marker)) = end {
                one.end_offset = Some(batch.header.end_offset());
                *marker = true;
            }
        }
    }
}

/// Reads `range`, from the last stable offset to the high watermark, and returns its transactions that are not committed. `None` if the
/// source does not answer.
pub(super) async fn undecided(
    cluster: &Cluster,
    partition: TopicPartition,
    topic_id: TopicId,
    range: Range<i64>,
) -> Option<Undecided> {
    let end_offset = range.end;
    let hidden = read(cluster, partition, topic_id, range).await;
    Some(Undecided {
        end_offset,
        hidden: hidden.ok()?,
    })
}

async fn read(
    cluster: &Cluster,
    partition: TopicPartition,
    topic_id: TopicId,
    range: Range<i64>,
) -> Result<Vec<Hidden>, ReadError> {
    let options = ReadOptions {
        patience: PATIENCE,
        ..ReadOptions::new(Lane::Compare, false)
    };
    let mut reader = VisibleReader::new(cluster.clone(), partition, topic_id, range, options);
    let mut transactions = Transactions::default();
    while let Some(batch) = reader.next().await? {
        if batch.transactional {
            transactions.see(
                batch.producer_id,
                batch.base_offset,
                batch.end_offset,
                batch.aborts,
            );
        }
    }
    Ok(transactions.end())
}
