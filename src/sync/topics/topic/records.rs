//! Updates a mirrored topic's state from its records in the state topic, which show that it was
//! started, recovered, recreated, compared or stopped, possibly by another process. It then queues
//! the step that follows: a repair, a *hold* (applying the config overrides for mirroring), or
//! restoring the configs. It writes no records.

use truemirror_domain::failback::recreate::{OnDivergence, Repair, divergence};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{PartitionValue, Raise, TopicValue};
use truemirror_domain::topics::desired::TopicGate;

use super::Topic;
use super::phase::{CopySighting, TopicPhase};
use crate::topics::context::Context;
use crate::topics::events::{Effect, Effects, TopicWork};
use crate::topics::reasons;

impl Topic {
    /// True if the topic failed permanently, and may start over. Usually an operator has recovered
    /// it.
    pub(super) fn check_recovery(&mut self, context: &Context) -> bool {
        if !self.has_permanent_failure() {
            return false;
        }

        // This process had only listed the deleted topic, so there is no copy to protect.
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

        // A recovery counts only if the state topic had the failure before. If the operator is
        // quick, this process sees both at once.
        let mut states = (0..).zip(&states);
        self.seen.failure || states.any(|(index, value)| self.entry.is_recovered(index, value))
    }

    /// Marks a stopped topic as outdated, and lists both clusters again after its start. True if
    /// the topic got the mark.
    pub(super) fn follow_start(&mut self, record: &TopicValue, effects: &mut Effects) -> bool {
        if record.desired_of(PartitionState::Unknown) == DesiredState::Stopped {
            return !std::mem::replace(&mut self.seen.stop, true);
        }
        if self.seen.stop && !self.has_permanent_failure() {
            effects.push(Effect::Retry);
        }
        false
    }

    /// True if the mirror's coordinator has recreated the topic. In that case the new topic is
    /// adopted.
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

    /// Resets the topic once the mirror's coordinator has restored its original configs. Otherwise
    /// this process would mirror without the config overrides after the next start. It also clears
    /// a permanent failure, because the source topic may have been recreated by then. If the cause
    /// remains, the next listing finds it again. Returns true if the gate has changed.
    pub(super) fn follow_restore(&mut self, record: &TopicValue) -> bool {
        // Only a change counts: the read model can still show the record from before a new hold.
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

    /// Queues a recreation if one has begun, or if a partition differs from its source.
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
            // The stored reason may contain advice for an earlier policy, or the error of a
            // cancelled repair.
            let is_outdated =
                || reasons::changed_reason(context, name, value, Repair::Unhindered).is_some();
            !id.is_zero()
                && divergence(value).is_some_and(|divergence| divergence.differs_in(id))
                && (is_wanted() || is_outdated())
        };

        let has_work = if self.has_permanent_failure() {
            // A stop or a pause waits until the mark of the repair is withdrawn, also if the source
            // has lost the topic.
            is_recreating && context.desired(name) != DesiredState::Mirroring
        } else {
            is_recreating || diverged.into_iter().any(is_due)
        };

        if !self.is_busy() && has_work {
            self.queue(TopicWork::Recreate, effects);
        }
    }

    /// Holds the topic as soon as the owner of one of its partitions has compared both logs.
    pub(super) fn hold_if_adopted(
        &mut self,
        context: &Context,
        states: Vec<&PartitionValue>,
        effects: &mut Effects,
    ) {
        // A stopped partition was compared with an earlier topic, and so may have been one that is
        // waiting for an operator. Both are compared again first.
        let is_adopted = |value: &PartitionValue| {
            value.state != PartitionState::Stopped
                && !value.has_failed_for_good()
                && (value.adopted_below >= 0 || value.state == PartitionState::Mirroring)
        };
        if states.into_iter().any(is_adopted) {
            let is_deleted = false;
            self.want_hold(context, is_deleted, effects);
        }
    }

    /// Holds the configs now, or as soon as the topic is ready. Holds nothing if the mirror
    /// `is_deleted`.
    pub(super) fn want_hold(&mut self, context: &Context, is_deleted: bool, effects: &mut Effects) {
        self.hold_wanted = true;
        // The last records of a stop are copied until all partitions are STOPPED.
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

    /// Queues the restore of a topic whose partitions are all STOPPED. `is_known` says that every
    /// topic was listed once.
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
            // The mirror has only recorded that it will create the topic.
            is_known
                && record.destination_topic_id.is_zero()
                && context.partition(&self.name, 0).is_none()
        };

        if is_stopped {
            self.restored_by = Some(record.state_epoch);
            self.queue(TopicWork::Restore, effects);
        }
    }

    fn is_stopped(&self, context: &Context) -> bool {
        self.states(context)
            .all(|value| value.state == PartitionState::Stopped)
    }
}
