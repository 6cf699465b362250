//! Tests consumer offset sync: which committed offsets are copied to the destination, and which
//! must not be. The slow tests at the end also cover group configs and Kafka Streams.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use crate::eventually;
use crate::support::daemon::{Daemon, config, state_topic};
use crate::support::groups::{
    commit, commit_as, committed, coordinator, member, offset, set_share_offset, share_group,
    wait_offset, wait_share_offset,
};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, planned};
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::on_answer;
use crate::support::settings::Settings;
use crate::support::status::{wait_mirrored, wait_rounds};
use crate::support::steps::{
    all_ends, arrives, end_of, produce, reconfigure, restart, stop_and_time, wait_in,
};
use crate::support::{HANG, pairs, poll_until};

/// For tests that commit an offset beyond the start of an open transaction.
const NO_WAIT: &str = "max_wait = \"0s\"";

/// Starts a mirror of these topics that frequently syncs the groups whose names start with
/// `groups`.
fn start(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: &[&str],
    groups: &str,
) -> Daemon {
    start_with(source, destination, topics, groups, "")
}

/// Like `start`, with more settings for `[mirror.groups]` in `keys`.
fn start_with(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: &[&str],
    groups: &str,
    keys: &str,
) -> Daemon {
    let extra =
        format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{groups}.*\"]\n{keys}");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    Daemon::start(&config(&from, &to, topics, &extra))
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_empty_groups_are_synced_for_mirrored_topics_only() {
    let (source, destination) = shared_pair().await;
    let topic = unique("memberless");
    let other = unique("unmirrored-other");
    let group = unique("memberless-g");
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
    let elsewhere = unique("memberless-g-elsewhere");
    commit(source, &elsewhere, &[(&other, 0, 9)], "").await;
    let left_out = unique("not-memberless");
    commit(source, &left_out, &[(&topic, 0, 11)], "").await;
    let mut daemon = start(source, destination, &[&topic], "memberless-g");
    let words = || "words".to_owned();
    let wanted = BTreeMap::from([
        ((topic.clone(), 0), (42, words())),
        ((topic.clone(), 1), (0, words())),
    ]);
    // One partition may be mirrored sooner than the other.
    eventually!(
        "both offsets arrive",
        [found = committed(destination, &group).await],
        found == wanted
    );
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
    // An offset reset on the source is synced too.
    commit(source, &group, &[(&topic, 0, 5)], "").await;
    wait_offset(destination, &group, &topic, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_beyond_the_end_of_the_copy_is_capped_until_the_records_arrive() {
    let (source, destination) = shared_pair().await;
    let topic = unique("beyond-end");
    let group = unique("beyond-end-g");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    // Records after the start of an open transaction are not copied.
    let options = ProducerOptions::default().transactional(&unique("beyond-end"));
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(2, 49)).await;
    commit(source, &group, &[(&topic, 0, 90)], "").await;
    let mut daemon = start_with(source, destination, &[&topic], "beyond-end-g", NO_WAIT);
    wait_offset(destination, &group, &topic, 50).await;
    assert_eq!(end_of(destination, &topic).await, 50);
    producer.commit().await;
    wait_offset(destination, &group, &topic, 90).await;
    arrives(source, destination, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_groups_that_consume_on_the_destination_are_not_overwritten() {
    let (source, destination) = shared_pair().await;
    let topic = unique("local-reader");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let groups: Vec<String> = ["gone", "classic", "consumer"]
        .iter()
        .map(|name| unique(&format!("local-reader-g-{name}")))
        .collect();
    let [gone, classic, consumer] = &*groups else {
        panic!("three groups");
    };
    let mut daemon = start(source, destination, &[&topic], "local-reader-g");
    arrives(source, destination, &[&topic]).await;
    // One group has consumed further and left. The other two have active members.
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
    // Once the members are gone, the source's offsets apply again if they are higher.
    drop(members);
    commit(source, gone, &[(&topic, 0, 90)], "").await;
    for (group, wanted) in [(gone, 90), (classic, 20), (consumer, 20)] {
        wait_offset(destination, group, &topic, wanted).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn classic_and_consumer_protocol_groups_resume_from_their_synced_offsets() {
    let (source, destination) = shared_pair().await;
    let topic = unique("two-protocols");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let _daemon = start(source, destination, &[&topic], "two-protocols-g");
    for protocol in ["classic", "consumer"] {
        let group = unique("two-protocols-g");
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
async fn restarts_never_move_a_synced_offset_backwards() {
    let (source, destination) = shared_pair().await;
    let topic = unique("restarts");
    let group = unique("restarts-g");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let mut daemon = start(source, destination, &[&topic], "restarts-g");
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
async fn stopping_a_mirror_syncs_consumer_offsets_one_last_time_and_then_leaves_them_alone() {
    let (source, destination) = shared_pair().await;
    let one = unique("last-round-one");
    let two = unique("last-round-two");
    let group = unique("last-round-g");
    for topic in [&one, &two] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    // With this interval, only the final sync of the stop can copy the offsets.
    let extra = format!("[mirror.groups]\ninterval = \"1h\"\ninclude = [\"{group}\"]\n");
    let from = source.bootstrap();
    let to = destination.bootstrap();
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
    assert_eq!(offset(destination, &group, &one, 0).await, Some(60));
    assert_eq!(offset(destination, &group, &two, 0).await, None);
    poll_until("the topic is given back", async || {
        let said = daemon.log_lines_with(&["original topic configs restored", &one]);
        said.into_iter()
            .next()
            .ok_or_else(|| "no such line".to_owned())
    })
    .await;
    // From here on, the offsets of this topic belong to the destination's consumers.
    reconfigure(&daemon, |file| file.set("mirror.groups.interval", "200ms"));
    restart(&mut daemon).await;
    commit(destination, &group, &[(&one, 0, 10)], "").await;
    commit(source, &group, &[(&one, 0, 70), (&two, 0, 70)], "").await;
    wait_offset(destination, &group, &two, 70).await;
    wait_rounds(&mut daemon, "groups", 2).await;
    assert_eq!(offset(destination, &group, &one, 0).await, Some(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn share_group_offsets_are_synced_with_the_share_group_apis() {
    // `share_groups` says why this test stays off the shared clusters.
    let lent = pairs::plain_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("share-groups");
    let shares = unique("share-groups-g-sh");
    let consumers = unique("share-groups-g-c");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    share_group(source, &shares, &topic).await;
    set_share_offset(source, &shares, &topic, 5).await;
    commit(source, &consumers, &[(&topic, 0, 30)], "").await;
    let mut daemon = start(source, destination, &[&topic], "share-groups-g");
    wait_offset(destination, &consumers, &topic, 30).await;
    wait_share_offset(destination, &shares, &topic, 5).await;
    set_share_offset(source, &shares, &topic, 60).await;
    wait_share_offset(destination, &shares, &topic, 60).await;
    wait_rounds(&mut daemon, "groups", 2).await;
    assert_eq!(daemon.warnings(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn after_downtime_offset_resets_are_synced_but_commits_made_on_the_destination_are_kept() {
    let (source, destination) = shared_pair().await;
    let topic = unique("down");
    let groups = ["quiet", "busy", "moved"].map(|name| format!("{topic}-{name}"));
    let [quiet, busy, moved] = &groups;
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let mut daemon = start(source, destination, &[&topic], &topic);
    let sync = async |group: &str, offset| {
        commit(source, group, &[(&topic, 0, offset)], "").await;
        wait_offset(destination, group, &topic, offset).await;
    };
    // Wait first, so that the partition's own state records are not attributed to the busy group.
    wait_mirrored(&mut daemon, &topic, 0).await;
    sync(quiet, 90).await;
    sync(moved, 20).await;
    for offset in 81..=85 {
        sync(busy, offset).await;
    }
    let state = all_ends(destination, &state_topic(&[&topic])).await;
    for offset in 86..=90 {
        sync(busy, offset).await;
    }
    let later = all_ends(destination, &state_topic(&[&topic])).await;
    assert_eq!(later, state, "a busy group causes no records");

    daemon.kill();
    commit(destination, moved, &[(&topic, 0, 80)], "").await;
    for group in [quiet, busy] {
        commit(source, group, &[(&topic, 0, 30)], "").await;
    }
    let rows = planned(&std::fs::read_to_string(daemon.config_file()).unwrap()).await;
    for (group, action) in [(quiet, "commit"), (busy, "commit"), (moved, "leave")] {
        let row = rows.iter().find(|row| row["name"] == **group);
        assert_eq!(row.unwrap()["action"], action, "{rows:#?}");
    }
    daemon.start_again();
    for group in [quiet, busy] {
        wait_offset(destination, group, &topic, 30).await;
    }
    wait_rounds(&mut daemon, "groups", 2).await;
    assert_eq!(offset(destination, moved, &topic, 0).await, Some(80));
}

#[tokio::test(flavor = "multi_thread")]
async fn on_failback_the_new_sources_offsets_replace_the_old_ones() {
    let (old, new) = shared_pair().await;
    let topic = unique("back");
    let groups = ["reset", "further"].map(|name| format!("{topic}-{name}"));
    let [reset, further] = &groups;
    let beyond = &unique("beyond");
    old.create_topic(&topic, 1, 1, &[]).await;
    produce(old, &topic, 0, &records(1, 100)).await;
    // A source that has lost the end of its log has such an offset.
    for (group, offset) in [(reset, 90), (further, 90), (beyond, 150)] {
        commit(old, group, &[(&topic, 0, offset)], "").await;
    }
    let mut daemon = start(old, new, &[&topic], &topic);
    arrives(old, new, &[&topic]).await;
    stop_and_time(&mut daemon, &topic, 1).await;
    (daemon.wait_logged(&["original topic configs restored", &topic])).await;
    drop(daemon);
    produce(new, &topic, 0, &records(2, 100)).await;
    for (group, offset) in [(reset, 20), (further, 170)] {
        commit(new, group, &[(&topic, 0, offset)], "").await;
    }
    let filter = format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{topic}.*\"]\n");
    let text = config(&new.bootstrap(), &old.bootstrap(), &[&topic], &filter);
    let rows = planned(&text).await;
    for group in [reset, further, beyond] {
        let row = rows.iter().find(|row| row["name"] == **group);
        assert_eq!(row.unwrap()["action"], "commit", "{rows:#?}");
    }
    let _daemon = Daemon::start(&text);
    for (group, wanted) in [(reset, 20), (further, 170), (beyond, 100)] {
        wait_offset(old, group, &topic, wanted).await;
    }
}

/// `ConfigResource.Type.GROUP`.
const GROUP: i8 = 32;

/// Sets a config of a group, or removes it.
async fn configure(
    cluster: &KafkaCluster,
    group: &str,
    key: &'static str,
    value: Option<&'static str>,
) {
    let config = AlterableConfig::default()
        .with_name(key.into())
        .with_config_operation(value.is_none().into())
        .with_value(value.map(StrBytes::from));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP)
        .with_resource_name(group.to_owned().into())
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = cluster.admin(1, &request).await;
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// Waits until exactly these configs are set for a group.
async fn wait_configs(cluster: &KafkaCluster, group: &str, wanted: &[&str]) {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(GROUP)
        .with_resource_name(group.to_owned().into())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    poll_until("the group has its configs", async || {
        let response = cluster.admin(4, &request).await;
        let configs = response.results[0].configs.iter();
        let own = configs.filter(|config| config.config_source == 8);
        let own = own.map(|config| format!("{}={}", config.name, config.value.as_ref().unwrap()));
        let mut own: Vec<String> = own.collect();
        own.sort();
        (own == wanted)
            .then_some(())
            .ok_or_else(|| format!("{own:?}"))
    })
    .await;
}

/// Api key of OffsetFetch.
const OFFSET_FETCH: i16 = 9;

/// Gives every group in an OffsetFetch response this error code.
fn refused_offsets(code: i16) -> Action {
    Action::ReplaceAnswer(on_answer(move |answer: &mut OffsetFetchResponse| {
        for group in &mut answer.groups {
            group.error_code = code;
            group.topics.clear();
        }
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn temporarily_unavailable_offsets_are_not_treated_as_absent() {
    let lent = pairs::proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("late-offsets");
    let group = unique("late-offsets-g");
    source.create_topic(&topic, 2, 1, &[]).await;
    for partition in 0..2 {
        produce(source, &topic, partition, &records(1, 100)).await;
    }
    commit(source, &group, &[(&topic, 0, 10)], "").await;
    let mut daemon = start_with(source, destination, &[&topic], "late-offsets-g", NO_WAIT);
    wait_offset(destination, &group, &topic, 10).await;
    // A pending transactional offset in one partition must not hide the committed offset of
    // another.
    let id = unique("late-offsets");
    let options = ProducerOptions::default().transactional(&id);
    let direct = source.direct_bootstrap();
    let producer = Producer::new(&direct, &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(2, 1)).await;
    producer.send_offset(&direct, &group, &topic, 40).await;
    commit(source, &group, &[(&topic, 1, 90)], "").await;
    eventually!(
        "the finished commit arrives",
        [found = offset(destination, &group, &topic, 1).await],
        found == Some(90)
    );
    eventually!(
        "the open commit is counted",
        [
            name = "truemirror_group_offsets_skipped_total",
            count = daemon.metric_sum(name, &[("reason", "unstable")]).await
        ],
        count >= 2.0
    );
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(10));
    producer.commit().await;
    wait_offset(destination, &group, &topic, 40).await;
    // Then two rounds receive COORDINATOR_NOT_AVAILABLE instead of offsets.
    let refused = Rule::on(OFFSET_FETCH, refused_offsets(15));
    source.proxy().add_and_wait_until_applied(refused).await;
    commit(source, &group, &[(&topic, 0, 50)], "").await;
    let failures = ("truemirror_sync_failures_total", [("task", "groups")]);
    let before = daemon.metric_sum(failures.0, &failures.1).await;
    eventually!(
        "rounds fail",
        [count = daemon.metric_sum(failures.0, &failures.1).await - before],
        count >= 2.0
    );
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(40));
    let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
    let words =
        format!("mirror test, groups: group {group} on the source: COORDINATOR_NOT_AVAILABLE");
    assert!(shown.contains(&words), "{words} in\n{shown}");
    source.proxy().clear();
    wait_offset(destination, &group, &topic, 50).await;
    eventually!(
        "describe is without it",
        [shown = done(&mut daemon, &["describe", "--mirror", "test"]).await],
        !shown.contains("mirror test, groups")
    );
    // The error was transient, so no warning was logged.
    assert_eq!(daemon.warnings(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_synced_once_a_source_that_was_frozen_at_startup_recovers() {
    let lent = pairs::proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("frozen-source");
    let group = unique("frozen-source-g");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    commit(source, &group, &[(&topic, 0, 70)], "").await;
    source.pause(1);
    let daemon = start(source, destination, &[&topic], "frozen-source-g");
    daemon.wait_logged(&["WARN", "cannot be reached"]).await;
    source.resume(1);
    wait_offset(destination, &group, &topic, 70).await;
}

/// For `tests/run full`: a broker restarts, and Java applications run.
mod long {
    use kafka_protocol::messages::ListGroupsRequest;

    use super::*;
    use crate::brokers::protocol;
    use crate::configs::quotas::{set_quota, wait_quotas};
    use crate::support::checker::read_all;
    use crate::support::daemon::another_mirror;
    use crate::support::kafka::ClusterOptions;
    use crate::support::producer::TestRecord;
    use crate::support::streams::Count;

    #[tokio::test(flavor = "multi_thread")]
    async fn group_configs_follow_the_source_and_only_synced_ones_are_removed() {
        const RESET: &str = "share.auto.offset.reset";
        const EARLIEST: &str = "share.auto.offset.reset=earliest";
        const OWN: &str = "share.isolation.level=read_committed";
        // The mirrors of other tests would copy the configs of these groups between shared
        // clusters.
        let start_cluster = |name| KafkaCluster::start(ClusterOptions::version(name, "4.4.0"));
        let (source, destination) = &tokio::join!(
            start_cluster("group-configs-a"),
            start_cluster("group-configs-b")
        );
        let topic = unique("group-configs");
        let left_out = unique("left-out");
        // The group has never had a member.
        let group = format!("{topic}-g");
        source.create_topic(&topic, 1, 1, &[]).await;
        for group in [&left_out, &group] {
            configure(source, group, RESET, Some("earliest")).await;
        }
        configure(
            destination,
            &group,
            "share.isolation.level",
            Some("read_committed"),
        )
        .await;
        wait_configs(source, &group, &[EARLIEST]).await;
        let mut daemon = start(source, destination, &[&topic], &topic);
        wait_configs(destination, &group, &[EARLIEST, OWN]).await;
        wait_configs(destination, &left_out, &[]).await;
        let (_, printed) = check(&daemon.config_file(), &["--json"]).await;
        assert!(printed.contains("AlterConfigs for 1 group"), "{printed}");
        assert_eq!(daemon.warnings(), Vec::<String>::new());

        daemon.kill();
        configure(source, &group, RESET, None).await;
        wait_configs(source, &group, &[]).await;
        let rows = planned(&std::fs::read_to_string(daemon.config_file()).unwrap()).await;
        let rows: Vec<_> = (rows.iter().filter(|row| row["what"] == "group config"))
            .map(|row| {
                (
                    row["name"].as_str().unwrap(),
                    row["action"].as_str().unwrap(),
                )
            })
            .collect();
        assert_eq!(rows, [(&*format!("{group} {RESET}"), "remove")]);
        daemon.start_again();
        wait_configs(destination, &group, &[OWN]).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn two_sources_do_not_undo_each_others_group_configs_and_quotas() {
        const RESET: &str = "share.auto.offset.reset";
        const RATE: &str = "producer_byte_rate";
        const USER: (&str, &str) = ("user", "app");
        let start_cluster = |name| KafkaCluster::start(ClusterOptions::version(name, "4.4.0"));
        let (a, b, hub) = &tokio::join!(
            start_cluster("region-a"),
            start_cluster("region-b"),
            start_cluster("hub")
        );
        for (region, topic, reset, rate) in [(a, "a", "earliest", 1e9), (b, "b", "latest", 2e9)] {
            region.create_topic(topic, 1, 1, &[]).await;
            commit(region, "g", &[(topic, 0, 0)], "").await;
            configure(region, "g", RESET, Some(reset)).await;
            configure(region, "of-other-topics", RESET, Some(reset)).await;
            set_quota(region, USER, RATE, Some(rate)).await;
        }
        let keys = "[mirror.quotas]\nsync = true\n[mirror.groups]\ninterval = '1s'\n";
        let from_b = another_mirror("z", &b.direct_bootstrap(), &["b"]);
        let more = format!("{keys}{from_b}{keys}");
        let mut daemon = Daemon::start(&config(
            &a.direct_bootstrap(),
            &hub.direct_bootstrap(),
            &["a"],
            &more,
        ));

        daemon
            .wait_logged(&["WARN", "a different value for this group config"])
            .await;
        wait_rounds(&mut daemon, "quotas", 6).await;
        wait_configs(hub, "g", &["share.auto.offset.reset=earliest"]).await;
        wait_quotas(hub, USER, &[(RATE, 2e9)]).await;
        let changes = |daemon: &Daemon| {
            ["client quota set", "group config changed"]
                .map(|words| daemon.log_lines_with(&[words]).len())
        };
        let settled = changes(&daemon);
        wait_rounds(&mut daemon, "quotas", 6).await;
        assert_eq!(changes(&daemon), settled);
        wait_configs(hub, "of-other-topics", &[]).await;

        configure(a, "g", RESET, None).await;
        set_quota(b, USER, RATE, None).await;
        wait_configs(hub, "g", &["share.auto.offset.reset=latest"]).await;
        wait_quotas(hub, USER, &[(RATE, 1e9)]).await;

        configure(b, "g", RESET, None).await;
        wait_configs(hub, "g", &[]).await;
    }

    /// Runs `tests/kafka/streams/Count.java` until its group has committed the end of `in`.
    async fn count(cluster: &KafkaCluster) {
        let mut application = Count::launch("in", "out", &[]).await;
        application.start(&cluster.direct_bootstrap()).await;
        let end = end_of(cluster, "in").await;
        poll_until("the application has read its input", async || {
            application.assert_alive();
            let found = offset(cluster, "app", "in", 0).await;
            (found == Some(end))
                .then_some(())
                .ok_or_else(|| format!("{found:?}"))
        })
        .await;
        assert_eq!(application.close().await, [""; 0]);
        let groups = cluster.admin(5, &ListGroupsRequest::default()).await.groups;
        let group = groups
            .iter()
            .find(|group| *group.group_id == *"app")
            .unwrap();
        assert_eq!(group.group_type.to_lowercase(), "streams");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_streams_application_counts_each_record_once_across_failover_and_failback() {
        let options = |name| {
            ClusterOptions::version(name, "4.4.0")
                .with("group.streams.initial.rebalance.delay.ms", "0")
        };
        let (a, b) = tokio::join!(
            KafkaCluster::start(options("streams-a")),
            KafkaCluster::start(options("streams-b"))
        );
        let topics = ["in", "out", "app-counts-changelog"];
        for topic in ["in", "out"] {
            a.create_topic(topic, 1, 1, &[]).await;
        }
        configure(&a, "app", "streams.num.standby.replicas", Some("1")).await;
        let input = vec![TestRecord::new("key", "value"); 10];
        for (active, passive) in [(&a, &b), (&b, &a)] {
            produce(active, "in", 0, &input).await;
            count(active).await;
            let mut daemon = start(active, passive, &topics, "app");
            arrives(active, passive, &topics).await;
            wait_offset(passive, "app", "in", end_of(active, "in").await).await;
            wait_configs(passive, "app", &["streams.num.standby.replicas=1"]).await;
            for topic in topics {
                stop_and_time(&mut daemon, topic, 1).await;
                (daemon.wait_logged(&["original topic configs restored", topic])).await;
            }
        }
        produce(&a, "in", 0, &input).await;
        count(&a).await;
        let counts = read_all(&a.direct_bootstrap(), "out", "read_committed").await;
        assert_eq!(counts.len(), 30, "{counts:#?}");
        for number in 1..=30 {
            let words = format!("count {number}.");
            assert!(
                counts.iter().any(|record| record.contains(&words)),
                "{counts:#?}"
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn offsets_go_to_each_groups_coordinator_and_survive_its_restart() {
        let lent = protocol::proxied_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("two-coordinators");
        source.create_topic(&topic, 1, 2, &[]).await;
        produce(source, &topic, 0, &records(1, 100)).await;
        let mut groups = Vec::new();
        let mut of_first = 0;
        while groups.len() < 10 {
            let group = unique("two-coordinators-g");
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
        let from = source.bootstrap();
        let to = destination.bootstrap();
        let extra = "[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"two-coordinators-g.*\"]\n";
        let one_server = to.split(',').next().unwrap();
        let _daemon = Daemon::start(&config(&from, one_server, &[&topic], extra));
        arrives(10).await;
        destination.stop(1).await;
        wanted(30).await;
        destination.start_again(1);
        arrives(30).await;
    }
}
