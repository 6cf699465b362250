//! Drives a set of partitions through a takeover. truemirror joins the replicas, catches up to
//! enter the ISR, is elected, lets the followers truncate or fetch a load, and hands the partitions
//! back. The loop reads the metadata, takes the next steps that `domain::takeover` chooses, and
//! repeats.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use truemirror_domain::takeover::{AbortReason, TakeoverStep, Tiering};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_wire::api::fetch::ReplicaState;
use truemirror_wire::error_code::ErrorCode;

use super::Permission;
use super::broker::{Broker, BrokerState};
use super::error::TakeoverError;
use super::following::{FollowOutcome, Followed, follow};
use super::logs::{LogKey, Logs};
use super::replicas::{Election, Replicas, topics_of};
use super::taken_partition::{TakenPartition, Task};
use super::uploads::check_replica;

/// The pause between two polls of the cluster's metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Replaces [`POLL_INTERVAL`] for loads, which take seconds and have many partitions.
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The timeout for returning the partitions to the real brokers.
const RETURN_LIMIT: Duration = Duration::from_secs(60);

/// The outcome of each partition.
pub(super) type Outcomes = Vec<(TopicPartition, Result<(), TakeoverError>)>;

/// What truemirror needs to lead partitions: its registration, the logs that followers see, and the
/// permission to truncate them.
#[derive(Clone, Copy)]
pub(super) struct Leadership<'a> {
    pub(super) broker: &'a Broker,
    pub(super) logs: &'a Logs,
    /// Checks that a truncation is still allowed. `None` for loads, each of which has its own
    /// check.
    pub(super) permission: Option<Permission<'a>>,
    /// Receives the metadata of all topics, from the first poll after the partitions were
    /// reassigned to their real brokers. The caller looks in it for new partitions that were placed
    /// on truemirror.
    pub(super) all_topics: Option<&'a OnceLock<Arc<Metadata>>>,
}

/// The requests for the next steps of all partitions.
#[derive(Default)]
struct DueRequests {
    /// New replicas. `None` cancels a pending change.
    assigned: Vec<(TopicPartition, Option<Vec<BrokerId>>)>,
    /// The partitions that need a preferred election, to make us their leader.
    preferred: Vec<(LogKey, TopicPartition)>,
    /// The partitions that need an unclean election, because only we were in sync.
    unclean: Vec<TopicPartition>,
    /// The logs that we follow, by their leaders.
    follows: BTreeMap<BrokerId, Vec<Followed>>,
}

/// Partitions that go through a takeover together.
pub(super) struct Cohort<'a> {
    pub(super) us: BrokerId,
    pub(super) replicas: Replicas<'a>,
    /// `None` if the partitions only have to be given back.
    pub(super) lead: Option<Leadership<'a>>,
    pub(super) partitions: Vec<TakenPartition>,
}

impl Cohort<'_> {
    /// Like [`Cohort::run_each`], but returns only the first error.
    pub(super) async fn run(self) -> Result<(), TakeoverError> {
        let outcomes = self.run_each().await;
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
    }

    /// Changes the logs, and gives each partition back to its real brokers when its truncation or
    /// load has ended. Returns once they have all partitions, or after `RETURN_LIMIT`. No log is
    /// served to followers afterwards.
    pub(super) async fn run_each(mut self) -> Outcomes {
        let begun_at = Instant::now();
        self.open_untiered();
        let has_loads = self.partitions.iter().any(TakenPartition::is_load);
        let pause = if has_loads {
            LOAD_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };

        loop {
            match self.reconcile(begun_at).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) if self.has_running_task() => {
                    warn!(%error, "takeover aborted: truemirror is handing the partitions back");
                    self.give_up(&error);
                }
                Err(error) => debug!(%error, "cannot hand the partitions back to the brokers yet"),
            }

            if begun_at.elapsed() > RETURN_LIMIT {
                let message = "the brokers do not take the partitions back";
                let error = TakeoverError::Retriable(message.to_owned());
                self.give_up(&error);
                let partitions = self.partitions.into_iter();
                return partitions
                    .map(|taken| (taken.partition, Err(error.clone())))
                    .collect();
            }
            sleep(pause).await;
        }

        let partitions = self.partitions.into_iter();
        let outcomes: Outcomes = partitions
            .map(|taken| (taken.partition, taken.outcome.unwrap_or(Ok(()))))
            .collect();
        if self.lead.is_some() {
            let failed = outcomes
                .iter()
                .filter(|(_, outcome)| outcome.is_err())
                .count();
            info!(
                partitions = outcomes.len(),
                failed,
                took = ?begun_at.elapsed(),
                "partitions handed back"
            );
        }
        outcomes
    }

    /// Lets the followers truncate the logs that do not use tiered storage, as soon as we lead
    /// them.
    fn open_untiered(&self) {
        let Some(Leadership { logs, .. }) = self.lead else {
            return;
        };
        for taken in &self.partitions {
            if let Task::Cut(planned) = &taken.task
                && planned.unchecked_tiering == Tiering::Off
            {
                logs.open(taken.key(), planned.log.clone());
            }
        }
    }

    /// True while the task of any partition has no outcome.
    fn has_running_task(&self) -> bool {
        self.partitions.iter().any(|taken| taken.outcome.is_none())
    }

    /// Ends the truncations and loads of all partitions with this error.
    fn give_up(&mut self, error: &TakeoverError) {
        let logs = self.lead.map(|leadership| leadership.logs);
        for taken in &mut self.partitions {
            taken.end(Err(error.clone()), logs);
        }
    }

    /// Fails one load, and lets the others continue. Returns the error if the task is not a load.
    fn fail(&mut self, key: LogKey, error: TakeoverError) -> Result<(), TakeoverError> {
        let logs = self.lead.map(|leadership| leadership.logs);
        match self.partitions.iter_mut().find(|taken| taken.key() == key) {
            Some(taken) if taken.is_load() => {
                debug!(%error, "partition dropped from the takeover");
                taken.end(Err(error), logs);
                Ok(())
            }
            Some(_) | None => Err(error),
        }
    }

    async fn metadata(&self) -> Result<Arc<Metadata>, TakeoverError> {
        // Listing all topics can be slow, and clients wait while we lead their partitions. So do it
        // only once all partitions are being returned.
        if let Some(all_topics) = self.lead.and_then(|leadership| leadership.all_topics)
            && all_topics.get().is_none()
            && self.partitions.iter().all(TakenPartition::is_returned)
        {
            let metadata = self.replicas.metadata(Topics::All).await?;
            return Ok(Arc::clone(all_topics.get_or_init(|| metadata)));
        }

        let topics = topics_of(self.partitions.iter().map(|taken| &taken.partition));
        self.replicas.metadata(Topics::Named(topics)).await
    }

    /// Takes the next steps. Returns true if the real brokers have all partitions.
    async fn reconcile(&mut self, begun_at: Instant) -> Result<bool, TakeoverError> {
        let metadata = self.metadata().await?;
        self.end_finished(&metadata, begun_at.elapsed())?;

        let is_fenced = self
            .lead
            .is_none_or(|leadership| leadership.broker.is_fenced());
        let mut steps = Vec::with_capacity(self.partitions.len());
        for taken in &self.partitions {
            steps.push(self.next_step(taken, is_fenced, &metadata).await?);
        }

        if self.settle(&steps) {
            return Ok(true);
        }
        self.open_tiered(&metadata).await?;
        self.take_steps(steps, &metadata).await?;
        Ok(false)
    }

    async fn next_step(
        &self,
        taken: &TakenPartition,
        is_fenced: bool,
        metadata: &Metadata,
    ) -> Result<TakeoverStep, TakeoverError> {
        let step = taken.step(self.us, is_fenced, metadata);
        let has_empty_isr = taken
            .find_in(metadata)
            .is_some_and(|listed| listed.isr.is_empty());
        if !has_empty_isr || !matches!(step, TakeoverStep::Incomplete(_)) {
            return Ok(step);
        }

        let without_isr = self
            .replicas
            .step_without_isr(self.us, &taken.partition)
            .await?;
        Ok(without_isr.unwrap_or(step))
    }

    /// Stores the outcome of each truncation or load that has ended.
    fn end_finished(
        &mut self,
        metadata: &Metadata,
        elapsed: Duration,
    ) -> Result<(), TakeoverError> {
        let Some(Leadership { broker, logs, .. }) = self.lead else {
            return Ok(());
        };
        if !self.has_running_task() {
            return Ok(());
        }
        broker.check_alive()?;

        let mut failed = Vec::new();
        for taken in self
            .partitions
            .iter_mut()
            .filter(|taken| taken.outcome.is_none())
        {
            match taken.task_outcome(self.us, logs, metadata, elapsed) {
                Some(Ok(())) => taken.end(Ok(()), Some(logs)),
                Some(Err(error)) => failed.push((taken.key(), error)),
                None => {}
            }
        }

        let mut failed = failed.into_iter();
        failed.try_for_each(|(key, error)| self.fail(key, error))
    }

    /// Returns true if no partition needs another step. In that case, a partition that must keep us
    /// among its replicas, because a real broker is out of sync, gets an error as its outcome.
    fn settle(&mut self, steps: &[TakeoverStep]) -> bool {
        let is_settled = |(taken, step): (&TakenPartition, &TakeoverStep)| taken.is_settled(step);
        if !self.partitions.iter().zip(steps).all(is_settled) {
            return false;
        }

        for (taken, step) in self.partitions.iter_mut().zip(steps) {
            if let TakeoverStep::Incomplete(broker) = step {
                taken.outcome = Some(Err(TakeoverError::incomplete(&taken.partition, *broker)));
            }
        }
        true
    }

    /// Lets the followers truncate logs with tiered storage, after checking that the records to
    /// remove were not uploaded. Only a leader uploads, so this is checked after our election, when
    /// the result can no longer change.
    async fn open_tiered(&mut self, metadata: &Metadata) -> Result<(), TakeoverError> {
        let Some(Leadership { logs, .. }) = self.lead else {
            return Ok(());
        };
        'partitions: for taken in &mut self.partitions {
            let key = taken.key();
            let listed = taken.find_in(metadata);
            let (Task::Cut(planned), Some(listed), None) =
                (&mut taken.task, listed, &taken.outcome)
            else {
                continue;
            };

            // The epoch has risen, and no other broker leads. The metadata may name no leader
            // although we lead, because we may lack the listener that clients use.
            let leads = listed.leader_epoch > planned.followed
                && listed.leader.is_none_or(|leader| leader == self.us);
            if planned.unchecked_tiering == Tiering::Off || !leads {
                continue;
            }

            for broker in listed.replicas.iter().filter(|id| **id != self.us) {
                let check = check_replica(
                    self.replicas.cluster,
                    *broker,
                    listed.leader_epoch,
                    &planned.cut,
                    planned.unchecked_tiering,
                    self.replicas.timeout,
                );
                match check.await {
                    Ok(()) => {}
                    Err(TakeoverError::Retriable(reason)) => {
                        debug!(%broker, reason, "the follower has not reported its last tiered offset yet");
                        continue 'partitions;
                    }
                    Err(refused) => return Err(refused),
                }
            }

            planned.unchecked_tiering = Tiering::Off;
            logs.open(key, planned.log.clone());
        }
        Ok(())
    }

    /// Ends the truncations and loads that cannot continue. A broker that is out of sync ends all
    /// of them: its partitions can only be returned by fencing our broker, which then leads no
    /// partition at all.
    fn check_steps(&mut self, steps: &[TakeoverStep]) -> Result<(), TakeoverError> {
        let has_running_task = self.has_running_task();
        let mut removed = Vec::new();
        for (taken, step) in self.partitions.iter().zip(steps) {
            let partition = &taken.partition;
            match step {
                TakeoverStep::GiveUp(reason @ AbortReason::Removed) => {
                    removed.push((taken.key(), TakeoverError::at(partition, reason)));
                }
                TakeoverStep::GiveUp(reason) => return Err(TakeoverError::at(partition, reason)),
                TakeoverStep::Fence if has_running_task => {
                    return Err(TakeoverError::at(partition, "a broker is not in sync"));
                }
                _ => {}
            }
        }

        let mut removed = removed.into_iter();
        removed.try_for_each(|(key, error)| self.fail(key, error))
    }

    async fn take_steps(
        &mut self,
        steps: Vec<TakeoverStep>,
        metadata: &Metadata,
    ) -> Result<(), TakeoverError> {
        self.check_steps(&steps)?;

        let must_fence = steps.contains(&TakeoverStep::Fence);
        // truemirror can be added to a partition's replicas only while its broker is fenced. So it
        // stays fenced until it has joined all partitions.
        let must_unfence = steps.contains(&TakeoverStep::Unfence)
            && !steps
                .iter()
                .any(|step| matches!(step, TakeoverStep::Assign(_)));
        let due = self.due_requests(steps, metadata);

        if !due.assigned.is_empty() {
            self.assign(due.assigned).await?;
        }
        if let Some(Leadership { broker, .. }) = self.lead
            && (must_fence || must_unfence)
        {
            let state = if must_fence {
                BrokerState::Fenced
            } else {
                BrokerState::Unfenced
            };
            return broker.change(state).await;
        }

        if let Some(first) = due.unclean.first() {
            warn!(
                topic = %first.topic,
                partition = first.partition,
                partitions = due.unclean.len(),
                "only truemirror was in sync, so it requests an unclean election; every replica \
                 has all acknowledged records"
            );
            self.replicas.elect(Election::Unclean, &due.unclean).await?;
        }
        self.follow(due.follows).await?;
        self.elect(due.preferred).await
    }

    /// Groups the steps by the kind of request that they need, and records them as taken.
    fn due_requests(&mut self, steps: Vec<TakeoverStep>, metadata: &Metadata) -> DueRequests {
        let mut due = DueRequests::default();
        for (taken, step) in self.partitions.iter_mut().zip(steps) {
            let partition = taken.partition.clone();
            match &step {
                TakeoverStep::Done | TakeoverStep::Incomplete(_) | TakeoverStep::GiveUp(_) => {}
                TakeoverStep::Fence | TakeoverStep::Unfence => {}
                TakeoverStep::Follow => {
                    if let Some(followed) = taken.followed()
                        && let Some(listed) = taken.find_in(metadata)
                        && let Some(leader) = listed.leader
                    {
                        due.follows.entry(leader).or_default().push(followed);
                    }
                }
                _ if !taken.begin_step(&step) => {}
                TakeoverStep::Lead => due.preferred.push((taken.key(), partition)),
                TakeoverStep::Revive => due.unclean.push(partition),
                TakeoverStep::Assign(replicas) | TakeoverStep::Return(replicas) => {
                    due.assigned.push((partition, Some(replicas.clone())))
                }
                TakeoverStep::Cancel(_) => due.assigned.push((partition, None)),
            }
        }
        due
    }

    /// Makes us the leader. The followers change their logs right after the election.
    async fn elect(
        &self,
        mut partitions: Vec<(LogKey, TopicPartition)>,
    ) -> Result<(), TakeoverError> {
        let Some(leadership) = self.lead else {
            return Ok(());
        };
        if partitions.is_empty() {
            return Ok(());
        }

        match leadership.permission {
            Some(permission) => permission().await?,
            // Skip the loads that may no longer write to their partitions. They already have an
            // outcome.
            None => {
                let is_late = false;
                partitions.retain(|(key, _)| leadership.logs.outcome(*key, is_late).is_none());
            }
        }
        let partitions: Vec<TopicPartition> = partitions
            .into_iter()
            .map(|(_, partition)| partition)
            .collect();
        if partitions.is_empty() {
            return Ok(());
        }
        self.replicas.elect(Election::Preferred, &partitions).await
    }

    fn find_taken(&self, partition: &TopicPartition) -> Option<&TakenPartition> {
        self.partitions
            .iter()
            .find(|taken| taken.partition == *partition)
    }

    /// Changes replicas. If a reassignment that was to be cancelled has ended meanwhile, truemirror
    /// is a full replica, and a second request removes it.
    async fn assign(
        &mut self,
        changes: Vec<(TopicPartition, Option<Vec<BrokerId>>)>,
    ) -> Result<(), TakeoverError> {
        let mut removals = Vec::new();
        let mut refusals = Vec::new();
        for (partition, refusal) in self.replicas.assign(changes).await? {
            match self
                .find_taken(&partition)
                .and_then(TakenPartition::brokers_after_cancel)
            {
                Some(real_brokers) if refusal.code == ErrorCode::NO_REASSIGNMENT_IN_PROGRESS => {
                    removals.push((partition, Some(real_brokers)));
                }
                Some(_) | None => refusals.push((partition, refusal)),
            }
        }

        if !removals.is_empty() {
            refusals.extend(self.replicas.assign(removals).await?);
        }
        for (partition, refusal) in refusals {
            if let Some(key) = self.find_taken(&partition).map(TakenPartition::key) {
                let message = format!(
                    "the destination rejected a change to the replicas of {partition}: {refusal}"
                );
                self.fail(key, TakeoverError::Retriable(message))?;
            }
        }
        Ok(())
    }

    async fn follow(
        &mut self,
        follows: BTreeMap<BrokerId, Vec<Followed>>,
    ) -> Result<(), TakeoverError> {
        let Some(Leadership { broker, .. }) = self.lead else {
            return Ok(());
        };
        let us = ReplicaState {
            replica_id: broker.id,
            replica_epoch: broker.epoch,
        };

        let mut fetches = Vec::new();
        for (leader, logs) in &follows {
            fetches.push(follow(
                self.replicas.cluster,
                *leader,
                us.clone(),
                logs,
                self.replicas.timeout,
            ));
        }

        let responses = futures::future::join_all(fetches).await;
        for (response, logs) in responses.into_iter().zip(follows.values()) {
            for (outcome, log) in response?.into_iter().zip(logs) {
                match outcome {
                    FollowOutcome::AtEnd => {}
                    FollowOutcome::Refused(code) => {
                        debug!(
                            partition = log.key.partition,
                            %code,
                            "the leader does not recognise truemirror as a follower yet"
                        );
                    }
                    FollowOutcome::Moved => {
                        let error = TakeoverError::Retriable(format!(
                            "a producer is writing to partition {} after offset {}: stop it",
                            log.key.partition, log.end
                        ));
                        self.fail(log.key, error)?;
                    }
                }
            }
        }
        Ok(())
    }
}
