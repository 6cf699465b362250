//! Brings partitions through a takeover together: reads the metadata, takes the next steps, and
//! repeats. Must not decide the steps: `domain::takeover` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use truemirror_domain::takeover::{AbortReason, Step, Tiering};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Metadata, Topics};
use truemirror_wire::api::fetch::ReplicaState;
use truemirror_wire::error_code::ErrorCode;

use super::Permission;
use super::broker::{Broker, BrokerState};
use super::error::TakeoverError;
use super::following::{FollowOutcome, Followed, follow};
use super::logs::{LogKey, Logs};
use super::replicas::{Election, Replicas};
use super::taken_partition::{TakenPartition, Task};
use super::uploads::check_replica;

/// The pause between two checks at the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Replaces [`POLL_INTERVAL`] for loads, which take seconds and have many partitions.
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The longest time in which the real brokers are to get the partitions back.
const RETURN_LIMIT: Duration = Duration::from_secs(60);

/// The outcome of each partition.
pub(super) type Outcomes = Vec<(TopicPartition, Result<(), TakeoverError>)>;

/// Our registration, the logs that followers see, and the permission to cut them.
#[derive(Clone, Copy)]
pub(super) struct Leadership<'a> {
    pub(super) broker: &'a Broker,
    pub(super) logs: &'a Logs,
    /// `None` for loads: each has its own permit.
    pub(super) permission: Option<Permission<'a>>,
    /// Gets the metadata of all topics, from the first check after the request that gives the
    /// partitions back.
    pub(super) all_topics: Option<&'a OnceLock<Arc<Metadata>>>,
}

/// The requests for the next steps of all partitions.
#[derive(Default)]
struct DueRequests {
    /// New replicas. `None` cancels a pending change.
    assigned: Vec<(TopicPartition, Option<Vec<BrokerId>>)>,
    /// The partitions in which we are to be elected.
    preferred: Vec<(LogKey, TopicPartition)>,
    /// The partitions in which only we were in sync.
    unclean: Vec<TopicPartition>,
    /// The logs that we follow, by their leaders.
    follows: BTreeMap<BrokerId, Vec<Followed>>,
}

/// Partitions that go through a takeover together.
pub(super) struct Cohort<'a> {
    pub(super) us: BrokerId,
    pub(super) cluster: &'a Cluster,
    pub(super) replicas: Replicas<'a>,
    pub(super) timeout: Duration,
    /// `None` if the partitions only have to be given back.
    pub(super) lead: Option<Leadership<'a>>,
    pub(super) parts: Vec<TakenPartition>,
}

impl Cohort<'_> {
    /// Like [`Cohort::run_each`], with the first error.
    pub(super) async fn run(self) -> Result<(), TakeoverError> {
        let outcomes = self.run_each().await;
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
    }

    /// Changes the logs, and gives each partition back when its task has ended. Returns early only
    /// if the brokers do not take them back. All logs are closed afterwards.
    pub(super) async fn run_each(mut self) -> Outcomes {
        let begun_at = Instant::now();
        self.open_untiered();
        let has_loads = self.parts.iter().any(TakenPartition::is_load);
        let pause = if has_loads {
            LOAD_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };

        loop {
            match self.reconcile(begun_at).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) if self.works() => {
                    warn!(%error, "takeover given up: truemirror gives the partitions back");
                    self.give_up(&error);
                }
                Err(error) => debug!(%error, "the partitions cannot be given back yet"),
            }

            if begun_at.elapsed() > RETURN_LIMIT {
                let message = "the brokers do not take the partitions back";
                let error = TakeoverError::Passing(message.to_owned());
                self.give_up(&error);
                let parts = self.parts.into_iter();
                return parts
                    .map(|part| (part.partition, Err(error.clone())))
                    .collect();
            }
            sleep(pause).await;
        }

        let parts = self.parts.into_iter();
        let outcomes: Outcomes = parts
            .map(|part| (part.partition, part.outcome.unwrap_or(Ok(()))))
            .collect();
        if self.lead.is_some() {
            let failed = outcomes.iter().filter(|(_, outcome)| outcome.is_err());
            let failed = failed.count();
            info!(
                partitions = outcomes.len(),
                failed,
                took = ?begun_at.elapsed(),
                "partitions given back"
            );
        }
        outcomes
    }

    /// Lets the followers cut the logs without tiered storage as soon as we lead them.
    fn open_untiered(&self) {
        let Some(Leadership { logs, .. }) = self.lead else {
            return;
        };
        for part in &self.parts {
            if let Task::Cut(planned) = &part.task
                && planned.unchecked == Tiering::Off
            {
                logs.open(part.key(), planned.log.clone());
            }
        }
    }

    /// True while a task goes on.
    fn works(&self) -> bool {
        self.parts.iter().any(|part| part.outcome.is_none())
    }

    /// Ends all tasks.
    fn give_up(&mut self, error: &TakeoverError) {
        let logs = self.lead.map(|lead| lead.logs);
        for part in &mut self.parts {
            part.end(Err(error.clone()), logs);
        }
    }

    /// Ends one load, and lets the others go on. Returns the error of any other task.
    fn fail(&mut self, key: LogKey, error: TakeoverError) -> Result<(), TakeoverError> {
        let logs = self.lead.map(|lead| lead.logs);
        match self.parts.iter_mut().find(|part| part.key() == key) {
            Some(part) if part.is_load() => {
                debug!(%error, "one partition leaves the takeover");
                part.end(Err(error), logs);
                Ok(())
            }
            Some(_) | None => Err(error),
        }
    }

    async fn metadata(&self) -> Result<Arc<Metadata>, TakeoverError> {
        // The list of all topics can be large, so no client may wait for it.
        if let Some(all_topics) = self.lead.and_then(|lead| lead.all_topics)
            && all_topics.get().is_none()
            && self.parts.iter().all(TakenPartition::is_returned)
        {
            let metadata = self.replicas.metadata(Topics::All).await?;
            return Ok(Arc::clone(all_topics.get_or_init(|| metadata)));
        }

        let names: BTreeSet<Arc<str>> = self
            .parts
            .iter()
            .map(|part| Arc::clone(&part.partition.topic))
            .collect();
        let topics = Topics::Named(names.into_iter().collect());
        self.replicas.metadata(topics).await
    }

    /// Takes the next steps. Returns true if the real brokers have all partitions.
    async fn reconcile(&mut self, begun_at: Instant) -> Result<bool, TakeoverError> {
        let metadata = self.metadata().await?;
        self.end_finished(&metadata, begun_at.elapsed())?;

        let is_fenced = self.lead.is_none_or(|lead| lead.broker.is_fenced());
        let mut steps = Vec::with_capacity(self.parts.len());
        for part in &self.parts {
            steps.push(self.next_step(part, is_fenced, &metadata).await?);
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
        part: &TakenPartition,
        is_fenced: bool,
        metadata: &Metadata,
    ) -> Result<Step, TakeoverError> {
        let step = part.step(self.us, is_fenced, metadata);
        let has_empty_isr = part
            .shown(metadata)
            .is_some_and(|shown| shown.isr.is_empty());
        if !has_empty_isr || !matches!(step, Step::Incomplete(_)) {
            return Ok(step);
        }

        let without_isr = self
            .replicas
            .step_without_isr(self.us, &part.partition)
            .await?;
        Ok(without_isr.unwrap_or(step))
    }

    /// Gives each task that has ended its outcome.
    fn end_finished(
        &mut self,
        metadata: &Metadata,
        elapsed: Duration,
    ) -> Result<(), TakeoverError> {
        let Some(Leadership { broker, logs, .. }) = self.lead else {
            return Ok(());
        };
        if !self.works() {
            return Ok(());
        }
        broker.check_alive()?;

        let mut failed = Vec::new();
        for part in self.parts.iter_mut().filter(|part| part.outcome.is_none()) {
            match part.finished(self.us, logs, metadata, elapsed) {
                Some(Ok(())) => part.end(Ok(()), Some(logs)),
                Some(Err(error)) => failed.push((part.key(), error)),
                None => {}
            }
        }

        let mut failed = failed.into_iter();
        failed.try_for_each(|(key, error)| self.fail(key, error))
    }

    /// True if no partition needs another step. A partition that keeps us in its list of replicas
    /// then gets that as its outcome.
    fn settle(&mut self, steps: &[Step]) -> bool {
        let is_settled = |(part, step): (&TakenPartition, &Step)| part.is_settled(step);
        if !self.parts.iter().zip(steps).all(is_settled) {
            return false;
        }

        for (part, step) in self.parts.iter_mut().zip(steps) {
            if let Step::Incomplete(broker) = step {
                part.outcome = Some(Err(TakeoverError::incomplete(&part.partition, *broker)));
            }
        }
        true
    }

    /// Lets the followers cut logs with tiered storage. Only a leader uploads, so a check after our
    /// election cannot become outdated.
    async fn open_tiered(&mut self, metadata: &Metadata) -> Result<(), TakeoverError> {
        let Some(Leadership { logs, .. }) = self.lead else {
            return Ok(());
        };
        'parts: for part in &mut self.parts {
            let key = part.key();
            let shown = part.shown(metadata);
            let (Task::Cut(planned), Some(shown), None) = (&mut part.task, shown, &part.outcome)
            else {
                continue;
            };

            // Metadata names no leader if we do not have the listener of the clients.
            let leads = shown.leader_epoch > planned.followed
                && shown.leader.is_none_or(|leader| leader == self.us);
            if planned.unchecked == Tiering::Off || !leads {
                continue;
            }

            for broker in shown.replicas.iter().filter(|id| **id != self.us) {
                let check = check_replica(
                    self.cluster,
                    *broker,
                    shown.leader_epoch,
                    &planned.cut,
                    planned.unchecked,
                    self.timeout,
                );
                match check.await {
                    Ok(()) => {}
                    Err(TakeoverError::Passing(reason)) => {
                        debug!(%broker, reason, "the uploads of a follower are not known yet");
                        continue 'parts;
                    }
                    Err(refused) => return Err(refused),
                }
            }

            planned.unchecked = Tiering::Off;
            logs.open(key, planned.log.clone());
        }
        Ok(())
    }

    /// Ends the tasks that cannot go on. A broker that is not in sync ends all: only our fencing
    /// gives its partitions back.
    fn check_steps(&mut self, steps: &[Step]) -> Result<(), TakeoverError> {
        let works = self.works();
        let mut removed = Vec::new();
        for (part, step) in self.parts.iter().zip(steps) {
            let error =
                |reason: String| TakeoverError::Passing(format!("{}: {reason}", part.partition));
            match step {
                Step::GiveUp(reason @ AbortReason::Removed) => {
                    removed.push((part.key(), error(reason.to_string())));
                }
                Step::GiveUp(reason) => return Err(error(reason.to_string())),
                Step::Fence if works => return Err(error("a broker is not in sync".to_owned())),
                _ => {}
            }
        }

        let mut removed = removed.into_iter();
        removed.try_for_each(|(key, error)| self.fail(key, error))
    }

    async fn take_steps(
        &mut self,
        steps: Vec<Step>,
        metadata: &Metadata,
    ) -> Result<(), TakeoverError> {
        self.check_steps(&steps)?;

        let fence = steps.contains(&Step::Fence);
        // An unfenced broker joins no further partition.
        let unfence = steps.contains(&Step::Unfence)
            && !steps.iter().any(|step| matches!(step, Step::Assign(_)));
        let DueRequests {
            assigned,
            preferred,
            unclean,
            follows,
        } = self.due_requests(steps, metadata);

        if !assigned.is_empty() {
            self.assign(assigned).await?;
        }
        if let Some(Leadership { broker, .. }) = self.lead
            && (fence || unfence)
        {
            let state = if fence {
                BrokerState::Fenced
            } else {
                BrokerState::Unfenced
            };
            return broker.change(state).await;
        }

        if let Some(first) = unclean.first() {
            warn!(
                topic = %first.topic,
                partition = first.partition,
                partitions = unclean.len(),
                "only truemirror was in sync, so it requests an unclean election; every replica \
                 has all acknowledged records"
            );
            self.replicas.elect(Election::Unclean, &unclean).await?;
        }
        self.follow(follows).await?;
        self.elect(preferred).await
    }

    /// Sorts the steps by their requests, and notes them as taken.
    fn due_requests(&mut self, steps: Vec<Step>, metadata: &Metadata) -> DueRequests {
        let mut due = DueRequests::default();
        for (part, step) in self.parts.iter_mut().zip(steps) {
            let partition = part.partition.clone();
            match &step {
                Step::Done | Step::Incomplete(_) | Step::GiveUp(_) => {}
                Step::Fence | Step::Unfence => {}
                Step::Follow => {
                    if let Some(followed) = part.followed()
                        && let Some(shown) = part.shown(metadata)
                        && let Some(leader) = shown.leader
                    {
                        due.follows.entry(leader).or_default().push(followed);
                    }
                }
                _ if !part.is_due(&step) => {}
                Step::Lead => due.preferred.push((part.key(), partition)),
                Step::Revive => due.unclean.push(partition),
                Step::Assign(replicas) | Step::Return(replicas) => {
                    due.assigned.push((partition, Some(replicas.clone())))
                }
                Step::Cancel(_) => due.assigned.push((partition, None)),
            }
        }
        due
    }

    /// Makes us the leader. The followers change their logs right after the election.
    async fn elect(&self, mut parts: Vec<(LogKey, TopicPartition)>) -> Result<(), TakeoverError> {
        let Some(lead) = self.lead else {
            return Ok(());
        };
        if parts.is_empty() {
            return Ok(());
        }

        match lead.permission {
            Some(permission) => permission().await?,
            // A load without its permit has an outcome.
            None => parts.retain(|(key, _)| lead.logs.outcome(*key, false).is_none()),
        }
        let parts: Vec<TopicPartition> =
            parts.into_iter().map(|(_, partition)| partition).collect();
        if parts.is_empty() {
            return Ok(());
        }
        self.replicas.elect(Election::Preferred, &parts).await
    }

    fn part(&self, partition: &TopicPartition) -> Option<&TakenPartition> {
        self.parts.iter().find(|part| part.partition == *partition)
    }

    /// Changes replicas. If there was nothing to cancel, the partition has us as a whole replica,
    /// and we are removed.
    async fn assign(
        &mut self,
        changes: Vec<(TopicPartition, Option<Vec<BrokerId>>)>,
    ) -> Result<(), TakeoverError> {
        let mut removed = Vec::new();
        let mut refusals = Vec::new();
        for (partition, refusal) in self.replicas.assign(changes).await? {
            match self.part(&partition).and_then(TakenPartition::cancelled) {
                Some(real) if refusal.code == ErrorCode::NO_REASSIGNMENT_IN_PROGRESS => {
                    removed.push((partition, Some(real)));
                }
                Some(_) | None => refusals.push((partition, refusal)),
            }
        }

        if !removed.is_empty() {
            refusals.extend(self.replicas.assign(removed).await?);
        }
        for (partition, refusal) in refusals {
            if let Some(key) = self.part(&partition).map(TakenPartition::key) {
                let message = format!(
                    "the destination refuses to change the replicas of {partition}: {refusal}"
                );
                self.fail(key, TakeoverError::Passing(message))?;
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

        let mut requested = Vec::new();
        for (leader, logs) in &follows {
            requested.push(follow(
                self.cluster,
                *leader,
                us.clone(),
                logs,
                self.timeout,
            ));
        }

        let responses = futures::future::join_all(requested).await;
        for (outcome, logs) in responses.into_iter().zip(follows.values()) {
            for (outcome, log) in outcome?.into_iter().zip(logs) {
                match outcome {
                    FollowOutcome::Nothing => {}
                    FollowOutcome::Refused(code) => {
                        debug!(
                            partition = log.partition,
                            %code,
                            "the leader does not take us for a follower yet"
                        );
                    }
                    FollowOutcome::Moved => {
                        let error = TakeoverError::Passing(format!(
                            "somebody writes to partition {} behind offset {}: stop the program \
                             that writes there",
                            log.partition, log.end
                        ));
                        let key = LogKey {
                            topic_id: log.topic_id,
                            partition: log.partition,
                        };
                        self.fail(key, error)?;
                    }
                }
            }
        }
        Ok(())
    }
}
