//! Pipes a printed script into a shell that has Kafka's own tools, as an administrator would. Each
//! command starts a JVM.
//!
//! `truemirror check --grants --for drill,failback` prints such a script. It names the
//! administrator's file of a secured cluster `admin-HOST-PORT.properties`, after the first
//! bootstrap server.

use std::process::Stdio;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::HANG;
use super::kafka::KafkaCluster;

/// The name that printed commands give to the administrator's file of a cluster.
pub fn admin_file(cluster: &KafkaCluster) -> String {
    format!("admin-127.0.0.1-{}.properties", cluster.client_port(1))
}

/// Runs the script unchanged, with the tools of `kafka`, in a directory with these files (name and
/// text). Every command must succeed.
pub async fn paste(script: &str, kafka: &KafkaCluster, files: &[(String, String)]) {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let tools = [
        ("kafka-acls.sh", "org.apache.kafka.tools.AclCommand"),
        ("kafka-configs.sh", "org.apache.kafka.tools.ConfigCommand"),
        (
            "kafka-reassign-partitions.sh",
            "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
        ),
    ];
    let has_command = tools.iter().any(|(name, _)| script.contains(name));
    assert!(has_command, "no command: {script}");
    kafka.write_scripts(directory.path(), &tools);
    for (name, text) in files {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let path = std::env::var("PATH").unwrap();
    let mut shell = Command::new("sh")
        .arg("-eu")
        .current_dir(directory.path())
        .env("PATH", format!("{}:{path}", directory.path().display()))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut input = shell.stdin.take().unwrap();
    input.write_all(script.as_bytes()).await.unwrap();
    drop(input);
    let ran = tokio::time::timeout(HANG, shell.wait_with_output());
    let ran = ran.await.unwrap().unwrap();
    let printed = [ran.stdout, ran.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(ran.status.success(), "{script}\n{printed}");
}

/// The same for clusters without administrator credentials: the commands go to their plaintext
/// listeners, where every client is a superuser.
pub async fn paste_as_super_user(script: &str, clusters: &[&KafkaCluster]) {
    let mut script = script.to_owned();
    let mut files = Vec::new();
    for cluster in clusters {
        // A printed command names the first server.
        let option =
            |all: String| format!("--bootstrap-server {} ", all.split(',').next().unwrap());
        let printed = cluster.bootstrap();
        let plain = cluster.direct_bootstrap();
        script = script.replace(&option(printed), &option(plain));
        files.push((admin_file(cluster), String::new()));
    }
    paste(&script, clusters[0], &files).await;
}
