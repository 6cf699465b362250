//! Tests takeovers: when a partition requests one, what it may do meanwhile, and how it resumes.

#![cfg(test)]

use truemirror_domain::fill::Method;
use truemirror_domain::partition::{Stop, write_state};
use truemirror_takeover::{Takeover, TakeoverError};

use super::*;
use crate::example::CONFIG;
use crate::response::TakeoverOutcome;

const TAKEOVER: &str = r#"
[destination.takeover]
controllers = ["127.0.0.1:9093"]
broker_id = 900
bind = "127.0.0.1:9095"
"#;

/// The source's log starts here.
const START: i64 = 300_000_000_000;

impl Harness {
    /// Creates a harness with takeovers enabled. No test awaits anything, so the task of a takeover
    /// never runs.
    fn with_takeover() -> Self {
        let mut harness = Self::new();
        let config = Config::parse("test", &format!("{CONFIG}{TAKEOVER}"), None).unwrap();
        let table = &config.destination;
        let parts = &mut harness.mirror.cx.parts;
        parts.config.fill.method = Method::Takeover;
        parts.takeover = Some(Takeover::new(
            parts.destination.clone(),
            table.takeover.as_ref().unwrap(),
            &table.connection,
        ));
        harness
    }

    /// Sets up a partition at offset 10 that finds a hole up to `end_offset`.
    fn before_hole(&mut self, end_offset: i64) -> PartitionKey {
        let key = self.mirroring(10);
        self.partition(key).push_hole(end_offset, LeaderEpoch(1));
        self.fill(key);
        key
    }

    fn end_takeover(&mut self, result: Result<(), TakeoverError>) {
        assert!(self.mirror.takeovers.leads());
        let outcome = (TopicPartition::new("t", 0), TakeoverOutcome::of(result));
        self.handle(Response::TakeoverEnded([outcome].into()));
    }

    fn reason(&self, key: PartitionKey) -> String {
        self.status(key).reason.unwrap_or_default().to_string()
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_is_led_as_a_broker_only_to_skip_offsets_that_would_be_slow_to_fill() {
    for (end_offset, is_led) in [(1_000, false), (60_000_000, true)] {
        let mut harness = Harness::with_takeover();
        let key = harness.before_hole(end_offset);
        let partition = harness.partition(key);
        assert_eq!(partition.takeover().is_led(), is_led);
        assert_eq!(partition.machine().is_filling(), !is_led);
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_is_idle_while_truemirror_leads_it_and_compares_its_log_afterwards() {
    let mut harness = Harness::with_takeover();
    let key = harness.before_hole(60_000_000);
    assert_eq!(
        harness.reason(key),
        "waiting to join the cluster as broker 900"
    );
    harness.pass(TICK);
    let reason = harness.reason(key);
    assert!(
        reason.starts_with("leading the partition as broker 900, 10 to 59999999"),
        "{reason}"
    );
    harness.lead(Side::Destination, 900, 2);
    harness.mirror.follow_destination_leaders();
    harness.pass(TICK);
    let partition = harness.partition(key);
    assert!(partition.machine().is_idle() && partition.queue.is_empty());
    assert!(!partition.is_drained());

    harness.lead(Side::Destination, 1, 3);
    harness.mirror.follow_destination_leaders();
    harness.end_takeover(Ok(()));
    assert_eq!(harness.partition(key).machine().cursor(), None);
    harness.align(key, 60_000_000);
    let partition = harness.partition(key);
    assert!(partition.is_copied() && !partition.takeover().is_led());
    assert!(!partition.queue.take_continues_copy());
}

#[tokio::test(start_paused = true)]
async fn pausing_waits_for_a_partition_to_be_handed_back_only_if_truemirror_already_leads_it() {
    for has_begun in [false, true] {
        let mut harness = Harness::with_takeover();
        let key = harness.before_hole(60_000_000);
        if has_begun {
            harness.pass(TICK);
        }
        harness.written(key, write_state(PartitionState::Pausing), Ok(Ok(2)));
        assert_eq!(harness.partition(key).is_drained(), !has_begun);
        if has_begun {
            assert!(harness.reason(key).contains("to hand the partition back"));
            harness.end_takeover(Err(TakeoverError::Refused("withdrawn".to_owned())));
            let partition = harness.partition(key);
            assert!(partition.is_drained() && partition.takeover().may_lead());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_a_partition_reads_its_log_only_after_truemirror_has_handed_leadership_back() {
    let mut harness = Harness::with_takeover();
    let key = harness.before_hole(60_000_000);
    harness.pass(TICK);
    harness.written(key, write_state(PartitionState::Stopping), Ok(Ok(2)));
    harness.pass(TICK);
    let partition = harness.partition(key);
    assert!(partition.machine().is_idle() && !partition.is_drained());
    harness.end_takeover(Ok(()));
    let partition = harness.partition(key);
    assert!(!partition.machine().is_idle());
    assert!(partition.state().stop().is_some_and(Stop::copies));
}

#[tokio::test(start_paused = true)]
async fn control_records_fill_empty_offsets_if_joining_as_a_broker_is_rejected() {
    let mut harness = Harness::with_takeover();
    let key = harness.before_hole(60_000_000);
    harness.pass(TICK);
    harness.end_takeover(Err(TakeoverError::Refused("no rights".to_owned())));
    harness.align(key, 10);
    harness.partition(key).push_hole(60_000_000, LeaderEpoch(1));
    harness.fill(key);
    assert!(harness.partition(key).machine().is_filling());
    let reason = harness.reason(key);
    assert!(reason.contains("no rights; filling"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_log_start_above_prefix_limit_is_only_ever_reached_by_joining_as_a_broker() {
    let mut harness = Harness::with_takeover();
    let key = harness.own(PartitionState::Unknown, PartitionState::LogTruncation);
    harness.step(key, PartitionAction::Reconcile);
    let find_lead_in = |harness: &mut Harness| {
        harness.align(key, 0);
        harness.on(key, Event::Compared { unread: true });
        harness.partition(key).logs.compared(START, 0);
        harness.step(key, PartitionAction::Begin);
        assert!(harness.with(key, crate::takeovers::delays_appends));
    };
    find_lead_in(&mut harness);
    let job = harness.partition(key).takeover().waiting().unwrap();
    assert_eq!(
        (job.end, job.goal, job.records.is_some()),
        (0, START, false)
    );

    harness.pass(TICK);
    harness.end_takeover(Err(TakeoverError::Refused("no rights".to_owned())));
    find_lead_in(&mut harness);
    let partition = harness.partition(key);
    assert!(!partition.takeover().is_led() && partition.state().failure().is_none());
    assert!(harness.reason(key).contains("no rights"));
}
