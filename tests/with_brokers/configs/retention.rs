//! Tests the retention of mirrored topics when the destination brokers have different defaults, and
//! when another program, such as a Kubernetes operator, keeps changing it.

use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{ConfigOf, SOURCE_RETENTION, shared_pair, unique};
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::{produce, start, wait_config, wait_in};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_gets_the_sources_default_retention_when_its_mirroring_is_stopped() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("defaults");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let week = [("log.retention.ms", Some("604800000"))];
    destination.alter_config(&ConfigOf::AllBrokers, &week).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    let shown = done(&mut daemon, &["describe", "--verbose"]).await;
    assert!(
        shown.contains(&format!("retention.ms={SOURCE_RETENTION}")),
        "{shown}"
    );
    let stop = ["stop", "--mirror", "test", "--topics", &topic, "--yes"];
    done(&mut daemon, &stop).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    daemon
        .wait_logged(&["original topic configs restored", &topic])
        .await;
    wait_config(destination, &topic, "retention.ms", SOURCE_RETENTION).await;
    let default = [("log.retention.ms", None)];
    destination
        .alter_config(&ConfigOf::AllBrokers, &default)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_external_retention_changes_are_reverted_and_logged_once() {
    let (source, destination) = shared_pair().await;
    let topic = unique("fought");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let daily = text.set("mirror.metadata_refresh_interval", "1h");
    let mut daemon = Daemon::start(&daily);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    // A busy broker shows the old value for a while, so a change can count together with the next
    // one.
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
