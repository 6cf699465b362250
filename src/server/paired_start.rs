//! Handles `truemirror start` for a mirror that belongs to a pair. A start may take a topic's turn,
//! but never for a topic that the opposite mirror is mirroring.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::{Pairing, StartedBy, TurnError};
use truemirror_domain::failback::planner::Act;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::MirrorTopicResult;

use super::call_error::{CallError, topic_result};
use super::mirror_service::MirrorService;

impl MirrorService {
    /// Returns the topics that match this mirror's filter but that it has no state record for,
    /// because the opposite mirror has their turn or an operator must choose their direction.
    pub(super) fn topics_left_to_pair(&self, pairing: &Pairing) -> Vec<Arc<str>> {
        let mut topics: Vec<Arc<str>> = pairing.records().their_topics().into_keys().collect();
        for (name, planned) in pairing.plan().topics {
            if matches!(planned.act, Act::Wait(reason) if reason.awaits_direction()) {
                topics.push(name);
            }
        }

        topics.retain(|topic| pairing.selects(topic));
        topics
    }

    /// Starts the topics, and returns the outcome of each.
    pub(super) async fn start_paired(
        &self,
        pairing: &Pairing,
        topics: Vec<Arc<str>>,
        seen_offset: Option<i64>,
        dry_run: bool,
    ) -> Result<Vec<MirrorTopicResult>, CallError> {
        // If this mirror already has a topic's turn, the topic starts as it would without a pair.
        let mirror = &pairing.names.mirror;
        let responses = self
            .states
            .start_within_turn(mirror, topics.clone(), seen_offset, dry_run)
            .await?;

        let mut results = Vec::new();
        let mut without_turn = Vec::new();
        for (topic, has_turn) in topics.into_iter().zip(responses) {
            match has_turn {
                Ok(true) => results.push(topic_result(topic, Ok(()))),
                Ok(false) => without_turn.push(topic),
                Err(refusal) => results.push(topic_result(topic, Err(refusal.into()))),
            }
        }
        if without_turn.is_empty() {
            return Ok(results);
        }

        let taken = self
            .take_turns_manually(pairing, without_turn.clone(), dry_run)
            .await;
        if taken == Err(TurnError::Unread) {
            Box::pin(self.check_own_path(pairing)).await?;
        }

        let started = match taken {
            Ok(started) => Ok(BTreeSet::from_iter(started)),
            Err(TurnError::Unavailable(cause)) => return Err(cause.into()),
            Err(unread @ TurnError::Unread) => Err(CallError::new(
                ErrorCode::INVALID_REQUEST,
                format!(
                    "{unread}. Try again once that is fixed, or remove the pair setting from the \
                     configuration file first"
                ),
            )),
        };

        for topic in without_turn {
            let outcome = match &started {
                Ok(started) if started.contains(&topic) => Ok(()),
                Ok(_) => Err(CallError::new(
                    ErrorCode::TOPIC_ALREADY_IN_CLUSTER_MIRROR,
                    pairing.names.refusal(),
                )),
                Err(error) => Err(error.clone()),
            };
            results.push(topic_result(topic, outcome));
        }
        Ok(results)
    }

    /// Fails with a retriable error if the source is up, but this process cannot reach all of its
    /// brokers. `status` advises a start in that case, and the mirror is about to move to a better
    /// connected process.
    async fn check_own_path(&self, pairing: &Pairing) -> Result<(), CallError> {
        let names = &pairing.names;

        if !self.process.lacks_path_to_source(&names.mirror).await {
            return Ok(());
        }

        let message = format!(
            "process {} coordinates the mirror, but cannot reach all brokers of {}. If another \
             process can, it will take over within a minute",
            self.sidecar, names.source
        );
        Err(CallError::new(
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            message,
        ))
    }

    /// Takes the turn of each topic that the opposite mirror is not mirroring, on an operator's
    /// command. Returns the topics that were started, or would be in a dry run.
    async fn take_turns_manually(
        &self,
        pairing: &Pairing,
        topics: Vec<Arc<str>>,
        dry_run: bool,
    ) -> Result<Vec<Arc<str>>, TurnError> {
        let mirror = &pairing.names.mirror;
        let free = pairing.free_topics(topics).await.ok_or(TurnError::Unread)?;
        if dry_run || free.is_empty() {
            return Ok(free);
        }

        // A mistyped topic name must not leave a state record behind. So a topic that is neither on
        // the source nor in the state topic is accepted without writing one, and is mirrored as
        // soon as it exists on the source.
        let at_source = pairing
            .existing_at_source(free.clone())
            .await
            .ok_or(TurnError::Unread)?;
        let model = self.states.model();
        let (known, mut accepted): (Vec<_>, Vec<_>) = free
            .into_iter()
            .partition(|topic| at_source.contains(topic) || model.topic(mirror, topic).is_some());
        self.states
            .take_turns(pairing, known.clone(), StartedBy::Operator)
            .await?;

        // `take_turns` alone does not tell the outcome, because the mirror may have started a topic
        // automatically in the meantime. So a dry run of the start checks whether this mirror has
        // the turn now.
        let responses = self
            .states
            .start_within_turn(mirror, known.clone(), None, true)
            .await?;
        for (topic, has_turn) in known.into_iter().zip(responses) {
            if has_turn == Ok(true) {
                accepted.push(topic);
            }
        }
        Ok(accepted)
    }
}
