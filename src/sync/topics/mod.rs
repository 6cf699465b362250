//! The *reconciler*, the event loop that reconciles a mirror's topics. It discovers them on the
//! source, creates them or adds partitions on the destination, holds them, and publishes each
//! topic's state to the data path. `domain::topics::desired` chooses a topic's next step. No
//! records are mirrored here.
//!
//! `domain::topics::selection` decides which topics a mirror selects, and every command and job
//! asks it through `coordinator::TopicSelector`. `domain::standing` decides whether the mirror may
//! take such a topic.
//!
//! Each round fetches a *listing* from both clusters, the metadata of all their topics, and a
//! *check* reads the state topic. This file routes both to components that own their state and
//! return effects. Work that needs requests runs as a *step* for one topic: `create`, `hold` or
//! `recreate`. The steps `writable` and `restore` run for a set of stopped topics. After an error,
//! the next round comes sooner.
//!
//! Records are removed by a repair (`recreate`, `truncate`), and with a kept copy (`kept_copies`).
//! `unmirrored` follows a topic that is no longer mirrored until its state records end.

mod batches;
mod context;
mod describe;
mod discovery;
mod events;
mod kept_copies;
mod others;
mod prepare;
mod reasons;
mod repair;
mod requests;
mod safeguards;
mod schedule;
mod step_error;
mod steps;
pub mod stop;
mod table;
#[cfg(test)]
mod tests;
mod topic;
mod turns;
mod unmirrored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use truemirror_config::{OnUnselected, TopicFilter};
use truemirror_coordinator::{Deletion, TopicSelector};
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::side::BySide;
use truemirror_domain::standing::TopicUsage;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_domain::topics::desired::{TopicGate, TopicSet};
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::state_topic::listed_name;
use truemirror_kafka::cluster::{Metadata, TopicMetadata};
use truemirror_removal::Settings;
use truemirror_takeover::Takeover;

use self::context::Context;
use self::describe::count;
use self::discovery::selection::Selection;
use self::discovery::source_id::SourceId;
use self::discovery::source_states::SourceStates;
use self::events::{Effect, Effects, Event, Listing, StepResult};
use self::kept_copies::KeptCopies;
use self::repair::waiting_repairs::WaitingRepairs;
use self::schedule::{Publication, RETRIES, SourceKnowledge, Timers};
use self::step_error::StepError;
use self::steps::StepQueue;
use self::stop::additions::Additions;
use self::stop::failed_over::FailedOver;
use self::stop::role_changes::RoleChanges;
use self::table::TopicTable;
use self::topic::{FollowUp, Topic, TopicEvent};
use self::turns::{TurnDecision, Turns};
use self::unmirrored::endings::Endings;
use self::unmirrored::finished_names::FinishedNames;
use self::unmirrored::{SourceTopics, UnmirroredTopics};
use crate::access::fences::StandbyFences;
use crate::groups::LastRound;
use crate::jobs::context::MirrorContext;

/// The pause before a check of the state topic, so that one check covers many changes. While a stop
/// waits for new partitions, checks are repeated at the same interval.
const CHECK_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_CHECK_PAUSE: Duration = Duration::from_millis(500);

/// The settings for the topics of one mirror.
#[derive(Clone, Debug)]
pub struct TopicsOptions {
    /// Which topics are mirrored.
    pub filter: TopicFilter,
    /// The filters of earlier configurations. Topics that only these include are stopped.
    pub earlier: Vec<TopicFilter>,
    pub on_unselected: OnUnselected,
    pub settings: Settings,
    /// The topics whose copies may be easier to read than their originals.
    pub public_topics: truemirror_config::NamePatterns,
    /// The name of the state topic. The source has one too if it is the destination of other
    /// mirrors.
    pub state_topic: Arc<str>,
    /// A hash of the mirror's settings. A process warns if the process that coordinates the mirror
    /// has a different one.
    pub fingerprint: i64,
    /// Signals that the mirror may start: it is cancelled after the first attempt to list the
    /// topics of both clusters, unless they turn out to be the same cluster. Until then nothing is
    /// created anywhere.
    pub compared: CancellationToken,
    /// Syncs committed offsets a last time before other clients may write to a stopped topic.
    /// Absent if groups are not synced.
    pub last_round: Option<LastRound>,
    /// Removes the ACLs that deny access to a stopped topic.
    pub fences: Arc<StandbyFences>,
    /// Truncates logs. `None` without `[destination.takeover]`.
    pub takeover: Option<Takeover>,
}

/// Why a mirror cannot prepare any topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicsError {
    /// Source and destination are the same cluster. Nothing was created or changed.
    #[error(
        "source and destination are the same cluster ({cluster_id}): bootstrap_servers of one of \
         them lead to the other"
    )]
    SameCluster {
        /// The id of this cluster.
        cluster_id: Arc<str>,
    },
}

/// Prepares the topics of one mirror until the mirror stops. Publishes every change through `sets`.
/// Applies the config overrides of each topic received on `hold_wanted`, and rechecks them if it is
/// received again.
///
/// # Errors
/// [`TopicsError`] if waiting cannot help. An unreachable cluster is not an error: the loop waits
/// for it indefinitely.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    options: TopicsOptions,

    sets: watch::Sender<Arc<TopicSet>>,
    hold_wanted: mpsc::Receiver<Arc<str>>,
) -> Result<(), TopicsError> {
    let stop = context.stop.clone();
    let source_probes = context.source_contact.probe_while_silent(&context.source);
    let destination_probes = context
        .destination_contact
        .probe_while_silent(&context.destination);
    let mut reconciler = TopicReconciler::new(context.clone(), options, sets);
    tokio::select! {
        () = stop.cancelled() => Ok(()),
        error = reconciler.run(hold_wanted) => Err(error),
        never = Box::pin(source_probes) => match never {},
        never = Box::pin(destination_probes) => match never {},
    }
}

/// Routes events to the components in its fields, and applies the effects that they return.
struct TopicReconciler {
    context: Arc<Context>,
    compared: CancellationToken,
    sets: watch::Sender<Arc<TopicSet>>,
    topics: TopicTable,
    selection: Selection,
    source_id: SourceId,
    source_states: SourceStates,
    additions: Additions,
    failed_over: FailedOver,
    turns: Turns,
    role_changes: RoleChanges,
    waiting_repairs: WaitingRepairs,
    endings: Endings,
    unmirrored: UnmirroredTopics,
    finished_names: FinishedNames,
    kept_copies: KeptCopies,
    deletion: Deletion,
    schedule: Timers,
    steps: StepQueue,
    effects: Effects,
    running: FuturesUnordered<BoxFuture<'static, Event>>,
    /// See [`TopicSet::others`].
    others: BTreeMap<BrokerId, Vec<TopicPartition>>,
    /// True once all of the mirror's topics are known, from the source's metadata or, without the
    /// source, from the state topic. Only then may the assignment of partitions to processes rely
    /// on `sets`.
    is_known: bool,
    publication: Publication,
    /// True if topics have changed, and wait for the next publication.
    has_unpublished: bool,
    /// The earliest time at which `inspect_copies` runs again.
    next_measurement: Instant,
}

impl TopicReconciler {
    fn new(
        mirror: MirrorContext,
        options: TopicsOptions,
        sets: watch::Sender<Arc<TopicSet>>,
    ) -> Self {
        let context = Arc::new(Context {
            requests: requests::Requests::default(),
            shared: mirror.clone(),
            public_topics: options.public_topics,
            state_topic: options.state_topic,
            settings: options.settings,
            last_round: options.last_round,
            fences: options.fences,
            takeover: options.takeover,
            pairing: mirror.states.pairing(&mirror.mirror),
        });

        let selector = TopicSelector::new(&context.mirror, &options.filter)
            .with_states(context.states.model())
            .with_origins(&context.upstream, &context.destination);
        Self {
            source_id: SourceId::new(mirror.source_cluster_id.clone(), options.fingerprint),
            waiting_repairs: WaitingRepairs::new(mirror.refresh_interval),
            kept_copies: KeptCopies::new(mirror.refresh_interval),
            context,
            compared: options.compared,
            sets,
            topics: TopicTable::default(),
            selection: Selection::new(selector, options.earlier, options.on_unselected),
            source_states: SourceStates::default(),
            additions: Additions::default(),
            failed_over: FailedOver::default(),
            turns: Turns::default(),
            role_changes: RoleChanges::default(),
            endings: Endings::default(),
            unmirrored: UnmirroredTopics::default(),
            finished_names: FinishedNames::default(),
            deletion: Deletion::default(),
            schedule: Timers::new(),
            steps: StepQueue::default(),
            effects: Effects::new(),
            running: FuturesUnordered::new(),
            others: BTreeMap::new(),
            is_known: false,
            publication: Publication::new(Duration::ZERO, 0),
            has_unpublished: false,
            next_measurement: Instant::now(),
        }
    }

    /// Runs until a fatal error.
    async fn run(&mut self, mut hold_wanted: mpsc::Receiver<Arc<str>>) -> TopicsError {
        let model = self.context.states.model().clone();
        let mut records = model.watch();
        let mut loaded = self.context.states.watch_loaded();
        let mut source_leaders = self.context.source.watch();
        let mut takes_holds = true;
        let mut coordinates = false;
        let mut is_model_loaded = false;
        let mut check_pause = CHECK_PAUSE;

        loop {
            let round = self.schedule.next_round();
            let check = self.schedule.next_check();
            let is_postponed = check.is_some_and(|at| at > Instant::now() + LONGEST_CHECK_PAUSE);
            let publish_at = self.publish_at();
            tokio::select! {
                topic = hold_wanted.recv(), if takes_holds => match topic {
                    Some(topic) => self.on_hold_request(&topic),
                    None => takes_holds = false,
                },
                Some(event) = self.running.next() => {
                    if let Err(error) = self.handle(event) {
                        return error;
                    }
                }
                () = sleep_until(round.unwrap_or_else(Instant::now)), if round.is_some() => {
                    self.start_round();
                }
                Ok(()) = records.changed(), if check.is_none() || is_postponed => {
                    if is_postponed {
                        self.notice_removals();
                    } else {
                        self.schedule.check_after(check_pause);
                    }
                }
                () = sleep_until(check.unwrap_or_else(Instant::now)), if check.is_some() => {
                    let begun = Instant::now();
                    self.check_states();
                    // A check reads all topics, and each new topic changes the state topic and so
                    // causes another check. The pause grows with the duration of a check, which
                    // limits their share of the time.
                    check_pause = (begun.elapsed() * 10).clamp(CHECK_PAUSE, LONGEST_CHECK_PAUSE);
                }
                Ok(()) = source_leaders.changed() => self.on_source_leaders(),
                () = sleep_until(publish_at), if self.has_unpublished => self.publish(),
                // Rounds can do nothing until the state topic is loaded.
                () = model.until_loaded(), if !is_model_loaded => {
                    is_model_loaded = true;
                    self.expect_source_topics();
                    self.schedule.round_within(Duration::ZERO);
                }
                Ok(()) = loaded.changed() => {
                    let coordinated = coordinates;
                    coordinates = self.context.coordinates();
                    // This process has just begun to coordinate the mirror, so it runs a round and
                    // a check at once.
                    if coordinates && !coordinated {
                        self.schedule.round_within(Duration::ZERO);
                        self.schedule.check_after(Duration::ZERO);
                    }
                }
            }
            self.apply_effects();
        }
    }

    /// Tells the source's client to expect topics, if some are being mirrored. A process can start
    /// at the same time as a source broker. That broker's first responses contain no topics, which
    /// must not be mistaken for their deletion.
    fn expect_source_topics(&self) {
        let held = self.context.pick(|record| record.is_held().then_some(()));
        if !held.is_empty() {
            self.context.source.expect_topics();
        }
    }

    /// Called when the source's metadata has changed. The data path refreshes it when a fetch
    /// fails. If that shows that a topic was deleted, the next round starts early.
    fn on_source_leaders(&mut self) {
        let leaders = self.context.source.leaders();
        let is_lost = |(name, topic): (&Arc<str>, &Topic)| {
            topic.is_held() && {
                let listed = leaders
                    .topics
                    .get(name)
                    .filter(|listed| !listed.partitions.is_empty());
                is_gone(
                    topic.entry().source_topic_id,
                    listed.map(|listed| listed.topic_id),
                )
            }
        };
        if self.topics.iter().any(is_lost) {
            self.schedule.retry();
        }
    }

    fn apply_effects(&mut self) {
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Retry => self.schedule.retry(),
                Effect::Queue(topic, work) => self.steps.push(topic, work),
                Effect::Run(future) => self.running.push(future),
            }
        }
        self.start_steps();
    }

    /// Starts as many queued steps as the concurrency limits allow.
    fn start_steps(&mut self) {
        let context = &self.context;
        for (name, work) in self.steps.pop_steps() {
            if let Some(topic) = self.topics.get_mut(&name) {
                topic.on(TopicEvent::StepStarted(&work), context, &mut self.effects);
            }

            let entry = self.topics.get(&name).map(Topic::entry);
            let step = steps::start(Arc::clone(context), name, work, entry);
            self.running.push(step);
        }

        while let Some((phase, names)) = self.steps.pop_stopped() {
            let hold_of = |name: &Arc<str>| match self.topics.get(name)?.entry().gate {
                TopicGate::Held(hold) => Some(hold),
                TopicGate::Unheld | TopicGate::Failed { .. } => None,
            };
            let topics = names.into_iter().map(|name| {
                let hold = hold_of(&name);
                (name, hold)
            });
            let step = steps::start_set(Arc::clone(context), phase, topics.collect());
            self.running.push(step);
        }
        if self.steps.is_gathering() && self.schedule.next_check().is_none() {
            self.schedule.check_after(CHECK_PAUSE);
        }
    }

    fn on_hold_request(&mut self, name: &Arc<str>) {
        match self.topics.get_mut(name) {
            Some(topic) => {
                let event = TopicEvent::HoldRequested {
                    is_mirror_deleted: self.deletion.is_seen(),
                };
                topic.on(event, &self.context, &mut self.effects);
            }
            None => {
                debug!(
                    mirror = %self.context.mirror, topic = %name,
                    "config overrides of a topic that is not mirrored"
                );
            }
        }
    }

    fn start_round(&mut self) {
        self.schedule.round_started();
        self.additions.listing_started();

        let contact = self.context.source_contact.view();
        let has_named_its_id = self.context.source.cluster_id().is_some();
        let knowledge = SourceKnowledge {
            are_topics_known: self.is_known,
            has_answered: contact.since_last_answer.is_some() || has_named_its_id,
            has_failed: contact.error.is_some(),
        };

        let limit = knowledge.listing_timeout();
        let context = Arc::clone(&self.context);
        let selector = self.selection.selector().clone();
        self.effects.push(Effect::run(discovery::listing::list(
            context, selector, limit,
        )));
    }

    fn handle(&mut self, event: Event) -> Result<(), TopicsError> {
        let may_publish_later = event.is_progress_of_topic();
        match event {
            Event::Listed { listings, absent } => self.on_listings(&listings, &absent)?,
            Event::StepEnded(name, result) => self.on_step_ended(&name, result),
            Event::SetEnded(phase, results) => {
                self.steps.set_ended(phase);
                // The read model may have shown the new records while their topics were busy. After
                // a failure, the next check repeats the step, so it must not come that soon.
                if results.iter().all(|(_, result)| result.is_ok()) {
                    self.schedule.check_after(CHECK_PAUSE);
                }
                for (name, result) in results {
                    self.on_step_ended(&name, StepResult::Restored(result));
                }
            }
            Event::RivalPauseEnded(name, hold) => {
                if let Some(topic) = self.topics.get_mut(&name) {
                    let event = TopicEvent::RivalPauseEnded(hold);
                    topic.on(event, &self.context, &mut self.effects);
                }
            }
            Event::Written { succeeded: false } => self.schedule.retry(),
            Event::Written { succeeded: true } | Event::SourceStatesClosed => {}
            Event::AdditionsEnded => self.additions.on_written(),
            Event::TurnsTaken(result) => {
                let has_started_topic = self.turns.on_taken(&self.context, result);
                if has_started_topic {
                    self.schedule.round_within(Duration::ZERO);
                } else {
                    self.schedule.retry();
                }
            }
            Event::CommandsStored { succeeded } => {
                self.turns.on_stored();
                if !succeeded {
                    self.schedule.retry();
                }
            }
            Event::RoleChangesNoted => {
                self.role_changes.on_written();
                // More facts may need to be stored by now, so check again.
                self.schedule.check_after(CHECK_PAUSE);
            }
            Event::RescuePassEnded => {
                self.waiting_repairs.on_pass_ended();
                // More partitions may have begun to wait for the approval of a repair meanwhile.
                self.schedule.check_after(CHECK_PAUSE);
            }
            Event::CopiesChecked(checked) => {
                self.kept_copies
                    .on_checked(&self.context, checked, &mut self.effects);
                self.schedule.check_after(CHECK_PAUSE);
            }
            Event::Measured => {}
            Event::SourceStatesLoaded => self.schedule.round_within(Duration::ZERO),
            Event::SourceStatesChanged(changes) => {
                self.on_source_states_changed();
                self.effects
                    .push(discovery::source_states::next_change(changes));
            }
        }

        if may_publish_later && Instant::now() < self.publish_at() {
            self.has_unpublished = true;
        } else {
            self.publish();
        }
        Ok(())
    }

    fn on_step_ended(&mut self, name: &str, result: StepResult) {
        self.steps.ended(&result);

        // Restores and repairs are queued by a check of the state topic, not by a round. So
        // retrying one needs another check.
        if let StepResult::Restored(Err(error)) | StepResult::Recreated(Err(error)) = &result {
            self.notice_removals();
            self.schedule.check_after(RETRIES.cap);
            if !matches!(error, StepError::Refused(_)) {
                self.schedule.retry();
            }
        }

        if let Some(topic) = self.topics.get_mut(name) {
            let event = TopicEvent::StepEnded(result);
            topic.on(event, &self.context, &mut self.effects);
        }
    }

    fn on_source_states_changed(&mut self) {
        let link = self.context.pairing.as_ref().map(|pairing| pairing.link());
        if link.is_some() && self.schedule.next_check().is_none() {
            self.schedule.check_after(CHECK_PAUSE);
        }

        // A mirror in the other direction may have stopped a topic. That can end a replication
        // loop, and it shows how far both logs have the same records. Both matter to topics that do
        // not have their config overrides yet, so those need another round. Topics that this mirror
        // has stopped and leaves to the reverse mirror are not counted, or it would list both
        // clusters constantly. Its regular check notices when the reverse mirror stops them.
        let stands_by = |name: &Arc<str>| {
            link == Some(Link::Mutual) && self.context.desired(name) == DesiredState::Stopped
        };
        let has_waiting_topic = self
            .topics
            .iter()
            .any(|(name, topic)| !topic.is_held() && !stands_by(name));

        // If the reverse mirror is removing its state records of a topic, for example a deleted
        // one, this mirror may have to remove its own too.
        let has_pair_ended_topic =
            self.context.pairing.as_ref().is_some_and(|pairing| {
                !pairing.records().noted_by_pair(NoteKind::Ended).is_empty()
            });
        if has_waiting_topic || has_pair_ended_topic {
            self.schedule.retry();
        }
    }

    fn on_listings(
        &mut self,
        listings: &BySide<Listing>,
        absent: &BTreeSet<Arc<str>>,
    ) -> Result<(), TopicsError> {
        let BySide {
            source,
            destination,
        } = listings;
        self.schedule.round_listed(self.context.refresh_interval);
        self.additions.on_listed(source);

        if let (Ok(source), Ok(destination)) = (source, destination)
            && let Some(cluster_id) = source.cluster_id.clone()
            && source.cluster_id == destination.cluster_id
        {
            return Err(TopicsError::SameCluster { cluster_id });
        }
        self.compared.cancel();

        let contacts = BySide {
            source: &self.context.source_contact,
            destination: &self.context.destination_contact,
        };
        for (side, listing) in listings.iter() {
            match listing {
                Ok(_) => contacts[side].answered(),
                Err(error) => contacts[side].failed(error),
            }
        }

        let context = &self.context;
        let model = self.context.states.model();
        if !model.is_loaded() {
            self.schedule.retry();
            return Ok(());
        }
        if self.deletion.look(model, &context.mirror) {
            if self.deletion.is_of_others() {
                self.schedule.retry();
            }
            return Ok(());
        }

        self.topics
            .seed(context, |name| self.selection.includes(context, name));
        self.failed_over.update(context);
        self.effects.extend(self.selection.stop_excluded(context));
        self.kept_copies.on_listed(None);

        match (source, destination) {
            (Ok(source), Ok(destination)) => {
                self.reconcile_all(source, absent, destination);
            }
            (Err(_), Ok(destination)) => {
                self.review_unmirrored(None, destination);
                self.handle_destination_listing(None, destination);
                self.schedule.retry();
            }
            (_, Err(_)) => self.schedule.retry(),
        }

        if let Ok(destination) = destination {
            self.inspect_copies(source.as_ref().ok().cloned(), Arc::clone(destination));
            self.others = others::sample(destination, |name| {
                *name == self.context.state_topic
                    || (self.topics.get(name).is_some()
                        && self.context.desired(name) != DesiredState::Stopped)
                    || self.topics.is_set_aside(name)
                    || self.context.rival(name).is_some()
            });
        }
        Ok(())
    }

    /// Reviews the configs and sizes of the destination topics. Does so in each regular round, but
    /// not in the quick rounds after an error.
    fn inspect_copies(&mut self, source: Option<Arc<Metadata>>, destination: Arc<Metadata>) {
        if !self.context.coordinates() || Instant::now() < self.next_measurement {
            return;
        }
        self.next_measurement = Instant::now() + self.context.refresh_interval / 2;

        if let Some(source) = &source {
            let listings = BySide {
                source: Arc::clone(source),
                destination: Arc::clone(&destination),
            };
            self.effects.extend(discovery::source_without_ids::review(
                &self.context,
                listings,
            ));
        }

        let context = Arc::clone(&self.context);
        self.effects.push(Effect::run(async move {
            // After an error, the next round tries again.
            Box::pin(stop::restore::review_mismatches(&context))
                .await
                .ok();
            if let Some(source) = source {
                let listings = BySide {
                    source,
                    destination,
                };
                Box::pin(stop::size_limit::note_excess(&context, listings))
                    .await
                    .ok();
            }
            Event::Measured
        }));
    }

    fn review_unmirrored(&mut self, source: Option<SourceTopics<'_>>, destination: &Metadata) {
        self.unmirrored.review(
            &self.context,
            &self.selection,
            source,
            destination,
            &mut self.effects,
        );
        self.set_aside_unmirrored();
    }

    /// Tells the table of topics which ones are no longer mirrored. Returns true if that set has
    /// changed.
    fn set_aside_unmirrored(&mut self) -> bool {
        let context = &self.context;
        let topics = self.unmirrored.set_aside(context);
        self.topics.set_aside(context, topics, |name| {
            self.selection.includes(context, name)
        })
    }

    fn reconcile_all(
        &mut self,
        source: &Arc<Metadata>,
        absent: &BTreeSet<Arc<str>>,
        destination: &Metadata,
    ) {
        let context = &Arc::clone(&self.context);
        let checked = match &source.cluster_id {
            Some(cluster_id) => self.source_id.check(context, cluster_id, source),
            None => Ok(None),
        };
        match checked {
            Ok(effect) => self.effects.extend(effect),
            Err(reason) => {
                // The source is a different cluster, or the configured topic prefix has changed.
                // Proceed as if the source were unreachable, so that the known topics are still
                // reported and can be stopped.
                self.handle_destination_listing(None, destination);
                for (_, topic) in self.topics.iter_mut() {
                    let event = TopicEvent::SourceReplaced(&reason);
                    topic.on(event, context, &mut self.effects);
                }
                return;
            }
        }

        let has_opened = self.source_states.open(context, source, &mut self.effects);
        if has_opened {
            self.set_metadata_topics();
        }
        if self.source_states.is_loading() {
            return self.schedule.retry();
        }

        self.review_unmirrored(
            Some(SourceTopics {
                listing: source,
                absent,
            }),
            destination,
        );
        self.kept_copies.on_listed(Some(Arc::clone(source)));
        if context.coordinates() {
            let listings = BySide {
                source: &**source,
                destination,
            };
            self.finished_names
                .review(context, &self.selection, listings, &mut self.effects);
        }

        self.handle_destination_listing(Some(source), destination);
        self.turns.round_started(context);
        for (name, original) in &source.topics {
            let is_held_back =
                self.unmirrored.holds_back_new_topics() && context.record(name).is_none();
            if self.selection.reconciles(context, name, source)
                && !is_held_back
                && !self.topics.is_set_aside(name)
                && !self.endings.has(context, name)
                && original.error.is_none()
                && !original.partitions.is_empty()
            {
                self.reconcile_topic(name, original, destination.topics.get(name));
            }
        }
        self.turns.round_ended(context, &mut self.effects);
        let awaits_note = |name: &str| self.unmirrored.awaits_note(name);
        self.topics
            .on_missed(context, source, absent, awaits_note, &mut self.effects);

        self.is_known = true;
        self.set_metadata_topics();
    }

    /// Accepts the destination's metadata for the topics that can proceed without the source, such
    /// as stopped ones. If there is no `source` listing, does so for all topics that were mirrored
    /// before.
    fn handle_destination_listing(&mut self, source: Option<&Metadata>, destination: &Metadata) {
        self.endings
            .on_listed(&self.context, source, destination, &mut self.effects);
        Endings::end_excluded(&self.context, &self.selection, &mut self.effects);
        for (_, topic) in self.topics.iter_mut() {
            let event = TopicEvent::DestinationListed {
                source,
                destination,
            };
            topic.on(event, &self.context, &mut self.effects);
        }

        self.is_known |= source.is_none();
        // The state topic may have requested something before these topics were known: check it
        // again.
        self.schedule.ensure_check();
        self.set_metadata_topics();
    }

    /// Compares a topic of the source with the topic of the same name at the destination.
    fn reconcile_topic(
        &mut self,
        name: &Arc<str>,
        original: &TopicMetadata,
        copy: Option<&TopicMetadata>,
    ) {
        // The destination cannot describe the topic now.
        if copy.is_some_and(|copy| !copy.error.is_none()) {
            return self.schedule.retry();
        }

        let context = &self.context;
        let effects = &mut self.effects;
        if copy.is_none()
            && self
                .failed_over
                .defers_new_topic(context, &self.selection, name)
        {
            return;
        }

        let copy_id = copy.map(|copy| copy.topic_id);
        match self.turns.admit(context, name, copy_id) {
            TurnDecision::Reconcile => {}
            TurnDecision::Wait => return effects.push(Effect::Retry),
            TurnDecision::Forget => return self.topics.remove_idle(name),
        }

        let history = copy.map(|copy| {
            let ids = BySide {
                source: original.topic_id,
                destination: copy.topic_id,
            };
            context.newest_turns(name, ids, count(original))
        });
        let topic = self.topics.get_or_insert(name);
        let event = TopicEvent::SourceListed {
            original,
            history: history.unwrap_or_default(),
        };
        topic.on(event, context, effects);
        if topic.is_busy() {
            return;
        }
        if copy_id.is_some_and(|id| {
            self.failed_over
                .leaves_to_clients(context, name, id, effects)
        }) {
            return;
        }

        let usage = TopicUsage {
            reverse_mirror: self.source_states.reverse_mirror(context, name),
            ..context.usage(name, copy_id)
        };
        let event = TopicEvent::BothListed {
            original,
            copy,
            usage,
        };
        if topic.on(event, context, effects) == FollowUp::Forget {
            effects.push(self.topics.forget(context, name));
        }
    }

    /// Runs a check: acts on the changes in the state topic. Continues with the topics that an
    /// operator has recovered, that were recreated, or whose logs were compared, and restores the
    /// configs of stopped topics.
    fn check_states(&mut self) {
        self.schedule.check_started();
        let context = &Arc::clone(&self.context);

        // Look now whether the mirror is being deleted. The flag that says so disappears when the
        // mirror's other state records have been removed.
        if self.deletion.look(context.states.model(), &context.mirror) {
            return;
        }

        if self.remove_ended() {
            self.schedule.check_after(CHECK_PAUSE);
        }
        if self.topics.is_seeded() && self.set_aside_unmirrored() {
            self.schedule.round_within(Duration::ZERO);
            self.publish();
        }

        let plan = context.pairing.as_ref().map(|pairing| pairing.plan());
        if context.coordinates() {
            self.kept_copies.check(context, &mut self.effects);
            self.role_changes
                .check(context, &self.topics, plan.as_ref(), &mut self.effects);
            self.waiting_repairs
                .check(context, &self.topics, &mut self.effects);
        }
        if plan.is_some_and(|plan| self.turns.check(context, plan, &mut self.effects)) {
            self.schedule.round_within(Duration::ZERO);
        }
        self.serve_stops_and_switches(context);

        // An operator may have stopped a topic that the configuration does not select.
        let is_ours = |name: &Arc<str>| self.selection.includes(context, name);
        if self.topics.is_seeded() && self.topics.seed(context, is_ours) {
            self.schedule.retry();
        }

        let recovered = self.topics.recovered(context, &mut self.effects);
        let is_halted = self.source_id.is_halted();
        if !recovered.is_empty() && !is_halted {
            for name in recovered {
                self.effects.push(self.topics.forget(context, &name));
            }
            self.schedule.round_within(Duration::ZERO);
            self.publish();
        }

        let has_changed = self.topics.follow_records(context, &mut self.effects);
        let has_released = self.failed_over.update(context);
        if has_changed || has_released {
            self.publish();
        }

        if context.coordinates() {
            self.topics
                .queue_due(context, is_halted, self.is_known, &mut self.effects);

            let stopping = context.states.model().becoming_writable(&context.mirror);
            self.steps.expect_stopped(stopping.len());
        }
    }

    /// Acts on the marks of a deleted mirror and of ended topics while the next check is postponed.
    /// A mark can be gone by then, and this process would write the removed state records again.
    fn notice_removals(&mut self) {
        let context = &self.context;
        if !self.deletion.look(context.states.model(), &context.mirror) {
            self.remove_ended();
        }
    }

    /// Stops working on the topics whose state records are being removed. Returns true if there are
    /// any.
    fn remove_ended(&mut self) -> bool {
        let has_ended = self.topics.remove_ended(&self.context);
        if has_ended {
            self.schedule.retry();
            self.publish();
        }
        has_ended
    }

    /// Lists both clusters more often while a stop or a switch waits for the destination to get
    /// partitions that were just added on the source.
    fn serve_stops_and_switches(&mut self, context: &Context) {
        if let Some(pause) = self.additions.update(context) {
            // Publish at once, because a stop waits for these topics to be mirrored.
            if self.has_unpublished {
                self.publish();
            }
            self.schedule.round_within(pause);
            self.schedule.check_after(CHECK_PAUSE);
            if context.coordinates() && self.is_known {
                let source = &self.context.source_contact;
                let write = self.additions.end_waits(context, &self.topics, source);
                self.effects.extend(write);
            }
        }

        let switch = context.states.model().switch(&context.mirror);
        if switch.is_some_and(|switch| switch.lacks_partitions && switch.step < SwitchStep::Stop) {
            self.schedule.round_within(stop::additions::LISTINGS);
            self.schedule.check_after(CHECK_PAUSE);
        }
    }

    /// Publishes the topics to the data path and the sync jobs, if something has changed.
    fn publish(&mut self) {
        let context = &self.context;
        let begun = Instant::now();
        let topics = self.topics.iter().filter_map(|(name, topic)| {
            // A topic that is waiting to be created has no work yet. A rejected topic is published,
            // so that operators see why.
            if !topic.is_ready() && !matches!(topic.entry().gate, TopicGate::Failed { .. }) {
                return None;
            }
            if self.topics.is_set_aside(name) {
                return None;
            }

            let mut entry = topic.entry().clone();
            entry.refused = entry.refused.filter(|refused| {
                refused.partitions.start == entry.partitions
                    && context.coordinates()
                    && context.desired(name) == DesiredState::Mirroring
            });
            entry.partitions = self
                .failed_over
                .own_partitions(context, name, entry.partitions)?;
            Some((Arc::clone(name), entry))
        });

        let set = TopicSet {
            topics: topics.collect(),
            // A deleted mirror counts as known, with no work. Otherwise its deletion could not
            // complete: work is assigned to processes only when the topics of all mirrors are
            // known, and the processes that get the state topic's partitions must remove the
            // mirror's state records.
            known: self.is_known || self.deletion.is_seen(),
            others: self.others.clone(),
            outdated: self.topics.names(Topic::is_outdated).collect(),
        };

        let counts = set.topics.values().map(|entry| entry.partitions);
        let partitions = counts.fold(0, i32::saturating_add);
        if **self.sets.borrow() != set {
            self.sets.send_replace(Arc::new(set));
            self.set_metadata_topics();
        }
        self.has_unpublished = false;
        self.publication = Publication::new(begun.elapsed(), partitions);
    }

    /// Returns the earliest time of the next publication. Topics that make progress before then are
    /// published together.
    fn publish_at(&self) -> Instant {
        self.publication.next_at(self.steps.has_waiting())
    }

    /// Limits the regular metadata refreshes of both clusters to the mirror's topics. Only the
    /// listing of a round fetches all topics.
    fn set_metadata_topics(&self) {
        let known = self.context.source.leaders();
        let states = self.context.upstream.model();
        let state_topic = states.into_iter().flat_map(|states| {
            let newest = listed_name(&known.topics, &states.topic_name()).into();
            [Arc::clone(&self.context.state_topic), newest]
        });
        let at_source = self
            .topics
            .names(Topic::may_be_at_source)
            .chain(state_topic);
        self.context.source.set_topics(at_source);

        let kept_copies = self
            .context
            .states
            .model()
            .hidden_topics(&self.context.mirror);
        let at_destination = self.topics.names(Topic::is_ready).chain(kept_copies);
        self.context.destination.set_topics(at_destination);
    }
}
