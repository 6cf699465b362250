//! Keeps the lag of FAILED and PAUSED (*resting*) partitions up to date. They are not fetched, so
//! their end offsets are polled on both clusters instead.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use truemirror_domain::partition::SourceEnds;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_kafka::offsets::OffsetKind;

use crate::context::Context;
use crate::effects::{Effects, Timer};
use crate::keys::Tag;
use crate::offsets::{read_offsets, read_source_ends};
use crate::partition::{Partition, Partitions};
use crate::response::Response;

/// The pause between two reads, and the time limit of each.
const READ_EVERY: Duration = Duration::from_secs(2);

fn is_resting(partition: &Partition) -> bool {
    !partition.state().has_work()
        && matches!(
            partition.shown_state(),
            PartitionState::Failed | PartitionState::Paused
        )
}

pub(crate) fn read_resting_ends(partitions: &mut Partitions, cx: &Context, effects: &mut Effects) {
    let mut at_source = BTreeMap::<_, Vec<_>>::new();
    let mut at_destination = BTreeMap::<_, Vec<_>>::new();
    for partition in partitions.iter_mut() {
        if !is_resting(partition) {
            continue;
        }
        if !partition.has_same_topics(cx) {
            partition.logs.source_ends = None;
            continue;
        }

        if let Some((broker, _)) = cx.parts.source.leader(partition.name()) {
            at_source
                .entry(broker)
                .or_default()
                .push(partition.target());
        }
        if let Some(broker) = partition.destination.broker() {
            at_destination
                .entry(broker)
                .or_default()
                .push(partition.target());
        }
    }

    let source = cx.parts.source.clone();
    let destination = cx.parts.destination.clone();
    effects.send(async move {
        let at_source = at_source
            .into_iter()
            .map(|(broker, targets)| read_source_ends(&source, broker, targets, READ_EVERY));
        let at_destination = at_destination.into_iter().map(|(broker, targets)| {
            let read = read_offsets(
                &destination,
                broker,
                OffsetKind::HighWatermark,
                targets,
                READ_EVERY,
            );
            tokio::time::timeout(READ_EVERY, read)
        });

        let (source, destination) = futures::join!(join_all(at_source), join_all(at_destination));

        let source_ends = source
            .into_iter()
            .flatten()
            .filter_map(|(tag, ends)| Some((tag, ends.ok()?)));
        let watermarks = destination.into_iter().flatten().flatten();
        Response::RestingEnds {
            source_ends: source_ends.collect(),
            destination_high_watermarks: watermarks.collect(),
        }
    });
}

pub(crate) fn resting_ends_read(
    partitions: &mut Partitions,
    source: &[(Tag, SourceEnds)],
    destination: &[(Tag, i64)],
    effects: &mut Effects,
) {
    effects.wake_in(READ_EVERY, Timer::ShownEnds);

    for (tag, ends) in source {
        if let Some(partition) = partitions.current(*tag) {
            partition.logs.source_ends = Some(*ends);
            partition.source.set_listed_ends(None);
        }
    }
    for (tag, high_watermark) in destination {
        if let Some(partition) = partitions.current(*tag) {
            partition.high_watermark_read(*high_watermark);
        }
    }
}
