//! Committed offsets of consumer groups: what arrives at the destination, and what must not. The cases are public faults of other
//! replicators.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::OffsetFetchResponse;
use tokio::time::Instant;

use crate::support::daemon::{Daemon, config};
use crate::support::groups::{
    commit, commit_as, committed, coordinator, member, offset, set_share_offset, share_group,
    share_offset, wait_offset,
};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::done;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::on_answer;
use crate::support::status::{wait_mirrored, wait_rounds};
use crate::support::steps::{arrives, end_of, produce, reconfigure, restart, wait_in};
use crate::support::{HANG, poll_until};
use crate::{protocol, state_cases};

/// A mirror of these topics with groups whose names begin so, synced often.
fn start(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: &[&str],
    groups: &str,
) -> Daemon {
    let extra = format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{groups}.*\"]\n");
    let (from, to) = (source.bootstrap(), destination.bootstrap());
    Daemon::start(&config(&from, &to, topics, &extra))
}

#[tokio::test(flavor = "multi_thread")]
async fn y05_y06_groups_without_members_arrive_and_only_for_mirrored_topics() {
    let (source, destination) = shared_pair().await;
    let (topic, other, group) = (unique("y05"), unique("y06-other"), unique("y05-g"));
    for topic in [&topic, &other] {
        source.create_topic(topic, 2, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    commit(
        source,
        &group,
        &[(&topic, 0, 42), (&topic, 1, 0), (&other, 0, 7)],
        "words",
    )
    .await;
    let elsewhere = unique("y05-g-elsewhere");
    commit(source, &elsewhere, &[(&other, 0, 9)], "").await;
    let left_out = unique("not-y05");
    commit(source, &left_out, &[(&topic, 0, 11)], "").await;
    let mut daemon = start(source, destination, &[&topic], "y05-g");
    let words = || "words".to_owned();
    let wanted = BTreeMap::from([
        ((topic.clone(), 0), (42, words())),
        ((topic.clone(), 1), (0, words())),
    ]);
    // One partition may be mirrored sooner than the other.
    poll_until("both offsets arrive", async || {
        let found = committed(destination, &group).await;
        (found == wanted)
            .then_some(())
            .ok_or_else(|| format!("{found:?}"))
    })
    .await;
    wait_rounds(&mut daemon, "groups", 2).await;
    assert_eq!(committed(destination, &group).await, wanted);
    assert!(committed(destination, &elsewhere).await.is_empty());
    assert!(committed(destination, &left_out).await.is_empty());
    assert_eq!(daemon.metric_sum("truemirror_groups", &[]).await, 1.0);
    let before = daemon
        .metric_sum("truemirror_group_offsets_committed_total", &[])
        .await;
    wait_rounds(&mut daemon, "groups", 2).await;
    let after = daemon
        .metric_sum("truemirror_group_offsets_committed_total", &[])
        .await;
    assert_eq!(after, before, "what has not changed is not committed again");
    // Where the source's operator resets the group, so it is here.
    commit(source, &group, &[(&topic, 0, 5)], "").await;
    wait_offset(destination, &group, &topic, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn y01_y02_an_offset_beyond_the_copy_waits_at_its_end_and_then_goes_on() {
    let (source, destination) = shared_pair().await;
    let (topic, group) = (unique("y02"), unique("y02-g"));
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    // What is behind an open transaction is not copied.
    let options = ProducerOptions::default().transactional(&unique("y02"));
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(2, 49)).await;
    commit(source, &group, &[(&topic, 0, 90)], "").await;
    let mut daemon = start(source, destination, &[&topic], "y02-g");
    wait_offset(destination, &group, &topic, 50).await;
    assert_eq!(end_of(destination, &topic).await, 50);
    producer.commit().await;
    wait_offset(destination, &group, &topic, 90).await;
    arrives(source, destination, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn y03_y09_whoever_reads_at_the_destination_keeps_its_place() {
    let (source, destination) = shared_pair().await;
    let topic = unique("y03");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let groups: Vec<String> = ["gone", "classic", "consumer"]
        .iter()
        .map(|name| unique(&format!("y03-g-{name}")))
        .collect();
    let [gone, classic, consumer] = &*groups else {
        panic!("three groups");
    };
    let mut daemon = start(source, destination, &[&topic], "y03-g");
    arrives(source, destination, &[&topic]).await;
    // One has read on and left, two are there.
    commit(destination, gone, &[(&topic, 0, 80)], "").await;
    let mut members = Vec::new();
    for (group, protocol) in [(classic, "classic"), (consumer, "consumer")] {
        let member = member(destination, group, &topic, protocol).await;
        commit_as(&member, &topic, 10).await;
        members.push(member);
    }
    for group in &groups {
        commit(source, group, &[(&topic, 0, 20)], "").await;
    }
    poll_until("groups are skipped", async || {
        let mut counts = [0.0; 2];
        for (count, reason) in counts.iter_mut().zip(["active", "ahead"]) {
            let name = "truemirror_group_offsets_skipped_total";
            *count = daemon.metric_sum(name, &[("reason", reason)]).await;
        }
        let [active, ahead] = counts;
        // Two groups with members and one that is ahead, in each of two rounds at least.
        (active >= 4.0 && ahead >= 2.0)
            .then_some(())
            .ok_or_else(|| format!("{active} {ahead}"))
    })
    .await;
    assert_eq!(offset(destination, gone, &topic, 0).await, Some(80));
    for group in [classic, consumer] {
        assert_eq!(offset(destination, group, &topic, 0).await, Some(10));
    }
    assert_eq!(daemon.warnings(), Vec::<String>::new());
    // Without members the source's offsets count again, where they are further.
    drop(members);
    commit(source, gone, &[(&topic, 0, 90)], "").await;
    for (group, wanted) in [(gone, 90), (classic, 20), (consumer, 20)] {
        wait_offset(destination, group, &topic, wanted).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn y09_groups_of_both_protocols_go_on_where_they_were() {
    let (source, destination) = shared_pair().await;
    let topic = unique("y09");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let _daemon = start(source, destination, &[&topic], "y09-g");
    for protocol in ["classic", "consumer"] {
        let group = unique("y09-g");
        let there = member(source, &group, &topic, protocol).await;
        commit_as(&there, &topic, 30).await;
        wait_offset(destination, &group, &topic, 30).await;
        let here = member(destination, &group, &topic, protocol).await;
        let first = poll_until("a record", async || match here.poll(Duration::ZERO) {
            Some(Ok(record)) => Ok(rdkafka::Message::offset(&record)),
            other => Err(format!("{other:?}")),
        })
        .await;
        // The first poll may have been made while it waited for its partitions.
        assert!((30..=31).contains(&first), "{protocol}: {first}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn y14_restarts_never_push_an_offset_back() {
    let (source, destination) = shared_pair().await;
    let (topic, group) = (unique("y14"), unique("y14-g"));
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let mut daemon = start(source, destination, &[&topic], "y14-g");
    arrives(source, destination, &[&topic]).await;
    let mut last = -1;
    for wanted in (10..=50).step_by(10) {
        commit(source, &group, &[(&topic, 0, wanted)], "").await;
        let since = Instant::now();
        while last < wanted {
            let found = offset(destination, &group, &topic, 0).await.unwrap_or(-1);
            assert!(found >= last, "{found} after {last}");
            assert!(since.elapsed() < HANG, "{found} and not {wanted}");
            last = found;
        }
        restart(&mut daemon).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn y18_a_stopped_topic_gets_its_groups_a_last_time_and_then_belongs_to_others() {
    let (source, destination) = shared_pair().await;
    let (one, two, group) = (unique("y18-one"), unique("y18-two"), unique("y18-g"));
    for topic in [&one, &two] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    // Only the round at the stop comes in time.
    let extra = format!("[mirror.groups]\ninterval = \"1h\"\ninclude = [\"{group}\"]\n");
    let (from, to) = (source.bootstrap(), destination.bootstrap());
    let mut daemon = Daemon::start(&config(&from, &to, &[&one, &two], &extra));
    arrives(source, destination, &[&one, &two]).await;
    for topic in [&one, &two] {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    commit(source, &group, &[(&one, 0, 60), (&two, 0, 60)], "").await;
    let stop =
        |topic: &str| ["stop", "--mirror", "test", "--topics", topic, "--yes"].map(str::to_owned);
    let stop = stop(&one);
    done(&mut daemon, &stop.each_ref().map(String::as_str)).await;
    wait_in(&mut daemon, &one, 0, "STOPPED").await;
    wait_offset(destination, &group, &one, 60).await;
    assert_eq!(offset(destination, &group, &two, 0).await, None);
    poll_until("the topic is given back", async || {
        let said = daemon.log_lines_with(&["topic has its own configs again", &one]);
        said.into_iter()
            .next()
            .ok_or_else(|| "no such line".to_owned())
    })
    .await;
    // From here on it is the destination's.
    reconfigure(&daemon, "interval = \"1h\"", "interval = \"200ms\"");
    restart(&mut daemon).await;
    commit(destination, &group, &[(&one, 0, 10)], "").await;
    commit(source, &group, &[(&one, 0, 70), (&two, 0, 70)], "").await;
    wait_offset(destination, &group, &two, 70).await;
    wait_rounds(&mut daemon, "groups", 2).await;
    assert_eq!(offset(destination, &group, &one, 0).await, Some(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn y10_share_groups_are_synced_by_their_own_calls() {
    let (source, destination) = shared_pair().await;
    let (topic, shares, consumers) = (unique("y10"), unique("y10-g-sh"), unique("y10-g-c"));
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    share_group(source, &shares, &topic).await;
    set_share_offset(source, &shares, &topic, 5).await;
    commit(source, &consumers, &[(&topic, 0, 30)], "").await;
    let mut daemon = start(source, destination, &[&topic], "y10-g");
    wait_offset(destination, &consumers, &topic, 30).await;
    let arrives = async |wanted: i64| {
        poll_until("the start offset arrives", async || {
            let found = share_offset(destination, &shares, &topic).await;
            (found == Ok(wanted))
                .then_some(())
                .ok_or_else(|| format!("{found:?}"))
        })
        .await;
    };
    arrives(5).await;
    set_share_offset(source, &shares, &topic, 60).await;
    arrives(60).await;
    wait_rounds(&mut daemon, "groups", 2).await;
    assert_eq!(daemon.warnings(), Vec::<String>::new());
}

/// Api key of OffsetFetch.
const OFFSET_FETCH: i16 = 9;

/// Makes every group of an OffsetFetch answer an error.
fn refused_offsets(code: i16) -> Action {
    Action::ReplaceAnswer(on_answer(move |answer: &mut OffsetFetchResponse| {
        for group in &mut answer.groups {
            group.error_code = code;
            group.topics.clear();
        }
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn y08_offsets_that_are_not_known_now_are_not_taken_for_none() {
    let turn = state_cases::proxied_pair().await;
    let (source, destination) = (turn.source, turn.destination);
    let (topic, group) = (unique("y08"), unique("y08-g"));
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    commit(source, &group, &[(&topic, 0, 10)], "").await;
    let mut daemon = start(source, destination, &[&topic], "y08-g");
    wait_offset(destination, &group, &topic, 10).await;
    // Two rounds find a commit that is under way.
    let id = unique("y08");
    let options = ProducerOptions::default().transactional(&id);
    let direct = source.direct_bootstrap();
    let producer = Producer::new(&direct, &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(2, 1)).await;
    producer.send_offset(&direct, &group, &topic, 40).await;
    poll_until("the group is left alone", async || {
        let name = "truemirror_group_offsets_skipped_total";
        let count = daemon.metric_sum(name, &[("reason", "unstable")]).await;
        (count >= 2.0)
            .then_some(())
            .ok_or_else(|| count.to_string())
    })
    .await;
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(10));
    producer.commit().await;
    wait_offset(destination, &group, &topic, 40).await;
    // And two that hear COORDINATOR_NOT_AVAILABLE instead of offsets.
    let refused = Rule::on(OFFSET_FETCH, refused_offsets(15));
    source.proxy().add_and_meet(refused).await;
    commit(source, &group, &[(&topic, 0, 50)], "").await;
    let failures = ("truemirror_sync_failures_total", [("task", "groups")]);
    let before = daemon.metric_sum(failures.0, &failures.1).await;
    poll_until("rounds fail", async || {
        let count = daemon.metric_sum(failures.0, &failures.1).await - before;
        (count >= 2.0)
            .then_some(())
            .ok_or_else(|| count.to_string())
    })
    .await;
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(40));
    let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
    let words =
        format!("mirror test, groups: group {group} at the source: COORDINATOR_NOT_AVAILABLE");
    assert!(shown.contains(&words), "{words} in\n{shown}");
    source.proxy().clear();
    wait_offset(destination, &group, &topic, 50).await;
    poll_until("describe is without it", async || {
        let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
        (!shown.contains("mirror test, groups"))
            .then_some(())
            .ok_or(shown)
    })
    .await;
    // It passed, and nobody was woken for it.
    assert_eq!(daemon.warnings(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn y12_a_source_that_is_frozen_at_the_start_is_synced_when_it_is_back() {
    let turn = state_cases::proxied_pair().await;
    let (source, destination) = (turn.source, turn.destination);
    let (topic, group) = (unique("y12"), unique("y12-g"));
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    commit(source, &group, &[(&topic, 0, 70)], "").await;
    source.pause(1);
    let daemon = start(source, destination, &[&topic], "y12-g");
    daemon.wait_logged(&["WARN", "cannot be reached"]).await;
    source.resume(1);
    wait_offset(destination, &group, &topic, 70).await;
}

/// For `tests/run full`: a broker restarts.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn y13_each_group_is_committed_at_its_own_coordinator_which_may_go_and_come_back() {
        let turn = protocol::proxied_pair().await;
        let (source, destination) = (turn.source, turn.destination);
        let topic = unique("y13");
        source.create_topic(&topic, 1, 2, &[]).await;
        produce(source, &topic, 0, &records(1, 100)).await;
        let mut groups = Vec::new();
        let mut of_first = 0;
        while groups.len() < 10 {
            let group = unique("y13-g");
            let first = coordinator(destination, &group).await == 1;
            if first == (of_first < 5) {
                of_first += u32::from(first);
                groups.push(group);
            }
        }
        let wanted = async |offset: i64| {
            for (number, group) in (0..).zip(&groups) {
                commit(source, group, &[(&topic, 0, offset + number)], "").await;
            }
        };
        let arrives = async |offset: i64| {
            for (number, group) in (0..).zip(&groups) {
                wait_offset(destination, group, &topic, offset + number).await;
            }
        };
        wanted(10).await;
        let (from, to) = (source.bootstrap(), destination.bootstrap());
        let extra = "[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"y13-g.*\"]\n";
        let one_server = to.split(',').next().unwrap();
        let _daemon = Daemon::start(&config(&from, one_server, &[&topic], extra));
        arrives(10).await;
        destination.stop(1).await;
        wanted(30).await;
        destination.start_again(1);
        arrives(30).await;
    }
}
