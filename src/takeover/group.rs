//! Brings a few partitions through a takeover together: reads the metadata, takes the next steps, and repeats. Must not decide the steps:
//! `domain::takeover` does.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::broker::{Broker, BrokerState};
use super::error::TakeoverError;
use super::followers::{Key, Logs};
use super::following::{FollowOutcome, Followed, follow};
use super::replicas::{Election, Replicas};
use super::uploads::check_replica;
use super::{Cut, Permission};
use crate::domain::takeover::{Aim, CutLog, Shown, Step, Tiering, next};
use crate::domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Metadata, PartitionMetadata, Topics};
use crate::wire::api::fetch::ReplicaState;
use crate::wire::error_code::ErrorCode;

/// The pause between two checks at the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A step is taken again if the cluster still does not show its effect after this time.
const AGAIN: Duration = Duration::from_millis(500);

/// The longest time in which the logs are to be cut. It usually takes half a second.
const CUT_LIMIT: Duration = Duration::from_secs(10);

/// The longest time in which the real brokers are to get the partitions back.
const RETURN_LIMIT: Duration = Duration::from_secs(60);

/// One partition of a takeover.
#[derive(Clone, Debug)]
pub(super) struct Part {
    partition: TopicPartition,
    topic_id: TopicId,
    cut: Option<Planned>,
    /// The last step that changed something, and when it was taken.
    taken: Option<(Step, Instant)>,
}

/// The log that the followers shall have, and how its leader has it now.
#[derive(Clone, Debug)]
struct Planned {
    log: CutLog,
    followed: LeaderEpoch,
    cut: Cut,
    /// The followers do not learn of the cut while this is not `Off`: see [`Group::open_tiered`].
    unchecked: Tiering,
}

impl Part {
    /// A log to cut. `last_epoch` belongs to the last record that stays, `followed` to the leader.
    pub(super) fn new(
        cut: &Cut,
        last_epoch: Option<LeaderEpoch>,
        followed: LeaderEpoch,
        tiering: Tiering,
    ) -> Self {
        Self {
            partition: cut.partition.clone(),
            topic_id: cut.topic_id,
            cut: Some(Planned {
                log: CutLog::new(cut.from, last_epoch, followed),
                followed,
                cut: cut.clone(),
                unchecked: tiering,
            }),
            taken: None,
        }
    }

    /// A partition that only has to be given back.
    pub(super) fn abandoned(topic: &Arc<str>, partition: i32, topic_id: TopicId) -> Self {
        Self {
            partition: TopicPartition::of(topic, partition),
            topic_id,
            cut: None,
            taken: None,
        }
    }

    const fn key(&self) -> Key {
        (self.topic_id, self.partition.partition)
    }

    /// The partition as the cluster shows it; `None` if its topic is gone.
    fn shown<'m>(&self, metadata: &'m Metadata) -> Option<&'m PartitionMetadata> {
        let topic = metadata.topics.get(&self.partition.topic);
        let topic = topic.filter(|topic| topic.topic_id == self.topic_id)?;
        topic.partitions.get(&self.partition.partition)
    }

    /// True if the request that gives the partition back was sent.
    const fn is_returned(&self) -> bool {
        matches!(self.taken, Some((Step::Return(_), _)))
    }

    /// True if the step is due: it is new, or had no effect for a while.
    fn is_due(&mut self, step: &Step) -> bool {
        let is_known = self
            .taken
            .as_ref()
            .is_some_and(|(taken, at)| taken == step && at.elapsed() < AGAIN);
        if !is_known {
            self.taken = Some((step.clone(), Instant::now()));
        }
        !is_known
    }
}

/// Our registration, the logs that followers see, and the permission to cut them.
#[derive(Clone, Copy)]
pub(super) struct Lead<'a> {
    pub(super) broker: &'a Broker,
    pub(super) logs: &'a Logs,
    pub(super) permission: Permission<'a>,
    /// Gets the metadata of all topics, from the first check after the request that gives the partitions back.
    pub(super) all_topics: Option<&'a OnceLock<Arc<Metadata>>>,
}

/// Partitions that go through a takeover together.
pub(super) struct Group<'a> {
    pub(super) us: BrokerId,
    pub(super) cluster: &'a Cluster,
    pub(super) replicas: Replicas<'a>,
    pub(super) timeout: Duration,
    /// `None` if the partitions only have to be given back.
    pub(super) lead: Option<Lead<'a>>,
    pub(super) parts: Vec<Part>,
}

impl Group<'_> {
    /// Cuts the logs and gives the partitions back. Returns early only if the brokers do not take them back.
    pub(super) async fn run(mut self) -> Result<(), TakeoverError> {
        let begun = Instant::now();
        if let Some(Lead { logs, .. }) = self.lead {
            for part in &self.parts {
                if let Some(planned) = &part.cut
                    && planned.unchecked == Tiering::Off
                {
                    logs.open(part.key(), planned.log.clone());
                }
            }
        }
        let mut outcome = match self.lead {
            Some(_) => None,
            None => Some(Ok(())),
        };
        loop {
            if outcome.is_none() && begun.elapsed() > CUT_LIMIT {
                outcome = Some(Err(TakeoverError::Passing(format!(
                    "the brokers have not cut their logs within {CUT_LIMIT:?}"
                ))));
            }
            if begun.elapsed() > RETURN_LIMIT {
                return Err(TakeoverError::Passing(
                    "the brokers do not take the partitions back".to_owned(),
                ));
            }
            let taken = self.reconcile(outcome.is_some()).await;
            match taken {
                Ok(Progress::Returned) => break,
                Ok(Progress::Incomplete(broker)) => {
                    return Err(TakeoverError::Passing(format!(
                        "broker {broker} is not in sync: until it is, truemirror stays in the list of replicas"
                    )));
                }
                Ok(Progress::Cut) => outcome = Some(Ok(())),
                Ok(Progress::Continue) => {}
                Err(error) if outcome.is_none() => {
                    warn!(%error, "takeover given up: truemirror gives the partitions back");
                    outcome = Some(Err(error));
                }
                Err(error) => debug!(%error, "the partitions cannot be given back yet"),
            }
            sleep(POLL_INTERVAL).await;
        }
        if self.lead.is_some() {
            info!(
                partitions = self.parts.len(), took = ?begun.elapsed(), cut = ?outcome.as_ref().map(Result::is_ok),
                "partitions given back"
            );
        }
        outcome.unwrap_or(Ok(()))
    }

    async fn metadata(&self) -> Result<Arc<Metadata>, TakeoverError> {
        // The list of all topics can be large, so no client may wait for it.
        if let Some(all_topics) = self.lead.and_then(|lead| lead.all_topics)
            && all_topics.get().is_none()
            && self.parts.iter().all(Part::is_returned)
        {
            let metadata = self.replicas.metadata(Topics::All).await?;
            return Ok(Arc::clone(all_topics.get_or_init(|| metadata)));
        }
        let names = self
            .parts
            .iter()
            .map(|part| Arc::clone(&part.partition.topic));
        self.replicas.metadata(Topics::Named(names.collect())).await
    }

    async fn reconcile(&mut self, returns: bool) -> Result<Progress, TakeoverError> {
        let metadata = self.metadata().await?;
        if let Some(Lead { broker, .. }) = self.lead
            && !returns
        {
            broker.check_alive()?;
        }
        let aim = if returns { Aim::Return } else { Aim::Cut };
        let steps = self.steps(&metadata, aim);
        let is_settled = |step: &Step| matches!(step, Step::Done | Step::Incomplete(_));
        if returns && steps.iter().all(is_settled) {
            let incomplete = steps.iter().find_map(|step| match step {
                Step::Incomplete(broker) => Some(*broker),
                _ => None,
            });
            return Ok(incomplete.map_or(Progress::Returned, Progress::Incomplete));
        }
        if self.is_cut(&metadata) && !returns {
            return Ok(Progress::Cut);
        }
        if !returns {
            self.open_tiered(&metadata).await?;
        }
        self.take(steps, &metadata).await?;
        Ok(Progress::Continue)
    }

    /// Lets the followers cut logs with tiered storage. Only a leader uploads, so a check after our election cannot become outdated.
    async fn open_tiered(&mut self, metadata: &Metadata) -> Result<(), TakeoverError> {
        let Some(Lead { logs, .. }) = self.lead else {
            return Ok(());
        };
        'parts: for part in &mut self.parts {
            let (key, shown) = (part.key(), part.shown(metadata));
            let (Some(planned), Some(shown)) = (&mut part.cut, shown) else {
                continue;
            };
            // Metadata names no leader if we do not have the listener of the clients.
            let leads = shown.leader_epoch > planned.followed
                && shown.leader.is_none_or(|leader| leader == self.us);
            if planned.unchecked == Tiering::Off || !leads {
                continue;
            }
            for broker in shown.replicas.iter().filter(|id| **id != self.us) {
                let (replica, tiering) = ((*broker, shown.leader_epoch), planned.unchecked);
                match check_replica(self.cluster, replica, &planned.cut, tiering, self.timeout)
                    .await
                {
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

    fn steps(&self, metadata: &Metadata, aim: Aim) -> Vec<Step> {
        let is_fenced = self.lead.is_none_or(|lead| lead.broker.is_fenced());
        let step = |part: &Part| {
            // A deleted topic needs nothing more.
            part.shown(metadata).map_or(Step::Done, |shown| {
                let shown = Shown {
                    replicas: &shown.replicas,
                    isr: &shown.isr,
                };
                next(self.us, is_fenced, shown, aim)
            })
        };
        self.parts.iter().map(step).collect()
    }

    /// True if all followers have cut all logs.
    fn is_cut(&self, metadata: &Metadata) -> bool {
        let Some(Lead { logs, .. }) = self.lead else {
            return false;
        };
        self.parts.iter().all(|part| {
            part.shown(metadata).is_some_and(|shown| {
                let mut real = shown.replicas.clone();
                real.retain(|id| *id != self.us);
                !real.is_empty() && logs.is_cut_at(part.key(), &real)
            })
        })
    }

    async fn take(&mut self, steps: Vec<Step>, metadata: &Metadata) -> Result<(), TakeoverError> {
        let mut assigned = Vec::new();
        let (mut preferred, mut unclean) = (Vec::new(), Vec::new());
        let (mut fence, mut unfence) = (false, false);
        let mut follows = BTreeMap::<BrokerId, Vec<Followed>>::new();
        for (part, step) in self.parts.iter_mut().zip(steps) {
            let tp = part.partition.clone();
            // A consumer that we still answered would stay with us.
            if matches!(step, Step::Return(_) | Step::Cancel(_) | Step::Fence)
                && let Some(Lead { logs, .. }) = self.lead
            {
                logs.close(part.key());
            }
            match &step {
                Step::GiveUp(reason) => {
                    return Err(TakeoverError::Passing(format!(
                        "{}: {reason}",
                        part.partition
                    )));
                }
                Step::Done | Step::Incomplete(_) => {}
                Step::Fence => fence = true,
                Step::Unfence => unfence = true,
                Step::Follow => {
                    if let (Some(planned), Some(shown)) = (&part.cut, part.shown(metadata))
                        && let Some(leader) = shown.leader
                    {
                        follows.entry(leader).or_default().push(Followed {
                            topic_id: part.topic_id,
                            partition: part.partition.partition,
                            leader_epoch: planned.followed,
                            end: planned.cut.end,
                        });
                    }
                }
                _ if !part.is_due(&step) => {}
                Step::Lead => preferred.push(tp),
                Step::Revive => unclean.push(tp),
                Step::Assign(replicas) | Step::Return(replicas) => {
                    assigned.push((tp, Some(replicas.clone())))
                }
                Step::Cancel(_) => assigned.push((tp, None)),
            }
        }
        if !assigned.is_empty() {
            return self.assign(assigned).await;
        }
        if let Some(Lead { broker, .. }) = self.lead
            && (fence || unfence)
        {
            let state = match fence {
                true => BrokerState::Fenced,
                false => BrokerState::Unfenced,
            };
            return broker.change(state).await;
        }
        if !unclean.is_empty() {
            return self.replicas.elect(Election::Unclean, &unclean).await;
        }
        self.follow(follows).await?;
        if let Some(lead) = self.lead
            && !preferred.is_empty()
        {
            // The followers cut their logs right after the election.
            (lead.permission)().await?;
            self.replicas.elect(Election::Preferred, &preferred).await?;
        }
        Ok(())
    }

    /// Changes replicas. If there was nothing to cancel, the partition has us as a whole replica, and we are removed.
    async fn assign(
        &self,
        changes: Vec<(TopicPartition, Option<Vec<BrokerId>>)>,
    ) -> Result<(), TakeoverError> {
        let refusals = self.replicas.assign(changes).await?;
        let (nothing_pending, refused): (Vec<_>, Vec<_>) = refusals
            .into_iter()
            .partition(|(_, refusal)| refusal.code == ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
        if let Some((tp, refusal)) = refused.into_iter().next() {
            return Err(TakeoverError::Passing(format!(
                "the destination refuses to change the replicas of {tp}: {refusal}"
            )));
        }
        if nothing_pending.is_empty() {
            return Ok(());
        }
        let removed = nothing_pending.into_iter().filter_map(|(tp, _)| {
            let part = self.parts.iter().find(|part| part.partition == tp)?;
            match &part.taken {
                Some((Step::Cancel(real), _)) => Some((tp, Some(real.clone()))),
                _ => None,
            }
        });
        match self.replicas.assign(removed.collect()).await?.first() {
            None => Ok(()),
            Some((tp, refusal)) => Err(TakeoverError::Passing(format!(
                "the destination refuses to change the replicas of {tp}: {refusal}"
            ))),
        }
    }

    async fn follow(
        &self,
        follows: BTreeMap<BrokerId, Vec<Followed>>,
    ) -> Result<(), TakeoverError> {
        let Some(Lead { broker, .. }) = self.lead else {
            return Ok(());
        };
        let us = ReplicaState {
            replica_id: broker.id,
            replica_epoch: broker.epoch,
        };
        let requested = follows.iter().map(async |(leader, logs)| {
            follow(self.cluster, *leader, us.clone(), logs, self.timeout).await
        });
        for (outcome, logs) in futures::future::join_all(requested)
            .await
            .into_iter()
            .zip(follows.values())
        {
            for (outcome, log) in outcome?.into_iter().zip(logs) {
                match outcome {
                    FollowOutcome::Nothing => {}
                    FollowOutcome::Refused(code) => {
                        debug!(partition = log.partition, %code, "the leader does not take us for a follower yet");
                    }
                    FollowOutcome::Moved => {
                        return Err(TakeoverError::Passing(format!(
                            "somebody writes to partition {} behind offset {}: stop the program that writes there",
                            log.partition, log.end
                        )));
                    }
                }
            }
        }
        Ok(())
    }
}

/// The progress that the metadata shows.
enum Progress {
    /// The steps are not done yet.
    Continue,
    /// All followers have cut all logs.
    Cut,
    /// The real brokers have all partitions.
    Returned,
    /// The same, but truemirror stays in a list of replicas until this broker is in sync.
    Incomplete(BrokerId),
}
