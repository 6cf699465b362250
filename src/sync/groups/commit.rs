//! Commits synced consumer offsets on the destination, and counts the results for the current run
//! of the offset sync. `offsets` decides which offsets to commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use truemirror_domain::groups::GroupKind;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::commit_lanes::CommitLanes;
use truemirror_kafka::consumer_groups::offsets::{commit_at, refuses_for_members};
use truemirror_wire::error_code::ErrorCode;

use super::offsets::{COMMITS_AT_ONCE, DestinationGroup, OffsetsByGroup, OurOffsets};
use super::stats::RoundStats;
use crate::jobs::context::MirrorContext;

/// Sends each group's `consumer_offsets` to its group coordinator, and notes the accepted offsets
/// in `ours`. The requests are spread over the connections in `lanes`. `shares` names the share
/// groups.
pub(super) async fn commit(
    context: &MirrorContext,
    consumer_offsets: OffsetsByGroup,
    lanes: CommitLanes,
    at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
    shares: &BTreeSet<Arc<str>>,
    ours: &mut OurOffsets,
    stats: &mut RoundStats,
) {
    let consumer_offsets: Vec<_> = consumer_offsets
        .into_iter()
        .filter_map(|(group, offsets)| {
            Some((at_destination.get(&group)?.coordinator, group, offsets))
        })
        .zip(lanes.in_turn())
        .collect();
    let sent = stream::iter(consumer_offsets).map(|((broker, group, offsets), lane)| async move {
        let kind = if shares.contains(&group) {
            GroupKind::Share
        } else {
            GroupKind::Consumer
        };
        let responses = commit_at(
            &context.destination,
            broker,
            lane,
            &group,
            kind,
            &offsets,
            context.request_timeout,
        )
        .await;
        (group, offsets, responses)
    });
    let outcomes: Vec<_> = sent.buffer_unordered(COMMITS_AT_ONCE).collect().await;

    for (group, offsets, outcome) in outcomes {
        let responses = outcome.unwrap_or_else(|error| {
            stats.unreached(
                &format!("offset commit for group {}", in_prose(&group)),
                &error,
            );
            Vec::new()
        });

        let mut is_active = false;
        for (name, code) in responses {
            match code {
                ErrorCode::NONE => {
                    stats.committed += 1;
                    ours.note_accepted(&group, &name);
                }
                code if refuses_for_members(code) => is_active = true,
                code => {
                    let what = format!("offset commit for group {}, {name}", in_prose(&group));
                    stats.of_group(&context.destination, &group, &what, code);
                }
            }
        }
        if is_active {
            stats.has_members(
                context.destination.name(),
                &group,
                &offsets,
                at_destination.get(&group),
            );
        }
    }
}
