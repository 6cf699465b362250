//! Tests the shipped Prometheus alert rules with `promtool`: they must parse, refer only to
//! existing metrics and labels, and fire exactly when they should. `tests/with_brokers` also tests
//! them on a real Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use regex::Regex;
use serde::Deserialize;
use serde_json::{Value, json};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;
use truemirror_metrics::Metrics;

use crate::support::daemon::{Daemon, config};
use crate::support::{poll_until, process};

/// Prometheus' rule file, as strict as Prometheus is about unknown keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleFile {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    name: String,
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    alert: String,
    expr: String,
    #[serde(rename = "for")]
    lasting: String,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

fn path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/prometheus/alerts.yml")
}

fn rules() -> Vec<Rule> {
    let text = std::fs::read_to_string(path()).unwrap();
    let file: RuleFile = serde_saphyr::from_str(&text).unwrap();
    let names: BTreeSet<_> = file.groups.iter().map(|group| &group.name).collect();
    assert_eq!(names.len(), file.groups.len(), "a group is there twice");
    file.groups
        .into_iter()
        .flat_map(|group| group.rules)
        .collect()
}

/// One scrape: the value of each series, which is a name with labels.
type Scrape = BTreeMap<String, f64>;

fn exposed(metrics: &Metrics) -> String {
    metrics.text().unwrap()
}

const DOWN: &str = "TruemirrorProcessDown";
const NO_PROCESS: &str = "TruemirrorNoProcess";
const GONE: &str = "TruemirrorMirrorGone";
const UNWRITABLE: &str = "TruemirrorStateNotWritable";

/// Only the daemon can set the gauge of [`UNWRITABLE`], so the text gets this fault.
fn exposed_with(metrics: &Metrics, alert: &str) -> String {
    let value = u8::from(alert == UNWRITABLE);
    exposed(metrics).replace(
        "state_topic_unwritable 0",
        &format!("state_topic_unwritable {value}"),
    )
}

/// Reads the text of `/metrics`.
fn parse(text: &str) -> Scrape {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            (series.to_owned(), value.parse().unwrap())
        })
        .collect()
}

/// The timestamp this many days after the start of a test, which is 1970 for `promtool`.
const fn in_days(days: i64) -> i64 {
    days * 86_400
}

/// The metrics of a healthy daemon.
fn healthy() -> Metrics {
    let metrics = Metrics::new("1").unwrap();
    metrics.count_partitions("m", [PartitionState::Mirroring, PartitionState::Stopped]);
    let partition = |index| metrics.partition("m", &TopicPartition::new("t", index));
    let mirrored = partition(0);
    let stopped = partition(1);
    mirrored.set_state(PartitionState::Mirroring);
    mirrored.lag_seconds.set(60.0);
    stopped.set_state(PartitionState::Stopped);
    stopped.lag_seconds.set(86_400.0);
    open_transaction(&metrics, 900.0);
    late_writes(&metrics, 0);
    finding(&metrics, "wait", "c");
    metrics.cleaner_stuck.with_label_values(&["m"]).set(0);
    let source = &metrics.source_last_contact_seconds;
    source.with_label_values(&["m"]).set(60.0);
    metrics.destination_last_contact_seconds.set(60.0);
    metrics.group_contact_seconds.set(60.0);
    metrics.group_members.set(3);
    metrics.brokers_without_sidecar.set(0);
    metrics.unowned_partitions.set(0);
    metrics.config_differs.set(0);
    metrics.config_last_reload_successful.set(1);
    metrics.show_state_partitions(50, 50);
    metrics.duplicate_answers.inc_by(7);
    let failures = &metrics.sync_failures;
    failures.with_label_values(&["m", "groups"]).inc_by(7);
    let certificates = &metrics.certificate_expiry_timestamp_seconds;
    certificates
        .with_label_values(&["listener"])
        .set(in_days(15));
    metrics
}

fn finding(metrics: &Metrics, severity: &str, code: &str) {
    metrics
        .findings
        .with_label_values(&["m", "eu", "us", severity, code])
        .set(1);
}

fn late_writes(metrics: &Metrics, records: i64) {
    let gauges = &metrics.source_records_after_stop;
    gauges.with_label_values(&["m", "t", "p"]).set(records);
}

fn open_transaction(metrics: &Metrics, seconds: f64) {
    let gauges = &metrics.open_transaction_seconds;
    gauges.with_label_values(&["m", "t", "0"]).set(seconds);
}

/// For each alert, what goes wrong, and the label that tells where, if there is one.
#[expect(clippy::type_complexity, reason = "a table")]
fn faults() -> Vec<(
    &'static str,
    fn(&Metrics),
    Option<(&'static str, &'static str)>,
)> {
    fn lag(metrics: &Metrics, state: PartitionState) {
        let partition = metrics.partition("m", &TopicPartition::new("t", 0));
        partition.set_state(state);
        partition.lag_seconds.set(61.0);
    }
    vec![
        (
            "TruemirrorPartitionFailed",
            |m| m.count_partitions("m", [PartitionState::Failed]),
            Some(("mirror", "m")),
        ),
        (
            "TruemirrorLag",
            |m| lag(m, PartitionState::Mirroring),
            Some(("mirror", "m")),
        ),
        (
            "TruemirrorLag",
            |m| lag(m, PartitionState::LogTruncation),
            Some(("mirror", "m")),
        ),
        (
            "TruemirrorTransactionOpen",
            |m| open_transaction(m, 901.0),
            Some(("topic", "t")),
        ),
        (
            "TruemirrorCleanerStuck",
            |m| m.cleaner_stuck.with_label_values(&["m"]).set(1),
            Some(("mirror", "m")),
        ),
        (
            "TruemirrorWritesAfterStop",
            |m| late_writes(m, 1),
            Some(("producer", "p")),
        ),
        (
            "TruemirrorSourceSilent",
            |m| {
                m.source_last_contact_seconds
                    .with_label_values(&["m"])
                    .set(61.0)
            },
            Some(("mirror", "m")),
        ),
        (
            "TruemirrorDestinationAway",
            |m| m.destination_last_contact_seconds.set(61.0),
            None,
        ),
        (
            "TruemirrorOutsideTheGroup",
            |m| m.group_contact_seconds.set(61.0),
            None,
        ),
        (
            "TruemirrorBrokerWithoutSidecar",
            |m| m.brokers_without_sidecar.set(1),
            None,
        ),
        (
            "TruemirrorPartitionWithoutOwner",
            |m| m.unowned_partitions.set(1),
            None,
        ),
        (
            "TruemirrorCertificateExpires",
            |m| {
                m.certificate_expiry_timestamp_seconds
                    .with_label_values(&["listener"])
                    .set(in_days(13));
            },
            Some(("use", "listener")),
        ),
        (
            "TruemirrorSyncFails",
            |m| m.sync_failures.with_label_values(&["m", "groups"]).inc(),
            Some(("task", "groups")),
        ),
        ("TruemirrorConfigDiffers", |m| m.config_differs.set(1), None),
        (
            "TruemirrorConfigNotReloaded",
            |m| m.config_last_reload_successful.set(0),
            None,
        ),
        (
            "TruemirrorRestartRequired",
            |m| m.config_restart_required.set(1),
            None,
        ),
        (UNWRITABLE, |_| {}, None),
        (
            "TruemirrorConflict",
            |m| finding(m, "obstacle", "conflict"),
            Some(("destination", "us")),
        ),
        (
            "TruemirrorNotReady",
            |m| finding(m, "obstacle", "c"),
            Some(("destination", "us")),
        ),
        (
            "TruemirrorNotReady",
            |m| {
                m.count_partitions("m", [PartitionState::Failed]);
                finding(m, "obstacle", "source-topic-recreated");
            },
            Some(("code", "source-topic-recreated")),
        ),
        (
            "TruemirrorTaskOpen",
            |m| finding(m, "task", "c"),
            Some(("source", "eu")),
        ),
        (
            "TruemirrorTaskOpen",
            |m| finding(m, "obstacle", "topic-paused"),
            Some(("code", "topic-paused")),
        ),
        (
            "TruemirrorStateNotLoaded",
            |m| m.show_state_partitions(50, 49),
            Some(("state", "loading")),
        ),
        (
            "TruemirrorDuplicateAnswers",
            |m| m.duplicate_answers.inc(),
            None,
        ),
    ]
}

/// The minute at which the fault begins.
const FAULT: usize = 30;

/// Builds series with one value per minute: first those of one scrape, then those of another.
/// Counters keep growing if `again` is true.
fn series(before: &str, after: &str, again: bool) -> Vec<Value> {
    let first = parse(before);
    let then = parse(after);
    let counts = |series: &str| {
        let name = series.split('{').next().unwrap();
        after.contains(&format!("# TYPE {name} counter\n"))
    };
    let lines = then.iter().map(|(series, value)| {
        let from = first.get(series).copied();
        let step = match from {
            Some(from) if again && counts(series) => value - from,
            _ => 0.0,
        };
        // "1x2" stands for three values, "_x2" for two minutes without one.
        let from = match from {
            Some(from) => format!("{from}x{}", FAULT - 1),
            None => format!("_x{FAULT}"),
        };
        json!({"series": series, "values": format!("{from} {value}+{step}x60")})
    });
    lines.collect()
}

/// Expects these alerts, and no other, to fire at this minute.
fn firing(minute: usize, by: &str, expected: &[String]) -> Value {
    let samples = expected
        .iter()
        .map(|labels| json!({"labels": labels, "value": 1}));
    json!({
        "expr": format!("count by (alertname{by}) (ALERTS{{alertstate=\"firing\"}})"),
        "eval_time": format!("{minute}m"),
        "exp_samples": samples.collect::<Vec<_>>(),
    })
}

/// Runs `promtool`, which must find no fault.
fn promtool(arguments: &[&str]) {
    let output = Command::new("promtool").args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:#?}");
}

#[test]
fn every_alert_fires_on_its_fault_and_no_other_does() {
    let rules = rules();
    let mut told: BTreeSet<_> = faults().iter().map(|(alert, _, _)| *alert).collect();
    told.extend([DOWN, NO_PROCESS, GONE]);
    let written: BTreeSet<_> = rules.iter().map(|rule| rule.alert.as_str()).collect();
    assert_eq!(told, written);
    assert_eq!(written.len(), rules.len(), "an alert is there twice");
    let mut tests = Vec::new();
    for (alert, fault, place) in faults() {
        let metrics = healthy();
        let before = exposed(&metrics);
        fault(&metrics);
        let after = exposed_with(&metrics, alert);
        let (by, label) = place.map_or_else(Default::default, |(name, value)| {
            (format!(", {name}"), format!(", {name}=\"{value}\""))
        });
        let expected = format!("{{alertname=\"{alert}\"{label}}}");
        tests.push(json!({
            "name": alert,
            "interval": "1m",
            "input_series": series(&before, &after, true),
            "promql_expr_test": [
                firing(FAULT - 1, &by, &[]),
                // A brief fault must not page anyone.
                firing(FAULT, &by, &[]),
                firing(FAULT + 45, &by, &[expected]),
            ],
        }));
    }
    // One failed sync round and one repeated append raise no alert.
    let metrics = healthy();
    let before = exposed(&metrics);
    let failures = &metrics.sync_failures;
    failures.with_label_values(&["m", "groups"]).inc();
    metrics.duplicate_answers.inc();
    let minutes = (FAULT..FAULT + 45).step_by(5);
    tests.push(json!({
        "name": "single failures",
        "interval": "1m",
        "input_series": series(&before, &exposed(&metrics), false),
        "promql_expr_test": minutes.map(|minute| firing(minute, "", &[])).collect::<Vec<_>>(),
    }));
    // Neither does an unreachable source after a failover.
    let metrics = healthy();
    metrics.count_partitions("m", [PartitionState::Stopped]);
    let source = &metrics.source_last_contact_seconds;
    source.with_label_values(&["m"]).set(600.0);
    let failed_over = exposed(&metrics);
    tests.push(json!({
        "name": "failed over",
        "interval": "1m",
        "input_series": series(&failed_over, &failed_over, false),
        "promql_expr_test": [firing(FAULT, "", &[])],
    }));
    evaluate(&tests);
}

#[test]
fn a_dead_process_raises_an_alert_and_a_replaced_one_does_not() {
    const LIVES: &str = "1x200";
    const ENDS: &str = "1x29 stale";
    const FAILS: &str = "1x29 0x170";
    const BEGINS: &str = "_x31 1x170";
    let process = |instance: &str, mirror: &str, [up, build, partitions]: [&str; 3]| {
        let target = format!(r#"job="{mirror}", instance="{instance}""#);
        let of_mirror = format!(r#"truemirror_partitions{{{target}, mirror="{mirror}"}}"#);
        vec![
            json!({"series": format!("up{{{target}}}"), "values": up}),
            json!({"series": format!("truemirror_build_info{{{target}}}"), "values": build}),
            json!({"series": of_mirror, "values": partitions}),
        ]
    };
    let dead = || process("a", "m", [FAILS, ENDS, ENDS]);
    let deleted = || process("a", "m", [ENDS; 3]);
    let living = |mirror| process("b", mirror, [LIVES; 3]);
    let silent = |job| vec![json!({"series": format!(r#"up{{job="{job}"}}"#), "values": FAILS})];

    let cases = [
        ("dead", vec![dead()], vec![DOWN, NO_PROCESS]),
        ("deleted", vec![deleted()], vec![NO_PROCESS]),
        ("one of two", vec![dead(), living("m")], vec![DOWN]),
        ("one deployment", vec![deleted(), living("n")], vec![GONE]),
        (
            "never seen",
            vec![silent("truemirror"), living("m")],
            vec![DOWN],
        ),
        ("other program", vec![silent("node"), living("m")], vec![]),
        (
            "replaced",
            vec![deleted(), process("b", "m", [BEGINS; 3])],
            vec![],
        ),
        (
            "mirror removed",
            vec![process("a", "m", [LIVES, LIVES, ENDS])],
            vec![],
        ),
    ];
    evaluate(&cases.map(|(name, processes, alerts)| {
        let alerts = Vec::from_iter(
            alerts
                .iter()
                .map(|name| format!("{{alertname=\"{name}\"}}")),
        );
        json!({
            "name": name,
            "interval": "1m",
            "input_series": processes.concat(),
            "promql_expr_test": [
                firing(FAULT + 1, "", &[]),
                firing(FAULT + 3, "", &alerts),
                firing(FAULT + 90, "", &alerts),
            ],
        })
    }));
}

const SHOP: &str = r#"job="shop", namespace="kafka""#;

/// Deployments that differ from [`SHOP`] in only one label.
const NEIGHBOURS: [&str; 2] = [
    r#"job="billing", namespace="kafka""#,
    r#"job="shop", namespace="staging""#,
];

/// Gives the series the labels of a deployment. All deployments have the same instance name.
fn scraped_from(deployment: &str, mut series: Vec<Value>) -> Vec<Value> {
    for one in &mut series {
        let text = one["series"].as_str().unwrap();
        let (name, labels) = text.split_once('{').unwrap_or((text, "}"));
        one["series"] = json!(format!(r#"{name}{{{deployment}, instance="a", {labels}"#));
    }
    series
}

/// The series of a deployment that is healthy until the minute [`FAULT`].
fn deployment_with(deployment: &str, alert: &str, fault: fn(&Metrics)) -> Vec<Value> {
    let metrics = healthy();
    let before = exposed(&metrics);
    fault(&metrics);
    let after = exposed_with(&metrics, alert);
    scraped_from(deployment, series(&before, &after, true))
}

/// Expects these alerts in these deployments, and no other alert.
fn fleet_test(name: &str, deployments: &[Vec<Value>], alerts: &[(&str, &str)]) -> Value {
    let expected = alerts
        .iter()
        .map(|(alert, deployment)| format!(r#"{{alertname="{alert}", {deployment}}}"#));
    json!({
        "name": name,
        "interval": "1m",
        "input_series": deployments.concat(),
        "promql_expr_test": [firing(FAULT + 45, ", job, namespace", &Vec::from_iter(expected))],
    })
}

#[test]
fn every_alert_fires_for_each_deployment_with_the_fault_and_for_no_other() {
    let mut tests = Vec::new();
    for (alert, fault, _) in faults() {
        let faulty = |deployment| deployment_with(deployment, alert, fault);

        let [first, second] = NEIGHBOURS.map(|other| deployment_with(other, "", |_| {}));
        let name = format!("{alert} beside healthy deployments");
        tests.push(fleet_test(
            &name,
            &[faulty(SHOP), first, second],
            &[(alert, SHOP)],
        ));

        let all = [SHOP, NEIGHBOURS[0], NEIGHBOURS[1]];
        let name = format!("{alert} in all deployments");
        tests.push(fleet_test(
            &name,
            &all.map(faulty),
            &all.map(|one| (alert, one)),
        ));
    }
    evaluate(&tests);
}

#[test]
fn the_exceptions_of_an_alert_apply_to_their_own_deployment() {
    fn lose_source(metrics: &Metrics) {
        let source = &metrics.source_last_contact_seconds;
        source.with_label_values(&["m"]).set(600.0);
    }
    fn fail_over(metrics: &Metrics) {
        lose_source(metrics);
        metrics.count_partitions("m", [PartitionState::Stopped]);
    }
    fn fail_partition(metrics: &Metrics) {
        metrics.count_partitions("m", [PartitionState::Failed]);
    }
    fn recreate_topic(metrics: &Metrics) {
        fail_partition(metrics);
        finding(metrics, "obstacle", "source-topic-recreated");
    }

    let mut tests = Vec::new();
    for other in NEIGHBOURS {
        let both = |own: fn(&Metrics), others: fn(&Metrics)| {
            [
                deployment_with(SHOP, "", own),
                deployment_with(other, "", others),
            ]
        };
        tests.push(fleet_test(
            "only the neighbour has failed over",
            &both(lose_source, fail_over),
            &[("TruemirrorSourceSilent", SHOP)],
        ));
        tests.push(fleet_test(
            "only the neighbour has a recreated topic",
            &both(fail_partition, recreate_topic),
            &[
                ("TruemirrorPartitionFailed", SHOP),
                ("TruemirrorNotReady", other),
            ],
        ));
    }
    evaluate(&tests);
}

#[test]
fn a_dead_deployment_raises_its_own_alerts_beside_a_living_one() {
    let process = |deployment, up: &str, metrics: &str| {
        let series = vec![
            json!({"series": "up", "values": up}),
            json!({"series": "truemirror_build_info", "values": metrics}),
            json!({"series": r#"truemirror_partitions{mirror="m"}"#, "values": metrics}),
        ];
        scraped_from(deployment, series)
    };
    let dead = |deployment| process(deployment, "1x29 0x90", "1x29 stale");
    let living = |deployment| process(deployment, "1x120", "1x120");

    let mut tests = Vec::new();
    for other in NEIGHBOURS {
        let alerts = [(DOWN, SHOP), (GONE, SHOP)];
        tests.push(fleet_test("dead", &[dead(SHOP), living(other)], &alerts));

        let other_program = scraped_from(other, vec![json!({"series": "up", "values": "0x120"})]);
        tests.push(fleet_test(
            "another program",
            &[living(SHOP), other_program],
            &[],
        ));
    }
    evaluate(&tests);
}

#[test]
fn a_summary_starts_with_the_job_and_with_the_namespace_if_there_is_one() {
    const ALERT: &str = "TruemirrorConfigNotReloaded";
    let rule = rules()
        .into_iter()
        .find(|rule| rule.alert == ALERT)
        .unwrap();

    let cases = [(SHOP, "kafka", "kafka/shop"), (r#"job="shop""#, "", "shop")];
    evaluate(&cases.map(|(deployment, namespace, name)| {
        let mut labels = json!({"job": "shop", "instance": "a", "severity": "warning"});
        if !namespace.is_empty() {
            labels["namespace"] = json!(namespace);
        }
        let mut annotations = json!(rule.annotations);
        annotations["summary"] = json!(format!(
            "{name}: a has an invalid configuration file, and is still using the previous one"
        ));

        let fault = |metrics: &Metrics| metrics.config_last_reload_successful.set(0);
        json!({
            "interval": "1m",
            "input_series": deployment_with(deployment, ALERT, fault),
            "alert_rule_test": [{
                "alertname": ALERT,
                "eval_time": format!("{}m", FAULT + 45),
                "exp_alerts": [{"exp_labels": labels, "exp_annotations": annotations}],
            }],
        })
    }));
}

/// The first query of a dashboard panel, with "All" in the variables of the deployment.
fn panel_query(title: &str) -> String {
    let board: Value =
        serde_json::from_str(include_str!("../../../deploy/grafana/truemirror.json")).unwrap();
    let mut panels = board["panels"].as_array().unwrap().iter();
    let panel = panels.find(|panel| panel["title"] == title).unwrap();
    let query = panel["targets"][0]["expr"].as_str().unwrap();
    query.replace("$job", ".*").replace("$namespace", ".*")
}

#[test]
fn the_dashboard_shows_an_unreachable_source_beside_a_healthy_deployment() {
    let last_contact = |deployment, seconds: &str| {
        let name = r#"truemirror_source_last_contact_seconds{mirror="m"}"#;
        scraped_from(deployment, vec![json!({"series": name, "values": seconds})])
    };
    let sample = |deployment: &str, seconds: u32| json!({"labels": format!(r#"{{{deployment}, mirror="m"}}"#), "value": seconds});

    evaluate(&NEIGHBOURS.map(|other| {
        let series = [last_contact(SHOP, "600"), last_contact(other, "1")].concat();
        json!({
            "interval": "1m",
            "input_series": series,
            "promql_expr_test": [{
                "expr": panel_query("Source last seen"),
                "exp_samples": [sample(SHOP, 600), sample(other, 1)],
            }],
        })
    }));
}

#[test]
fn the_dashboard_counts_no_partition_as_mirroring_while_a_cluster_is_unreachable() {
    let query = panel_query("Partitions mirroring");

    let cases = [(1.0, 1.0, 1), (61.0, 1.0, 0), (1.0, 61.0, 0)];
    evaluate(
        &cases.map(|(source_silence, destination_silence, mirroring)| {
            let metrics = healthy();
            let source = &metrics.source_last_contact_seconds;
            source.with_label_values(&["m"]).set(source_silence);
            metrics
                .destination_last_contact_seconds
                .set(destination_silence);
            let scrape = exposed(&metrics);
            json!({
                "interval": "1m",
                "input_series": series(&scrape, &scrape, false),
                "promql_expr_test": [
                    {"expr": query, "exp_samples": [{"labels": "{}", "value": mirroring}]},
                ],
            })
        }),
    );
}

/// Runs unit tests of `promtool` with the shipped rules.
fn evaluate(tests: &[Value]) {
    let file = tempfile::Builder::new().suffix(".yml").tempfile().unwrap();
    let content = json!({"rule_files": [path()], "evaluation_interval": "1m", "tests": tests});
    // JSON is YAML.
    std::fs::write(file.path(), content.to_string()).unwrap();
    promtool(&["check", "rules", "--lint-fatal", path().to_str().unwrap()]);
    promtool(&["test", "rules", file.path().to_str().unwrap()]);
}

#[test]
fn alerts_refer_only_to_existing_metrics_and_labels() {
    // The labels of each metric: those of a series, once each has one.
    let metrics = healthy();
    let exposed = exposed(&metrics);
    let source = include_str!("../../../src/metrics/lib.rs");
    let name = Regex::new("truemirror_[a-z_]+").unwrap();
    let label = Regex::new(r"\$labels\.([a-z_]+)").unwrap();
    for rule in rules() {
        let what = &rule.alert;
        let texts: Vec<_> = rule.annotations.values().chain([&rule.expr]).collect();
        for metric in texts.iter().flat_map(|text| name.find_iter(text)) {
            let quoted = format!("\"{}\"", metric.as_str());
            assert!(source.contains(&quoted), "{what}: {quoted}");
        }
        let first = name.find(&rule.expr).unwrap().as_str();
        let mut lines = exposed.lines();
        let known = lines.find(|line| line.split(['{', ' ']).next() == Some(first));
        for text in rule.annotations.values() {
            for used in label.captures_iter(text) {
                let scraped = ["instance", "job", "namespace"].contains(&&used[1]);
                assert!(
                    scraped || known.unwrap().contains(&format!("{}=\"", &used[1])),
                    "{what}: {}",
                    &used[0]
                );
            }
        }
    }
}

#[test]
fn every_alert_has_a_severity_a_description_its_deployment_and_its_runbook_section() {
    const DEPLOYMENT: &str = "{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: ";

    let duration = Regex::new("^[1-9][0-9]*[smh]$").unwrap();
    let page = include_str!("../../../docs/runbook/alerts.md");
    for rule in rules() {
        let what = &rule.alert;
        assert!(duration.is_match(&rule.lasting), "{what}: {}", rule.lasting);
        let severity = rule.labels.get("severity").map(String::as_str);
        assert!(matches!(severity, Some("critical" | "warning")), "{what}");
        let annotations: Vec<_> = rule.annotations.keys().map(String::as_str).collect();
        assert_eq!(annotations, ["description", "runbook", "summary"], "{what}");
        assert!(rule.annotations["description"].len() > 100, "{what}");

        let (before, summary) = rule.annotations["summary"]
            .split_once(DEPLOYMENT)
            .expect(what);
        assert!(before.is_empty() || what == NO_PROCESS, "{what}");
        assert!(summary.len() < 120, "{what}");

        let section = format!("/docs/runbook/alerts.md#{}", what.to_lowercase());
        assert!(rule.annotations["runbook"].ends_with(&section), "{what}");
        assert!(
            page.contains(&format!("\n## {what}\n")),
            "{what} is not in docs/runbook/alerts.md"
        );
    }
}

#[tokio::test]
async fn a_daemon_that_reaches_no_cluster_reports_unloaded_state_and_growing_time_since_contact() {
    let nowhere = || format!("127.0.0.1:{}", process::free_port());
    let mut daemon = Daemon::start(&config(&nowhere(), &nowhere(), &["t"], ""));
    let first = parse(&daemon.metrics().await.unwrap());
    assert!(first["truemirror_state_partitions{state=\"loading\"}"] > 0.0);
    // Without any contact, the age of the last contact grows from the start.
    let contact = |scrape: &Scrape| {
        let ages = [
            "group_contact",
            "destination_last_contact",
            "source_last_contact",
        ];
        ages.map(|name| {
            let name = format!("truemirror_{name}_seconds");
            let mut all = scrape.iter();
            *all.find(|(series, _)| series.starts_with(&name)).unwrap().1
        })
    };
    let start = contact(&first);
    poll_until("the ages grow", async || {
        let now = contact(&parse(&daemon.metrics().await?));
        if now.iter().zip(&start).all(|(now, start)| now > start) {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    })
    .await;
}
