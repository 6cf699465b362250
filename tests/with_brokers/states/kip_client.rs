//! Tests the listener with clients that know only the schemas of KIP-1279.

use std::path::Path;
use std::time::Duration;

use tokio::process::Command;
use truemirror_kafka::network::peer::Peers;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::WriteMirrorStatesRequest;

use crate::eventually;
use crate::support::daemon::{Daemon, config, member};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::text;
use crate::support::status::wait_mirrored;
use crate::support::steps::{start, wait_shared};

/// Runs the client of the manual, and returns what it prints.
async fn read_states(daemon: &mut Daemon, topic: &str, partitions: usize) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/protocol.md");
    let page = std::fs::read_to_string(page).unwrap();
    let (_, rest) = page.split_once("```python\n").unwrap();
    let (client, _) = rest.split_once("```").unwrap();

    let port = daemon.addr_of("listener ready").await.port().to_string();
    let output = Command::new("python3")
        .args(["-c", client, &port, "test", topic, &partitions.to_string()])
        .output()
        .await
        .expect("python3 (Debian package python3)");
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_process_answers_for_all_partitions_with_python() {
    let (source, destination) = shared_pair().await;
    let topic = unique("kip-read");
    source.create_topic(&topic, 8, 1, &[]).await;
    let file = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let [mut one, mut two] = ["one", "two"].map(|name| Daemon::start(&member(&file, name, "")));
    wait_shared(&mut [&mut one, &mut two], 8).await;

    let lines = (0..8).map(|index| format!("{topic}-{index}: state 2, error 0\n"));
    let expected = String::from_iter(lines);
    for daemon in [&mut one, &mut two] {
        eventually!(
            "all partitions are MIRRORING",
            [printed = read_states(daemon, &topic, 8).await],
            printed == expected
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_with_stopped_topics_is_rejected() {
    let (source, destination) = shared_pair().await;
    let topic = unique("kip-stop");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;

    let request = WriteMirrorStatesRequest {
        mirror_name: "test".into(),
        stopped_topics: vec![topic.as_str().into()],
        ..WriteMirrorStatesRequest::default()
    };
    let address = daemon.addr_of("listener ready").await.to_string();
    let response = Peers::default()
        .call(&address.parse().unwrap(), &request, Duration::from_secs(10))
        .await
        .unwrap();
    assert_eq!(response.error_code, ErrorCode::INVALID_REQUEST);
    assert!(response.error_message.unwrap().contains("StopMirrorTopics"));
}
