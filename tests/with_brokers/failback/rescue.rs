//! Tests the rescue topic of a diverged destination topic that is deleted. It must contain exactly
//! the records that only the destination had, even after a crash midway. The tests read topics with
//! an independent client, not with truemirror's code.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use regex::Regex;

use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{described, done};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, odd_records, records};
use crate::support::proxy::{Action, Rule};
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, end_of, produce, stop_with_control_record, wait_in};

const PRODUCE: i16 = 0;

/// The rescue topics of a topic.
pub(crate) async fn rescue_topics(cluster: &KafkaCluster, topic: &str) -> Vec<String> {
    topics_with_prefix(cluster, &format!("__truemirror_rescue.{topic}.")).await
}

pub(crate) async fn topics_with_prefix(cluster: &KafkaCluster, prefix: &str) -> Vec<String> {
    let request = MetadataRequest::default().with_topics(None);
    let answer = cluster.admin(12, &request).await;
    let names = answer.topics.into_iter().filter_map(|topic| topic.name);
    let names = names.map(|name| name.0.to_string());
    names.filter(|name| name.starts_with(prefix)).collect()
}

/// The records that the first cluster shows and the second does not.
pub(crate) async fn only_at(
    one: &KafkaCluster,
    other: &KafkaCluster,
    topic: &str,
) -> BTreeSet<String> {
    let other = read_all(&other.direct_bootstrap(), topic, "read_committed").await;
    let other: BTreeSet<String> = other.into_iter().collect();
    let one = read_all(&one.direct_bootstrap(), topic, "read_committed").await;
    one.into_iter()
        .filter(|record| !other.contains(record))
        .collect()
}

/// Returns the records of a rescue topic, one line each, with their original partitions, offsets
/// and timestamps.
pub(crate) async fn restored(cluster: &KafkaCluster, rescue_topic: &str) -> Vec<String> {
    let place = Regex::new(
        r#"^\d+: offset \d+, CreateTime\(\d+\), (?s:(.*))headers \[(?s:(.*?))(?:, )?"truemirror.partition"="(\d+)", "truemirror.offset"="(\d+)", "truemirror.timestamp"="(\d+)"\]$"#,
    )
    .unwrap();
    let saved = read_all(&cluster.direct_bootstrap(), rescue_topic, "read_committed").await;
    let saved = saved.iter().map(|line| {
        let found = place.captures(line).unwrap_or_else(|| panic!("{line}"));
        let content = &found[1];
        let headers = &found[2];
        format!(
            "{}: offset {}, CreateTime({}), {content}headers [{headers}]",
            &found[3], &found[4], &found[5]
        )
    });
    saved.collect()
}

fn recreating(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topic: &str,
    more: &str,
) -> Daemon {
    let policy = format!("[mirror.policy]\non_divergence = \"recreate\"\n{more}");
    Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[topic],
        &policy,
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_records_are_saved_to_a_rescue_topic_and_survive_the_deletion_of_their_topic_and_a_crash()
 {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("rescue");
    source.create_topic(&topic, 2, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 3_000)).await;
    produce(source, &topic, 1, &records(2, 50)).await;
    let mut daemon = recreating(source, destination, &topic, "");
    for index in 0..2 {
        wait_mirrored(&mut daemon, &topic, index).await;
    }
    done(
        &mut daemon,
        &["stop", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    for index in 0..2 {
        wait_in(&mut daemon, &topic, index, "STOPPED").await;
    }
    // Both clusters receive records independently.
    produce(source, &topic, 0, &records(3, 40)).await;
    produce(destination, &topic, 0, &records(4, 9_000)).await;
    produce(destination, &topic, 1, &odd_records(5)).await;
    let options = ProducerOptions::default().transactional(&unique("rescue"));
    let producer = Producer::new(&destination.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 1, &records(6, 10)).await;
    producer.abort().await;
    producer.begin().await;
    producer.produce(&topic, 1, &records(7, 10)).await;
    producer.commit().await;
    let lost = only_at(destination, source, &topic).await;
    assert!(lost.len() > 9_010, "{}", lost.len());

    // Each batch takes a second, so that the process dies between two of them.
    let proxy = destination.proxy();
    proxy.add(Rule::on(
        PRODUCE,
        Action::DelayRequest(Duration::from_secs(1)),
    ));
    done(
        &mut daemon,
        &["start", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    let rescue_topic = poll_until("the first records are saved", async || {
        let names = rescue_topics(destination, &topic).await;
        let [name] = &names[..] else {
            return Err(format!("{names:?}"));
        };
        let end = end_of(destination, name).await;
        (end > 0)
            .then(|| name.clone())
            .ok_or_else(|| end.to_string())
    })
    .await;
    daemon.kill();
    let saved = restored(destination, &rescue_topic).await.len();
    assert!(saved < lost.len(), "the process died too late: {saved}");
    proxy.clear();
    daemon.start_again();
    for index in 0..2 {
        wait_in(&mut daemon, &topic, index, "MIRRORING").await;
    }
    arrives(source, destination, &[&topic]).await;
    assert_eq!(
        rescue_topics(destination, &topic).await,
        std::slice::from_ref(&rescue_topic)
    );
    let saved = restored(destination, &rescue_topic).await;
    assert_eq!(saved.len(), lost.len());
    let saved: BTreeSet<String> = saved.into_iter().collect();
    let other = saved.symmetric_difference(&lost).next();
    assert_eq!(other, None);
    let shown = described(&mut daemon).await;
    assert_eq!(shown[0]["rescueTopic"], rescue_topic.as_str(), "{shown:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rescue_topic_is_created_if_no_record_has_diverged_or_rescue_is_disabled() {
    let (source, destination) = shared_pair().await;
    for (more, written) in [("", 0), ("rescue = false\n", 5)] {
        let topic = unique("no-rescue");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 20)).await;
        let mut daemon = recreating(source, destination, &topic, more);
        wait_mirrored(&mut daemon, &topic, 0).await;
        stop_with_control_record(&mut daemon, (source, destination), &topic).await;
        if written > 0 {
            produce(destination, &topic, 0, &records(2, written)).await;
        }
        done(
            &mut daemon,
            &["start", "--mirror", "test", "--topics", &topic, "--yes"],
        )
        .await;
        wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
        arrives(source, destination, &[&topic]).await;
        assert!(
            rescue_topics(destination, &topic).await.is_empty(),
            "{more}"
        );
        assert_eq!(
            described(&mut daemon).await[0]["rescueTopic"],
            serde_json::Value::Null
        );
    }
}
