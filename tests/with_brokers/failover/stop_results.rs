//! Tests the result that `stop --wait` reports when it ends mirroring in a failover (records left
//! behind, exit code, warnings), and the checks with which the daemon rejects an unsafe switch or
//! stop. An independent client provides the expected counts.

use serde_json::{Value, json};
use truemirror_config::Security;
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::Peers;

use truemirror_wire::mirror_rpc::{ALL_TOPICS, BeginSwitchRequest};
use truemirror_wire::switch_record::SwitchOptionsFields;

use crate::eventually;
use crate::support::HANG;
use crate::support::daemon::Daemon;
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{done, operate, text, topic_command};
use crate::support::pairs::proxied_pair;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Mode, Rule};
use crate::support::raw::FETCH;
use crate::support::steps::{arrives, end_of, produce, restart, start, wait_in};

/// The exit code and the JSON of a stop of one topic.
async fn stop(daemon: &mut Daemon, topic: &str, flags: &[&str]) -> (i32, Value) {
    let fixed = [
        "stop", "--mirror", "test", "--topics", topic, "--yes", "--json",
    ];
    let output = operate(daemon, &[&fixed, flags].concat()).await;

    let result = serde_json::from_slice(&output.stdout);
    let result = result.unwrap_or_else(|error| panic!("{error}: {}", text(&output.stderr)));
    (output.status.code().unwrap(), result)
}

fn bounds(loss: &Value) -> Value {
    json!([loss["least_records"], loss["most_records"]])
}

async fn status(daemon: &mut Daemon) -> String {
    text(&operate(daemon, &["status"]).await.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_waits_for_a_recently_reachable_source_and_reports_the_missing_records() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topics = ["waited", "abandoned", "halted"].map(unique);
    let all @ [waited, abandoned, halted] = topics.each_ref().map(String::as_str);
    for topic in all {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 10)).await;
    }
    let mut daemon = start(source, destination, &all);
    arrives(source, destination, &all).await;
    topic_command(&mut daemon, "pause", halted).await;
    wait_in(&mut daemon, halted, 0, "PAUSED").await;

    // The source responds to everything except fetches, so each topic gets a backlog.
    let proxy = source.proxy();
    proxy
        .add_and_wait_until_applied(Rule::on(FETCH, Action::CutRequest))
        .await;
    proxy.close_connections(None);
    for topic in all {
        produce(source, topic, 0, &records(2, 40)).await;
    }

    // No record can be read, so the result has the offsets as its upper bound.
    let (code, result) = stop(&mut daemon, abandoned, &["--abandon-source"]).await;
    assert_eq!(
        (code, bounds(&result["loss"])),
        (5, json!([0, 40])),
        "{result}"
    );
    assert_eq!(result["source_answered"], true);
    assert_eq!(result["partitions"][0]["end_offset"], 10);
    assert_eq!(end_of(destination, abandoned).await, 10);

    // A load balancer restarts during the next stop.
    topic_command(&mut daemon, "stop", waited).await;
    proxy.set_mode_of_all(Mode::Refuse);
    proxy.close_connections(None);
    let is_long_silent = |status: &Value| {
        status["mirrors"][0]["source"]["last_contact_seconds"].as_f64() > Some(3.0)
    };
    daemon
        .wait_until("the source is away", is_long_silent)
        .await;
    proxy.clear();
    proxy.set_mode_of_all(Mode::Pass);

    let (code, result) = stop(&mut daemon, waited, &[]).await;
    assert_eq!(
        (code, bounds(&result["loss"])),
        (0, json!([0, 0])),
        "{result}"
    );
    assert_eq!(end_of(destination, waited).await, 50);

    let (code, result) = stop(&mut daemon, halted, &[]).await;
    assert_eq!(
        (code, bounds(&result["loss"])),
        (5, json!([40, 40])),
        "{result}"
    );

    // The results outlast the process, until an operator acknowledges them.
    restart(&mut daemon).await;
    eventually!(
        "status has the shortfall",
        [shown = status(&mut daemon).await],
        shown.contains("left behind 40 to 80 records")
    );
    for (flags, expected) in [
        (&[][..], 5),
        (&["--max-loss", "39"], 5),
        (&["--max-loss", "40"], 0),
    ] {
        assert_eq!(
            stop(&mut daemon, abandoned, flags).await.0,
            expected,
            "{flags:?}"
        );
    }

    let both = format!("{abandoned},{halted}");
    done(
        &mut daemon,
        &["recover", "--mirror", "test", "--topics", &both],
    )
    .await;
    eventually!(
        "the shortfall is acknowledged",
        [shown = status(&mut daemon).await],
        shown.contains("No action needed")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_is_rejected_when_not_ready_and_a_failover_when_it_would_exceed_max_loss() {
    let (source, destination) = shared_pair().await;
    let topic = unique("guarded");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    topic_command(&mut daemon, "pause", &topic).await;
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
    produce(source, &topic, 0, &records(1, 5)).await;

    let listener = daemon.addr_of("listener ready").await.to_string();
    let peers = Peers::new(Secured::for_command(&Security::default(), "listener", HANG));
    let request = BeginSwitchRequest {
        mirror_name: "test".into(),
        options: SwitchOptionsFields {
            patterns: vec![ALL_TOPICS.into()],
            timeout_ms: 60_000,
            ..SwitchOptionsFields::default()
        },
        ..BeginSwitchRequest::default()
    };
    let response = peers
        .call(&listener.parse().unwrap(), &request, HANG)
        .await
        .unwrap();
    assert_eq!(response.switch.id, 1, "{response:?}");
    daemon
        .wait_logged(&["the switch was aborted", "is paused"])
        .await;

    let limited = [
        "stop",
        "--mirror",
        "test",
        "--all",
        "--yes",
        "--max-loss",
        "4",
    ];
    assert_eq!(operate(&mut daemon, &limited).await.status.code(), Some(3));
    let shown = status(&mut daemon).await;
    assert!(
        shown.contains("is paused") && shown.contains("would lose at most 5 records"),
        "{shown}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_warns_about_connect_and_flink_clients_that_keep_offsets_outside_kafka() {
    let (source, destination) = shared_pair().await;
    let topic = unique("lines");
    let sink_group = format!("connect-{topic}");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    commit(source, &sink_group, &[(&topic, 0, 3)], "").await;

    let of_flink = ProducerOptions::default().transactional(&format!("{topic}-0-1"));
    let _sink = Producer::new(&destination.direct_bootstrap(), &of_flink).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    wait_offset(destination, &sink_group, &topic, 3).await;

    // A stop does not wait for the group and transaction lookups, so one command can miss them on a
    // busy broker.
    let arguments = [
        "stop", "--mirror", "test", "--topics", &topic, "--yes", "--wait",
    ];
    let end = format!("The mirrored partitions end at: {topic}-0 offset 5");
    eventually!(
        "the stop has seen both signs",
        [
            said = text(&operate(&mut daemon, &arguments).await.stderr),
            parts = ["(detected: group ", "(detected: transactional.id ", &end]
        ],
        parts.iter().all(|part| said.contains(part))
    );
}
