//! Tests which differences between two clusters are detected in logs and consumer offsets, and how
//! repeated comparisons separate persistent differences from normal lag.
#![cfg(test)]

use std::time::Duration;

use super::clock::{ComparisonTime, DifferenceClock};
use super::*;
use crate::seen::{Seen, Unread};
use crate::side::BySide;
use crate::state_topic::differences::DifferenceKind::{self, *};
use crate::state_topic::differences::{Area, NOTED_OF_KIND, NotedDifferences};
use crate::types::TopicPartition;

const CLUSTERS: BySide<&str> = BySide {
    source: "east",
    destination: "west",
};
const GRACE: Duration = Duration::from_secs(120);
const COPY: CopyLog = CopyLog {
    start: 10,
    end: 100,
    configured_start: 0,
    has_backlog: false,
    is_stuck: false,
    adopted_end: -1,
};
const ORIGINAL: OriginalLog = OriginalLog {
    start: 10,
    last_stable: 100,
    high_watermark: 100,
    end: 100,
};

fn partition(copy: CopyLog, original: OriginalLog) -> PartitionFacts {
    PartitionFacts {
        name: TopicPartition::new("orders", 0),
        replicas: BySide::from_fn(|_| Replicas {
            has_leader: true,
            assigned: 3,
            in_sync: 3,
        }),
        copy: Seen::Is(copy),
        original: Seen::Is(original),
    }
}

fn only_kind(differences: &[ClusterDifference]) -> Option<DifferenceKind> {
    assert!(differences.len() <= 1, "{differences:?}");
    differences.first().map(|one| one.subject.kind)
}

#[test]
fn unexplained_log_start_and_end_offsets_are_differences() {
    let open_transaction = OriginalLog {
        last_stable: 90,
        ..ORIGINAL
    };
    let late_start = CopyLog {
        start: 11,
        configured_start: 11,
        ..COPY
    };
    let after_stop = CopyLog {
        end: 101,
        adopted_end: 101,
        ..COPY
    };
    let unreplicated = OriginalLog {
        end: 101,
        ..ORIGINAL
    };

    let cases = [
        (COPY, ORIGINAL, None),
        (CopyLog { start: 0, ..COPY }, ORIGINAL, None),
        (CopyLog { start: 11, ..COPY }, ORIGINAL, Some(LogStartsLate)),
        (late_start, ORIGINAL, None),
        (CopyLog { end: 90, ..COPY }, ORIGINAL, Some(LogBehind)),
        (
            CopyLog { end: 90, ..COPY },
            open_transaction,
            Some(OpenTransaction),
        ),
        (CopyLog { end: 101, ..COPY }, ORIGINAL, Some(LogAhead)),
        (after_stop, ORIGINAL, None),
        (COPY, unreplicated, Some(Unreplicated)),
    ];
    for (copy, original, expected) in cases {
        let found = partition_differences(&partition(copy, original), CLUSTERS);
        assert_eq!(only_kind(&found), expected, "{copy:?} {original:?}");
    }
}

#[test]
fn a_missing_or_unresponsive_leader_or_a_smaller_isr_is_a_difference() {
    let cases: [(fn(&mut PartitionFacts), _); 6] = [
        (
            |facts| facts.replicas.source.has_leader = false,
            Some(NoLeader),
        ),
        (
            |facts| facts.replicas.destination.has_leader = false,
            Some(NoLeader),
        ),
        (
            |facts| facts.replicas.destination.in_sync = 2,
            Some(ReplicasOutOfSync),
        ),
        (|facts| facts.replicas.source.in_sync = 2, None),
        (
            |facts| facts.copy = Seen::Unknown(Unread::Unreachable(String::new())),
            Some(LeaderUnresponsive),
        ),
        (|facts| facts.copy = Seen::NOT_ASKED, None),
    ];
    for (change, expected) in cases {
        let mut facts = partition(COPY, ORIGINAL);
        change(&mut facts);
        assert_eq!(
            only_kind(&partition_differences(&facts, CLUSTERS)),
            expected,
            "{facts:?}"
        );
    }
}

fn offset_facts(on_source: i64, on_destination: Option<i64>) -> OffsetFacts {
    OffsetFacts {
        group: "billing".into(),
        partition: TopicPartition::new("orders", 0),
        on_source,
        on_destination,
        is_own_offset: false,
        has_members: BySide::default(),
        may_read_copies: false,
        source_start: 10,
        copy: 10..=100,
    }
}

fn offsets_of(
    group: &str,
    source: i64,
    destination: Option<i64>,
    has_members: bool,
) -> Vec<ClusterDifference> {
    let mut facts = offset_facts(source, destination);
    facts.group = group.into();
    facts.has_members.destination = has_members;
    Vec::from_iter(offset_difference(&facts, CLUSTERS))
}

#[test]
fn an_offset_ahead_on_the_destination_counts_as_skipped_records_unless_the_group_moved() {
    let cases: [(fn(&mut OffsetFacts), _); 8] = [
        (|_| {}, Some(60..70)),
        (
            |facts| facts.has_members = BySide::from_fn(|_| true),
            Some(60..70),
        ),
        (|facts| facts.source_start = 65, Some(65..70)),
        (|facts| facts.source_start = 70, None),
        (|facts| facts.has_members.destination = true, None),
        (|facts| facts.is_own_offset = true, None),
        (|facts| facts.on_destination = Some(101), None),
        (|facts| facts.may_read_copies = true, None),
    ];
    for (change, expected) in cases {
        let mut facts = offset_facts(60, Some(70));
        change(&mut facts);

        let skip = offset_difference(&facts, CLUSTERS).filter(|one| one.has_known_cause);
        assert_eq!(skip.and_then(|one| one.offsets), expected, "{facts:?}");
    }
}

#[test]
fn a_group_differs_if_it_would_resume_at_a_different_record() {
    let cases = [
        (60, Some(60), false, None),
        (5, Some(10), false, None),
        (120, Some(100), false, None),
        (60, None, false, Some(OffsetMissing)),
        (60, Some(50), false, Some(OffsetBehind)),
        (60, Some(70), false, Some(OffsetAhead)),
        (60, None, true, Some(GroupOnStandby)),
        (60, Some(50), true, Some(GroupOnStandby)),
        (60, Some(70), true, None),
    ];
    for (source, destination, has_members, expected) in cases {
        let found = offsets_of("billing", source, destination, has_members);
        assert_eq!(
            only_kind(&found),
            expected,
            "{source} {destination:?} {has_members}"
        );
    }
}

/// Stands for a mirror's coordinator. It compares the clusters once a minute, and keeps in `noted`
/// the differences that it would save in the state topic.
#[derive(Default)]
struct Watch {
    clock: DifferenceClock,
    noted: NotedDifferences,
    elapsed: Duration,
}

impl Watch {
    /// Returns the number of reported differences.
    fn look_at(&mut self, comparison: &ClusterComparison) -> usize {
        self.elapsed += Duration::from_secs(60);
        let now = ComparisonTime {
            elapsed: self.elapsed,
            wall_ms: self.elapsed.as_millis().try_into().unwrap(),
        };
        self.noted = self.clock.look(comparison, &self.noted, now, GRACE);
        comparison.reported(&self.noted).len()
    }

    fn look(&mut self, source: i64, destination: i64) -> usize {
        self.look_at(&with(offsets_of(
            "billing",
            source,
            Some(destination),
            false,
        )))
    }

    fn with_lasting_difference() -> Self {
        let mut watch = Self::default();
        assert_eq!([30, 40, 50].map(|source| watch.look(source, 20)), [0, 0, 1]);
        watch
    }
}

#[test]
fn a_group_behind_the_read_fence_is_reported_after_a_minute_without_progress() {
    for (offsets, is_caught_up, has_standby_readers, expected) in [
        ([10, 10, 10], false, false, [0, 1, 1]),
        ([10, 10, 10], true, false, [0, 1, 1]),
        ([10, 10, 10], false, true, [0, 1, 1]),
        ([10, 10, 10], true, true, [0, 0, 0]),
        ([10, 11, 12], false, true, [0, 0, 0]),
    ] {
        let mut watch = Watch::default();
        let reported = offsets.map(|offset_sum| {
            let difference = fenced_group_difference(FencedGroup {
                group: "billing",
                topic: &"orders".into(),
                members: "1 member on west".to_owned(),
                offset_sum,
                is_caught_up,
                has_standby_readers,
            });
            watch.look_at(&with(Vec::from_iter(difference)))
        });
        assert_eq!(
            reported, expected,
            "{offsets:?} {is_caught_up} {has_standby_readers}"
        );
    }
}

fn with(differences: Vec<ClusterDifference>) -> ClusterComparison {
    ClusterComparison {
        topics: ["orders".into()].into(),
        differences,
        ..ClusterComparison::default()
    }
}

#[test]
fn an_offset_that_is_always_behind_but_keeps_up_is_never_reported() {
    let mut watch = Watch::default();
    for source in (20..100).step_by(10) {
        assert_eq!(watch.look(source, source - 5), 0);
    }
}

#[test]
fn a_persistent_difference_is_saved_once_and_clears_when_the_offset_keeps_up() {
    let mut watch = Watch::with_lasting_difference();
    let noted = watch.noted.clone();

    assert_eq!(watch.look(60, 30), 1);
    assert_eq!(watch.noted, noted);
    assert_eq!(watch.look(70, 65), 0);
}

#[test]
fn a_saved_difference_is_not_reported_once_the_clusters_match() {
    let watch = Watch::with_lasting_difference();
    assert!(with(Vec::new()).reported(&watch.noted).is_empty());
}

#[test]
fn a_saved_difference_survives_a_process_restart_and_an_unreachable_source() {
    let mut watch = Watch::with_lasting_difference();
    watch.clock = DifferenceClock::default();
    assert_eq!(watch.look(60, 20), 1);

    let mut blind = ClusterComparison {
        unread: [Area::Groups].into(),
        ..with(Vec::new())
    };
    assert_eq!(watch.look_at(&blind), 1);
    assert_eq!(watch.look(60, 20), 1);

    blind.topics.clear();
    assert_eq!(watch.look_at(&blind), 0);
}

#[test]
fn groups_with_members_on_the_standby_are_all_reported_at_once_but_only_some_are_saved() {
    let groups = (0..200).flat_map(|index| offsets_of(&format!("group-{index}"), 60, None, true));
    let mut watch = Watch::default();

    assert_eq!(watch.look_at(&with(groups.collect())), 200);
    assert_eq!(watch.noted.len(), NOTED_OF_KIND);
}

#[test]
fn a_busy_log_is_not_reported_even_if_checks_are_rarer_than_the_grace_period() {
    let mut watch = Watch::default();
    for end in (100..1_000).step_by(100) {
        let copy = CopyLog {
            end: end - 10,
            ..COPY
        };
        let original = OriginalLog {
            last_stable: end - 5,
            high_watermark: end - 2,
            end,
            ..ORIGINAL
        };

        let differences = partition_differences(&partition(copy, original), CLUSTERS);
        assert_eq!(differences.len(), 3);
        assert_eq!(watch.look_at(&with(differences)), 0);
    }
}
