//! Reads a kept copy once before it may be removed, to find its size and any records that the
//! active cluster never had. The original is gone, so only a batch's producer ID tells whether
//! truemirror or a client wrote it.

use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::unmirrored::Contents;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;

use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// The maximum number of bytes that one call reads, so that a large copy does not hold up the
/// others.
const BYTES_AT_ONCE: u64 = 256 << 20;

/// Reads the copy from where the last call left off, and adds what it finds to `contents`.
pub(super) async fn continue_reading(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    contents: &mut Contents,
) -> Result<(), StepError> {
    let offsets = |kind| context.requests.ends(&context.destination, topic, kind);
    let ends = offsets(OffsetKind::LogEnd).await?;
    let is_read = |(index, end): (&i32, &i64)| {
        contents
            .partitions
            .get(index)
            .is_some_and(|read| read.read_end >= *end)
    };
    contents.is_complete = ends.iter().all(is_read);
    if contents.is_complete {
        return Ok(());
    }

    let starts = offsets(OffsetKind::LogStart).await?;
    let shared = shared_offsets(context, topic, ids, &ends);
    let byte_limit = contents.bytes.saturating_add(BYTES_AT_ONCE);

    for ((index, end), shared) in ends.into_iter().zip(shared) {
        let partition = contents.partitions.entry(index).or_default();
        partition.read_end = partition
            .read_end
            .max(starts.get(&index).copied().unwrap_or(0));

        let log = Log::new(
            &context.destination,
            &TopicPartition::of(topic, index),
            ids.destination,
        )
        .with_timeout(context.request_timeout);
        let mut reader = log
            .read(partition.read_end..end, IsolationLevel::ReadUncommitted)
            .sparing();
        while let Some(batch) = reader
            .next()
            .await
            .map_err(|error| StepError::Waiting(chain(&error).to_string()))?
        {
            // A client's record outside the shared offsets may exist only here. All records from
            // the first such one on count as the copy's own, which can only overestimate them.
            if !is_of_truemirror(batch.producer_id) {
                let mut offsets = batch.records.iter().map(|record| record.offset);
                partition.own_from = partition
                    .own_from
                    .or_else(|| offsets.find(|offset| !shared.contains(offset)));
            }
            if let Some(last) = batch.records.last() {
                partition.records_end = last.offset.saturating_add(1);
            }

            partition.read_end = batch.end_offset;
            contents.bytes = contents
                .bytes
                .saturating_add(batch.size_bytes.try_into().unwrap_or(u64::MAX));
            if contents.bytes >= byte_limit {
                return Ok(());
            }
        }
        partition.read_end = partition.read_end.max(end);
    }
    contents.is_complete = true;
    Ok(())
}

/// Returns, for each partition, the offsets at which the source had the same records although
/// truemirror did not write them here. Clients wrote these while the destination was the active
/// cluster, or before mirroring began.
fn shared_offsets(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    ends: &OffsetsByPartition,
) -> Vec<Range<i64>> {
    let partitions = i32::try_from(ends.len()).unwrap_or(i32::MAX);
    let began_at = context.ask_earlier(|earlier| earlier.source_began_at(topic, ids, partitions));

    let turns = (0..).zip(context.newest_turns(topic, ids, partitions));
    let shared = turns.map(|(index, turn)| {
        let state = context
            .partition(topic, index)
            .filter(|value| value.state != PartitionState::Stopped)
            .unwrap_or_default();

        // Both logs were equal from where the source began up to where they were last compared, or
        // up to a known divergence.
        let compared_end = turn.shared_end.max(state.adopted_end);
        let differs_at = state
            .divergence
            .map(|divergence| divergence.offset)
            .filter(|offset| *offset >= 0);

        let start = began_at.get(&index).copied().unwrap_or(0);
        start..differs_at.map_or(compared_end, |offset| offset.min(compared_end))
    });
    shared.collect()
}
