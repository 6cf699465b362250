//! Tests of `Shard` and `Draft`. Requests must produce the right records, and rereading the log
//! must reproduce the same state.

#![cfg(test)]

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::access::acls::example_rule as rule;
use crate::reasons::Reason;
use crate::state_topic::notes::{Note, NoteKind};
use crate::state_topic::state::DesiredState;
use crate::state_topic::state::PartitionState::{
    Failed, LogTruncation, Mirroring, Paused, Pausing, Stopped, Stopping, Unknown, {self},
};
use crate::state_topic::values::{CoordinatorValue, DataLoss, Divergence};
use crate::types::{LeaderEpoch, TopicId, TopicPartition};

fn key(index: i32) -> MirrorPartition {
    MirrorPartition {
        mirror: "m".into(),
        partition: TopicPartition::new("t", index),
    }
}

fn to(state: PartitionState) -> PartitionWrite {
    PartitionWrite {
        state: Some(state),
        ..PartitionWrite::default()
    }
}

/// Applies a draft's records as if they had been appended at the end of a log.
fn commit(shard: &mut Shard, log: &mut Vec<StateRecord>, records: Vec<StateRecord>) {
    for record in records {
        shard.apply(i64::try_from(log.len()).unwrap(), record.clone());
        log.push(record);
    }
}

#[test]
fn a_later_partition_state_write_replaces_an_unsent_one_but_keeps_its_data_loss_report() {
    let gap = |from| DataLoss::default().with_gap(from, 100);
    let with_loss = |write: PartitionWrite, from| PartitionWrite {
        data_loss: Some(gap(from)),
        ..write
    };
    let nothing = PartitionWrite::default;
    let paused = || to(Paused);
    let failed = || to(Failed);
    for (later, earlier, wanted) in [
        (nothing(), paused(), paused()),
        (failed(), paused(), failed()),
        (failed(), with_loss(paused(), 1), with_loss(failed(), 1)),
        (
            with_loss(failed(), 2),
            with_loss(paused(), 1),
            with_loss(failed(), 2),
        ),
        (with_loss(nothing(), 2), paused(), with_loss(paused(), 2)),
    ] {
        assert_eq!(later.in_place_of(earlier), wanted);
    }
}

#[test]
fn retry_attempts_are_counted_and_reset_as_kip_1279_specifies() {
    let mut shard = Shard::default();
    let mut log = Vec::new();
    // (write, state, previous state, attempt)
    let table = [
        (to(LogTruncation), LogTruncation, Unknown, 0),
        (to(Failed), Failed, LogTruncation, 1),
        (to(Failed), Failed, LogTruncation, 2),
        (to(LogTruncation), LogTruncation, Failed, 2),
        (to(Failed), Failed, LogTruncation, 3),
        (to(Mirroring), Mirroring, Failed, 3),
        (
            PartitionWrite {
                retry_attempt: Some(0),
                ..to(Mirroring)
            },
            Mirroring,
            Failed,
            0,
        ),
        (
            PartitionWrite {
                retry_attempt: Some(-1),
                ..to(Failed)
            },
            Failed,
            Mirroring,
            -1,
        ),
        (to(Failed), Failed, Mirroring, -1),
        (to(Stopping), Stopping, Failed, -1),
        (to(Stopped), Stopped, Stopping, 0),
        (to(LogTruncation), LogTruncation, Stopped, 0),
        (to(Mirroring), Mirroring, LogTruncation, 0),
        (to(Pausing), Pausing, Mirroring, 0),
        (to(Paused), Paused, Pausing, 0),
    ];
    for (step, (write, state, previous_state, attempt)) in table.into_iter().enumerate() {
        let mut draft = Draft::new(&shard);
        draft.write_partition(&key(0), &write).unwrap();
        let found = draft.partition(&key(0)).unwrap().clone();
        assert_eq!(
            (found.state, found.previous_state, found.retry_attempt),
            (state, previous_state, attempt),
            "step {step}"
        );
        let records = draft.finish();
        commit(&mut shard, &mut log, records);
    }
}

#[test]
fn writing_an_unchanged_partition_state_appends_nothing_to_the_state_topic() {
    let mut shard = Shard::default();
    let mut log = Vec::new();
    let mut draft = Draft::new(&shard);
    draft.write_partition(&key(0), &to(LogTruncation)).unwrap();
    let records = draft.finish();
    commit(&mut shard, &mut log, records);
    let mut draft = Draft::new(&shard);
    assert_eq!(draft.write_partition(&key(0), &to(LogTruncation)), Ok(1));
    assert_eq!(draft.finish(), []);
}

#[test]
fn a_partition_state_write_with_a_stale_version_or_a_forbidden_transition_is_rejected() {
    let shard = Shard::default();
    let mut draft = Draft::new(&shard);
    draft.write_partition(&key(0), &to(LogTruncation)).unwrap();
    let late = PartitionWrite {
        expected_state_epoch: Some(0),
        ..to(Failed)
    };
    assert_eq!(
        draft.write_partition(&key(0), &late),
        Err(Refusal::StateEpoch {
            expected: 0,
            current: 1
        })
    );
    assert_eq!(
        draft.write_partition(&key(0), &to(Paused)),
        Err(Refusal::Transition {
            from: LogTruncation,
            to: Paused
        })
    );
    assert_eq!(draft.finish().len(), 1);
}

#[test]
fn start_pause_resume_and_stop_follow_the_allowed_transitions() {
    use DesiredState as D;
    use TopicChange::{Pause, Resume, Start, Stop};
    let table = [
        (D::Mirroring, Start, Ok(D::Mirroring)),
        (D::Mirroring, Pause, Ok(D::Paused)),
        (D::Mirroring, Resume, Ok(D::Mirroring)),
        (D::Mirroring, Stop, Ok(D::Stopped)),
        (D::Paused, Start, Err(Refusal::NotStopped)),
        (D::Paused, Pause, Ok(D::Paused)),
        (D::Paused, Resume, Ok(D::Mirroring)),
        (D::Paused, Stop, Ok(D::Stopped)),
        (D::Stopped, Start, Ok(D::Mirroring)),
        (D::Stopped, Pause, Err(Refusal::BeingStopped)),
        (D::Stopped, Resume, Err(Refusal::NotPaused)),
        (D::Stopped, Stop, Ok(D::Stopped)),
    ];
    let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
    for (from, change, wanted) in table {
        let mut shard = Shard::default();
        let value = TopicValue {
            desired: from,
            state_epoch: 4,
            ..TopicValue::default()
        };
        let record = StateRecord {
            key: StateKey::Topic {
                mirror: Arc::clone(&mirror),
                topic: Arc::clone(&topic),
            },
            value: Some(StateValue::Topic(value)),
        };
        shard.apply(7, record);
        let mut draft = Draft::new(&shard);
        let response = draft.change_topic(&mirror, &topic, change, Some(8));
        let found = draft.topic(&mirror, &topic).unwrap().desired;
        match wanted {
            Ok(desired) => {
                assert_eq!(response, Ok(desired != from), "{from} {change:?}");
                assert_eq!(found, desired, "{from} {change:?}");
            }
            Err(refusal) => assert_eq!(response, Err(refusal), "{from} {change:?}"),
        }
        let mut draft = Draft::new(&shard);
        let overtaken = draft.change_topic(&mirror, &topic, change, Some(7));
        assert_eq!(overtaken, Err(Refusal::Overtaken));
        let other = draft.change_topic(&mirror, &"other".into(), change, None);
        let unknown = match change {
            Start => Refusal::NotBegun,
            Pause | Resume | Stop => Refusal::UnknownTopic,
        };
        assert_eq!(other, Err(unknown));
    }
}

#[test]
fn a_divergence_is_stored_with_its_error_and_cleared_when_mirroring_starts_over() {
    let divergence = Some(Divergence {
        destination_topic_id: TopicId([1; 16]),
        offset: 7,
    });
    let adopted = PartitionValue {
        state: Mirroring,
        adopted_end: 5,
        ..PartitionValue::default()
    };
    let diverged = PartitionWrite {
        reason: Some(Reason::without_code("differs").into()),
        divergence,
        ..to(Failed)
    };
    let failed = adopted.after(&diverged).unwrap();
    assert_eq!((failed.divergence, failed.adopted_end), (divergence, 5));
    assert_eq!(failed.after(&to(Failed)).unwrap().divergence, divergence);
    let reworded = PartitionWrite {
        divergence: None,
        ..diverged
    };
    assert_eq!(failed.after(&reworded).unwrap().divergence, None);
    let anew = failed.after(&to(LogTruncation)).unwrap();
    assert_eq!((anew.divergence, anew.adopted_end), (None, -1));
    for (from, kept) in [(Failed, 5), (Stopped, -1)] {
        let value = PartitionValue {
            state: from,
            ..adopted.clone()
        };
        let anew = value.after(&to(LogTruncation)).unwrap();
        assert_eq!(anew.adopted_end, kept, "{from}");
    }
}

#[test]
fn the_configs_to_restore_are_updated_only_while_the_topic_is_mirroring() {
    let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
    let old = vec![("a".into(), Some("1".into()))];
    let new = vec![("a".into(), None)];
    let shard = Shard::default();
    let mut draft = Draft::new(&shard);
    assert!(!draft.renew_restored(&mirror, &topic, new.clone()));
    assert_eq!(draft.topic(&mirror, &topic), None);
    let held = TopicValue {
        restored_configs: old.clone(),
        ..TopicValue::default()
    };
    draft.remember_topic(&mirror, &topic, held);
    for (restored, state_epoch) in [(&old, 1), (&new, 2), (&new, 2)] {
        assert!(draft.renew_restored(&mirror, &topic, restored.clone()));
        let now = draft.topic(&mirror, &topic).unwrap();
        assert_eq!(
            (&now.restored_configs, now.state_epoch),
            (restored, state_epoch)
        );
    }
    let refuses = |draft: &mut Draft<'_>| {
        let before = draft.topic(&mirror, &topic).cloned();
        assert!(!draft.renew_restored(&mirror, &topic, old.clone()));
        assert_eq!(draft.topic(&mirror, &topic), before.as_ref());
    };
    for change in [TopicChange::Pause, TopicChange::Stop] {
        draft.change_topic(&mirror, &topic, change, None).unwrap();
        refuses(&mut draft);
    }
    // The topic's configs have been restored, and then its mirroring is started again.
    draft.remember_topic(&mirror, &topic, TopicValue::default());
    refuses(&mut draft);
    let change = TopicChange::Start;
    draft.change_topic(&mirror, &topic, change, None).unwrap();
    refuses(&mut draft);
}

#[test]
fn a_topic_whose_state_record_was_removed_is_no_longer_part_of_the_mirror() {
    let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
    let mut shard = Shard::default();
    let mut log = Vec::new();
    let mut draft = Draft::new(&shard);
    draft.forget_topic(&mirror, &topic);
    draft.remember_topic(&mirror, &topic, TopicValue::default());
    let records = draft.finish();
    assert_eq!(records.len(), 1);
    commit(&mut shard, &mut log, records);
    let mut draft = Draft::new(&shard);
    draft.forget_topic(&mirror, &topic);
    let stop = draft.change_topic(&mirror, &topic, TopicChange::Stop, None);
    assert_eq!(stop, Err(Refusal::UnknownTopic));
    let records = draft.finish();
    commit(&mut shard, &mut log, records);
    assert_eq!(shard, Shard::default());
}

#[test]
fn only_a_mirroring_topic_can_be_marked_for_recreation_and_other_updates_keep_the_mark() {
    let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
    let source = TopicId([9; 16]);
    let old = TopicId([1; 16]);
    let new = TopicId([2; 16]);
    let shard = Shard::default();
    let mut draft = Draft::new(&shard);
    assert!(draft.mark_topic(&mirror, &topic, source, old, true));
    assert!(draft.mark_topic(&mirror, &topic, source, old, true));
    assert_eq!(draft.topic(&mirror, &topic).unwrap().state_epoch, 1);
    // Another job applies the config overrides at the same time, and stores the topic id that it
    // has seen.
    let seen = TopicValue {
        source_topic_id: source,
        destination_topic_id: new,
        ..TopicValue::default()
    };
    draft.remember_topic(&mirror, &topic, seen);
    let pause = draft.change_topic(&mirror, &topic, TopicChange::Pause, None);
    assert_eq!(pause, Ok(true));
    let found = draft.topic(&mirror, &topic).unwrap();
    assert_eq!(
        (found.destination_topic_id, found.recreating),
        (old, Some(old))
    );
    assert!(draft.mark_topic(&mirror, &topic, source, old, false));
    assert!(!draft.mark_topic(&mirror, &topic, source, old, true));
    let found = draft.topic(&mirror, &topic).unwrap();
    assert_eq!(
        (found.desired, found.recreating),
        (DesiredState::Paused, None)
    );
}

#[test]
fn a_value_is_rewritten_if_a_stale_record_follows_it_in_the_log() {
    let mut shard = Shard::default();
    let record = |state_epoch| StateRecord {
        key: StateKey::Partition(key(0)),
        value: Some(StateValue::Partition(PartitionValue {
            state: Mirroring,
            state_epoch,
            ..PartitionValue::default()
        })),
    };
    shard.apply(0, record(5));
    assert_eq!(shard.overtaken(), []);
    shard.apply(1, record(4));
    assert_eq!(shard.overtaken(), [record(5)]);
    let records = shard.overtaken();
    let mut log = vec![record(5), record(4)];
    commit(&mut shard, &mut log, records);
    assert_eq!(shard.overtaken(), []);
    assert_eq!(log.last(), Some(&record(5)));
}

#[test]
fn a_lost_state_topic_is_restored_from_memory_unless_a_process_already_writes_the_new_one() {
    let partition = |index, state_epoch| StateRecord {
        key: StateKey::Partition(key(index)),
        value: Some(StateValue::Partition(PartitionValue {
            state: Mirroring,
            state_epoch,
            ..PartitionValue::default()
        })),
    };
    let last = |offset| StateRecord {
        key: StateKey::LastMirrorEpochs(key(0)),
        value: last_mirror(LeaderEpoch(1), offset).map(StateValue::LastMirrorEpochs),
    };
    let coordinator = |sidecar: &str| StateRecord {
        key: StateKey::Coordinator,
        value: Some(StateValue::Coordinator(CoordinatorValue {
            sidecar: sidecar.into(),
            incarnation: "i".into(),
            address: "h:9".into(),
            time_ms: 1,
        })),
    };
    let shard = |records: &[StateRecord]| {
        let mut shard = Shard::default();
        for (offset, record) in (0..).zip(records) {
            shard.apply(offset, record.clone());
        }
        shard
    };
    let lost = [coordinator("a"), partition(0, 5), partition(1, 7), last(9)];
    // (the content of the new log, what is written to it)
    let table = [
        (vec![], vec![last(9), partition(0, 5), partition(1, 7)]),
        (
            vec![partition(0, 6), partition(1, 6)],
            vec![last(9), partition(1, 7)],
        ),
        (vec![partition(0, 5), partition(1, 7), last(3)], vec![]),
        (vec![coordinator("b")], vec![]),
    ];
    for (log, written) in table {
        assert_eq!(shard(&log).restored_from(&shard(&lost)), written, "{log:?}");
    }
}

#[test]
fn a_repair_approval_is_dropped_when_someone_else_recreates_the_destination_topic() {
    let mirror: Arc<str> = "m".into();
    let topic: Arc<str> = "t".into();
    let with_copy = |byte| TopicValue {
        destination_topic_id: TopicId([byte; 16]),
        first_partitions: Some(1),
        ..TopicValue::default()
    };
    let notes = [NoteKind::Repaired, NoteKind::RepairAllowed].map(|note| note.of(&mirror, &topic));
    let shard = Shard::default();
    let mut draft = Draft::new(&shard);
    draft.remember_topic(&mirror, &topic, with_copy(1));
    draft.set_note(&mirror, &topic, Note::Repaired([].into()));
    draft.set_note(&mirror, &topic, Note::RepairAllowed(Default::default()));

    // truemirror recreates the topic itself to repair it. The state records about that repair must
    // stay.
    let source_id = TopicId::default();
    draft.mark_topic(&mirror, &topic, source_id, TopicId([1; 16]), true);
    draft.remember_topic(&mirror, &topic, with_copy(0));
    draft.mark_topic(&mirror, &topic, source_id, TopicId([2; 16]), false);
    draft.remember_topic(&mirror, &topic, with_copy(2));
    assert!(notes.iter().all(|note| draft.note(note).is_some()));

    draft.remember_topic(&mirror, &topic, with_copy(3));
    assert!(notes.iter().all(|note| draft.note(note).is_none()));
}

#[test]
fn deleting_a_mirror_removes_all_of_its_state_records() {
    let mut shard = Shard::default();
    let mut log = Vec::new();
    let (mirror, other): (Arc<str>, Arc<str>) = ("m".into(), "other".into());
    let mut draft = Draft::new(&shard);
    draft.remember_mirror(&mirror, &"id".into(), false, 1);
    draft.remember_mirror(&other, &"id".into(), false, 1);
    draft.remember_topic(&mirror, &"t".into(), TopicValue::default());
    let write = PartitionWrite {
        last_mirror: last_mirror(LeaderEpoch(3), 10),
        ..to(LogTruncation)
    };
    draft.write_partition(&key(0), &write).unwrap();
    draft.own_acls(&mirror, [rule("t")], 1).unwrap();
    let records = draft.finish();
    commit(&mut shard, &mut log, records);
    assert_eq!(shard.states().count(), 6);
    let mut draft = Draft::new(&shard);
    draft.forget_mirror(&mirror);
    let records = draft.finish();
    assert_eq!(records.len(), 5);
    commit(&mut shard, &mut log, records);
    let left: Vec<_> = shard.states().map(|(key, _)| key.clone()).collect();
    assert_eq!(left, [StateKey::Mirror { mirror: other }]);
}

#[test]
fn topics_of_a_deleted_mirror_cannot_be_started() {
    let shard = Shard::default();
    let mirror = "m".into();
    let topic = "t".into();
    let other = "other".into();
    let mut draft = Draft::new(&shard);
    let start =
        |draft: &mut Draft<'_>, topic| draft.change_topic(&mirror, topic, TopicChange::Start, None);
    assert_eq!(start(&mut draft, &topic), Err(Refusal::NotBegun));
    draft.remember_mirror(&mirror, &"id".into(), false, 1);
    assert_eq!(start(&mut draft, &topic), Err(Refusal::UnknownTopic));
    draft.remember_topic(&mirror, &topic, TopicValue::default());
    // The topic's state record is only in the draft, and not in the log yet.
    let mirrored = Err(Refusal::NotEmpty(Arc::clone(&topic)));
    assert_eq!(draft.delete_mirror(&mirror, false), mirrored);
    let stop = draft.change_topic(&mirror, &topic, TopicChange::Stop, None);
    assert_eq!((stop, start(&mut draft, &topic)), (Ok(true), Ok(true)));
    draft
        .change_topic(&mirror, &topic, TopicChange::Stop, None)
        .unwrap();
    draft.delete_mirror(&mirror, false).unwrap();
    for topic in [&topic, &other] {
        assert_eq!(start(&mut draft, topic), Err(Refusal::NotBegun));
    }
    draft.forget_mirror(&mirror);
    assert_eq!(start(&mut draft, &topic), Err(Refusal::NotBegun));
}

#[test]
fn copied_acls_belong_to_the_mirror_that_created_them_until_their_state_records_are_removed() {
    let mut shard = Shard::default();
    let mut log = Vec::new();
    let (mirror, other): (Arc<str>, Arc<str>) = ("m".into(), "other".into());
    let mut draft = Draft::new(&shard);
    let refused = draft.own_acls(&mirror, [rule("a")], 1);
    assert_eq!(refused, Err(Refusal::UnknownMirror));
    for mirror in [&mirror, &other] {
        draft.remember_mirror(mirror, &"id".into(), false, 1);
    }
    draft.own_acls(&mirror, [rule("a"), rule("b")], 1).unwrap();
    draft.own_acls(&other, [rule("b")], 1).unwrap();
    let records = draft.finish();
    commit(&mut shard, &mut log, records);
    let mut draft = Draft::new(&shard);
    assert_eq!(
        draft.copied_acls(&mirror),
        BTreeSet::from([rule("a"), rule("b")])
    );
    draft.forget_acls(&mirror, [rule("b"), rule("never")]);
    draft.delete_mirror(&other, false).unwrap();
    let refused = draft.own_acls(&other, [rule("a")], 1);
    assert_eq!(refused, Err(Refusal::UnknownMirror));
    let records = draft.finish();
    commit(&mut shard, &mut log, records);
    let owned = |mirror| shard.copied_acls(mirror).cloned().collect::<Vec<_>>();
    assert_eq!(
        (owned(&mirror), owned(&other)),
        (vec![rule("a")], vec![rule("b")])
    );
}

#[test]
fn the_first_source_cluster_id_stays_stored_unless_another_is_confirmed() {
    let shard = Shard::default();
    let mirror: Arc<str> = "m".into();
    let mut draft = Draft::new(&shard);
    for (id, confirmed, settings, pinned) in [
        ("", false, 1, ""),
        ("first", false, 1, "first"),
        ("second", false, 1, "first"),
        ("second", true, 1, "second"),
        ("second", true, 1, "second"),
        // Changed settings are recorded, and affect nothing else.
        ("second", false, 2, "second"),
    ] {
        draft.remember_mirror(&mirror, &id.into(), confirmed, settings);
        let value = draft.mirror(&mirror).unwrap();
        assert_eq!(
            (&*value.source_cluster_id, value.fingerprint),
            (pinned, settings)
        );
    }
    assert_eq!(draft.finish().len(), 4);
}

#[derive(Clone, Debug)]
enum Request {
    Write(i32, Option<PartitionState>, Option<i32>, Option<i16>),
    Topic(TopicChange),
    Remember,
    Forget,
}

fn requests() -> impl Strategy<Value = Request> {
    let state = prop::sample::select(PartitionState::ALL.to_vec());
    let change = prop::sample::select(vec![
        TopicChange::Start,
        TopicChange::Stop,
        TopicChange::Pause,
        TopicChange::Resume,
    ]);
    prop_oneof![
        8 => (0..3, prop::option::of(state), prop::option::of(0..6), prop::option::of(-1_i16..3))
            .prop_map(|(index, state, epoch, attempt)| Request::Write(index, state, epoch, attempt)),
        3 => change.prop_map(Request::Topic),
        2 => Just(Request::Remember),
        1 => Just(Request::Forget),
    ]
}

/// Whether the records of a batch reach the log, and whether the writing process learns that they
/// did.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Answered,
    Lost,
    LandedButLost,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// Each batch of requests is appended, lost, or appended without a response. In the last two
    /// cases the writing process reloads the log. Its state always equals a reread of the log, and
    /// every successful request is in the log.
    #[test]
    fn the_state_in_memory_always_equals_a_reread_of_the_log(
        batches in prop::collection::vec(
            (
                prop::collection::vec(requests(), 1..5),
                prop::sample::select(vec![Fate::Answered, Fate::Answered, Fate::Lost, Fate::LandedButLost]),
            ),
            1..20,
        ),
    ) {
        let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
        let mut shard = Shard::default();
        let mut log = Vec::<StateRecord>::new();
        for (batch, fate) in batches {
            let mut draft = Draft::new(&shard);
            let mut successes = Vec::new();
            for request in batch {
                match request {
                    Request::Write(index, state, expected_state_epoch, retry_attempt) => {
                        let write = PartitionWrite { state, expected_state_epoch, retry_attempt, ..PartitionWrite::default() };
                        if let Ok(epoch) = draft.write_partition(&key(index), &write) {
                            successes.push((index, epoch, state));
                        }
                    }
                    Request::Topic(change) => {
                        let _refused = draft.change_topic(&mirror, &topic, change, None);
                    }
                    Request::Remember => draft.remember_topic(&mirror, &topic, TopicValue::default()),
                    Request::Forget => draft.forget_mirror(&mirror),
                }
            }
            let records = draft.finish();
            let replay = |log: &[StateRecord]| {
                let mut shard = Shard::default();
                for (offset, record) in log.iter().enumerate() {
                    shard.apply(i64::try_from(offset).unwrap(), record.clone());
                }
                shard
            };
            match fate {
                Fate::Answered => {
                    commit(&mut shard, &mut log, records);
                    for (index, epoch, state) in successes {
                        let written = log.iter().any(|record| {
                            record.key == StateKey::Partition(key(index))
                                && matches!(&record.value, Some(StateValue::Partition(value))
                                    if value.state_epoch == epoch && state.is_none_or(|state| value.state == state))
                        });
                        prop_assert!(written || epoch == 0 && state.is_none(), "{index} {epoch} {state:?}");
                    }
                }
                Fate::Lost => shard = replay(&log),
                Fate::LandedButLost => {
                    log.extend(records);
                    shard = replay(&log);
                }
            }
            prop_assert_eq!(&shard, &replay(&log));
        }
    }
}

#[test]
fn a_stopped_topic_stays_recorded_after_its_mirror_is_deleted() {
    let mut shard = Shard::default();
    let mut log = Vec::new();
    let (mirror, stopped, mirrored): (Arc<str>, Arc<str>, Arc<str>) =
        ("m".into(), "s".into(), "t".into());
    let id = TopicId([1; 16]);
    let mut draft = Draft::new(&shard);
    draft.remember_mirror(&mirror, &"id".into(), false, 1);
    for (topic, desired) in [
        (&stopped, DesiredState::Stopped),
        (&mirrored, DesiredState::Mirroring),
    ] {
        let value = TopicValue {
            desired,
            destination_topic_id: id,
            ..TopicValue::default()
        };
        draft.put_topic(&mirror, topic, value);
    }
    for _ in 0..2 {
        draft.forget_mirror(&mirror);
        let records = draft.finish();
        commit(&mut shard, &mut log, records);
        draft = Draft::new(&shard);
    }
    let found = shard.stopped_topic(&stopped).unwrap();
    assert_eq!((&found.mirror, found.destination_topic_id), (&mirror, id));
    assert_eq!(shard.stopped_topic(&mirrored), None);
    assert_eq!(shard.states().count(), 1);
}

#[test]
fn the_name_of_the_topic_with_saved_diverged_records_is_kept_until_the_next_repair() {
    let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
    let source = TopicId([9; 16]);
    let old = TopicId([1; 16]);
    let new = TopicId([2; 16]);
    let name = || Some(Arc::from("t.diverged.20261222T101500Z"));
    let shard = Shard::default();
    let mut draft = Draft::new(&shard);
    draft.name_rescue_topic(&mirror, &topic, name());
    assert!(draft.topic(&mirror, &topic).is_none(), "an unknown topic");
    assert!(draft.mark_topic(&mirror, &topic, source, old, true));
    draft.name_rescue_topic(&mirror, &topic, name());
    // A pause interrupts the repair. The name of the rescue topic, to which the repair saves the
    // diverged records, must stay, so that they are not saved twice.
    assert!(draft.mark_topic(&mirror, &topic, source, old, false));
    // Another process continues the repair, and stores the id of the recreated topic.
    assert!(draft.mark_topic(&mirror, &topic, source, old, true));
    assert!(draft.mark_topic(&mirror, &topic, source, new, false));
    draft.remember_topic(&mirror, &topic, TopicValue::default());
    let shown = |draft: &Draft<'_>| draft.topic(&mirror, &topic).unwrap().rescue_topic.clone();
    assert_eq!(shown(&draft), name());
    assert!(draft.mark_topic(&mirror, &topic, source, new, true));
    assert_eq!(shown(&draft), None);
    // A repair by truncation keeps the topic id. The next repair must still get a new rescue topic.
    draft.name_rescue_topic(&mirror, &topic, name());
    draft.close_rescue(&mirror, &topic);
    assert!(draft.mark_topic(&mirror, &topic, source, new, false));
    assert!(draft.mark_topic(&mirror, &topic, source, new, true));
    assert_eq!(shown(&draft), None);
}
