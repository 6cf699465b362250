//! Tests the HTML status page, in a browser, against processes that mirror real clusters. The other
//! tests of the page are in `tests/without_brokers`.

use crate::eventually;
use crate::failback::pairs::{start_pair, wait_standing_by};
use crate::support::browser::{commands, document, shown, text};
use crate::support::daemon::{Daemon, state_topic};
use crate::support::kafka::{ConfigOf, shared_pair, unique};
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::process::free_port;
use crate::support::producer::TestRecord;
use crate::support::proxy::Mode;
use crate::support::settings::Settings;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{produce, reconfigure, restart, start};

/// Opens the page until its first line begins with `headline`, and it has `words` somewhere.
async fn shows(daemon: &mut Daemon, headline: &str, words: &str) -> String {
    let url = format!("http://{}/", daemon.http_addr().await);
    poll_until(words, async || {
        let page = document(&url).await;
        let found = text(&page, "headline");
        (found.starts_with(headline) && page.contains(words))
            .then_some(page)
            .ok_or(found)
    })
    .await
}

#[tokio::test]
async fn the_page_follows_a_mirror_through_a_failure_and_the_loss_of_its_source() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let good = unique("page-good");
    let bad = unique("page-bad");
    source.create_topic(&good, 1, 1, &[]).await;
    let mut daemon = start(source, destination, &[&good, &bad]);
    wait_mirrored(&mut daemon, &good, 0).await;
    shows(
        &mut daemon,
        "1 of 1 partition",
        r#"<p class="quiet">No action needed.</p>"#,
    )
    .await;

    daemon.kill();
    for (cluster, key) in [(source, "key"), (destination, "<img src=x>")] {
        cluster.create_topic(&bad, 1, 1, &[]).await;
        produce(cluster, &bad, 0, &[TestRecord::new(key, "value")]).await;
    }
    daemon.start_again();
    wait_failed(&mut daemon, &bad, 0, &["differ"]).await;
    let page = shows(
        &mut daemon,
        "1 of 2 partitions are mirroring; 1 FAILED",
        "key hidden (3 bytes), value hidden (5 bytes)",
    )
    .await;
    assert!(!page.contains("img src"), "{page}");

    source.proxy().set_mode_of_all(Mode::Refuse);
    let is_gone = |status: &serde_json::Value| status["mirrors"][0]["source"]["reachable"] == false;
    daemon.wait_until("the source is gone", is_gone).await;
    shows(&mut daemon, "0 of 2 partitions are mirroring", "1 WAITING").await;
    // The listener's port is assigned by the operating system.
    let failover = "truemirror failover --mirror test --all --server 127.0.0.1:";
    eventually!(
        "the page offers the failover",
        [commands = commands(&shows(&mut daemon, "0 of 2 partitions", "1 WAITING").await)],
        commands.iter().any(|command| command.starts_with(failover))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_active_sites_page_shows_the_standbys_partitions_and_offsets_and_links_to_its_page() {
    let (source, destination) = shared_pair().await;
    let topic = unique("pair-page");
    source.create_topic(&topic, 2, 1, &[]).await;
    let (mut standby, mut active) = start_pair(source, destination, &[&topic], "").await;
    wait_mirrored(&mut standby, &topic, 0).await;

    // A process advertises its page with the configured address, so it cannot use port 0.
    let address = format!("127.0.0.1:{}", free_port());
    reconfigure(&standby, |file| file.set("http.bind", &address));
    restart(&mut standby).await;
    wait_mirrored(&mut standby, &topic, 0).await;
    wait_standing_by(&mut active).await;

    let commits = "Consumer offsets on the destination are ";
    let page = shows(&mut active, "Partitions on", commits).await;
    let link = format!(r#"<a href="http://{address}/">"#);
    assert!(page.contains(&link), "{page}");

    done(&mut standby, &["pause", "--mirror", "test", "--all"]).await;
    shows(&mut active, "Partitions on", "<b>2 PAUSED</b>").await;
}

/// For `tests/run full`: these tests wait for samples of the history, or for thousands of
/// partitions.
mod long {
    use super::*;
    use crate::support::daemon::{config, member};
    use crate::support::kafka::{ClusterOptions, KafkaCluster, shared_pair};
    use crate::support::steps::{wait_mirroring, wait_shared};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_page_shows_five_thousand_partitions() {
        let wide = |name| {
            let options = ClusterOptions {
                heap_mib: 1_024,
                ..ClusterOptions::new(name)
            };
            KafkaCluster::start(
                options
                    .with("broker.session.timeout.ms", "60000")
                    .with("log.retention.check.interval.ms", "300000"),
            )
        };
        let (source, destination) = tokio::join!(wide("wide-source"), wide("wide-destination"));
        for number in 0..20 {
            source
                .create_topic(&format!("wide-{number}"), 250, 1, &[])
                .await;
        }
        let text = config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &["wide-.*"],
            "",
        );
        let mut daemon = Daemon::start_with(
            &text.set("mirror.metadata_refresh_interval", "30s"),
            crate::support::daemon::ALL_LINES,
        );
        // Each look at the status would delay a debug build.
        eventually!(
            "all partitions are mirroring",
            [count = daemon.log_lines_with(&["mirroring mirror="]).len()],
            count >= 5_000
        );
        shows(
            &mut daemon,
            "5,000 of 5,000 partitions are mirroring.",
            "5,000 MIRRORING",
        )
        .await;
    }

    async fn history(daemon: &mut Daemon) -> serde_json::Value {
        let (_, body) = daemon.get("/api/v1/history").await.unwrap();
        serde_json::from_str(&body).unwrap()
    }

    async fn wait_for_a_sample(daemon: &mut Daemon) {
        let mut samples = async || {
            let history = history(daemon).await;
            history["mirrors"][0]["age_seconds"]
                .as_array()
                .map(Vec::len)
        };
        let before = samples().await;
        poll_until("a sample", async || {
            (samples().await > before)
                .then_some(())
                .ok_or_else(String::new)
        })
        .await;
    }

    #[tokio::test]
    async fn the_status_page_covers_all_processes_and_reports_a_missing_one() {
        const WELL: &str = "4 of 4 partitions are mirroring. If the source went down now, you \
                            would lose no records.";
        let (source, destination) = shared_pair().await;
        let topic = unique("page");
        source.create_topic(&topic, 4, 1, &[]).await;
        let config = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
        let [mut one, mut other] =
            ["one", "other"].map(|name| Daemon::start(&member(&config, name, "")));
        wait_shared(&mut [&mut one, &mut other], 4).await;
        wait_for_a_sample(&mut one).await;
        let page = shows(&mut one, WELL, "Lag of process one").await;
        assert_eq!(text(&page, "headline"), WELL);

        other.kill();
        wait_mirroring(&mut [&mut one], 4).await;
        wait_for_a_sample(&mut one).await;
        let page = shows(&mut one, WELL, "Process other is missing").await;
        assert_eq!(text(&page, "headline"), WELL);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_page_reports_an_unwritable_state_topic() {
    let (source, destination) = shared_pair().await;
    let topic = unique("unwritable");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    destination
        .alter_config(
            &ConfigOf::Topic(state_topic(&[&topic])),
            &[("max.message.bytes", Some("20"))],
        )
        .await;
    restart(&mut daemon).await;
    daemon
        .wait_logged(&["ERROR", "cannot write to the state topic"])
        .await;
    let page = shown(&document(&format!("http://{}/", daemon.http_addr().await)).await);
    assert!(page.contains("a stop or a switch would fail"), "{page}");
}
