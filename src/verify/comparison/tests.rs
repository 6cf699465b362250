//! Tests the rules that decide where two logs diverge: individual cases, and properties over all
//! pairs of small logs. The fillers in these logs are control records, like the epoch barrier of a
//! stop.

#![cfg(test)]

use truemirror_domain::records::compaction::ALL_OFFSETS;
use truemirror_domain::state_topic::turn::{Author, AuthoredTurn, History};

use super::*;

const CLIENT: ProducerId = ProducerId(1);
const TRUEMIRROR: ProducerId = ProducerId(i64::MAX);

fn emptied(offset: i64) -> VisibleBatch {
    VisibleBatch {
        base_offset: offset,
        end_offset: offset + 1,
        producer_id: CLIENT,
        leader_epoch: LeaderEpoch(0),
        transactional: true,
        aborts: None,
        is_aborted: false,
        size_bytes: 0,
        records: Vec::new(),
    }
}

fn aborted(offset: i64) -> VisibleBatch {
    VisibleBatch {
        is_aborted: true,
        ..emptied(offset)
    }
}

fn control(offset: i64, producer_id: ProducerId) -> VisibleBatch {
    VisibleBatch {
        producer_id,
        aborts: Some(true),
        ..emptied(offset)
    }
}

fn record(offset: i64, key: &'static str) -> VisibleBatch {
    let record = Record {
        offset,
        timestamp: 0,
        key: Some(key.into()),
        value: None,
        headers: Vec::new(),
    };
    VisibleBatch {
        records: vec![record],
        ..emptied(offset)
    }
}

/// The first offset at which two compacted logs differ.
fn difference(
    common: CommonRecords,
    source: &[VisibleBatch],
    destination: &[VisibleBatch],
) -> Option<i64> {
    verdict(&compare(compacted(common), source, destination))
}

fn compacted(common: CommonRecords) -> Rules {
    Rules {
        common,
        compacted_below: ALL_OFFSETS,
        common_end: common.shared_end,
        ..Rules::default()
    }
}

fn verdict(compared: &LogComparison) -> Option<i64> {
    compared.mismatch()?.failure().diverged_at()
}

fn zip(source: &[VisibleBatch], destination: &[VisibleBatch]) -> Zip {
    let mut zip = Zip::new(2);
    zip.fill(SOURCE, source.to_vec());
    zip.fill(DESTINATION, destination.to_vec());
    zip
}

fn compare(rules: Rules, source: &[VisibleBatch], destination: &[VisibleBatch]) -> LogComparison {
    let mut zip = zip(source, destination);
    let mut compared = LogComparison::new(rules);
    while !compared.is_over()
        && let step @ (ZipEvent::Batch(_) | ZipEvent::Records) = zip.step()
    {
        compared.take(&zip, step);
    }
    compared
}

/// A period of mirroring that copied the offsets below `copied_end`. Without a `log_end`, it is
/// still running.
fn round(author: Author, copied_end: i64, log_end: Option<i64>) -> CommonRecords {
    let history = History {
        copied_end,
        log_end,
        source_epoch: LeaderEpoch(0),
        ..History::unknown(Default::default())
    };
    CommonRecords::of([AuthoredTurn { history, author }])
}

#[test]
fn missing_records_are_tolerated_only_in_the_compacted_offset_range() {
    let whole = [record(0, "a"), record(1, "a"), record(2, "a")];
    let cleaned = [record(0, "a"), record(2, "a")];

    for (compacted_below, expected) in [(0, Some(1)), (1, Some(1)), (2, None)] {
        let rules = Rules {
            compacted_below,
            ..compacted(round(Author::Itself, 3, None))
        };
        for (source, destination) in [(&whole[..], &cleaned[..]), (&cleaned, &whole)] {
            let compared = compare(rules, source, destination);
            assert_eq!(verdict(&compared), expected, "{compacted_below}");
            assert_eq!(
                compared.outcome().truncate_at,
                expected,
                "{compacted_below}"
            );
        }

        // `truemirror verify` uses only the `Comparer`, so that must give the same result alone.
        let mut keys = Comparer::compacted_below(compacted_below);
        let mismatch = keys.compare(whole[1].records.first(), None);
        assert_eq!(mismatch.is_some(), expected.is_some(), "{compacted_below}");
    }
}

#[test]
fn a_placeholder_from_earlier_mirroring_is_not_mistaken_for_an_expired_tombstone() {
    let tombstone = [record(0, "a")];
    let stopped = compacted(round(Author::Itself, 1, Some(1)));
    let lacks_tombstone = |copy: &[VisibleBatch]| {
        compare(stopped, &tombstone, copy)
            .keys
            .lacks(Side::Destination)
    };

    assert!(lacks_tombstone(&[control(0, TRUEMIRROR)]));
    assert!(!lacks_tombstone(&[emptied(0)]));
}

#[test]
fn keyless_placeholder_records_are_ignored_only_while_offset_holes_are_filled_in_bulk() {
    for (has_bulk_fillers, expected) in [(true, None), (false, Some(0))] {
        let mut filler = record(0, "a");
        filler.records[0].key = None;
        let rules = Rules {
            has_bulk_fillers,
            ..Rules::default()
        };
        let compared = compare(
            rules,
            &[aborted(0), record(1, "a")],
            &[filler, record(1, "a")],
        );
        assert_eq!(verdict(&compared), expected);
    }
}

#[test]
fn while_mirroring_stops_only_transactional_records_may_be_missing_on_the_destination() {
    for (transactional, expected) in [(true, None), (false, Some(0))] {
        let rules = Rules {
            is_stopping: true,
            ..Rules::default()
        };
        let missing = VisibleBatch {
            transactional,
            ..record(0, "a")
        };
        let source = [missing, control(1, CLIENT), record(2, "b")];
        let compared = compare(rules, &source, &[record(2, "b")]);
        assert_eq!(verdict(&compared), expected);
        assert!(compared.outcome().left_out.is_empty());
    }
}

#[test]
fn compaction_does_not_explain_an_abort_or_control_record_in_place_of_a_source_record() {
    let at = |source| difference(CommonRecords::default(), &[source], &[record(0, "a")]);
    assert_eq!(at(emptied(0)), None);
    assert_eq!(at(aborted(0)), Some(0));
    assert_eq!(at(control(0, CLIENT)), Some(0));
    assert_eq!(at(control(0, TRUEMIRROR)), Some(0));
}

#[test]
fn an_abort_only_on_the_source_is_a_divergence_even_if_a_later_record_is_equal() {
    let destination = [record(0, "a"), record(1, "b"), record(2, "c")];
    let at = |source| {
        let source = [control(0, TRUEMIRROR), source, record(2, "c")];
        difference(CommonRecords::default(), &source, &destination)
    };
    assert_eq!(at(emptied(1)), None);
    assert_eq!(at(control(1, TRUEMIRROR)), None);
    assert_eq!(at(aborted(1)), Some(1));
    assert_eq!(at(control(1, CLIENT)), Some(1));
}

#[test]
fn compaction_does_not_explain_an_abort_in_place_of_a_destination_record() {
    let at = |destination| difference(CommonRecords::default(), &[record(0, "a")], &[destination]);
    assert_eq!(at(emptied(0)), None);
    assert_eq!(at(control(0, TRUEMIRROR)), None);
    assert_eq!(at(aborted(0)), Some(0));
    assert_eq!(at(control(0, CLIENT)), Some(0));
}

#[test]
fn a_placeholder_instead_of_the_latest_record_of_a_key_is_a_suspected_divergence() {
    let is_suspect = |first, later_key| {
        let valued = |offset, key| {
            let mut batch = record(offset, key);
            batch.records[0].value = Some("value".into());
            batch
        };
        let source = [valued(0, "a"), valued(1, later_key)];
        let compared = compare(
            compacted(CommonRecords::default()),
            &source,
            &[first, valued(1, later_key)],
        );
        assert_eq!(verdict(&compared), None);
        compared.outcome().has_filled_record && compared.keys.lacks(Side::Destination)
    };
    assert!(is_suspect(control(0, TRUEMIRROR), "b"));
    assert!(!is_suspect(control(0, TRUEMIRROR), "a"));
    assert!(!is_suspect(emptied(0), "b"));
}

#[test]
fn a_source_placeholder_is_no_divergence_if_an_equal_or_same_key_record_follows() {
    let at = |source, key| {
        let source = [control(0, TRUEMIRROR), source];
        difference(
            CommonRecords::default(),
            &source,
            &[record(0, "a"), record(1, key)],
        )
    };
    assert_eq!(at(emptied(1), "a"), None);
    assert_eq!(at(record(1, "b"), "b"), None);
    assert_eq!(at(emptied(1), "b"), Some(0));
}

#[test]
fn a_source_placeholder_with_a_later_epoch_than_the_mirrored_records_is_a_divergence() {
    let history = History {
        copied_end: 1,
        source_epoch: LeaderEpoch(3),
        log_end: Some(2),
        ..History::unknown(Default::default())
    };
    let at = |author, epoch| {
        let filler = VisibleBatch {
            leader_epoch: LeaderEpoch(epoch),
            ..control(0, TRUEMIRROR)
        };
        let common = CommonRecords::of([AuthoredTurn { history, author }]);
        difference(common, &[filler], &[record(0, "a")])
    };
    assert_eq!(at(Author::Itself, 3), None);
    assert_eq!(at(Author::Itself, 4), Some(0));
    assert_eq!(at(Author::Reverse, 4), None);
}

#[test]
fn a_placeholder_that_replaced_a_source_record_diverges_despite_a_later_equal_record() {
    let truncate_at = |common, epoch| {
        let filler = VisibleBatch {
            leader_epoch: LeaderEpoch(epoch),
            ..control(0, TRUEMIRROR)
        };
        let compared = compare(
            compacted(common),
            &[filler, record(1, "a")],
            &[record(0, "a"), record(1, "a")],
        );
        assert_eq!(verdict(&compared), compared.outcome().truncate_at);
        compared.outcome().truncate_at
    };
    // `copied_end` can be 0: once a difference at offset 0 is recorded, no offset counts as copied.
    for copied_end in [0, 2] {
        assert_eq!(
            truncate_at(round(Author::Itself, copied_end, None), 0),
            Some(0)
        );
        assert_eq!(
            truncate_at(round(Author::Itself, copied_end, Some(2)), 1),
            Some(0)
        );
    }
    assert_eq!(truncate_at(round(Author::Itself, 2, Some(2)), 0), None);
    assert_eq!(truncate_at(round(Author::Itself, 0, Some(0)), 1), None);
    assert_eq!(truncate_at(CommonRecords::default(), 1), None);
}

#[test]
fn a_source_placeholder_is_a_divergence_if_the_reverse_mirror_recorded_no_leader_epoch() {
    let history = History {
        copied_end: 1,
        log_end: Some(2),
        ..History::unknown(Default::default())
    };
    let author = Author::Reverse;
    let common = CommonRecords::of([AuthoredTurn { history, author }]);
    assert_eq!(
        difference(common, &[control(0, TRUEMIRROR)], &[record(0, "a")]),
        Some(0)
    );
}

#[test]
fn failback_detects_divergence_where_the_failover_control_record_was_compacted_away() {
    let history = History {
        copied_end: 1,
        log_end: Some(2),
        ..History::unknown(Default::default())
    };
    let common = CommonRecords::of([AuthoredTurn {
        author: Author::Reverse,
        history,
    }]);
    assert_eq!(difference(common, &[], &[record(0, "a")]), None);
    assert_eq!(
        difference(common, &[], &[record(0, "a"), record(1, "b")]),
        Some(1)
    );
}

#[test]
fn compaction_does_not_explain_missing_records_after_a_recorded_divergence() {
    let differed_from_one = round(Author::Reverse, 1, Some(9));
    let destination = [record(0, "a"), record(1, "b"), record(2, "c")];

    assert_eq!(difference(differed_from_one, &[], &destination), Some(1));
    // An equal record shows that the offsets before it were copied after all, during the stop.
    assert_eq!(
        difference(differed_from_one, &[record(2, "c")], &destination),
        None
    );
}

#[test]
fn a_tombstone_counts_as_missing_if_the_destination_has_a_control_record_there() {
    for (at_destination, lacking) in [
        (control(7, TRUEMIRROR), Some((7, Side::Destination))),
        (emptied(7), None),
    ] {
        let compared = compare(
            compacted(CommonRecords::default()),
            &[record(7, "a")],
            &[at_destination],
        );
        assert_eq!(verdict(&compared), None);
        assert_eq!(compared.keys.lacking(), lacking);
    }
}

#[test]
fn a_control_record_marks_the_end_of_mirroring_only_in_the_log_that_was_mirrored_into() {
    for author in [Author::Itself, Author::Reverse] {
        let is_at_stop = |stopped, other| {
            let (source, destination) = if author == Author::Reverse {
                (stopped, other)
            } else {
                (other, stopped)
            };
            compare(
                compacted(round(author, 2, Some(4))),
                &[source],
                &[destination],
            )
            .outcome()
            .at_stop
            .is_some()
        };
        let at = |offset| is_at_stop(control(offset, TRUEMIRROR), record(offset, "a"));
        assert_eq!([1, 2, 3, 4].map(at), [false, true, true, false]);
        assert!(!is_at_stop(emptied(2), record(2, "a")));
        assert!(!is_at_stop(record(2, "a"), control(2, TRUEMIRROR)));
    }
}

#[test]
fn a_record_counts_as_never_mirrored_if_the_reverse_mirror_wrote_a_placeholder_for_it() {
    let uncopied = |author, source| {
        compare(
            compacted(round(author, 2, Some(4))),
            &[source],
            &[record(1, "a")],
        )
        .outcome()
        .uncopied
    };
    assert_eq!(uncopied(Author::Reverse, control(1, TRUEMIRROR)), Some(1));
    assert_eq!(uncopied(Author::Reverse, emptied(1)), None);
    // In this direction, a filler on the source proves nothing. Another mirror may have written it
    // in place of a compacted record.
    assert_eq!(uncopied(Author::Itself, control(1, TRUEMIRROR)), None);
}

#[test]
fn a_commit_marker_on_the_source_conflicts_only_with_a_record_at_the_same_offset() {
    let source = [VisibleBatch {
        aborts: Some(false),
        ..emptied(6)
    }];
    let at = |offset| difference(CommonRecords::default(), &source, &[record(offset, "a")]);
    assert_eq!([5, 6].map(at), [None, Some(6)]);
}

const OFFSETS: i64 = 3;

/// Returns all logs that have, at each offset, nothing, one of two records, an aborted record, a
/// client's marker or a filler. A log that has only records is also included as a single batch.
fn small_logs() -> Vec<Vec<VisibleBatch>> {
    let mut logs = vec![Vec::new()];
    for at in 0..OFFSETS {
        let batches = [
            record(at, "a"),
            record(at, "b"),
            aborted(at),
            control(at, CLIENT),
            control(at, TRUEMIRROR),
        ];
        for log in logs.clone() {
            logs.extend(
                batches
                    .clone()
                    .map(|batch| [log.clone(), vec![batch]].concat()),
            );
        }
    }
    for log in logs.clone() {
        let records: Vec<_> = log.iter().flat_map(|batch| batch.records.clone()).collect();
        if records.len() == log.len() {
            logs.push(vec![VisibleBatch {
                end_offset: OFFSETS,
                records,
                ..emptied(0)
            }]);
        }
    }
    logs
}

fn for_all_pairs(check: impl Fn(&[VisibleBatch], &[VisibleBatch])) {
    let logs = small_logs();
    assert_eq!(logs.len(), 243);
    for source in &logs {
        logs.iter()
            .for_each(|destination| check(source, destination));
    }
}

fn consumed(log: &[VisibleBatch], offset: i64) -> Option<&Record> {
    log.iter()
        .flat_map(|batch| &batch.records)
        .find(|record| record.offset == offset)
}

/// The log as a reader of the offsets below `end` gets it.
fn below(log: &[VisibleBatch], end: i64) -> Vec<VisibleBatch> {
    let mut log = log.to_vec();
    log.retain_mut(|batch| {
        batch.records.retain(|record| record.offset < end);
        batch.base_offset < end
    });
    log
}

#[test]
fn uncompacted_logs_are_truncated_at_the_first_difference_and_differing_records_saved() {
    for_all_pairs(|source, destination| {
        let different: Vec<_> = (0..OFFSETS)
            .filter(|at| consumed(source, *at) != consumed(destination, *at))
            .collect();
        let compared = compare(Rules::default(), source, destination);
        assert_eq!(
            [verdict(&compared), compared.outcome().truncate_at],
            [different.first().copied(); 2],
            "{source:?} {destination:?}"
        );
        let mut zip = zip(source, destination);
        let mut rescued = Vec::new();
        while let step @ (ZipEvent::Batch(_) | ZipEvent::Records) = zip.step() {
            rescued.extend(
                zip.pair(DESTINATION)
                    .to_rescue()
                    .filter(|_| step == ZipEvent::Records)
                    .cloned(),
            );
        }
        let own = different.iter().filter_map(|at| consumed(destination, *at));
        assert!(own.eq(&rescued), "{source:?} {destination:?}");
    });
}

#[test]
fn diverged_compacted_logs_always_agree_after_truncation() {
    for common in [
        CommonRecords::default(),
        round(Author::Itself, 2, None),
        round(Author::Itself, 1, Some(2)),
        round(Author::Reverse, 1, Some(2)),
        round(Author::Reverse, 2, Some(2)),
    ] {
        for_all_pairs(|source, destination| {
            let compared = compare(compacted(common), source, destination);
            let Outcome {
                truncate_at,
                at_stop,
                ..
            } = *compared.outcome();
            let truncate_at = truncate_at.unwrap_or(OFFSETS);
            // If the control record of a stop lies below the truncation offset, a repair removes
            // the whole log.
            let truncate_at = if at_stop.is_some_and(|at| at < truncate_at) {
                0
            } else {
                truncate_at
            };
            let case = || format!("{common:?} {source:?} {destination:?}");
            assert!(
                verdict(&compared).is_none_or(|at| truncate_at <= at),
                "{}",
                case()
            );
            assert!(
                source != destination || truncate_at == OFFSETS,
                "{}",
                case()
            );
            let after = difference(
                common,
                &below(source, truncate_at),
                &below(destination, truncate_at),
            );
            assert_eq!(after, None, "{}", case());
            let mut kept = (0..truncate_at)
                .filter_map(|at| consumed(source, at).zip(consumed(destination, at)));
            assert!(kept.all(|(theirs, ours)| theirs == ours), "{}", case());
        });
    }
}
