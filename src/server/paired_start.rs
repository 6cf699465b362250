//! Handles a start of a mirror that has a pair. Must not start a topic that the pair has.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::messages::{refused, unavailable};
use truemirror_coordinator::{Pairing, StartedBy, TurnError};
use truemirror_domain::failback::planner::Act;
use truemirror_wire::error_code::ErrorCode;

use super::changes::Failure;
use super::mirror_service::MirrorService;

/// A topic, and whether it is started.
type Outcome = (Arc<str>, Result<(), Failure>);

impl MirrorService {
    /// The topics that the mirror selects but has not recorded, because its pair has them or an
    /// operator must decide.
    pub(super) fn left_to_pair(&self, pairing: &Pairing) -> Vec<Arc<str>> {
        let mut topics: Vec<Arc<str>> = pairing.their_topics().into_keys().collect();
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
    ) -> Result<Vec<Outcome>, Failure> {
        let states = &self.states;
        let mirror = &pairing.names.mirror;
        let own = states.start_within_turn(mirror, topics.clone(), seen_offset, dry_run);
        let own = own.await.map_err(unavailable)?;
        let mut outcomes = Vec::new();
        let mut others = Vec::new();
        for (topic, own) in topics.into_iter().zip(own) {
            match own {
                Ok(true) => outcomes.push((topic, Ok(()))),
                Ok(false) => others.push(topic),
                Err(refusal) => outcomes.push((topic, Err(refused(&refusal)))),
            }
        }
        if others.is_empty() {
            return Ok(outcomes);
        }
        let started = match self.take_by_hand(pairing, others.clone(), dry_run).await {
            Ok(started) => Ok(BTreeSet::from_iter(started)),
            Err(TurnError::Unavailable(reason)) => return Err(unavailable(reason)),
            Err(unread @ TurnError::Unread) => Err(format!(
                "{unread}. Repeat the command then, or remove pair from the file first"
            )),
        };
        for topic in others {
            let outcome = match &started {
                Ok(started) if started.contains(&topic) => Ok(()),
                Ok(_) => Err((
                    ErrorCode::TOPIC_ALREADY_IN_CLUSTER_MIRROR,
                    pairing.names.refusal(),
                )),
                Err(message) => Err((ErrorCode::INVALID_REQUEST, message.clone())),
            };
            let outcome = outcome.map_err(|(code, message)| (code, Some(Arc::from(message))));
            outcomes.push((topic, outcome));
        }
        Ok(outcomes)
    }

    /// The topics that are started, or would be.
    async fn take_by_hand(
        &self,
        pairing: &Pairing,
        topics: Vec<Arc<str>>,
        dry_run: bool,
    ) -> Result<Vec<Arc<str>>, TurnError> {
        let free = pairing.free_topics(topics).await.ok_or(TurnError::Unread)?;
        if dry_run || free.is_empty() {
            return Ok(free);
        }
        // A typing error must not leave a record. The mirror begins with such a topic as soon as
        // the source has it.
        let found = pairing.at_source(free.clone()).await;
        let found = found.ok_or(TurnError::Unread)?;
        let (known, mut accepted): (Vec<_>, Vec<_>) = free.into_iter().partition(|topic| {
            found.contains(topic)
                || self
                    .states
                    .model()
                    .topic(&pairing.names.mirror, topic)
                    .is_some()
        });
        self.states
            .take_turns(pairing, known.clone(), StartedBy::Operator)
            .await?;
        // The mirror may have taken its turn by itself meanwhile.
        let own = self
            .states
            .start_within_turn(&pairing.names.mirror, known.clone(), None, true);
        let own = known.into_iter().zip(own.await?);
        accepted.extend(
            own.filter(|(_, own)| *own == Ok(true))
                .map(|(topic, _)| topic),
        );
        Ok(accepted)
    }
}
