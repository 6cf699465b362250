//! Tests the systemd units: their sandboxing and their commands. Needs `systemd-analyze`, but no
//! running systemd.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use clap::Parser;
use truemirror_cli::{CommandLine, exit};
use truemirror_terminal::arguments::DEFAULT_CONFIG;

fn path() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("deploy/systemd/truemirror.service")
}

fn follower_path() -> PathBuf {
    path().with_file_name("truemirror-follow.service")
}

/// The settings in force, as (name, value).
fn settings() -> Vec<(String, String)> {
    let text = fs::read_to_string(path()).unwrap().replace("\\\n", " ");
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
fn the_systemd_unit_sandboxes_the_process() {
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
        "Type=notify",
    ] {
        let (name, value) = wanted.split_once('=').unwrap();
        let found = settings
            .iter()
            .any(|(found, set)| found == name && set == value);
        assert!(found, "{wanted} is missing");
    }
    // No writable directory.
    for name in ["ReadWritePaths", "StateDirectory", "LogsDirectory"] {
        assert!(settings.iter().all(|(found, _)| found != name), "{name}");
    }
}

#[test]
fn systemd_does_not_restart_the_daemon_after_a_usage_or_configuration_error() {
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
    let command = CommandLine::try_parse_from(&words).unwrap().command;
    let truemirror_cli::Command::Run(args) = command else {
        panic!("not run: {command:?}");
    };
    assert_eq!(args.config, PathBuf::from(DEFAULT_CONFIG));
    assert_eq!(
        only("RestartPreventExitStatus"),
        format!("{} {}", exit::USAGE, exit::BAD_CONFIG)
    );
}

#[test]
fn a_systemd_reload_checks_the_configuration_file_before_sending_the_signal() {
    let settings = settings();
    let first = |name: &str| &settings.iter().find(|(found, _)| found == name).unwrap().1;

    let check = first("ExecStart").replace(" run ", " check --offline ");
    assert!(first("ExecReload").ends_with(&check), "{settings:?}");
    CommandLine::try_parse_from(check.split(' ')).unwrap();
}

/// The system calls of a name in a filter: of a group such as `@ipc`, or the call itself.
fn system_calls(name: &str) -> Vec<String> {
    if !name.starts_with('@') {
        return vec![name.to_owned()];
    }
    let output = Command::new("systemd-analyze")
        .args(["syscall-filter", "--no-pager", name])
        .env("SYSTEMD_COLORS", "0")
        .output()
        .expect("systemd-analyze is not on the PATH; tests/run installs it");
    assert!(output.status.success(), "{output:#?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let members = text.lines().skip(1).map(str::trim);
    members
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .flat_map(system_calls)
        .collect()
}

#[test]
fn the_system_call_filter_lets_a_token_command_run() {
    let mut allowed = BTreeSet::new();
    let settings = settings();
    // systemd applies the lines in their order.
    for (_, filter) in settings
        .iter()
        .filter(|(name, _)| name == "SystemCallFilter")
    {
        for call in filter
            .trim_start_matches('~')
            .split(' ')
            .flat_map(system_calls)
        {
            if filter.starts_with('~') {
                allowed.remove(&call);
            } else {
                allowed.insert(call);
            }
        }
    }
    let needed =
        "pipe pipe2 socketpair clone clone3 vfork dup2 dup3 execve pidfd_open waitid wait4 kill";
    for call in needed.split(' ') {
        assert!(allowed.contains(call), "{call} is denied");
    }
    for call in ["shmget", "process_vm_readv", "memfd_create", "setuid"] {
        assert!(!allowed.contains(call), "{call} is allowed");
    }
}

#[test]
fn the_follower_unit_and_its_sample_arguments_match_the_program_and_haproxy() {
    let unit = fs::read_to_string(follower_path()).unwrap();
    let value = |name: &str| unit.lines().find_map(|line| line.strip_prefix(name));
    let (_, sample) = unit.split_once("FOLLOW_ARGUMENTS=\"").unwrap();
    let sample = sample.split_once('"').unwrap().0.replace("\\\n#", "");

    let start = value("ExecStart=").unwrap();
    let start = start.replace("$FOLLOW_ARGUMENTS", &sample);
    let line = CommandLine::try_parse_from(start.split_whitespace()).unwrap();
    let truemirror_cli::Command::Follow(args) = line.command else {
        panic!("not follow: {start}");
    };

    let writable = PathBuf::from("/var/lib").join(value("StateDirectory=").unwrap());
    let (map, socket) = (PathBuf::from(&args.command[1]), args.command[2].display());
    assert!(args.state_file.starts_with(&writable) && map.starts_with(&writable));

    let haproxy = path().with_file_name("../follow/haproxy.cfg");
    let haproxy = fs::read_to_string(haproxy).unwrap();
    let user = value("User=").unwrap();
    assert!(haproxy.contains(&format!("stats socket {socket} user {user} ")));
    assert!(haproxy.contains(&format!("map({})", map.display())));
}

/// systemd rates the exposure of a unit from 0 (best) to 10. Needs version 250 or later.
#[test]
fn systemd_rates_the_exposure_as_low() {
    for unit in [path(), follower_path()] {
        let output = Command::new("systemd-analyze")
            .args(["security", "--offline=true", "--threshold=20", "--no-pager"])
            .arg(unit)
            .output()
            .expect("systemd-analyze is not on the PATH; tests/run installs it");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stdout}{stderr}");
        assert!(stdout.contains(" OK "), "{stdout}");
        for name in ["truemirror.service:", "truemirror-follow.service:"] {
            assert!(!stderr.contains(name), "{stderr}");
        }
    }
}
