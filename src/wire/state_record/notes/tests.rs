//! Tests the stored form of notes.
#![cfg(test)]

use std::time::Duration;

use truemirror_domain::access::quotas::QuotaValue;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::beginning::OldEnds;
use truemirror_domain::state_topic::compaction::Compaction;
use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_domain::state_topic::early_rescue::{EarlyRescue, Fate};
use truemirror_domain::state_topic::failover::{
    Ending, FailoverNote, FailoverResult, SourceAtEnd, StoppedPartition,
};
use truemirror_domain::state_topic::failover_point::{FailoverPoint, OldCluster};
use truemirror_domain::state_topic::late_start::{LateStart, Start};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::permit::{Grantor, RepairPermit};
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::selection::SelectionNote;
use truemirror_domain::state_topic::size_limit::{RaisedLimit, RaisedRetention, SuspendedLimit};
use truemirror_domain::state_topic::values::StateRecord;
use truemirror_domain::types::TopicId;

use super::numbers::Numbers;
use super::*;
use crate::state_record;

/// Examples of the notes that are stored as numbers, each with its record type and those
/// numbers.
fn examples() -> Vec<(Note, u8, Numbers)> {
    let ends = Numbers::from([(2, 7)]);
    let [source, destination] =
        [0xa_u128 << 64 | 1, 0xb << 64 | 2].map(|id| TopicId(id.to_be_bytes()));
    let ids = BySide {
        source,
        destination,
    };
    let late_start = LateStart::new(ends.clone(), source, destination);
    let closed = Compaction::closed(ends.clone(), ids);
    let old_ends = OldEnds {
        original: source.into(),
        ends: ends.clone(),
    };
    let ends_and_ids = Numbers::from([(-2, 2), (-1, 1), (2, 7)]);
    let log_offsets = LogOffsets::new(source, ends.clone());
    let permit = |grantor| {
        Note::RepairAllowed(RepairPermit {
            grantor,
            log_ends: log_offsets.clone(),
        })
    };
    let raised = RaisedLimit {
        original: 10,
        raised: 12,
        log_ends: log_offsets.clone(),
    };
    let suspended = SuspendedLimit {
        topic: source.into(),
        original_ms: 60,
    };
    let limits = |size, time| Note::LimitRaised(RaisedRetention { size, time });

    vec![
        (Note::Ended, 30, [].into()),
        (Note::FirstEnds(ends.clone()), 31, ends.clone()),
        (Note::Repaired(ends.clone()), 32, ends),
        (Note::Repaired([].into()), 32, [].into()),
        (permit(Grantor::Operator), 33, [(-1, 1), (2, 7)].into()),
        (
            permit(Grantor::Failover),
            33,
            [(-2, 1), (-1, 1), (2, 7)].into(),
        ),
        (Note::Returned, 38, [].into()),
        (Note::FailoverOffsets([(2, 7)].into()), 84, [(2, 7)].into()),
        (
            Note::ActiveFrom(log_offsets.clone()),
            39,
            [(-1, 1), (2, 7)].into(),
        ),
        (
            Note::Expired([(0, 4..6), (2, 5..7)].into()),
            73,
            [(-3, 7), (-1, 6), (0, 4), (2, 5)].into(),
        ),
        (Note::ExcessBytes(9), 74, [(0, 9)].into()),
        (
            limits(Some(raised.clone()), None),
            75,
            [(-3, 12), (-2, 10), (-1, 1), (2, 7)].into(),
        ),
        (
            limits(None, Some(suspended)),
            75,
            [(-5, 1), (-4, 60)].into(),
        ),
        (
            limits(Some(raised), Some(suspended)),
            75,
            [(-5, 1), (-4, 60), (-3, 12), (-2, 10), (-1, 1), (2, 7)].into(),
        ),
        (failover(OldCluster::Unknown), 87, [(0, 5)].into()),
        (
            failover(OldCluster::Unreachable),
            87,
            [(-2, 1), (0, 5)].into(),
        ),
        (
            failover(OldCluster::Responded(log_offsets.clone())),
            87,
            [(-3, 5), (-2, 2), (-1, 1), (3, 7)].into(),
        ),
        (Note::Replicas(3), 76, [(0, 3)].into()),
        (Note::OtherStateTopic(source.into()), 77, [(0, 1)].into()),
        (Note::FenceRemoved, 34, [].into()),
        (Note::Acknowledged, 35, [].into()),
        (Note::LateStart(late_start), 36, ends_and_ids.clone()),
        (Note::OldEnds(old_ends), 80, [(-1, 1), (2, 7)].into()),
        (Note::Began(Start::Latest), 81, [(0, -1)].into()),
        (Note::Began(Start::Time(5)), 81, [(0, 5)].into()),
        (Note::Chosen, 37, [].into()),
        (Note::Switched, 79, [].into()),
        (Note::Finished(Side::Source), 82, [].into()),
        (Note::Finished(Side::Destination), 82, [(0, 1)].into()),
        (Note::MirrorFinished, 83, [].into()),
        (Note::Revived, 93, [].into()),
        (Note::Resumed, 94, [].into()),
        (Note::TakenBack, 99, [].into()),
        (Note::FirstSeen(5), 100, [(0, 5)].into()),
        (Note::InSwitch(5), 101, [(0, 5)].into()),
        (Note::UnreadEndsAccepted, 89, [].into()),
        (Note::CommitsAhead, 72, [].into()),
        (Note::Quota(QuotaValue(2.0)), 50, [(0, 1 << 62)].into()),
        (Note::Compacted(closed), 60, ends_and_ids),
        (
            Note::Compacted(Compaction::open(ids)),
            60,
            [(-2, 2), (-1, 1)].into(),
        ),
    ]
}

fn failover(old_cluster: OldCluster) -> Note {
    Note::FailoverTime(FailoverPoint {
        time_ms: Some(5),
        old_cluster,
    })
}

/// Notes about stopping a topic: a stop in progress, a result without partitions, and a result
/// with known and unknown numbers.
fn stops() -> [FailoverNote; 3] {
    let counted = StoppedPartition {
        source_end_offset: Some(9),
        decided_end: Some(8),
        least_records: 3,
        most_records: Some(4),
        decided_records: 2,
        open_transactions: 1,
        age: Some(Duration::from_millis(1_500)),
        ..StoppedPartition::at(5, Ending::Halted)
    };
    let result = FailoverResult {
        source: SourceAtEnd::Blocked,
        omits_incomplete_partitions: true,
        refresh_interval: Duration::from_secs(30),
        partitions: [
            (0, counted),
            (2, StoppedPartition::at(7, Ending::Unreported)),
        ]
        .into(),
    };
    [None, Some(FailoverResult::default()), Some(result)].map(|result| FailoverNote {
        source_has_answered: result.is_some(),
        is_abandoned: result.is_none(),
        is_uncopied: result.is_none(),
        result,
    })
}

fn early_rescues() -> [EarlyRescue; 3] {
    [Fate::Undecided, Fate::Removed, Fate::Kept([(2, 6)].into())].map(|fate| EarlyRescue {
        saved: [(2, 5..7)].into(),
        bytes: 300,
        blocker: (fate == Fate::Undecided).then(|| "denied".into()),
        fate,
        ..EarlyRescue::new("t".into(), TopicId([1; 16]), 3)
    })
}

fn stored(numbers: &Numbers) -> Bytes {
    encode_fields(&numbers.to_fields()).unwrap()
}

#[test]
fn the_numbers_stored_for_each_kind_of_state_record_are_stable() {
    for (note, _, numbers) in examples() {
        assert_eq!(
            note.encode::<RecordValue>().unwrap(),
            stored(&numbers),
            "{note:?}"
        );
    }
}

#[test]
fn a_repair_approval_stored_by_an_older_version_approves_removing_no_records() {
    let loaded =
        Note::decode::<RecordValue>(NoteKind::RepairAllowed, &stored(&Numbers::new())).unwrap();

    assert_eq!(loaded, Some(Note::RepairAllowed(RepairPermit::default())));
}

/// At least one note of each kind, with its record type.
fn all_examples() -> Vec<(Note, u8)> {
    let numbered = examples()
        .into_iter()
        .map(|(note, type_id, _)| (note, type_id));
    let stops = stops().into_iter().map(|stop| (Note::Stop(stop), 70));
    let selection = Note::Selection(SelectionNote {
        include: vec!["orders.*".into()],
        exclude: vec!["orders-test".into()],
    });
    let differences =
        crate::differences_record::examples().map(|note| (Note::Differences(note), 78));
    let retention = Note::SourceRetention(Retention([("retention.ms".into(), "7".into())].into()));
    let mismatches = Note::ConfigMismatches(vec![ConfigMismatch {
        key: "retention.ms".into(),
        intended: "7".into(),
        effective: "1".into(),
        cause: "rejected".into(),
        deletes_more: true,
    }]);

    numbered
        .chain(stops)
        .chain(differences)
        .chain(crate::unmirrored_record::examples())
        .chain(early_rescues().map(|rescue| (Note::EarlyRescue(rescue), 88)))
        .chain([
            (selection, 71),
            (retention, 85),
            (mismatches, 86),
            (Note::ReadFence(vec!["User:shop".into()]), 97),
            (Note::EpochsNotRaised("no follower".into()), 98),
        ])
        .collect()
}

/// Users have these bytes in their state topics, so `stored_values.txt` may only gain lines.
#[test]
fn the_stored_bytes_of_each_kind_of_note_never_change() {
    let examples = all_examples();
    for &kind in NoteKind::ALL {
        let has_example = examples.iter().any(|(note, _)| note.kind() == kind);
        assert!(has_example, "{kind:?} needs an example");
    }

    let mut lines = Vec::new();
    for (note, type_id) in examples {
        let value = encode(&note).unwrap();
        lines.push(format!("{type_id} {:?} {value:x}\n", note.kind()));
    }
    lines.sort();
    assert_eq!(lines.concat(), include_str!("stored_values.txt"));
}

#[test]
fn notes_round_trip_with_their_own_record_types() {
    for (note, type_id) in all_examples() {
        let key = note.kind().of(&"m".into(), &"t".into());
        for note in [None, Some(note)] {
            let record = StateRecord::note(key.clone(), note);
            let (key, value) = state_record::encode(&record).unwrap();
            assert_eq!(*key, [0, type_id, 0, 1, b'm', 0, 1, b't']);
            assert_eq!(
                state_record::decode(Some(&key), value.as_ref()).unwrap(),
                record
            );
        }
    }
}
