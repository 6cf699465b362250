//! Tests stopping a partition when the source is slow, unresponsive or dead, or when responses are
//! lost. A stop first tries to copy the last records, and may then write an epoch barrier.

#![cfg(test)]

use truemirror_domain::partition::{
    After, Cause, Goal, SourceEnds, Stop, Trim, Undecided, write_state,
};
use truemirror_domain::shard::Refusal;
use truemirror_domain::state_topic::state::DesiredState;

use super::*;
use crate::offsets::EndOffsetsError;

const LONG: Duration = Duration::from_secs(30);

impl Harness {
    /// Lets `time` pass, and responds with `end` whenever the source is asked for its end offset.
    fn pass_while_source_says(
        &mut self,
        time: Duration,
        key: PartitionKey,
        end: Result<i64, EndOffsetsError>,
    ) {
        let begun = Instant::now();
        while begun.elapsed() < time {
            self.pass(TICK);
            let stop = self.stop(key);
            if matches!(stop, Stop::CatchUp(last) if last.is_asked()) {
                self.source_ends(key, end);
            }
        }
    }

    fn source_ends(&mut self, key: PartitionKey, end: Result<i64, EndOffsetsError>) {
        if end.is_err() {
            let contact = &self.mirror.cx.parts.source_contact;
            contact.note_unanswered_probe(Instant::now());
        }

        let ends = end.map(|end| SourceEnds {
            last_stable_offset: end,
            high_watermark: end,
        });
        let tag = self.partition(key).tag();
        self.handle(Response::StopEnds(vec![(tag, ends)]));
    }

    fn stop(&mut self, key: PartitionKey) -> &Stop<Instant> {
        self.partition(key).state().stop().unwrap()
    }

    /// Returns the offset up to which the stop still copies records, if it is known.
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

    fn is_at_barrier(&mut self, key: PartitionKey) -> bool {
        matches!(self.stop(key), Stop::Barrier { .. })
    }
}

fn stopping(stop: Stop<Instant>) -> State<Instant> {
    State::Stopping {
        stop,
        only_lead_in: false,
        incomparable: None,
        trim: Trim::Idle,
    }
}

/// Sets up a STOPPING partition at offset 10 that must still copy the source up to offset 50.
fn stopped_at_50() -> (Harness, PartitionKey) {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    harness.written(key, write_state(PartitionState::Stopping), Ok(Ok(2)));
    assert_eq!(harness.goal(key), None);
    harness.source_ends(key, Ok(50));
    (harness, key)
}

#[tokio::test(start_paused = true)]
async fn a_stopping_partition_reports_its_current_lag_between_fetches() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    harness.fetched(key, response(100, 100, Vec::new()));
    harness.written(key, write_state(PartitionState::Stopping), Ok(Ok(2)));
    harness.source_ends(key, Ok(900));
    assert_eq!(harness.status(key).lag_records, Some(890));
}

#[tokio::test(start_paused = true)]
async fn stopping_a_partition_keeps_waiting_for_a_responsive_source_while_fetches_are_delayed() {
    // The queue waits for a slow destination.
    let (mut harness, key) = stopped_at_50();
    harness.queue(key, 50);
    harness.pass_while_source_says(LONG, key, Ok(70));
    assert_eq!(harness.goal(key), Some(50), "crowded");

    // The destination is choosing a leader.
    let (mut harness, key) = stopped_at_50();
    let effect = harness.partition(key).machine_mut().leader_moved();
    assert_eq!(effect, Effect::ReadEnd);
    harness.pass_while_source_says(LONG, key, Ok(70));
    assert_eq!(harness.goal(key), Some(50), "no leader");

    // Everything up to the target offset is fetched, so no further fetch will follow.
    let (mut harness, key) = stopped_at_50();
    harness.queue(key, 50);
    let undecided = Undecided {
        end_offset: 50,
        hidden: Vec::new(),
    };
    let goal = Goal::Undecided(undecided);
    harness
        .partition(key)
        .set_state(stopping(Stop::catch_up(goal, Instant::now())));
    harness.pass_while_source_says(LONG, key, Ok(70));
    assert_eq!(harness.goal(key), Some(50), "behind an open transaction");

    // The process was suspended.
    let (mut harness, key) = stopped_at_50();
    harness.pass_at_once(LONG);
    harness.source_ends(key, Ok(70));
    assert_eq!(harness.goal(key), Some(50), "frozen");
}

#[tokio::test(start_paused = true)]
async fn a_source_that_responded_while_a_partition_was_stopping_gets_the_full_timeout() {
    let (mut harness, key) = stopped_at_50();
    harness.pass_while_source_says(Duration::from_secs(59), key, Err(EndOffsetsError));
    assert_eq!(harness.goal(key), Some(50));
    harness.pass_while_source_says(Duration::from_secs(3), key, Err(EndOffsetsError));
    assert!(harness.is_at_barrier(key));
}

#[tokio::test(start_paused = true)]
async fn stopping_gives_up_on_the_source_after_10_seconds_of_silence_even_before_the_stop() {
    for (silent_before, still_to_wait) in [(0, 10), (7, 3), (30, 0)] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        harness.pass(Duration::from_secs(silent_before));
        let contact = &harness.mirror.cx.parts.source_contact;
        contact.note_unanswered_probe(Instant::now());
        harness.written(key, write_state(PartitionState::Stopping), Ok(Ok(2)));

        for _ in 0..still_to_wait {
            assert!(harness.stop(key).copies(), "{silent_before}");
            harness.pass_while_source_says(Duration::from_secs(1), key, Err(EndOffsetsError));
        }
        assert!(harness.is_at_barrier(key), "{silent_before}");
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_asks_a_source_that_is_silent_but_has_not_been_probed() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    harness.mirror.cx.parts.source_contact = Arc::new(Contact::new("m", Side::Source));
    harness.pass(Duration::from_secs(30));
    harness.written(key, write_state(PartitionState::Stopping), Ok(Ok(2)));

    assert!(matches!(harness.stop(key), Stop::CatchUp(last) if last.is_asked()));
    harness.source_ends(key, Ok(50));
    assert_eq!(harness.goal(key), Some(50));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_while_the_process_was_suspended_does_not_end_the_wait_for_the_source() {
    let (mut harness, key) = stopped_at_50();
    harness.pass(Duration::from_secs(1));
    tokio::time::advance(LONG).await;
    harness.source_ends(key, Err(EndOffsetsError));
    assert_eq!(harness.goal(key), Some(50));
}

#[tokio::test(start_paused = true)]
async fn stopping_eventually_gives_up_on_a_source_that_responds_but_sends_no_records() {
    let (mut harness, key) = stopped_at_50();
    harness.pass_while_source_says(LONG, key, Ok(70));
    assert_eq!(harness.goal(key), Some(50));
    harness.pass_while_source_says(2 * LONG, key, Ok(70));
    assert!(harness.is_at_barrier(key));
}

#[tokio::test(start_paused = true)]
async fn a_lost_control_batch_response_does_not_block_stopping_pausing_or_reassignment() {
    use PartitionState as S;
    for (recorded, state) in [
        (S::Stopping, stopping(Stop::Drain)),
        (S::Pausing, State::Resting.draining(After::Pause)),
        (S::Mirroring, State::Resting.draining(After::Leave)),
    ] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let epoch = harness.partition(key).source.epoch();
        harness.partition(key).push_hole(20, epoch);
        harness.begin_fill(key);
        harness.pass_at_once(DRAIN);
        harness.end_read(key, 10);
        harness.record(key, |value| value.state = recorded);
        let partition = harness.partition(key);
        partition.set_state(state.clone());
        partition.machine_mut().end_fill();
        partition.drop_queue();
        assert!(!partition.is_drained());
        harness.filled(key, FillResponse::Lost);
        harness.pass(Duration::from_secs(1));
        match state {
            State::Stopping { .. } => assert!(harness.is_at_barrier(key)),
            State::Draining {
                after: After::Pause,
                ..
            } => {
                assert!(!harness.partition(key).recorded.is_settled(), "PAUSED")
            }
            _ => assert!(harness.mirror.partitions.get(key).is_none(), "given up"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_newly_assigned_partition_stops_without_a_control_record_if_it_has_caught_up() {
    for source_end in [Ok(10), Err(EndOffsetsError)] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        harness.written(key, write_state(PartitionState::Stopping), Ok(Ok(2)));
        harness.source_ends(key, source_end);
        harness.pass_while_source_says(Duration::from_secs(11), key, source_end);
        assert!(harness.is_at_barrier(key), "{source_end:?}");
        harness.end_read(key, 10);
        let has_ended = *harness.stop(key) == Stop::End { end: 10 };
        assert_eq!(has_ended, source_end.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_writes_its_barrier_only_while_the_process_is_in_contact_with_its_group() {
    for failed in [false, true] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        harness.mirror.cx.parts.group.set_contact(false);
        if failed {
            let reason = "refused".to_owned();
            harness.with(key, |partition, cx, effects| {
                partition.fail("refused", reason.into(), Cause::Retriable, cx, effects)
            });
        }
        harness.partition(key).set_state(stopping(Stop::Drain));
        harness.pass(LONG);
        assert_eq!(*harness.stop(key), Stop::Drain);
        harness.mirror.cx.parts.group.set_contact(true);
        harness.pass(Duration::from_secs(1));
        assert!(harness.is_at_barrier(key));
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_writes_no_barrier_to_a_recreated_destination_topic() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    let destination = &harness.mirror.cx.parts.destination;
    let mut topics = destination.leaders().topics.clone();
    topics.get_mut("t").unwrap().topic_id = TopicId([9; 16]);
    destination.learn(&Metadata {
        topics,
        ..Metadata::default()
    });
    harness.partition(key).set_state(stopping(Stop::Drain));
    harness.step(key, PartitionAction::Advance);
    assert_eq!(*harness.stop(key), Stop::End { end: 10 });
}

#[tokio::test(start_paused = true)]
async fn a_rejected_state_write_is_retried_while_a_partition_is_stopping() {
    use PartitionState as S;
    let end = stopping(Stop::End { end: 11 });
    for (state, wanted, found) in [
        (State::aligning().copying(), S::Stopping, S::Mirroring),
        (end, S::Stopped, S::Stopping),
    ] {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        harness.on(
            key,
            Event::Desired(Desired {
                state: DesiredState::Stopped,
                ..Desired::default()
            }),
        );
        harness.partition(key).set_state(state.clone());
        let refusal = Refusal::StateEpoch {
            expected: 3,
            current: 4,
        };
        harness.written(key, write_state(wanted), Ok(Err(refusal)));
        let recorded = PartitionValue {
            state: found,
            state_epoch: 4,
            ..harness.partition(key).recorded.value().clone()
        };
        harness.handle(Response::StateRead(key, Ok(Some(recorded))));
        assert_eq!(*harness.partition(key).state(), state);
        assert!(!harness.partition(key).recorded.is_settled(), "{wanted}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_another_process_began_to_stop_still_copies_the_last_records() {
    use PartitionState as S;
    for (before, copies) in [
        (S::Mirroring, true),
        (S::EpochFencing, true),
        (S::LogTruncation, false),
        (S::Paused, false),
        (S::Failed, false),
    ] {
        let mut harness = Harness::new();
        let key = harness.own(before, S::Stopping);
        harness.step(key, PartitionAction::Reconcile);
        assert_eq!(harness.is_at_barrier(key), !copies, "{before}");
        if copies {
            harness.align(key, 10);
            harness.source_ends(key, Ok(50));
            assert_eq!(harness.goal(key), Some(50));
            assert!(harness.is_fetching(key));
        }
    }
}
