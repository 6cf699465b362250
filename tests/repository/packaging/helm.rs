//! Tests the Helm chart without a cluster: Helm must accept it, its values must reach the program,
//! and the kustomize directories must match its output.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};
use truemirror_config::{Config, OnUnselected};

use super::kubernetes::{configuration, files, is_mounted, kustomized, of_kind, rendered, root};

const CHART: &str = "deploy/helm/truemirror";
const ONE: &str = "deploy/helm/examples/one.yaml";
const STRIMZI: &str = "deploy/helm/examples/strimzi.yaml";
const PAIR: &str = "deploy/helm/examples/pair.yaml";
const MANY_VALUES: &str = "tests/deploy/values.yaml";

/// Runs a script of the repository, without access to the user's cluster.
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

/// The resources of a release as kubectl reads them. The built-in kinds are validated against the
/// Kubernetes schemas.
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
    assert_eq!(compare(directory.path(), &kept), 14);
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
    let options = ["--set", "podManagementPolicy=OrderedReady"];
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
    assert!(config.log.hide_records);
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
        {"type": "cluster"},
        {"type": "group", "name": "*"},
        {"type": "topic", "name": "*"},
        {"type": "transactionalId", "name": "*"},
        {"type": "cluster"},
    ]);
    assert_eq!(resources, wanted);
    let with_quotas = json!(["Alter", "AlterConfigs", "Describe", "DescribeConfigs"]);
    assert_eq!(acls[0]["operations"], with_quotas);
}

#[test]
fn the_values_in_the_manual_render_a_valid_configuration() {
    let page = fs::read_to_string(root().join("docs/guide/kubernetes.md")).unwrap();
    let (_, rest) = page.split_once("```yaml\n").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), rest.split_once("```").unwrap().0).unwrap();
    let all = release(file.path().to_str().unwrap(), &[]);
    assert_eq!(configuration(&all).mirrors.len(), 1);
    // A cluster without these operators does not know their kinds.
    assert!(of_kind(&all, "ServiceMonitor").is_empty() && of_kind(&all, "KafkaUser").is_empty());
}

#[test]
fn no_other_pod_reaches_the_listener_without_a_certificate() {
    let listener_of = |change: &str| {
        let rendered = printed(template(ONE, &["--set", change]));
        let all: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
        assert!(of_kind(&all, "Secret").is_empty(), "{rendered}");

        let config = Config::parse("f", file_of(&all), None).unwrap();
        let pod = &of_kind(&all, "StatefulSet")[0]["spec"]["template"]["spec"];
        assert!(
            files(&config.peers)
                .iter()
                .all(|file| is_mounted(file, pod))
        );
        assert!(!config.listener.insecure);
        (
            config.listener,
            pod["volumes"][0]["secret"]["secretName"].clone(),
        )
    };

    let (alone, _) = listener_of("secrets=null");
    assert!(alone.bind.ip().is_loopback() && alone.tls.is_none());

    for (change, secret) in [
        ("replicas=2", "truemirror-listener"),
        (
            "besideBrokers.pods.0=a,besideBrokers.pods.1=b",
            "truemirror-listener",
        ),
        ("config.listener.bind=0.0.0.0:9494", "truemirror-listener"),
        ("replicas=2,secrets.listener=own", "own"),
    ] {
        let (listener, mounted) = listener_of(change);
        assert!(listener.bind.ip().is_unspecified(), "{change}");
        assert!(listener.tls.unwrap().client_ca_file.is_some(), "{change}");
        assert_eq!(mounted, secret);
    }
}

#[test]
fn pods_restart_only_for_config_changes_that_a_reload_cannot_apply() {
    let pods = |change: &str| {
        let options = ["--show-only", "templates/process.yaml", "--set", change];
        printed(template(ONE, &options))
    };
    let before = pods("replicas=1");
    assert_eq!(pods("mirrors.east-to-west.topics.include={orders}"), before);
    assert_ne!(pods("destination.client_id=other"), before);
    assert_ne!(pods("config.log.level=debug"), before);
}

#[test]
fn invalid_helm_values_are_rejected_with_the_name_of_the_value() {
    for (change, wanted) in [
        ("image.repository=", "image.repository is missing"),
        (
            "destination.bootstrap_servers=null",
            "destination.bootstrap_servers is missing",
        ),
        ("mirrors.east-to-west=null", "mirrors is empty"),
        (
            "mirrors.east-to-west.source=null",
            "mirrors.east-to-west.source.bootstrap_servers is missing",
        ),
        (
            "mirrors.east-to-west.topics=null",
            "mirrors.east-to-west.topics.include is missing",
        ),
        ("replica=2", "replica"),
        ("config.limits.memroy=128MiB", "memroy"),
        ("config.limits.memory=128MiBs", "memory"),
        ("config.group.session_timeout=10", "session_timeout"),
        ("destination.security.protocol=TLS", "protocol"),
        ("mirrors.east-to-west.topics.exlude={tmp}", "exlude"),
        (
            "site=east,config.site.east.mirror.policy.rescu=true",
            "rescu",
        ),
        ("prometheusRule.enabled=true", "would find no metrics"),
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
            "strimzi.cluster=west,mirrors.east-to-west.topics.include={a|b}",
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
fn the_chart_passes_the_pod_ip_to_a_process_that_may_join_the_cluster_as_a_broker() {
    let with =
        |bind: &str| format!("site=east,config.site.east.destination.takeover.bind={bind}:9096");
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
        "[site.east.destination.takeover]",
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

/// The resources of a release, without the slow check against the schemas of the API.
fn resources(values: &str, options: &[&str]) -> Vec<Value> {
    serde_saphyr::from_multiple(&printed(template(values, options))).unwrap()
}

fn file_of(all: &[Value]) -> &str {
    let data = &of_kind(all, "ConfigMap")[0]["data"];
    data["truemirror.toml"].as_str().unwrap()
}

/// Runs the program with the configuration file of a release.
fn run_with_file(all: &[Value], arguments: &[&str]) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, file_of(all)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command.args(arguments).arg("--config").arg(file.path());
    command
        .env("TRUEMIRROR_HOST", "127.0.0.1")
        .output()
        .unwrap()
}

fn permissions_of(user: &Value) -> BTreeSet<String> {
    let mut permissions = BTreeSet::new();
    for acl in user["spec"]["authorization"]["acls"].as_array().unwrap() {
        let operations = acl["operations"].as_array().unwrap().iter();
        permissions.extend(operations.map(|operation| format!("{operation} {}", acl["resource"])));
    }
    permissions
}

/// Compares the `KafkaUser` for a side or a site with the output of `check --grants`. In `values`,
/// `mirror.` stands for the mirror of the example.
fn assert_same_permissions(values: &str, work: &str, side: &str) {
    // These sockets keep their ports, and refuse connections.
    let sockets = [(); 2].map(|()| tokio::net::TcpSocket::new_v4().unwrap());
    let [source, destination] = sockets.each_ref().map(|socket| {
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket.local_addr().unwrap()
    });
    let mut settings = format!(
        "{values},strimzi.cluster=k,networkPolicy.enabled=false,destination.name=west,\
         destination.bootstrap_servers={{{destination}}},mirror.source.name=east,\
         mirror.source.bootstrap_servers={{{source}}}"
    );
    let mut arguments = vec!["check", "--grants", "--strimzi", "--side", side];

    if ["source", "destination"].contains(&side) {
        settings += &format!(",strimzi.side={side}");
    } else {
        settings += &format!(",site={side}");
        arguments.extend(["--site", side]);
    }
    if !work.is_empty() {
        settings += &format!(",strimzi.for={{{work}}}");
        arguments.extend(["--for", work]);
    }

    let settings = settings.replace("mirror.", "mirrors.east-to-west.");
    let all = resources(ONE, &["--set", &settings]);
    let wanted = serde_saphyr::from_str(&printed(run_with_file(&all, &arguments))).unwrap();
    assert_eq!(
        permissions_of(of_kind(&all, "KafkaUser")[0]),
        permissions_of(&wanted),
        "{settings}"
    );
}

#[test]
fn the_kafka_user_has_the_permissions_that_check_prints() {
    let groups = "mirror.groups.include={billing,shop-.*}";
    let takeover = "destination.takeover.controllers=c:9093,destination.takeover.broker_id=900,\
                    destination.takeover.bind=0.0.0.0:9096";
    let truncation = format!("{takeover},mirror.policy.on_divergence=truncate");

    for (values, work) in [
        ("replicas=1", ""),
        ("mirror.topics.prefix=east.,mirror.quotas.sync=true", ""),
        (groups, "drill"),
        (
            "mirror.groups.sync=false,config.group.id=own",
            "drill,switch",
        ),
        (truncation.as_str(), ""),
        ("config.state.topic=state", "replay"),
        ("mirror.pair=back,mirror.policy.rescue=false", "failback"),
    ] {
        assert_same_permissions(values, work, "source");
        assert_same_permissions(values, work, "destination");
    }
    let own_keys = "config.site.east.state.topic=state";
    assert_same_permissions(own_keys, "", "east");
    for values in [groups, takeover] {
        assert_same_permissions(values, "", "east");
        assert_same_permissions(values, "", "west");
    }
}

#[test]
fn each_site_of_a_pair_gets_its_own_mirror_and_tls_files() {
    for (site, mirror) in [("west", "east-to-west"), ("east", "west-to-east")] {
        let own_values = format!("deploy/helm/examples/pair-{site}.yaml");
        let all = resources(PAIR, &["--values", &own_values]);
        let config = Config::parse("f", file_of(&all), Some(site)).unwrap();
        assert_eq!(config.mirrors[0].name, mirror);

        let pod = &of_kind(&all, "StatefulSet")[0]["spec"]["template"]["spec"];
        assert_eq!(pod["containers"][0]["env"][0]["value"], site);
        for security in [
            &config.destination.security,
            &config.mirrors[0].source.security,
        ] {
            assert!(files(security).iter().all(|file| is_mounted(file, pod)));
        }
    }
}

#[test]
fn the_pre_upgrade_check_uses_the_same_image_and_mounts_as_the_pods() {
    let all = release(MANY_VALUES, &["--is-upgrade"]);
    let [check, process] =
        ["Job", "StatefulSet"].map(|kind| &of_kind(&all, kind)[0]["spec"]["template"]["spec"]);
    for field in ["image", "volumeMounts", "securityContext"] {
        assert_eq!(
            check["containers"][0][field],
            process["containers"][0][field]
        );
    }
    let [(file, secrets), (_, wanted)] =
        [check, process].map(|pod| pod["volumes"].as_array().unwrap().split_last().unwrap());
    assert_eq!(secrets, wanted);
    assert_eq!(file["configMap"]["name"], "truemirror-check");
}

#[test]
fn the_pre_upgrade_check_finds_errors_that_the_schema_cannot() {
    for (change, exit_code) in [("replicas=1", 0), ("config.limits.memory=1KiB", 78)] {
        let options = [
            "--is-upgrade",
            "--show-only=templates/check.yaml",
            "--set",
            change,
        ];
        let hooks = resources(ONE, &options);
        let container = &of_kind(&hooks, "Job")[0]["spec"]["template"]["spec"]["containers"][0];
        let arguments = container["args"].as_array().unwrap().iter();
        let arguments = Vec::from_iter(arguments.filter_map(Value::as_str));

        let output = run_with_file(&hooks, &arguments);
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
    }
}

#[test]
fn each_alert_selects_only_the_metrics_of_its_helm_release() {
    let settings = "serviceMonitor.enabled=true,prometheusRule.enabled=true,\
                    prometheusRule.disabled={TruemirrorLag}";
    let all = resources(ONE, &["--set", settings]);
    let group = &of_kind(&all, "PrometheusRule")[0]["spec"]["groups"][0];
    let rules = group["rules"].as_array().unwrap();
    let shipped = fs::read_to_string(root().join("deploy/prometheus/alerts.yml")).unwrap();
    assert_eq!(rules.len(), shipped.matches("- alert:").count() - 1);

    let metric = regex::Regex::new(r"\b(up|truemirror_\w+)\b").unwrap();
    for rule in rules {
        for rest in metric.split(rule["expr"].as_str().unwrap()).skip(1) {
            assert!(
                rest.starts_with(r#"{job="truemirror", namespace="kafka""#),
                "{rule}"
            );
        }
    }
}
