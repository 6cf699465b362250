//! Tests that `truemirror check` warns when `limits.memory` is too small for the network latency to
//! the source, and says how much is needed. A proxy adds the latency in front of a fake broker.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kafka_protocol::messages::ApiVersionsRequest;
use serde_json::Value;

use crate::support::fake_broker::{FakeBroker, Reply, answer_metadata, metadata};
use crate::support::process::free_port;
use crate::support::proxy::{Action, Proxy, Rule};

/// The row `distance` for this source. The destination refuses connections.
async fn distance_row(source: SocketAddr, memory: &str) -> Option<Value> {
    let config = format!(
        "[destination]\nbootstrap_servers = [\"127.0.0.1:{}\"]\n[limits]\nmemory = {memory:?}\n[[mirror]]\nname = \"m\"\n\
         [mirror.source]\nbootstrap_servers = [\"{source}\"]\n[mirror.topics]\ninclude = [\"t\"]\n",
        free_port()
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command.args(["check", "--json", "--config"]);
    command.arg(file.path());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap());
    let report: Value = serde_json::from_slice(&output.await.unwrap().stdout).unwrap();
    let rows = report["rows"].as_array().unwrap();
    let row = |check: &str| rows.iter().find(|row| row["check"] == check);
    assert_eq!(row("source brokers").unwrap()["result"], "OK", "{report}");
    row("distance").cloned()
}

#[tokio::test]
async fn check_reports_the_memory_needed_for_a_high_latency_source() {
    let advertised = Arc::new(OnceLock::<SocketAddr>::new());
    let known = Arc::clone(&advertised);
    let broker = FakeBroker::start(Box::new(move |asked| {
        let listing = metadata("c", &[(1, *known.get()?)], "t", &[1]);
        let other = (!asked.is::<ApiVersionsRequest>()).then_some(Reply::Close);
        answer_metadata(asked, &listing).or(other)
    }))
    .await;
    let proxy = Proxy::start([(1, broker.address.port())].into());
    let source = *advertised.get_or_init(|| ([127, 0, 0, 1], proxy.port(1)).into());
    let delay = Action::DelayAnswer(Duration::from_millis(50));
    proxy.handle().add(Rule::always(delay));

    let row = distance_row(source, "48MiB").await.unwrap();
    assert_eq!(row["result"], "WARN", "{row}");
    let found = row["found"].as_str();
    let remedy = row["what_to_do"].as_str();
    assert!(found.unwrap().starts_with("limits.memory = \"48MiB\""));
    assert!(remedy.unwrap().contains("needs limits.memory = \""));
    assert_eq!(distance_row(source, "4GiB").await, None);
}
