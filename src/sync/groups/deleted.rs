//! Deletes synced consumer offsets from the standby cluster once they disappear from the active one,
//! for example because the group was deleted. Otherwise the group would resume at them after a move,
//! and skip the records that it was meant to read again. An offset is deleted only if the source is
//! known to have had it, and truemirror itself committed it on the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use kafka_protocol::messages::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use tracing::{info, warn};
use truemirror_config::NameFilter;
use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::state_topic::group_records::{
    GroupRecords, all_recorded_offsets, own_offsets,
};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::consumer_groups::offsets::{coordinators, read_offsets_at};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::offsets::{Copies, Offsets, OffsetsByGroup};
use crate::jobs::context::MirrorContext;
use crate::jobs::source_topics::{topic_ids, unchanged};

const NAMED: usize = 5;

/// For each group, the partitions in which it had a committed offset on the source.
#[derive(Default)]
pub(super) struct SeenOffsets {
    by_group: BTreeMap<Arc<str>, BTreeSet<TopicPartition>>,
    has_recalled: bool,
}

impl SeenOffsets {
    /// Forgets the partitions that the mirror does not copy any more.
    pub(super) fn retain(&mut self, copies: &Copies) {
        self.by_group.retain(|_, seen| {
            seen.retain(|name| copies.contains_key(name));
            !seen.is_empty()
        });
    }

    /// Adds the offsets that an earlier process has synced, because a group may have been deleted
    /// while no process ran.
    ///
    /// The state records also list inherited offsets, which real consumers have left on the
    /// destination. Those are not beyond the log end at which mirroring began, unless a repair has
    /// removed records since. So only a later offset is known to come from the source.
    pub(super) fn recall(
        &mut self,
        context: &MirrorContext,
        records: &GroupRecords,
        filter: &NameFilter,
    ) {
        if std::mem::replace(&mut self.has_recalled, true) {
            return;
        }

        let (model, mirror) = (context.states.model(), &context.mirror);
        let repaired = model.noted_topics(NoteKind::Repaired, mirror);
        for (topic, group, own) in all_recorded_offsets(records) {
            if !filter.matches(group) || repaired.contains(topic) {
                continue;
            }

            for &(index, _) in &own.offsets {
                let key = MirrorPartition::new(mirror, topic, index);
                let adopted_end = model.partition(&key).map_or(-1, |state| state.adopted_end);
                let mut inherited = own.offsets.range((index, i64::MIN)..=(index, adopted_end));
                if adopted_end >= 0 && inherited.next().is_none() {
                    self.by_group
                        .entry(Arc::clone(group))
                        .or_default()
                        .insert(key.partition);
                }
            }
        }
    }

    /// Remembers the partitions in which the source's groups have offsets. Deletes the offsets that
    /// have disappeared there from the destination, for the mirrored partitions in `copies`.
    /// Returns false if a broker did not respond.
    pub(super) async fn follow(
        &mut self,
        context: &MirrorContext,
        copies: &Copies,
        at_source: &OffsetsByGroup,
        records: &GroupRecords,
    ) -> bool {
        for (group, offsets) in at_source {
            self.by_group
                .entry(Arc::clone(group))
                .or_default()
                .extend(offsets.keys().cloned());
        }

        let mut denied = Vec::new();
        for (group, seen) in &mut self.by_group {
            let is_gone = |name: &&TopicPartition| {
                copies.contains_key(*name)
                    && at_source
                        .get(group)
                        .is_none_or(|offsets| !offsets.contains_key(*name))
            };
            let gone: BTreeSet<_> = seen.iter().filter(is_gone).cloned().collect();

            if gone.is_empty() {
                continue;
            }

            match remove(context, group, &gone, records).await {
                Ok(()) => seen.retain(|name| !gone.contains(name)),
                Err(NotRemoved::Denied) => denied.push(Arc::clone(group)),
                Err(NotRemoved::TryAgain) => return false,
            }
        }

        let failure = (!denied.is_empty()).then(|| denial(context, &denied));
        context.jobs.last_reads().deleted_groups(failure);
        true
    }
}

/// In both cases, the next run of the offset sync retries.
enum NotRemoved {
    /// A broker did not respond, or a group coordinator is moving or loading.
    TryAgain,
    /// truemirror lacks Delete on the group.
    Denied,
}

fn denial(context: &MirrorContext, groups: &[Arc<str>]) -> ClusterDifference {
    let tools = context.destination.tools();
    let detail = format!(
        "the offsets of groups that were deleted on {} remain on {}, so these groups would skip \
         records there: {}. truemirror needs Delete on them; grant it: {}",
        context.source.name(),
        tools.name(),
        abridged(
            &Vec::from_iter(groups.iter().map(|group| in_prose(group).to_string())),
            NAMED
        ),
        tools.grant_each(
            &["Delete"],
            "--group",
            groups.get(..NAMED).unwrap_or(groups)
        )
    );
    ClusterDifference {
        has_known_cause: true,
        ..ClusterDifference::named(DifferenceKind::JobFailed, None, "deleted-groups", detail)
    }
}

/// Returns a group's coordinator and committed offsets, or `None` after a non-retriable error.
async fn read_committed_offsets(
    cluster: &Cluster,
    group: &Arc<str>,
) -> Result<Option<(BrokerId, Offsets)>, NotRemoved> {
    let limit = cluster.options().request_timeout;
    let groups = from_ref(group);
    let refused = |code: ErrorCode| {
        if code.is_coordinator_error() {
            Err(NotRemoved::TryAgain)
        } else {
            Ok(None)
        }
    };

    let mut located = coordinators(cluster, groups, limit)
        .await
        .or(Err(NotRemoved::TryAgain))?;
    let broker = match located.remove(group).ok_or(NotRemoved::TryAgain)? {
        Ok(broker) => broker,
        Err(code) => return refused(code),
    };

    let response = read_offsets_at(cluster, broker, groups, |_| false, limit).await;
    let (_, offsets) = response
        .or(Err(NotRemoved::TryAgain))?
        .into_iter()
        .next()
        .ok_or(NotRemoved::TryAgain)?;
    match offsets {
        Ok(offsets) => Ok(Some((broker, offsets))),
        Err(code) => refused(code),
    }
}

/// Deletes the offsets of `group` in the partitions `gone`, if the source confirms that they are
/// gone and truemirror committed them.
async fn remove(
    context: &MirrorContext,
    group: &Arc<str>,
    gone: &BTreeSet<TopicPartition>,
    records: &GroupRecords,
) -> Result<(), NotRemoved> {
    // ListGroups can miss a group whose coordinator is moving, so the source is asked for this
    // group by name.
    let at_source = read_committed_offsets(&context.source, group).await?;
    let at_destination = read_committed_offsets(&context.destination, group).await?;
    let (Some((_, at_source)), Some((coordinator, mut removable))) = (at_source, at_destination)
    else {
        return Ok(());
    };

    // During a migration, the group may still run on the destination if it consumes a topic that
    // has not moved to the source yet. Its offsets on the source were then only synced there, and
    // disappear because Kafka expires them after a week. The real ones must stay.
    if let Some(pairing) = context.states.pairing(&context.mirror)
        && let Some(pair) = pairing.records().migrating_pair()
        && removable.keys().any(|name| pair.stays(&name.topic))
    {
        return Ok(());
    }

    // An offset is deleted only if it is still missing on the source, and the destination has the
    // value that truemirror committed. So no consumer on the destination loses progress.
    removable.retain(|name, commit| {
        gone.contains(name)
            && !at_source.contains_key(name)
            && own_offsets(records, &name.topic, group)
                .is_some_and(|own| own.has(name.partition, commit.offset))
    });

    // Kafka also removes the offsets of a topic that is deleted on the source. The destination
    // topic stays and still needs them, so delete offsets only in topics that both clusters still
    // have.
    let mirrored = removable
        .keys()
        .filter_map(|name| {
            let record = context.record(&name.topic);
            let record = record.filter(TopicValue::is_copied)?;
            Some((Arc::clone(&name.topic), topic_ids(&record)))
        })
        .collect();
    let existing = unchanged(context.clusters(), &mirrored).await;
    let existing = existing.or(Err(NotRemoved::TryAgain))?;
    if existing.is_empty() {
        return Ok(());
    }

    let request = delete_request(group, &existing, &removable);
    send_deletion(context, group, coordinator, &request).await
}

/// Builds the request that deletes those `consumer_offsets` that are in `topics`.
fn delete_request(
    group: &Arc<str>,
    topics: &BTreeSet<Arc<str>>,
    consumer_offsets: &Offsets,
) -> OffsetDeleteRequest {
    let topics = topics.iter().map(|topic| {
        let partitions = consumer_offsets
            .keys()
            .filter(|name| name.topic == *topic)
            .map(|name| {
                OffsetDeleteRequestPartition::default().with_partition_index(name.partition)
            });
        OffsetDeleteRequestTopic::default()
            .with_name(text(topic))
            .with_partitions(partitions.collect())
    });
    OffsetDeleteRequest::default()
        .with_group_id(text(group))
        .with_topics(topics.collect())
}

/// Sends the OffsetDelete request. A non-retriable error is only logged.
async fn send_deletion(
    context: &MirrorContext,
    group: &Arc<str>,
    coordinator: BrokerId,
    request: &OffsetDeleteRequest,
) -> Result<(), NotRemoved> {
    let connection = context.destination.broker(coordinator, Lane::Groups).await;
    let connection = connection.or(Err(NotRemoved::TryAgain))?;
    let response = connection.call(request, context.request_timeout).await;
    let response = response.or(Err(NotRemoved::TryAgain))?;

    let first_error = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .chain([response.error_code])
        .map(ErrorCode)
        .find(|code| !code.is_none());
    match first_error {
        None => info!(
            mirror = %context.mirror, ?group,
            "a group's offsets were deleted on the source, so truemirror deleted them on the \
             destination"
        ),
        Some(code) if code.is_coordinator_error() => return Err(NotRemoved::TryAgain),
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => return Err(NotRemoved::Denied),
        Some(code) => warn!(
            mirror = %context.mirror, ?group, %code,
            "a group's offsets were deleted on the source, but remain on the destination; delete \
             the group there"
        ),
    }
    Ok(())
}
