//! Tests a topic whose compaction has been turned off. The log cleaner of one cluster has left
//! holes that the other cluster does not have. They must not count as divergence, in either
//! direction of mirroring.

use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::offline;
use crate::support::poll_until;
use crate::support::producer::TestRecord;
use crate::support::settings::Settings;
use crate::support::status::wait_mirrored;
use crate::support::steps::{end, end_of, produce, restart, stop_and_time};

/// A cleaner leaves the active segment alone, so only a topic with these configs gets holes.
const CLEANS_AT_ONCE: [(&str, Option<&str>); 2] = [
    ("segment.ms", Some("1")),
    ("min.cleanable.dirty.ratio", Some("0.0")),
];

/// Starts a mirror that fails on divergence and does not sync [`CLEANS_AT_ONCE`].
fn start(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) -> Daemon {
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[topic], "");
    let excluded = ["segment.ms", "min.cleanable.dirty.ratio"];
    Daemon::start(&text.set_list("mirror.topics.config_exclude", &excluded))
}

/// Writes the next version of the only key, and waits for its copy.
async fn copy_version(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) {
    produce(source, topic, 0, &[TestRecord::new("key", "value")]).await;
    wait_for_same_end(
        &source.direct_bootstrap(),
        &destination.direct_bootstrap(),
        &[topic],
    )
    .await;
}

async fn assert_verified(daemon: &Daemon) {
    let (code, printed) = offline("verify", &daemon.config_file(), &["--mirror", "test"]).await;
    assert_eq!(code, Some(0), "{printed}");
}

async fn assert_holes_are_not_divergence(
    old: &KafkaCluster,
    new: &KafkaCluster,
    cleaned: &KafkaCluster,
) {
    let topic = unique("once-compacted");
    let configs = ConfigOf::Topic(topic.clone());
    old.create_topic(&topic, 1, 1, &[("cleanup.policy", "compact")])
        .await;
    let mut forth = start(old, new, &topic);
    wait_mirrored(&mut forth, &topic, 0).await;
    copy_version(old, new, &topic).await;

    cleaned.alter_config(&configs, &CLEANS_AT_ONCE).await;
    poll_until("one cleaner has left holes", async || {
        copy_version(old, new, &topic).await;
        let left = read_all(&cleaned.direct_bootstrap(), &topic, "read_committed").await;
        let has_holes = i64::try_from(left.len()).unwrap() < end_of(cleaned, &topic).await;
        has_holes.then_some(()).ok_or_else(String::new)
    })
    .await;

    old.alter_config(&configs, &[("cleanup.policy", Some("delete"))])
        .await;
    forth.wait_logged(&["topic is no longer compacted"]).await;
    restart(&mut forth).await;
    copy_version(old, new, &topic).await;
    assert_verified(&forth).await;

    stop_and_time(&mut forth, &topic, 1).await;
    end(&mut forth).await;
    let back = start(new, old, &topic);
    copy_version(new, old, &topic).await;
    assert_verified(&back).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_compacted_away_only_on_the_source_do_not_count_as_divergence() {
    let (old, new) = shared_pair().await;
    assert_holes_are_not_divergence(old, new, old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_compacted_away_only_on_the_destination_do_not_count_as_divergence() {
    let (old, new) = shared_pair().await;
    assert_holes_are_not_divergence(old, new, new).await;
}
