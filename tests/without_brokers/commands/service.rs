//! Tests the process as systemd or Kubernetes sees it: the startup notification, journal
//! priorities, the readiness endpoint, and reloads that cannot take effect yet.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kafka_protocol::messages::ApiVersionsRequest;

use crate::support::daemon::Daemon;
use crate::support::fake_broker::{FakeBroker, Reply, answer_metadata, metadata};
use crate::support::poll_until;
use crate::support::process::signal;

/// A server that accepts connections and never responds, with its address.
fn unresponsive_server() -> (TcpListener, String) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap().to_string();
    (server, address)
}

fn config(source: &str, destination: &str) -> String {
    format!(
        "listener.bind = '127.0.0.1:0'\nhttp.bind = '127.0.0.1:0'\n\
         destination.bootstrap_servers = '{destination}'\n\
         [[mirror]]\nname = 'm'\ntopics.include = 't'\nsource.bootstrap_servers = '{source}'\n"
    )
}

#[test]
fn systemd_is_notified_of_startup_while_both_clusters_are_unresponsive() {
    let [(_source, source), (_destination, destination)] =
        [unresponsive_server(), unresponsive_server()];
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager
        .set_read_timeout(Some(Duration::from_secs(300)))
        .unwrap();

    let environment = [("NOTIFY_SOCKET", path.to_str().unwrap())];
    let _daemon = Daemon::start_with(&config(&source, &destination), &environment);
    let mut message = [0; 64];
    let length = manager.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1");
}

#[test]
fn log_lines_have_a_priority_prefix_only_when_written_to_the_journal() {
    let [(_source, source), (_destination, destination)] =
        [unresponsive_server(), unresponsive_server()];
    let dir = tempfile::tempdir().unwrap();
    let [file, log] = ["t.toml", "log"].map(|name| dir.path().join(name));
    let good = config(&source, &destination);
    let two_faults = format!("{good}a = 1\nb = 2");
    let port_in_use = good.replace(
        "http.bind = '127.0.0.1:0'",
        &format!("http.bind = '{source}'"),
    );

    for (text, lines) in [(two_faults, 2), (port_in_use, 1)] {
        fs::write(&file, text).unwrap();
        for (journal, wanted) in [(&log, lines), (&file, 0)] {
            let stderr = fs::File::create(&log).unwrap();
            let journal = journal.metadata().unwrap();
            Command::new(env!("CARGO_BIN_EXE_truemirror"))
                .args(["run", "--config"])
                .arg(&file)
                .env(
                    "JOURNAL_STREAM",
                    format!("{}:{}", journal.dev(), journal.ino()),
                )
                .stderr(stderr)
                .status()
                .unwrap();

            let said = fs::read_to_string(&log).unwrap();
            let errors = said.lines().filter(|line| line.starts_with("<3>"));
            assert_eq!(errors.count(), wanted, "{said}");
        }
    }
}

#[tokio::test]
async fn a_reload_waits_until_a_referenced_password_file_exists() {
    const RELOADED: &str = "truemirror_config_last_reload_successful";
    let [(_source, source), (_destination, destination)] =
        [unresponsive_server(), unresponsive_server()];
    let dir = tempfile::tempdir().unwrap();
    let password = dir.path().join("password");
    let good = config(&source, &destination);
    let mut daemon = Daemon::start(&good);
    daemon.wait_metric(RELOADED, &[], 1.0).await;

    let changed = format!(
        "{good}[mirror.source.security]\nprotocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'PLAIN'\n\
         username = 'u'\npassword_file = {password:?}"
    );
    fs::write(daemon.config_file(), changed).unwrap();
    signal(daemon.pid().unwrap(), "HUP");
    daemon
        .wait_logged(&["not reloaded", "password cannot be read"])
        .await;
    assert_eq!(daemon.metric(RELOADED, &[]).await, 0.0);
    daemon.assert_never_logged("configuration reloaded");

    fs::write(password, "secret").unwrap();
    daemon
        .wait_logged(&["configuration reloaded", "command=\"reload\""])
        .await;
    assert_eq!(daemon.metric(RELOADED, &[]).await, 1.0);
}

#[tokio::test]
async fn a_metric_shows_that_a_changed_setting_waits_for_a_restart() {
    const RESTART_REQUIRED: &str = "truemirror_config_restart_required";
    let [(_source, source), (_destination, destination)] =
        [unresponsive_server(), unresponsive_server()];
    let original = config(&source, &destination);
    let changed = format!("{original}[limits]\nmemory = '65MiB'");
    let mut daemon = Daemon::start(&original);
    daemon.wait_metric(RESTART_REQUIRED, &[], 0.0).await;

    for (text, expected) in [(changed, 1.0), (original, 0.0)] {
        fs::write(daemon.config_file(), text).unwrap();
        signal(daemon.pid().unwrap(), "HUP");
        daemon.wait_metric(RESTART_REQUIRED, &[], expected).await;
    }
}

#[tokio::test]
async fn the_log_warns_of_a_listener_that_is_open_to_other_hosts() {
    let [(_source, source), (_destination, destination)] =
        [unresponsive_server(), unresponsive_server()];
    let open = config(&source, &destination).replace(
        "listener.bind = '127.0.0.1:0'",
        "listener.bind = '0.0.0.0:0'\nlistener.insecure = true",
    );

    let daemon = Daemon::start(&open);
    daemon
        .wait_logged(&["WARN", "other hosts without authentication"])
        .await;
}

#[tokio::test]
async fn readyz_reports_an_unresponsive_source_and_not_the_healthy_destination() {
    let advertised = Arc::new(OnceLock::new());
    let known = Arc::clone(&advertised);
    let broker = FakeBroker::start(Box::new(move |asked| {
        let listing = metadata("c", &[(1, *known.get()?)], "t", &[1]);
        let other = (!asked.is::<ApiVersionsRequest>()).then_some(Reply::NoResponse);
        answer_metadata(asked, &listing).or(other)
    }))
    .await;
    let destination = advertised.get_or_init(|| broker.address).to_string();
    let (_source, source) = unresponsive_server();
    let mut daemon = Daemon::start(&config(&source, &destination));

    let obstacles = poll_until("the destination has answered", async || {
        match daemon.get("/readyz").await? {
            (503, obstacles) if !obstacles.contains("destination") => Ok(obstacles),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert!(
        obstacles.contains("the source of mirror m has not responded"),
        "{obstacles}"
    );
}
