//! Tests for the readiness rules about consumer groups. Each case changes the facts of a mirror
//! whose group `billing` consumes `orders`, and lists the expected findings as "severity code".
#![cfg(test)]

use truemirror_config::Scope;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::Side;
use truemirror_domain::side::Side::{Destination, Source};
use truemirror_domain::state_topic::differences::DifferenceKind as Kind;
use truemirror_domain::state_topic::group_records::{GroupValue, OwnCommits, group_offsets_key};
use truemirror_domain::state_topic::late_start::LateStart;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::{StateKey, StateValue};
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::GroupState;
use truemirror_kafka::consumer_groups::readers::Member;

use super::scene::{Case, IDS, Scene, assert_cases, reading, record, status, timed_out};
use crate::rules::consumers::late_groups::late_group_findings;
use crate::rules::last_look::last_look;
use crate::rules::unchecked::Unchecked;

fn record_offsets(scene: &mut Scene, own: OwnCommits) {
    let key = StateKey::Group {
        mirror: "m".into(),
        key: group_offsets_key(&"orders".into(), &"billing".into()),
    };
    scene
        .records
        .push(record(key, StateValue::Group(GroupValue::Commits(own))));
}

fn add_member(scene: &mut Scene, side: Side, client_id: &str) {
    scene.consume(side);
    let active = scene.billing[side].as_mut().unwrap().active.as_mut();
    active.unwrap().members.push(Member {
        client_id: client_id.to_owned(),
        host: "host".to_owned(),
        is_static: true,
    });
}

fn consume_control_records(scene: &mut Scene, client_id: &str) {
    scene.partition.control_records.end_offset = 30;
    add_member(scene, Source, client_id);
}

/// The group runs on the source. The destination became the standby when its log ended at `end`.
fn leave_static_member(scene: &mut Scene, end: i64) {
    scene.partition.adopted_end = end;
    scene.consume(Source);
    add_member(scene, Destination, "app");
}

#[test]
fn a_group_is_ready_only_if_it_would_resume_at_its_committed_offset() {
    let cases: &[Case] = &[
        ("equal offsets", |_| {}, &[]),
        (
            "a short delay",
            |scene| scene.commit(Source, "orders", 50),
            &[],
        ),
        (
            "a lasting delay",
            |scene| {
                scene.commit(Source, "orders", 50);
                scene.note_lasting(Kind::OffsetBehind, Some("orders"), Some("billing"));
            },
            &["task offsets-differ"],
        ),
        (
            "before the first sync",
            |scene| scene.billing.destination = Ok(GroupState::default()),
            &["wait offsets-differ"],
        ),
        (
            "a test commit",
            |scene| scene.commit(Destination, "orders", 100),
            &["obstacle offsets-differ"],
        ),
        (
            "a reset that the sync will follow",
            |scene| {
                scene.commit(Source, "orders", 10);
                record_offsets(
                    scene,
                    OwnCommits {
                        offsets: [(0, 40)].into(),
                        ..OwnCommits::default()
                    },
                );
            },
            &[],
        ),
        (
            "all members have moved",
            |scene| {
                scene.commit(Destination, "orders", 100);
                scene.consume(Destination);
            },
            &[],
        ),
        (
            "members on both clusters",
            |scene| {
                scene.consume(Source);
                scene.consume(Destination);
            },
            &["task group-on-both-clusters"],
        ),
        (
            "a repair has deleted the offsets",
            |scene| {
                record_offsets(
                    scene,
                    OwnCommits {
                        limits: [(0, 40)].into(),
                        ..OwnCommits::default()
                    },
                )
            },
            &["wait offsets-pending"],
        ),
        (
            "hidden groups",
            |scene| scene.details.hidden_groups = Seen::Is(vec![Scope::All]),
            &["obstacle groups-hidden"],
        ),
        (
            "an unanswered probe",
            |scene| scene.details.hidden_groups = timed_out().into(),
            &["wait not-checked"],
        ),
        (
            "an unread group",
            |scene| scene.billing.destination = timed_out(),
            &["wait not-checked"],
        ),
        (
            "a denied group",
            |scene| scene.billing.source = Err(Unread::Blocked("denied".to_owned())),
            &["obstacle not-checked"],
        ),
        (
            "another group is unread",
            |scene| {
                scene.details.groups.source.listed = reading("other".into(), timed_out());
                scene.commit(Destination, "orders", 100);
            },
            &["obstacle offsets-differ", "wait not-checked"],
        ),
        (
            "the sync is off",
            |scene| scene.setup.mirror.groups.sync = false,
            &["note not-configured"],
        ),
        (
            "a second input",
            |scene| {
                scene.add_topic(Source, "refunds", 1);
                scene.commit(Source, "refunds", 5);
            },
            &["task input-not-mirrored"],
        ),
        (
            "the state of a Kafka Streams application",
            |scene| _ = scene.add_topic(Source, "billing-counts-changelog", 1),
            &["obstacle input-not-mirrored"],
        ),
        (
            "the state of another application",
            |scene| _ = scene.add_topic(Source, "billings-counts-changelog", 1),
            &[],
        ),
        (
            "control records",
            |scene| consume_control_records(scene, "rdkafka"),
            &["note control-records"],
        ),
        (
            "control records for kafka-go",
            |scene| consume_control_records(scene, "app@host (github.com/segmentio/kafka-go)"),
            &["task control-records", "note control-records"],
        ),
        (
            "control records that have expired",
            |scene| {
                consume_control_records(scene, "kafka-python-2.0.2");
                for side in [Source, Destination] {
                    scene.set_log(side, Ok(30..=100));
                }
            },
            &[],
        ),
        (
            "static members that have moved away",
            |scene| leave_static_member(scene, 40),
            &[],
        ),
        (
            "static members that consume the copy",
            |scene| leave_static_member(scene, 39),
            &["task group-on-both-clusters"],
        ),
        (
            "an excluded input",
            |scene| {
                scene.add_topic(Source, "audit", 1);
                scene.commit(Source, "audit", 5);
            },
            &["note input-not-mirrored"],
        ),
        (
            "a configured late start",
            |scene| {
                scene.set_log(Destination, Ok(60..=100));
                scene.note(Note::LateStart(LateStart {
                    first_offsets: [(0, 60)].into(),
                    original: IDS.source.into(),
                    copy: IDS.destination.into(),
                }));
            },
            &["task late-start"],
        ),
        (
            "offsets ahead of their output",
            |scene| scene.note(Note::CommitsAhead),
            &["wait commits-ahead"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}

#[test]
fn the_final_check_blocks_a_switch_if_a_group_would_skip_or_cannot_be_read() {
    let cases: &[Case] = &[
        ("equal offsets", |_| {}, &[]),
        (
            "a test commit",
            |scene| scene.commit(Destination, "orders", 41),
            &["obstacle offsets-differ"],
        ),
        (
            "deleted unread records",
            |scene| scene.set_log(Destination, Ok(41..=100)),
            &["obstacle standby-starts-late"],
        ),
        (
            "deleted consumed records",
            |scene| scene.set_log(Destination, Ok(40..=100)),
            &[],
        ),
        (
            "an unread log",
            |scene| scene.set_log(Source, timed_out()),
            &["wait not-checked"],
        ),
        (
            "a missing coordinator",
            |scene| scene.details.groups.source.coverage = timed_out(),
            &["wait not-checked"],
        ),
        (
            "an unreachable source",
            Scene::lose_source,
            &["wait not-checked"],
        ),
    ];
    assert_cases(Scene::healthy, last_look, cases);
}

/// The topic `orders` has been switched to `west`. The group `billing` stays on `east`, because it
/// also consumes `invoices` there.
fn between_switches() -> Scene {
    let mut scene = Scene::switched();
    scene.active.source.insert("invoices".into());
    scene.commit(Source, "invoices", 5);
    scene
}

#[test]
fn skipped_records_are_reported_for_a_group_that_moves_after_its_topic() {
    let cases: &[Case] = &[
        (
            "progress on the old cluster",
            |scene| scene.commit(Source, "orders", 70),
            &[],
        ),
        (
            "a test commit",
            |scene| scene.commit(Destination, "orders", 70),
            &["obstacle offsets-differ"],
        ),
        (
            "its consumers of the topic have moved",
            |scene| {
                scene.commit(Destination, "orders", 70);
                scene.consume(Destination);
            },
            &[],
        ),
        (
            "retention on the new cluster",
            |scene| scene.set_log(Destination, Ok(50..=100)),
            &["obstacle offsets-differ"],
        ),
        (
            "a commit in new records",
            |scene| {
                scene.commit(Source, "orders", 100);
                scene.commit(Destination, "orders", 120);
            },
            &["note offsets-differ"],
        ),
        (
            "a new partition",
            |scene| {
                scene.add_topic(Destination, "orders", 2);
                scene.details.copies = reading(TopicPartition::new("orders", 1), Ok(0..=5));
            },
            &["task offsets-differ"],
        ),
    ];
    assert_cases(
        between_switches,
        |facts, _| late_group_findings(facts, &mut Unchecked::default()),
        cases,
    );
}

#[test]
fn the_remedy_for_skipped_records_offers_to_rewind_the_group_or_accept_the_skip() {
    let mut scene = Scene::healthy();
    scene.commit(Destination, "orders", 100);

    let remedy = scene.judge(status).remove(0).remedy;
    let reset =
        "kafka-consumer-groups.sh --bootstrap-server b:9092 --reset-offsets --group billing";
    for (cluster, offset) in [("west", 40), ("east", 100)] {
        let step =
            format!("on {cluster}:\n{reset} --topic orders:0 --to-offset {offset} --execute\n");
        assert!(remedy.contains(&step), "{remedy}");
    }
}
