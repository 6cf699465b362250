//! Tests `truemirror init` against real clusters. It must detect their security protocols, and
//! write a configuration file that is sufficient to run a mirror.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::Instant;
use truemirror_config::Config;

use crate::security::connections::{login_pair, tls_pair};
use crate::support::HANG;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, state_topic};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{check, text};
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::security::{PASSWORD, secret_file};

/// Runs `init` without a terminal.
async fn init(file: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command.arg("init").arg("--config").arg(file);
    command.args(arguments).env_remove("RUST_LOG");
    let run = command.stdin(std::process::Stdio::null()).output();
    tokio::time::timeout(HANG, run).await.unwrap().unwrap()
}

/// Checks that the file written by `init` loads, and returns its text with unique ports and names
/// appended, because other tests share the clusters and this machine.
pub(crate) fn with_own_names(file: &Path, topic: &str) -> String {
    Config::load(file, None).unwrap_or_else(|faults| panic!("{faults}"));
    let written = std::fs::read_to_string(file).unwrap();
    let state = state_topic(&[topic]);
    format!(
        "{written}\n[listener]\nbind = \"127.0.0.1:0\"\n\n[http]\nbind = \"127.0.0.1:0\"\n\n[state]\ntopic = \"{state}\"\n\
         partitions = 4\n\n[group]\nid = \"{state}\"\n"
    )
}

/// Asserts that `check` finds no blocker in a configuration.
async fn assert_accepted(config: &str, directory: &TempDir) {
    let file = directory.path().join("checked.toml");
    std::fs::write(&file, config).unwrap();
    let (code, printed) = check(&file, &[]).await;
    assert_eq!(code, Some(0), "{printed}\n{config}");
}

/// Runs `init` with two bootstrap addresses and mirrors a topic with the result. Returns the time
/// until the copy had all records.
pub(crate) async fn begin() -> Duration {
    let (source, destination) = shared_pair().await;
    let topic = unique("init.begin");
    source.create_topic(&topic, 2, 1, &[]).await;
    let producer = Producer::new(&source.bootstrap(), &ProducerOptions::default()).await;
    producer.produce(&topic, 1, &records(1, 100)).await;

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let ends = ["--source", &from, "--destination", &to];
    let begin = Instant::now();
    let output = init(&file, &[&ends[..], &["--topics", &topic]].concat()).await;
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(
        printed.contains("mirror source-to-destination, 1 topic\n"),
        "{printed}"
    );
    let config = with_own_names(&file, &topic);
    assert!(config.contains("   # 2 partitions\n"), "{config}");
    assert_accepted(&config, &directory).await;
    let mut daemon = Daemon::start(&config);
    wait_for_same_end(&from, &to, &[&topic]).await;
    let took = begin.elapsed();
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
    assert_eq!(daemon.terminate().await.code(), Some(0));

    // A second run does not overwrite the file without `--force`.
    let before = std::fs::read_to_string(&file).unwrap();
    let output = init(&file, &ends).await;
    assert_eq!(output.status.code(), Some(1));
    let words = text(&output.stderr);
    assert!(
        words.contains("exists: to replace it, add --force"),
        "{words}"
    );
    assert_eq!(std::fs::read_to_string(&file).unwrap(), before);
    let output = init(&file, &[&ends[..], &["--force", "-m", "again"]].concat()).await;
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let config = Config::load(&file, None).unwrap();
    assert_eq!(config.mirrors[0].name, "again");
    assert!(config.mirrors[0].topics.filter.matches(&topic));
    took
}

#[tokio::test(flavor = "multi_thread")]
async fn init_needs_only_two_addresses_to_configure_a_working_mirror() {
    eprintln!("from nothing to an equal copy: {:?}", begin().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn init_detects_tls_and_sasl_and_reports_missing_settings() {
    let secure = tls_pair().await;
    let login = login_pair().await;
    let topic = unique("init-secure");
    secure.source.create_topic(&topic, 1, 1, &[]).await;
    let us = secure.test_ca.issue("truemirror", &[]);
    let ca = format!("ca_file={}", secure.test_ca.ca_file().display());
    let cert = format!("cert_file={}", us.cert_file.display());
    let key = format!("key_file={}", us.key_file.display());
    let password = secret_file(login.test_ca.directory(), PASSWORD);
    let password = format!("password_file={}", password.display());
    let from = secure.source.bootstrap();
    let to = login.destination.bootstrap();

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    let mut arguments = vec!["--source", &from, "--destination", &to, "--topics", &topic];
    for (missing, given) in [
        ("--source-security ca_file=FILE", &[&*ca][..]),
        ("--source-security cert_file=FILE", &[&cert, &key]),
        (
            "the destination requires authentication; try --destination-security username=NAME",
            &[],
        ),
    ] {
        let output = init(&file, &arguments).await;
        let words = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{words}");
        assert!(words.contains(missing), "{missing}: {words}");
        assert!(!file.exists());
        for pair in given {
            arguments.extend(["--source-security", pair]);
        }
    }
    for pair in ["username=mirror", &password] {
        arguments.extend(["--destination-security", pair]);
    }
    let output = init(&file, &arguments).await;
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{printed}");
    let config = Config::load(&file, None).unwrap();
    assert_eq!(config.mirrors[0].source.security.protocol(), "SSL");
    assert_eq!(config.destination.security.protocol(), "SASL_PLAINTEXT");
    assert_accepted(&with_own_names(&file, &topic), &directory).await;
}

/// A Python script that answers prompts on a terminal: it waits for each prompt and types the
/// answer. It prints everything that the terminal showed.
pub(crate) const TYPIST: &str = r#"
import os, pty, subprocess, sys
command, pairs = sys.argv[1].split("\x1f"), sys.argv[2:]
ours, theirs = pty.openpty()
child = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs)
os.close(theirs)
seen = b""
def read():
    try:
        return os.read(ours, 4096)
    except OSError:
        return b""
for question, answer in zip(pairs[::2], pairs[1::2]):
    fresh = b""
    while not (question.encode() in fresh and fresh.endswith(b": ")):
        part = read()
        if not part:
            sys.exit(f"no question {question!r}, but {(seen + fresh).decode()}")
        fresh += part
    seen += fresh
    os.write(ours, answer.encode() + b"\n")
while part := read():
    seen += part
sys.stdout.buffer.write(seen)
sys.exit(child.wait())
"#;

/// Runs `init` at a terminal, where it must succeed. Returns all that the terminal showed.
pub(super) async fn typed(file: &Path, answers: &[(&str, &str)]) -> String {
    let command = [
        env!("CARGO_BIN_EXE_truemirror"),
        "init",
        "--config",
        file.to_str().unwrap(),
    ];
    let mut typist = Command::new("python3");
    typist.args(["-c", TYPIST, &command.join("\x1f")]);
    typist.args(
        answers
            .iter()
            .flat_map(|(question, answer)| [*question, *answer]),
    );
    let output = tokio::time::timeout(HANG, typist.output()).await;
    let output = output.unwrap().unwrap();
    let seen = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{seen}");
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn interactive_init_prompts_for_the_required_security_settings_with_python() {
    let secure = tls_pair().await;
    let login = login_pair().await;
    let topic = unique("init-asked");
    secure.source.create_topic(&topic, 1, 1, &[]).await;
    let us = secure.test_ca.issue("truemirror", &[]);
    let path = |path: &Path| path.display().to_string();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    let answers = [
        ("a migration or a standby", ""),
        ("Name of the active cluster", "a b"),
        ("allowed: 1 to 249", "eu"),
        ("Name of the standby", "eu"),
        ("enter a different name", "us"),
        ("able to fail back", "no"),
        ("Brokers of eu", "127.0.0.1"),
        ("is not host:port", &secure.source.bootstrap()),
        ("A client.properties for eu", ""),
        ("CA certificate file for eu", "/no/such/file"),
        // A file without a certificate, and the certificate of somebody else.
        ("No such file", &path(&us.key_file)),
        ("CA certificate file for eu", &path(&us.cert_file)),
        ("untrusted CA", &path(&secure.test_ca.ca_file())),
        ("Client certificate file (PEM)", &path(&us.cert_file)),
        ("Private key file (PEM)", &path(&us.key_file)),
        ("Brokers of us", &login.destination.bootstrap()),
        ("A client.properties for us", ""),
        ("SASL mechanism", "scram"),
        ("type one of the three names", "plain"),
        ("Username on us [truemirror]", "mirror"),
        ("Password", "wrong"),
        // User and password stay.
        ("does not offer PLAIN", ""),
        ("correct the password", ""),
        ("Username on us [mirror]", ""),
        ("Password", PASSWORD),
        ("Topics to mirror", &topic),
        ("Controllers of us", ""),
        ("Run truemirror check now?", "no"),
    ];
    let seen = typed(&file, &answers).await;
    assert!(!seen.contains(PASSWORD), "{seen}");
    assert!(seen.contains("credentials of \"mirror\": if"), "{seen}");
    let config = Config::load(&file, None).unwrap();
    assert_eq!(config.mirrors[0].name, "eu-to-us");
    let stored = directory.path().join("truemirror.us-password");
    assert_eq!(std::fs::read_to_string(&stored).unwrap(), PASSWORD);
    assert_accepted(&with_own_names(&file, &topic), &directory).await;
}
