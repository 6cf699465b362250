//! A Prometheus server on loopback that scrapes daemons and evaluates our alert rules.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Child;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::daemon::get;
use super::{poll_until, process};

/// A running server. Dropping it ends it.
#[derive(Debug)]
pub struct Prometheus {
    address: SocketAddr,
    _directory: TempDir,
    child: Child,
}

impl Prometheus {
    /// Scrapes these addresses every second. Waits until the server responds.
    pub async fn start(targets: &[SocketAddr]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/prometheus/alerts.yml");
        // JSON is YAML.
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [rules],
            "scrape_configs": [{"job_name": "truemirror", "static_configs": [{"targets": targets}]}],
        });
        let file = directory.path().join("prometheus.yml");
        std::fs::write(&file, config.to_string()).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], process::free_port()));
        let arguments = [
            format!("--config.file={}", file.display()),
            format!("--storage.tsdb.path={}", directory.path().display()),
            format!("--web.listen-address={address}"),
            "--log.level=warn".to_owned(),
        ];
        let log = directory.path().join("log");
        let child = process::spawn_logged("prometheus", &arguments, &log);
        let mut server = Self {
            address,
            _directory: directory,
            child,
        };
        poll_until("Prometheus is ready", async || {
            if let Some(status) = server.child.try_wait().unwrap() {
                let log = std::fs::read_to_string(&log).unwrap();
                panic!("Prometheus ended with {status}: {log}");
            }
            let answer = get(server.address, "", "/-/ready").map_err(|error| error.to_string())?;
            answer.0.contains(" 200 ").then_some(()).ok_or(answer.0)
        })
        .await;
        server
    }

    /// Requests a path of the Prometheus API and returns the response's data.
    pub fn ask(&self, path: &str) -> Value {
        let (head, body) = get(self.address, "", path).unwrap();
        let answer: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(answer["status"], "success", "{path}: {head}\n{body}");
        answer["data"].clone()
    }

    /// The series that an expression has now.
    pub fn query(&self, expression: &str) -> Vec<Value> {
        let data = self.ask(&format!("/api/v1/query?query={}", escaped(expression)));
        data["result"].as_array().unwrap().clone()
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        process::kill_and_reap(&mut self.child);
    }
}

/// Percent-encodes a text for a URL.
pub fn escaped(text: &str) -> String {
    let bytes = text.bytes();
    bytes.map(|byte| format!("%{byte:02X}")).collect()
}
