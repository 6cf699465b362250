//! Runs the commands in `docs/runbook/way-back.md` against real clusters: failover and failback
//! with a one-way mirror, and with two mirrors that have separate configuration files.

use super::page::Page;
use super::terminal::{ACTION_NEEDED, CONFIG, NOT_READY, Running, Terminal};
use crate::failback::rescue::{only_at, rescue_topics, restored};
use crate::support::daemon::config;
use crate::support::kafka::unique;
use crate::support::pairs::{LentPair, proxied_pair};
use crate::support::process::free_port;
use crate::support::producer::records;
use crate::support::segments::batches;
use crate::support::settings::{Settings, fill_in};
use crate::support::steps::{arrives, produce, wait_config};

const PAGE: &str = "docs/runbook/way-back.md";
const REVERSE_CONFIG: &str = "west-to-east.toml";
const RETENTION: &str = "604800000";

/// The mirror `east-to-west`, which has copied 100 records.
struct FirstDirection {
    _process: Running,
    terminal: Terminal,
    topic: String,
}

impl FirstDirection {
    /// `keys` are further lines of its table.
    async fn start(lent: &LentPair, keys: &str) -> Self {
        let (east, west) = (lent.source, lent.destination);
        let topic = unique("orders");
        east.create_topic(&topic, 1, 1, &[("retention.ms", RETENTION)])
            .await;
        produce(east, &topic, 0, &records(1, 100)).await;

        let mut terminal = Terminal::new(east);
        terminal.alias("orders", &topic);
        let file = config(
            &east.direct_bootstrap(),
            &west.direct_bootstrap(),
            &[&topic],
            "",
        )
        .set("mirror.name", "east-to-west")
        .set_lines("mirror", keys);
        std::fs::write(terminal.path(CONFIG), with_free_listener(file)).unwrap();

        let process = terminal.start("truemirror run", "west.log");
        arrives(east, west, &[&topic]).await;
        terminal
            .wait_for("truemirror switch --mirror east-to-west --all --dry-run")
            .await;
        Self {
            _process: process,
            terminal,
            topic,
        }
    }
}

/// Commands find the listener by the file, so the file must have its port.
fn with_free_listener(mut file: String) -> String {
    let bind = regex::Regex::new(r#"\[listener\][^\[]*?bind = "127.0.0.1:(\d+)"#).unwrap();
    let port = bind.captures(&file).unwrap().get(1).unwrap().range();
    file.replace_range(port, &free_port().to_string());
    file
}

/// Fails over, and then fails back while `east` has records that were never mirrored. `policy`
/// edits the configuration of the reverse mirror. Returns the preview of the repair.
async fn fail_over_and_fail_back(lent: &LentPair, policy: impl FnOnce(String) -> String) -> String {
    let (east, west) = (lent.source, lent.destination);
    let FirstDirection {
        terminal, topic, ..
    } = &FirstDirection::start(lent, "").await;
    let mut page = Page::read(PAGE);

    let switch = page.step("switch");
    // east is healthy, so only an aborted switch allows the failover.
    terminal
        .enter("! truemirror switch --mirror east-to-west --all --yes --timeout 1ms")
        .await;
    terminal.confirm(&page.step("failover")).await;
    wait_config(west, topic, "retention.ms", RETENTION).await;
    produce(east, topic, 0, &records(2, 5)).await;
    produce(west, topic, 0, &records(3, 10)).await;
    let only_on_east = Vec::from_iter(only_at(east, west, topic).await);

    terminal.run(&page.step("reverse")).await;
    terminal.edit(REVERSE_CONFIG, |file| policy(with_free_listener(file)));
    // The 5 records have reached east after it responded to the failover, so they need approval.
    terminal
        .repeat(&page.step("check"), NOT_READY, "5 records exist only on")
        .await;

    let _reverse_mirror = terminal.start(&page.step("run").command, "east.log");
    terminal
        .wait_for("(truemirror status --config west-to-east.toml || true) | grep 'and approve the repair:'")
        .await;
    let preview = terminal
        .enter("truemirror recover --config west-to-east.toml --mirror west-to-east --topics orders --yes")
        .await;
    terminal
        .repeat(
            &page.step("status"),
            ACTION_NEEDED,
            "__truemirror_rescue.orders.",
        )
        .await;
    arrives(west, east, &[topic]).await;
    let rescued = rescue_topics(east, topic).await;
    assert_eq!(restored(east, &rescued[0]).await, only_on_east);

    terminal.confirm(&page.step("switch")).await;
    let kept = batches(west, topic, 0).await;
    terminal.run(&page.step("start")).await;
    terminal.run(&page.step("delete")).await;
    page.finish();

    produce(east, topic, 0, &records(4, 10)).await;
    arrives(east, west, &[topic]).await;
    assert!(batches(west, topic, 0).await.starts_with(&kept));

    terminal
        .wait_for("truemirror switch --mirror east-to-west --all --dry-run")
        .await;
    terminal.confirm(&switch).await;
    preview
}

#[tokio::test(flavor = "multi_thread")]
async fn failback_rescues_unmirrored_records_and_the_original_direction_then_resumes() {
    Box::pin(fail_over_and_fail_back(&proxied_pair().await, |file| file)).await;
}

mod long {
    use super::*;
    use crate::support::pairs::plain_pair;
    use crate::support::steps::end_of;

    #[tokio::test(flavor = "multi_thread")]
    async fn failback_truncates_with_the_example_config_from_the_reference() {
        let lent = plain_pair().await;
        let reference = include_str!("../../../docs/reference/divergence.md");
        let (_, example) = reference.split_once("```toml\n").unwrap();
        let (takeover, _) = example.split_once("[mirror.policy]").unwrap();
        let takeover = fill_in(
            takeover,
            "controller.east.example.org:9093",
            &lent.source.controller(),
        );
        let takeover = fill_in(
            &takeover,
            "10.0.0.5:9095",
            &format!("127.0.0.1:{}", free_port()),
        );

        let truncating =
            |file: String| file.set("mirror.policy.on_divergence", "truncate") + &takeover;
        let preview = Box::pin(fail_over_and_fail_back(&lent, truncating)).await;
        assert!(
            preview.contains("partition 0: 5 records from offset 100 to 104"),
            "{preview}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn two_opposite_mirrors_in_separate_config_files_switch_over_and_back() {
        let lent = proxied_pair().await;
        let (east, west) = (lent.source, lent.destination);
        let FirstDirection {
            terminal, topic, ..
        } = &FirstDirection::start(&lent, "pair = \"west-to-east\"").await;
        let mut page = Page::read(PAGE);
        let switch_to_west = page.step("switch");
        page.step("failover");

        terminal.run(&page.step("reverse")).await;
        terminal.edit(REVERSE_CONFIG, with_free_listener);
        terminal.run(&page.step("check")).await;
        let _reverse_mirror = terminal.start(&page.step("run").command, "east.log");

        terminal.confirm(&switch_to_west).await;
        produce(west, topic, 0, &records(2, 10)).await;
        terminal.wait_for(&page.step("status").command).await;
        terminal.confirm(&page.step("switch")).await;

        produce(east, topic, 0, &records(3, 10)).await;
        arrives(east, west, &[topic]).await;
        assert_eq!(end_of(west, topic).await, 120);
    }
}
