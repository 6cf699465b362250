//! Tracks one partition during a takeover. Its task is a truncation, a load, or just returning it
//! to its real brokers. This file keeps the task's timeouts, last step and outcome. `group` sends
//! the requests.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::takeover::{
    Aim, CutLog, ShownReplicas, TakeoverStep, Tiering, Unserved, next,
};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_kafka::cluster::{Metadata, PartitionMetadata};

use super::Truncation;
use super::error::TakeoverError;
use super::following::Followed;
use super::load::Load;
use super::logs::{LogKey, Logs};

/// A step is taken again if the cluster still does not show its effect after this time.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// The longest time until a broker shows a change of replicas that the controller has accepted.
const METADATA_LAG: Duration = Duration::from_secs(2);

/// The timeout for truncating a log. It usually takes half a second.
const TRUNCATION_TIMEOUT: Duration = Duration::from_secs(10);

/// After this time a load sends the followers nothing new: neither a later start offset nor more
/// batches.
const SERVE_LIMIT: Duration = Duration::from_secs(15);

/// Until this time, all followers may complete a change that one of them has already received. That
/// can be slow, because a broker empties its logs one after the other when their start offsets
/// change.
const FINISH_LIMIT: Duration = Duration::from_secs(30);

/// One partition of a takeover.
#[derive(Clone, Debug)]
pub(super) struct TakenPartition {
    pub(super) partition: TopicPartition,
    topic_id: TopicId,
    pub(super) task: Task,
    /// The last step that changed something, and when it was taken.
    last_step: Option<(TakeoverStep, Instant)>,
    /// `None` while the task is running. Once it is set, the partition goes back to its real
    /// brokers.
    pub(super) outcome: Option<Result<(), TakeoverError>>,
}

/// The reason to take a partition over.
#[derive(Clone, Debug)]
pub(super) enum Task {
    /// The log is truncated.
    Cut(PlannedTruncation),
    /// The log gets a load, whose content is kept in [`Logs`].
    Load {
        /// The epoch of the real leader.
        followed: LeaderEpoch,
        /// The end of the log before the load.
        end: i64,
    },
    /// An interrupted takeover has left truemirror among the replicas. The partition only has to be
    /// returned.
    Return,
}

/// The truncation of one log.
#[derive(Clone, Debug)]
pub(super) struct PlannedTruncation {
    /// The truncated log as truemirror presents it to the followers.
    pub(super) log: CutLog,
    /// The epoch of the real leader.
    pub(super) followed: LeaderEpoch,
    pub(super) cut: Truncation,
    /// The topic's use of tiered storage, until it has been checked that the records to remove were
    /// not uploaded. It is then set to `Off`, and only then do the followers learn of the
    /// truncation.
    pub(super) unchecked_tiering: Tiering,
}

impl TakenPartition {
    fn new(partition: &TopicPartition, topic_id: TopicId, task: Task) -> Self {
        Self {
            partition: partition.clone(),
            topic_id,
            outcome: matches!(task, Task::Return).then_some(Ok(())),
            task,
            last_step: None,
        }
    }

    /// A log to truncate. `last_epoch` is the leader epoch of the last record that stays, and
    /// `followed` is the epoch of the real leader.
    pub(super) fn cut(
        cut: &Truncation,
        last_epoch: Option<LeaderEpoch>,
        replicas: &[BrokerId],
        followed: LeaderEpoch,
        tiering: Tiering,
    ) -> Self {
        let planned = PlannedTruncation {
            log: CutLog::new(cut.from..cut.end, last_epoch, replicas, followed),
            followed,
            cut: cut.clone(),
            unchecked_tiering: tiering,
        };
        Self::new(&cut.partition, cut.topic_id, Task::Cut(planned))
    }

    /// A log that gets a load. `followed` is the epoch of its leader.
    pub(super) fn load(load: &Load, followed: LeaderEpoch) -> Self {
        let end = load.end;
        Self::new(&load.partition, load.topic_id, Task::Load { followed, end })
    }

    /// A partition that only has to be given back.
    pub(super) fn abandoned(partition: &TopicPartition, metadata: &Metadata) -> Self {
        Self::new(partition, metadata.topic_id(&partition.topic), Task::Return)
    }

    pub(super) const fn key(&self) -> LogKey {
        LogKey {
            topic_id: self.topic_id,
            partition: self.partition.partition,
        }
    }

    pub(super) const fn is_load(&self) -> bool {
        matches!(self.task, Task::Load { .. })
    }

    /// The partition as the cluster shows it; `None` if its topic is gone.
    pub(super) fn find_in<'m>(&self, metadata: &'m Metadata) -> Option<&'m PartitionMetadata> {
        let topic = metadata.topics.get(&self.partition.topic);
        let topic = topic.filter(|topic| topic.topic_id == self.topic_id)?;
        topic.partitions.get(&self.partition.partition)
    }

    /// The position at which truemirror fetches from the real leader, to get into the ISR.
    pub(super) const fn followed(&self) -> Option<Followed> {
        let (leader_epoch, end) = match &self.task {
            Task::Cut(planned) => (planned.followed, planned.cut.end),
            Task::Load { followed, end } => (*followed, *end),
            Task::Return => return None,
        };
        Some(Followed {
            key: self.key(),
            leader_epoch,
            end,
        })
    }

    /// The next change of the partition's replicas. `is_fenced` is about truemirror's broker.
    pub(super) fn step(&self, us: BrokerId, is_fenced: bool, metadata: &Metadata) -> TakeoverStep {
        let aim = match self.outcome {
            None => Aim::Cut,
            Some(_) => Aim::Return,
        };

        // A deleted topic needs nothing more.
        let Some(listed) = self.find_in(metadata) else {
            return TakeoverStep::Done;
        };
        let shown = ShownReplicas {
            replicas: &listed.replicas,
            isr: &listed.isr,
        };
        next(us, is_fenced, shown, aim)
    }

    /// The outcome of the task, `elapsed` after its start; `None` while it is running.
    pub(super) fn task_outcome(
        &self,
        us: BrokerId,
        logs: &Logs,
        metadata: &Metadata,
        elapsed: Duration,
    ) -> Option<Result<(), TakeoverError>> {
        let listed = self.find_in(metadata);
        if self.is_load() {
            self.load_outcome(logs, listed, elapsed)
        } else {
            self.truncation_outcome(us, logs, listed, elapsed)
        }
    }

    fn truncation_outcome(
        &self,
        us: BrokerId,
        logs: &Logs,
        listed: Option<&PartitionMetadata>,
        elapsed: Duration,
    ) -> Option<Result<(), TakeoverError>> {
        if let (Some(end), Task::Cut(planned)) = (logs.stray_end(self.key()), &self.task) {
            return Some(Err(TakeoverError::moved(
                &self.partition,
                end,
                planned.cut.end,
            )));
        }

        let mut real_brokers = listed
            .map(|listed| listed.replicas.clone())
            .unwrap_or_default();
        real_brokers.retain(|id| *id != us);
        if !real_brokers.is_empty() && logs.is_cut_at(self.key(), &real_brokers) {
            return Some(Ok(()));
        }

        (elapsed > TRUNCATION_TIMEOUT).then(|| {
            Err(TakeoverError::Retriable(format!(
                "the brokers did not truncate their logs within {TRUNCATION_TIMEOUT:?}"
            )))
        })
    }

    fn load_outcome(
        &self,
        logs: &Logs,
        listed: Option<&PartitionMetadata>,
        elapsed: Duration,
    ) -> Option<Result<(), TakeoverError>> {
        let partition = &self.partition;
        if listed.is_none() {
            let message = format!("the destination does not list {partition} any more");
            return Some(Err(TakeoverError::Retriable(message)));
        }

        let overdue = (elapsed > FINISH_LIMIT).then_some(Err(Unserved::Late));
        let outcome = logs
            .outcome(self.key(), elapsed > SERVE_LIMIT)
            .or(overdue)?;
        Some(outcome.map_err(|reason| TakeoverError::at(partition, reason)))
    }

    /// Ends the task with this outcome, unless it has one already. Also stops serving the log,
    /// because a consumer that still got responses from truemirror would not look for the real
    /// leader.
    pub(super) fn end(&mut self, outcome: Result<(), TakeoverError>, logs: Option<&Logs>) {
        if self.outcome.is_some() {
            return;
        }

        self.outcome = Some(outcome);
        if let Some(logs) = logs {
            logs.close(self.key());
        }
    }

    /// True if the request that gives the partition back was sent.
    pub(super) const fn is_returned(&self) -> bool {
        matches!(self.last_step, Some((TakeoverStep::Return(_), _)))
    }

    /// The real brokers, if the last request has cancelled the reassignment that adds truemirror.
    pub(super) fn brokers_after_cancel(&self) -> Option<Vec<BrokerId>> {
        match &self.last_step {
            Some((TakeoverStep::Cancel(real_brokers), _)) => Some(real_brokers.clone()),
            _ => None,
        }
    }

    /// True if the partition needs nothing more than this step.
    pub(super) fn is_settled(&self, step: &TakeoverStep) -> bool {
        // Just after the reassignment that adds truemirror, metadata without truemirror may be
        // outdated. It does not prove that the partition was returned.
        let is_joining = match &self.last_step {
            Some((TakeoverStep::Assign(_), at)) => at.elapsed() < METADATA_LAG,
            _ => false,
        };
        self.outcome.is_some()
            && !is_joining
            && matches!(step, TakeoverStep::Done | TakeoverStep::Incomplete(_))
    }

    /// Notes the step as taken and returns true, unless the same step was taken a moment ago.
    pub(super) fn begin_step(&mut self, step: &TakeoverStep) -> bool {
        let was_just_taken = self
            .last_step
            .as_ref()
            .is_some_and(|(last, at)| last == step && at.elapsed() < REPEAT_AFTER);
        if was_just_taken {
            return false;
        }

        self.last_step = Some((step.clone(), Instant::now()));
        true
    }
}
