//! Syncs consumer offsets backwards when both clusters are active and mirror each other's topics
//! under a prefix. A group may consume a copy on this mirror's source. Its offsets are then
//! *carried* to the original on the destination, so that the group can move there.
//! `domain::groups::carried` translates each offset.
//!
//! The opposite mirror created the copy. It writes a state record to the source's state topic for
//! every offset that it commits there. This mirror neither syncs nor carries those offsets, so an
//! offset never returns to the cluster that it came from.

mod originals;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use truemirror_coordinator::Unavailable;
use truemirror_coordinator::copies::OppositeRecords;
use truemirror_domain::groups::carried::{has_client_offsets, next_record};
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::group_records::{
    GroupRecords, GroupValue, all_recorded_offsets, group_offsets_key, own_offsets,
};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::commit_lanes::CommitLanes;
use truemirror_kafka::consumer_groups::offsets::{BrokerGroups, GroupCallError, Logs};

use self::originals::{LogsByCopy, Originals};
use super::commit::commit;
use super::commit_wait::CommitWait;
use super::idle::IdleGroups;
use super::offsets::{DestinationGroup, Offsets, OffsetsByGroup, OurOffsets, by_topic, commit_of};
use super::read::{list_destination, read_destination};
use super::records::{Change, RoundRecords};
use super::scope::Scope;
use super::stats::RoundStats;
use crate::jobs::context::MirrorContext;

/// How long after its start the job waits for the first read of the source's state topic.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a run of the offset sync waits to read the source's state topic to its end.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of groups and topics that a message names.
const SHOWN_NAMES: usize = 20;

type DestinationGroups = BTreeMap<Arc<str>, DestinationGroup>;

/// Carries the offsets of one mirror. It does nothing unless both directions have a topic prefix.
pub(super) struct Carrier {
    started_at: Instant,
    /// The state records of the opposite mirrors, as of the last read of the source's groups.
    opposite: OppositeRecords,
    /// False if these state records may be older than the consumer offsets that were read.
    is_current: bool,
    /// The offsets that clients have committed in the opposite mirrors' copies.
    in_copies: OffsetsByGroup,
    originals: Originals,
    idle: IdleGroups,
}

impl Carrier {
    pub(super) fn new() -> Self {
        Self {
            started_at: Instant::now(),
            opposite: OppositeRecords::default(),
            is_current: true,
            in_copies: OffsetsByGroup::new(),
            originals: Originals::default(),
            idle: IdleGroups::default(),
        }
    }

    /// Removes the offsets that the opposite mirror committed from the source's `responses`, and
    /// keeps those that clients committed in its copies for [`Self::carry`].
    #[truemirror_host::boxed]
    pub(super) async fn extract_client_offsets(
        &mut self,
        context: &MirrorContext,
        responses: &mut [(BrokerId, Result<BrokerGroups, GroupCallError>)],
    ) {
        self.in_copies.clear();
        let has_response = responses.iter().any(|(_, response)| response.is_ok());
        if context.source.view().prefix().is_empty() || !has_response {
            return;
        }
        self.read_opposite_records(context).await;

        let brokers = responses.iter_mut().flat_map(|(_, response)| response);
        for (group, offsets) in brokers.flat_map(|broker| &mut broker.offsets) {
            let Ok(offsets) = offsets else { continue };
            offsets.retain(|name, commit| {
                !self.opposite.has_synced_offset(group, name, commit.offset)
            });

            let in_copies: Offsets = offsets
                .iter()
                .filter(|(name, _)| self.opposite.follows_original(name))
                .map(|(name, commit)| (name.clone(), commit.clone()))
                .collect();
            if !in_copies.is_empty() {
                self.in_copies.insert(Arc::clone(group), in_copies);
            }
        }
    }

    /// Reads the opposite mirrors' state records from the source's state topic. A mirror writes the
    /// state record for an offset before it commits the offset. So reading that topic to its end
    /// accounts for every offset that was read before this call.
    async fn read_opposite_records(&mut self, context: &MirrorContext) {
        let first_read = async {
            // The first Metadata response of the source shows whether it has a state topic.
            context.topics.clone().wait_for(|set| set.known).await.ok();
            if let Some(model) = context.upstream.model() {
                model.until_loaded().await;
            }
        };
        timeout_at(self.started_at + LOAD_TIMEOUT, first_read)
            .await
            .ok();

        let destination = &context.destination;
        let model = context.upstream.model();
        let Some(model) = model.filter(|model| !model.opposite_mirrors(destination).is_empty())
        else {
            self.opposite = OppositeRecords::default();
            return;
        };

        let catching_up = context
            .upstream
            .read_to_end(&context.source, CATCH_UP_TIMEOUT);
        self.is_current = catching_up.await;
        self.opposite = model.opposite_records(destination);
    }

    /// Carries the offsets that [`Self::extract_client_offsets`] has kept. `shares` names the share groups.
    #[truemirror_host::boxed]
    pub(super) async fn carry(
        &mut self,
        context: &MirrorContext,
        scope: &Scope,
        shares: &BTreeSet<Arc<str>>,
        commit_wait: &mut CommitWait,
        records: &mut RoundRecords,
        stats: &mut RoundStats,
    ) -> Result<(), Unavailable> {
        let mut in_copies = take(&mut self.in_copies);
        if self.opposite.copies.is_empty() {
            return Ok(());
        }
        if !self.is_current && !in_copies.is_empty() {
            let message = "cannot read the whole state topic on the source, so consumer offsets \
                           are not synced from mirrored topics back to their originals";
            stats.note_retriable(message.to_owned());
            return Ok(());
        }

        // A group for which offsets were carried earlier is compared even if it has nothing to
        // carry now. That way its state record is removed once a client commits in the original.
        let carried = carried_records(context, &records.all);
        if !matches!(scope, Scope::Busy(_)) {
            for (_, group, _) in all_recorded_offsets(&carried) {
                in_copies.entry(Arc::clone(group)).or_default();
            }
        }
        self.idle.leave_out_of(scope, &mut in_copies);

        let mut own_stats = RoundStats::default();
        let originals = &mut self.originals;
        originals
            .find(context, &self.opposite, &in_copies, &mut own_stats)
            .await;
        let groups = Vec::from_iter(in_copies.keys().cloned());
        let at_destination = read_destination(context, &groups, shares, &mut own_stats).await;

        let mut pending = self.pending(&in_copies, &at_destination, &carried);
        leave_out_active(context, &mut pending, &at_destination, &mut own_stats).await;

        let copies = pending.values().flat_map(Offsets::keys).cloned().collect();
        let equal_logs = self
            .originals
            .equal_logs(context, &self.opposite, copies, &mut own_stats)
            .await;
        let mut consumer_offsets = self.choose_offsets(pending, &equal_logs, &at_destination);

        if own_stats.failed == 0 && own_stats.denied.is_empty() {
            let settled = in_copies.iter();
            for (group, offsets) in
                settled.filter(|(group, _)| !consumer_offsets.contains_key(*group))
            {
                self.idle.found_equal(group, offsets);
            }
        }

        // The group may have written its output to topics of this mirror. Its offsets must wait
        // until that output is mirrored, or it could skip work after moving.
        commit_wait
            .update(context, scope, &consumer_offsets, &at_destination, stats)
            .await;
        let logs = self.originals.logs_of_originals(equal_logs);
        delay(
            commit_wait,
            &mut consumer_offsets,
            &at_destination,
            &logs,
            stats,
        );
        commit_wait.record(context).await?;

        let changes = record_changes(&carried, &consumer_offsets, &at_destination);
        records.write(changes).await?;

        // Only the state records track which carried offsets truemirror committed, so the in-memory
        // tracking that `commit` updates is thrown away.
        let mut untracked = OurOffsets::new();
        commit(
            context,
            consumer_offsets,
            CommitLanes::SHARED,
            &at_destination,
            shares,
            &mut untracked,
            &mut own_stats,
        )
        .await;

        if let Some(message) = self.missing_permissions(context, &own_stats.denied, &in_copies) {
            stats.note_needs_operator(message);
        }
        stats.add_results(own_stats);
        Ok(())
    }

    /// Returns the offsets committed in copies that differ from those in the originals, except for
    /// groups that consume the original directly.
    fn pending(
        &self,
        in_copies: &OffsetsByGroup,
        at_destination: &DestinationGroups,
        carried: &GroupRecords,
    ) -> OffsetsByGroup {
        let mut pending = OffsetsByGroup::new();
        for (group, offsets) in in_copies {
            let Some(at_destination) = at_destination.get(group) else {
                continue;
            };

            let mut used_by_clients = by_topic(&at_destination.offsets);
            used_by_clients.retain(|topic, offsets| {
                own_offsets(carried, topic, group)
                    .is_none_or(|own| has_client_offsets(own, offsets))
            });

            let mut offsets = offsets.clone();
            offsets.retain(|name, committed| {
                self.originals.of(name).is_some_and(|original| {
                    !used_by_clients.contains_key(&original.topic)
                        && at_destination.offsets.get(&original) != Some(committed)
                })
            });
            if !offsets.is_empty() {
                pending.insert(Arc::clone(group), offsets);
            }
        }
        pending
    }

    /// Translates the `pending` offsets in copies into the offsets to commit in their originals.
    fn choose_offsets(
        &self,
        pending: OffsetsByGroup,
        equal_logs: &LogsByCopy,
        at_destination: &DestinationGroups,
    ) -> OffsetsByGroup {
        let mut consumer_offsets = OffsetsByGroup::new();
        for (group, offsets) in pending {
            for (name, committed) in offsets {
                let Some((logs, original)) = equal_logs.get(&name).zip(self.originals.of(&name))
                else {
                    continue;
                };

                // The commit metadata can list records that the consumer has processed, relative to
                // the offset. It would be wrong for a different offset, so it is dropped then.
                let target = match logs.carried_offset(committed.offset) {
                    offset if offset == committed.offset => committed,
                    offset => commit_of(offset),
                };
                let current = at_destination.get(&group);
                if current.and_then(|current| current.offsets.get(&original)) != Some(&target) {
                    let of_group = consumer_offsets.entry(Arc::clone(&group)).or_default();
                    of_group.insert(original, target);
                }
            }
        }
        consumer_offsets
    }

    /// Returns a message that names the `denied` groups, and the ACLs that truemirror needs to
    /// commit for them.
    fn missing_permissions(
        &self,
        context: &MirrorContext,
        denied: &BTreeSet<Arc<str>>,
        in_copies: &OffsetsByGroup,
    ) -> Option<String> {
        let mut groups = Vec::new();
        let mut topics = BTreeSet::new();
        for (group, offsets) in in_copies.iter().filter(|(_, offsets)| !offsets.is_empty()) {
            if denied.contains(group) {
                groups.push(&**group);
                let names = offsets.keys();
                topics.extend(names.filter_map(|name| self.originals.likely_name(&name.topic)));
            }
        }
        if groups.is_empty() {
            return None;
        }

        let shown: Vec<String> = groups.iter().map(|group| in_prose(group)).collect();
        let groups = groups.into_iter().take(SHOWN_NAMES);
        let topics = topics.into_iter().take(SHOWN_NAMES);
        let resources: Vec<&str> = topics
            .flat_map(|topic| ["--topic", topic])
            .chain(groups.flat_map(|group| ["--group", group]))
            .collect();
        Some(format!(
            "these groups consume a mirrored topic on the source, and may skip records if they \
             move to the original, because truemirror is not authorized to commit their offsets \
             there: {}; grant Read on {}: {}",
            abridged(&shown, SHOWN_NAMES),
            context.destination.name(),
            // The denial does not show which of these resources is guarded.
            context.destination.tools().grant(&["Read"], &resources)
        ))
    }
}

/// Replaces each offset that must still wait for the group's output to be mirrored with an older
/// one. Then drops the offsets that the destination already has.
fn delay(
    commit_wait: &mut CommitWait,
    consumer_offsets: &mut OffsetsByGroup,
    at_destination: &DestinationGroups,
    logs: &Logs,
    stats: &mut RoundStats,
) {
    consumer_offsets.retain(|group, offsets| {
        let Some(current) = at_destination.get(group).map(|current| &current.offsets) else {
            return false;
        };
        commit_wait.delay(group, offsets, current, logs, stats);
        offsets.retain(|name, commit| current.get(name) != Some(commit));
        !offsets.is_empty()
    });
}

/// Returns the state records about carried offsets: those in topics that this mirror did not
/// create.
fn carried_records(context: &MirrorContext, records: &GroupRecords) -> GroupRecords {
    let model = context.states.model();
    let own_copies = model.pick_all_topics(&context.mirror, |_| Some(()));
    all_recorded_offsets(records)
        .filter(|(topic, ..)| !own_copies.contains_key(*topic))
        .map(|(topic, group, own)| {
            (
                group_offsets_key(topic, group),
                GroupValue::Commits(own.clone()),
            )
        })
        .collect()
}

/// Drops the groups that have, or may have, members on the destination, because they run there
/// independently. The broker would reject their offsets, but a state record would already have been
/// written. If a member later committed the same offset, it would be mistaken for truemirror's.
async fn leave_out_active(
    context: &MirrorContext,
    pending: &mut OffsetsByGroup,
    at_destination: &DestinationGroups,
    stats: &mut RoundStats,
) {
    let coordinator = |group: &Arc<str>| Some(at_destination.get(group)?.coordinator);
    let brokers: BTreeSet<BrokerId> = pending.keys().filter_map(coordinator).collect();
    let listings = list_destination(context, brokers.iter().copied()).await;

    for (broker, listing) in brokers.into_iter().zip(listings) {
        match listing {
            Ok(has_members) => pending.retain(|group, _| has_members.get(group) != Some(&true)),
            Err(error) => {
                stats.unreached(&format!("groups of destination broker {broker}"), &error);
                pending.retain(|group, _| coordinator(group) != Some(broker));
            }
        }
    }
}

/// Returns the state records that must be written before `consumer_offsets` are committed, and the
/// removals of state records whose offsets are gone.
fn record_changes(
    carried: &GroupRecords,
    consumer_offsets: &OffsetsByGroup,
    at_destination: &DestinationGroups,
) -> Vec<Change> {
    let mut intended = BTreeMap::new();
    for (topic, group, _) in all_recorded_offsets(carried) {
        intended.insert((Arc::clone(topic), group), BTreeMap::new());
    }
    for (group, offsets) in consumer_offsets {
        for (topic, offsets) in by_topic(offsets) {
            intended.insert((topic, group), offsets);
        }
    }

    let mut changes = Vec::new();
    for ((topic, group), consumer_offsets) in intended {
        let Some(at_destination) = at_destination.get(group) else {
            continue;
        };
        let of_topic = TopicPartition::of(&topic, 0)..=TopicPartition::of(&topic, i32::MAX);
        let present = at_destination.offsets.range(of_topic);
        let present = present.map(|(name, commit)| (name.partition, commit.offset));

        let old = own_offsets(carried, &topic, group).cloned();
        let old = old.unwrap_or_default();
        let new = next_record(&old, &present.collect(), &consumer_offsets);
        if new != old {
            let value = (!new.offsets.is_empty()).then_some(GroupValue::Commits(new));
            changes.push((group_offsets_key(&topic, group), value));
        }
    }
    changes
}
