//! Detects whether other producers write to a destination broker while the mirror is catching up,
//! because catch-up then backs off to protect their latency. It samples the high watermarks of
//! partitions that are not mirrored, and `domain::throughput::other_producers` interprets them.

use std::sync::Arc;

use tracing::info;
use truemirror_domain::throughput::other_producers::{OtherProducers, Producers, SAMPLE};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::admin::permissions::{DESCRIBE, allowed, lacks};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::offsets::OffsetKind;

use crate::context::Context;
use crate::effects::Effects;
use crate::offsets::read_offsets;
use crate::response::{OthersResponse, Response};
use crate::timed_cluster::TimedCluster;

/// Sends the requests that are due. Returns whether other producers are affected by the load on
/// `broker`.
pub(super) fn search(
    others: &mut OtherProducers,
    broker: BrokerId,
    cx: &Context,
    effects: &mut Effects,
) -> Producers {
    if !cx.parts.config.append.back_off {
        return Producers::Absent;
    }

    let now = cx.started_at.elapsed();
    if others.begin_permission_check(now) {
        check_describe_permission(cx, effects);
    }
    for (leader, partitions) in &cx.topics.others {
        if others.looks(*leader).begin(now) {
            read_ends(*leader, partitions, cx, effects);
        }
    }

    others.at(broker, cx.topics.others.keys().copied())
}

fn check_describe_permission(cx: &Context, effects: &mut Effects) {
    let TimedCluster { cluster, timeout } = cx.destination();
    let sees_all_topics = async move {
        // No topic can have this name, so only a wildcard ACL covers it.
        let all_topics: [Arc<str>; 1] = ["*".into()];
        let connection = cluster.any(Lane::Control).await.ok()?;
        let permissions = allowed(&connection, &all_topics, timeout).await.ok()?;
        Some(permissions.values().any(|bits| !lacks(*bits, DESCRIBE)))
    };
    effects.send(
        async move { Response::Others(OthersResponse::SeesAllTopics(sees_all_topics.await)) },
    );
}

fn read_ends(leader: BrokerId, partitions: &[TopicPartition], cx: &Context, effects: &mut Effects) {
    let targets: Vec<_> = partitions.iter().map(|name| ((), name.clone())).collect();
    let TimedCluster { cluster, timeout } = cx.destination();
    effects.send(async move {
        let kind = OffsetKind::HighWatermark;
        let count = targets.len();
        let ends = read_offsets(&cluster, leader, kind, targets, timeout).await;
        Response::Others(OthersResponse::Ends {
            leader,
            sum: ends.iter().fold(0, |sum, ((), end)| end.wrapping_add(sum)),
            // A sample has at most `SAMPLE` partitions. If it is full, the broker may lead further
            // partitions that were not read.
            is_complete: ends.len() == count && count < SAMPLE,
        })
    });
}

pub(super) fn handle_response(others: &mut OtherProducers, response: OthersResponse, cx: &Context) {
    let now = cx.started_at.elapsed();
    match response {
        OthersResponse::SeesAllTopics(result) => {
            if others.permission_checked(result, now) {
                info!(
                    mirror = %cx.name,
                    "the destination may have other producers on topics that truemirror cannot \
                     see, so catch-up slows down whenever a broker responds slowly; grant Describe \
                     on all topics (--topic '*'), or set mirror.append.back_off = false"
                );
            }
        }
        OthersResponse::Ends {
            leader,
            sum,
            is_complete,
        } => {
            let looks = others.looks(leader);
            let before = looks.found();
            looks.ended(sum, is_complete, now);
            if looks.found() == Producers::Present && before != Producers::Present {
                info!(
                    mirror = %cx.name,
                    broker = %leader,
                    "other producers write to the destination broker, so catch-up slows down while \
                     it responds slowly; set mirror.append.back_off = false for full speed"
                );
            }
        }
    }
}
