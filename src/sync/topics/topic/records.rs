//! Updates a mirrored topic's state from the state topic. That shows, for example, that another
//! process has compared or recreated the topic, that an operator has started or recovered it, or
//! that it was stopped. This file then queues the step that follows: a repair, a hold, or restoring
//! the configs. It writes no state records.

use truemirror_domain::failback::recreate::{OnDivergence, Repair, divergence};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{PartitionValue, Raise, TopicValue};
use truemirror_domain::topics::desired::TopicGate;

use super::Topic;
use super::phase::{CopySighting, TopicPhase};
use crate::topics::context::Context;
use crate::topics::events::{Effect, Effects, StopPhase, TopicWork};
use crate::topics::reasons;

impl Topic {
    /// True if the topic failed permanently, and may start over. Usually an operator has recovered
    /// it.
    pub(super) fn check_recovery(&mut self, context: &Context) -> bool {
        if !self.has_permanent_failure() {
            return false;
        }

        // The topic was deleted on the source before anything was recorded or mirrored, so there is
        // no destination topic to protect.
        if !self.is_begun(context) {
            return true;
        }

        let states: Vec<_> = self.states(context).collect();
        if states
            .iter()
            .any(|value| value.state == PartitionState::Failed)
        {
            self.seen.failure = true;
            return false;
        }

        // No partition is FAILED. That means a recovery only if one was FAILED before. If the
        // operator was quick, this process never saw that, but the partition's previous state still
        // shows it.
        let mut states = (0..).zip(&states);
        self.seen.failure || states.any(|(index, value)| self.entry.is_recovered(index, value))
    }

    /// Notes that the topic is stopped, which makes its cached metadata outdated. Once it is
    /// started again, requests a new listing of both clusters. Returns true if the topic has just
    /// become outdated.
    pub(super) fn follow_start(&mut self, record: &TopicValue, effects: &mut Effects) -> bool {
        if record.desired_of(PartitionState::Unknown) == DesiredState::Stopped {
            return !std::mem::replace(&mut self.seen.stop, true);
        }
        if self.seen.stop && !self.has_permanent_failure() {
            effects.push(Effect::Retry);
        }
        false
    }

    /// Notices the end of a repair, which another process may have run. If it has recreated the
    /// destination topic, continues with the new one and returns true.
    pub(super) fn follow_recreation(
        &mut self,
        context: &Context,
        record: &TopicValue,
        effects: &mut Effects,
    ) -> bool {
        if record.recreating.is_some() {
            self.seen.recreation = true;
            if self.last_copy == CopySighting::Missing {
                self.last_copy = CopySighting::Same;
            }
        } else if self.seen.recreation && !self.is_busy() {
            self.seen.recreation = false;
            if record.destination_topic_id != self.entry.destination_topic_id {
                self.on_renewed(context, record.destination_topic_id, effects);
                return true;
            }
        }
        false
    }

    /// Resets the topic once its original configs were restored, possibly by another process.
    /// Otherwise this process would mirror without the config overrides after the next start. It
    /// also clears a permanent failure, because the source topic may have been recreated by then.
    /// If the cause remains, the next listing finds it again. Returns true if the data path must be
    /// told.
    pub(super) fn follow_restore(&mut self, record: &TopicValue) -> bool {
        // React only when the overrides disappear from the state record. Their absence alone proves
        // nothing: the cached state record can be older than a hold that has just completed.
        let was_recorded = std::mem::replace(&mut self.seen.hold, !record.belongs_to_clients());
        let is_restored =
            was_recorded && !self.seen.hold && (self.is_held() || self.has_permanent_failure());
        if is_restored {
            self.hold_wanted = false;
            self.seen.failure = false;
            self.entry.gate = TopicGate::Unheld;
        }
        is_restored
    }

    /// Queues the repair step if a repair has begun, or if a partition differs from its source.
    pub(super) fn recreate_if_diverged(
        &mut self,
        context: &Context,
        is_recreating: bool,
        diverged: Vec<&PartitionValue>,
        effects: &mut Effects,
    ) {
        let name = &self.name;
        let id = self.entry.destination_topic_id;
        let is_due = |value: &PartitionValue| {
            let is_wanted = || {
                context.settings.on_divergence != OnDivergence::Fail
                    && context.desired(name) == DesiredState::Mirroring
            };
            // The step is also needed just to rewrite the partition's reason, which may contain
            // advice for an earlier `on_divergence` policy, or the error of a cancelled repair.
            let is_outdated =
                || reasons::changed_reason(context, name, value, Repair::Unhindered).is_some();
            !id.is_zero()
                && divergence(value).is_some_and(|divergence| divergence.differs_in(id))
                && (is_wanted() || is_outdated())
        };

        let has_work = if self.has_permanent_failure() {
            // A failed topic is not repaired. But a stop or a pause waits until a repair that has
            // begun is cancelled, and this step does that, even if the source has lost the topic.
            is_recreating && context.desired(name) != DesiredState::Mirroring
        } else {
            is_recreating || diverged.into_iter().any(is_due)
        };

        if !self.is_busy() && has_work {
            self.queue(TopicWork::Recreate, effects);
        }
    }

    /// Holds the topic as soon as the state of one partition shows that its logs were compared and
    /// found equal.
    pub(super) fn hold_if_adopted(
        &mut self,
        context: &Context,
        states: Vec<&PartitionValue>,
        effects: &mut Effects,
    ) {
        // A stopped partition does not count, because it was compared with an earlier topic. The
        // same may be true of one that has failed permanently and waits for an operator. Both are
        // compared again first.
        let is_adopted = |value: &PartitionValue| {
            value.state != PartitionState::Stopped
                && !value.has_failed_for_good()
                && (value.adopted_end >= 0 || value.state == PartitionState::Mirroring)
        };
        if states.into_iter().any(is_adopted) {
            let is_deleted = false;
            self.want_hold(context, is_deleted, effects);
        }
    }

    /// Queues a hold now, or as soon as the topic is ready. Queues none if the mirror `is_deleted`.
    pub(super) fn want_hold(&mut self, context: &Context, is_deleted: bool, effects: &mut Effects) {
        self.hold_wanted = true;
        // A topic that is being stopped still needs its overrides: its last records are copied
        // until all partitions are STOPPED.
        let is_stopping = || {
            context
                .record(&self.name)
                .is_some_and(|record| record.is_to_be_given_back())
                && !self.is_stopped(context)
        };

        let is_copied =
            context.prepared_for(&self.name) == DesiredState::Mirroring || is_stopping();
        let is_wanted = !is_deleted && is_copied && !context.is_recreating(&self.name);
        if is_wanted && self.phase == TopicPhase::Ready && !self.has_permanent_failure() {
            self.queue(TopicWork::Hold, effects);
        }
    }

    /// Queues the next step of a stop, if all partitions are STOPPED. `is_known` says that the
    /// reconciler has had its first complete view of the mirror's topics.
    pub(super) fn restore_if_stopped(
        &mut self,
        context: &Context,
        record: &TopicValue,
        is_known: bool,
        effects: &mut Effects,
    ) {
        if !record.is_to_be_given_back()
            || self.is_busy()
            || record.leader_epochs.raise == Raise::Due
            || self.restored_by == Some(record.state_epoch)
        {
            return;
        }

        let is_stopped = if self.is_ready() {
            self.is_stopped(context)
        } else {
            // The mirror had only recorded that it would create the topic. It never did, so there
            // are no partitions to wait for.
            is_known
                && record.destination_topic_id.is_zero()
                && context.partition(&self.name, 0).is_none()
        };

        if is_stopped {
            self.restored_by = Some(record.state_epoch);
            let phase = if record.is_writable() {
                StopPhase::Restore
            } else {
                StopPhase::MakeWritable
            };
            self.queue(TopicWork::GiveBack(phase), effects);
        }
    }

    fn is_stopped(&self, context: &Context) -> bool {
        self.states(context)
            .all(|value| value.state == PartitionState::Stopped)
    }
}
