//! Updates a mirrored topic's state from the metadata of both clusters. It detects by topic ID that
//! the original or the copy was deleted or recreated. Otherwise it chooses the next step: create
//! the copy, add partitions, or hold it. Steps are only queued here.

use std::sync::Arc;

use truemirror_domain::failover::additions::is_new;
use truemirror_domain::partition::write_failed;
use truemirror_domain::reasons::{Code, Reason, recover_command};
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::side::Side;
use truemirror_domain::standing::{Standing, TopicUsage};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::topics::desired::{
    TopicAction, TopicGate, TopicIdentity, compare_topic_ids, next_step,
};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::{Metadata, TopicMetadata};

use super::phase::{Change, CopySighting, TopicPhase};
use super::{Failure, Topic, write_states};
use crate::topics::context::Context;
use crate::topics::describe::{count, is_led};
use crate::topics::events::{Effect, Effects, Ready, TopicWork};

/// Whether the topics in the clusters' metadata are still the ones that were being mirrored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListedIdentity {
    Same,
    /// The topic has failed, or must wait for the next metadata.
    Other,
    /// The destination has lost or replaced the topic, and an operator has already run
    /// `truemirror recover` on it.
    Recovered,
}

impl Topic {
    /// Called when the source's metadata contains the topic. Stores its id and partition count, and
    /// the `history`: the records that both logs share from earlier mirroring. The history is not
    /// replaced while a step is queued or running.
    pub(super) fn on_listed(
        &mut self,
        context: &Context,
        original: &TopicMetadata,
        history: Vec<CommonRecords>,
        effects: &mut Effects,
    ) {
        if !self.is_ready() {
            self.entry.partitions = count(original);
        }
        // The id can still be unknown, because an operator's command can create the topic's state
        // record without it.
        if self.entry.source_topic_id.is_zero() {
            self.entry.source_topic_id = original.topic_id;
        }
        self.missed_at_source = 0;

        if self.is_busy() {
            if self.seen.stop {
                effects.push(Effect::Retry);
            }
            return;
        }

        self.entry.shared = history;
        self.seen.stop = context.prepared_for(&self.name) == DesiredState::Stopped;
    }

    /// Compares the ids of the source's topic and of the destination's topic with the known ids.
    pub(super) fn identify(
        &mut self,
        context: &Context,
        original: &TopicMetadata,
        copy: Option<&TopicMetadata>,
        effects: &mut Effects,
    ) -> ListedIdentity {
        // The process that coordinates the mirror may have accepted a new source topic, and begun
        // to copy it, before this process sees it in the metadata.
        let recorded = context.record(&self.name);
        if !self.has_permanent_failure()
            && recorded.is_some_and(|record| record.source_topic_id == original.topic_id)
        {
            self.entry.source_topic_id = original.topic_id;
        }

        if context.is_recreating(&self.name) {
            // A repair is in progress, so no other step may create the topic, add partitions or
            // change its configs. But while the old topic exists, its partitions must still be
            // assigned to processes, because the repair waits for those to confirm that they have
            // stopped appending.
            if let Some(copy) = copy
                && !self.is_ready()
            {
                self.on_prepared(ready(copy, count(original)), effects);
            }
            return ListedIdentity::Other;
        }

        let known = self.entry.source_topic_id;
        if let Some(absence) = self.absence
            && (absence.is_over(known, original.topic_id)
                || (!known.is_zero() && self.is_untouched(context)))
        {
            // The missing topic is back, or it is a new topic and nothing was mirrored since the
            // last stop. A process that missed the deletion would accept that new topic, so this
            // one does too.
            self.absence = None;
            self.phase.apply(Change::CopyGivenUp);
            self.hold_wanted = false;
            self.entry.gate = TopicGate::Unheld;
        }

        if self.has_permanent_failure() {
            effects.extend(self.record_failure(context));
            return ListedIdentity::Other;
        }
        let identity = compare_topic_ids(known, Some(original.topic_id), 0);
        if let TopicIdentity::Recreated { known, found } = identity {
            if !self.is_untouched(context) {
                self.fail_as_recreated(context, Side::Source, known, found);
                return ListedIdentity::Other;
            }
            self.entry.source_topic_id = found;
        }

        if !self.is_ready() {
            return ListedIdentity::Same;
        }
        self.identify_destination(context, copy, effects)
    }

    /// Writes a permanent failure to the states of all partitions, if no process that mirrors them
    /// has done so since the last listing. A process that starts after the copy was deleted takes
    /// none of its partitions, so none would become FAILED, which `truemirror recover` requires.
    fn record_failure(&self, context: &Context) -> Option<Effect> {
        let TopicGate::Failed { reason, .. } = &self.entry.gate else {
            return None;
        };
        let record = context.record(&self.name)?;
        if !context.coordinates() || record.desired != DesiredState::Mirroring {
            return None;
        }

        let mut writes = Vec::new();
        for (index, value) in (0..).zip(self.states(context)) {
            if value.state == PartitionState::Failed || self.entry.is_recovered(index, &value) {
                return None;
            }

            // The state epoch keeps this write from undoing a later recovery.
            let write = PartitionWrite {
                expected_state_epoch: Some(value.state_epoch),
                ..write_failed(reason, None)
            };
            writes.push((
                MirrorPartition::new(&context.mirror, &self.name, index),
                write,
            ));
        }

        Some(write_states(context, writes))
    }

    fn identify_destination(
        &mut self,
        context: &Context,
        copy: Option<&TopicMetadata>,
        effects: &mut Effects,
    ) -> ListedIdentity {
        let recorded = context
            .record(&self.name)
            .map(|record| record.destination_topic_id);
        let listed = copy.map(|copy| copy.topic_id);
        let identity = compare_topic_ids(
            self.entry.destination_topic_id,
            listed,
            u32::from(self.last_copy == CopySighting::Missing),
        );

        match identity {
            TopicIdentity::Same => {
                if let Some(id) = listed.filter(|id| self.entry.destination_topic_id.lacks(*id)) {
                    self.entry.destination_topic_id = id;
                }
                self.last_copy = CopySighting::Same;
                return ListedIdentity::Same;
            }
            TopicIdentity::Missed => {
                self.last_copy = CopySighting::Missing;
                effects.push(Effect::Retry);
            }
            // The id differs for the first time, so wait for another listing. The process that
            // coordinates the mirror may have recreated the topic, or a lagging broker shows an
            // earlier one.
            TopicIdentity::Recreated { .. } if self.last_copy != CopySighting::Replaced => {
                self.last_copy = CopySighting::Replaced;
                effects.push(Effect::Retry);
            }
            // An operator may recover the topic before this process notices that it was deleted.
            _ if self.states(context).any(|value| is_recovered(&value)) => {
                return ListedIdentity::Recovered;
            }
            // The state record already has the new id. So the process that coordinates the mirror
            // has recreated the topic, and this process did not see the repair while it was in
            // progress.
            TopicIdentity::Recreated { found, .. } if recorded == Some(found) => {
                self.on_renewed(context, found, effects);
            }
            // The topic's owners have deleted or replaced it since it was stopped. This is safe to
            // accept, because both logs are compared before anything is appended.
            _ if self.is_known_from_earlier_turn(context) => {
                self.phase.apply(Change::CopyGivenUp);
                self.hold_wanted = false;
                self.last_copy = CopySighting::Same;
                return ListedIdentity::Same;
            }
            TopicIdentity::Deleted => {
                let reason = Reason::new(
                    Code::DestinationTopicReplaced,
                    "the destination topic was deleted while it was mirrored",
                );
                let recover = recover_command(&context.mirror, &self.name);
                let remedy = format!("to copy it from the beginning, run {recover}");
                self.fail(context, &reason.with_remedy(remedy), Failure::Permanent);
            }
            TopicIdentity::Recreated { known, found } => {
                self.fail_as_recreated(context, Side::Destination, known, found);
            }
        }
        ListedIdentity::Other
    }

    fn fail_as_recreated(&mut self, context: &Context, side: Side, known: TopicId, found: TopicId) {
        let recover = recover_command(&context.mirror, &self.name);
        let reason = recreated(side, known, found, &recover);
        self.fail_if_wanted(context, &reason, Failure::Permanent);
    }

    /// True if the known destination topic was stopped, and this mirror has not compared or held it
    /// since.
    fn is_known_from_earlier_turn(&self, context: &Context) -> bool {
        let known = self.entry.destination_topic_id;
        let is_stopped = |record: TopicValue| {
            record.destination_topic_id == known && record.current_ids().is_none()
        };
        let has_compared = |value: PartitionValue| {
            value.state == PartitionState::Mirroring
                || value
                    .divergence
                    .is_some_and(|divergence| divergence.destination_topic_id == known)
        };

        !self.is_held()
            && context.record(&self.name).is_some_and(is_stopped)
            && !self.states(context).any(has_compared)
    }

    /// True if nothing was compared or copied since the whole topic was stopped. A source topic
    /// with a new id is accepted then, and both logs are compared as usual. This also holds just
    /// after `truemirror start`, because that command can come before the first listing that shows
    /// the new topic.
    fn is_untouched(&self, context: &Context) -> bool {
        // The state record of a stopped topic changes when its config overrides are next applied,
        // and nothing is mirrored before that. So if it is unchanged, nothing was mirrored.
        let is_unheld = context.record(&self.name).is_some_and(|record| {
            record.restored_configs.is_empty()
                && (record.last_round_made || record.source_topic_id.is_zero())
        });
        is_unheld
            || self.states(context).all(|value| match value.state {
                PartitionState::LogTruncation => {
                    value.previous_state == PartitionState::Stopped && value.adopted_end < 0
                }
                state => state == PartitionState::Stopped,
            })
    }

    /// Rejects the topic if it belongs to another mirror or to clients, or chooses its next step.
    pub(super) fn reconcile(
        &mut self,
        context: &Arc<Context>,
        partitions: i32,
        copy: Option<&TopicMetadata>,
        mut usage: TopicUsage,
        effects: &mut Effects,
    ) {
        let name = &Arc::clone(&self.name);
        let desired = context.prepared_for(name);

        if desired == DesiredState::Stopped && self.is_ready() {
            if let Some(record) = context.record(name) {
                self.follow_lost_partitions(context, &record);
            }
            self.follow_added(context);
        }

        // A stopped topic only needs its configs restored. No other mirror can forbid that, and the
        // topic may be mirrored in the other direction already.
        if self.is_ready()
            && context
                .record(name)
                .is_some_and(|record| record.is_to_be_given_back())
        {
            return;
        }

        // It is not a replication loop if another mirror copies a stopped topic back. If this
        // mirror is started on the topic again, it fetches the metadata before it compares the
        // logs, and a loop is detected then.
        if self.seen.stop && self.is_ready() {
            usage.reverse_mirror = None;
        }
        match usage.standing() {
            Standing::Refused(blocker) => return self.refuse(context, &blocker, effects),
            Standing::New | Standing::Recorded | Standing::HandedOver(_) => {}
        }

        // A paused or stopped topic gets no new partitions and no overrides.
        if desired != DesiredState::Mirroring && self.is_ready() {
            return;
        }
        self.choose_step(context, desired, partitions, copy, effects);
    }

    /// Queues the step that gives the copy the source's number of `partitions`. If it has them
    /// already, queues a hold if one is due.
    fn choose_step(
        &mut self,
        context: &Context,
        desired: DesiredState,
        partitions: i32,
        copy: Option<&TopicMetadata>,
        effects: &mut Effects,
    ) {
        let step = next_step(partitions, copy.map(count));
        let led_copy = copy.filter(|copy| is_led(copy));

        match (step, led_copy) {
            (TopicAction::Refuse { reason }, _) => {
                self.block_temporarily(context, &Reason::new(Code::TooManyPartitions, reason))
            }
            (TopicAction::Nothing, led) if self.is_ready() => {
                // The process that coordinates the mirror, or an operator, may have added
                // partitions.
                if led.is_some() {
                    self.entry.partitions = partitions;
                }
                // A held topic may need another hold, only to update its state record. truemirror
                // creates a topic with the overrides already set, so its first hold can have
                // completed while no process coordinated the mirror and could record it.
                let is_due = if self.is_held() {
                    context.must_note_hold(&self.name) || self.must_record_ids(context)
                } else {
                    self.hold_wanted
                };
                if is_due {
                    self.queue(TopicWork::Hold, effects);
                }
            }
            (TopicAction::Nothing, Some(copy)) => {
                self.on_prepared(ready(copy, partitions), effects)
            }
            // The topic is stopped. If somebody has deleted it, it must not be created again.
            (TopicAction::Create | TopicAction::Grow { .. }, led)
                if desired == DesiredState::Stopped =>
            {
                if let Some(copy) = led {
                    self.on_prepared(ready(copy, count(copy)), effects);
                }
            }
            // Only the process that coordinates the mirror creates topics and partitions. A later
            // listing shows the result here.
            (TopicAction::Create | TopicAction::Grow { .. }, _) if !context.coordinates() => {
                effects.push(Effect::Retry)
            }
            (step, _) => self.queue(TopicWork::Prepare { partitions, step }, effects),
        }
    }

    /// True if a held topic has an id that its state record lacks, because a cluster was upgraded
    /// to a Kafka version with topic ids. The next hold records the id, which a failback and a
    /// repair need.
    fn must_record_ids(&self, context: &Context) -> bool {
        let lacks_id = |record: TopicValue| {
            record.is_held()
                && (record.source_topic_id.lacks(self.entry.source_topic_id)
                    || record
                        .destination_topic_id
                        .lacks(self.entry.destination_topic_id))
        };
        context.coordinates() && context.record(&self.name).is_some_and(lacks_id)
    }

    /// Makes a stop include the partitions that were lost when somebody replaced the copy with a
    /// smaller topic. A stop waits for every partition in the state topic, but a process that never
    /// saw the copy knows only those of the replacement. The id of the copy is taken too, because
    /// it tells the owners that these partitions have no log to wait for. Returns true if the data
    /// path must be told.
    pub(super) fn follow_lost_partitions(
        &mut self,
        context: &Context,
        record: &TopicValue,
    ) -> bool {
        let copy_id = record.destination_topic_id;
        if copy_id.may_be(self.entry.destination_topic_id)
            || self.phase != TopicPhase::Ready
            || record.recreating.is_some()
            || context.prepared_for(&self.name) != DesiredState::Stopped
        {
            return false;
        }

        let last_unstopped = (self.entry.partitions..i32::MAX)
            .map_while(|index| Some((index, context.partition(&self.name, index)?)))
            .filter(|(_, value)| value.state != PartitionState::Stopped)
            .last();
        let Some((index, _)) = last_unstopped else {
            return false;
        };
        self.entry.partitions = index.saturating_add(1);
        self.entry.destination_topic_id = copy_id;
        true
    }

    /// Raises the partition count to include the partitions that were added during the stop. A stop
    /// waits for partitions that the source has just added, and this process may have missed that
    /// wait. It can still be assigned those partitions.
    fn follow_added(&mut self, context: &Context) {
        let partitions = &mut self.entry.partitions;
        while let Some(value) = context.partition(&self.name, *partitions)
            && !is_new(value.state)
            && value.state != PartitionState::Stopped
        {
            *partitions = partitions.saturating_add(1);
        }
    }

    /// Makes the topic ready, with the id and the partitions that the `destination` has. If there
    /// is metadata of the `source`, does so only for a topic that can proceed without its source
    /// topic.
    pub(super) fn adopt_from_destination(
        &mut self,
        context: &Context,
        source: Option<&Metadata>,
        destination: &Metadata,
        effects: &mut Effects,
    ) {
        let copy = destination.topics.get(&self.name);
        let Some(copy) = copy.filter(|copy| !self.is_busy() && copy.error.is_none()) else {
            return;
        };
        if self.is_ready() {
            return self.follow_widened(context, source.is_some(), copy);
        }

        let is_due = match source {
            Some(source) => self.needs_no_source(context, source),
            None => self.is_begun(context),
        };
        if is_due {
            self.on_prepared(ready(copy, count(copy)), effects);
        }
    }

    /// Raises the partition count if another process has added partitions to the copy, and no
    /// metadata of the source will report them. A partition is assigned to a process only if the
    /// process that computes the assignment knows it, and a stop waits for every partition.
    fn follow_widened(&mut self, context: &Context, has_source: bool, copy: &TopicMetadata) {
        let is_ours = |record: TopicValue| {
            let is_stopping = record.is_to_be_given_back() && !record.last_round_made;
            is_stopping || (!has_source && record.is_held())
        };
        if count(copy) > self.entry.partitions
            && copy.topic_id == self.entry.destination_topic_id
            && context.record(&self.name).is_some_and(is_ours)
        {
            self.entry.partitions = count(copy);
        }
    }

    /// True if the state topic has a record of the topic or of its first partition. Otherwise this
    /// process has only seen the topic on the source, and a destination topic of that name belongs
    /// to the destination's clients.
    pub(in crate::topics) fn is_begun(&self, context: &Context) -> bool {
        context.record(&self.name).is_some() || context.partition(&self.name, 0).is_some()
    }

    /// True if the topic can proceed without its source topic. Either the source has deleted or
    /// replaced that, and the topic will fail. Or the topic is stopped, and only needs its configs
    /// restored.
    fn needs_no_source(&self, context: &Context, source: &Metadata) -> bool {
        let entry = &self.entry;
        let listed = source.topics.get(&self.name).map(|listed| listed.topic_id);
        let is_gone = !entry.source_topic_id.is_zero() && listed != Some(entry.source_topic_id);
        let is_as_seeded = entry.partitions == 0 && entry.gate == TopicGate::Unheld;
        context.record(&self.name).is_some_and(|record| {
            (is_gone && is_as_seeded && record.recreating.is_none()) || record.is_to_be_given_back()
        })
    }
}

fn ready(copy: &TopicMetadata, partitions: i32) -> Ready {
    Ready {
        destination_topic_id: copy.topic_id,
        partitions,
    }
}

/// True if an operator has recovered the partition, and it has not been mirrored since.
fn is_recovered(value: &PartitionValue) -> bool {
    value.state == PartitionState::LogTruncation
        && value.previous_state == PartitionState::Failed
        && value.retry_attempt == 0
}

fn recreated(side: Side, known: TopicId, found: TopicId, recover: &str) -> Reason {
    let code = match side {
        Side::Source => Code::SourceTopicRecreated,
        Side::Destination => Code::DestinationTopicReplaced,
    };
    Reason::new(
        code,
        format!(
            "the topic was deleted and created again on the {side}: topic id changed from \
             {known} to {found}"
        ),
    )
    .with_remedy(format!(
        "to copy the source's topic, first save the records of the destination topic, then delete \
         it and run {recover}; to keep the destination topic instead, run truemirror failover"
    ))
}
