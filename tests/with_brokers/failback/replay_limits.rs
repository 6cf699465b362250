//! Tests `truemirror replay`, which sends the records that a repair saved in a rescue topic to the
//! active cluster. These tests cover retention, quotas, size limits, and the loss of the journal
//! topic in which a replay stores its progress. They read topics with an independent client, not
//! with truemirror's code.

use serde_json::Value;

use super::replay::{assert_fails_with, contents, replay, rescued, set_config, timed};
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{offline, operate, text};
use crate::support::poll_until;
use crate::support::producer::{TestRecord, records};
use crate::support::status::wait_mirrored;
use crate::support::steps::{end_of, produce};

const ALL: [&str; 2] = ["--all", "--yes"];

/// A running mirror of an empty topic, whose standby has a rescue topic.
struct Rescue {
    daemon: Daemon,
    topic: String,
    rescue_topic: String,
}

impl Rescue {
    async fn of(active: &KafkaCluster, standby: &KafkaCluster, lost: &[TestRecord]) -> Self {
        let topic = unique("replay-limits");
        let rescue_topic = format!("{topic}.diverged.20260101T000000Z");
        active
            .create_topic(&topic, 1, 1, &[("retention.ms", "86400000")])
            .await;
        standby.create_topic(&rescue_topic, 1, 1, &[]).await;
        produce(standby, &rescue_topic, 0, &rescued(lost, 0)).await;

        let mut daemon = Daemon::start(&config(
            &active.bootstrap(),
            &standby.bootstrap(),
            &[&topic],
            "",
        ));
        wait_mirrored(&mut daemon, &topic, 0).await;
        Self {
            daemon,
            topic,
            rescue_topic,
        }
    }

    async fn replay(&self, arguments: &[&str], exit_code: i32) -> Value {
        replay(&self.daemon.config_file(), arguments, exit_code)
            .await
            .remove(0)
    }

    async fn wait_for_status(&mut self, words: &str) -> String {
        poll_until(words, async || {
            let status = text(&operate(&mut self.daemon, &["status"]).await.stdout);
            status.contains(words).then(|| status.clone()).ok_or(status)
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rescued_records_older_than_the_retention_are_replayed_only_after_it_is_raised() {
    let (active, standby) = shared_pair().await;
    let mut lost = timed(records(1, 10));
    lost[7].timestamp = Some(1_700_000_000_000);
    let rescue = Rescue::of(active, standby, &lost).await;

    let row = rescue.replay(&ALL, 1).await;
    assert_fails_with(&row, "retention.ms=86400000");
    assert_eq!(row["delete_command"], Value::Null);
    assert_eq!(end_of(active, &rescue.topic).await, 0);

    let (_, needed) = row["reason"].as_str().unwrap().rsplit_once('=').unwrap();
    set_config(active, &rescue.topic, "retention.ms", needed).await;
    rescue.replay(&ALL, 0).await;
    assert_eq!(contents(active, &rescue.topic, 0).await.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preview_advises_against_replaying_rescued_records_that_clients_have_produced_again() {
    let (active, standby) = shared_pair().await;
    let mut rescue = Rescue::of(active, standby, &timed(records(1, 30))).await;
    rescue.wait_for_status("truemirror replay").await;

    produce(
        active,
        &rescue.topic,
        0,
        &[records(2, 3), records(1, 30)].concat(),
    )
    .await;

    let (_, preview) = offline(
        "replay",
        &rescue.daemon.config_file(),
        &["--all", "--dry-run"],
    )
    .await;
    assert!(preview.contains("a replay duplicates them"), "{preview}");
}

mod long {
    use super::*;
    use crate::configs::quotas::set_quota;
    use crate::failback::replay::incompressible;
    use crate::support::checker::read_all;
    use crate::support::kafka::ClusterOptions;

    #[tokio::test(flavor = "multi_thread")]
    async fn replaying_rescued_records_survives_throttling_longer_than_the_transaction_timeout() {
        let options = ClusterOptions::new("replay-limits")
            .with("transaction.max.timeout.ms", "6000")
            .with(
                "transaction.abort.timed.out.transaction.cleanup.interval.ms",
                "500",
            );
        let active = &KafkaCluster::start(options).await;
        let (_, standby) = shared_pair().await;
        set_quota(
            active,
            ("user", "ANONYMOUS"),
            "producer_byte_rate",
            Some(20_000.0),
        )
        .await;
        let lost = timed((0..60).map(|_| incompressible("k", 10_000)).collect());
        let rescue = Rescue::of(active, standby, &lost).await;

        assert_eq!(rescue.replay(&ALL, 0).await["sent"], 60);
        for isolation in ["read_committed", "read_uncommitted"] {
            assert_eq!(
                read_all(&active.bootstrap(), &rescue.topic, isolation)
                    .await
                    .len(),
                60
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_rescued_record_is_replayed_twice_after_the_topic_that_tracks_progress_is_lost() {
        let active = &KafkaCluster::start(ClusterOptions::new("replay-journal")).await;
        let (_, standby) = shared_pair().await;
        let lost = timed([records(1, 10), vec![incompressible("k", 200_000)]].concat());
        let mut complete = Rescue::of(active, standby, &lost).await;
        let mut partial = Rescue::of(active, standby, &lost).await;
        set_config(active, &partial.topic, "max.message.bytes", "100000").await;
        for (rescue, exit_code) in [(&complete, 0), (&partial, 1)] {
            produce(active, &rescue.topic, 0, &records(2, 1)).await;
            rescue.replay(&ALL, exit_code).await;
        }

        active.delete_topic("__truemirror_replays").await;
        complete.wait_for_status("No action needed").await;
        partial.wait_for_status("compare them").await;
        assert_eq!(complete.replay(&ALL, 0).await["result"], "replayed");
        assert_eq!(partial.replay(&ALL, 1).await["result"], "left-out");
        assert_eq!(contents(active, &complete.topic, 0).await.len(), 12);
        assert_eq!(contents(active, &partial.topic, 0).await.len(), 11);

        set_config(active, &partial.topic, "max.message.bytes", "1000000").await;
        let by_name = ["--topics", &partial.rescue_topic, "--yes"];
        assert_eq!(partial.replay(&by_name, 0).await["sent"], 11);
    }
}
