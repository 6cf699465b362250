//! The way of a partition to STOPPED: does the tasks of `domain::partition::stop` and reports the answers. Must not decide when a partition is
//! stopped.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use tracing::{info, warn};

use super::partition::{Partition, PartitionKey};
use super::reads::NoEnds;
use super::recorded::to;
use super::shortfall::{LeftBehind, Shortfall, UNKNOWN};
use super::undecided::undecided;
use super::{Event, Mirror, reads};
use crate::domain::append::{AppendMachine, Comparison};
use crate::domain::failover::source_liveness::{self, Silence};
use crate::domain::partition::{Goal, SourceEnds, State, Stop, StopInputs, Task, Undecided};
use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::state_topic::values::LastMirrorEpochsValue;
use crate::domain::topics::desired::{TopicIdentity, sight};

/// The time limit of the question where the source's log ends. The question is repeated.
const ENDS_TIMEOUT: Duration = Duration::from_secs(2);

impl Mirror {
    /// The time since any broker of the source answered, or since the mirror began.
    fn source_silent_for(&self) -> Duration {
        let contact = self.parts.source_contact.view();
        let since_last_answer = contact.since_last_answer;
        since_last_answer.unwrap_or_else(|| self.begun.elapsed())
    }

    fn source_is_dead(&self) -> bool {
        let has_failed = self.parts.source_contact.view().error.is_some();
        let long_poll = self.parts.config.fetch.max_wait;
        source_liveness::is_known_dead(has_failed, Some(self.source_silent_for()), long_poll)
    }

    /// True if a stop goes on without the source after a question about `partition` has got no answer.
    fn is_gone(&self, partition: &Partition, fault: NoEnds) -> bool {
        let silence = Silence {
            refused: fault == NoEnds::Refused,
            partition: partition.source_heard_at.elapsed(),
            cluster: Some(self.source_silent_for()),
            long_poll: self.parts.config.fetch.max_wait,
        };
        match self.source_is_dead() {
            true => silence.is_still_gone(),
            false => silence.is_gone(),
        }
    }

    /// Begins a stop, or goes on with it. STOPPING is in the state topic. This owner or an earlier one wrote it.
    pub(super) fn stop(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if partition.life.stop().is_some() {
            return self.go_on(key);
        }
        let before = partition.recorded.value.previous_state;
        let is_aligned =
            partition.machine.is_positioned() && self.topics.is_held(&partition.name.topic);
        let shortfall = match (partition.life.failure(), before) {
            (Some(failure), _) => {
                Shortfall::Obstacle(format!("the partition was FAILED: {}", failure.reason))
            }
            (None, PartitionState::LogTruncation) => Shortfall::NeverMirroring,
            (None, _) => Shortfall::Obstacle(format!("the partition was {before}")),
        };
        // STOPPING has replaced the record of an earlier owner's failure, which may have been a difference.
        let is_countable = before != PartitionState::Failed
            || partition.life != State::Unknown
            || partition.differs_from.is_some();
        // Only a question during the stop shows that the source is gone.
        partition.life = partition
            .life
            .stopping(before, is_aligned, true, Instant::now());
        let copies = partition.life.copies();
        partition.left_behind = (!copies).then(|| LeftBehind::new(shortfall));
        if copies {
            partition.source_heard_at = Instant::now();
            if partition.machine.is_idle() {
                self.look_anew(key);
            } else {
                // The partition may be listed as a backlog, but a failover does not back off.
                partition.listed_at = None;
                // `sync` does not repeat a failed hold for a topic that is being stopped.
                self.hold_asked.remove(&partition.name.topic);
                self.begin_mirroring(key);
                self.list(key);
            }
        } else {
            partition.stand_still();
            if is_countable {
                self.count_missing(key);
            }
        }
        self.go_on(key);
    }

    /// Does the next tasks of a stop, until an answer or the next tick is awaited.
    pub(super) fn go_on_stopping(&mut self, key: PartitionKey) {
        loop {
            let Some(scene) = self.stop_scene(key) else {
                return;
            };
            let Some(partition) = self.partitions.get_mut(&key) else {
                return;
            };
            let Some(stop) = partition.life.stop_mut() else {
                return;
            };
            match stop.next(&scene) {
                Task::Wait => return,
                Task::StandStill => partition.stand_still(),
                Task::AskEnds => self.ask_source(key),
                Task::AskUndecided(range) => self.ask_undecided(key, range),
                Task::GiveUp => {
                    let limit = source_liveness::RECORDS;
                    let reason = format!("the source answers, but sent no record for {limit:?}");
                    self.stop_without_the_rest(key, reason);
                }
                Task::LookAnew => self.look_anew(key),
                Task::Fence => {
                    partition.warn_of_missing(&self.name, scene.copied);
                    partition.drop_queue();
                    let effect = partition.machine.fence();
                    self.effects.push_back((key, partition.generation, effect));
                }
                Task::Report { end, fenced } => {
                    partition.warn_of_missing(&self.name, end);
                    info!(
                        mirror = %self.name, topic = %partition.name.topic, partition = partition.name.partition,
                        end_offset = end, fenced, "stopped"
                    );
                    self.trim(&[key]);
                }
                Task::Write { end } => {
                    let write = PartitionWrite {
                        last_mirror: Some(LastMirrorEpochsValue {
                            last_mirror_epoch: partition.queue.cursor_epoch,
                            last_mirror_offset: end,
                        }),
                        ..to(PartitionState::Stopped)
                    };
                    self.save(key, write);
                }
            }
        }
    }

    fn stop_scene(&self, key: PartitionKey) -> Option<StopInputs<Instant>> {
        let partition = self.partitions.get(&key)?;
        let (now, long_poll) = (Instant::now(), self.parts.config.fetch.max_wait);
        let found = self.parts.destination.leaders();
        let found = found.topic_id(&partition.name.topic);
        let recorded = &partition.recorded;
        Some(StopInputs {
            now,
            copied: partition.machine.acknowledged_end(),
            cursor: partition.machine.cursor(),
            is_positioned: partition.machine.is_positioned(),
            is_silent: partition.is_silent(),
            lacks_records: partition.lacks_records() && !self.is_in_backlog(key),
            source_is_silent: partition.is_unheard(now, long_poll) || self.source_is_dead(),
            high_watermark: partition.logs.destination_high_watermark,
            may_decide: self.ownership.holds(&partition.name),
            is_same_topic: sight(partition.destination_topic_id, Some(found), 0)
                == TopicIdentity::Same,
            may_write: recorded.value.state == PartitionState::Stopping
                && recorded.is_settled()
                && !partition.wish.is_some_and(|wish| wish.stop_waits),
        })
    }

    /// Asks the source where its log ends. The answer also shows that the source is reachable.
    fn ask_source(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        let leader = self.parts.source.leader(&partition.name);
        let asked = self.stop_asks.entry(leader.map(|(broker, _)| broker));
        asked
            .or_default()
            .push((key, partition.generation, partition.name.clone()));
    }

    /// Asks the source how many offsets a stop leaves behind. The stop does not wait for the answer.
    fn count_missing(&mut self, key: PartitionKey) {
        let partition = self.partitions.get(&key);
        if partition.is_some_and(|partition| self.has_same_topics(partition)) {
            self.ask_source(key);
        }
    }

    /// Asks the source where the logs of stopping partitions end, for all partitions of a source broker together.
    pub(super) fn ask_stop_ends(&mut self) {
        for (leader, wanted) in std::mem::take(&mut self.stop_asks) {
            let cluster = self.parts.source.clone();
            let contact = Arc::clone(&self.parts.source_contact);
            let is_silent = self.source_silent_for() > self.parts.config.fetch.max_wait;
            self.asked.push(
                async move {
                    let source = (&cluster, &*contact);
                    let found = reads::stop_ends(source, leader, wanted, is_silent, ENDS_TIMEOUT);
                    Event::StopEnds(found.await)
                }
                .boxed(),
            );
        }
    }

    /// Takes the ends of the source's log, or decides what follows without them.
    pub(super) fn stop_target(
        &mut self,
        key: PartitionKey,
        generation: u64,
        ends: Result<SourceEnds, NoEnds>,
    ) {
        let was_frozen = self.was_frozen();
        let asked = self.partitions.get(&key).zip(ends.err());
        let is_gone = asked.is_some_and(|(partition, fault)| self.is_gone(partition, fault));
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if let (Some(left), Ok(ends)) = (&mut partition.left_behind, ends) {
            left.source_end = Some(ends.high_watermark);
        }
        if partition.generation != generation {
            return;
        }
        let Some(stop) = partition.life.stop_mut().filter(|stop| stop.copies()) else {
            return;
        };
        let behind_stop = partition.source_ends_at;
        match ends {
            Ok(ends) if behind_stop.is_some_and(|end| ends.high_watermark > end) => {
                let reason = "the source has a record where the destination has the control record of an earlier stop";
                partition.differs_from = behind_stop;
                self.stop_without_the_rest(key, reason.to_owned());
            }
            Ok(ends) => {
                partition.source_heard_at = Instant::now();
                stop.source_answered(ends, partition.machine.is_positioned(), Instant::now());
                self.go_on(key);
            }
            // The question has timed out while the process stood still, so it says nothing about the source.
            Err(_) if was_frozen => {
                partition.source_heard_at = Instant::now();
                stop.source_was_silent(Instant::now());
            }
            Err(_) if is_gone => self.give_up_the_rest(key, Shortfall::SourceGone),
            // The partition may have another leader.
            Err(_) => {
                stop.source_was_silent(Instant::now());
                self.parts.source.request_refresh();
            }
        }
    }

    /// All decided records are copied: asks the source for the undecided ones behind them.
    fn ask_undecided(&mut self, key: PartitionKey, range: Range<i64>) {
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        let (name, generation) = (partition.name.clone(), partition.generation);
        let (cluster, topic_id) = (self.parts.source.clone(), partition.source_topic_id);
        self.asked.push(
            async move {
                let found = undecided(&cluster, name, topic_id, range).await;
                Event::Undecided {
                    key,
                    generation,
                    found,
                }
            }
            .boxed(),
        );
    }

    /// Takes what the source has behind its last stable offset; `None` if the source did not say it.
    pub(super) fn undecided_read(
        &mut self,
        key: PartitionKey,
        generation: u64,
        found: Option<Undecided>,
    ) {
        let alive = !self.source_is_dead();
        let partition = self.partitions.get_mut(&key);
        let Some(partition) = partition.filter(|one| one.generation == generation) else {
            return;
        };
        let Some(stop) = partition.life.stop_mut() else {
            return;
        };
        let Stop::AskUndecided { since, .. } = *stop else {
            return;
        };
        let copied = partition.machine.acknowledged_end();
        let name = &partition.name;
        let Some(found) = found else {
            if alive && since.elapsed() < source_liveness::RECORDS {
                stop.source_was_silent(Instant::now());
                return;
            }
            return self.give_up_the_rest(key, Shortfall::Undecided);
        };
        let open = found.open();
        if !open.is_empty() {
            warn!(
                mirror = %self.name, topic = %name.topic, partition = name.partition, producer_ids = ?open,
                from_offset = copied, to_offset = found.end_offset.saturating_sub(1),
                mirrored_end_offset = found.end_offset, missing_offsets = %UNKNOWN,
                "stopping while transactions are open at the source; truemirror treats them as aborted and does not copy their records"
            );
        }
        *stop = Stop::catch_up(Goal::Undecided(found), Instant::now());
        partition.drop_queue();
        self.want_fetch(key);
        self.go_on(key);
    }

    /// Goes on with a stop without the last records, because something keeps them from being copied.
    pub(super) fn stop_without_the_rest(&mut self, key: PartitionKey, reason: String) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            let config = partition.machine.config().clone();
            partition.renew(config);
            self.count_missing(key);
            self.give_up_the_rest(key, Shortfall::Obstacle(reason));
        }
    }

    fn give_up_the_rest(&mut self, key: PartitionKey, cause: Shortfall) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.left_behind = Some(LeftBehind::new(cause));
            if let Some(stop) = partition.life.stop_mut() {
                *stop = Stop::Drain;
            }
            partition.stand_still();
            self.go_on(key);
        }
    }

    /// Skips the comparison of both logs. Whatever the destination has when the fence is written stays there.
    pub(super) fn skip_comparison(&mut self, key: PartitionKey, generation: u64) {
        self.tell(key, generation, |machine: &mut AppendMachine| {
            machine.compared(Comparison::Equal)
        });
    }

    /// The destination refuses the fence, so late appends can still arrive. truemirror waits until none can.
    pub(super) fn fence_denied(&mut self, key: PartitionKey, words: &str) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let (name, pause) = (&partition.name, self.parts.unfenced_wait);
        warn!(
            mirror = %self.name, topic = %name.topic, partition = name.partition, fenced = false, wait = ?pause, reason = words,
            "stopping without a fence; a frozen truemirror process that wakes up could still append until it reads the state topic"
        );
        if let Some(stop) = partition.life.stop_mut() {
            *stop = Stop::Unfenced {
                end: partition.machine.acknowledged_end(),
                until: Instant::now() + pause,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::append::{DRAIN, FillResponse};
    use crate::domain::partition::{After, Cause, Trim};
    use crate::domain::shard::Refusal;
    use crate::domain::state_topic::state::DesiredState;
    use crate::domain::state_topic::values::PartitionValue;
    use crate::domain::types::TopicId;
    use crate::kafka::cluster::{Metadata, Side};
    use crate::kafka::contact::Contact;
    use crate::mirror::recorded::Wish;
    use crate::mirror::rig::Rig;

    const LONG: Duration = Duration::from_secs(30);

    impl Rig {
        /// The source answers, or not, whenever it is asked where its log ends.
        fn pass_while_source_says(
            &mut self,
            time: Duration,
            key: PartitionKey,
            end: Result<i64, NoEnds>,
        ) {
            let begun = Instant::now();
            while begun.elapsed() < time {
                self.pass(crate::mirror::TICK);
                let stop = self.stop(key);
                if matches!(stop, Stop::CatchUp(last) if last.is_asked()) {
                    self.source_ends(key, end);
                }
            }
        }

        fn source_ends(&mut self, key: PartitionKey, end: Result<i64, NoEnds>) {
            let ends = end.map(|end| SourceEnds {
                last_stable_offset: end,
                high_watermark: end,
            });
            let generation = self.partition(key).generation;
            self.hear(Event::StopEnds(vec![(key, generation, ends)]));
        }

        fn stop(&mut self, key: PartitionKey) -> &Stop<Instant> {
            self.partition(key).life.stop().unwrap()
        }

        /// The last records are copied up to this offset.
        fn goal(&mut self, key: PartitionKey) -> Option<i64> {
            match self.stop(key) {
                Stop::CatchUp(last) => match &last.goal {
                    Goal::Unknown => None,
                    Goal::Decided(ends) => Some(ends.last_stable_offset),
                    Goal::Undecided(undecided) => Some(undecided.end_offset),
                },
                _ => None,
            }
        }

        fn is_fencing(&mut self, key: PartitionKey) -> bool {
            matches!(self.stop(key), Stop::Fence { .. })
        }
    }

    fn stopping(stop: Stop<Instant>) -> State<Instant> {
        State::Stopping {
            stop,
            only_prefix: false,
            incomparable: None,
            trim: Trim::Idle,
        }
    }

    /// A partition at offset 10 that is to copy up to offset 50 of the source before it is stopped.
    fn stopped_at_50() -> (Rig, PartitionKey) {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        rig.mirror
            .saved(key, to(PartitionState::Stopping), Ok(Ok(2)));
        assert_eq!(rig.goal(key), None);
        rig.source_ends(key, Ok(50));
        (rig, key)
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_answers_is_not_dead_because_nothing_is_fetched() {
        // The queue waits for a slow destination.
        let (mut rig, key) = stopped_at_50();
        rig.queue(key, 50);
        rig.pass_while_source_says(LONG, key, Ok(70));
        assert_eq!(rig.goal(key), Some(50), "crowded");

        // The destination is choosing a leader.
        let (mut rig, key) = stopped_at_50();
        let effect = rig.partition(key).machine.leader_moved();
        assert_eq!(effect, crate::domain::append::Effect::ReadEnd);
        rig.pass_while_source_says(LONG, key, Ok(70));
        assert_eq!(rig.goal(key), Some(50), "no leader");

        // Everything is fetched, and nothing more will be.
        let (mut rig, key) = stopped_at_50();
        rig.queue(key, 50);
        let undecided = Undecided {
            end_offset: 50,
            hidden: Vec::new(),
        };
        let goal = Goal::Undecided(undecided);
        *rig.partition(key).life.stop_mut().unwrap() = Stop::catch_up(goal, Instant::now());
        rig.pass_while_source_says(LONG, key, Ok(70));
        assert_eq!(rig.goal(key), Some(50), "behind an open transaction");

        // The process was frozen.
        let (mut rig, key) = stopped_at_50();
        rig.pass_at_once(LONG);
        rig.source_ends(key, Ok(70));
        assert_eq!(rig.goal(key), Some(50), "frozen");
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_refuses_connections_holds_up_a_stop_for_less_time_than_a_silent_one() {
        let seconds = Duration::from_secs;
        for (fault, waits, gone) in [
            (NoEnds::Refused, Duration::from_millis(500), seconds(1)),
            (NoEnds::Silent, seconds(10), seconds(2)),
        ] {
            let (mut rig, key) = stopped_at_50();
            rig.pass_while_source_says(waits, key, Err(fault));
            assert_eq!(rig.goal(key), Some(50), "{fault:?}");
            rig.pass_while_source_says(gone, key, Err(fault));
            assert!(rig.is_fencing(key), "{fault:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_was_dead_is_asked_once_more_before_a_stop_gives_up_its_records() {
        // Whether the source has ever answered this process, its silence in seconds, its answer now, and whether the stop gives up.
        for (has_answered, silent_for, answer, gives_up) in [
            (false, 0, Ok(50), false),
            (false, 30, Ok(50), false),
            (true, 30, Ok(50), false),
            (false, 0, Err(NoEnds::Refused), false),
            (false, 2, Err(NoEnds::Refused), true),
            (true, 2, Err(NoEnds::Refused), true),
            (true, 2, Err(NoEnds::Silent), false),
            (true, 30, Err(NoEnds::Silent), true),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            if !has_answered {
                rig.mirror.parts.source_contact = Arc::new(Contact::new("m", Side::Source));
            }
            rig.pass(Duration::from_secs(silent_for));
            let lost = std::io::Error::other("connection lost");
            rig.mirror.parts.source_contact.failed(&lost);
            rig.mirror
                .saved(key, to(PartitionState::Stopping), Ok(Ok(2)));
            assert!(matches!(rig.stop(key), Stop::CatchUp(last) if last.is_asked()));
            rig.source_ends(key, answer);
            let case = format!("{has_answered} {silent_for} {answer:?}");
            assert_eq!(rig.is_fencing(key), gives_up, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_question_that_timed_out_while_the_process_was_frozen_does_not_end_the_copy() {
        let (mut rig, key) = stopped_at_50();
        rig.pass(Duration::from_secs(1));
        tokio::time::advance(LONG).await;
        rig.source_ends(key, Err(NoEnds::Silent));
        assert_eq!(rig.goal(key), Some(50));
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_whose_records_do_not_come_is_given_up_at_last() {
        let (mut rig, key) = stopped_at_50();
        rig.pass_while_source_says(LONG, key, Ok(70));
        assert_eq!(rig.goal(key), Some(50));
        rig.pass_while_source_says(2 * LONG, key, Ok(70));
        assert!(rig.is_fencing(key));
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_never_comes_to_a_control_batch_holds_up_no_stop_and_no_pause() {
        use PartitionState as S;
        for (recorded, life) in [
            (S::Stopping, stopping(Stop::Drain)),
            (S::Pausing, State::Resting.draining(After::Pause)),
            (S::Mirroring, State::Resting.draining(After::Leave)),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            let epoch = rig.partition(key).source.epoch;
            rig.partition(key).push_hole(20, epoch);
            rig.begin_fill(key);
            rig.pass_at_once(DRAIN);
            rig.end_read(key, 10);
            let partition = rig.partition(key);
            partition.recorded.value.state = recorded;
            partition.life = life.clone();
            partition.stand_still();
            assert!(!partition.is_silent());
            rig.filled(key, FillResponse::Lost);
            rig.pass(Duration::from_secs(1));
            match life {
                State::Stopping { .. } => assert!(rig.is_fencing(key)),
                State::Draining {
                    after: After::Pause,
                    ..
                } => {
                    assert!(!rig.partition(key).recorded.is_settled(), "PAUSED")
                }
                _ => assert!(rig.mirror.partitions.is_empty(), "given up"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fence_waits_for_the_right_to_write_it() {
        for failed in [false, true] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            rig.mirror.parts.group.set_contact(false);
            if failed {
                let reason = "refused".to_owned();
                rig.mirror.fail(key, "refused", reason, Cause::Passing);
            }
            rig.partition(key).life = stopping(Stop::Drain);
            rig.pass(LONG);
            assert_eq!(*rig.stop(key), Stop::Drain);
            rig.mirror.parts.group.set_contact(true);
            rig.pass(Duration::from_secs(1));
            assert!(rig.is_fencing(key));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_fence_is_written_to_a_topic_that_an_operator_has_created_under_the_name() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        let destination = &rig.mirror.parts.destination;
        let mut topics = destination.leaders().topics.clone();
        topics.get_mut("t").unwrap().topic_id = TopicId([9; 16]);
        destination.learn(&Metadata {
            topics,
            ..Metadata::default()
        });
        rig.partition(key).life = stopping(Stop::Drain);
        rig.mirror.go_on(key);
        assert_eq!(*rig.stop(key), Stop::End { end: 10 });
    }

    #[tokio::test(start_paused = true)]
    async fn a_state_of_a_stop_that_was_refused_is_written_again() {
        use PartitionState as S;
        let end = stopping(Stop::End { end: 11 });
        for (life, wanted, found) in [
            (State::aligning().copying(), S::Stopping, S::Mirroring),
            (end, S::Stopped, S::Stopping),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            let partition = rig.partition(key);
            partition.wish = Some(Wish {
                desired: DesiredState::Stopped,
                ..Wish::default()
            });
            partition.life = life.clone();
            let refusal = Refusal::StateEpoch {
                expected: 3,
                current: 4,
            };
            rig.mirror.saved(key, to(wanted), Ok(Err(refusal)));
            let recorded = PartitionValue {
                state: found,
                state_epoch: 4,
                ..rig.partition(key).recorded.value.clone()
            };
            rig.hear(Event::StateRead(key, Ok(Some(recorded))));
            assert_eq!(rig.partition(key).life, life);
            assert!(!rig.partition(key).recorded.is_settled(), "{wanted}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_that_another_has_begun_copies_the_last_records_as_well() {
        use PartitionState as S;
        for (before, copies) in [
            (S::Mirroring, true),
            (S::EpochFencing, true),
            (S::LogTruncation, false),
            (S::Paused, false),
            (S::Failed, false),
        ] {
            let mut rig = Rig::new();
            let key = rig.own(before, S::Stopping);
            rig.mirror.decide(key);
            assert_eq!(rig.is_fencing(key), !copies, "{before}");
            if copies {
                rig.align(key, 10);
                rig.source_ends(key, Ok(50));
                assert_eq!(rig.goal(key), Some(50));
                assert!(rig.is_fetching(key));
            }
        }
    }
}
