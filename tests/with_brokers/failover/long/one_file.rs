//! Sets up a pair from one configuration file, using the commands of the guide and only the ACLs
//! that `check --grants` prints. It then moves the topics ten times, twice by a failover after the
//! active cluster is killed.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::manual::page::Page;
use crate::security::acls::{all, create, delete, read};
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, program};
use crate::support::groups::{commit, offset};
use crate::support::kafka::{CONTROLLER_ID, ClusterOptions, KafkaCluster};
use crate::support::namespace::in_own_network;
use crate::support::operate::text;
use crate::support::poll_until;
use crate::support::producer::records;
use crate::support::security::{PASSWORD, with_sasl};
use crate::support::steps::{arrives, end_of, grow, produce};

const NAMES: [&str; 2] = ["east", "west"];

/// Runs a shell command. Both `Ok` and `Err` contain its whole output.
async fn try_line(directory: &Path, line: &str) -> Result<String, String> {
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap());
    let mut shell = tokio::process::Command::new("bash");
    shell
        .args(["-o", "pipefail", "-c", line])
        .current_dir(directory)
        .env("PATH", path)
        .env("TRUEMIRROR_CONFIG", "truemirror.toml");
    let output = shell
        .stdin(std::process::Stdio::null())
        .output()
        .await
        .unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}

async fn run(directory: &Path, line: &str) {
    let printed = try_line(directory, line)
        .await
        .unwrap_or_else(|printed| panic!("{line}\n{printed}"));
    eprintln!("$ {line}\n{printed}");
}

/// Waits until `status` needs no action, and shows this many active topics on `active` and none on
/// the other cluster.
async fn until_ready(directory: &Path, active: &str, topics: usize) {
    poll_until("status is green", async || {
        let status: Value =
            serde_json::from_str(&try_line(directory, "truemirror status --json").await?).unwrap();
        let is_correct = |one: &Value| {
            one["source"]["active_topics"]
                == if one["source"]["name"] == active {
                    topics
                } else {
                    0
                }
        };
        status["mirrors"]
            .as_array()
            .unwrap()
            .iter()
            .all(is_correct)
            .then_some(())
            .ok_or_else(|| status.to_string())
    })
    .await;
}

fn secured(name: &str) -> ClusterOptions {
    let users = format!("{MODULE} user_admin=\"{PASSWORD}\" user_mirror=\"{PASSWORD}\";");
    with_sasl(ClusterOptions {
        client_protocol: "SASL_PLAINTEXT".into(),
        ..super::three_brokers(name)
    })
    .with("listener.name.client.plain.sasl.jaas.config", &users)
    .with(
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    )
    .with("super.users", "User:ANONYMOUS;User:admin")
}

const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// Follows the guide, and returns two processes for each site.
async fn set_up(directory: &Path, clusters: &[KafkaCluster; 2]) -> Vec<Daemon> {
    std::os::unix::fs::symlink(program(), directory.join("truemirror")).unwrap();
    clusters[0].write_scripts(
        directory,
        &[("kafka-acls.sh", "org.apache.kafka.tools.AclCommand")],
    );
    for name in NAMES {
        for (user, suffix) in [("admin", "-admin"), ("mirror", "")] {
            let login = format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
                 sasl.jaas.config={MODULE} username={user} password={PASSWORD};"
            );
            std::fs::write(directory.join(format!("{name}{suffix}.properties")), login).unwrap();
        }
    }

    let mut page = Page::read("docs/guide/pair.md");
    for words in ["init", "--grants", "check"] {
        let command = page.step(words).command;
        let line = command
            .replace("kafka-east:9093", &clusters[0].bootstrap())
            .replace("kafka-west:9093", &clusters[1].bootstrap())
            .replace("properties_file=", "properties_file=$PWD/")
            .replace("canary", "'new-.*'");
        run(directory, &line).await;
    }

    let file = std::fs::read_to_string(directory.join("truemirror.toml")).unwrap();
    // A second process on the same host needs its own ports and name.
    let own =
        "listener.bind = '127.0.0.1:0'\nhttp.bind = '127.0.0.1:0'\ngroup.member_id = 'second'\n";
    let ports = regex::Regex::new(r":949\d\b").unwrap();
    let second = own.to_owned() + &ports.replace_all(&file, ":0");
    let mut daemons = Vec::new();
    for site in NAMES {
        let start = |file: &String| Daemon::start_with(file, &[("TRUEMIRROR_SITE", site)]);
        daemons.extend([&file, &second].map(start));
    }

    until_ready(directory, "east", 1).await;
    run(directory, "truemirror drill").await;
    daemons
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_pair_with_one_config_file_survives_repeated_switches_and_two_outages() {
    Box::pin(in_own_network(live)).await;
}

async fn live() {
    let clusters: [KafkaCluster; 2] = tokio::join!(
        KafkaCluster::start(secured("one-file-east")),
        KafkaCluster::start(secured("one-file-west"))
    )
    .into();
    clusters[0].create_topic("orders", 2, 3, &[]).await;
    produce(&clusters[0], "orders", 0, &records(0, 10)).await;
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = directory.path();
    let mut topics = BTreeSet::from(["orders"]);
    let right = read("orders", "app");
    let _daemons = Box::pin(set_up(directory, &clusters)).await;
    for step in 0..10 {
        let [(from, active), (to, standby)] =
            [step % 2, 1 - step % 2].map(|place| (NAMES[place], &clusters[place]));
        match step {
            0 | 5 => {
                for cluster in [standby, active] {
                    cluster.create_topic("new-1", 1, 3, &[]).await;
                }
                topics.insert("new-1");
            }
            3 => {
                for cluster in [active, standby] {
                    cluster.delete_topic("new-1").await;
                }
                topics.remove("new-1");
            }
            _ => {}
        }
        for topic in &topics {
            produce(active, topic, 0, &records(step as u64, 10)).await;
        }
        until_ready(directory, from, topics.len()).await;
        match step {
            1 => create(active, std::slice::from_ref(&right)).await,
            2 => delete(active, Some(&right)).await,
            6 => grow(active, "orders", 3).await,
            _ => {}
        }
        if step == 4 || step == 7 {
            arrives(active, standby, &Vec::from_iter(topics.clone())).await;
            for node in active.broker_ids().into_iter().chain([CONTROLLER_ID]) {
                active.kill(node);
            }
            poll_until("status advises a failover", async || {
                let printed = try_line(directory, "truemirror status").await.unwrap_err();
                let advises = printed.contains(&format!("{from} is unreachable"))
                    && printed.contains(&format!("failover --to {to}"));
                advises.then_some(()).ok_or(printed)
            })
            .await;
            run(directory, &format!("truemirror failover --to {to} --yes")).await;
            active.start_all();
            active.wait_ready().await;
            active.wait_in_sync("orders").await;
        } else {
            let end = end_of(active, "orders").await;
            commit(active, "g", &[("orders", 0, end)], "").await;
            run(directory, &format!("truemirror switch --to {to} --yes")).await;
            assert_eq!(offset(standby, "g", "orders", 0).await, Some(end));
            for topic in &topics {
                assert_eq!(
                    read_all(&standby.direct_bootstrap(), topic, "read_committed").await,
                    read_all(&active.direct_bootstrap(), topic, "read_committed").await
                );
            }
        }
        until_ready(directory, to, topics.len()).await;
        assert_eq!(
            all(standby).await.contains(&right),
            step == 1,
            "step {step}"
        );
    }
    assert_eq!(
        read_all(&clusters[0].direct_bootstrap(), "orders", "read_committed")
            .await
            .len(),
        110
    );
}
