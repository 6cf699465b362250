//! The partitions that a mirror has in this process, and how a partition starts and fails. Must not fetch, append or write states by
//! itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;
use tracing::{debug, error, info};

use super::partition::{Partition, PartitionKey};
use super::recorded::failed;
use super::{Alarm, Mirror};
use crate::domain::append::{AppendConfig, PRODUCER_EXPIRATION, producer_id};
use crate::domain::failback::recreate::OnDivergence;
use crate::domain::partition::{After, Cause, Failure, Recovery, State};
use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::state::DesiredState;
use crate::domain::state_topic::values::Divergence;
use crate::domain::status::with_command;
use crate::domain::topics::desired::{TopicEntry, TopicGate};
use crate::domain::types::TopicPartition;

impl Mirror {
    pub(super) fn take_topics(&mut self) {
        let set = Arc::clone(&self.parts.topics.borrow_and_update());
        self.topics = Arc::clone(&set);
        let ours = Arc::clone(&self.membership.borrow_and_update());
        if self.ownership.renew(&ours) {
            self.begin_again();
        }
        let wanted: BTreeSet<TopicPartition> = set
            .topics
            .iter()
            .flat_map(|(topic, entry)| {
                (0..entry.partitions).map(|partition| TopicPartition {
                    topic: Arc::clone(topic),
                    partition,
                })
            })
            .filter(|name| ours.mirror.contains(name))
            .collect();
        let gone: Vec<TopicPartition> = self
            .keys
            .keys()
            .filter(|name| !wanted.contains(name))
            .cloned()
            .collect();
        for name in gone {
            if ours.revoking.contains(&name) {
                self.begin_leaving(&name);
            } else {
                self.forget(&name, "this process no longer mirrors the partition");
            }
        }
        self.give_up(&ours);
        for name in wanted {
            if let Some(entry) = set.topics.get(&name.topic) {
                self.take_partition(name, entry);
            }
        }
        self.follow_destination_leaders();
        self.look_at_states();
    }

    /// Begins all partitions as a new owner does, because another process may have copied, trimmed or stopped them. The new keys drop all
    /// answers to earlier requests, and all states that are not written yet.
    fn begin_again(&mut self) {
        for key in self.keys.values_mut() {
            if let Some(partition) = self.partitions.swap_remove(key) {
                *key = self.next_key;
                self.next_key = self.next_key.saturating_add(1);
                self.partitions.insert(*key, partition.anew());
            }
        }
    }

    fn take_partition(&mut self, name: TopicPartition, entry: &TopicEntry) {
        let known = self.keys.get(&name).copied();
        let key = known.unwrap_or_else(|| {
            let key = self.next_key;
            self.next_key = self.next_key.saturating_add(1);
            let metrics = self.parts.metrics.partition(&self.name, &name);
            let ids = (entry.source_topic_id, entry.destination_topic_id);
            let partition = Partition::new(name.clone(), ids, self.append_config(&name), metrics);
            self.partitions.insert(key, partition);
            self.keys.insert(name.clone(), key);
            key
        });
        if let Some(partition) = self.partitions.get_mut(&key)
            && partition.life.leaves()
        {
            // The partition came back before its last answers. It takes its next step like a new one.
            partition.life = State::Unknown;
            partition.wish = None;
        }
        match &entry.gate {
            TopicGate::Failed { reason, permanent } => {
                self.hold_asked.remove(&name.topic);
                self.fail_with_topic(key, reason.clone(), *permanent);
            }
            TopicGate::Unheld | TopicGate::Held(_) => {
                let Some(partition) = self.partitions.get_mut(&key) else {
                    return;
                };
                partition.source_topic_id = entry.source_topic_id;
                let known_as = partition.destination_topic_id;
                partition.destination_topic_id = entry.destination_topic_id;
                if let TopicGate::Held(hold) = entry.gate {
                    partition.machine.limit_batch_bytes(hold.max_message_bytes);
                    self.hold_asked.remove(&name.topic);
                }
                let failure = partition.life.failure();
                if failure.is_some_and(Failure::is_of_topic) {
                    partition.life = State::Resting;
                    self.decide(key);
                } else if known.is_some() && known_as != entry.destination_topic_id {
                    self.decide(key);
                } else if known.is_some() {
                    self.begin_mirroring(key);
                }
            }
        }
    }

    /// The configuration of a partition's append machine. The producer id depends on the partition's state.
    pub(super) fn append_config(&self, name: &TopicPartition) -> AppendConfig {
        let known = self.keys.get(name).and_then(|key| self.partitions.get(key));
        let generation = known.map_or(0, |partition| partition.recorded.value.producer_generation);
        let held = self.topics.topics.get(&name.topic).map(|entry| &entry.gate);
        AppendConfig {
            max_in_flight: self.parts.config.append.max_in_flight,
            producer_expiration: self.expiration.unwrap_or(PRODUCER_EXPIRATION),
            max_batch_bytes: match held {
                Some(TopicGate::Held(hold)) => hold.max_message_bytes,
                Some(TopicGate::Unheld | TopicGate::Failed { .. }) | None => usize::MAX,
            },
            ..AppendConfig::new(producer_id(&self.name, name, generation))
        }
    }

    /// Starts or restarts a partition.
    pub(super) fn start(&mut self, key: PartitionKey) {
        if self.expiration.is_none() || self.stopping {
            return;
        }
        let Some(name) = self
            .partitions
            .get(&key)
            .map(|partition| partition.name.clone())
        else {
            return;
        };
        match self.topics.topics.get(&name.topic).map(|entry| &entry.gate) {
            None => return,
            // The topic may have failed while the partition was stopped, so the failure is new for the partition.
            Some(TopicGate::Failed { reason, permanent }) => {
                let (reason, permanent) = (reason.clone(), *permanent);
                self.fail_with_topic(key, reason, permanent);
                return;
            }
            Some(TopicGate::Unheld | TopicGate::Held(_)) => {}
        }
        self.look_anew(key);
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.life = State::aligning();
        }
    }

    /// Replaces the machine. The new one asks where the destination's log ends.
    pub(super) fn look_anew(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        let config = self.append_config(&partition.name);
        let leader = self.parts.destination.leader(&partition.name);
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        partition.renew(config);
        partition.leader = leader;
        let effect = partition.machine.start();
        self.effects.push_back((key, partition.generation, effect));
    }

    /// True if a recover is newer than the failure of the topic. `sync` then checks the topic again, and FAILED would undo the recover.
    pub(super) fn awaits_new_verdict(&self, partition: &Partition) -> bool {
        let (name, value) = (&partition.name, &partition.recorded.value);
        let entry = self.topics.topics.get(&name.topic);
        !partition.life.works()
            && entry.is_some_and(|entry| entry.is_recovered(name.partition, value))
    }

    /// Fails a partition because its topic cannot be mirrored, unless it has this failure already or is to be stopped.
    fn fail_with_topic(&mut self, key: PartitionKey, reason: String, is_permanent: bool) {
        let news = self.partitions.get(&key).is_some_and(|partition| {
            let known = partition.life.failure();
            // If the desired state is not known yet, the partition is checked again as soon as it is.
            partition
                .wish
                .is_some_and(|wish| wish.desired != DesiredState::Stopped)
                && known.is_none_or(|failure| failure.reason != reason)
                && !(is_permanent && self.awaits_new_verdict(partition))
        });
        if news {
            self.fail(key, "topic", reason, Cause::Topic { is_permanent });
        }
    }

    /// Fails a partition, and plans its retry unless an operator has to act.
    pub(super) fn fail(
        &mut self,
        key: PartitionKey,
        kind: &'static str,
        reason: String,
        cause: Cause,
    ) {
        let policy = self.parts.config.retry;
        let mut on_divergence = self.parts.config.policy.on_divergence;
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if let Cause::Diverged { offset } = cause {
            partition.differs_from = Some(offset);
        }
        match &partition.life {
            State::Stopping { stop, .. } if stop.is_last() => return,
            State::Stopping { .. } => return self.stop_without_the_rest(key, reason),
            // The next owner, or the next topic, shows whether the failure is still there.
            State::Draining {
                after: After::Leave | After::StandAside,
                ..
            } => return self.go_on(key),
            _ => {}
        }
        let divergence = match cause {
            Cause::Diverged { offset } => Some(Divergence {
                destination_topic_id: partition.destination_topic_id,
                offset,
            }),
            Cause::Passing | Cause::Permanent | Cause::Topic { .. } => None,
        };
        // Without ids, truemirror cannot tell a deleted topic from a new one of the same name.
        if partition.destination_topic_id.is_zero() {
            on_divergence = OnDivergence::Fail;
        }
        let reason = match divergence {
            Some(_) => format!("{reason}; {}", on_divergence.remedy()),
            None => reason,
        };
        let reason = with_command(&reason, &self.name, &partition.name.topic);
        let attempt = partition.attempts;
        let now = Instant::now();
        let way_out = Recovery::of_new(cause, attempt, &policy, now, partition.jitter);
        if !matches!(cause, Cause::Topic { .. }) {
            partition.attempts = attempt.saturating_add(1);
        }
        let known = partition.life.failure();
        let first = attempt == 0 && known.is_none_or(|known| known.reason != reason);
        partition.end_work(State::Failed(Failure {
            reason: reason.clone(),
            way_out,
            written: false,
        }));
        let name = partition.name.clone();
        let passes_with_topic = cause
            == Cause::Topic {
                is_permanent: false,
            };
        if !passes_with_topic {
            let attempts = (!cause.is_permanent()).then_some(partition.attempts);
            let write = PartitionWrite {
                divergence,
                ..failed(&reason, attempts)
            };
            self.save(key, write);
        }
        self.parts
            .metrics
            .failures
            .with_label_values(&[self.name.as_str(), kind])
            .inc();
        if divergence.is_some() && on_divergence != OnDivergence::Fail {
            // The mirror's coordinator decides what follows, and reports it.
            info!(mirror = %self.name, topic = %name.topic, partition = name.partition, %reason, "partition diverged");
        } else if first || !matches!(way_out, Recovery::Retry(_)) {
            let retry_in = match way_out {
                Recovery::Retry(at) => format!("{:.1?}", at.saturating_duration_since(now)),
                // `sync` retries topics in its next round.
                _ if passes_with_topic => "metadata_refresh_interval".to_owned(),
                _ => "never".to_owned(),
            };
            error!(
                mirror = %self.name,
                topic = %name.topic,
                partition = name.partition,
                %retry_in,
                %reason,
                "partition FAILED"
            );
        } else {
            debug!(mirror = %self.name, topic = %name.topic, partition = name.partition, attempt, %reason, "failed again");
        }
        if let Recovery::Retry(at) = way_out {
            self.wake_at(at, Alarm::Retry(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::append::FillResponse;
    use crate::domain::state_topic::state::PartitionState;
    use crate::domain::state_topic::values::PartitionValue;
    use crate::kafka::group::Membership;
    use crate::mirror::rig::Rig;

    #[tokio::test(start_paused = true)]
    async fn a_partition_that_comes_back_before_it_has_left_is_mirrored_on() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        let effect = rig.partition(key).machine.fence();
        rig.mirror.carry_out(key, effect);
        let name = rig.partition(key).name.clone();
        rig.membership.send_replace(Arc::new(Membership {
            revoking: [name.clone()].into(),
            ..Membership::default()
        }));
        rig.mirror.take_topics();
        assert!(rig.partition(key).life.leaves());
        rig.membership.send_replace(Arc::new(Membership {
            mirror: [name].into(),
            ..Membership::default()
        }));
        rig.mirror.take_topics();
        rig.filled(key, FillResponse::Lost);
        rig.pass(std::time::Duration::from_secs(1));
        assert!(rig.partition(key).wish.is_none(), "looked up anew");
        rig.mirror.decide(key);
        rig.align(key, 10);
        assert!(rig.is_fetching(key));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_later_failure_of_the_topic_undoes_a_recover() {
        // The recover has state epoch 5. It may overtake the owner's write of the new reason.
        for (failed_at, overtakes, is_undone) in [
            (4, true, false),
            (4, false, false),
            (5, true, true),
            (5, false, true),
        ] {
            let mut rig = Rig::new();
            let key = rig.own(PartitionState::Mirroring, PartitionState::Failed);
            rig.partition(key).recorded.value.retry_attempt = -1;
            rig.mirror.decide(key);
            for entry in Arc::make_mut(&mut rig.mirror.topics).topics.values_mut() {
                entry.failed_at = vec![failed_at];
                entry.gate = TopicGate::Failed {
                    reason: "deleted".to_owned(),
                    permanent: true,
                };
            }
            if overtakes {
                rig.mirror.start(key);
                rig.mirror.save_all();
            }
            let recovered = PartitionValue {
                state: PartitionState::LogTruncation,
                previous_state: PartitionState::Failed,
                state_epoch: 5,
                ..PartitionValue::default()
            };
            rig.mirror.state_read(key, Ok(Some(recovered)));
            let writes = !rig.partition(key).recorded.is_settled();
            assert_eq!(writes, is_undone, "{failed_at}, {overtakes}");
        }
    }
}
