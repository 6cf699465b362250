//! Tests what operators see of the listener's security: the name of a certificate in the audit log,
//! and the advice for a command without credentials. No cluster is reachable.

use std::fs;
use std::path::PathBuf;

use crate::support::daemon::{Daemon, config};
use crate::support::operate::{offline, refused};
use crate::support::poll_until;
use crate::support::process::free_port;
use crate::support::security::{Identity, TestCa};

fn identity_settings(identity: &Identity) -> String {
    format!(
        "cert_file = {:?}\nkey_file = {:?}\n",
        identity.cert_file, identity.key_file
    )
}

/// Starts a process whose listener has TLS. `more` continues the section `[listener.tls]`.
fn start(test_ca: &TestCa, more: &str) -> Daemon {
    let [source, destination, listener] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let identity = identity_settings(&test_ca.issue("host", &["127.0.0.1"]));
    let tls = format!("[listener.tls]\n{identity}{more}");
    let file = config(&source, &destination, &["orders"], &tls);
    Daemon::start(&file.replacen("127.0.0.1:0", &listener, 1))
}

/// Writes a file for `--command-config` that trusts the listener.
fn command_config(test_ca: &TestCa, more: &str) -> PathBuf {
    let path = test_ca.directory().join("client.toml");
    let trust = format!("protocol = 'SSL'\nca_file = {:?}", test_ca.ca_file());
    fs::write(&path, format!("{trust}\n{more}")).unwrap();
    path
}

#[tokio::test]
async fn a_command_is_logged_with_the_name_of_its_certificate_at_any_log_level() {
    let test_ca = TestCa::new("ca");
    let alice = command_config(&test_ca, &identity_settings(&test_ca.issue("alice", &[])));
    let pause = "--mirror test --topics orders --timeout 2s --command-config";
    let pause = Vec::from_iter(pause.split(' ').chain(alice.to_str()));

    for level in ["warn", "off", "error,truemirror::server::command_log=off"] {
        let settings = format!(
            "client_ca_file = {:?}\n[log]\nlevel = '{level}'",
            test_ca.ca_file()
        );
        let daemon = start(&test_ca, &settings);

        // At these levels, no line says that the listener is ready.
        poll_until("the process has received the command", async || {
            let (_, printed) = offline("pause", &daemon.config_file(), &pause).await;
            let lines = daemon.log_lines_with(&["command=\"pause\"", "user=\"alice\""]);
            (!lines.is_empty()).then_some(()).ok_or(printed)
        })
        .await;
        daemon.assert_never_logged("listener ready");
    }
}

#[tokio::test]
async fn a_command_without_credentials_asks_for_them() {
    let test_ca = TestCa::new("ca");
    let users = test_ca.directory().join("users.toml");
    fs::write(&users, "[alice]\nroles = ['operator']").unwrap();
    let anonymous = command_config(&test_ca, "");

    for (settings, advice) in [
        (
            format!("[listener.sasl]\nusers_file = {users:?}"),
            "requires credentials\nNothing was changed. Provide a username and password",
        ),
        (
            format!("client_ca_file = {:?}", test_ca.ca_file()),
            "your credentials with --command-config",
        ),
    ] {
        let mut daemon = start(&test_ca, &settings);
        for command in ["list", "status", "failover --mirror test --all --yes"] {
            let mut words = Vec::from_iter(command.split(' '));
            refused(&mut daemon, &words, "If the listener uses TLS").await;

            words.extend(["--command-config", anonymous.to_str().unwrap()]);
            refused(&mut daemon, &words, advice).await;
        }
    }
}
