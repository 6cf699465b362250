//! The systemd unit: its restrictions and its command. Needs `systemd-analyze`, but no running systemd.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use clap::Parser;
use truemirror::cli::{self, Cli, exit};

fn path() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("deploy/systemd/truemirror.service")
}

/// The settings in force, as (name, value).
fn settings() -> Vec<(String, String)> {
    let text = fs::read_to_string(path()).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with(['#', '[']));
    lines
        .filter(|line| !line.is_empty())
        .map(|line| {
            let (name, value) = line.split_once('=').unwrap();
            assert_eq!(name.trim(), name, "{line}");
            (name.to_owned(), value.to_owned())
        })
        .collect()
}

#[test]
fn the_process_is_kept_from_what_it_does_not_need() {
    let settings = settings();
    for wanted in [
        "DynamicUser=yes",
        "User=truemirror",
        "ProtectSystem=strict",
        "ProtectHome=yes",
        "PrivateDevices=yes",
        "PrivateTmp=yes",
        "CapabilityBoundingSet=",
        "AmbientCapabilities=",
        "NoNewPrivileges=yes",
        "MemoryDenyWriteExecute=yes",
        "RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX",
        "RestrictNamespaces=yes",
        "SystemCallArchitectures=native",
        "SystemCallFilter=@system-service",
        "LimitCORE=0",
        "ExecReload=/bin/kill -HUP $MAINPID",
        "Restart=on-failure",
    ] {
        let (name, value) = wanted.split_once('=').unwrap();
        let found = settings
            .iter()
            .any(|(found, set)| found == name && set == value);
        assert!(found, "{wanted} is missing");
    }
    // No place to write to.
    for name in ["ReadWritePaths", "StateDirectory", "LogsDirectory"] {
        assert!(settings.iter().all(|(found, _)| found != name), "{name}");
    }
}

#[test]
fn it_starts_the_daemon_and_not_again_where_that_does_not_help() {
    let settings = settings();
    let only = |name: &str| {
        let mut found = settings.iter().filter(|(found, _)| found == name);
        let (_, value) = found.next().unwrap();
        assert!(found.next().is_none(), "{name} twice");
        value.as_str()
    };
    let start = only("ExecStart");
    let words: Vec<&str> = start.split(' ').collect();
    assert_eq!(words.first(), Some(&"/usr/local/bin/truemirror"));
    let command = Cli::try_parse_from(&words).unwrap().command;
    let cli::Command::Run(args) = command else {
        panic!("not run: {command:?}");
    };
    assert_eq!(args.config, PathBuf::from(cli::DEFAULT_CONFIG));
    assert_eq!(
        only("RestartPreventExitStatus"),
        format!("{} {}", exit::USAGE, exit::BAD_CONFIG)
    );
}

/// systemd rates the exposure of a unit from 0 (best) to 10. Needs version 250 or later.
#[test]
fn systemd_rates_the_exposure_as_low() {
    let output = Command::new("systemd-analyze")
        .args(["security", "--offline=true", "--threshold=20", "--no-pager"])
        .arg(path())
        .output()
        .expect("systemd-analyze is not on the PATH; tests/run installs it");
    let (stdout, stderr) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(output.status.success(), "{stdout}{stderr}");
    assert!(stdout.contains(" OK "), "{stdout}");
    assert!(!stderr.contains("truemirror.service:"), "{stderr}");
}
