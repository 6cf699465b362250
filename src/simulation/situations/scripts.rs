//! Scenario tests for what a script relies on: the JSON of `switch` and `finish`, and dry runs with
//! the observer role.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;
use truemirror_wire::sasl::scram::{Iterations, SALT_BYTES, ScramCredential, ScramHash};

use super::damage::set_offset;
use super::play;
use super::stage::{Stage, produce};
use super::table::{EAST, WEST, configure_pair, start_pair};
use crate::kafka::Kafka;

const SWITCH: &str = "switch --to west --yes";
const DRY_RUN: &str = "switch --to west --dry-run";

/// Runs the command with `--json`, checks how it ends, and returns its standard output.
async fn json_of(stage: &Stage, command: &str, exit_code: u8, result: &str) -> Value {
    let printed = stage.run(WEST, &format!("{command} --json")).await;
    let json: Value = serde_json::from_str(&printed.stdout)
        .unwrap_or_else(|error| panic!("{error}: {printed:?}"));

    assert_eq!(printed.exit_code, exit_code, "{printed:?}");
    assert_eq!(json["result"], result, "{printed:?}");
    assert_eq!(json["dry_run"], command.contains("--dry-run"), "{json}");
    assert_eq!(json["error"].is_null(), exit_code == 0, "{json}");
    json
}

fn column<'j>(rows: &'j Value, field: &str) -> Vec<&'j Value> {
    let rows = rows.as_array().unwrap();
    rows.iter().map(|row| &row[field]).collect()
}

#[test]
fn a_switch_reports_its_topics_and_the_time_of_each_phase() {
    play(async |stage| {
        start_pair(stage).await;

        let ready = json_of(stage, DRY_RUN, 0, "ready").await;
        assert_eq!(ready["topics"], json!(["invoices", "orders"]));
        assert_eq!(ready["writable"], false);

        let done = json_of(stage, SWITCH, 0, "done").await;
        assert_eq!(done["mirror"], "east-to-west");
        assert_eq!(done["topics"], ready["topics"]);
        assert_eq!(done["writable"], true);
        assert_eq!(
            column(&done["phases"], "name"),
            [
                "check",
                "stop-writes",
                "mirror-records",
                "sync-offsets",
                "compare-end-offsets",
                "stop-mirroring",
                "make-writable",
                "restore-configs"
            ]
        );
        // The fence needs a moment to come into force, and the switch needs no three seconds of quiet.
        let seconds = column(&done["phases"], "seconds");
        let total: f64 = seconds.iter().map(|time| time.as_f64().unwrap()).sum();
        assert!((0.25..3.0).contains(&total), "{done}");

        stage.settle().await;
        for (command, is_writable) in [(SWITCH, true), (DRY_RUN, false)] {
            let repeated = json_of(stage, command, 0, "already-done").await;
            assert_eq!(repeated["writable"], is_writable);
            assert_eq!(repeated["already_switched"], ready["topics"]);
        }
    });
}

#[test]
fn a_blocked_switch_reports_the_code_of_its_blocker() {
    play(async |stage| {
        start_pair(stage).await;
        set_offset(&mut stage.west.state(), 100);

        for command in [DRY_RUN, SWITCH] {
            let blocked = json_of(stage, command, 1, "blocked").await;
            assert_eq!(column(&blocked["findings"], "code"), ["offsets-differ"]);
            assert_eq!(blocked["writable"], false);
        }
    });
}

#[test]
fn an_aborted_switch_reports_the_phase_that_took_too_long() {
    play(async |stage| {
        start_pair(stage).await;

        let producing = async {
            for _ in 0..30 {
                produce(&stage.east, "orders", 1);
                sleep(Duration::from_secs(1)).await;
            }
        };
        let checking = async {
            sleep(Duration::from_secs(10)).await;
            json_of(stage, DRY_RUN, 0, "in-progress").await;
        };
        let switching = json_of(
            stage,
            "switch --to west --yes --fence=false --timeout 20s",
            1,
            "aborted",
        );
        let (aborted, (), ()) = tokio::join!(switching, checking, producing);

        let mut phases = aborted["phases"].as_array().unwrap().iter();
        let waiting = phases.find(|phase| phase["name"] == "stop-writes").unwrap();
        assert!(waiting["seconds"].as_f64().unwrap() > 15.0, "{aborted}");
        assert!(!column(&aborted["phases"], "name").contains(&&json!("make-writable")));
        assert_eq!(aborted["writable"], false);
    });
}

#[test]
fn a_switch_that_cannot_restore_the_configs_is_incomplete() {
    play(async |stage| {
        start_pair(stage).await;
        stage.west.state().fails_config_changes = true;

        let command = "switch --to west --yes --timeout 20s";
        json_of(stage, command, 1, "incomplete").await;
    });
}

#[test]
fn a_command_that_reaches_no_process_or_mirror_still_prints_every_field() {
    play(async |stage| {
        start_pair(stage).await;
        let fields = |json: &Value| Vec::from_iter(json.as_object().unwrap().keys().cloned());
        let ready = json_of(stage, DRY_RUN, 0, "ready").await;

        let unknown = json_of(stage, "switch --to north --yes", 2, "failed").await;
        assert_eq!(unknown["mirror"], Value::Null);
        assert_eq!(fields(&unknown), fields(&ready));

        stage.kill(EAST).await;
        stage.kill(WEST).await;
        for command in [SWITCH, "finish --yes"] {
            json_of(stage, command, 1, "failed").await;
        }
    });
}

#[test]
fn finish_reports_its_phases_and_the_cleanup_script() {
    play(async |stage| {
        start_pair(stage).await;
        stage.operate(WEST, SWITCH).await;

        let ready = json_of(stage, "finish --dry-run", 0, "ready").await;
        assert_eq!(ready["active"], json!({ "west": ["invoices", "orders"] }));
        assert_eq!(ready["cleanup_script"], Value::Null);

        let done = json_of(stage, "finish --yes", 0, "done").await;
        assert_eq!(
            column(&done["phases"], "name"),
            ["check", "record", "wait-for-sites"]
        );
        assert_eq!(done["pending_sites"], json!([]));
        let script = done["cleanup_script"].as_str().unwrap();
        assert!(script.contains("kafka-topics.sh"), "{script}");

        json_of(stage, "finish --yes", 0, "already-done").await;
    });
}

#[test]
fn finish_reports_its_blockers() {
    play(async |stage| {
        start_pair(stage).await;
        stage.east.kill().await;
        stage.kill(EAST).await;

        let blocked = json_of(stage, "finish --yes", 1, "blocked").await;
        assert!(column(&blocked["findings"], "severity").contains(&&json!("obstacle")));
    });
}

/// Starts a pair whose listeners have users. Commands authenticate as a peer, unless they have the
/// returned flag, which makes them an observer.
async fn start_pair_with_users(stage: &mut Stage, directory: &TempDir) -> String {
    let [users, password, login] =
        ["users", "password", "login"].map(|name| directory.path().join(name));
    let iterations = Iterations::new(4_096).unwrap();
    let credential =
        ScramCredential::derive(ScramHash::Sha512, "secret", [7; SALT_BYTES], iterations).unwrap();
    let entry = |role| format!("[{role}]\nroles = ['{role}']\ncredential = \"{credential}\"\n");
    let security = |user| {
        format!("protocol = 'SASL_PLAINTEXT'\nusername = '{user}'\npassword_file = {password:?}\n")
    };

    fs::write(&users, entry("peer") + &entry("observer")).unwrap();
    fs::write(&password, "secret").unwrap();
    fs::write(&login, security("observer")).unwrap();

    configure_pair(stage, "");
    let peers = security("peer");
    let settings = format!("[listener.sasl]\nusers_file = {users:?}\n[peers.security]\n{peers}");
    stage.append_to_configuration(WEST, &settings);
    stage.start_together(&[WEST, EAST]).await;
    format!("--command-config {}", login.display())
}

/// The end offsets of all topics including the state topic, and the configs and ACLs.
fn contents(cluster: &Kafka) -> String {
    let state = cluster.state();
    let topics = state.topics.iter().map(|(name, topic)| {
        let ends = topic.partitions.iter().map(|partition| partition.log.end());
        (name, Vec::from_iter(ends), &topic.configs)
    });
    format!("{:?} {:?}", Vec::from_iter(topics), state.acls)
}

#[test]
fn an_observer_may_run_each_dry_run_but_no_command_and_changes_nothing() {
    play(async |stage| {
        let directory = tempfile::tempdir().unwrap();
        let observer = start_pair_with_users(stage, &directory).await;
        let check = async |stage: &Stage, command: &str, confirmation: &str| {
            let before = [&stage.east, &stage.west].map(contents);

            let dry_run = format!("{command} --dry-run {observer}");
            stage.expect(WEST, &dry_run, 0, "nothing was changed").await;
            let real = format!("{command}{confirmation} {observer}");
            stage
                .expect(WEST, &real, 1, "needs the role operator")
                .await;

            let after = [&stage.east, &stage.west].map(contents);
            assert_eq!(after, before, "{command}");
        };

        check(stage, "switch --to west", " --yes").await;
        stage.abort_a_switch(WEST).await;
        check(stage, "failover --to west", " --yes").await;
        check(stage, "finish", " --yes").await;
        check(stage, "pause --all", "").await;

        stage.operate(WEST, "pause --topics invoices").await;
        check(stage, "resume --all", " --yes").await;
        stage.operate(WEST, "resume --all").await;

        stage.operate(WEST, "finish --topics invoices --yes").await;
        let start = "start --mirror east-to-west --topics invoices";
        check(stage, start, " --yes").await;

        produce(&stage.west, "orders", 3);
        stage.settle().await;
        stage.settle().await;
        check(stage, "recover --topics orders", " --yes").await;
    });
}
