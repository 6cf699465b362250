//! Runs the commands of `docs/runbook/return.md` after a disaster in which ten topics have
//! diverged, among them the input, the output and the changelog of a Kafka Streams application.

use super::page::Page;
use super::terminal::{CONFIG, Terminal};
use crate::eventually;
use crate::support::checker::read_all;
use crate::support::groups::offset;
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::process::free_port;
use crate::support::producer::{TestRecord, records};
use crate::support::proxy::Mode;
use crate::support::settings::Settings;
use crate::support::steps::produce;
use crate::support::streams::{APPLICATION, Count};

/// The example of a pair, for these clusters.
fn pair_file(east: &KafkaCluster, west: &KafkaCluster) -> String {
    let mut file = include_str!("../../../config/truemirror.pair.toml")
        .replace("localhost:19092", &east.bootstrap())
        .replace("localhost:29092", &west.bootstrap())
        .replace(
            r#""orders", "payments-.*""#,
            r#""orders-.*", "clicks", "totals", "app-.*""#,
        );
    for setting in ["east.listener", "east.http", "west.listener", "west.http"] {
        let address = format!("127.0.0.1:{}", free_port());
        file = file.set(&format!("site.{setting}.bind"), address);
    }
    file
}

async fn click(cluster: &KafkaCluster, times: usize) {
    produce(
        cluster,
        "clicks",
        0,
        &vec![TestRecord::new("page", "click"); times],
    )
    .await;
}

async fn wait_counted(cluster: &KafkaCluster, count: i64) {
    eventually!(
        "the application has counted each click once",
        [
            totals = read_all(&cluster.direct_bootstrap(), "totals", "read_committed").await,
            is_last = totals
                .iter()
                .any(|total| total.contains(&format!("count {count}.")))
        ],
        is_last && i64::try_from(totals.len()) == Ok(count)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_return_of_ten_diverged_topics_takes_replay_and_the_switch() {
    let start = |name| KafkaCluster::start(ClusterOptions::new(name).proxied());
    let (east, west) = tokio::join!(start("return-east"), start("return-west"));
    let orders = Vec::from_iter((1..=7).map(|number| format!("orders-{number}")));
    for topic in orders
        .iter()
        .map(String::as_str)
        .chain(["clicks", "totals"])
    {
        east.create_topic(topic, 1, 1, &[]).await;
    }

    let mut application = Count::launch("clicks", "totals", &["group.protocol=classic"]).await;
    application.start(&east.bootstrap()).await;
    click(&east, 5).await;
    wait_counted(&east, 5).await;

    let terminal = Terminal::new(&east);
    std::fs::write(terminal.path(CONFIG), pair_file(&east, &west)).unwrap();
    let run = |site| {
        terminal.start(
            &format!("truemirror run --site {site}"),
            &format!("{site}.log"),
        )
    };
    let processes = (run("east"), run("west"));
    terminal.wait_for("truemirror status").await;
    assert_eq!(offset(&west, APPLICATION, "clicks", 0).await, Some(5));

    // east takes records in every topic that never reach west.
    drop(processes);
    for topic in &orders {
        produce(&east, topic, 0, &records(1, 4)).await;
    }
    click(&east, 3).await;
    wait_counted(&east, 8).await;
    application.close().await;
    east.proxy().set_mode_of_all(Mode::Refuse);

    let _at_west = run("west");
    terminal
        .wait_for("truemirror failover --to west --yes")
        .await;
    application.start(&west.bootstrap()).await;
    produce(&west, "clicks", 0, &[TestRecord::new("page", "later")]).await;
    wait_counted(&west, 6).await;

    east.proxy().set_mode_of_all(Mode::Pass);
    let _at_east = run("east");
    let is_repaired = "(truemirror status || true) | tee screen | grep 'Switch *ready' \
                       && grep '10 rescue topics' screen";
    terminal.wait_for(is_repaired).await;

    let mut page = Page::read("docs/runbook/return.md");
    for optional in ["plan", "run", "status"] {
        page.step(optional);
    }
    let mut command = |words| {
        let mut step = page.step(words);
        step.shown = None;
        step
    };
    let screen = terminal.confirm(&command("truemirror replay")).await;
    assert!(screen.contains("to replay: 8. To discard: 2."), "{screen}");
    wait_counted(&west, 9).await;

    application.close().await;
    terminal.wait_for("truemirror status").await;
    terminal.confirm(&command("truemirror switch")).await;

    wait_counted(&east, 9).await;
    for topic in &orders {
        let copy = read_all(&east.direct_bootstrap(), topic, "read_committed").await;
        assert_eq!(copy.len(), 4, "{topic}");
    }
    let topics = terminal
        .enter(&format!(
            "kafka-topics.sh --bootstrap-server {} --list",
            east.bootstrap()
        ))
        .await;
    assert!(!topics.contains("__truemirror_rescue"), "{topics}");
}
