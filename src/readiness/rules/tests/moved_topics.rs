//! Tests for the readiness rules about topics that a switch or failover has moved. Each case
//! changes the facts of a switched topic, and lists the expected findings as "severity code".
#![cfg(test)]

use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::Side::{Destination, Source};
use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_domain::state_topic::failover::{
    Ending, FailoverNote, FailoverResult, StoppedPartition,
};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::size_limit::{RaisedLimit, RaisedRetention};
use truemirror_domain::topics::size_limit::RETENTION_BYTES;

use super::scene::{Case, IDS, Scene, assert_cases, reading, status, timed_out};

fn mismatch(deletes_more: bool) -> Note {
    Note::ConfigMismatches(vec![ConfigMismatch {
        key: "retention.ms".into(),
        intended: "2".into(),
        effective: "1".into(),
        cause: "rejected".into(),
        deletes_more,
    }])
}

fn raise_limit(scene: &mut Scene, in_force: Result<i64, Unread>) {
    let log_ends = LogOffsets::new(IDS.destination, [(0, 100)].into());
    let size = Some(RaisedLimit {
        original: 1,
        raised: 2,
        log_ends,
    });
    scene.note(Note::LimitRaised(RaisedRetention { size, time: None }));
    scene.details.configs.destination = reading(("orders".into(), RETENTION_BYTES), in_force);
}

fn stop_with_unconfirmed_offsets(scene: &mut Scene) {
    let mut stopped = StoppedPartition::at(90, Ending::SourceUnresponsive);
    stopped.unconfirmed = Some(UnconfirmedOffsets {
        first_offset: 90,
        end_offset: 100,
    });
    let result = FailoverResult {
        partitions: [(0, stopped)].into(),
        ..FailoverResult::default()
    };
    scene.note(Note::Stop(FailoverNote {
        result: Some(result),
        ..FailoverNote::default()
    }));
}

#[test]
fn each_remaining_action_after_a_switch_or_failover_gets_a_finding() {
    let cases: &[Case] = &[
        ("nothing", |_| {}, &[]),
        (
            "a running stop",
            |scene| scene.note(Note::Stop(FailoverNote::default())),
            &["task stop-runs"],
        ),
        (
            "unconfirmed offsets",
            stop_with_unconfirmed_offsets,
            &["task shortfall", "task unconfirmed-offsets"],
        ),
        (
            "a failover during the initial sync",
            |scene| scene.note(Note::FirstEnds([(0, 500)].into())),
            &["task incomplete-copy"],
        ),
        (
            "a rejected config",
            |scene| scene.note(mismatch(false)),
            &["task config-not-restored"],
        ),
        (
            "a shorter retention",
            |scene| scene.note(mismatch(true)),
            &["task retention-shortened"],
        ),
        (
            "a raised limit",
            |scene| raise_limit(scene, Ok(2)),
            &["note retention-raised"],
        ),
        (
            "a limit that its owner has changed",
            |scene| raise_limit(scene, Ok(3)),
            &[],
        ),
        (
            "an unread limit",
            |scene| raise_limit(scene, timed_out()),
            &["note not-checked"],
        ),
        (
            "a forgotten consumer beside an unread group",
            |scene| {
                scene.consume(Source);
                scene.details.groups.source.listed = reading("other".into(), timed_out());
            },
            &["task group-left-behind", "task not-checked"],
        ),
        (
            "an unreachable old cluster",
            Scene::lose_source,
            &["note not-checked"],
        ),
        (
            "a running finish",
            |scene| scene.note(Note::Finished(Destination)),
            &["task finish-runs"],
        ),
    ];
    assert_cases(Scene::switched, status, cases);
}
