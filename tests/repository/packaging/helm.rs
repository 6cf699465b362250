//! The Helm chart: that Helm accepts it, that its values reach the program, and that the kustomize
//! directories are its output. Must not need a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};
use truemirror_config::OnUnselected;

use super::kubernetes::{configuration, kustomized, of_kind, rendered, root};

const CHART: &str = "deploy/helm/truemirror";
const ONE: &str = "deploy/helm/examples/one.yaml";
const STRIMZI: &str = "deploy/helm/examples/strimzi.yaml";
const MANY_VALUES: &str = "tests/deploy/values.yaml";

/// Runs a script of the repository. Helm gets no cluster of the user.
fn script(name: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(root().join(name));
    command.args(arguments).current_dir(root());
    command.env("KUBECONFIG", "/dev/null");
    command.env("HELM_NAMESPACE", "kafka");
    command.output().unwrap()
}

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:#?}");
    String::from_utf8(output.stdout).unwrap()
}

fn template(values: &str, options: &[&str]) -> Output {
    let words = ["helm", "template", "truemirror", CHART, "--values", values];
    script("tests/deploy/tool", &[&words[..], options].concat())
}

/// The resources of a release as kubectl reads them. The API's schemas accept all of its own kinds.
fn release(values: &str, options: &[&str]) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    write("release.yaml", &printed(template(values, options)));
    write("kustomization.yaml", "resources: [release.yaml]\n");
    kustomized(directory.path())
}

#[test]
fn helm_lint_accepts_the_chart() {
    for values in [ONE, STRIMZI, MANY_VALUES] {
        let words = ["helm", "lint", "--strict", CHART, "--values", values];
        printed(script("tests/deploy/tool", &words));
    }
}

/// Compares each file below `written` with the file below `kept`. Returns the number of files.
fn compare(written: &Path, kept: &Path) -> usize {
    if written.is_dir() {
        let entries = fs::read_dir(written).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name());
        return names
            .map(|name| compare(&written.join(&name), &kept.join(&name)))
            .sum();
    }
    assert_eq!(
        fs::read_to_string(kept).unwrap_or_default(),
        fs::read_to_string(written).unwrap(),
        "{} differs from the chart; run deploy/kubernetes/render",
        kept.display()
    );
    1
}

#[test]
fn the_files_of_the_kustomize_directories_are_rendered_from_the_chart() {
    let directory = tempfile::tempdir().unwrap();
    let output = directory.path().to_str().unwrap();
    printed(script("deploy/kubernetes/render", &[output]));
    let kept = root().join("deploy/kubernetes");
    assert_eq!(compare(directory.path(), &kept), 13);
}

/// Removes the fields that only one of Helm and kustomize sets.
fn remove_differences(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for name in ["app.kubernetes.io/instance", "annotations", "namespace"] {
                fields.remove(name);
            }
            if let Some(Value::String(text)) = fields.get_mut("truemirror.toml") {
                let lines = text.lines().filter(|line| !line.starts_with('#'));
                *text = lines.collect::<Vec<_>>().join("\n");
            }
            fields.values_mut().for_each(remove_differences);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_differences),
        _ => {}
    }
}

/// Resources by kind and name, without the example of a `KafkaTopic`: the removal of a release must
/// not delete a topic.
fn comparable(mut resources: Vec<Value>) -> BTreeMap<String, Value> {
    resources.retain(|one| one["kind"] != "KafkaTopic");
    resources.iter_mut().for_each(remove_differences);
    let named = |one: Value| (format!("{} {}", one["kind"], one["metadata"]["name"]), one);
    resources.into_iter().map(named).collect()
}

#[test]
fn kustomize_and_helm_give_the_same_resources() {
    let options = [
        "--set",
        "serviceMonitor.enabled=true,podManagementPolicy=OrderedReady",
    ];
    for (set, values) in [("one", ONE), ("strimzi", STRIMZI)] {
        let release = release(values, &options);
        assert!(of_kind(&release, "KafkaTopic").is_empty());
        let pod = &of_kind(&release, "StatefulSet")[0]["spec"]["template"]["spec"];
        let image = concat!(
            "registry.example.org/truemirror:",
            env!("CARGO_PKG_VERSION")
        );
        assert_eq!(pod["containers"][0]["image"], image);
        assert_eq!(comparable(rendered(set)), comparable(release), "{set}");
    }
}

#[test]
fn values_reach_the_program_and_the_pods() {
    let all = release(MANY_VALUES, &[]);
    let config = configuration(&all);
    assert_eq!(config.destination.bootstrap_servers.len(), 2);
    assert_eq!(config.state.replication_factor, 1);
    let [first, second] = &config.mirrors[..] else {
        panic!("{:?}", config.mirrors);
    };
    assert_eq!((&*first.name, &*second.name), ("a", "b"));
    assert_eq!(first.fill.prefix_limit, 20_000_000_000);
    assert!(!first.groups.sync && first.groups.filter.matches("ä \"<b>' #:"));
    assert_eq!(first.topics.on_unselected, OnUnselected::Keep);
    assert_eq!(second.topics.on_unselected, OnUnselected::Stop);

    let processes = of_kind(&all, "StatefulSet");
    assert_eq!(processes.len(), 2);
    for (process, id) in processes.into_iter().zip(["0", "11"]) {
        assert_eq!(process["spec"]["podManagementPolicy"], "Parallel");
        let pod = &process["spec"]["template"]["spec"];
        let account = &of_kind(&all, "ServiceAccount")[0]["metadata"]["name"];
        assert_eq!(pod["serviceAccountName"], *account);
        let rule = "requiredDuringSchedulingIgnoredDuringExecution";
        let terms = &pod["affinity"]["podAffinity"][rule];
        let broker = &terms[0]["labelSelector"]["matchExpressions"][0]["values"];
        assert_eq!(*broker, json!([format!("kafka-{id}")]));
        assert_eq!(terms[0]["namespaces"], json!(["brokers"]));
        assert_eq!(terms[1]["topologyKey"], "zone");
        let container = &pod["containers"][0];
        assert_eq!(container["env"][0]["value"], id);
        assert_eq!(container["env"][1]["name"], "PASSWORD");
        let port = &container["ports"][1]["containerPort"];
        assert_eq!(*port, config.http.bind.port());
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            assert_eq!(container[probe]["httpGet"]["scheme"], "HTTPS");
        }
    }

    let acls = &of_kind(&all, "KafkaUser")[0]["spec"]["authorization"]["acls"];
    let acls = acls.as_array().unwrap();
    let resources: Value = acls.iter().map(|acl| acl["resource"].clone()).collect();
    let wanted = json!([
        {"type": "topic", "name": "*"},
        {"type": "topic", "name": "a.", "patternType": "prefix"},
        {"type": "topic", "name": "orders.v1"},
        {"type": "topic", "name": "orders.v1.diverged.", "patternType": "prefix"},
        {"type": "topic", "name": "x"},
        {"type": "topic", "name": "x.diverged.", "patternType": "prefix"},
        {"type": "topic", "name": "state"},
        {"type": "group", "name": "*"},
        {"type": "transactionalId", "name": "*"},
        {"type": "cluster"},
        {"type": "cluster"},
    ]);
    assert_eq!(resources, wanted);
    let with_quotas = json!(["Alter", "AlterConfigs", "DescribeConfigs"]);
    assert_eq!(acls[9]["operations"], with_quotas);
}

#[test]
fn the_values_of_the_manual_give_a_configuration() {
    let page = fs::read_to_string(root().join("docs/guide/kubernetes.md")).unwrap();
    let (_, rest) = page.split_once("```yaml\n").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), rest.split_once("```").unwrap().0).unwrap();
    let all = release(file.path().to_str().unwrap(), &[]);
    assert_eq!(configuration(&all).mirrors.len(), 1);
    // A cluster without operators does not know their kinds.
    assert!(of_kind(&all, "ServiceMonitor").is_empty() && of_kind(&all, "KafkaUser").is_empty());
}

#[test]
fn pods_restart_only_for_tables_that_a_reload_ignores() {
    let pods = |change: &str| {
        let options = ["--show-only", "templates/process.yaml", "--set", change];
        printed(template(ONE, &options))
    };
    let before = pods("replicas=1");
    assert_eq!(pods("mirrors.eu-to-us.topics.include={orders}"), before);
    assert_ne!(pods("destination.client_id=other"), before);
    assert_ne!(pods("config.log.level=debug"), before);
}

#[test]
fn values_with_which_no_pod_works_are_refused_by_name() {
    for (change, wanted) in [
        ("image.repository=", "image.repository is missing"),
        (
            "destination.bootstrap_servers=null",
            "destination.bootstrap_servers is missing",
        ),
        ("mirrors.eu-to-us=null", "mirrors is empty"),
        (
            "mirrors.eu-to-us.source=null",
            "mirrors.eu-to-us.source.bootstrap_servers is missing",
        ),
        (
            "mirrors.eu-to-us.topics=null",
            "mirrors.eu-to-us.topics.include is missing",
        ),
        ("replica=2", "replica"),
        ("config.mirror.name=a", "config.mirror is not allowed"),
        ("secrets.configuration=a", "choose another name"),
        (
            "replicas=2,destination.broker_id=1",
            "several pods cannot share",
        ),
        ("replicas=2,besideBrokers.pods.0=a", "replicas is above 1"),
        (
            "clusterDomain=the-long-domain-of-a-cluster.example.org",
            "has more than 64 characters",
        ),
        (
            "strimzi.cluster=us,mirrors.eu-to-us.topics.include={a|b}",
            "no ACL can express the topic pattern a|b",
        ),
    ] {
        let output = template(ONE, &["--set", change]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{change}");
        assert!(error.contains(wanted), "{change}: {error}");
    }
}

#[test]
fn a_site_that_takes_over_gets_the_address_of_its_pod() {
    let with = |bind: &str| format!("site=eu,config.site.eu.destination.takeover.bind={bind}:9096");
    let brokers = "networkPolicy.brokers[0].ipBlock.cidr=10.0.0.0/8";
    let all = serde_json::to_string(&release(
        ONE,
        &["--set", &with("0.0.0.0"), "--set", brokers],
    ))
    .unwrap();
    for words in [
        "TRUEMIRROR_SITE",
        "status.podIP",
        r#""port":9096"#,
        "[site.eu.destination.takeover]",
    ] {
        assert!(all.contains(words), "{words}: {all}");
    }
    for (bind, words) in [
        ("10.0.0.5", "must be 0.0.0.0:PORT"),
        ("0.0.0.0", "networkPolicy.brokers is missing"),
    ] {
        let output = template(ONE, &["--set", &with(bind)]);
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(words),
            "{output:?}"
        );
    }
}
