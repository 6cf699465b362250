//! Tests `truemirror plan`, the dry run of a configuration. It must list exactly the changes that
//! `run` would make on the destination, and make none itself.

use std::path::Path;

use kafka_protocol::messages::ListGroupsRequest;
use serde_json::Value;

use crate::configs::quotas::{TURN, set_quota};
use crate::eventually;
use crate::support::daemon::{Daemon, config, state_topic};
use crate::support::groups::{commit, committed, wait_offset};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::text;
use crate::support::producer::records;
use crate::support::security::add_scram_user;
use crate::support::settings::Settings;
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, end, grow, produce, stop_and_time};
use crate::support::{HANG, poll_until};

struct Ran {
    code: Option<i32>,
    table: String,
    json: Value,
}

impl Ran {
    fn rows(&self) -> &[Value] {
        self.json["rows"].as_array().unwrap()
    }

    /// Returns the rows about the named resource, formatted as `action what name: from -> to`.
    /// Missing values are shown as empty.
    fn of(&self, name: &str) -> Vec<String> {
        let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let rows = self.rows().iter();
        rows.filter(|row| row["name"].as_str().unwrap().split(' ').next() == Some(name))
            .map(|row| {
                let [action, what, name, from, to] =
                    ["action", "what", "name", "from", "to"].map(|key| word(&row[key]));
                format!("{action} {what} {name}: {from} -> {to}")
            })
            .collect()
    }
}

async fn command(config: &Path, arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command
        .arg("plan")
        .args(arguments)
        .arg("--config")
        .arg(config)
        .env_remove("RUST_LOG")
        .kill_on_drop(true);
    let output = tokio::time::timeout(HANG, command.output());
    let output = output.await.unwrap().unwrap();
    (
        output.status.code(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

/// Runs `plan` once for JSON and once for the table, and checks that the exit codes agree.
async fn plan(config: &Path) -> Ran {
    let (code, json, errors) = command(config, &["--json"]).await;
    assert_eq!(errors, "");
    let json: Value = serde_json::from_str(&json).unwrap_or_else(|e| panic!("{e}: {json}"));
    let (table_code, table, _) = command(config, &["--verbose"]).await;
    assert_eq!(code, table_code, "{table}\n{json:#}");
    Ran { code, table, json }
}

fn file_of(config: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), config).unwrap();
    file
}

async fn group_names(cluster: &KafkaCluster) -> Vec<String> {
    let answer = cluster.admin(4, &ListGroupsRequest::default()).await;
    let groups = answer.groups.iter();
    groups.map(|group| group.group_id.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_lists_every_change_that_run_would_make_and_changes_nothing() {
    let _turn = TURN.lock().await;
    let (source, destination) = shared_pair().await;
    let prefix = unique("plan");
    let new = format!("{prefix}-new");
    let there = format!("{prefix}-there");
    let wide = format!("{prefix}-wide");
    let group = unique("plan-g");
    let user = unique("plan-user");
    let configs = [("retention.ms", "1000000"), ("segment.ms", "123456789")];
    source.create_topic(&new, 3, 1, &configs).await;
    source.create_topic(&there, 2, 1, &[]).await;
    source.create_topic(&wide, 1, 1, &[]).await;
    destination
        .create_topic(&there, 1, 1, &[("retention.ms", "7777777")])
        .await;
    destination.create_topic(&wide, 2, 1, &[]).await;
    produce(source, &new, 0, &records(1, 50)).await;
    commit(
        source,
        &group,
        &[(&new, 0, 40), (&there, 0, 0), (&wide, 0, 0)],
        "",
    )
    .await;
    set_quota(source, ("user", &user), "producer_byte_rate", Some(1e9)).await;
    add_scram_user(source, &user, "secret").await;
    let pattern = format!("{prefix}-.*");
    let topics = [pattern.as_str()];
    let extra = format!("[mirror.groups]\ninclude = [\"{group}\"]\n[mirror.quotas]\nsync = true\n");
    let file = file_of(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &topics,
        &extra,
    ));
    let before = destination
        .describe_config(&ConfigOf::Topic(there.clone()))
        .await;
    let plan = plan(file.path()).await;
    let shown = format!("{:#}\n{}", plan.json, plan.table);
    // One topic has more partitions on the destination than on the source.
    assert_eq!(plan.code, Some(1), "{shown}");
    let refused = plan.of(&wide);
    assert_eq!(refused, [format!("refused topic {wide}:  -> ")], "{shown}");
    assert!(shown.contains("delete the destination topic"), "{shown}");
    let state = plan.of(&state_topic(&topics));
    assert_eq!(
        state[0],
        format!(
            "create state topic {}:  -> 4 partitions, replication factor 1",
            state_topic(&topics)
        ),
        "{shown}"
    );
    assert!(
        state
            .iter()
            .any(|row| row.ends_with("cleanup.policy:  -> compact")),
        "{shown}"
    );
    let created = plan.of(&new);
    for wanted in [
        format!("create topic {new}:  -> 3 partitions, replication factor 1"),
        format!("set config {new} segment.ms:  -> 123456789"),
        format!("hold held config {new} retention.ms:  -> -1"),
        format!("hold held config {new} message.timestamp.after.max.ms:  -> 9223372036854775807"),
    ] {
        assert!(created.contains(&wanted), "{wanted} in {shown}");
    }
    let restored = plan
        .rows()
        .iter()
        .find(|row| row["name"] == format!("{new} retention.ms"));
    assert_eq!(
        restored.unwrap()["remark"],
        "restored to 1000000 on switch or failover"
    );
    let widened = plan.of(&there);
    for wanted in [
        format!("widen partitions {there}: 1 -> 2"),
        format!("hold held config {there} retention.ms: 7777777 -> -1"),
    ] {
        assert!(widened.contains(&wanted), "{wanted} in {shown}");
    }
    assert_eq!(
        plan.of(&group),
        [format!("commit group offsets {group}:  -> 2 offsets")],
        "{shown}"
    );
    assert_eq!(
        plan.of(&format!("user={user}")),
        [format!(
            "set client quota user={user} producer_byte_rate:  -> 1000000000"
        )],
        "{shown}"
    );
    assert_eq!(
        plan.of(&user),
        [format!(
            "by_hand SCRAM user {user}:  -> SCRAM-SHA-256, SCRAM-SHA-512"
        )],
        "{shown}"
    );
    assert!(plan.table.contains("kafka-configs.sh"), "{shown}");
    let rows = plan
        .table
        .lines()
        .filter(|line| line.len() - line.trim_start().len() == 2);
    assert_eq!(rows.count(), plan.rows().len(), "{shown}");
    let changes = format!("changes: {}, blocked or unknown: 1", plan.json["changes"]);
    assert_eq!(plan.table.lines().last(), Some(&*changes), "{shown}");
    // None of the planned changes was applied.
    for topic in [&new, &state_topic(&topics)] {
        assert_eq!(
            destination
                .partitions(topic)
                .await
                .unwrap_or_default()
                .len(),
            0
        );
    }
    let after = destination
        .describe_config(&ConfigOf::Topic(there.clone()))
        .await;
    assert_eq!(after, before);
    assert_eq!(destination.partitions(&there).await.unwrap().len(), 1);
    assert!(!group_names(destination).await.contains(&group));
    assert!(committed(destination, &group).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_omits_changes_that_run_has_already_made() {
    let (source, destination) = shared_pair().await;
    let topic = unique("plan-done");
    let group = unique("plan-done-g");
    source
        .create_topic(&topic, 2, 1, &[("segment.ms", "123456789")])
        .await;
    produce(source, &topic, 0, &records(1, 50)).await;
    commit(source, &group, &[(&topic, 0, 40)], "").await;
    let extra = format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{group}\"]\n");
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        &extra,
    );
    let mut daemon = Daemon::start(&text);
    arrives(source, destination, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 1).await;
    wait_offset(destination, &group, &topic, 40).await;
    let file = daemon.config_file();
    // The other partition may still be waiting for its config overrides to become visible.
    let done = poll_until("nothing is left to do", async || {
        let plan = plan(&file).await;
        if plan.json["changes"] == 0 && plan.json["refused"] == 0 {
            Ok(plan)
        } else {
            Err(plan.table)
        }
    })
    .await;
    assert_eq!(done.code, Some(0), "{}", done.table);
    assert_eq!(done.table.lines().last(), Some("nothing to do"));
    assert!(done.of(&topic).is_empty() && done.of(&group).is_empty());
    end(&mut daemon).await;
    grow(source, &topic, 3).await;
    commit(source, &group, &[(&topic, 0, 50)], "").await;
    let more = plan(&file).await;
    assert_eq!(more.code, Some(0), "{}", more.table);
    assert_eq!(
        more.of(&topic),
        [format!("widen partitions {topic}: 2 -> 3")],
        "{}",
        more.table
    );
    assert_eq!(
        more.of(&group),
        [format!("commit group offsets {group}:  -> 1 offset")]
    );
    assert_eq!(more.json["changes"], 2, "{}", more.table);
    daemon.start_again();
    wait_offset(destination, &group, &topic, 50).await;
    eventually!(
        "it does as planned",
        [found = destination.partitions(&topic).await?.len()],
        found == 3
    );
    // The plan leaves a stopped topic alone, even if the source has changed since.
    stop_and_time(&mut daemon, &topic, 3).await;
    grow(source, &topic, 4).await;
    commit(source, &group, &[(&topic, 0, 45)], "").await;
    let stopped = plan(&file).await;
    assert_eq!(stopped.of(&topic), [format!("leave topic {topic}:  -> ")]);
    assert!(
        stopped
            .json
            .to_string()
            .contains("STOPPED until you run truemirror start"),
        "{}",
        stopped.table
    );
    assert_eq!(stopped.json["changes"], 0, "{}", stopped.table);
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_reports_why_it_cannot_make_a_plan() {
    let (source, destination) = shared_pair().await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let topic = unique("plan-not");
    let dead = format!("127.0.0.1:{}", crate::support::process::free_port());
    for (source, destination, what, words) in [
        (&from, &dead, "destination", "cannot reach the destination"),
        (&dead, &to, "source", "cannot reach the source"),
    ] {
        let text = config(source, destination, &[&topic], "");
        let text = text
            .set("destination.connect_timeout", "10s")
            .set("destination.request_timeout", "10s");
        let file = file_of(&text);
        let plan = plan(file.path()).await;
        assert_eq!(plan.code, Some(1), "{}", plan.table);
        let row = plan.rows().iter().find(|row| row["what"] == what).unwrap();
        assert_eq!(row["action"], "unknown");
        let remark = row["remark"].as_str().unwrap();
        assert!(remark.contains(words), "{remark}");
    }
    // Two different addresses of one cluster, which validating the configuration file cannot
    // detect.
    let text = config(&to.replace("127.0.0.1", "localhost"), &to, &[&topic], "");
    let same = plan(file_of(&text).path()).await;
    assert_eq!(same.code, Some(1), "{}", same.table);
    assert!(same.json.to_string().contains("are the same cluster"));
    let file = file_of(&config(&from, &to, &[&topic], ""));
    let (code, _, errors) = command(file.path(), &["--mirror", "another"]).await;
    assert_eq!(code, Some(2), "{errors}");
    assert!(
        errors.contains("has no mirror \"another\", only test"),
        "{errors}"
    );
    let (code, _, errors) = command(file_of("nonsense = 1").path(), &[]).await;
    assert_eq!(code, Some(78), "{errors}");
}
