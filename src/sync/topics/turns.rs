//! Reverses the direction of mirroring automatically in a pair. A mirror claims a turn, and starts
//! if the other mirror still does not copy the topic. After a switch or failover,
//! `domain::failback::planner` says for each topic whether this mirror should claim the turn, keep
//! mirroring, stop mirroring or wait.
//!
//! This file carries out that plan in each round of the topic reconciler. It selects the topics to
//! reconcile, records claims in the state topic, and warns about topics that neither direction
//! mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use tracing::{debug, info, warn};
use truemirror_coordinator::{Pairing, StartedBy, TurnError};
use truemirror_domain::failback::direction::MirrorPhase;
use truemirror_domain::failback::planner::{Act, Plan, TopicPlan, WaitCause};
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::names::abridged;
use truemirror_domain::standing::Standing;
use truemirror_domain::types::TopicId;

use super::context::Context;
use super::events::{Effect, Effects, Event};

/// What a round of the reconciler does with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TurnDecision {
    /// Reconcile the topic.
    Reconcile,
    /// Leave the topic as it is until the next round.
    Wait,
    /// Forget the topic, because this mirror has nothing to copy and no state to report.
    Forget,
}

/// Tracks which topics this mirror should be mirroring. Empty unless it is part of a pair.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The planner's decision for each topic in the last round.
    planned: BTreeMap<Arc<str>, TopicPlan>,
    /// The topics that the last plan leaves out because they are no longer mirrored, for example
    /// after their deletion on the source.
    unmirrored: BTreeMap<Arc<str>, Direction>,
    /// The topics whose turn this round will claim.
    due: Vec<Arc<str>>,
    /// The topics that neither direction mirrored in the previous round, each with the cause.
    waiting: BTreeMap<Arc<str>, WaitCause>,
    /// The waiting topics for which a warning has been logged.
    logged: BTreeSet<Arc<str>>,
    /// The state of the link between both mirrors of the pair that was last logged.
    logged_link: Option<Link>,
    /// True while an attempt to claim turns is running.
    is_taking: bool,
    /// True while the write that `store` has started is running.
    is_storing: bool,
    /// True if the failure to claim turns has already been logged.
    has_failed: bool,
    /// True if a round has completed since `check` last asked for one.
    is_current: bool,
}

impl Turns {
    pub(super) fn round_started(&mut self, context: &Context) {
        let plan = context.pairing.as_ref().map(|pairing| pairing.plan());
        (self.planned, self.unmirrored) = plan
            .map(|plan| (plan.topics, plan.unmirrored))
            .unwrap_or_default();
    }

    /// Decides what to do with a topic from the source's metadata. `at_destination` is its topic ID
    /// on the destination, if it exists there.
    pub(super) fn admit(
        &mut self,
        context: &Context,
        name: &Arc<str>,
        at_destination: Option<TopicId>,
    ) -> TurnDecision {
        // No turns apply without a pair, or after `truemirror finish` has ended the topic's
        // mirroring permanently. A round includes such a topic only until it has been made
        // writable.
        if context.pairing.is_none() || context.states.model().is_finished(&context.mirror, name) {
            return TurnDecision::Reconcile;
        }
        if self.unmirrored.contains_key(name) {
            return TurnDecision::Forget;
        }
        let Some(planned) = self.planned.get(name) else {
            return TurnDecision::Wait;
        };

        match planned.act {
            Act::Copy => return TurnDecision::Reconcile,
            Act::Release | Act::Wait(WaitCause::OldView | WaitCause::LogUnread) => {
                return TurnDecision::Wait;
            }
            Act::Claim if !belongs_to_another_mirror(context, name, at_destination) => {
                self.due.push(Arc::clone(name));
            }
            // The topic belongs to another mirror or to clients. Pass it on, so that the reconciler
            // rejects it and reports the reason.
            Act::Claim if context.record(name).is_none() => return TurnDecision::Reconcile,
            Act::Claim | Act::Wait(_) => {}
        }

        // This mirror does not copy the topic now. If it has stopped mirroring it, keep the topic,
        // so that the states of its partitions are still reported.
        if planned.phase == MirrorPhase::Stopped && at_destination.is_some() {
            TurnDecision::Reconcile
        } else {
            TurnDecision::Forget
        }
    }

    /// Logs the topics that are waiting for an operator, and claims the turns that are due.
    pub(super) fn round_ended(&mut self, context: &Context, effects: &mut Effects) {
        let Some(pairing) = &context.pairing else {
            return;
        };
        self.is_current = true;
        self.show_link(context, pairing, effects);
        self.show_waiting(context, pairing, effects);

        let mut topics = std::mem::take(&mut self.due);
        if !context.coordinates() || self.is_taking {
            return;
        }

        // Also pick up the claims that are left in the state topic. A process or a command can exit
        // after recording a claim, but before starting the turn or withdrawing the claim.
        topics.extend(context.pick(|topic| topic.claim).into_keys());
        topics.sort();
        topics.dedup();
        if topics.is_empty() {
            return;
        }

        self.is_taking = true;
        let states = context.states.clone();
        let pairing = Arc::clone(pairing);
        effects.push(Effect::run(async move {
            Event::TurnsTaken(states.take_turns(&pairing, topics, StartedBy::Plan).await)
        }));
    }

    /// Handles the result of an attempt to claim turns. True if mirroring of a topic was started.
    pub(super) fn on_taken(
        &mut self,
        context: &Context,
        result: Result<BTreeSet<Arc<str>>, TurnError>,
    ) -> bool {
        self.is_taking = false;
        let mirror = &context.mirror;
        let had_failed = std::mem::replace(&mut self.has_failed, result == Err(TurnError::Unread));

        match result {
            Ok(topics) if topics.is_empty() => {}
            Ok(topics) => {
                let topics = abridged(&Vec::from_iter(topics), 5);
                info!(%mirror, topics, "starting to mirror in this direction");
                return true;
            }
            Err(error @ TurnError::Unread) if !had_failed => {
                warn!(%mirror, %error, "cannot start mirroring in this direction, retrying");
            }
            Err(error) => debug!(%mirror, %error, "cannot reverse the direction of mirroring yet"),
        }
        false
    }

    /// Called when a state topic has changed. Carries out the parts of the plan that need no
    /// metadata of the source. Returns true if a new round is needed, because since the last one
    /// the plan has given this mirror a topic, or a topic need not wait any longer. It returns true
    /// at most once for each round that lists both clusters.
    pub(super) fn check(&mut self, context: &Context, plan: Plan, effects: &mut Effects) -> bool {
        let Some(pairing) = &context.pairing else {
            return false;
        };

        let needs_new_round = self.is_current && self.needs_new_round(&plan);
        self.is_current &= !needs_new_round;

        if context.coordinates() && !self.is_storing {
            self.store(context, pairing, plan, effects);
        }
        needs_new_round
    }

    fn needs_new_round(&self, plan: &Plan) -> bool {
        plan.topics.iter().any(|(name, now)| {
            let is_due = matches!(now.act, Act::Claim | Act::Copy);
            let Some(before) = self.planned.get(name) else {
                // The last round did not know this topic. It may have been created since, and the
                // reverse mirror may already have stopped mirroring it.
                return is_due || now.phase_of_pair == MirrorPhase::Stopped;
            };

            let has_ended_turn = now.phase_of_pair == MirrorPhase::Stopped
                && before.phase_of_pair != MirrorPhase::Stopped;
            has_ended_turn || (now.act != before.act && (is_due || self.waiting.contains_key(name)))
        })
    }

    /// Stops mirroring the topics whose config overrides were removed manually, because clients may
    /// be using them. If there are none, copies the other site's switch and failover commands into
    /// this site's state topic.
    fn store(
        &mut self,
        context: &Context,
        pairing: &Arc<Pairing>,
        plan: Plan,
        effects: &mut Effects,
    ) {
        let released = plan
            .topics
            .iter()
            .filter(|(_, topic)| topic.act == Act::Release);
        let released: Vec<Arc<str>> = released.map(|(name, _)| Arc::clone(name)).collect();
        if released.is_empty() && plan.updates.is_empty() {
            return;
        }

        self.is_storing = true;
        let states = context.states.clone();
        let pairing = Arc::clone(pairing);
        effects.push(Effect::run(async move {
            if released.is_empty() {
                let stored = states.store_commands(&pairing, &plan).await;
                return Event::CommandsStored {
                    succeeded: stored.is_ok(),
                };
            }

            let stopped = states.release_topics(&pairing, released).await;
            for topic in stopped.iter().flatten() {
                warn!(
                    site = &*pairing.names.destination, mirror = %pairing.names.mirror, %topic,
                    "the config overrides on {} were removed while truemirror was not running, so \
                     clients may be using the topic. truemirror is stopping it and will not change \
                     either log; truemirror status shows the conflict",
                    pairing.names.destination
                );
            }
            Event::CommandsStored {
                succeeded: stopped.is_ok(),
            }
        }));
    }

    pub(super) fn on_stored(&mut self) {
        self.is_storing = false;
    }

    fn show_link(&mut self, context: &Context, pairing: &Pairing, effects: &mut Effects) {
        let mirror = &context.mirror;
        let link = pairing.link();
        // The source has no state topic yet. The reverse mirror may start and create it at any
        // moment, and only a listing reveals that, so list again soon.
        if context.upstream.version().is_none() {
            effects.push(Effect::Retry);
        }

        if self.logged_link.replace(link) != Some(link)
            && let Some(reason) = pairing.names.sentence(link)
        {
            match link {
                Link::Unreadable | Link::OtherCluster => {
                    warn!(%mirror, %reason, "the pair cannot change direction automatically")
                }
                Link::NeverRan | Link::NotMutual | Link::Mutual => {
                    info!(%mirror, %reason, "the pair cannot change direction automatically")
                }
            }
        }
    }

    fn show_waiting(&mut self, context: &Context, pairing: &Pairing, effects: &mut Effects) {
        let mut waiting = BTreeMap::new();
        for (name, planned) in &self.planned {
            if let Act::Wait(reason) = planned.act
                && reason.awaits_direction()
            {
                waiting.insert(Arc::clone(name), reason);
            }
        }
        self.logged.retain(|name| waiting.contains_key(name));

        for (topic, reason) in &waiting {
            // A topic that the reverse mirror has just created also seems to be mirrored in neither
            // direction, until its state record is read. So warn only in the second round.
            if self.waiting.get(topic) != Some(reason) {
                effects.push(Effect::Retry);
            } else if context.coordinates()
                && reason.needs_operator()
                && self.logged.insert(Arc::clone(topic))
            {
                let reason = pairing.reason(*reason, from_ref(topic));
                warn!(
                    mirror = %context.mirror, %topic, %reason,
                    "the topic is not being mirrored in either direction"
                );
            }
        }
        self.waiting = waiting;
    }
}

/// True if another mirror into this destination copies the topic, or has made it writable for
/// clients.
fn belongs_to_another_mirror(
    context: &Context,
    name: &Arc<str>,
    at_destination: Option<TopicId>,
) -> bool {
    match context.usage(name, at_destination).standing() {
        Standing::New | Standing::Recorded => false,
        Standing::HandedOver(_) | Standing::Refused(_) => true,
    }
}
