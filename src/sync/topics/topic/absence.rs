//! Fails a mirrored topic that is missing from the source's metadata, and resumes it when the same
//! topic is back.

use tracing::{debug, info};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_domain::topics::desired::{TopicIdentity, compare_topic_ids};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::TopicMetadata;

use super::{Failure, Topic, write_states};
use crate::topics::context::Context;
use crate::topics::events::{Effect, Effects};

/// Why the source's metadata lacks a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::topics) enum Absence {
    /// The source has not confirmed a deletion, so the topic may still exist.
    Hidden,
    /// The source has returned UNKNOWN_TOPIC_OR_PARTITION.
    Deleted,
}

impl Absence {
    /// The absence for which a partition is FAILED, if any.
    fn of(value: &PartitionValue) -> Option<Self> {
        if value.state != PartitionState::Failed {
            return None;
        }
        match value.reason.as_ref()?.code()? {
            Code::TopicHidden => Some(Self::Hidden),
            Code::SourceTopicDeleted => Some(Self::Deleted),
            _ => None,
        }
    }

    /// True if the topic that the source now has, with the id `listed`, is the `known` one. Without
    /// topic ids, a topic that is back after its deletion must be a new one.
    pub(super) fn is_over(self, known: TopicId, listed: TopicId) -> bool {
        listed == known && (self == Self::Hidden || !known.is_zero())
    }

    fn reason(self, context: &Context) -> Reason {
        match self {
            Self::Hidden => Reason::new(
                Code::TopicHidden,
                format!(
                    "{} no longer lists the topic, probably because truemirror is not authorized \
                     to describe it",
                    context.source.name()
                ),
            )
            .with_remedy(
                "mirroring resumes automatically once the topic is visible; to see which \
                 permissions are missing, run truemirror status",
            ),
            Self::Deleted => Reason::new(Code::SourceTopicDeleted, "the source topic was deleted")
                .with_remedy("its copy is kept"),
        }
    }
}

impl Topic {
    /// Handles source metadata that lacks the topic, if that was not recognised as an ordinary
    /// deletion. The source may have lost all of its topics, or an ACL may hide this one.
    pub(super) fn on_missed(&mut self, context: &Context, absence: Absence, effects: &mut Effects) {
        // A stopped topic must not fail here: the mirror in the other direction may delete it on
        // our source for a moment, to recreate it. In a process that starts during that moment, the
        // topic never becomes ready. So it is also enough if the state record shows a completed
        // stop.
        let is_finished = context
            .record(&self.name)
            .is_some_and(|record| !record.is_unfinished());
        let is_stopped = context.desired(&self.name) == DesiredState::Stopped
            && (self.is_ready() || is_finished)
            && self.states(context).all(|value| {
                matches!(
                    value.state,
                    PartitionState::Stopped | PartitionState::Unknown
                )
            });

        let identity = compare_topic_ids(self.entry.source_topic_id, None, self.missed_at_source);
        self.missed_at_source = self.missed_at_source.saturating_add(1);

        // The only failure that is replaced is that of a hidden topic which turns out to be deleted.
        let is_now_deleted = self.absence == Some(Absence::Hidden) && absence == Absence::Deleted;
        if (self.has_permanent_failure() && !is_now_deleted) || is_stopped {
            return;
        }
        if identity == TopicIdentity::Deleted {
            self.absence = Some(absence);
            self.fail_if_wanted(context, &absence.reason(context), Failure::Permanent);
        } else {
            debug!(
                mirror = %context.mirror, topic = %self.name,
                "topic missing in the source's listing"
            );
            effects.push(Effect::Retry);
        }
    }

    /// Retries the partitions that are FAILED because the source's metadata lacked the topic that
    /// it now lists as `original`. It goes by the state topic, because another process may have
    /// seen the absence. This is safe because each partition compares both logs before it appends.
    pub(super) fn resume_if_back(
        &self,
        context: &Context,
        original: &TopicMetadata,
    ) -> Option<Effect> {
        let record = context.record(&self.name)?;
        if !context.coordinates() || record.desired == DesiredState::Stopped {
            return None;
        }

        let mut writes = Vec::new();
        for (index, value) in (0..).zip(self.states(context)) {
            let is_back = Absence::of(&value)
                .is_some_and(|absence| absence.is_over(record.source_topic_id, original.topic_id));
            if is_back {
                let write = PartitionWrite {
                    state: Some(value.previous_state.retried_as()),
                    expected_state_epoch: Some(value.state_epoch),
                    retry_attempt: Some(0),
                    ..PartitionWrite::default()
                };
                let key = MirrorPartition::new(&context.mirror, &self.name, index);
                writes.push((key, write));
            }
        }
        if writes.is_empty() {
            return None;
        }

        info!(
            mirror = %context.mirror, topic = %self.name,
            "{} lists the topic again, so mirroring resumes",
            context.source.name()
        );
        Some(write_states(context, writes))
    }
}
