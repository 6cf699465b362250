//! Table tests of the planner. `src/simulation/directions` explores all orders of events.
//!
//! "Here" and "ours" refer to the destination's site, "there" and "theirs" to the source's.

use Act::Wait;

use super::WaitCause::{
    ActiveHere, Deleted, Empty, LogUnread, NoActiveCluster, OnlyAtStandby, PairUnread, TheirTurn,
};
use super::*;
use crate::failback::direction::topic_after_command;
use crate::failback::snapshot::Site;
use crate::failback::snapshot::StateTopic;
use crate::state_topic::commands::Promotion;
use crate::state_topic::commands::PromotionCause;
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Addition, Claim, TopicValue};

/// The ids of the topic at the source and at the destination, and of a later topic.
const SOURCE: TopicId = TopicId([1; 16]);
const DESTINATION: TopicId = TopicId([2; 16]);
const NEW: TopicId = TopicId([3; 16]);

fn log(id: TopicId, is_written: bool) -> Log {
    Log::Listed {
        id,
        is_written: Some(is_written),
    }
}

fn copying(turn: i32) -> TopicValue {
    TopicValue {
        turn,
        ..TopicValue::default()
    }
}

fn stopped_here(turn: i32) -> TopicValue {
    TopicValue {
        desired: DesiredState::Stopped,
        source_topic_id: SOURCE,
        destination_topic_id: DESTINATION,
        ..copying(turn)
    }
}

fn stopped_there(turn: i32) -> TopicValue {
    TopicValue {
        source_topic_id: DESTINATION,
        destination_topic_id: SOURCE,
        ..stopped_here(turn)
    }
}

/// The state record of a failover at `time_ms`. `seen_ms` is the time of the other site's last
/// command that this site had accepted.
fn command(turn: i32, time_ms: i64, seen_ms: Option<i64>) -> Commands {
    let own = Promotion {
        time_ms,
        cause: PromotionCause::Failover,
        later_turn: None,
    };
    Commands {
        turn,
        own: Some(own),
        seen_ms,
        ..Commands::default()
    }
}

/// A topic with records at both clusters.
fn facts(ours: Option<TopicValue>, theirs: Option<TopicValue>) -> TopicFacts {
    let site = |id, record| Site {
        log: log(id, true),
        record,
        ..Site::default()
    };
    TopicFacts {
        source: site(SOURCE, theirs),
        destination: site(DESTINATION, ours),
        is_selected: true,
        ..TopicFacts::default()
    }
}

fn with_logs(mut facts: TopicFacts, source: Log, destination: Log) -> TopicFacts {
    facts.source.log = source;
    facts.destination.log = destination;
    facts
}

fn snapshot(link: Link, topic: TopicFacts) -> Snapshot {
    Snapshot {
        link,
        topics: [("t".into(), topic)].into(),
        source_commands: None,
        destination_commands: None,
        first_active: Direction::Open,
        is_switching_all: false,
        state_topics: BySide::default(),
    }
}

fn plan_topic(link: Link, topic: TopicFacts) -> TopicPlan {
    plan(&snapshot(link, topic)).topics["t"]
}

#[test]
fn the_direction_is_derived_from_the_state_records_of_version_0_3_0() {
    use Link::{Mutual, NeverRan, NotMutual, OtherCluster, Unreadable};
    let restoring = TopicValue {
        write_denied: true,
        ..stopped_there(2)
    };
    let claiming = TopicValue {
        claim: Some(Claim::Again),
        ..stopped_there(2)
    };
    let added = TopicValue {
        desired: DesiredState::Stopped,
        stop_adds: Some(Addition::Topic),
        ..TopicValue::default()
    };
    let running = copying(0);
    let first = stopped_here(1);
    let second = stopped_there(2);
    let third = stopped_here(3);
    let both = [log(SOURCE, true), log(DESTINATION, true)];
    let only_source = [log(SOURCE, true), Log::Absent];
    let new_source = [log(NEW, true), Log::Absent];
    let new_destination = [log(SOURCE, true), log(NEW, true)];

    let rows = [
        (NeverRan, None, None, only_source, Act::Claim),
        (NeverRan, None, None, both, Wait(NoActiveCluster)),
        (Mutual, None, None, both, Wait(NoActiveCluster)),
        (Mutual, None, Some(&running), only_source, Wait(TheirTurn)),
        (Mutual, None, Some(&second), both, Act::Claim),
        (Mutual, Some(&first), None, both, Wait(ActiveHere)),
        (
            Mutual,
            Some(&first),
            None,
            [log(NEW, true), both[1]],
            Wait(NoActiveCluster),
        ),
        (
            Mutual,
            Some(&first),
            Some(&restoring),
            both,
            Wait(TheirTurn),
        ),
        (Mutual, Some(&first), Some(&claiming), both, Wait(TheirTurn)),
        (Mutual, Some(&first), Some(&second), both, Act::Claim),
        (Mutual, Some(&third), Some(&second), both, Wait(ActiveHere)),
        (Mutual, None, Some(&second), only_source, Wait(Deleted)),
        (Mutual, Some(&third), Some(&second), new_source, Act::Claim),
        (
            Mutual,
            None,
            Some(&second),
            new_destination,
            Wait(NoActiveCluster),
        ),
        (
            Mutual,
            None,
            Some(&second),
            [Log::Unknown; 2],
            Wait(LogUnread),
        ),
        (Mutual, Some(&added), None, only_source, Act::Copy),
        (Mutual, Some(&added), None, both, Wait(NoActiveCluster)),
        (Mutual, Some(&added), Some(&running), both, Wait(TheirTurn)),
        (Unreadable, Some(&running), None, both, Act::Copy),
        (Unreadable, None, None, only_source, Wait(PairUnread)),
        (NotMutual, None, Some(&second), both, Act::Claim),
        (NotMutual, None, Some(&second), only_source, Act::Claim),
        (
            NotMutual,
            Some(&first),
            Some(&second),
            both,
            Wait(ActiveHere),
        ),
        (OtherCluster, None, None, only_source, Act::Copy),
        (OtherCluster, None, None, both, Wait(NoActiveCluster)),
    ];
    for (row, (link, ours, theirs, [source, destination], wanted)) in rows.into_iter().enumerate() {
        let topic = with_logs(facts(ours.cloned(), theirs.cloned()), source, destination);
        assert_eq!(plan_topic(link, topic).act, wanted, "row {row}");
    }

    let mut lost = facts(None, Some(second));
    lost.destination.stopped_before_deletion = Some(DESTINATION);
    assert_eq!(plan_topic(Mutual, lost).act, Wait(NoActiveCluster));
}

#[test]
fn per_partition_state_decides_the_active_cluster_for_failovers_that_predate_the_pair() {
    let recreated = TopicValue {
        source_topic_id: NEW,
        ..stopped_here(0)
    };
    for (ours, theirs, rounds, wanted) in [
        (stopped_here(0), stopped_there(0), (1, 2), Direction::Source),
        (stopped_here(0), stopped_there(0), (0, 0), Direction::Open),
        (recreated, stopped_there(0), (5, 1), Direction::Source),
        (stopped_here(0), stopped_there(1), (1, 1), Direction::Source),
        (stopped_here(0), stopped_there(2), (3, 2), Direction::Open),
    ] {
        let mut here = facts(Some(ours), Some(theirs));
        (
            here.destination.turn_in_history,
            here.source.turn_in_history,
        ) = rounds;
        let there = TopicFacts {
            source: here.destination.clone(),
            destination: here.source.clone(),
            ..here.clone()
        };

        assert_eq!(plan_topic(Link::Mutual, here).direction, wanted);
        assert_eq!(plan_topic(Link::Mutual, there).direction, wanted.reversed());
    }
}

#[test]
fn a_topic_from_a_source_without_topic_ids_still_counts_as_mirrored() {
    let stopped = TopicValue {
        desired: DesiredState::Stopped,
        ..TopicValue::default()
    };
    for (has_partitions, wanted) in [
        (false, MirrorPhase::LeftToClients),
        (true, MirrorPhase::Stopped),
    ] {
        let mut topic = facts(Some(stopped.clone()), None);
        topic.destination.has_partitions = has_partitions;
        assert_eq!(plan_topic(Link::Mutual, topic).phase, wanted);
    }
}

#[test]
fn a_turn_that_never_began_to_copy_does_not_make_a_recreated_topic_its_standby() {
    // Without the id of its copy, the turn has ended before it could learn that of the original.
    for (copied_into, wanted) in [
        (SOURCE, Act::Claim),
        (TopicId::default(), Wait(NoActiveCluster)),
    ] {
        let theirs = TopicValue {
            source_topic_id: TopicId::default(),
            destination_topic_id: copied_into,
            ..stopped_there(1)
        };
        let mut topic = with_logs(
            facts(None, Some(theirs)),
            log(SOURCE, true),
            log(NEW, false),
        );
        topic.source.has_partitions = true;
        topic.source.commands = Some(command(1, 10, None));

        assert_eq!(plan_topic(Link::Mutual, topic).act, wanted);
    }
}

#[test]
fn a_failover_unaware_of_the_other_sites_failover_is_a_conflict() {
    // The source became active after accepting this site's command from time 10.
    let mut topic = facts(Some(stopped_here(2)), Some(stopped_there(3)));
    topic.destination.commands = Some(command(2, 10, None));
    topic.source.commands = Some(command(3, 20, Some(10)));
    assert_eq!(plan_topic(Link::Mutual, topic.clone()).act, Act::Claim);

    let fail_over = |link, topic: &TopicFacts| {
        let mut after = topic.clone();
        after.destination.commands = Some(topic_after_command(
            link,
            topic,
            PromotionCause::Failover,
            30,
        ));
        after
    };
    let knowing = plan_topic(Link::Mutual, fail_over(Link::Mutual, &topic));
    assert_eq!(knowing.direction, Direction::Destination);

    let blind = fail_over(Link::Unreadable, &topic);
    let repeated = fail_over(Link::Mutual, &blind);
    for topic in [blind, repeated] {
        let planned = plan_topic(Link::Mutual, topic);
        assert_eq!(planned.act, Wait(WaitCause::Conflict));
        assert!(planned.fence.is_err() && planned.repair.is_err());
    }
}

#[test]
fn a_failover_after_restoring_an_old_disk_is_a_conflict() {
    let mut topic = facts(Some(copying(2)), Some(stopped_there(3)));
    topic.source.commands = Some(command(3, 20, Some(10)));
    let commands = topic_after_command(Link::Unreadable, &topic, PromotionCause::Failover, 30);

    topic.destination.record = Some(stopped_here(2));
    topic.destination.commands = Some(commands);
    assert_eq!(
        plan_topic(Link::Mutual, topic).direction,
        Direction::Conflict
    );
}

#[test]
fn a_rebuilt_cluster_still_detects_a_conflict_with_the_other_site() {
    let mut topic = facts(Some(stopped_here(0)), Some(stopped_there(1)));
    topic.destination.commands = Some(command(0, 10, None));
    topic.source.commands = Some(command(1, 20, None));
    assert_eq!(
        plan_topic(Link::OtherCluster, topic).act,
        Wait(WaitCause::Conflict)
    );
}

#[test]
fn a_failover_just_after_mirroring_began_no_longer_applies_once_its_topic_is_deleted() {
    let mut topic = with_logs(
        facts(None, None),
        log(SOURCE, true),
        log(DESTINATION, false),
    );
    topic.destination.commands = plan_topic(Link::Mutual, topic.clone()).next_turn;
    topic.destination.record = Some(copying(1));

    // The failover is stored without waiting for the destination's topic metadata.
    topic.destination.log = Log::Unknown;
    let stop = topic_after_command(Link::Mutual, &topic, PromotionCause::Failover, 5);
    topic.destination.commands = Some(stop);
    topic.destination.record = Some(TopicValue {
        desired: DesiredState::Stopped,
        ..copying(1)
    });

    for (destination, wanted) in [
        (log(DESTINATION, true), Direction::Destination),
        (log(NEW, true), Direction::Open),
        (Log::Absent, Direction::Open),
    ] {
        let topic = with_logs(topic.clone(), log(SOURCE, true), destination);
        assert_eq!(plan_topic(Link::Mutual, topic).direction, wanted);
    }
}

#[test]
fn failback_does_not_start_into_a_topic_with_an_unknown_id() {
    let unheld = TopicValue {
        desired: DesiredState::Stopped,
        ..copying(1)
    };
    for (theirs, wanted) in [
        (stopped_there(1), Act::Claim),
        (unheld, Wait(NoActiveCluster)),
    ] {
        assert_eq!(
            plan_topic(Link::Mutual, facts(None, Some(theirs))).act,
            wanted
        );
    }
}

#[test]
fn a_failover_of_all_topics_sets_the_active_cluster_despite_an_earlier_one_for_one_topic() {
    let mut topic = with_logs(
        facts(None, None),
        log(SOURCE, true),
        log(DESTINATION, false),
    );
    topic.source.commands = Some(command(0, 5, None));

    for (accepted_ms, wanted) in [(4, Act::Claim), (5, Wait(NoActiveCluster))] {
        let snapshot = Snapshot {
            source_commands: Some(command(0, accepted_ms, None)),
            destination_commands: Some(command(0, 9, Some(accepted_ms))),
            ..snapshot(Link::Mutual, topic.clone())
        };
        assert_eq!(plan(&snapshot).topics["t"].act, wanted);
    }
}

#[test]
fn a_failover_counts_despite_a_stale_state_record_of_a_recreated_topic() {
    let old_turn = TopicValue {
        source_topic_id: NEW,
        destination_topic_id: NEW,
        ..stopped_here(1)
    };
    let mut topic = facts(Some(old_turn), None);
    assert!(topic.destination.has_unrecorded_topic());

    let failover = topic_after_command(Link::Unreadable, &topic, PromotionCause::Failover, 9);
    topic.destination.commands = Some(failover);
    topic.source.record = Some(stopped_there(2));
    topic.source.commands = Some(command(2, 5, None));

    assert_eq!(
        plan_topic(Link::Mutual, topic).act,
        Wait(WaitCause::Conflict)
    );
}

#[test]
fn a_write_on_the_standby_does_not_reverse_the_mirroring_direction_of_an_empty_topic() {
    let topic = with_logs(
        facts(Some(copying(1)), None),
        log(SOURCE, false),
        log(DESTINATION, true),
    );
    let planned = plan(&Snapshot {
        first_active: Direction::Source,
        ..snapshot(Link::Mutual, topic)
    });

    let planned = planned.topics["t"];
    assert_eq!(
        (planned.direction, planned.act),
        (Direction::Source, Act::Copy)
    );
}

#[test]
fn a_new_topic_follows_the_last_failover_of_all_topics() {
    let empty = log(NEW, false);
    let written = log(NEW, true);
    // The action when new topics are active on the source, on the destination, and on neither.
    for (source, destination, wanted) in [
        (
            empty,
            Log::Absent,
            [Act::Claim, Wait(OnlyAtStandby), Act::Claim],
        ),
        (
            written,
            Log::Absent,
            [Act::Claim, Wait(OnlyAtStandby), Act::Claim],
        ),
        (empty, empty, [Act::Claim, Wait(ActiveHere), Wait(Empty)]),
        (
            written,
            empty,
            [Act::Claim, Wait(NoActiveCluster), Act::Claim],
        ),
        (
            empty,
            written,
            [Wait(NoActiveCluster), Wait(ActiveHere), Wait(ActiveHere)],
        ),
        (written, written, [Wait(NoActiveCluster); 3]),
    ] {
        let act = |direction| {
            let promoted = |side| (direction == side).then(|| command(0, 10, None));
            let snapshot = Snapshot {
                source_commands: promoted(Direction::Source),
                destination_commands: promoted(Direction::Destination),
                ..snapshot(
                    Link::Mutual,
                    with_logs(facts(None, None), source, destination),
                )
            };
            plan(&snapshot).topics["t"].act
        };
        let acts = [Direction::Source, Direction::Destination, Direction::Open].map(act);
        assert_eq!(acts, wanted, "{source:?} {destination:?}");
    }
}

#[test]
fn a_failover_of_all_topics_by_an_old_version_sets_the_direction_of_new_topics() {
    let stopped = TopicValue {
        stopped_with_all: true,
        ..stopped_there(2)
    };
    let planned = plan(&Snapshot {
        destination_commands: Some(command(0, 10, None)),
        ..snapshot(Link::Mutual, facts(Some(stopped_here(1)), Some(stopped)))
    });

    assert_eq!(planned.new_topics, Direction::Source);
    assert_eq!(planned.cluster_settings(), Direction::Source);
    assert_eq!(planned.updates[0].new.own, None);
}

#[test]
fn denying_writes_or_removing_records_requires_a_confirmed_direction_and_readable_state() {
    use NoStandby::{NoCommand, NotCopied, Unread};
    let first_copy = facts(Some(copying(1)), None);
    let of_empty_topic = with_logs(
        first_copy.clone(),
        log(SOURCE, false),
        log(DESTINATION, true),
    );
    let with_configs = |held_configs| TopicFacts {
        held_configs,
        ..first_copy.clone()
    };
    let chosen = TopicFacts {
        is_chosen: true,
        ..of_empty_topic.clone()
    };

    let rows = [
        (Link::Mutual, first_copy.clone(), None),
        (Link::NeverRan, first_copy.clone(), None),
        (
            Link::Mutual,
            facts(Some(copying(2)), Some(stopped_there(1))),
            None,
        ),
        (Link::Mutual, chosen, None),
        (Link::Mutual, of_empty_topic.clone(), Some(NoCommand)),
        (Link::Unreadable, first_copy.clone(), Some(Unread)),
        (
            Link::Mutual,
            facts(Some(copying(2)), Some(copying(1))),
            Some(Unread),
        ),
        (
            Link::Mutual,
            with_configs(HeldConfigs::Unknown),
            Some(Unread),
        ),
        (
            Link::Mutual,
            with_configs(HeldConfigs::Removed),
            Some(NotCopied),
        ),
        (
            Link::Mutual,
            facts(Some(stopped_here(1)), None),
            Some(NotCopied),
        ),
    ];
    for (row, (link, topic, wanted)) in rows.into_iter().enumerate() {
        let planned = plan_topic(link, topic);
        assert_eq!(
            (planned.fence.err(), planned.repair.err()),
            (wanted, wanted),
            "row {row}"
        );
    }

    let recovered = TopicFacts {
        has_permit: true,
        ..of_empty_topic
    };
    let planned = plan_topic(Link::Mutual, recovered);
    assert!(planned.repair.is_ok() && planned.fence.is_err());
}

fn with_command(mut site: Site, commands: Commands) -> Site {
    site.commands = Some(commands);
    site
}

/// A topic that a switch has made active at the source, and that the mirror copies.
fn switched_to_source() -> TopicFacts {
    let mut topic = facts(Some(copying(2)), Some(stopped_there(1)));
    let mut switch = command(1, 10, None);
    switch.own.as_mut().unwrap().cause = PromotionCause::Switch;
    topic.source = with_command(topic.source, switch);
    topic
}

fn declared_on_both() -> TopicFacts {
    with_logs(
        facts(None, None),
        log(SOURCE, false),
        log(DESTINATION, false),
    )
}

/// A pair whose first start has made the source the standby of new topics.
fn begun_at_destination(topics: Vec<(&str, TopicFacts)>) -> Plan {
    plan(&Snapshot {
        topics: topics
            .into_iter()
            .map(|(name, facts)| (name.into(), facts))
            .collect(),
        source_commands: Some(Commands {
            turn: 1,
            ..Commands::default()
        }),
        ..snapshot(Link::Mutual, TopicFacts::default())
    })
}

#[test]
fn new_topics_are_active_on_the_new_cluster_once_all_topics_were_switched_one_by_one() {
    let planned = begun_at_destination(vec![
        ("moved", switched_to_source()),
        ("new", declared_on_both()),
    ]);

    assert_eq!(planned.new_topics, Direction::Source);
    assert_eq!(planned.topics["new"].act, Act::Claim);
    let recorded = planned
        .updates
        .iter()
        .find(|update| update.scope == Scope::NewTopics);
    assert_eq!(recorded.map(|update| update.new.turn), Some(2));
}

#[test]
fn a_recreated_topic_on_the_old_cluster_keeps_new_topics_active_there() {
    for (on_old_cluster, new_topics) in [
        (log(NEW, true), Direction::Destination),
        (Log::Absent, Direction::Source),
    ] {
        let mirrored_from_there = TopicValue {
            source_topic_id: DESTINATION,
            destination_topic_id: SOURCE,
            ..copying(1)
        };
        let mut unmirrored = facts(None, Some(mirrored_from_there));
        unmirrored.source.is_unmirrored = true;
        unmirrored.destination.log = on_old_cluster;

        let planned = begun_at_destination(vec![
            ("moved", switched_to_source()),
            ("unmirrored", unmirrored),
        ]);
        assert_eq!(planned.new_topics, new_topics, "{on_old_cluster:?}");
    }
}

#[test]
fn a_stale_topic_listing_is_not_mistaken_for_a_switch_of_all_topics() {
    let unlisted = with_logs(facts(None, Some(copying(1))), Log::Absent, Log::Absent);
    let planned = begun_at_destination(vec![("moved", switched_to_source()), ("stays", unlisted)]);

    let mut scopes = planned.updates.iter().map(|update| &update.scope);
    assert!(!scopes.any(|scope| *scope == Scope::NewTopics));
}

#[test]
fn writes_to_a_new_topics_copy_are_not_denied_while_both_clusters_have_active_topics() {
    let fence_beside = |other: TopicFacts| {
        let planned = plan(&Snapshot {
            topics: [
                ("new".into(), facts(Some(copying(1)), None)),
                ("other".into(), other),
            ]
            .into(),
            destination_commands: Some(Commands {
                turn: 1,
                ..Commands::default()
            }),
            ..snapshot(Link::Mutual, TopicFacts::default())
        });
        planned.topics["new"].fence.err()
    };
    let only_at_destination =
        |is_written| with_logs(facts(None, None), Log::Absent, log(DESTINATION, is_written));

    assert_eq!(fence_beside(facts(Some(copying(1)), None)), None);
    assert_eq!(fence_beside(declared_on_both()), None);
    assert_eq!(fence_beside(only_at_destination(false)), None);

    let switched = facts(Some(stopped_here(1)), None);
    let written_on_both = facts(None, None);
    for other in [switched, written_on_both, only_at_destination(true)] {
        assert_eq!(fence_beside(other), Some(NoStandby::NoCommand));
    }
}

#[test]
fn one_topic_that_is_active_on_both_clusters_does_not_block_mirroring_new_topics() {
    let mut released = facts(Some(copying(1)), None);
    released.held_configs = HeldConfigs::Removed;
    let new = with_logs(facts(None, None), log(SOURCE, true), Log::Absent);
    let topics = [
        ("released", released),
        ("copied", facts(Some(copying(1)), None)),
        ("new", new),
    ];

    let planned = plan(&Snapshot {
        topics: topics.map(|(name, facts)| (name.into(), facts)).into(),
        destination_commands: Some(Commands {
            turn: 1,
            ..Commands::default()
        }),
        ..snapshot(Link::Mutual, TopicFacts::default())
    });

    assert_eq!(planned.topics["released"].direction, Direction::Conflict);
    assert_eq!(planned.topics["new"].act, Act::Claim);
}

#[test]
fn lost_state_records_cause_a_conflict_instead_of_a_failback() {
    let stopped_at_source = |turn, seen_ms| {
        let mut topic = facts(None, Some(stopped_there(turn)));
        topic.source = with_command(topic.source, command(turn, 10, seen_ms));
        snapshot(Link::Mutual, topic)
    };
    let outcome = |snapshot: &Snapshot| {
        let planned = plan(snapshot).topics["t"];
        (planned.act, planned.lost_records_at)
    };
    let waits = (Wait(WaitCause::Conflict), Some(Side::Destination));

    let mut first_failover = stopped_at_source(1, None);
    assert_eq!(outcome(&first_failover), (Act::Claim, None));

    first_failover.state_topics.destination = StateTopic::Replaced;
    assert_eq!(outcome(&first_failover), waits);

    let after_a_command_of_this_site = stopped_at_source(2, Some(5));
    assert_eq!(outcome(&after_a_command_of_this_site), waits);
}

#[test]
fn a_site_that_lost_its_state_topic_does_not_mirror_into_its_empty_topics() {
    let mut empty = with_logs(
        facts(None, None),
        log(SOURCE, true),
        log(DESTINATION, false),
    );
    empty.source.commands = Some(command(1, 10, None));
    let mut stopped = facts(None, Some(stopped_there(1)));
    stopped.source = with_command(stopped.source, command(1, 10, None));

    let mut after_failover = snapshot(Link::Mutual, empty);
    after_failover.topics.insert("stopped".into(), stopped);
    assert_eq!(plan(&after_failover).topics["t"].act, Act::Claim);

    after_failover.state_topics.destination = StateTopic::Replaced;
    assert_eq!(plan(&after_failover).topics["t"].act, Wait(NoActiveCluster));
}

#[test]
fn a_switch_waits_for_a_new_topic_whose_end_offsets_are_not_read_yet() {
    let unread = |id| Log::Listed {
        id,
        is_written: None,
    };
    let topic = with_logs(facts(None, None), unread(SOURCE), unread(DESTINATION));

    let planned = plan(&snapshot(Link::Mutual, topic));
    assert_eq!(planned.topics["t"].act, Wait(LogUnread));
    assert!(planned.would_begin("t"));
}

#[test]
fn only_a_failover_approves_removing_diverged_records() {
    let without_command = || facts(Some(copying(2)), Some(stopped_there(1)));
    let mut failover = without_command();
    failover.source = with_command(failover.source, command(1, 10, None));
    let chosen = TopicFacts {
        is_chosen: true,
        ..failover.clone()
    };
    let mut old_switch = without_command();
    old_switch.source.was_switched = true;

    let cases = [
        ("a failover", failover, true),
        ("a stop of version 0.3.0", without_command(), true),
        ("a switch", switched_to_source(), false),
        ("a switch of version 0.3.0", old_switch, false),
        ("a start by an operator", chosen, false),
        ("the first start", facts(Some(copying(1)), None), false),
    ];
    for (case, topic, gives_permit) in cases {
        assert_eq!(
            plan_topic(Link::Mutual, topic).follows_failover,
            gives_permit,
            "{case}"
        );
    }
}

#[test]
fn a_failover_of_an_already_switched_topic_is_recorded_as_needless() {
    let switched = switched_to_source();
    let mut seen_from_source = facts(Some(stopped_here(1)), Some(copying(2)));
    seen_from_source.destination.commands = switched.source.commands;

    let recorded = topic_after_command(
        Link::Mutual,
        &seen_from_source,
        PromotionCause::Failover,
        20,
    );

    assert_eq!(
        recorded.own.map(|own| own.cause),
        Some(PromotionCause::NeedlessFailover)
    );
}

#[test]
fn missing_state_records_are_no_conflict_if_the_state_topic_was_not_replaced() {
    let mut topic = facts(Some(stopped_here(3)), None);
    topic.destination.commands = Some(command(3, 20, Some(10)));
    let mut after_switch = snapshot(Link::Mutual, topic);
    assert_eq!(
        plan(&after_switch).topics["t"].direction,
        Direction::Conflict
    );

    after_switch.state_topics.source = StateTopic::Same;
    assert_eq!(
        plan(&after_switch).topics["t"].direction,
        Direction::Destination
    );
}
