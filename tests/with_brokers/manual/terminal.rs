//! Runs the shell commands from a page of the manual as an operator would, and checks their exit
//! codes and their output against the page.

use std::path::PathBuf;
use std::process::{Child, Stdio};

use regex::Regex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::output;
use super::page::Step;
use crate::eventually;
use crate::support::daemon::program;
use crate::support::kafka::KafkaCluster;
use crate::support::{HANG, poll_until, process};

pub(super) const CONFIG: &str = "truemirror.toml";

/// Exit codes of `truemirror status`.
pub(super) const READY: i32 = 0;
pub(super) const NOT_READY: i32 = 1;
pub(super) const ACTION_NEEDED: i32 = 4;

const QUESTION: &str = "Type yes";

/// A question that has a proposal, which the operator accepts.
const PROPOSAL: &str = "or keep? [";

const KAFKA_TOOLS: [(&str, &str); 5] = [
    (
        "kafka-consumer-groups.sh",
        "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    ),
    ("kafka-acls.sh", "org.apache.kafka.tools.AclCommand"),
    ("kafka-configs.sh", "org.apache.kafka.tools.ConfigCommand"),
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
    (
        "kafka-console-producer.sh",
        "org.apache.kafka.tools.ConsoleProducer",
    ),
];

/// A value of this run, such as an address, and the value that the manual has in its place.
struct Alias {
    example: String,
    real: String,
}

/// A directory with the program, Kafka's tools and the operator's files.
pub(super) struct Terminal {
    directory: TempDir,
    aliases: Vec<Alias>,
}

#[derive(Debug)]
struct Outcome {
    code: Option<i32>,
    /// Both streams, with the example values of the manual.
    printed: String,
}

/// A command that runs until this value is dropped.
pub(super) struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        process::kill_and_reap(&mut self.0);
    }
}

impl Terminal {
    pub(super) fn new(kafka: &KafkaCluster) -> Self {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        kafka.write_scripts(directory.path(), &KAFKA_TOOLS);
        std::os::unix::fs::symlink(program(), directory.path().join("truemirror")).unwrap();

        let aliases = vec![Alias {
            example: "/etc/truemirror".to_owned(),
            real: directory.path().display().to_string(),
        }];
        Self { directory, aliases }
    }

    /// Replaces the program, as an upgrade does. Running processes keep the earlier one.
    pub(super) fn install(&self, program: &str) {
        let link = self.path("truemirror");
        std::fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink(program, link).unwrap();
    }

    pub(super) fn alias(&mut self, example: &str, real: &str) {
        self.aliases.push(Alias {
            example: example.to_owned(),
            real: real.to_owned(),
        });
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    pub(super) fn edit(&self, file: &str, change: impl FnOnce(String) -> String) {
        let text = std::fs::read_to_string(self.path(file)).unwrap();
        std::fs::write(self.path(file), change(text)).unwrap();
    }

    /// Runs a step that must succeed, and returns its output.
    pub(super) async fn run(&self, step: &Step) -> String {
        let outcome = self.execute(&step.command).await;
        verify(step, outcome, 0).unwrap_or_else(|fault| panic!("{fault}"))
    }

    /// Runs a step that must ask a question, types yes, and returns the screen.
    pub(super) async fn confirm(&self, step: &Step) -> String {
        // `script` gives the command a terminal.
        let command = &step.command;
        let line = format!("script --quiet --return --command '{command}' /dev/null");
        let outcome = self.execute(&line).await;

        assert!(outcome.printed.contains(QUESTION), "{line}: {outcome:?}");
        verify(step, outcome, 0).unwrap_or_else(|fault| panic!("{fault}"))
    }

    /// Repeats a step that changes nothing, until it has this exit code and prints these words.
    pub(super) async fn repeat(&self, step: &Step, code: i32, words: &str) {
        poll_until(&step.command, async || {
            let outcome = self.execute(&step.command).await;
            if !outcome.printed.contains(words) {
                return Err(outcome.printed);
            }
            verify(step, outcome, code)
        })
        .await;
    }

    /// Runs a command that is not on a page. It must succeed.
    pub(super) async fn enter(&self, line: &str) -> String {
        let outcome = self.execute(line).await;
        assert_eq!(outcome.code, Some(0), "{line}\n{}", outcome.printed);
        outcome.printed
    }

    /// Repeats a command that is not on a page until it succeeds.
    pub(super) async fn wait_for(&self, line: &str) {
        eventually!(
            line,
            [outcome = self.execute(line).await],
            outcome.code == Some(0)
        );
    }

    /// Starts a long-running command. Its output is appended to the file `log`.
    pub(super) fn start(&self, line: &str, log: &str) -> Running {
        let arguments = ["-c".to_owned(), self.script(&format!("exec {line}"))];
        Running(process::spawn_logged("bash", &arguments, &self.path(log)))
    }

    /// Replaces the example values of the manual.
    pub(super) fn with_real_values(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for alias in &self.aliases {
            text = text.replace(&alias.example, &alias.real);
        }
        text
    }

    /// A script that runs the line in the directory, with the real values.
    fn script(&self, line: &str) -> String {
        let line = self.with_real_values(line);
        format!(
            "set -eo pipefail; exec 2>&1; cd '{}'; unset RUST_LOG
            export PATH=\"$PWD:$PATH\" TRUEMIRROR_CONFIG=\"$PWD/{CONFIG}\" NO_COLOR=1 SHELL=/bin/sh
            {line}",
            self.directory.path().display()
        )
    }

    async fn execute(&self, line: &str) -> Outcome {
        let mut shell = Command::new("bash")
            .args(["-c", &self.script(line)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut keyboard = shell.stdin.take().unwrap();
        let mut stdout = shell.stdout.take().unwrap();

        let mut screen = Vec::new();
        let dialogue = async {
            let mut is_answered = false;
            let mut accepted = 0;
            while stdout.read_buf(&mut screen).await.unwrap() > 0 {
                let shown = String::from_utf8_lossy(&screen);
                if shown.matches(PROPOSAL).count() > accepted {
                    keyboard.write_all(b"\n").await.unwrap();
                    accepted += 1;
                }
                if !is_answered && shown.contains(QUESTION) {
                    keyboard.write_all(b"yes\n").await.unwrap();
                    is_answered = true;
                }
            }
            shell.wait().await.unwrap()
        };
        let status = tokio::time::timeout(HANG, dialogue).await;

        let mut printed = visible_text(&screen);
        for alias in &self.aliases {
            printed = printed.replace(&alias.real, &alias.example);
        }
        let status = status.unwrap_or_else(|_| panic!("{line} does not end:\n{printed}"));
        eprintln!("$ {line}\n{printed}");
        Outcome {
            code: status.code(),
            printed,
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!("files and logs in {}", self.directory.path().display());
        }
    }
}

/// A progress bar erases itself with escape sequences, so only the text after them remains.
fn visible_text(screen: &[u8]) -> String {
    let erased = Regex::new(r"(?m)^.*\x1b\[\d*[A-Z]|\r").unwrap();
    erased
        .replace_all(&String::from_utf8_lossy(screen), "")
        .into_owned()
}

/// Returns the output if it is the output of the page, and the exit code is the expected one.
fn verify(step: &Step, outcome: Outcome, expected_code: i32) -> Result<String, String> {
    let Outcome { code, printed } = outcome;
    let command = &step.command;
    if code != Some(expected_code) {
        return Err(format!("{command} exits with {code:?}:\n{printed}"));
    }

    if let Some(shown) = &step.shown
        && !output::is_same(shown, &printed)
    {
        if std::env::var_os("UPDATE_GENERATED").is_none() {
            return Err(format!(
                "{command} prints:\n{printed}\nbut the manual shows:\n{shown}\n\nIf the program \
                 is right, run UPDATE_GENERATED=1 tests/run manual::"
            ));
        }
        step.write_output(printed.trim_matches('\n'));
    }
    Ok(printed)
}
