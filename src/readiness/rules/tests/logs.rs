//! Tests for the readiness rules about the topics, logs and clusters of a running mirror. Each case
//! changes the facts of a healthy mirror, and lists the expected findings as "severity code".
#![cfg(test)]

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::assign::offers::{Offer, Paths, Target};
use truemirror_domain::failover::observation::Observation;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::Side::{Destination, Source};
use truemirror_domain::state_topic::differences::DifferenceKind as Kind;
use truemirror_domain::state_topic::early_rescue::{EarlyRescue, Fate};
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_domain::status::JobName;
use truemirror_domain::types::BrokerId;
use truemirror_inventory::logs::SourceOffsets;
use truemirror_kafka::membership::described::DescribedMember;

use super::scene::{
    Case, IDS, Scene, assert_cases, orders, process, reading, source_log, status, timed_out,
};
use crate::facts::details::RescuedRecords;
use crate::rules::mirror::inspect;

fn in_initial_sync() -> Scene {
    let mut scene = Scene::healthy();
    scene.note(Note::FirstEnds([(0, 100)].into()));
    scene.set_log(Source, Ok(0..=150));
    scene.set_log(Destination, Ok(0..=40));
    scene
}

fn with_longer_copy() -> Scene {
    let mut scene = Scene::healthy();
    scene.set_log(Destination, Ok(0..=101));
    scene.details.foreign_writes = reading(orders(), Ok(true));
    scene
}

#[test]
fn the_initial_sync_completes_at_the_sources_initial_or_current_end_offset() {
    let cases: &[Case] = &[
        ("under way", |_| {}, &["wait first-copy"]),
        (
            "an unread source",
            |scene| scene.set_log(Source, timed_out()),
            &["wait first-copy"],
        ),
        (
            "only a lag is left",
            |scene| scene.set_log(Destination, Ok(0..=100)),
            &[],
        ),
        (
            "the source has lost its tail",
            |scene| scene.set_log(Source, Ok(0..=40)),
            &[],
        ),
        (
            "an unread copy",
            |scene| scene.set_log(Destination, timed_out()),
            &["wait not-checked", "wait not-checked"],
        ),
    ];
    assert_cases(in_initial_sync, status, cases);
}

#[test]
fn a_write_to_the_standby_is_reported_only_for_a_client_record_in_a_mirroring_partition() {
    let cases: &[Case] = &[
        ("a record of a client", |_| {}, &["obstacle foreign-writer"]),
        (
            "a mirrored record",
            |scene| scene.details.foreign_writes = reading(orders(), Ok(false)),
            &[],
        ),
        (
            "an unread record",
            |scene| scene.details.foreign_writes = reading(orders(), timed_out()),
            &["wait not-checked"],
        ),
        (
            "the control record of a stop",
            |scene| scene.partition.adopted_end = 101,
            &[],
        ),
        (
            "a FAILED partition",
            |scene| scene.partition.state = PartitionState::Failed,
            &["obstacle partition-failed"],
        ),
    ];
    assert_cases(with_longer_copy, status, cases);
}

#[test]
fn conditions_that_would_prevent_a_switch_make_the_mirror_not_ready() {
    let cases: &[Case] = &[
        (
            "a short lag",
            |scene| scene.set_log(Source, Ok(0..=150)),
            &[],
        ),
        (
            "a lasting lag",
            |scene| {
                scene.set_log(Source, Ok(0..=150));
                scene.note_lasting(Kind::LogBehind, Some("orders"), None);
            },
            &["wait log-differs"],
        ),
        (
            "a backlog after a restart",
            |scene| {
                scene.set_log(Source, Ok(0..=150));
                scene
                    .measured
                    .observations
                    .insert(orders(), Observation::default());
            },
            &["wait log-differs"],
        ),
        (
            "a lag that is over",
            |scene| scene.note_lasting(Kind::LogBehind, Some("orders"), None),
            &[],
        ),
        (
            "a hanging transaction",
            |scene| {
                scene.details.originals = reading(
                    orders(),
                    Ok(SourceOffsets {
                        last_stable: 100,
                        ..source_log(0, 150)
                    }),
                );
                scene.note_lasting(Kind::OpenTransaction, Some("orders"), None);
            },
            &["obstacle log-differs"],
        ),
        (
            "unreplicated records",
            |scene| {
                scene.details.originals = reading(
                    orders(),
                    Ok(SourceOffsets {
                        log_end: 150,
                        ..source_log(0, 100)
                    }),
                );
                scene.note_lasting(Kind::Unreplicated, Some("orders"), None);
            },
            &["obstacle unreplicated"],
        ),
        (
            "an election",
            |scene| {
                scene.listed_partition(Source).leader = None;
                scene.set_log(Source, timed_out());
            },
            &["wait no-leader"],
        ),
        (
            "an unread log",
            |scene| scene.set_log(Source, timed_out()),
            &["wait not-checked"],
        ),
        (
            "a topic that cannot be prepared",
            |scene| {
                scene.partition = PartitionValue::default();
                scene.note_lasting(Kind::TopicFailed, None, Some("orders"));
            },
            &["obstacle partition-failed"],
        ),
        (
            "rejected final configs",
            |scene| scene.note_lasting(Kind::FinalConfigs, Some("orders"), None),
            &["obstacle configs-rejected"],
        ),
        (
            "more partitions on the standby",
            |scene| {
                scene.add_topic(Destination, "orders", 2);
            },
            &["obstacle too-many-partitions"],
        ),
        (
            "a topic that has ended",
            |scene| scene.note(Note::Ended),
            &["obstacle topic-ended"],
        ),
        (
            "another source",
            |scene| scene.mirror.source_cluster_id = "north".into(),
            &["obstacle other-source-cluster"],
        ),
        (
            "another prefix",
            |scene| {
                scene.topics(Source).clear();
                scene.add_topic(Source, "east.orders", 1).topic_id = IDS.source;
            },
            &["obstacle prefix-changed"],
        ),
        (
            "a running switch",
            |scene| scene.mirror.switch = Some(Arc::default()),
            &["wait switch-runs"],
        ),
        (
            "an older process",
            |scene| scene.clusters.destination.members = Seen::Is(vec![process("a", "0.6.0")]),
            &["obstacle older-version"],
        ),
        (
            "an older process of another deployment on the source",
            |scene| scene.clusters.source.members = Seen::Is(vec![process("a", "0.6.0")]),
            &[],
        ),
        (
            "a process without a path",
            |scene| {
                let mut offer = Offer::new("states", 1, ["m"].into_iter());
                offer.paths = Paths {
                    broken: [Target::Source("m".into())].into_iter().collect(),
                    ..Paths::default()
                };
                scene.clusters.destination.members = Seen::Is(vec![DescribedMember {
                    offer: Some(offer),
                    ..process("a", "0.7.0")
                }]);
            },
            &["wait path-broken"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}

#[test]
fn minor_problems_are_reported_but_do_not_block_a_switch() {
    let cases: &[Case] = &[
        (
            "a failed quota sync",
            |scene| scene.note_lasting(Kind::JobFailed, None, Some(JobName::Quotas.name())),
            &["task sync-failed"],
        ),
        (
            "a reverted config",
            |scene| scene.note_lasting(Kind::Config, Some("orders"), Some("segment.ms")),
            &["task settings-differ"],
        ),
        (
            "deleted consumed records",
            |scene| scene.set_log(Destination, Ok(30..=100)),
            &["task standby-starts-late"],
        ),
        (
            "deleted expired records",
            |scene| {
                scene.set_log(Destination, Ok(30..=100));
                scene.details.expired_starts = reading(orders(), Ok(true));
            },
            &[],
        ),
        (
            "fewer replicas",
            |scene| scene.listed_partition(Source).replicas.push(BrokerId(2)),
            &["note less-durable"],
        ),
        (
            "a misspelled topic",
            |scene| {
                scene
                    .setup
                    .mirror
                    .topics
                    .filter
                    .include
                    .push("odrers")
                    .unwrap()
            },
            &["note topic-absent"],
        ),
        (
            "a gap",
            |scene| scene.partition.data_loss.gap = Some((5, 9)),
            &["task records-missing"],
        ),
        (
            "missed tombstones",
            |scene| scene.partition.data_loss.uncertain_from = Some(5),
            &["obstacle missed-deletions"],
        ),
        (
            "expired records",
            |scene| scene.note(Note::Expired([(0, 5..9)].into())),
            &["task records-expired"],
        ),
        (
            "a removed fence",
            |scene| scene.note(Note::FenceRemoved),
            &["task fence-removed"],
        ),
        (
            "unlisted processes",
            |scene| scene.clusters.destination.members = timed_out().into(),
            &["note not-checked"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}

const RESCUE: &str = "orders.diverged.20270115T080401Z";

fn with_rescue_topic() -> Scene {
    let mut scene = Scene::healthy();
    scene.add_topic(Destination, RESCUE, 1);
    scene
}

fn set_replay(scene: &mut Scene, replay: Result<bool, Unread>) {
    let content = replay.map(|is_replayed| RescuedRecords {
        count: 5,
        is_replayed,
    });
    scene.details.rescue_topics.destination = reading(RESCUE.into(), content);
}

#[test]
fn records_saved_by_a_repair_need_action_until_they_are_sent_to_the_active_cluster() {
    let cases: &[Case] = &[
        (
            "not replayed",
            |scene| set_replay(scene, Ok(false)),
            &["task rescue-topic"],
        ),
        ("replayed", |scene| set_replay(scene, Ok(true)), &[]),
        (
            "unread",
            |scene| set_replay(scene, timed_out()),
            &["task not-checked"],
        ),
        (
            "an early rescue at its limit",
            |scene| {
                scene.partition.state = PartitionState::Failed;
                scene.partition.reason =
                    Some(Reason::new(Code::RepairGivenUp, "no approval").into());
                scene.note_about(
                    RESCUE,
                    Note::EarlyRescue(EarlyRescue {
                        topic: "orders".into(),
                        topic_id: IDS.destination,
                        partitions: 1,
                        saved: BTreeMap::new(),
                        bytes: 1,
                        blocker: Some("too large".into()),
                        fate: Fate::Undecided,
                    }),
                );
            },
            &["obstacle partition-failed", "task rescue-incomplete"],
        ),
    ];
    assert_cases(with_rescue_topic, status, cases);
}

#[test]
fn the_mirrored_offset_count_is_unknown_if_a_log_cannot_be_read() {
    for (log, expected) in [(Ok(0..=100), Some(100)), (timed_out(), None)] {
        let mut scene = Scene::healthy();
        scene.set_log(Destination, log);
        assert_eq!(scene.judge(inspect).verdict.copied, expected);
    }
}
