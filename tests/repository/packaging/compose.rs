//! Tests `deploy/compose.yaml` without a container engine: Compose must accept it, everything it
//! mounts must exist, and the addresses of its services must match.

use std::fs;
use std::path::Path;
use std::process::Command;

use regex::Regex;
use serde_json::{Value, json};
use truemirror_config::Config;
use truemirror_terminal::arguments::DEFAULT_CONFIG;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The file as `docker compose config` resolves it, without a warning.
fn compose() -> Value {
    let empty = tempfile::tempdir().unwrap();
    let no_engine = format!("unix://{}/engine", empty.path().display());
    let output = Command::new(root().join("tests/deploy/tool"))
        .args(["compose", "--file", "deploy/compose.yaml"])
        .args(["config", "--format", "json"])
        .current_dir(root())
        .env("DOCKER_HOST", no_engine)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    assert!(!errors.contains("level=warning"), "{errors}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The items of a list that can be missing.
fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[test]
fn compose_images_are_pinned_and_all_mounted_files_exist() {
    let compose = compose();
    assert_eq!(compose["name"], "truemirror");
    let page = fs::read_to_string(root().join("docs/reference/permissions.md")).unwrap();
    let tested = page.lines().find(|line| line.starts_with("| tested |"));
    let version = Regex::new(r"^v?[0-9]+\.[0-9]+\.[0-9]+$").unwrap();
    for (name, service) in compose["services"].as_object().unwrap() {
        let context = service["build"]["context"].as_str();
        match (context, text(&service["image"]).split_once(':')) {
            (Some(context), None) => {
                assert!(Path::new(context).join("Dockerfile").is_file(), "{name}");
            }
            (None, Some((image, tag))) => {
                assert!(version.is_match(tag), "{name}: {tag}");
                let (series, _) = tag.rsplit_once('.').unwrap();
                assert!(image != "apache/kafka" || tested.unwrap().contains(series));
            }
            other => panic!("{name}: {other:?}"),
        }
        for port in items(&service["ports"]) {
            // There is no password, so ports are bound to localhost only.
            assert_eq!(port["host_ip"], "127.0.0.1", "{name}");
        }
        for mount in items(&service["configs"]) {
            assert!(text(&mount["target"]).starts_with("/etc/"), "{name}");
        }
        for volume in items(&service["volumes"]) {
            let source = Path::new(text(&volume["source"]));
            assert!(source.exists(), "{name}: {volume}");
            assert_eq!(volume["read_only"], true, "{name}: {volume}");
        }
        assert_eq!(service["restart"], "unless-stopped", "{name}");
    }
    let own = &compose["services"]["truemirror"];
    assert_eq!(own["read_only"], true);
    assert_eq!(own["cap_drop"], json!(["ALL"]));
}

/// Compose checks this rule only when it creates a container: `injectFileReferences` in its
/// `pkg/compose/secrets.go`.
#[test]
fn a_read_only_service_gets_configs_and_secrets_only_from_files() {
    let compose = compose();
    let services = compose["services"].as_object().unwrap().iter();
    for (name, service) in services.filter(|(_, service)| service["read_only"] == true) {
        for kind in ["configs", "secrets"] {
            for mount in items(&service[kind]) {
                let source = &compose[kind][text(&mount["source"])];
                assert!(source["file"].is_string(), "{name}: {source}");
            }
        }
    }
}

#[test]
fn the_compose_services_use_each_others_addresses_and_ports() {
    let compose = compose();
    let services = &compose["services"];
    let volume = &services["truemirror"]["volumes"][0];
    let inside = Path::new(DEFAULT_CONFIG).strip_prefix(text(&volume["target"]));
    let file = Path::new(text(&volume["source"])).join(inside.unwrap());
    let config = Config::load(&file, None).unwrap_or_else(|faults| panic!("{faults}"));
    let mirror = &config.mirrors[0];
    let sides = [
        ("source", &mirror.source.bootstrap_servers),
        ("destination", &config.destination.bootstrap_servers),
    ];
    let mut ids = Vec::new();
    for (name, servers) in sides {
        let environment = &services[name]["environment"];
        let advertised = format!("PLAINTEXT://{}", servers[0]);
        assert_eq!(environment["KAFKA_ADVERTISED_LISTENERS"], advertised);
        // YAML anchors supply the remaining settings.
        assert_eq!(environment["KAFKA_PROCESS_ROLES"], "broker,controller");
        ids.push(text(&environment["CLUSTER_ID"]));
    }
    assert_ne!(ids[0], ids[1]);
    assert!(ids.iter().all(|id| id.len() == 22), "{ids:?}");
    let mut producer = items(&services["producer"]["command"]).iter();
    assert!(producer.any(|word| mirror.topics.filter.matches(text(word))));

    let content = |name: &str| -> Value {
        serde_saphyr::from_str(text(&compose["configs"][name]["content"])).unwrap()
    };
    let port = config.http.bind.port();
    let scraped = &content("prometheus")["scrape_configs"][0]["static_configs"][0]["targets"][0];
    assert_eq!(*scraped, format!("truemirror:{port}"));
    assert_eq!(services["truemirror"]["ports"][0]["target"], port);
    let source = &content("datasource")["datasources"][0]["url"];
    assert_eq!(*source, "http://prometheus:9090");
    let boards = content("boards")["providers"][0]["options"]["path"].clone();
    let home = &services["grafana"]["environment"]["GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH"];
    let home = Path::new(text(home));
    assert_eq!(home.parent(), boards.as_str().map(Path::new));
    let board = home.file_name().unwrap();
    assert!(root().join("deploy/grafana").join(board).is_file());
}
