//! Tests `truemirror user`, which prints an entry for the users file with which the daemon
//! authenticates operators. The daemon must be able to load what it prints.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Output, Stdio};

use truemirror_security::{User, Users};

const PASSWORD: &str = "correct horse, \"battery\"";

/// Runs `truemirror user` with these arguments and this on standard input.
fn user(arguments: &[&str], input: &[u8]) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .arg("user")
        .args(arguments)
        .env("RUST_LOG", "trace")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The write may fail, because the command does not read stdin if its arguments are invalid.
    child.stdin.take().unwrap().write_all(input).ok();
    child.wait_with_output().unwrap()
}

/// The user of that name in a file of these entries.
fn read(entries: &[u8], name: &str) -> User {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(entries).unwrap();
    let users = Users::load(file.path()).unwrap();
    users.get(name).unwrap().clone()
}

#[test]
fn the_output_is_a_valid_users_file() {
    let mut file = Vec::new();
    for arguments in [
        &["alice", "--role", "operator"][..],
        &["bob \"b\\\"", "--role", "observer", "--role", "observer"],
        &[
            "broker-1.example.org",
            "--certificate",
            "--role",
            "peer",
            "--role",
            "observer",
        ],
    ] {
        let output = user(arguments, format!("{PASSWORD}\nnot read\n").as_bytes());
        assert!(output.status.success(), "{output:?}");
        assert_eq!(output.stderr, b"");
        file.extend(output.stdout);
    }
    let text = std::str::from_utf8(&file).unwrap();
    assert!(
        text.starts_with("[alice]\nroles = [\"operator\"]\ncredential = \"SCRAM-SHA-512$16384:"),
        "{text}"
    );
    assert!(
        text.ends_with("[\"broker-1.example.org\"]\nroles = [\"peer\", \"observer\"]\n"),
        "{text}"
    );
    assert!(!text.contains("battery"), "{text}");

    let alice = read(&file, "alice");
    assert!(alice.roles.may_change() && !alice.roles.may_write_states());
    let credential = alice.credential.unwrap();
    assert!(credential.verify_password(PASSWORD));
    let bob = read(&file, "bob \"b\\\"");
    assert!(bob.roles.may_look() && !bob.roles.may_change());
    assert_ne!(bob.credential.unwrap().salt(), credential.salt());
    let broker = read(&file, "broker-1.example.org");
    assert!(broker.roles.may_write_states() && broker.credential.is_none());
}

#[test]
fn invalid_arguments_or_passwords_are_reported_and_no_entry_is_printed() {
    let long = "x".repeat(1025);
    for (arguments, input, code, part) in [
        (
            &["alice", "--role", "root"][..],
            "",
            2,
            "[possible values: peer, operator, observer]",
        ),
        (&["alice"], "", 2, "--role <ROLE>"),
        (&["--role", "peer"], "", 2, "<NAME>"),
        (&["", "--role", "peer"], "", 2, "NAME"),
        (
            &["alice", "--role", "peer", "--password", "x"],
            "",
            2,
            "--password",
        ),
        (&["alice", "--role", "peer"], "", 1, "the password is empty"),
        (
            &["alice", "--role", "peer"],
            "\nhunter2\n",
            1,
            "the password is empty",
        ),
        (
            &["alice", "--role", "peer"],
            "hun\0ter2\n",
            1,
            "contains NUL",
        ),
        (
            &["alice", "--role", "peer"],
            &long,
            1,
            "more than 1024 bytes",
        ),
    ] {
        let output = user(arguments, input.as_bytes());
        assert_eq!(
            output.status.code(),
            Some(code),
            "{arguments:?}: {output:?}"
        );
        assert_eq!(output.stdout, b"", "{arguments:?}");
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(stderr.contains(part), "{arguments:?}: {stderr}");
        assert!(
            !stderr.contains("ter2") && !stderr.contains("xxx"),
            "{stderr}"
        );
    }
}

#[test]
fn a_failure_to_write_the_entry_is_reported() {
    let output = Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(["user", "alice", "--role", "peer", "--certificate"])
        .stdout(File::options().write(true).open("/dev/full").unwrap())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(
        stderr.contains("cannot write the entry: No space left"),
        "{stderr}"
    );
}

#[test]
fn the_password_is_prompted_for_twice_without_echo_with_python() {
    // Other tests need Python too, and it can create a pseudo-terminal.
    const SCRIPT: &str = r#"
import os, pty, subprocess, sys, termios, time
command, first, second = sys.argv[1:]
ours, theirs = pty.openpty()
child = subprocess.Popen([command, "user", "alice", "--role", "peer"],
                         stdin=theirs, stdout=subprocess.PIPE, stderr=theirs)
seen = b""
for typed, prompt in ((first, b"Password: "), (second, b"Repeat the password: ")):
    while not seen.endswith(prompt):
        seen += os.read(ours, 1024)
    assert not termios.tcgetattr(theirs)[3] & termios.ECHO
    os.write(ours, typed.encode() + b"\n")
entry = child.stdout.read()
code = child.wait()
assert termios.tcgetattr(theirs)[3] & termios.ECHO, "the echo stays off"
os.close(theirs)
try:
    while part := os.read(ours, 1024):
        seen += part
except OSError:
    pass
assert first.encode() not in seen and second.encode() not in seen, seen
sys.stdout.buffer.write(entry)
sys.stderr.buffer.write(seen)
sys.exit(code)
"#;
    let type_in = |first: &str, second: &str| {
        let script = [
            "-c",
            SCRIPT,
            env!("CARGO_BIN_EXE_truemirror"),
            first,
            second,
        ];
        Command::new("python3").args(script).output().unwrap()
    };
    let output = type_in(PASSWORD, PASSWORD);
    assert!(output.status.success(), "{output:?}");
    let alice = read(&output.stdout, "alice");
    assert!(alice.credential.unwrap().verify_password(PASSWORD));
    let output = type_in(PASSWORD, "another one");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert_eq!(output.stdout, b"");
    let seen = String::from_utf8(output.stderr).unwrap();
    assert_eq!(
        seen,
        "Password: \r\nRepeat the password: \r\nthe passwords do not match\r\n"
    );
}
