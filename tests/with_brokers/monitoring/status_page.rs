//! Tests the HTML status page, in a browser, against processes that mirror real clusters. The other
//! tests of the page are in `tests/without_brokers`.

use crate::eventually;
use crate::failback::pairs::{start_pair, wait_standing_by, wait_status};
use crate::support::browser::{Tab, commands};
use crate::support::daemon::{Daemon, state_topic};
use crate::support::kafka::{ConfigOf, shared_pair, unique};
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::process::free_port;
use crate::support::producer::TestRecord;
use crate::support::proxy::Mode;
use crate::support::settings::Settings;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{produce, reconfigure, restart, start};

async fn open(daemon: &mut Daemon) -> Tab {
    Tab::open_with(&format!("http://{}/", daemon.http_addr().await), "").await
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
    open(&mut daemon)
        .await
        .wait_for_text("#to-do", "No action needed.")
        .await;

    daemon.kill();
    for (cluster, key) in [(source, "key"), (destination, "<img src=x>")] {
        cluster.create_topic(&bad, 1, 1, &[]).await;
        produce(cluster, &bad, 0, &[TestRecord::new(key, "value")]).await;
    }
    daemon.start_again();
    wait_failed(&mut daemon, &bad, 0, &["differ"]).await;
    let mut tab = open(&mut daemon).await;
    tab.wait_for_text("#news", "has 1 FAILED partition.").await;
    tab.wait_for_text("#to-do", "key hidden (3 bytes), value hidden (5 bytes)")
        .await;
    tab.save_screenshots("one-way-failed").await;
    assert!(!tab.document().await.contains("img src"));

    source.proxy().set_mode_of_all(Mode::Refuse);
    let is_gone = |status: &serde_json::Value| status["mirrors"][0]["source"]["reachable"] == false;
    daemon.wait_until("the source is gone", is_gone).await;
    tab.wait_for_text("#legend", "1 WAITING").await;
    eventually!(
        "the page offers the failover",
        [commands = commands(&tab.document().await)],
        commands.contains(&"truemirror failover --mirror test --all".to_owned())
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

    let mut tab = open(&mut active).await;
    tab.wait_for_text("#rows", "consumer offsets are ").await;
    tab.wait_for_text(".flow", "2 MIRRORING").await;
    tab.wait_for(&format!(
        "document.querySelector('a[href=\"http://{address}/\"]')"
    ))
    .await;

    done(&mut standby, &["pause", "--mirror", "test", "--all"]).await;
    tab.wait_for_text(".flow", "2 PAUSED").await;
}

/// For `tests/run full`: these tests wait for a session to expire, or for thousands of partitions.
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
        let mut tab = open(&mut daemon).await;
        tab.wait_for_text("#legend", "5,000 MIRRORING").await;
        tab.wait_for_text(".flow", "5,000 MIRRORING").await;
    }

    #[tokio::test]
    async fn the_status_page_covers_all_processes() {
        let (source, destination) = shared_pair().await;
        let topic = unique("page");
        source.create_topic(&topic, 4, 1, &[]).await;
        let config = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
        let [mut one, mut other] =
            ["one", "other"].map(|name| Daemon::start(&member(&config, name, "")));
        wait_shared(&mut [&mut one, &mut other], 4).await;
        let mut tab = open(&mut one).await;
        tab.wait_for_text("#mirrors", "Lag of process one").await;
        tab.wait_for_text("#legend", "4 MIRRORING").await;

        other.kill();
        wait_mirroring(&mut [&mut one], 4).await;
        tab.wait_for("document.querySelectorAll('#processes tbody tr').length === 1")
            .await;
        tab.wait_for_text("#legend", "4 MIRRORING").await;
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
    let mut tab = open(&mut daemon).await;
    tab.wait_for_text("#to-do", "a stop or a switch would fail")
        .await;
    wait_status(&mut daemon, "[no-coordinator]").await;
}
