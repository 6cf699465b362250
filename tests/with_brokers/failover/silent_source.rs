//! Tests a source that returns Fetch responses without the records that it has, or that does not
//! respond at all.

use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::unique;
use crate::support::operate::ONE_REPLICA;
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::producer::records;
use crate::support::proxy::{Action, Mode, Rule};
use crate::support::raw::{FETCH, on_fetch_answer};
use crate::support::settings::Settings;
use crate::support::status::reason;
use crate::support::steps::{arrives, end, produce, start, stop_and_time, wait_in};

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_fetch_response_is_not_mistaken_for_missing_offsets() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("silence");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let emptied = || {
        let without_records = on_fetch_answer(|answer| {
            let topics = answer.responses.iter_mut();
            for partition in topics.flat_map(|topic| &mut topic.partitions) {
                partition.records = None;
            }
        });
        Rule::on(FETCH, Action::ReplaceAnswer(without_records))
    };
    source.proxy().add(emptied());
    let mut daemon = start(source, destination, &[&topic]);
    daemon
        .wait_until("it is said what the source does not give", |status| {
            reason(status, &topic, 0).contains("returns no batch at offset 0")
        })
        .await;
    source.proxy().clear();
    arrives(source, destination, &[&topic]).await;

    // After a restart, the logs must not count as equal just because the source returns nothing.
    end(&mut daemon).await;
    produce(source, &topic, 0, &records(2, 100)).await;
    source.proxy().add(emptied());
    daemon.start_again();
    daemon
        .wait_until("both logs are not compared yet", |status| {
            reason(status, &topic, 0).contains("cannot compare both logs yet")
        })
        .await;
    source.proxy().clear();
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test]
async fn an_unreachable_source_is_detected_before_the_next_metadata_refresh() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("dead");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 1)).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start(&text.set("mirror.metadata_refresh_interval", "1h"));
    arrives(source, destination, &[&topic]).await;
    for (mode, is_reachable) in [(Mode::Refuse, false), (Mode::Pass, true)] {
        source.proxy().set_mode_of_all(mode);
        source.proxy().close_connections(None);
        let is_shown = |status: &serde_json::Value| {
            status["mirrors"][0]["source"]["reachable"] == is_reachable
        };
        daemon
            .wait_until("the status follows the source", is_shown)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_copies_from_a_source_that_just_returned_and_counts_the_missing_records() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topics = ["returned", "paused", "dead"].map(unique);
    let all @ [returned, paused, dead] = topics.each_ref().map(String::as_str);
    for topic in all {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 10)).await;
    }
    let mut daemon = start(source, destination, &all);
    arrives(source, destination, &all).await;
    done(
        &mut daemon,
        &["pause", "--mirror", "test", "--topics", paused],
    )
    .await;
    wait_in(&mut daemon, paused, 0, "PAUSED").await;

    source.proxy().set_mode_of_all(Mode::Refuse);
    end(&mut daemon).await;
    for topic in all {
        produce(source, topic, 0, &records(2, 7)).await;
    }
    daemon.start_again();
    daemon.wait_logged(&["cluster cannot be reached"]).await;
    stop_and_time(&mut daemon, dead, 1).await;
    source.proxy().set_mode_of_all(Mode::Pass);
    stop_and_time(&mut daemon, returned, 1).await;
    stop_and_time(&mut daemon, paused, 1).await;

    for (topic, copied, missing) in [
        (returned, 17, None),
        (paused, 10, Some("7")),
        (dead, 10, Some("unknown")),
    ] {
        let found = read_all(&destination.direct_bootstrap(), topic, "read_committed").await;
        assert_eq!(found.len(), copied, "{topic}");
        let mut warned = daemon.log_lines_with(&["WARN", "stopping", topic]);
        warned.retain(|line| !line.contains(ONE_REPLICA));
        // That command came before the source counted as down, so it also waited for new partitions.
        warned.retain(|line| topic != dead || !line.contains("new source partitions"));
        assert_eq!(warned.len(), usize::from(missing.is_some()), "{warned:#?}");
        if let Some(missing) = missing {
            let fields = format!("partition=0 mirrored_end_offset=10 missing_offsets={missing}");
            assert!(warned[0].contains(&fields), "{warned:#?}");
        }
    }
}
