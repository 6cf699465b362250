//! The Compose file: that Compose knows its keys, that what it mounts is there, and that the programs find each other. Must not need a
//! container engine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use regex::Regex;
use serde::Deserialize;
use serde_json::Value;
use truemirror::config::Config;

/// The keys of Compose that the file uses, as strict about others as Compose is.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Compose {
    name: String,
    services: BTreeMap<String, Service>,
    configs: BTreeMap<String, Content>,
    #[serde(rename = "x-kafka")]
    _kafka: Value,
    #[serde(rename = "x-broker")]
    _broker: Value,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Service {
    build: Option<String>,
    image: String,
    restart: Option<String>,
    depends_on: Vec<String>,
    environment: BTreeMap<String, Value>,
    command: Vec<String>,
    read_only: bool,
    cap_drop: Vec<String>,
    ports: Vec<String>,
    configs: Vec<Mount>,
    volumes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Mount {
    source: String,
    target: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    content: String,
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy")
}

fn compose() -> Compose {
    let text = std::fs::read_to_string(directory().join("compose.yaml")).unwrap();
    serde_saphyr::from_str(&text).unwrap()
}

#[test]
fn images_have_versions_and_all_that_is_mounted_is_there() {
    let compose = compose();
    assert_eq!(compose.name, "truemirror");
    let page = std::fs::read_to_string(directory().join("../docs/permissions.md")).unwrap();
    let tested = page.lines().find(|line| line.starts_with("| tested |"));
    let version = Regex::new(r"^v?[0-9]+\.[0-9]+\.[0-9]+$").unwrap();
    for (name, service) in &compose.services {
        match (&service.build, service.image.split_once(':')) {
            (Some(context), None) => {
                let context = directory().join(context);
                assert!(context.join("Dockerfile").is_file(), "{name}");
            }
            (None, Some((image, tag))) => {
                assert!(version.is_match(tag), "{name}: {tag}");
                let (series, _) = tag.rsplit_once('.').unwrap();
                assert!(image != "apache/kafka" || tested.unwrap().contains(series));
            }
            other => panic!("{name}: {other:?}"),
        }
        for needed in &service.depends_on {
            assert!(compose.services.contains_key(needed), "{name}: {needed}");
        }
        for port in &service.ports {
            // Nobody else may look: there is no password.
            assert!(port.starts_with("127.0.0.1:"), "{name}: {port}");
        }
        for mount in &service.configs {
            assert!(compose.configs.contains_key(&mount.source), "{name}");
            assert!(mount.target.starts_with("/etc/"), "{name}");
        }
        for volume in &service.volumes {
            let (source, target) = volume.split_once(':').unwrap();
            assert!(directory().join(source).exists(), "{name}: {source}");
            assert!(target.ends_with(":ro"), "{name}: {target}");
        }
        assert!(service.restart.is_some() || !service.command.is_empty());
    }
    let own = &compose.services["truemirror"];
    assert!(own.read_only && own.cap_drop == ["ALL"]);
}

#[test]
fn the_programs_find_each_other() {
    let compose = compose();
    let text = &compose.configs["truemirror"].content;
    let config = Config::parse("compose.yaml", text).unwrap_or_else(|faults| panic!("{faults}"));
    let mirror = &config.mirrors[0];
    let sides = [
        ("source", &mirror.source.bootstrap_servers),
        ("destination", &config.destination.bootstrap_servers),
    ];
    let mut ids = Vec::new();
    for (name, servers) in sides {
        let environment = &compose.services[name].environment;
        let advertised = format!("PLAINTEXT://{}", servers[0]);
        assert_eq!(environment["KAFKA_ADVERTISED_LISTENERS"], advertised);
        // Anchors bring the rest.
        assert_eq!(environment["KAFKA_PROCESS_ROLES"], "broker,controller");
        ids.push(environment["CLUSTER_ID"].as_str().unwrap());
    }
    assert_ne!(ids[0], ids[1]);
    assert!(ids.iter().all(|id| id.len() == 22), "{ids:?}");
    let producer = &compose.services["producer"].command;
    assert!(
        producer
            .iter()
            .any(|word| mirror.topics.filter.matches(word))
    );

    let content = |name: &str| -> Value {
        let text = &compose.configs[name].content;
        serde_saphyr::from_str(text).unwrap()
    };
    let port = config.http.bind.port();
    let scraped = &content("prometheus")["scrape_configs"][0]["static_configs"][0]["targets"][0];
    assert_eq!(*scraped, format!("truemirror:{port}"));
    assert!(compose.services["truemirror"].ports[0].ends_with(&format!(":{port}")));
    let source = &content("datasource")["datasources"][0]["url"];
    assert_eq!(*source, "http://prometheus:9090");
    let boards = content("boards")["providers"][0]["options"]["path"].clone();
    let grafana = &compose.services["grafana"];
    let home = grafana.environment["GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH"].as_str();
    let home = Path::new(home.unwrap());
    assert_eq!(home.parent(), boards.as_str().map(Path::new));
    assert!(
        directory()
            .join("grafana")
            .join(home.file_name().unwrap())
            .is_file()
    );
}
