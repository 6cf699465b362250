//! The entry points for a takeover that writes to logs. Each partition gets a load. This file
//! checks that each partition is ready for its load, and serves those that are. It also cleans up
//! after a takeover whose process was killed. The caller chooses the partitions.

use std::collections::BTreeMap;

use truemirror_domain::takeover::{
    AbortReason, Aim, ShownReplicas, TakeoverStep, Tiering, Unserved, next,
};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::{Lane, Metadata, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::LogEnds;

use super::error::TakeoverError;
use super::group::Outcomes;
use super::load::{Load, TAKEOVER_PARTITIONS};
use super::replicas::topics_of;
use super::{CheckedLoad, RegistrationWork, Takeover, uploads};

/// The outcomes that are known so far.
type KnownOutcomes = BTreeMap<TopicPartition, Result<(), TakeoverError>>;

/// Why a partition cannot take its load in this takeover.
#[derive(Debug, thiserror::Error)]
enum UnfitLoad {
    #[error("{}", Unserved::Withdrawn)]
    Withdrawn,
    #[error("the destination does not list it any more")]
    Unlisted,
    #[error(transparent)]
    Replicas(AbortReason),
    #[error("it has no leader")]
    NoLeader,
    #[error("it still has a replica on broker {0}")]
    NotGivenBack(BrokerId),
}

impl Takeover {
    /// Leads these partitions once, and serves each load to the real brokers. Returns an outcome
    /// for each load, in their order, after the partitions are given back. After an error the log
    /// can have a part of its load.
    pub async fn serve(&self, loads: Vec<Load>) -> Outcomes {
        let partitions: Vec<TopicPartition> =
            loads.iter().map(|load| load.partition.clone()).collect();
        let _broker_id_guard = self.broker_id_lock.lock().await;

        let mut known = KnownOutcomes::new();
        let common_outcome = self.serve_checked(loads, &mut known).await;

        let outcomes = partitions.into_iter().map(|partition| {
            let outcome = known.remove(&partition);
            (partition, outcome.unwrap_or_else(|| common_outcome.clone()))
        });
        outcomes.collect()
    }

    /// Cleans up after a killed process: gives all partitions with a replica on our broker id back
    /// to their real brokers, and removes the id's registration. It first registers the id itself,
    /// which fails while a living process uses it, so it cannot disturb one. Does not register if
    /// it finds nothing to do.
    #[truemirror_host::boxed]
    pub async fn tidy(&self) -> Result<(), TakeoverError> {
        let _broker_id_guard = self.broker_id_lock.lock().await;
        let cluster_info = self.cluster_info().await?;
        let leftovers = self.strays().find_leftovers(cluster_info.cordons).await?;
        let incomplete = leftovers.incomplete.clone();
        if leftovers.needs_registration {
            Box::pin(self.as_broker(&cluster_info, leftovers, RegistrationWork::Nothing)).await?;
        }
        incomplete.map_or(Ok(()), Err)
    }

    /// Checks the loads, serves those that pass, and adds their outcomes to `known`. A returned
    /// error applies to all loads that have no outcome there.
    #[truemirror_host::boxed]
    async fn serve_checked(
        &self,
        loads: Vec<Load>,
        known: &mut KnownOutcomes,
    ) -> Result<(), TakeoverError> {
        let cluster_info = self.cluster_info().await?;
        cluster_info.check_version()?;
        let leftovers = self.strays().find_leftovers(cluster_info.cordons).await?;

        let mut checked = Vec::new();
        for (leader, loads) in self.by_leader(loads, known).await? {
            checked.extend(self.check_ends(leader, loads, known).await);
        }

        if !checked.is_empty() {
            let work = RegistrationWork::Loads(checked);
            known.extend(Box::pin(self.as_broker(&cluster_info, leftovers, work)).await?);
        }
        Ok(())
    }

    /// Checks the topics and the replicas. Returns the loads that pass, by their leaders.
    async fn by_leader(
        &self,
        loads: Vec<Load>,
        known: &mut KnownOutcomes,
    ) -> Result<BTreeMap<BrokerId, Vec<CheckedLoad>>, TakeoverError> {
        let partitions: Vec<TopicPartition> =
            loads.iter().map(|load| load.partition.clone()).collect();
        let topics = topics_of(&partitions);

        let tierings = uploads::tierings(&self.cluster, &topics, self.timeout).await?;
        let pending = self.replicas().all_pending(&partitions).await?;
        let metadata = self.replicas().metadata(Topics::Named(topics)).await?;

        let mut by_leader = BTreeMap::<BrokerId, Vec<CheckedLoad>>::new();
        for (number, load) in loads.into_iter().enumerate() {
            let partition = load.partition.clone();
            let checked = match tierings.of(&partition.topic) {
                Err(error) => Err(error),
                Ok(tiering) if tiering != Tiering::Off => Err(TakeoverError::Refused(format!(
                    "{partition} uses tiered storage on the destination, which a takeover does not \
                     support: set method = \"append\""
                ))),
                Ok(_) if number >= TAKEOVER_PARTITIONS => Err(TakeoverError::Retriable(format!(
                    "a takeover has at most {TAKEOVER_PARTITIONS} partitions"
                ))),
                Ok(_) if pending.contains(&partition) => Err(TakeoverError::reassigned(&partition)),
                Ok(_) => check_replicas(self.broker_id(), load, &metadata)
                    .map_err(|reason| TakeoverError::at(&partition, reason)),
            };
            match checked {
                Ok((leader, checked)) => by_leader.entry(leader).or_default().push(checked),
                Err(error) => {
                    known.insert(partition, Err(error));
                }
            }
        }
        Ok(by_leader)
    }

    /// Returns the loads whose logs are fully replicated, and still end where they did when they
    /// were compared with the source. The others get an error in `known`.
    async fn check_ends(
        &self,
        leader: BrokerId,
        mut loads: Vec<CheckedLoad>,
        known: &mut KnownOutcomes,
    ) -> Vec<CheckedLoad> {
        let part = |checked: &CheckedLoad| (checked.load.partition.clone(), checked.leader_epoch);
        let parts: Vec<_> = loads.iter().map(part).collect();
        let kinds = [OffsetKind::LogEnd, OffsetKind::HighWatermark];
        let ends = LogEnds::new(&self.cluster, Lane::Control, self.timeout, kinds);
        let mut listed = ends.at(leader, &parts).await.into_iter();

        loads.retain(|CheckedLoad { load, .. }| {
            let error = match listed.next() {
                Some(Ok(ends)) => match ends.into_iter().find(|end| *end != load.end) {
                    Some(end) => TakeoverError::moved(&load.partition, end, load.end),
                    None => return true,
                },
                Some(Err(error)) => {
                    TakeoverError::retriable("cannot read the end of a log", &error)
                }
                None => TakeoverError::Retriable(format!("{} has no end", load.partition)),
            };
            known.insert(load.partition.clone(), Err(error));
            false
        });
        loads
    }
}

/// Checks that the load is still wanted, and that its partition has only real brokers, all in sync.
/// Returns its leader too.
fn check_replicas(
    us: BrokerId,
    load: Load,
    metadata: &Metadata,
) -> Result<(BrokerId, CheckedLoad), UnfitLoad> {
    if !(load.permit)() {
        return Err(UnfitLoad::Withdrawn);
    }

    let topic = metadata.topics.get(&load.partition.topic);
    let topic = topic.filter(|topic| topic.topic_id == load.topic_id);
    let Some(partition) = topic.and_then(|topic| topic.partitions.get(&load.partition.partition))
    else {
        return Err(UnfitLoad::Unlisted);
    };

    let shown = ShownReplicas {
        replicas: &partition.replicas,
        isr: &partition.isr,
    };
    match (next(us, true, shown, Aim::Cut), partition.leader) {
        (TakeoverStep::GiveUp(reason), _) => Err(UnfitLoad::Replicas(reason)),
        (TakeoverStep::Assign(_), Some(leader)) => {
            let checked = CheckedLoad {
                load,
                replicas: partition.replicas.clone(),
                leader_epoch: partition.leader_epoch,
            };
            Ok((leader, checked))
        }
        (TakeoverStep::Assign(_), None) => Err(UnfitLoad::NoLeader),
        _ => Err(UnfitLoad::NotGivenBack(us)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use truemirror_domain::types::{LeaderEpoch, TopicId};
    use truemirror_kafka::cluster::{PartitionMetadata, TopicMetadata};
    use truemirror_wire::error_code::ErrorCode;

    use super::super::load::Content;
    use super::*;

    #[test]
    fn writing_as_a_broker_needs_permission_a_leader_and_all_replicas_in_sync() {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        for (is_permitted, id, replicas, isr, leader, words) in [
            (true, 1, &[1, 2][..], &[2, 1][..], Some(2), ""),
            (
                false,
                1,
                &[1, 2],
                &[1, 2],
                Some(2),
                "no longer allowed to write",
            ),
            (true, 7, &[1, 2], &[1, 2], Some(2), "does not list"),
            (true, 1, &[1, 2], &[2], Some(2), "broker 1 is not in sync"),
            (true, 1, &[1, 2], &[1, 2], None, "no leader"),
            (true, 1, &[9, 1, 2], &[1, 2], Some(2), "on broker 9"),
        ] {
            let partition = PartitionMetadata {
                leader: leader.map(BrokerId),
                leader_epoch: LeaderEpoch(4),
                replicas: ids(replicas),
                isr: ids(isr),
                error: ErrorCode::NONE,
            };
            let topic = TopicMetadata {
                topic_id: TopicId([id; 16]),
                is_internal: false,
                error: ErrorCode::NONE,
                partitions: [(0, partition)].into(),
            };
            let mut metadata = Metadata::default();
            metadata.topics.insert("t".into(), topic);
            let load = Load {
                partition: TopicPartition::new("t", 0),
                topic_id: TopicId([1; 16]),
                end: 0,
                content: Content::Jump { start: 5 },
                permit: Arc::new(move || is_permitted),
                reached: Arc::default(),
            };
            match check_replicas(BrokerId(9), load, &metadata) {
                Ok((leader, fit)) => {
                    assert_eq!((words, leader), ("", BrokerId(2)));
                    assert_eq!(
                        (fit.replicas, fit.leader_epoch),
                        (ids(&[1, 2]), LeaderEpoch(4))
                    );
                }
                Err(reason) => {
                    let reason = reason.to_string();
                    assert!(!words.is_empty() && reason.contains(words), "{reason}");
                }
            }
        }
    }
}
