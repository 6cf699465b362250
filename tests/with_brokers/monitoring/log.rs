//! Tests that the log is a usable audit trail. It must show every operator command, every change
//! between active and standby, and every repair, but no record contents.

use regex::Regex;

use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{done, operate};
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::{produce, wait_in};

/// The command and the result of each line that `grep command=` finds.
fn audit_trail(daemon: &Daemon) -> Vec<String> {
    let fields = Regex::new(r#"command="(\w+)" site="us".* result="([^"]+)""#).unwrap();
    let summary = |line: &String| {
        let found = fields.captures(line).expect(line);
        format!("{}: {}", &found[1], &found[2])
    };
    daemon
        .log_lines_with(&["command="])
        .iter()
        .map(summary)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_shows_commands_role_changes_and_divergence_repairs_but_no_record_contents() {
    const SETTINGS: &str = "[mirror.policy]\non_divergence = \"recreate\"";
    let (source, destination) = shared_pair().await;
    let topic = unique("story");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let file = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        SETTINGS,
    );
    let mut daemon = Daemon::start(&file.set("destination.name", "us"));
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    daemon.wait_logged(&["us is the standby"]).await;

    let switch = ["switch", "--to", "us", "--yes"];
    done(&mut daemon, &["failover", "--to", "us", "--dry-run"]).await;
    operate(
        &mut daemon,
        &["pause", "--topics", &format!("{topic},missing")],
    )
    .await;
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
    operate(&mut daemon, &switch).await;
    done(&mut daemon, &["resume", "--all"]).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    done(&mut daemon, &switch).await;
    daemon.wait_logged(&["us is active"]).await;

    produce(source, &topic, 0, &records(2, 3)).await;
    produce(destination, &topic, 0, &records(3, 3)).await;
    done(&mut daemon, &["start", "--topics", &topic, "--yes"]).await;
    daemon.wait_logged(&["repair ends", "site=\"us\""]).await;

    assert_eq!(
        audit_trail(&daemon),
        [
            "failover: dry run, nothing changed",
            "pause: partly refused",
            "switch: refused",
            "resume: accepted",
            "switch: begun",
            "switch: done",
            "start: accepted",
        ]
    );
    for (words, count) in [
        (["first contact", "cluster_id="], 2),
        (["command=\"switch\"", "paused"], 1),
        (["repair begins", "value hidden ("], 1),
    ] {
        assert_eq!(
            daemon.log_lines_with(&words).len(),
            count,
            "{words:?}: {:#?}",
            daemon.log()
        );
    }

    let record_data = Regex::new(r#"(key|value) (\\?"|0x)"#).unwrap();
    let log = daemon.log().join("\n");
    assert!(!record_data.is_match(&log), "{log}");
}
