//! Tests the Grafana dashboard and the alert rules on a real Prometheus that scrapes a running
//! mirror.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::support::daemon::{Daemon, config, verified};
use crate::support::kafka::{shared_pair, unique};
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::prometheus::{Prometheus, escaped};
use crate::support::steps::wait_mirroring;

const BOARD: &str = include_str!("../../../deploy/grafana/truemirror.json");

/// Panels that are empty while nothing is wrong, by title.
const EMPTY_WHILE_HEALTHY: [&str; 5] = [
    "Certificates expire in",
    "Failed syncs",
    "Failures",
    "Fetch errors and append errors",
    "Open transactions",
];

/// Collects the title and expression of every dashboard query, as Grafana sends it with "All" in each
/// variable.
fn queries(panels: &Value, found: &mut Vec<(String, String)>) {
    for panel in panels.as_array().into_iter().flatten() {
        let title = panel["title"].as_str().unwrap_or_default();
        for target in panel["targets"].as_array().into_iter().flatten() {
            let text = target["expr"].as_str().unwrap();
            let text = text.replace("$__rate_interval", "1m");
            let variables = ["$namespace", "$job", "$mirror", "$topic"].into_iter();
            let text = variables.fold(text, |text, variable| text.replace(variable, ".*"));
            assert!(!text.contains('$'), "{title}: {text}");
            found.push((title.to_owned(), text));
        }
        queries(&panel["panels"], found);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_dashboard_query_and_alert_rule_works_against_a_running_mirror() {
    let (source, destination) = shared_pair().await;
    let topic = unique("prometheus");
    source.create_topic(&topic, 2, 1, &[]).await;
    let producer = Producer::new(&source.bootstrap(), &ProducerOptions::default()).await;
    producer.produce(&topic, 0, &records(1, 100)).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start(&verified(&text));
    wait_mirroring(&mut [&mut daemon], 2).await;
    let prometheus = Prometheus::start(&[daemon.http_addr().await]).await;

    let board: Value = serde_json::from_str(BOARD).unwrap();
    let mut all = Vec::new();
    queries(&board["panels"], &mut all);
    assert!(all.len() > 25, "{all:?}");
    let wanted = BTreeSet::from(EMPTY_WHILE_HEALTHY);
    poll_until("the panels have data", async || {
        let empty = all
            .iter()
            .filter(|(_, text)| prometheus.query(text).is_empty());
        let empty: BTreeSet<&str> = empty.map(|(title, _)| title.as_str()).collect();
        (empty == wanted)
            .then_some(())
            .ok_or_else(|| format!("empty: {empty:?}"))
    })
    .await;
    for (label, value) in [("mirror", "test"), ("topic", &topic)] {
        let path = format!("/api/v1/label/{label}/values?match[]=");
        let values = prometheus.ask(&(path + &escaped("truemirror_partition_state")));
        assert_eq!(values, serde_json::json!([value]));
    }

    let groups = prometheus.ask("/api/v1/rules")["groups"].clone();
    let rules = groups[0]["rules"].as_array().unwrap();
    assert!(rules.len() > 10, "{groups}");
    for rule in rules {
        assert_eq!(rule["health"], "ok", "{rule}");
        assert_eq!(rule["state"], "inactive", "{rule}");
    }
}
