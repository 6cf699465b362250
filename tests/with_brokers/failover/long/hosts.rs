//! Runs truemirror on three simulated hosts with the configuration from `docs/guide/hosts.md`,
//! including TLS between the processes. One host loses its connection to the source, and then the
//! source dies.

use crate::support::daemon::{another_mirror, program};
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::namespace::{Host, in_own_network};
use crate::support::operate::text;
use crate::support::producer::records;
use crate::support::security::TestCa;
use crate::support::settings::fill_in;
use crate::support::steps::{arrives, produce};
use crate::support::{poll_until, process};

#[tokio::test(flavor = "multi_thread")]
async fn three_hosts_keep_mirroring_when_one_cannot_reach_the_source_and_can_fail_over() {
    Box::pin(in_own_network(three_hosts)).await;
}

async fn three_hosts() {
    let (source, destination) = tokio::join!(
        KafkaCluster::start(ClusterOptions::new("hosts-east")),
        KafkaCluster::start(super::three_brokers("hosts-west"))
    );
    source.create_topic("orders", 6, 1, &[]).await;
    let guide = include_str!("../../../../docs/guide/hosts.md");
    let (tables, _) = guide[guide.find("[listener]\n").unwrap()..]
        .split_once("```")
        .unwrap();
    let test_ca = TestCa::new("hosts");
    let mut hosts = Vec::new();
    for id in 1..=3 {
        let host = Host::new(id).await;
        let own = test_ca.issue("host", &[&host.address]);
        let mut tables = fill_in(tables, "kafka-1.west.example.org", &host.address);
        for (name, path) in [
            ("tls.crt", own.cert_file),
            ("tls.key", own.key_file),
            ("ca.pem", test_ca.ca_file()),
        ] {
            tables = fill_in(
                &tables,
                &format!("/etc/truemirror/{name}"),
                path.to_str().unwrap(),
            );
        }
        let file = destination.directory().join(format!("host-{id}.toml"));
        let servers = destination.bootstrap();
        let mirror = another_mirror("m", &source.bootstrap(), &["orders"]);
        let head = format!(
            "http.bind = '127.0.0.2:9495'\n[destination]\nbootstrap_servers = {servers:?}\nbroker_id = {id}\n"
        );
        std::fs::write(&file, head + &tables + &mirror).unwrap();
        let running = process::spawn_logged(
            "nsenter",
            &host.enter(&[&program(), "run", "--config", file.to_str().unwrap()]),
            &file.with_extension("log"),
        );
        hosts.push((host, file, running));
    }
    let run = async |words: &[&str]| {
        let (host, file, _) = &hosts[0];
        let arguments = [
            host.enter(&[&program()]),
            words.iter().map(ToString::to_string).collect(),
        ]
        .concat();
        let output = tokio::process::Command::new("nsenter")
            .args(arguments)
            .arg("--config")
            .arg(file)
            .output()
            .await
            .unwrap();
        (
            output.status.success(),
            text(&output.stdout) + &text(&output.stderr),
        )
    };
    let until_status = async |words: &[&str]| {
        poll_until("status", async || {
            let (_, printed) = run(&["status", "--json"]).await;
            words
                .iter()
                .all(|words| printed.contains(words))
                .then_some(())
                .ok_or(printed)
        })
        .await
    };
    until_status(&["10.77.1.2", "10.77.2.2", "10.77.3.2", "\"findings\": []"]).await;
    hosts[1].0.lose_port(source.client_port(1));
    for partition in 0..6 {
        produce(&source, "orders", partition, &records(1, 10)).await;
    }
    arrives(&source, &destination, &["orders"]).await;
    until_status(&["(10.77.2.2:9494) cannot reach"]).await;
    source.kill(1);
    let (is_done, printed) = run(&["failover", "--all", "--yes", "--wait"]).await;
    assert!(is_done, "{printed}");
    for (.., running) in &mut hosts {
        process::kill_and_reap(running);
    }
}
