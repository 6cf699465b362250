//! Prepares the topics of one mirror: finds them at the source, creates and widens them at the destination, holds their configs, and says
//! how far each topic is. Must not touch record data. Must not decide what to do with a topic: `domain::topics::desired` does.
//!
//! One loop does all of this. A round lists both clusters, compares them, and queues a step for every topic that needs one. A few steps
//! run at a time. After a failure the next round comes sooner, and tries again.

mod additions;
mod failed_over;
mod holding;
mod others;
mod own_configs;
mod publishing;
mod recreate;
mod remembered;
mod rescue;
mod round;
mod stage;
mod step;
mod step_error;
#[cfg(test)]
mod tests;
mod topic;
mod truncate;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use self::additions::Additions;
use self::recreate::recreate;
use self::stage::{Ready, Stage, all_stopped};
use self::step::{hold, prepare, restore, wait_for_hold};
use self::step_error::StepError;
use self::topic::Topic;
use crate::config::{NameFilter, NamePatterns, OnUnselected};
use crate::coordinator::{Deletion, ReadModel, Upstream};
use crate::domain::failback::recreate::OnDivergence;
use crate::domain::state_topic::state::DesiredState;
use crate::domain::status::with_command;
use crate::domain::topics::desired::{
    Hold, RefusedPartitions, Step, TopicGate, TopicSet, may_be_mirrored,
};
use crate::domain::topics::drill::is_own_canary;
use crate::domain::types::{BrokerId, TopicPartition};
use crate::host::random::random;
use crate::kafka::backoff::Backoff;
use crate::kafka::cluster::{ClusterError, Metadata, Topics};
use crate::sync::context::MirrorContext;
use crate::sync::groups::LastRound;
use crate::sync::read_only::ReadOnly;
use crate::takeover::Takeover;

/// Steps of different topics that run at the same time.
const STEPS_AT_ONCE: usize = 8;

/// After a change in the state topic, the loop waits so long before it acts: many changes then need one check.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// Pauses between rounds while something must be retried.
const RETRIES: Backoff = Backoff {
    first: Duration::from_millis(500),
    cap: Duration::from_secs(5),
};

/// The settings for the topics of one mirror.
#[derive(Clone, Debug)]
pub struct TopicsOptions {
    /// Which topics are mirrored.
    pub filter: NameFilter,
    /// The filters of earlier configurations. Topics that only these include are stopped.
    pub earlier: Vec<NameFilter>,
    /// Topic configs that are not copied.
    pub config_exclude: NamePatterns,
    /// The replication factor of created topics; -1: the destination's default.
    pub replication_factor: i16,
    /// What to do with a destination topic that differs from its source.
    pub on_divergence: OnDivergence,
    /// Saves the records that only the destination has, before a topic is deleted.
    pub rescue: bool,
    /// Offsets that may be filled in front of a log that begins above 0.
    pub prefix_limit: i64,
    /// The name of the state topic. The source has one too if it is the destination of other mirrors.
    pub state_topic: Arc<str>,
    /// Identifies the mirror's settings: a process warns if the mirror's coordinator has others.
    pub fingerprint: i64,
    /// Cancelled after the first attempt to list both clusters, unless they are the same cluster. Until then nothing is created anywhere.
    pub compared: CancellationToken,
    /// Syncs committed offsets a last time before other clients may write to a stopped topic. Absent if groups are not synced.
    pub last_round: Option<LastRound>,
    /// Removes the ACL that denies writes to a stopped topic.
    pub read_only: Arc<ReadOnly>,
    /// Removes the end of logs. Absent without `[destination.takeover]`.
    pub takeover: Option<Takeover>,
}

/// Why a mirror cannot prepare any topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TopicsError {
    /// Source and destination are the same cluster. Nothing was created or changed.
    #[error(
        "source and destination are the same cluster ({cluster_id}): bootstrap_servers of one of them lead to the other"
    )]
    SameCluster {
        /// The id of this cluster.
        cluster_id: Arc<str>,
    },
}

/// Prepares the topics of one mirror until the mirror stops. Publishes every change through `sets`. Holds the configs of each topic that
/// comes through `hold_wanted`, and checks them again if the topic comes again.
///
/// # Errors
/// [`TopicsError`] if waiting cannot help. An unreachable cluster is no error: the loop waits for it without end.
pub async fn run(
    context: MirrorContext,
    options: TopicsOptions,
    sets: watch::Sender<Arc<TopicSet>>,
    hold_wanted: mpsc::Receiver<Arc<str>>,
) -> Result<(), TopicsError> {
    run_with(context, options, Default::default(), sets, hold_wanted).await
}

/// Like [`run`]. Shares the source's state topic through `Upstream`, and takes `mirror.topics.on_unselected`.
pub(crate) async fn run_with(
    context: MirrorContext,
    options: TopicsOptions,
    more: (Upstream, OnUnselected),
    sets: watch::Sender<Arc<TopicSet>>,
    hold_wanted: mpsc::Receiver<Arc<str>>,
) -> Result<(), TopicsError> {
    let stop = context.stop.clone();
    let mut keeper = keeper(context, options, more, sets);
    tokio::select! {
        () = stop.cancelled() => Ok(()),
        error = keeper.work(hold_wanted) => Err(error),
    }
}

/// A keeper before its first round.
fn keeper(
    context: MirrorContext,
    options: TopicsOptions,
    (upstream, on_unselected): (Upstream, OnUnselected),
    sets: watch::Sender<Arc<TopicSet>>,
) -> Keeper {
    let stage = Arc::new(Stage {
        mirror: Arc::clone(&context.mirror),
        states: context.states.clone(),
        source: context.source.clone(),
        destination: context.destination.clone(),
        request_timeout: context.request_timeout,
        config_exclude: options.config_exclude,
        replication_factor: options.replication_factor,
        on_divergence: options.on_divergence,
        rescue: options.rescue,
        prefix_limit: options.prefix_limit,
        wall_clock_ms: context.wall_clock_ms,
        last_round: options.last_round,
        read_only: options.read_only,
        takeover: options.takeover,
        upstream,
    });
    Keeper {
        context,
        stage,
        filter: options.filter,
        earlier: options.earlier,
        on_unselected,
        additions: Additions::default(),
        released: BTreeSet::new(),
        has_failed_over: false,
        said_left: false,
        fingerprint: options.fingerprint,
        said_other_settings: false,
        state_topic: options.state_topic,
        other_side: None,
        compared: options.compared,
        another_source: None,
        sets,
        topics: BTreeMap::new(),
        others: BTreeMap::new(),
        waiting: VecDeque::new(),
        running: FuturesUnordered::new(),
        steps: 0,
        next_round: Some(Instant::now()),
        needs_retry: false,
        retried_rounds: 0,
        seeded: false,
        known: false,
        coordinated: false,
        deletion: Deletion::default(),
        look_at_stopped: None,
    }
}

/// Both listings of one round.
struct Listed {
    source: Result<Arc<Metadata>, ClusterError>,
    destination: Result<Arc<Metadata>, ClusterError>,
}

/// The result of a future in `Keeper::running`.
enum Outcome {
    Listed(Listed),
    /// With the number of partitions that the source has.
    Prepared(Arc<str>, i32, Result<Ready, StepError>),
    Held(Arc<str>, Result<Hold, StepError>),
    /// The topic was held a while ago. If another mirror wants it too, the state topic says so by now.
    Claimed(Arc<str>, Hold),
    Restored(Arc<str>, Result<(), StepError>),
    Recreated(Arc<str>, Result<Option<Ready>, StepError>),
    /// A write to the state topic has ended: true if it succeeded.
    Written(bool),
    /// The write that ends the wait of stops is over.
    AdditionsEnded,
    /// The source's state topic is not read any more: the process ends.
    Unread,
    /// The source's state topic has new records.
    OtherSideChanged(watch::Receiver<u64>),
}

/// A step that waits for its turn.
enum Work {
    Prepare {
        topic: Arc<str>,
        partitions: i32,
        step: Step,
    },
    Hold(Arc<str>),
    Restore(Arc<str>),
    Recreate(Arc<str>),
}

struct Keeper {
    context: MirrorContext,
    stage: Arc<Stage>,
    filter: NameFilter,
    earlier: Vec<NameFilter>,
    on_unselected: OnUnselected,
    additions: Additions,
    /// The topics whose stop is complete.
    released: BTreeSet<Arc<str>>,
    /// True if the mirror has topics, and all of them are stopped.
    has_failed_over: bool,
    /// The log says already which topics outside of the configuration stay as they are.
    said_left: bool,
    fingerprint: i64,
    /// The log says already that the mirror's coordinator has other settings.
    said_other_settings: bool,
    state_topic: Arc<str>,
    /// The state topic of the source's own sidecars, and since when it is read. `None` if the source has none.
    other_side: Option<(ReadModel, Instant)>,
    compared: CancellationToken,
    /// Why the mirror is halted: the source is another cluster than before.
    another_source: Option<String>,
    sets: watch::Sender<Arc<TopicSet>>,
    topics: BTreeMap<Arc<str>, Topic>,
    others: BTreeMap<BrokerId, Vec<TopicPartition>>,
    waiting: VecDeque<Work>,
    running: FuturesUnordered<BoxFuture<'static, Outcome>>,
    /// How many of `running` are steps.
    steps: usize,
    /// `None` while the listing of a round runs.
    next_round: Option<Instant>,
    /// Something in this round must be retried.
    needs_retry: bool,
    /// Rounds in a row, before this one, that needed a retry.
    retried_rounds: u32,
    /// The topics that the state topic lists were added to `topics`.
    seeded: bool,
    /// Every topic was checked once: the assignment of partitions may rely on [`Keeper::sets`].
    known: bool,
    /// True if this process was the mirror's coordinator at the last check.
    coordinated: bool,
    /// Whether an operator has deleted the mirror.
    deletion: Deletion,
    /// When to check the state topic next; `None` if nothing has changed.
    look_at_stopped: Option<Instant>,
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper")
            .field("mirror", &self.stage.mirror)
            .finish_non_exhaustive()
    }
}

impl Keeper {
    /// Runs until an error that waiting cannot cure.
    async fn work(&mut self, mut hold_wanted: mpsc::Receiver<Arc<str>>) -> TopicsError {
        let mut asked = true;
        let mut states = self.stage.states.model().watch();
        let mut loaded = self.stage.states.watch_loaded();
        loop {
            let (round, look) = (self.next_round, self.look_at_stopped);
            tokio::select! {
                topic = hold_wanted.recv(), if asked => match topic {
                    Some(topic) => self.want_hold(&topic),
                    None => asked = false,
                },
                Some(outcome) = self.running.next() => {
                    if let Err(error) = self.take(outcome) {
                        return error;
                    }
                }
                () = sleep_until(round.unwrap_or_else(Instant::now)), if round.is_some() => self.start_round(),
                Ok(()) = states.changed(), if look.is_none() => {
                    self.look_at_stopped = Some(Instant::now() + LOOK_PAUSE);
                }
                () = sleep_until(look.unwrap_or_else(Instant::now)), if look.is_some() => {
                    self.look_at_stopped = None;
                    self.look_at_states();
                }
                Ok(_) = loaded.changed() => self.take_over(),
            }
            self.start_steps();
        }
    }

    fn start_round(&mut self) {
        self.retried_rounds = if self.needs_retry {
            self.retried_rounds.saturating_add(1)
        } else {
            0
        };
        self.needs_retry = false;
        self.next_round = None;
        self.additions.listing_began = Some(Instant::now());
        let stage = Arc::clone(&self.stage);
        self.running.push(Box::pin(async move {
            let (source, destination) = tokio::join!(
                stage.source.refresh(Topics::All),
                stage.destination.refresh(Topics::All),
            );
            Outcome::Listed(Listed {
                source,
                destination,
            })
        }));
    }

    fn take(&mut self, outcome: Outcome) -> Result<(), TopicsError> {
        match outcome {
            Outcome::Listed(listed) => {
                self.next_round = Some(Instant::now() + self.context.refresh_interval);
                if self.needs_retry {
                    self.try_again_soon();
                }
                self.additions.listed(&listed);
                self.listed(listed)?;
            }
            Outcome::Prepared(topic, partitions, result) => {
                self.steps = self.steps.saturating_sub(1);
                match result {
                    Ok(ready) => self.prepared(&topic, ready),
                    Err(error) => self.not_prepared(&topic, partitions, error),
                }
            }
            Outcome::Claimed(topic, hold) => self.claimed(&topic, hold),
            Outcome::Unread => {}
            Outcome::AdditionsEnded => self.additions.written(),
            Outcome::OtherSideChanged(news) => self.other_side_changed(news),
            Outcome::Written(done) => {
                if !done {
                    self.try_again_soon();
                }
            }
            Outcome::Restored(topic, result) => {
                self.steps = self.steps.saturating_sub(1);
                if let Some(known) = self.topics.get_mut(&topic) {
                    known.busy = false;
                    known.hold_wanted = false;
                    known.entry.gate = TopicGate::Unheld;
                }
                if let Err(error) = result {
                    if let Some(known) = self.topics.get_mut(&topic) {
                        known.restored_by = None;
                    }
                    self.not_given_back(&topic, error);
                    self.look_at_stopped = Some(Instant::now() + RETRIES.cap);
                }
            }
            Outcome::Recreated(topic, result) => {
                self.steps = self.steps.saturating_sub(1);
                self.recreated(&topic, result);
            }
            Outcome::Held(topic, result) => {
                self.steps = self.steps.saturating_sub(1);
                self.held(&topic, result);
            }
        }
        self.publish();
        Ok(())
    }

    fn listed(&mut self, listed: Listed) -> Result<(), TopicsError> {
        if let (Ok(source), Ok(destination)) = (&listed.source, &listed.destination)
            && let (Some(cluster_id), Some(other)) = (&source.cluster_id, &destination.cluster_id)
            && cluster_id == other
        {
            return Err(TopicsError::SameCluster {
                cluster_id: Arc::clone(cluster_id),
            });
        }
        self.compared.cancel();
        for (result, contact) in [
            (&listed.source, &self.context.source_contact),
            (&listed.destination, &self.context.destination_contact),
        ] {
            match result {
                Ok(_) => contact.answered(),
                Err(error) => contact.failed(error),
            }
        }
        if !self.stage.states.model().is_loaded() {
            self.try_again_soon();
            return Ok(());
        }
        let model = self.stage.states.model();
        if self.deletion.look(model, &self.stage.mirror) {
            if self.deletion.is_of_others() {
                self.try_again_soon();
            }
            return Ok(());
        }
        self.seed();
        self.find_released();
        self.stop_excluded();
        let (Ok(source), Ok(destination)) = (&listed.source, &listed.destination) else {
            if let Ok(destination) = &listed.destination {
                self.take_seeded(destination);
            }
            self.try_again_soon();
            return Ok(());
        };
        if !self.is_the_same_source(source.cluster_id.as_ref(), destination) {
            return Ok(());
        }
        if !self.knows_the_other_side(source) {
            self.try_again_soon();
            return Ok(());
        }
        self.take_bereft(source, destination);
        for (name, found) in &source.topics {
            let may_be =
                may_be_mirrored(name, found.is_internal) || is_own_canary(&self.stage.mirror, name);
            let wanted = may_be
                && self.is_ours(name)
                && found.error.is_none()
                && !found.partitions.is_empty();
            if wanted {
                self.compare(name, found, destination.topics.get(name));
            }
        }
        self.miss(source);
        self.others = others::sample(destination, |name| {
            *name == self.state_topic
                || (self.topics.contains_key(name) && self.desired(name) != DesiredState::Stopped)
        });
        self.known = true;
        // The state topic may have asked for something before these topics were known: check it again.
        self.look_at_stopped.get_or_insert_with(Instant::now);
        // Forget the metadata of other topics, which the listings brought.
        self.follow();
        Ok(())
    }

    fn start_steps(&mut self) {
        while self.steps < STEPS_AT_ONCE {
            let Some(work) = self.waiting.pop_front() else {
                return;
            };
            self.steps = self.steps.saturating_add(1);
            let stage = Arc::clone(&self.stage);
            let step: BoxFuture<'static, Outcome> = match work {
                Work::Prepare {
                    topic,
                    partitions,
                    step,
                } => {
                    let (id, _) = self.claim(&topic);
                    let known = self.topics.get(&topic);
                    let was_refused = known
                        .is_some_and(|known| matches!(known.entry.gate, TopicGate::Failed { .. }));
                    Box::pin(async move {
                        let result = prepare(&stage, &topic, partitions, step, id, was_refused);
                        let result = result.await;
                        Outcome::Prepared(topic, partitions, result)
                    })
                }
                Work::Hold(topic) => {
                    let ids = self.claim(&topic);
                    let is_wanted = self.prepared_for(&topic) == DesiredState::Mirroring;
                    let partitions = self
                        .topics
                        .get(&topic)
                        .map_or(0, |topic| topic.entry.partitions);
                    Box::pin(async move {
                        let elsewhere = wait_for_hold(&stage, &topic);
                        let result = if is_wanted {
                            let here = hold(&stage, &topic, ids);
                            let states = &stage.states;
                            let result = states.here_or_elsewhere(&stage.mirror, here, elsewhere);
                            result.await
                        } else {
                            // A topic that is being stopped stays held, but is not held anew. A silent source must not delay its restore.
                            tokio::select! {
                                biased;
                                result = elsewhere => result,
                                () = all_stopped(&stage, &topic, partitions) => Err(StepError::Unreached("the topic is stopped".into())),
                            }
                        };
                        Outcome::Held(topic, result)
                    })
                }
                Work::Restore(topic) => Box::pin(async move {
                    let result = restore(&stage, &topic).await;
                    Outcome::Restored(topic, result)
                }),
                Work::Recreate(topic) => {
                    let known = self.topics.get(&topic).map(|topic| &topic.entry);
                    let id = known.map(|entry| entry.source_topic_id);
                    let shared = known.map(|entry| {
                        let ids = (entry.source_topic_id, entry.destination_topic_id);
                        self.history(&topic, ids, entry.partitions)
                    });
                    Box::pin(async move {
                        let (id, shared) = (id.unwrap_or_default(), shared.unwrap_or_default());
                        let result = Box::pin(recreate(&stage, &topic, id, shared)).await;
                        Outcome::Recreated(topic, result)
                    })
                }
            };
            self.running.push(step);
        }
    }

    /// Ends a step of a topic. Returns the topic unless it has failed for good meanwhile.
    fn step_ended(&mut self, name: &Arc<str>) -> Option<&mut Topic> {
        let topic = self.topics.get_mut(name)?;
        topic.busy = false;
        Some(topic).filter(|topic| !topic.failed_for_good())
    }

    fn prepared(&mut self, name: &Arc<str>, ready: Ready) {
        let Some(topic) = self.step_ended(name) else {
            return;
        };
        topic.entry.destination_topic_id = ready.destination_topic_id;
        topic.entry.partitions = ready.partitions;
        if !topic.ready {
            topic.ready = true;
            topic.entry.gate = TopicGate::Unheld;
        }
        topic.said = None;
        if topic.hold_wanted && !topic.is_held() {
            self.queue_hold(name);
        }
    }

    fn not_prepared(&mut self, name: &Arc<str>, partitions: i32, error: StepError) {
        let Some(topic) = self.step_ended(name) else {
            return;
        };
        match error {
            // The topic cannot grow: mirror on with the partitions that it has.
            StepError::Refused(reason) if topic.ready => {
                topic.entry.refused = Some(RefusedPartitions {
                    partitions: topic.entry.partitions..partitions,
                    reason: reason.clone(),
                });
                self.try_again_soon();
                self.complain(name, &reason, false);
            }
            error => self.step_failed(name, error),
        }
    }

    fn step_failed(&mut self, name: &Arc<str>, error: StepError) {
        self.try_again_soon();
        match error {
            StepError::Refused(reason) => self.fail(name, reason, false),
            // The contact of the cluster reports that it is unreachable, once for all topics.
            StepError::Unreached(reason) => {
                debug!(mirror = %self.stage.mirror, topic = %name, reason = %reason, "topic waits");
            }
            StepError::Waiting(reason) => {
                let Some(topic) = self.topics.get_mut(name) else {
                    return;
                };
                if topic.said.as_ref() != Some(&reason) {
                    info!(mirror = %self.stage.mirror, topic = %name, reason = %reason, "topic waits");
                    topic.said = Some(reason);
                }
            }
        }
    }

    /// The configs or the write access of a stopped topic cannot be restored: truemirror retries.
    fn not_given_back(&mut self, name: &Arc<str>, error: StepError) {
        let StepError::Refused(reason) = error else {
            return self.step_failed(name, error);
        };
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        if topic.said.as_ref() != Some(&reason) {
            warn!(
                mirror = %self.stage.mirror, topic = %name, reason = %reason,
                "cannot restore the configs or the write access of a stopped topic: truemirror retries"
            );
            topic.said = Some(reason);
        }
    }

    fn fail(&mut self, name: &Arc<str>, reason: String, permanent: bool) {
        let reason = with_command(&reason, &self.stage.mirror, name);
        self.complain(name, &reason, permanent);
        self.close(name, reason, permanent);
    }

    /// Like `fail`, but logs nothing for a topic that is to be stopped: it does not need its source any more, and may be mirrored in the
    /// other direction already.
    fn fail_if_wanted(&mut self, name: &Arc<str>, reason: String, permanent: bool) {
        let reason = with_command(&reason, &self.stage.mirror, name);
        if self.desired(name) != DesiredState::Stopped {
            self.complain(name, &reason, permanent);
        }
        self.close(name, reason, permanent);
    }

    fn close(&mut self, name: &Arc<str>, reason: String, permanent: bool) {
        let known = self.topics.get(name);
        let news = permanent && known.is_some_and(|topic| !topic.failed_for_good());
        let failed_at = news.then(|| self.partitions_of(name));
        if let Some(topic) = self.topics.get_mut(name) {
            if let Some(values) = failed_at {
                topic.entry.failed_at = values.iter().map(|value| value.state_epoch).collect();
            }
            topic.entry.gate = TopicGate::Failed { reason, permanent };
        }
    }

    /// Logs a reason once.
    fn complain(&mut self, name: &Arc<str>, reason: &str, permanent: bool) {
        let mirror = &self.stage.mirror;
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        if topic.said.as_deref() == Some(reason) {
            return;
        }
        topic.said = Some(reason.to_owned());
        if permanent {
            error!(mirror = %mirror, topic = %name, reason = %reason, "topic is not mirrored any more");
        } else {
            warn!(mirror = %mirror, topic = %name, reason = %reason, "topic cannot be mirrored now: truemirror retries");
        }
    }

    /// Makes the next round come after a short pause, which grows while rounds in a row need it.
    fn try_again_soon(&mut self) {
        self.needs_retry = true;
        let failures = self.retried_rounds.saturating_add(1);
        let soon = Instant::now() + RETRIES.pause(failures, random());
        self.next_round = self.next_round.map(|round| round.min(soon));
    }
}
