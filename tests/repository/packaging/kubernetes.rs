//! Tests the Kubernetes manifests without a cluster: they must match the API schemas, and their
//! mounts, Kafka permissions and ports must match the program. No package has the schemas of
//! Strimzi and the Prometheus operator, so these tests check those resources directly.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Parser;
use regex::Regex;
use serde_json::{Value, json};
use truemirror_cli::CommandLine;
use truemirror_config::{Config, Security};

const SETS: [&str; 4] = ["monitoring", "one", "strimzi", "strimzi/source"];

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Runs a program and returns its standard output. The program must succeed.
fn run(program: &Path, arguments: &[&str], packages: &Path) -> String {
    let mut command = Command::new(program);
    command.args(arguments).env("PYTHONPATH", packages);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:#?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A set of manifests of `deploy/kubernetes`.
pub(super) fn rendered(set: &str) -> Vec<Value> {
    kustomized(&root().join("deploy/kubernetes").join(set))
}

/// A directory as kustomize renders it. The built-in kinds are validated against the Kubernetes
/// schemas.
pub(super) fn kustomized(directory: &Path) -> Vec<Value> {
    let packages = run(&root().join("tests/deploy/kubernetes-tools"), &[], root());
    let packages = PathBuf::from(packages.trim());
    let kubectl = packages.join("bin/kubectl");
    let text = run(
        &kubectl,
        &["kustomize", directory.to_str().unwrap()],
        &packages,
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), &text).unwrap();
    let validate = packages.join("bin/kubernetes-validate");
    run(
        &validate,
        &["--strict", file.path().to_str().unwrap()],
        &packages,
    );
    serde_saphyr::from_multiple(&text).unwrap()
}

/// The resources of a kind.
pub(super) fn of_kind<'v>(all: &'v [Value], kind: &str) -> Vec<&'v Value> {
    all.iter().filter(|one| one["kind"] == kind).collect()
}

fn texts(list: &Value) -> BTreeSet<&str> {
    let list = list.as_array().unwrap().iter();
    list.map(|one| one.as_str().unwrap()).collect()
}

/// The configuration that the processes of a set share.
pub(super) fn configuration(all: &[Value]) -> Config {
    let text = of_kind(all, "ConfigMap")[0]["data"]["truemirror.toml"].as_str();
    Config::parse("truemirror.toml", text.unwrap(), None)
        .unwrap_or_else(|faults| panic!("{faults}"))
}

/// The files that a security table names.
pub(super) fn files(security: &Security) -> Vec<PathBuf> {
    let tls = security.tls.iter();
    tls.flat_map(|tls| {
        let identity = tls.identity.iter();
        let ours = identity.flat_map(|one| [one.cert_file.clone(), one.key_file.clone()]);
        tls.ca_file.iter().cloned().chain(ours).collect::<Vec<_>>()
    })
    .flat_map(|location| location.files())
    .collect()
}

#[test]
fn each_pod_has_the_files_and_ports_that_its_configuration_uses() {
    for set in ["one", "strimzi"] {
        let all = rendered(set);
        let config = configuration(&all);
        let mut named = files(&config.destination.security);
        named.extend(files(&config.mirrors[0].source.security));
        assert_eq!(named.len(), if set == "one" { 0 } else { 6 });
        let processes = of_kind(&all, "StatefulSet");
        assert_eq!(processes.len(), if set == "one" { 1 } else { 3 });
        for process in processes {
            let pod = &process["spec"]["template"]["spec"];
            let container = &pod["containers"][0];
            let words = ["truemirror"].into_iter().chain(texts(&container["args"]));
            CommandLine::try_parse_from(words).unwrap();
            assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
            let port = |name: &str| {
                let mut ports = container["ports"].as_array().unwrap().iter();
                ports.find(|port| port["name"] == name).unwrap()["containerPort"].clone()
            };
            assert_eq!(port("listener"), config.listener.bind.port());
            assert_eq!(port("http"), config.http.bind.port());
            let has_peers = of_kind(&all, "StatefulSet").len() > 1;
            assert_eq!(config.listener.bind.ip().is_loopback(), !has_peers);
            assert_eq!(config.listener.tls.is_some(), has_peers);
            // Other processes reach it by its host name, so the Service must give it one.
            assert_eq!(config.listener.advertised, None);
            assert_eq!(pod["setHostnameAsFQDN"], true);
            let service = of_kind(&all, "Service")[0];
            assert_eq!(process["spec"]["serviceName"], service["metadata"]["name"]);
            for file in &named {
                assert!(is_mounted(file, pod), "{}: {pod:#}", file.display());
            }
            assert!(is_mounted(
                Path::new("/etc/truemirror/truemirror.toml"),
                pod
            ));
        }
    }
}

/// True if a mounted volume of the pod has the file. A Secret without a list of keys has those that
/// Strimzi and the instructions give it.
pub(super) fn is_mounted(file: &Path, pod: &Value) -> bool {
    let name = file.file_name().unwrap().to_str().unwrap();
    let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    let mut mounts = mounts.iter();
    let mount =
        mounts.find(|one| Path::new(one["mountPath"].as_str().unwrap()) == file.parent().unwrap());
    let volumes = pod["volumes"].as_array().unwrap();
    let volume = volumes
        .iter()
        .find(|one| one["name"] == mount.unwrap()["name"]);
    let volume = volume.unwrap();
    match volume["projected"]["sources"].as_array() {
        Some(sources) => sources
            .iter()
            .flat_map(|source| source["secret"]["items"].as_array().unwrap())
            .any(|item| item["path"] == name),
        None => {
            volume["configMap"]["name"] == "truemirror"
                || ["ca.crt", "user.crt", "user.key", "tls.crt", "tls.key"].contains(&name)
        }
    }
}

#[test]
fn each_pod_is_scheduled_next_to_the_broker_whose_id_it_has() {
    let all = rendered("strimzi");
    let mut beside = BTreeSet::new();
    for process in of_kind(&all, "StatefulSet") {
        let pod = &process["spec"]["template"]["spec"];
        let variable = &pod["containers"][0]["env"][0];
        assert_eq!(variable["name"], "TRUEMIRROR_BROKER_ID");
        let rule = "requiredDuringSchedulingIgnoredDuringExecution";
        let term = &pod["affinity"]["podAffinity"][rule][0];
        let id = variable["value"].as_str().unwrap();
        let broker = json!({
            "matchExpressions": [
                {"key": "strimzi.io/pod-name", "operator": "In", "values": [format!("west-broker-{id}")]}
            ]
        });
        assert_eq!(term["labelSelector"], broker);
        // Each set must find its own pod and no other.
        assert_eq!(
            process["spec"]["selector"]["matchLabels"]["truemirror/broker"],
            id
        );
        beside.insert(id.to_owned());
    }
    assert_eq!(beside.len(), 3);
}

/// Operations by type and name of the resource.
type Permissions = BTreeMap<(String, String), BTreeSet<String>>;

/// The permissions in the commands of docs/reference/permissions.md for one side.
fn documented(side: &str) -> Permissions {
    let page = std::fs::read_to_string(root().join("docs/reference/permissions.md")).unwrap();
    let mut permissions = Permissions::new();
    let operation = Regex::new("--operation ([A-Za-z]+)").unwrap();
    let resource = Regex::new("--(topic|group|cluster)(?: ([^ ]+))?").unwrap();
    for line in page
        .lines()
        .filter(|line| line.starts_with("kafka-acls.sh") && line.contains(side))
    {
        for found in resource.captures_iter(line) {
            let name = found
                .get(2)
                .map_or("", |name| name.as_str().trim_matches('\''));
            let operations = operation.captures_iter(line).map(|one| one[1].to_owned());
            permissions
                .entry((found[1].to_owned(), name.to_owned()))
                .or_default()
                .extend(operations);
        }
    }
    assert!(!permissions.is_empty());
    permissions
}

#[test]
fn the_strimzi_user_has_exactly_the_documented_permissions() {
    for (set, side) in [("strimzi", "$DESTINATION"), ("strimzi/source", "$SOURCE")] {
        let all = rendered(set);
        let user = of_kind(&all, "KafkaUser")[0];
        assert_eq!(user["apiVersion"], "kafka.strimzi.io/v1");
        assert_eq!(user["spec"]["authentication"]["type"], "tls");
        assert_eq!(user["spec"]["authorization"]["type"], "simple");
        let mut granted = Permissions::new();
        for acl in user["spec"]["authorization"]["acls"].as_array().unwrap() {
            let text = |key: &str| acl["resource"][key].as_str().unwrap_or_default().to_owned();
            let operations = texts(&acl["operations"]).into_iter().map(ToOwned::to_owned);
            granted.insert((text("type"), text("name")), operations.collect());
        }
        let key = |name: &str| ("topic".to_owned(), name.to_owned());
        // The page has one topic as an example. The set also has a prefix.
        let prefixed = granted.remove(&key("payments-")).unwrap();
        assert_eq!(granted[&key("orders")], prefixed);
        assert_eq!(granted, documented(side));
    }
}

#[test]
fn the_service_monitor_matches_the_service_and_kafka_topics_are_unmanaged() {
    for set in SETS {
        for resource in rendered(set) {
            let metadata = &resource["metadata"];
            match resource["kind"].as_str().unwrap() {
                "KafkaTopic" => assert_eq!(metadata["annotations"]["strimzi.io/managed"], "false"),
                "ServiceMonitor" => {
                    assert_eq!(resource["apiVersion"], "monitoring.coreos.com/v1");
                    assert_eq!(resource["spec"]["endpoints"][0]["port"], "http");
                    let name =
                        &resource["spec"]["selector"]["matchLabels"]["app.kubernetes.io/name"];
                    assert_eq!(name, "truemirror");
                }
                "Service" => assert_eq!(metadata["labels"]["app.kubernetes.io/name"], "truemirror"),
                _ => {}
            }
        }
    }
}
