//! Applies the plan of a pair to the state topic.
//!
//! Only one of the two mirrors may replicate a topic at a time. To take its turn, a mirror first
//! writes a claim. It then reads the other site's state topic, and starts only if the opposite
//! mirror has neither claimed the topic nor is replicating it.
//!
//! This file also stores the other site's switch and failover commands, and records topics that an
//! operator has made writable manually. `domain::failback::planner` makes the plan, which says in
//! which direction each topic should be mirrored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failback::planner::{Act, Plan, plan};
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::state_topic::commands::PromotionCause;
use truemirror_domain::state_topic::notes::{Note, NoteKind};

use super::handle::{Handle, Unavailable};
use super::pairing::Pairing;

/// Why the mirror could not start on the topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TurnError {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error(
        "truemirror cannot read the whole state topic on the source, so it cannot tell whether the \
         reverse mirror is mirroring these topics; the source must be reachable, and must allow \
         Read and Describe on this topic"
    )]
    Unread,
}

/// Who decides that a claimed topic starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartedBy {
    /// The topic starts only if the plan still says so after the claim.
    Plan,
    /// An operator has chosen the direction. It is enough that the opposite mirror neither
    /// replicates nor claims the topic.
    Operator,
}

/// The facts that are stored in a mirror's own state record.
#[derive(Debug)]
pub struct MirrorIdentity {
    pub source_cluster_id: Arc<str>,
    /// True if the configuration names `source_cluster_id`. Only then may it replace a different
    /// recorded ID.
    pub is_confirmed: bool,
    /// Identifies the mirror's settings.
    pub fingerprint: i64,
    /// The mirror in the other direction.
    pub pair: Option<Arc<str>>,
}

impl Handle {
    /// Registers the `Pairing` of a mirror that this process runs; `None` removes it.
    pub fn set_pairing(&self, mirror: &str, pairing: Option<Pairing>) {
        let mut pairings = self.pairings.all();
        pairings.remove(mirror);
        pairings.extend(pairing.map(|pairing| (Arc::from(mirror), Arc::new(pairing))));
    }

    pub fn pairing(&self, mirror: &str) -> Option<Arc<Pairing>> {
        self.pairings.all().get(mirror).cloned()
    }

    /// Writes the state record of a mirror. If the mirror has a pair, and the configuration
    /// confirms that its source is now a different cluster, the state records of the topics that it
    /// no longer replicates are marked for removal.
    pub async fn record_identity(
        &self,
        mirror: Arc<str>,
        identity: MirrorIdentity,
    ) -> Result<(), Unavailable> {
        let MirrorIdentity {
            source_cluster_id,
            is_confirmed,
            fingerprint,
            pair,
        } = identity;
        let may_end = is_confirmed && pair.is_some();

        self.decide(&mirror, move |draft, mirror| {
            let old = draft.mirror(mirror).map(|old| &old.source_cluster_id);
            // These topics were mirrored from the old source cluster until a switch or failover.
            // The operator has declared that cluster replaced, so their state is obsolete.
            if may_end && old.is_some_and(|old| !old.is_empty() && *old != source_cluster_id) {
                draft.end_stopped_topics(mirror);
            }
            draft.remember_mirror(mirror, &source_cluster_id, is_confirmed, fingerprint);
            draft.name_pair(mirror, pair);
        })
        .await
    }

    /// Claims topics, reads the other site's state topic, and starts each topic that may still
    /// start. Returns the topics that the mirror has started. If an error leaves a claim behind,
    /// the next call for that topic either starts it or withdraws the claim.
    pub async fn take_turns(
        &self,
        pairing: &Pairing,
        topics: Vec<Arc<str>>,
        started_by: StartedBy,
    ) -> Result<BTreeSet<Arc<str>>, TurnError> {
        let mirror = &pairing.names.mirror;
        let _permit = pairing.turn_permit.acquire().await;

        let claiming = self.decide(mirror, move |draft, mirror| {
            let claims = topics.into_iter().filter_map(|topic| {
                let state_epoch = draft.claim_topic(mirror, &topic)?.state_epoch;
                Some((topic, state_epoch))
            });
            claims.collect::<BTreeMap<_, _>>()
        });
        let claims = claiming.await?;
        if claims.is_empty() {
            return Ok(BTreeSet::new());
        }

        // The claims are written before this read. If both mirrors claim a topic together, at least
        // one of them sees the claim of the other, so they never both copy it.
        let is_read = pairing.read_to_end().await;
        let mut snapshot = pairing.snapshot_with(&pairing.last_listings(), claims.keys());

        let now_ms = truemirror_host::wall_clock_ms();
        let settling = self.decide(mirror, move |draft, mirror| {
            draft.renew_snapshot(mirror, &mut snapshot);
            let plan = plan(&snapshot);
            let generation = match started_by {
                StartedBy::Operator => snapshot.next_generation(now_ms),
                StartedBy::Plan => 0,
            };

            let mut started = BTreeSet::new();
            for (topic, state_epoch) in claims {
                let due = plan.topics.get(&topic).filter(|planned| {
                    is_read && (started_by == StartedBy::Operator || planned.act == Act::Claim)
                });
                let next_turn = due.and_then(|due| Some(due.next_turn?.raised_to(generation)));
                let is_started = draft.settle_claim(mirror, &topic, state_epoch, next_turn);
                if !is_started {
                    continue;
                }

                let theirs = snapshot
                    .topics
                    .get(&topic)
                    .and_then(|facts| facts.source.record.as_ref());
                let continues = plan.link == Link::Mutual
                    && due.is_some_and(|due| due.phase_of_pair.has_turn());
                if continues && let Some(theirs) = theirs {
                    draft.continue_topics(mirror, &topic, theirs);
                }
                if started_by == StartedBy::Operator {
                    draft.set_note(mirror, &topic, Note::Chosen);
                } else {
                    // A rejected `start` command may have left an approval to remove records from
                    // this topic while clients were using it. An automatic start must not use that
                    // approval.
                    draft.remove_note(NoteKind::RepairAllowed.of(mirror, &topic));
                }
                started.insert(topic);
            }
            started
        });
        let started = settling.await?;
        if !is_read {
            return Err(TurnError::Unread);
        }
        Ok(started)
    }

    /// The plan according to the latest records of both state topics, as required before denying
    /// writes to a topic, truncating it or deleting it. Fails unless this process is the one that
    /// writes the mirror's state records.
    pub async fn current_plan(&self, pairing: &Pairing) -> Result<Plan, TurnError> {
        if !pairing.read_to_end().await {
            return Err(TurnError::Unread);
        }

        let mut snapshot = pairing.snapshot();
        let renewing = self.decide(&pairing.names.mirror, move |draft, mirror| {
            draft.renew_snapshot(mirror, &mut snapshot);
            snapshot
        });
        Ok(plan(&renewing.await?))
    }

    /// Stores what the `earlier` plan has learned about the other site's commands. It first reads
    /// that site's state topic again, and keeps only the updates that a new plan confirms. So an
    /// update never rests on information that is older than the state record it changes.
    pub async fn store_commands(&self, pairing: &Pairing, earlier: &Plan) -> Result<(), TurnError> {
        if !pairing.read_to_end().await {
            return Err(TurnError::Unread);
        }

        let earlier: BTreeMap<_, _> = earlier
            .updates
            .iter()
            .map(|update| (&update.scope, update))
            .collect();
        let mut updates = pairing.plan().updates;
        updates.retain(|update| earlier.get(&update.scope) == Some(&update));

        let storing = self.decide(&pairing.names.mirror, move |draft, mirror| {
            draft.update_commands(mirror, updates);
        });
        Ok(storing.await?)
    }

    /// Ends the mirroring of topics that someone has made writable manually, and returns those that
    /// it changed. See `Draft::release_topics`.
    pub async fn release_topics(
        &self,
        pairing: &Pairing,
        topics: Vec<Arc<str>>,
    ) -> Result<Vec<Arc<str>>, Unavailable> {
        let command = pairing.command(PromotionCause::Release, None);
        self.decide(&pairing.names.mirror, move |draft, mirror| {
            draft.release_topics(mirror, topics, &command)
        })
        .await
    }
}
