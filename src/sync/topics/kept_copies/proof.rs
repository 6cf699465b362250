//! The last step before truemirror deletes a kept copy. It rereads the facts that make the deletion
//! safe: who consumes the copy, which topics the source has, and which cluster is active. It then
//! deletes the topic by ID, so that a newer topic of the same name cannot be hit.

use std::fmt::Display;
use std::sync::Arc;

use truemirror_domain::failback::planner::{Plan, Standby};
use truemirror_domain::gate::Clearance;
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::topics::kept_copy::{Consumers, MirrorWideFacts};
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::delete_topic;
use truemirror_kafka::cluster::grants::with_flag;
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_kafka::consumer_groups::readers::{Readers, reading_groups};
use truemirror_removal::ClusterGroupOffsets;
use truemirror_wire::error_code::ErrorCode;

use crate::topics::context::Context;
use crate::topics::step_error::{NO_REPLICATION_FACTOR, StepError, refused};

/// The destination's consumer groups, and the state of both clusters as it was read after those
/// groups.
pub(super) struct FreshFacts {
    pub(super) source: Arc<Metadata>,
    pub(super) surroundings: MirrorWideFacts,
    readers: Readers,
    consumer_offsets: ClusterGroupOffsets,
    /// `None` if there is no reverse mirror.
    plan: Option<Plan>,
}

impl FreshFacts {
    pub(super) async fn read(context: &Context) -> Result<Self, StepError> {
        let destination = &context.destination;
        let waiting = |error: &dyn Display| StepError::Waiting(error.to_string());

        let readers = reading_groups(destination, context.request_timeout)
            .await
            .map_err(|error| waiting(&error))?;
        let consumer_offsets =
            ClusterGroupOffsets::read(destination, context.request_timeout).await?;
        // A group whose offsets are hidden may be using a copy, so nothing is deleted.
        if !consumer_offsets.hidden.is_empty() {
            let groups = with_flag("--group", &consumer_offsets.hidden);
            return Err(StepError::refusal(format!(
                "truemirror may not read the offsets of {} on {}; {}",
                abridged(&consumer_offsets.hidden, 5),
                destination.name(),
                destination.tools().remedy(&["Describe"], &groups)
            )));
        }

        // Reading all groups is slow. The source and the direction are read after it, so that they
        // are as recent as possible.
        let source = context.source.refresh(Topics::All).await?;
        let plan = match &context.pairing {
            Some(pairing) => Some(
                Box::pin(context.states.current_plan(pairing))
                    .await
                    .map_err(|error| waiting(&error))?,
            ),
            None => None,
        };
        Ok(Self {
            surroundings: surroundings(context, &source, plan.as_ref()),
            source,
            readers,
            consumer_offsets,
            plan,
        })
    }

    pub(super) fn consumers(&self, topic: &str) -> Consumers {
        Consumers {
            reader: self.readers.get(topic).cloned(),
            offsets: self.consumer_offsets.of_topic(topic),
        }
    }

    /// The proof that the source is the active cluster of a topic that is no longer mirrored.
    pub(super) fn standby_of_copy(&self, topic: &str) -> Option<Standby> {
        match &self.plan {
            Some(plan) => plan.standby_of_kept_copy(topic),
            None => Some(Standby::without_pair()),
        }
    }

    /// The proof that the source is active for all topics.
    pub(super) fn standby(&self) -> Option<Standby> {
        match &self.plan {
            Some(plan) => plan.standby,
            None => Some(Standby::without_pair()),
        }
    }
}

/// Collects the facts that apply to all of the mirror's copies. `plan` says which cluster is
/// active, and is `None` if there is no reverse mirror.
pub(super) fn surroundings(
    context: &Context,
    source: &Metadata,
    plan: Option<&Plan>,
) -> MirrorWideFacts {
    let model = context.states.model();
    let diverged = model.pick_partitions(&context.mirror, |value| {
        let has_diverged = value.state == PartitionState::Failed && value.divergence.is_some();
        (has_diverged || value.is_repair_given_up()).then_some(())
    });

    MirrorWideFacts {
        keep_deleted: context.settings.keep_deleted,
        rescues: context.settings.rescue,
        survivor: context.survivor(source),
        destination_use: match plan {
            Some(plan) => plan.destination_use(),
            None => model.destination_use(&context.mirror),
        },
        is_source_behind: !diverged.is_empty(),
    }
}

/// Deletes the topic with this ID. The unused arguments make the caller prove that the deletion is
/// allowed.
pub(super) async fn delete(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
    _: Standby,
    _: Clearance,
) -> Result<(), StepError> {
    let destination = &context.destination;
    if topic_id.is_zero() {
        return Err(StepError::refusal(format!(
            "{} has no topic ids, and truemirror never deletes a topic by name; delete it manually",
            destination.name()
        )));
    }

    let controller = destination.controller().await?;
    match delete_topic(&controller, topic, topic_id, context.request_timeout).await {
        // UNKNOWN_TOPIC_ID means that an earlier attempt has already deleted the topic.
        Err(error) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_ID) => Err(refused(
            error,
            &destination.tools(),
            topic,
            "Delete",
            NO_REPLICATION_FACTOR,
        )),
        Ok(()) | Err(_) => Ok(()),
    }
}
