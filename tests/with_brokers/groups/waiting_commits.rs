//! Tests the timing of consumer offset sync. An offset waits until the records that were written
//! before it, in any topic, have been mirrored. Otherwise an application could skip input whose
//! output is lost in a failover. Busy groups are synced more often than the periodic round over all
//! groups.

use std::slice::from_ref;

use serde_json::Value;

use crate::eventually;
use crate::support::daemon::{Daemon, config, known};
use crate::support::ends::ends;
use crate::support::groups::{commit, offset, wait_offset};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{done, operate, text, topic_command};
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::steps::{arrives, produce, restart, restart_without_source, trim};

const FAILOVER: [&str; 6] = ["failover", "--mirror", "test", "--all", "--yes", "--wait"];

/// An application whose group has read 10 of 100 orders, and whose offset has been synced.
struct Billing {
    source: &'static KafkaCluster,
    destination: &'static KafkaCluster,
    group: String,
    orders: String,
    invoices: String,
    daemon: Daemon,
}

impl Billing {
    /// `keys` are further lines of `[mirror.groups]`.
    async fn start(name: &str, keys: &str) -> Self {
        let (source, destination) = shared_pair().await;
        let [group, orders, invoices] =
            ["g", "orders", "invoices"].map(|part| unique(&format!("{name}-{part}")));
        for topic in [&orders, &invoices] {
            source.create_topic(topic, 1, 1, &[]).await;
            produce(source, topic, 0, &records(1, 100)).await;
        }

        let groups = format!("[mirror.groups]\ninclude = [\"{group}.*\"]\n{keys}");
        let topics = [orders.as_str(), &invoices];
        let file = config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &topics,
            &groups,
        );
        let daemon = Daemon::start(&file);
        arrives(source, destination, &topics).await;

        let mut billing = Self {
            source,
            destination,
            group,
            orders,
            invoices,
            daemon,
        };
        billing.commit(10).await;
        billing.await_synced_offset(10).await;
        billing.await_reported(&[]).await;
        billing
    }

    async fn commit(&self, offset: i64) {
        commit(self.source, &self.group, &[(&self.orders, 0, offset)], "").await;
    }

    async fn await_synced_offset(&self, offset: i64) {
        wait_offset(self.destination, &self.group, &self.orders, offset).await;
    }

    async fn synced_offset(&self) -> Option<i64> {
        offset(self.destination, &self.group, &self.orders, 0).await
    }

    /// Writes invoices after the start of an open transaction, so that they are not copied until it
    /// ends.
    async fn write_held_invoices(&self) -> Producer {
        let options = ProducerOptions::default().transactional(&self.invoices);
        let other = Producer::new(&self.source.direct_bootstrap(), &options).await;
        other.begin().await;
        other.produce(&self.invoices, 0, &records(2, 1)).await;
        produce(self.source, &self.invoices, 0, &records(3, 10)).await;
        other
    }

    /// Returns when a sync round has read all offsets committed on the source so far. It detects
    /// this with a new group, which gets the log start offset in its first round.
    async fn await_round(&self, name: &str) {
        let group = format!("{}-{name}", self.group);
        commit(self.source, &group, &[(&self.orders, 0, 70)], "").await;
        wait_offset(self.destination, &group, &self.orders, 0).await;
    }

    async fn verdict(&mut self) -> Value {
        let status = operate(&mut self.daemon, &["status", "--json"]).await;
        let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
        status["mirrors"][0].clone()
    }

    /// Waits until `status` names exactly these topics.
    async fn await_reported(&mut self, topics: &[String]) {
        poll_until("status names the topics", async || {
            let verdict = self.verdict().await;
            let findings = verdict["findings"].as_array().ok_or("no verdict")?;
            let finding = findings.iter().find(|one| one["code"] == "commits-ahead");
            let named = finding.map_or(Value::Array(Vec::new()), |one| one["topics"].clone());
            (named == Value::from(topics))
                .then_some(())
                .ok_or_else(|| verdict.to_string())
        })
        .await;
    }

    async fn start_of_copy(&self) -> i64 {
        let bootstrap = self.destination.direct_bootstrap();
        ends(&bootstrap, &self.orders, "read_committed").await[&0].0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn input_offsets_and_log_start_are_not_synced_until_the_applications_output_is_mirrored() {
    let mut billing = Billing::start("held", "interval = '200ms'\nmax_wait = '1h'").await;

    let other = billing.write_held_invoices().await;
    billing.commit(20).await;
    billing.await_round("first").await;
    assert_eq!(billing.synced_offset().await, Some(10));
    other.commit().await;
    billing.await_synced_offset(20).await;

    // An offset that moves backwards does not wait.
    let _other = billing.write_held_invoices().await;
    billing.commit(15).await;
    billing.await_synced_offset(15).await;

    billing.commit(30).await;
    trim(billing.source, &billing.orders, 30).await;
    billing.await_round("second").await;
    eventually!(
        "the age of the commit grows",
        [age = billing.verdict().await["commit_age_seconds"].as_f64()],
        age > Some(2.0)
    );
    let name = "truemirror_group_commit_age_seconds";
    assert!(billing.daemon.metric(name, &[("mirror", "test")]).await > 2.0);

    restart_without_source(&mut billing.daemon).await;
    let said = text(&operate(&mut billing.daemon, &FAILOVER).await.stderr);
    assert!(
        said.contains("do not wipe the disks on the source"),
        "{said}"
    );
    assert!(!said.contains(known("may skip work")), "{said}");
    assert_eq!(billing.synced_offset().await, Some(15));
    assert_eq!(billing.start_of_copy().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_output_topic_that_delays_offset_sync_beyond_max_wait_is_reported_until_it_catches_up() {
    let mut billing = Billing::start("overdue", "interval = '200ms'\nmax_wait = '1s'").await;
    let invoices = billing.invoices.clone();

    let other = billing.write_held_invoices().await;
    billing.commit(20).await;
    billing.await_synced_offset(20).await;
    billing.await_reported(from_ref(&invoices)).await;
    restart(&mut billing.daemon).await;
    billing.await_reported(from_ref(&invoices)).await;
    other.commit().await;
    billing.await_reported(&[]).await;

    let _other = billing.write_held_invoices().await;
    billing.commit(30).await;
    billing.await_synced_offset(30).await;
    restart_without_source(&mut billing.daemon).await;
    let said = text(&operate(&mut billing.daemon, &FAILOVER).await.stderr);
    let warning = format!("output is missing from topic {invoices}");
    assert!(said.contains(&warning), "{said}");

    billing.await_reported(from_ref(&invoices)).await;
    let recover = ["recover", "--mirror", "test", "--topics", &invoices];
    done(&mut billing.daemon, &recover).await;
    billing.await_reported(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_syncs_the_final_consumer_offset_and_the_log_start_offset() {
    let mut billing = Billing::start("switched", "interval = '200ms'\nmax_wait = '1h'").await;
    billing.commit(40).await;
    trim(billing.source, &billing.orders, 40).await;

    let switch = ["switch", "--mirror", "test", "--all", "--yes"];
    done(&mut billing.daemon, &switch).await;
    assert_eq!(billing.synced_offset().await, Some(40));
    assert_eq!(billing.start_of_copy().await, 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_group_is_synced_more_often_than_the_full_offset_sync() {
    let mut billing = Billing::start("busy", "").await;
    let name = "truemirror_sync_last_success_timestamp_seconds";

    // On a busy machine, a round for all groups can come in between by chance.
    let mut offset = 10;
    poll_until("two commits arrive between two rounds", async || {
        let last_round = billing.daemon.metric(name, &[("task", "groups")]).await;
        for _ in 0..2 {
            offset += 1;
            billing.commit(offset).await;
            billing.await_synced_offset(offset).await;
        }
        let newest_round = billing.daemon.metric(name, &[("task", "groups")]).await;
        let is_same_round = newest_round.total_cmp(&last_round).is_eq();
        is_same_round
            .then_some(())
            .ok_or_else(|| "a round came".to_owned())
    })
    .await;

    let status = text(&operate(&mut billing.daemon, &["status"]).await.stdout);
    assert!(
        status.contains("\nGroups    consumer offsets are up to "),
        "{status}"
    );

    // The offsets of a paused topic are stale by an unknown amount of time.
    topic_command(&mut billing.daemon, "pause", &billing.orders).await;
    eventually!(
        "the age is unknown",
        [status = text(&operate(&mut billing.daemon, &["status"]).await.stdout)],
        status.contains("\nGroups    consumer offsets on")
    );
}
