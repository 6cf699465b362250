//! Tests that the readiness rules ask an operator to wait only where waiting helps.
#![cfg(test)]

use truemirror_domain::failover::observation::{Observation, Stall};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::seen::Seen;
use truemirror_domain::side::BySide;
use truemirror_domain::side::Side::{Destination, Source};
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::types::BrokerId;

use super::scene::{
    Case, Scene, assert_cases, orders, process, reading, source_log, status, timed_out,
};

fn stall(scene: &mut Scene, needs_operator: bool) {
    let stall = Stall {
        reason: Reason::without_code("the cause").into(),
        needs_operator,
    };
    let observation = Observation {
        stall: Some(stall),
        ..Observation::default()
    };
    scene.measured.observations.insert(orders(), observation);
}

fn interrupt_initial_sync(scene: &mut Scene, needs_operator: bool) {
    scene.note(Note::FirstEnds([(0, 100)].into()));
    scene.set_log(Destination, Ok(0..=50));
    stall(scene, needs_operator);
}

fn open_transaction(scene: &mut Scene, needs_operator: bool) {
    let mut log = source_log(0, 150);
    log.last_stable = 100;
    scene.details.originals = reading(orders(), Ok(log));
    stall(scene, needs_operator);
}

/// Both clusters need three replicas of this topic.
fn need_replicas(scene: &mut Scene, topic: &str) {
    let config = (format!("{topic}.replication.factor").into(), "3".into());
    scene.details.broker_configs = BySide::from_fn(|_| Seen::Is([config.clone()].into()));
}

#[test]
fn a_cause_that_needs_an_operator_is_reported_as_such() {
    let cases: &[Case] = &[
        (
            "a slow broker",
            |scene| interrupt_initial_sync(scene, false),
            &["wait first-copy"],
        ),
        (
            "a damaged batch",
            |scene| interrupt_initial_sync(scene, true),
            &["obstacle first-copy"],
        ),
        (
            "a long transaction",
            |scene| open_transaction(scene, false),
            &[],
        ),
        (
            "a hanging transaction",
            |scene| open_transaction(scene, true),
            &["obstacle log-differs"],
        ),
        (
            "an unwritable state topic",
            |scene| scene.measured.state_error = Some("the cause".to_owned()),
            &["obstacle no-coordinator"],
        ),
        (
            "a hidden offsets topic",
            |scene| need_replicas(scene, "offsets.topic"),
            &[],
        ),
        (
            "no offsets topic",
            |scene| {
                need_replicas(scene, "offsets.topic");
                scene.clusters.destination.members = timed_out().into();
            },
            &["obstacle no-coordinator", "note not-checked"],
        ),
        (
            "no transaction topic",
            |scene| need_replicas(scene, "transaction.state.log"),
            &["obstacle no-coordinator"],
        ),
        (
            "no transaction topic on either cluster",
            |scene| {
                need_replicas(scene, "transaction.state.log");
                scene.add_topic(Source, "__consumer_offsets", 1).is_internal = true;
            },
            &["note no-coordinator"],
        ),
        (
            "different files",
            |scene| {
                let mut other = process("b", "0.7.0");
                other.identity.config_fingerprint = 1;
                scene.clusters.destination.members = Seen::Is(vec![process("a", "0.7.0"), other]);
            },
            &["task config-differs"],
        ),
        (
            "an unknown broker",
            |scene| {
                let mut member = process("a", "0.7.0");
                member.identity.broker_id = Some(BrokerId(7));
                scene.clusters.destination.members = Seen::Is(vec![member]);
            },
            &["task config-differs"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}

#[test]
fn the_finding_about_a_stalled_partition_has_its_cause() {
    let mut scene = Scene::healthy();
    interrupt_initial_sync(&mut scene, true);

    let text = scene.judge(status).remove(0).text;
    assert!(
        text.ends_with("orders-0 makes no progress: the cause"),
        "{text}"
    );
}

#[test]
fn a_partition_that_cannot_catch_up_is_reported_with_its_cause() {
    fn slow_down(scene: &mut Scene, code: Code) {
        stall(scene, false);
        let observed = scene.measured.observations.get_mut(&orders()).unwrap();
        observed.stall.as_mut().unwrap().reason = Reason::new(code, "the cause").into();
    }

    let cases: &[Case] = &[
        (
            "small transactions",
            |scene| slow_down(scene, Code::SlowTransactions),
            &["task slow-transactions"],
        ),
        (
            "a subscribed group",
            |scene| slow_down(scene, Code::GroupOnStandby),
            &["obstacle group-on-standby"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}
