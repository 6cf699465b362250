//! What others do at the destination, on real Kafka: they forget offsets of groups, change retention, have other defaults, and use topics
//! that were stopped.

use std::collections::BTreeMap;

use kafka_protocol::messages::{DeleteGroupsRequest, GroupId};
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;

use crate::state_cases::proxied_pair;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, committed, coordinator};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, planned};
use crate::support::producer::records;
use crate::support::steps::{arrives, end_of, produce, start, wait_config, wait_in};
use crate::support::{HANG, client, poll_until};

async fn delete_group(cluster: &KafkaCluster, group: &str) {
    let name = GroupId(StrBytes::from_string(group.into()));
    let request = DeleteGroupsRequest::default().with_groups_names(vec![name]);
    let broker = cluster.internal_address(coordinator(cluster, group).await);
    let answer = client::call(broker, 2, &request, HANG).await.unwrap();
    assert_eq!(answer.results[0].error_code, 0, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_the_destination_forgot_comes_back_and_new_metadata_follows() {
    let (source, destination) = shared_pair().await;
    let (topic, group) = (unique("forgot"), unique("forgot-g"));
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let extra = format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{group}\"]\n");
    let (from, to) = (source.bootstrap(), destination.bootstrap());
    let _daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
    let arrives = async |metadata: &str| {
        let wanted = BTreeMap::from([((topic.clone(), 0), (42, metadata.to_owned()))]);
        poll_until("the offset arrives", async || {
            let found = committed(destination, &group).await;
            (found == wanted)
                .then_some(())
                .ok_or_else(|| format!("{found:?}"))
        })
        .await;
    };
    for metadata in ["a", "b"] {
        commit(source, &group, &[(&topic, 0, 42)], metadata).await;
        arrives(metadata).await;
    }
    delete_group(destination, &group).await;
    arrives("b").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_kept_after_a_stop_as_the_defaults_of_the_source_have_it() {
    let turn = proxied_pair().await;
    let (source, destination) = (turn.source, turn.destination);
    let topic = unique("defaults");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    // Brokers of the tests keep records for ever.
    let week = [("log.retention.ms", Some("604800000"))];
    destination.alter_config(&ConfigOf::AllBrokers, &week).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
    assert!(shown.contains("retention.ms=-1"), "{shown}");
    let stop = ["stop", "--mirror", "test", "--topics", &topic, "--yes"];
    done(&mut daemon, &stop).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    daemon
        .wait_logged(&["topic has its own configs again", &topic])
        .await;
    wait_config(destination, &topic, "retention.ms", "-1").await;
    let default = [("log.retention.ms", None)];
    destination
        .alter_config(&ConfigOf::AllBrokers, &default)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_that_is_put_back_again_and_again_is_held_and_told_once() {
    let (source, destination) = shared_pair().await;
    let topic = unique("fought");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let daily = text.replace(
        "metadata_refresh_interval = \"1s\"",
        "metadata_refresh_interval = \"1h\"",
    );
    let mut daemon = Daemon::start(&daily);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    // A busy broker shows the old value for a while, so a change can count together with the next one.
    let change = async || {
        let week = [("retention.ms", Some("604800000"))];
        destination
            .ask_config(&ConfigOf::Topic(topic.clone()), &week)
            .await;
        wait_config(destination, &topic, "retention.ms", "-1").await;
    };
    let said = || daemon.log_lines_with(&["WARN", "strimzi.io/managed=false", &topic]);
    poll_until("the other program is named", async || {
        change().await;
        (!said().is_empty()).then_some(()).ok_or_else(String::new)
    })
    .await;
    change().await;
    change().await;
    assert_eq!(said().len(), 1, "{:#?}", said());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_topic_is_not_deleted_by_another_mirror_until_an_operator_starts_it_there() {
    let (source, destination) = shared_pair().await;
    let topic = unique("promoted");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let policy = "[mirror.policy]\non_divergence = \"recreate\"\n";
    let (from, to) = (source.bootstrap(), destination.bootstrap());
    let text = config(&from, &to, &[&topic], policy);
    let mirror = text.split("[[mirror]]").nth(1).unwrap();
    let another = mirror.replace("\"test\"", "\"zest\"");
    let twice = format!("{text}\n[[mirror]]{another}");
    let mut daemon = Daemon::start(&twice);
    let has = |mirror: &Value| mirror["partitions"][0]["lag_records"] == 0;
    let refused = |mirror: &Value, words: &str| mirror["topic_errors"].to_string().contains(words);
    let status = daemon
        .wait_until("one has it, the other is refused", |status| {
            let (a, b) = (&status["mirrors"][0], &status["mirrors"][1]);
            let words = "mirrors this topic";
            (has(a) && refused(b, words)) || (has(b) && refused(a, words))
        })
        .await;
    let is_first = has(&status["mirrors"][0]) && !refused(&status["mirrors"][0], "mirrors this");
    let name = |at: usize| status["mirrors"][at]["name"].as_str().unwrap().to_owned();
    let (owner, other) = (name(usize::from(!is_first)), name(usize::from(is_first)));
    let stop = ["stop", "--mirror", &owner, "--topics", &topic, "--yes"];
    done(&mut daemon, &stop).await;
    let words = format!("truemirror start --mirror {other} --topics {topic}");
    daemon
        .wait_logged(&["topic has its own configs again", &topic])
        .await;
    let end = end_of(destination, &topic).await;
    produce(destination, &topic, 0, &records(2, 7)).await;
    daemon
        .wait_until("the other leaves it alone", |status| {
            let mut mirrors = status["mirrors"].as_array().unwrap().iter();
            mirrors.any(|mirror| refused(mirror, &words))
        })
        .await;
    assert_eq!(end_of(destination, &topic).await, end + 7);
    let plan = planned(&twice).await;
    let refused = plan.iter().find(|row| row["action"] == "refused").unwrap();
    assert!(refused.to_string().contains(&words), "{plan:#?}");
    let start = ["start", "--mirror", &other, "--topics", &topic];
    done(&mut daemon, &start).await;
    arrives(source, destination, &[&topic]).await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_and_plan_name_the_existing_topics_that_would_be_deleted() {
    let (source, destination) = shared_pair().await;
    let (empty, other) = (unique("existing-empty"), unique("existing-other"));
    for topic in [&empty, &other] {
        source.create_topic(topic, 1, 1, &[]).await;
        destination.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    produce(destination, &other, 0, &records(2, 5)).await;
    let (from, to) = (source.bootstrap(), destination.bootstrap());
    for (policy, wanted, checked) in [
        (
            "recreate",
            "recreate",
            "run will delete the topic and copy it again",
        ),
        ("fail", "refused", "do not delete the destination topic"),
    ] {
        let policy = format!("[mirror.policy]\non_divergence = \"{policy}\"\n");
        let text = config(&from, &to, &[&empty, &other], &policy);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), &text).unwrap();
        let (_, printed) = check(file.path(), &[]).await;
        let mut lines = printed.lines();
        let named = lines.any(|line| line.contains(&other) && line.contains(checked));
        assert!(named, "{printed}");
        let plan = planned(&text).await;
        let existing = plan.iter().filter(|row| row["what"] == "existing topic");
        let actions: Vec<_> = existing.map(|row| (&row["name"], &row["action"])).collect();
        let (empty, other) = (Value::from(&*empty), Value::from(&*other));
        let (goes_on, wanted) = (Value::from("continue"), Value::from(wanted));
        assert_eq!(
            actions,
            [(&empty, &goes_on), (&other, &wanted)],
            "{plan:#?}"
        );
    }
}
