//! Takes the steps between the state of a partition in the state topic and the desired state, and writes the states. Must not decide the
//! steps, because `domain::partition` does. Must not fetch or append.
//!
//! A state is written before its effect. FAILED is the exception: the partition stands still first.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use tracing::{debug, info};

use super::partition::{Partition, PartitionKey};
use super::recorded::{Wish, failed, to};
use super::{Alarm, Event, Mirror};
use crate::coordinator::{Handle, Unavailable, WriteResponse};
use crate::domain::partition::{After, Failure, Inputs, Next, Recovery, State};
use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::state::{DesiredState, PartitionState};
use crate::domain::state_topic::values::{DataLoss, MirrorPartition, PartitionValue};

/// The pause before a failed write of a state is repeated.
pub(super) const WRITE_PAUSE: Duration = Duration::from_millis(200);

/// The maximum number of states in one request.
const WRITES_TOGETHER: usize = 2_000;

impl Mirror {
    fn state_key(&self, key: PartitionKey) -> Option<MirrorPartition> {
        let partition = self.partitions.get(&key)?;
        Some(MirrorPartition {
            mirror: Arc::clone(&self.mirror),
            partition: partition.name.clone(),
        })
    }

    // ---- what is wanted

    /// Reads the states of all partitions from the state topic, and acts on those that are new.
    pub(super) fn look_at_states(&mut self) {
        let model = self.parts.states.model().clone();
        if !model.is_loaded() || self.expiration.is_none() {
            return;
        }
        if self.deletion.look(&model, &self.mirror) {
            return;
        }
        let topics = model.topics(&self.mirror);
        let keys: Vec<_> = self
            .keys
            .iter()
            .map(|(name, key)| (name.clone(), *key))
            .collect();
        for (name, key) in keys {
            let topic = topics.get(&name.topic);
            let found = model.partition(&MirrorPartition {
                mirror: Arc::clone(&self.mirror),
                partition: name,
            });
            let state = found.as_ref().map(|found| found.state).unwrap_or_default();
            let wish = topic.map_or_else(Wish::default, |topic| Wish {
                desired: topic.desired_of(state),
                recreating: topic.recreating,
                write_denied: topic.write_denied,
                stop_waits: topic.stop_adds.is_some(),
            });
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            let mut news = partition.wish.replace(wish) != Some(wish);
            if let Some(found) = found
                && !partition.recorded.writing
                && found.state_epoch > partition.recorded.value.state_epoch
            {
                news = true;
                self.take_recorded(key, found);
            }
            if news {
                self.decide(key);
            }
        }
    }

    fn take_recorded(&mut self, key: PartitionKey, value: PartitionValue) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.attempts = u32::try_from(value.retry_attempt).unwrap_or(0);
            if let Some(divergence) = value.divergence.filter(|found| found.offset >= 0) {
                partition.differs_from = Some(divergence.offset);
            }
            partition.recorded.value = value;
        }
    }

    /// Takes the next step of a partition, as `domain::partition` decides.
    pub(super) fn decide(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        // The next owner decides.
        if partition.life.leaves() {
            return;
        }
        let wish = partition.wish.unwrap_or_default();
        if wish.recreating.is_some() {
            self.stand_aside(key);
            return;
        }
        let recorded = partition.recorded.value.state;
        let step = partition.life.next(&Inputs {
            desired: wish.desired,
            recorded,
            is_settled: partition.recorded.is_settled(),
            topic_is_another: recorded == PartitionState::Failed
                && self.topic_is_another(partition),
        });
        match step {
            Next::GoOn => {}
            Next::Rest => self.rest(key),
            // The write on its way comes first.
            Next::Write(_) if !partition.recorded.is_settled() => {}
            Next::Write(state) => self.save(key, to(state)),
            Next::WriteFailure if self.awaits_new_verdict(partition) => {}
            Next::WriteFailure => {
                if let Some(failure) = partition.life.failure() {
                    let write = failed(&failure.reason, None);
                    self.save(key, write);
                }
            }
            Next::Stop => self.stop(key),
            Next::Pause => self.pause(key),
            Next::BeginAnew => self.begin_anew(key),
            Next::Retry => self.take_up_failed(key),
            Next::Start => self.start(key),
        }
    }

    /// Ends all work on a partition.
    fn rest(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let was_at_work = partition.life != State::Resting;
        partition.end_work(State::Resting);
        if was_at_work {
            let (name, state) = (&partition.name, partition.state());
            info!(
                mirror = %self.name, topic = %name.topic, partition = name.partition, %state,
                "partition is paused or stopped, truemirror copies nothing into it"
            );
        }
    }

    /// Plans the retry of a partition that failed here or under an earlier owner.
    fn take_up_failed(&mut self, key: PartitionKey) {
        let policy = self.parts.config.retry;
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let value = &partition.recorded.value;
        // The retry is already planned.
        if let State::Failed(failure) = &mut partition.life {
            // The mirror's coordinator may have extended the reason.
            if let Some(words) = &value.error_message
                && partition.recorded.is_settled()
            {
                failure.reason = words.to_string();
            }
            return;
        }
        let now = Instant::now();
        let way_out = Recovery::of_recorded(value.retry_attempt, &policy, now, partition.jitter);
        let reason = value
            .error_message
            .as_deref()
            .unwrap_or("the partition failed under an earlier owner, which recorded no reason");
        partition.end_work(State::Failed(Failure {
            reason: reason.to_owned(),
            way_out,
            written: true,
        }));
        if let Recovery::Retry(at) = way_out {
            self.wake_at(at, Alarm::Retry(key));
        }
    }

    // ---- writing it down

    /// Queues the write of a state. Its effect follows after the write. A later write replaces one that has not been sent.
    pub(super) fn save(&mut self, key: PartitionKey, write: PartitionWrite) {
        let write = self.with_history(key, write);
        if let Some(partition) = self.partitions.get_mut(&key) {
            let wanted = &mut partition.recorded.wanted;
            *wanted = Some(write.in_place_of(wanted.take().unwrap_or_default()));
            self.unsaved.insert(key);
        }
    }

    /// Queues the write of new doubts about the copy, together with the known ones.
    pub(super) fn doubt(&mut self, key: PartitionKey, more: impl FnOnce(DataLoss) -> DataLoss) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            let recorded = &mut partition.recorded;
            let known = recorded.doubts();
            let all = more(known);
            // Known doubts are not written again. Otherwise a doubt would return that an operator has just acknowledged.
            if all != known {
                recorded.wanted.get_or_insert_default().doubts = Some(all);
                self.unsaved.insert(key);
            }
        }
    }

    /// Sends the waiting writes. Without the lease they wait on.
    pub(super) fn save_all(&mut self) {
        if self.unsaved.is_empty() || !self.parts.group.lease().may_decide() {
            return;
        }
        // Read before the ownership is checked, so that the coordinator refuses the writes if the partitions move after the check.
        let generation = self.membership.borrow().generation;
        let mut writes = Vec::new();
        let mut keys = Vec::new();
        for key in std::mem::take(&mut self.unsaved) {
            let Some(name) = self.state_key(key) else {
                continue;
            };
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            if partition.recorded.writing {
                continue;
            }
            if writes.len() >= WRITES_TOGETHER || !self.ownership.holds(&partition.name) {
                self.unsaved.insert(key);
                continue;
            }
            let Some(mut write) = partition.recorded.wanted.take() else {
                continue;
            };
            if let Some(doubts) = write.doubts {
                // These doubts count as known from now on. New ones are added to them and written next.
                partition.recorded.value.doubts = doubts;
            }
            write.expected_state_epoch = Some(partition.recorded.value.state_epoch);
            partition.recorded.writing = true;
            keys.push((key, write.clone()));
            writes.push((name, write));
        }
        if writes.is_empty() {
            return;
        }
        let (states, mirror) = (self.parts.states.clone(), Arc::clone(&self.mirror));
        self.asked.push(
            async move {
                let answers = states.write_as(Some(generation), &mirror, writes).await;
                Event::Saved(
                    keys.into_iter()
                        .zip(answers)
                        .map(|((key, write), answer)| (key, write, answer))
                        .collect(),
                )
            }
            .boxed(),
        );
    }

    pub(super) fn saved(
        &mut self,
        key: PartitionKey,
        write: PartitionWrite,
        answer: WriteResponse,
    ) {
        let Some(name) = self.state_key(key) else {
            return;
        };
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        match answer {
            Ok(Ok(state_epoch)) => {
                partition.recorded.writing = false;
                if let Ok(value) = partition.recorded.value.after(&write) {
                    partition.recorded.value = PartitionValue {
                        state_epoch,
                        ..value
                    };
                }
                let more = partition.recorded.wanted.is_some();
                if more {
                    self.unsaved.insert(key);
                }
                self.written(key);
            }
            Ok(Err(refusal)) => {
                debug!(mirror = %self.name, partition = %name.partition, %refusal, "state not written, looking at it anew");
                // The doubts about the copy must be written in any case, on top of the state that is read next.
                let later = partition.recorded.wanted.take();
                let doubts = later.and_then(|later| later.doubts).or(write.doubts);
                partition.recorded.wanted = doubts.map(|doubts| PartitionWrite {
                    doubts: Some(doubts),
                    ..PartitionWrite::default()
                });
                let states = self.parts.states.clone();
                self.asked.push(
                    async move { Event::StateRead(key, read_one(&states, name).await) }.boxed(),
                );
            }
            Err(unavailable) => {
                debug!(mirror = %self.name, partition = %name.partition, %unavailable, "state not written yet");
                partition.recorded.writing = false;
                let later = partition.recorded.wanted.take().unwrap_or_default();
                partition.recorded.wanted = Some(later.in_place_of(write));
                self.wake_in(WRITE_PAUSE, Alarm::Save(key));
            }
        }
    }

    /// Takes the state that the coordinator has, after it refused a write.
    pub(super) fn state_read(
        &mut self,
        key: PartitionKey,
        found: Result<Option<PartitionValue>, Unavailable>,
    ) {
        let Some(name) = self.state_key(key) else {
            return;
        };
        match found {
            Ok(found) => {
                if let Some(partition) = self.partitions.get_mut(&key) {
                    partition.recorded.writing = false;
                    if partition.recorded.wanted.is_some() {
                        self.unsaved.insert(key);
                    }
                }
                self.take_recorded(key, found.unwrap_or_default());
                self.decide(key);
            }
            Err(_) => {
                let states = self.parts.states.clone();
                self.asked.push(
                    async move {
                        tokio::time::sleep(WRITE_PAUSE).await;
                        Event::StateRead(key, read_one(&states, name).await)
                    }
                    .boxed(),
                );
            }
        }
    }

    /// A state is in the state topic now, so its effect follows.
    fn written(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if let State::Failed(failure) = &mut partition.life {
            failure.written |= partition.recorded.value.state == PartitionState::Failed;
        }
        let desired = partition.wish.unwrap_or_default().desired;
        if desired == DesiredState::Mirroring {
            self.begin_mirroring(key);
        }
        self.decide(key);
    }

    // ---- the source's leader is another

    /// Writes EPOCH_FENCING for partitions that have waited too long for a new leader of the source, and MIRRORING once it has confirmed the
    /// copied records.
    pub(super) fn note_fencing(&mut self, keys: &[PartitionKey], now: Instant) {
        let wanted = |partition: &Partition| {
            let (recorded, since) = (&partition.recorded, partition.source.unconfirmed_since);
            let state = partition.life.fencing(recorded.value.state, since, now);
            state.filter(|_| recorded.is_settled())
        };
        let partitions = self.among(keys);
        let due: Vec<_> = partitions
            .filter_map(|(key, partition)| Some((*key, wanted(partition)?)))
            .collect();
        for (key, state) in due {
            self.save(key, to(state));
        }
    }

    // ---- pause

    fn pause(&mut self, key: PartitionKey) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.life = partition.life.draining(After::Pause);
            partition.stand_still();
            self.go_on(key);
        }
    }

    /// Takes the next step of a partition that awaits answers.
    pub(super) fn go_on(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        match partition.life {
            State::Stopping { .. } => self.go_on_stopping(key),
            State::Draining { after, .. } if partition.is_silent() => match after {
                After::Pause => {
                    let recorded = &partition.recorded;
                    if recorded.value.state == PartitionState::Pausing && recorded.is_settled() {
                        self.save(key, to(PartitionState::Paused));
                    }
                }
                After::StandAside => self.stands_aside(key),
                After::Leave => {
                    let name = partition.name.clone();
                    self.forget(&name, "partition released, another process takes it over");
                    let round = self.membership.borrow().round;
                    self.parts.group.given_up(round, [&name]);
                }
            },
            State::Draining { .. }
            | State::Unknown
            | State::Resting
            | State::Aligning { .. }
            | State::Copying { .. }
            | State::Failed(_) => {}
        }
    }

    /// Takes the next steps for which no event comes. A machine gives up an answer that never comes, and then may compare its log for as long
    /// as the source is away.
    pub(super) fn go_on_all(&mut self, keys: &[PartitionKey]) {
        for key in self.keys_where(keys, |partition| partition.life.goes_on()) {
            self.go_on(key);
        }
    }
}

/// The state of one partition as its coordinator has it.
async fn read_one(
    states: &Handle,
    key: MirrorPartition,
) -> Result<Option<PartitionValue>, Unavailable> {
    let mirror = Arc::clone(&key.mirror);
    let answer = states.read(&mirror, vec![key]).await.pop();
    answer
        .unwrap_or(Err(Unavailable::NoCoordinator))
        .map(|(state, _)| state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::shard::Refusal;
    use crate::mirror::rig::Rig;

    #[tokio::test(start_paused = true)]
    async fn a_gap_is_written_down_whatever_becomes_of_the_writes_around_it() {
        let refusal = Refusal::StateEpoch {
            expected: 1,
            current: 2,
        };
        // The later write, the answer to the first one, and the gap that must still be written.
        for (more, answer, wanted) in [
            (None, Err(Unavailable::Loading), (10, 20)),
            (None, Ok(Err(refusal.clone())), (10, 20)),
            (Some((30, 40)), Err(Unavailable::Loading), (10, 40)),
            (Some((30, 40)), Ok(Err(refusal)), (10, 40)),
            (Some((30, 40)), Ok(Ok(2)), (10, 40)),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            rig.mirror.doubt(key, |doubts| doubts.with_gap(10, 20));
            let first = rig.partition(key).recorded.wanted.clone().unwrap();
            rig.mirror.save_all();
            assert!(rig.partition(key).recorded.writing);
            match more {
                Some((from, end)) => rig.mirror.doubt(key, |doubts| doubts.with_gap(from, end)),
                None => rig.mirror.save(key, to(PartitionState::Pausing)),
            }
            rig.mirror.saved(key, first, answer.clone());
            let next = rig.partition(key).recorded.wanted.clone().unwrap();
            assert_eq!(next.doubts.unwrap().gap, Some(wanted), "{answer:?}");
        }
    }
}
