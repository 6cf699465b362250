//! Removes the copied commits that the active cluster of a pair has lost, as with a deleted group.
//! The next switch would bring them back. Must not remove a commit that this process has not seen
//! at the source, or that another client has made.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use kafka_protocol::messages::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use tracing::{info, warn};
use truemirror_domain::state_topic::group_records::{GroupRecords, own_commits};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::consumer_groups::offsets::{coordinators, read_offsets_at};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::Copies;
use crate::groups::Offsets;
use crate::jobs::context::MirrorContext;
use crate::jobs::source_topics::unchanged;

/// By group: the partitions in which it had a commit at the source.
#[derive(Default)]
pub(super) struct SeenCommits(BTreeMap<Arc<str>, BTreeSet<TopicPartition>>);

impl SeenCommits {
    /// Forgets the partitions that the mirror does not copy any more.
    pub(super) fn retain(&mut self, copies: &Copies) {
        self.0.retain(|_, seen| {
            seen.retain(|name| copies.contains_key(name));
            !seen.is_empty()
        });
    }

    /// Takes the source's commits in `copies`, and removes the commits that are gone. False if a
    /// broker has not responded.
    pub(super) async fn follow(
        &mut self,
        context: &MirrorContext,
        copies: &Copies,
        found: &BTreeMap<Arc<str>, Offsets>,
        records: &GroupRecords,
    ) -> bool {
        for (group, offsets) in found {
            self.0
                .entry(Arc::clone(group))
                .or_default()
                .extend(offsets.keys().cloned());
        }
        for (group, seen) in &mut self.0 {
            let is_gone = |name: &&TopicPartition| {
                copies.contains_key(*name)
                    && found.get(group).is_none_or(|now| !now.contains_key(*name))
            };
            let gone: BTreeSet<_> = seen.iter().filter(is_gone).cloned().collect();
            if !gone.is_empty() && remove(context, group, &gone, records).await.is_none() {
                return false;
            }
            seen.retain(|name| !gone.contains(name));
        }
        true
    }
}

/// The coordinator of a group, and its commits unless it refuses them for good.
async fn commits(cluster: &Cluster, group: &Arc<str>) -> Option<Option<(BrokerId, Offsets)>> {
    let limit = cluster.options().request_timeout;
    let found = match coordinators(cluster, from_ref(group), limit)
        .await
        .ok()?
        .remove(group)?
    {
        Ok(broker) => {
            let (_, offsets) = read_offsets_at(cluster, broker, from_ref(group), |_| false, limit)
                .await
                .ok()?
                .into_iter()
                .next()?;
            offsets.map(|offsets| (broker, offsets))
        }
        Err(code) => Err(code),
    };
    (!found.as_ref().is_err_and(|code| code.is_of_coordinator())).then(|| found.ok())
}

async fn remove(
    context: &MirrorContext,
    group: &Arc<str>,
    gone: &BTreeSet<TopicPartition>,
    records: &GroupRecords,
) -> Option<()> {
    // A listing can miss a group whose coordinator moves.
    let (Some((_, there)), Some((broker, mut here))) = (
        commits(&context.source, group).await?,
        commits(&context.destination, group).await?,
    ) else {
        return Some(());
    };
    here.retain(|name, commit| {
        gone.contains(name)
            && !there.contains_key(name)
            && own_commits(records, &name.topic, group)
                .is_some_and(|own| own.has(name.partition, commit.offset))
    });
    // Kafka also removes the commits of a deleted topic. Its copy stays, and needs them.
    let ids = here.keys().filter_map(|name| {
        let record = context
            .states
            .model()
            .topic(&context.mirror, &name.topic)
            .filter(TopicValue::is_copied)?;
        Some((
            Arc::clone(&name.topic),
            (record.source_topic_id, record.destination_topic_id),
        ))
    });
    let same = unchanged(&context.source, &context.destination, &ids.collect())
        .await
        .ok()?;
    let topics = same.iter().map(|topic| {
        let partitions = here.keys().filter(|name| name.topic == *topic).map(|name| {
            OffsetDeleteRequestPartition::default().with_partition_index(name.partition)
        });
        OffsetDeleteRequestTopic::default()
            .with_name(text(topic))
            .with_partitions(partitions.collect())
    });
    let request = OffsetDeleteRequest::default()
        .with_group_id(text(group))
        .with_topics(topics.collect());
    if request.topics.is_empty() {
        return Some(());
    }
    let connection = context
        .destination
        .broker(broker, Lane::Groups)
        .await
        .ok()?;
    let response = connection
        .call(&request, context.request_timeout)
        .await
        .ok()?;
    let codes = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|one| one.error_code);
    match codes
        .chain([response.error_code])
        .map(ErrorCode)
        .find(|code| !code.is_none())
    {
        None => {
            info!(mirror = %context.mirror, ?group, "the source has lost the commits of a group: truemirror has removed their copies")
        }
        Some(code) if code.is_of_coordinator() => return None,
        Some(code) => warn!(mirror = %context.mirror, ?group, %code,
            "the source has lost the commits of a group, and the destination keeps their copies; delete the group there. truemirror needs \
             the right Delete on a group for this"
        ),
    }
    Some(())
}
