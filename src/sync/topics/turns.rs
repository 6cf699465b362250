//! Keeps a mirror that has a pair away from the topics of the other direction, and takes its turns. Must not decide whose turn it is:
//! `domain::failback::turns` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::{debug, info, warn};
use truemirror_coordinator::{Pairing, TurnError};
use truemirror_domain::failback::turns::{Link, Listed, Turn};

use super::context::Context;
use super::events::{Effect, Effects, Event};

/// What a round does with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// Reconciles it.
    Reconcile,
    /// Leaves it as it is until the next round.
    Wait,
    /// Forgets it: the mirror has nothing to copy and nothing to show.
    Forget,
}

/// The turns of a mirror's topics. Empty without a pair.
#[derive(Debug, Default)]
pub(super) struct Turns {
    listed: Option<BTreeMap<Arc<str>, Listed>>,
    /// The topics of the last round.
    seen: BTreeMap<Arc<str>, (Listed, Turn)>,
    /// The topics that needed a round at the end of the last one, although that did not list them.
    unlisted: BTreeSet<Arc<str>>,
    /// The topics that this round claims.
    due: BTreeMap<Arc<str>, Listed>,
    /// The waiting topics that the log has named.
    logged: BTreeSet<Arc<str>>,
    logged_link: Option<Link>,
    is_taking: bool,
    /// The log says already that a take has failed.
    has_failed: bool,
    /// A round has ended since the last news.
    is_current: bool,
}

impl Turns {
    pub(super) fn listed(&mut self, listed: Option<BTreeMap<Arc<str>, Listed>>) {
        self.listed = listed;
    }

    pub(super) fn round_started(&mut self) {
        self.seen.clear();
    }

    /// Takes a topic of the source's listing.
    pub(super) fn admit(
        &mut self,
        context: &Context,
        name: &Arc<str>,
        listed: Listed,
    ) -> Admission {
        let Some(pairing) = &context.pairing else {
            return Admission::Reconcile;
        };
        let records = pairing.records(name);
        let listed = self
            .listed
            .as_ref()
            .and_then(|all| all.get(name))
            .copied()
            .unwrap_or(listed);
        let turn = records.turn(listed);
        if self.listed.is_none() && matches!(turn, Turn::Take | Turn::Undecided) {
            return Admission::Wait;
        }
        self.seen.insert(Arc::clone(name), (listed, turn));
        let is_refused = turn == Turn::Take && is_of_another_mirror(context, name, listed);
        match turn {
            // Without the end of the pair's turn, the topic would look like a loop, and its history would be old.
            Turn::Ours if records.is_stale() => return Admission::Wait,
            Turn::Ours => return Admission::Reconcile,
            // The reconciler refuses the topic and shows the reason.
            Turn::Take if is_refused && records.ours.is_none() => return Admission::Reconcile,
            Turn::Take if !is_refused => {
                self.due.insert(Arc::clone(name), listed);
            }
            Turn::Take
            | Turn::Theirs
            | Turn::Stopped
            | Turn::Undecided
            | Turn::Deleted
            | Turn::Empty
            | Turn::Unknown => {}
        }
        let is_stopped = records.ours().is_some_and(|ours| !ours.is_unfinished());
        match is_stopped && listed.destination.is_some() {
            true => Admission::Reconcile,
            false => Admission::Forget,
        }
    }

    /// Shows the topics that wait for an operator, and takes the turns that are due.
    pub(super) fn round_ended(&mut self, context: &Context, effects: &mut Effects) {
        let Some(pairing) = &context.pairing else {
            return;
        };
        self.is_current = true;
        self.unlisted = recorded(context, pairing);
        self.unlisted.retain(|name| !self.seen.contains_key(name));
        self.show(context, pairing, effects);
        let due = std::mem::take(&mut self.due);
        if !context.coordinates() || self.is_taking {
            return;
        }
        // A process or a command can end between a claim and its settlement.
        let mut claimed = context.records();
        claimed.retain(|name, topic| topic.claim.is_some() && !due.contains_key(name));
        let topics: Vec<Arc<str>> = due.keys().cloned().chain(claimed.into_keys()).collect();
        if topics.is_empty() {
            return;
        }
        self.is_taking = true;
        let (states, pairing) = (context.states.clone(), Arc::clone(pairing));
        effects.push(Effect::run(async move {
            let taking = states.take_turns(&pairing, topics, move |name, records| {
                due.get(name)
                    .is_some_and(|listed| records.turn(*listed) == Turn::Take)
            });
            Event::TurnsTaken(taking.await)
        }));
    }

    /// Takes the result of a take. True if a topic was started.
    pub(super) fn taken(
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
                info!(%mirror, ?topics, "the mirror takes its turn");
                return true;
            }
            Err(error @ TurnError::Unread) if !had_failed => {
                warn!(%mirror, %error, "the mirror cannot take its turn: truemirror retries");
            }
            Err(error) => debug!(%mirror, %error, "the mirror cannot take its turn yet"),
        }
        false
    }

    /// True if a state topic has given the mirror a topic, or has ended a wait, since the last round.
    /// True only once for each round that lists both clusters.
    pub(super) fn has_news(&mut self, context: &Context) -> bool {
        let Some(pairing) = context.pairing.as_ref().filter(|_| self.is_current) else {
            return false;
        };
        let has_come = self.seen.iter().any(|(name, (listed, before))| {
            let turn = pairing.records(name).turn(*listed);
            let has_waited = matches!(before, Turn::Undecided | Turn::Deleted | Turn::Empty);
            turn != *before && (has_waited || matches!(turn, Turn::Take | Turn::Ours))
        });
        let is_new =
            |name: &Arc<str>| !self.seen.contains_key(name) && !self.unlisted.contains(name);
        let has_news = has_come || recorded(context, pairing).iter().any(is_new);
        self.is_current = !has_news;
        has_news
    }

    fn show(&mut self, context: &Context, pairing: &Pairing, effects: &mut Effects) {
        let (mirror, link) = (&context.mirror, pairing.link());
        // The pair may begin at any moment, and only a listing shows its state topic.
        if context.upstream.version().is_none() {
            effects.push(Effect::Retry);
        }
        if self.logged_link.replace(link) != Some(link)
            && let Some(reason) = pairing.names.sentence(link)
        {
            match link {
                Link::Unreadable | Link::OtherCluster => {
                    warn!(%mirror, %reason, "the mirror and its pair do not take turns")
                }
                Link::NeverRan | Link::OneSided | Link::Mutual => {
                    info!(%mirror, %reason, "the mirror and its pair do not take turns")
                }
            }
        }
        let waiting = self
            .seen
            .iter()
            .map(|(name, (_, turn))| (Arc::clone(name), *turn));
        let waiting: BTreeMap<_, _> = waiting
            .filter(|(_, turn)| matches!(turn, Turn::Undecided | Turn::Deleted | Turn::Empty))
            .collect();
        let before = std::mem::replace(&mut *pairing.waiting(), waiting.clone());
        self.logged.retain(|name| waiting.contains_key(name));
        for (topic, turn) in &waiting {
            // A new copy of the pair looks like this until its record is read.
            if before.get(topic) != Some(turn) {
                effects.push(Effect::Retry);
            } else if context.coordinates()
                && *turn != Turn::Empty
                && self.logged.insert(Arc::clone(topic))
            {
                let reason = pairing.names.reason(*turn, topic);
                warn!(%mirror, %topic, %reason, "neither mirror of the pair copies the topic");
            }
        }
    }
}

/// The topics that the mirror has, and those that its pair has stopped.
fn recorded(context: &Context, pairing: &Pairing) -> BTreeSet<Arc<str>> {
    let (ours, theirs) = (
        context.records().into_iter(),
        pairing.their_topics().into_iter(),
    );
    let ours = ours.filter(|(_, topic)| topic.is_unfinished());
    let theirs = theirs.filter(|(_, topic)| !topic.is_unfinished());
    ours.chain(theirs).map(|(name, _)| name).collect()
}

/// True if another mirror into this destination has the topic, or has left it to its clients.
fn is_of_another_mirror(context: &Context, name: &Arc<str>, listed: Listed) -> bool {
    let (model, mirror) = (context.states.model(), &context.mirror);
    let policy = context.settings.on_divergence;
    let has = |other: Arc<str>| {
        model
            .topic(&other, name)
            .is_some_and(|one| other != *mirror && one.is_unfinished())
    };
    model.mirrors().into_keys().any(has)
        || listed
            .destination
            .is_some_and(|id| model.owned_since(mirror, name, id, policy).is_some())
}
