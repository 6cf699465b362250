//! A source that answers without its records, or not at all.

use crate::support::daemon::{Daemon, config};
use crate::support::kafka::unique;
use crate::support::pairs::proxied_pair;
use crate::support::producer::records;
use crate::support::proxy::{Action, Mode, Rule};
use crate::support::raw::{FETCH, on_fetch_answer};
use crate::support::status::reason;
use crate::support::steps::{arrives, end, produce, start};

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_without_records_is_not_taken_for_a_hole() {
    let turn = proxied_pair().await;
    let (source, destination) = (turn.source, turn.destination);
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
            reason(status, &topic, 0).contains("gives no batch from offset 0 on")
        })
        .await;
    source.proxy().clear();
    arrives(source, destination, &[&topic]).await;

    // Nor are both logs equal because one of them shows nothing.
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
async fn a_dead_source_is_noticed_before_the_next_listing() {
    let turn = proxied_pair().await;
    let (source, destination) = (turn.source, turn.destination);
    let topic = unique("dead");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 1)).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let (often, seldom) = (
        "metadata_refresh_interval = \"1s\"",
        "metadata_refresh_interval = \"1h\"",
    );
    assert!(text.contains(often), "{text}");
    let mut daemon = Daemon::start(&text.replace(often, seldom));
    arrives(source, destination, &[&topic]).await;
    for (mode, is_reachable) in [(Mode::Refuse, false), (Mode::Pass, true)] {
        source.proxy().set_mode_of_all(mode);
        source.proxy().cut_connections(None);
        let is_shown = |status: &serde_json::Value| {
            status["mirrors"][0]["source"]["reachable"] == is_reachable
        };
        daemon
            .wait_until("the status follows the source", is_shown)
            .await;
    }
}
