//! At the end of a switch, checks whether the source received records after mirroring stopped.
//! Unless `switch --fence` has denied Write there, a producer can write at any time, and its
//! records are then missing on the destination. The result is only a warning, and never holds up
//! the switch.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::{StreamExt, stream};
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::switch::SwitchValue;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::offsets::OffsetKind::LogEnd;
use truemirror_kafka::records::log::Log;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_verify::bounds::TIMEOUT;

use super::ends::read_offsets;

/// The logs that are read at the same time.
const READ_AT_ONCE: usize = 8;

/// The offsets that were appended to each source partition since mirroring stopped.
type NewOffsets = BTreeMap<TopicPartition, Range<i64>>;

/// The warning about late records, if the source has any.
pub(super) async fn late_records_warning(
    context: &MirrorContext,
    switch: &SwitchValue,
) -> Result<Option<String>, String> {
    let model = context.states.model();
    let mut keys: Vec<_> = model.partitions_of(&context.mirror).into_keys().collect();
    keys.retain(|key| switch.has(&key.partition.topic));

    let partitions: Vec<_> = keys.iter().map(|key| key.partition.clone()).collect();
    let source_ends = read_offsets(
        &context.source,
        &partitions,
        LogEnd,
        context.request_timeout,
    )
    .await?;
    let new_offsets = keys.iter().filter_map(|key| {
        let stopped_at = model.last_mirror(key)?.last_mirror_offset;
        let source_end = *source_ends.get(&key.partition)?;
        Some((
            key.partition.clone(),
            offsets_since(stopped_at, source_end)?,
        ))
    });

    let late = Box::pin(written_by_clients(context, new_offsets.collect())).await?;
    let Some(((partition, offset), others)) = late.split_first() else {
        return Ok(None);
    };

    let more = match others.len() {
        0 => String::new(),
        count => format!(" (and in {count} more)"),
    };
    Ok(Some(format!(
        "{} received records after the switch, in {partition} from offset {offset}{more}, and they \
         are missing on {}. Stop their producer",
        context.source.name(),
        context.destination.name()
    )))
}

/// Returns the source offsets from `stopped_at`, where mirroring stopped, if there are any. A
/// negative `stopped_at` means that this offset is unknown.
fn offsets_since(stopped_at: i64, source_end: i64) -> Option<Range<i64>> {
    let has_grown = (0..source_end).contains(&stopped_at);
    has_grown.then_some(stopped_at..source_end)
}

/// Returns the source partitions whose new records come from clients, each with its first new
/// offset. New records need not come from clients: the destination is already writable, and a
/// reverse mirror copies its records to the source.
async fn written_by_clients(
    context: &MirrorContext,
    new_offsets: NewOffsets,
) -> Result<Vec<(TopicPartition, i64)>, String> {
    let partitions: Vec<_> = new_offsets.keys().cloned().collect();
    let destination_ends = read_offsets(
        &context.destination,
        &partitions,
        LogEnd,
        context.request_timeout,
    )
    .await;
    let destination_ends = destination_ends.unwrap_or_default();

    let mut reads = Vec::new();
    for (partition, offsets) in new_offsets {
        let destination_end = destination_ends.get(&partition);
        let source_is_ahead = destination_end.is_some_and(|end| *end < offsets.end);
        let record = context.record(&partition.topic);
        let topic_id = record.unwrap_or_default().source_topic_id;

        reads.push(async move {
            // The reverse mirror can never make the source's log longer than the destination's, so
            // a client must have written to the source.
            if source_is_ahead {
                return Ok(Some((partition, offsets.start)));
            }
            let log = Log::new(&context.source, &partition, topic_id).with_retry_timeout(TIMEOUT);
            let writer = log.writer_at(offsets.start).await;
            let writer = writer.map_err(|error| chain(&error).to_string())?;
            let is_copy = writer.is_some_and(is_of_truemirror);
            Ok::<_, String>((!is_copy).then_some((partition, offsets.start)))
        });
    }

    let mut reads = stream::iter(reads).buffered(READ_AT_ONCE);
    let mut late = Vec::new();
    while let Some(read) = reads.next().await {
        late.extend(read?);
    }
    Ok(late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_records_exist_only_if_the_source_ends_after_the_offset_where_mirroring_stopped() {
        let cases = [
            ("one more record", 10, 11, Some(10..11)),
            ("the first records of an empty log", 0, 3, Some(0..3)),
            ("equal ends", 10, 10, None),
            ("an empty log", 0, 0, None),
            ("the source has lost its tail", 10, 7, None),
            ("the stop has no offset", -1, 7, None),
        ];
        for (case, stopped_at, source_end, expected) in cases {
            assert_eq!(offsets_since(stopped_at, source_end), expected, "{case}");
        }
    }
}
