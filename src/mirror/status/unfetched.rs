//! Polls the source's end offsets for partitions that have not been fetched for a while, for
//! example because their queue is full. Otherwise their reported lag would fall while the real lag
//! grows.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::partition::SourceEnds;

use crate::context::Context;
use crate::effects::Effects;
use crate::offsets::read_source_ends;
use crate::partition::{Partition, Partitions};
use crate::response::{PartitionResponse, Response};
use crate::timed_cluster::TimedCluster;

/// The end offsets from a Fetch response count as outdated after this time.
const OUTDATED_AFTER: Duration = Duration::from_secs(2);

fn has_outdated_ends(partition: &Partition, now: Instant) -> bool {
    partition.source.is_silent(now, OUTDATED_AFTER)
        && partition.state().copies()
        && partition.lag_records() > Some(0)
}

pub(crate) fn read_unfetched_ends(partitions: &Partitions, cx: &Context, effects: &mut Effects) {
    if !cx.parts.source_contact.view().reachable {
        return;
    }

    let now = Instant::now();
    let mut by_broker = BTreeMap::<_, Vec<_>>::new();
    for partition in partitions.iter() {
        if has_outdated_ends(partition, now)
            && partition.has_same_topics(cx)
            && let Some(broker) = partition.source.broker()
        {
            by_broker
                .entry(broker)
                .or_default()
                .push(partition.target());
        }
    }

    for (broker, targets) in by_broker {
        let TimedCluster {
            cluster: source,
            timeout,
        } = cx.source();
        effects.send(async move {
            let responses = read_source_ends(&source, broker, targets, timeout).await;
            let responses = responses.into_iter().filter_map(|(tag, ends)| {
                Some((tag, PartitionResponse::UnfetchedEnds(ends.ok()?)))
            });
            Response::Partitions(responses.collect())
        });
    }
}

pub(crate) fn unfetched_ends_read(partition: &mut Partition, ends: SourceEnds) {
    // A Fetch response with newer end offsets may have arrived since the request was sent.
    if has_outdated_ends(partition, Instant::now()) {
        partition.source.set_listed_ends(Some(ends));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Harness, response};

    #[tokio::test(start_paused = true)]
    async fn the_reported_lag_grows_while_a_partition_is_not_fetched() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let lag_after_listing = |harness: &mut Harness, end| {
            let ends = SourceEnds {
                last_stable_offset: end,
                high_watermark: end,
            };
            harness.respond(key, PartitionResponse::UnfetchedEnds(ends));
            let status = harness.status(key);
            status.source_last_stable_offset.zip(status.lag_records)
        };
        harness.fetched(key, response(100, 100, Vec::new()));
        tokio::time::advance(2 * OUTDATED_AFTER).await;
        assert_eq!(lag_after_listing(&mut harness, 900), Some((900, 890)));
        assert_eq!(harness.partition(key).unfetched(), 90);

        // The source's log now ends before the polled offset, and the response to an older poll
        // arrives late. The fetched end offset must win.
        harness.fetched(key, response(500, 500, Vec::new()));
        assert_eq!(lag_after_listing(&mut harness, 950), Some((500, 490)));
    }
}
