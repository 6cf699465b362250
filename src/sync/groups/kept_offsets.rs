//! Renews the consumer offsets in the copies of topics that are no longer mirrored. Kafka would
//! expire them (`offsets.retention.minutes`), and a failover that undoes a deletion would then
//! bring back the records without their groups.
//!
//! Each offset is committed again exactly as the destination has it, because a changed offset
//! counts as a sign that somebody uses the copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt, stream};
use tokio::time::Instant;
use tracing::warn;
use truemirror_config::Groups;
use truemirror_domain::error_chain::chain;
use truemirror_domain::groups::GroupKind;
use truemirror_domain::state_topic::unmirrored::Outlook;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::consumer_groups::commit_lanes::CommitLane;
use truemirror_kafka::consumer_groups::listing::GroupListing;
use truemirror_kafka::consumer_groups::offsets::{commit_at, refuses_for_members};

use super::offsets::{COMMITS_AT_ONCE, Offsets, RENEWED_AFTER};
use crate::jobs::context::MirrorContext;

#[derive(Debug, Default)]
pub(super) struct KeptOffsets {
    renewed_at: Option<Instant>,
}

impl KeptOffsets {
    /// Renews the offsets of the synced groups if that is due. Kafka keeps offsets for days, so
    /// whatever fails can wait for the next renewal.
    pub(super) async fn renew(&mut self, context: &MirrorContext, settings: &Groups) {
        let is_fresh = self
            .renewed_at
            .is_some_and(|at| at.elapsed() < RENEWED_AFTER);
        if is_fresh || !settings.sync || kept_topics(context).is_empty() {
            return;
        }

        let is_selected = |group: &str| settings.filter.matches(group);
        let limit = context.request_timeout;
        let listing =
            GroupListing::read(&context.destination, &is_selected, &BTreeSet::new(), limit).await;

        let topics = kept_topics(context);
        let mut commits = Vec::new();
        for (coordinator, response) in listing.by_broker {
            let Ok(groups) = response else {
                continue;
            };
            for (group, offsets) in groups.offsets {
                let mut offsets = offsets.unwrap_or_default();
                offsets.retain(|partition, _| topics.contains(&partition.topic));

                // Kafka does not expire the offsets of a share group.
                if !offsets.is_empty() && !groups.shares.contains(&group) {
                    commits.push(commit_again(context, coordinator, group, offsets));
                }
            }
        }
        let commits = stream::iter(commits).buffer_unordered(COMMITS_AT_ONCE);
        commits.collect::<()>().await;

        self.renewed_at = Some(Instant::now());
    }
}

/// Leaves out a copy that is being replaced, so that no old offset can land in the new topic.
fn kept_topics(context: &MirrorContext) -> BTreeSet<Arc<str>> {
    let model = context.states.model();
    let mut topics = model.hidden_topics(&context.mirror);
    topics.retain(|topic| model.replacement(&context.mirror, topic) != Outlook::Replacing);
    topics
}

async fn commit_again(
    context: &MirrorContext,
    coordinator: BrokerId,
    group: Arc<str>,
    offsets: Offsets,
) {
    let responses = commit_at(
        &context.destination,
        coordinator,
        CommitLane::SHARED,
        &group,
        GroupKind::Consumer,
        &offsets,
        context.request_timeout,
    )
    .await;

    // A group with members rejects the commit, so a running consumer is never rewound.
    let error = match responses {
        Ok(responses) => {
            let mut codes = responses.into_iter().map(|(_, code)| code);
            let code = codes.find(|code| !code.is_none() && !refuses_for_members(*code));
            code.map(|code| code.to_string())
        }
        Err(error) => Some(chain(&error).to_string()),
    };
    if let Some(error) = error {
        warn!(
            mirror = %context.mirror, ?group, error,
            "cannot renew the offsets of a group in topics that are no longer mirrored, retrying \
             in an hour"
        );
    }
}
