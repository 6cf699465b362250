//! docs/runbook/: its commands, as they are written there, against two real clusters. Must not run
//! anything that does not stand there.

use std::collections::BTreeMap;
use std::path::Path;

use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{ConfigOf, KafkaCluster, unique};
use crate::support::pairs::proxied_pair;
use crate::support::producer::records;
use crate::support::segments::batches;
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, end_of, produce, wait_in};
use crate::support::{HANG, poll_until};

/// The topic of the runbook, and a config of its own.
const TOPIC: &str = "orders";
const RETENTION: &str = "604800000";

/// The result of a switch.
const WRITABLE: &str = "the destination is writable";

/// The guide and the runbook as one text.
pub(crate) fn pages() -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let files = ["guide", "runbook"]
        .into_iter()
        .flat_map(|part| std::fs::read_dir(docs.join(part)).unwrap());
    files.fold(String::new(), |all, file| {
        all + "\n" + &std::fs::read_to_string(file.unwrap().path()).unwrap()
    })
}

/// The commands below each heading of the runbook.
pub(crate) struct Runbook {
    commands: BTreeMap<String, Vec<String>>,
}

impl Runbook {
    pub(crate) fn of_docs() -> Self {
        let text = pages().replace("\n# ", "\n## ");
        let mut runbook = Self {
            commands: BTreeMap::new(),
        };
        for section in text.split("\n## ").skip(1) {
            let (heading, text) = section.split_once('\n').unwrap();
            for block in text.split("\n```").skip(1).step_by(2) {
                if let Some(lines) = block.strip_prefix("sh\n") {
                    let lines = lines.lines().map(str::to_owned);
                    let all = runbook.commands.entry(heading.to_owned()).or_default();
                    all.extend(lines);
                }
            }
        }
        runbook
    }

    pub(crate) fn commands(&self, heading: &str) -> &[String] {
        &self.commands[heading]
    }
}

/// A person's shell at one of the processes.
struct Shell<'p> {
    directory: &'p Path,
    source: String,
    destination: String,
}

impl Shell<'_> {
    /// Runs a command line and returns its output or its error.
    async fn try_line(&self, daemon: &mut Daemon, line: &str) -> Result<String, String> {
        let server = daemon.addr_of("listener ready").await.to_string();
        self.run(&server, line).await
    }

    fn command(&self, server: &str, line: &str) -> tokio::process::Command {
        let path = format!(
            "{}:{}",
            self.directory.display(),
            std::env::var("PATH").unwrap()
        );
        let mut command = tokio::process::Command::new("bash");
        command
            .args(["-euo", "pipefail", "-c", line])
            .current_dir(self.directory)
            .env("PATH", path)
            .env("TRUEMIRROR_SERVER", server)
            .env("SOURCE", &self.source)
            .env("DESTINATION", &self.destination)
            .env_remove("RUST_LOG")
            .kill_on_drop(true);
        command
    }

    async fn run(&self, server: &str, line: &str) -> Result<String, String> {
        let mut command = self.command(server, line);
        let output = tokio::time::timeout(HANG, command.output()).await;
        let output = output.expect("a command ends").unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(format!("{line}: {:?}\n{printed}", output.status))
        }
    }

    /// Runs a line until it prints what a person would wait for.
    async fn until(&self, daemon: &mut Daemon, line: &str, words: &str) {
        poll_until(line, async || {
            let printed = self.try_line(daemon, line).await?;
            printed.contains(words).then_some(()).ok_or(printed)
        })
        .await;
    }
}

async fn own_retention(cluster: &KafkaCluster) -> Option<String> {
    let configs = cluster
        .describe_config(&ConfigOf::Topic(TOPIC.into()))
        .await;
    configs.get("retention.ms").cloned()
}

#[tokio::test(flavor = "multi_thread")]
async fn its_commands_move_fail_over_go_back_and_undo_what_is_held() {
    let runbook = Runbook::of_docs();
    let turn = proxied_pair().await;
    let source = turn.source;
    let destination = turn.destination;
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = directory.path();
    source.write_scripts(
        directory,
        &[("kafka-configs.sh", "org.apache.kafka.tools.ConfigCommand")],
    );
    let program = env!("CARGO_BIN_EXE_truemirror");
    std::os::unix::fs::symlink(program, directory.join("truemirror")).unwrap();
    let shell = Shell {
        directory,
        source: source.direct_bootstrap(),
        destination: destination.direct_bootstrap(),
    };
    let own = [("retention.ms", RETENTION)];
    source.create_topic(TOPIC, 1, 1, &own).await;
    produce(source, TOPIC, 0, &records(1, 100)).await;
    let group = unique("runbook-g");
    commit(source, &group, &[(TOPIC, 0, 40)], "").await;
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    let groups = "[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"runbook-g.*\"]\n";
    let policy = "[mirror.policy]\non_divergence = \"fail\"\n";
    let extra = format!("{groups}{policy}");
    let text = config(&from, &to, &[TOPIC], &extra).replace("\"test\"", "\"eu-to-us\"");
    // Where time goes after an outage is seen at this level only.
    let level = [("RUST_LOG", "info,truemirror::mirror=debug")];
    let mut daemon = Daemon::start_with(&text, &level);
    std::os::unix::fs::symlink(daemon.config_file(), directory.join("truemirror.toml")).unwrap();
    wait_mirrored(&mut daemon, TOPIC, 0).await;
    wait_offset(destination, &group, TOPIC, 40).await;

    let moving = runbook.commands("Planned failover");
    let [switch] = moving else {
        panic!("{moving:#?}");
    };
    let printed = shell.try_line(&mut daemon, switch).await.unwrap();
    assert!(printed.contains(WRITABLE), "{printed}");
    poll_until("its configs are the source's", async || {
        let found = own_retention(destination).await;
        (found.as_deref() == Some(RETENTION))
            .then_some(())
            .ok_or_else(|| format!("{found:?}"))
    })
    .await;

    // People work at the destination, and something at the source was not mirrored.
    produce(destination, TOPIC, 0, &records(2, 10)).await;
    produce(source, TOPIC, 0, &records(3, 5)).await;
    let again = runbook.commands("Failback");
    let [reverse, check, compare, forget, start] = again else {
        panic!("{again:#?}");
    };
    for line in [reverse, check] {
        shell.run("nobody:1", line).await.unwrap();
    }
    let lost = shell.run("nobody:1", compare).await.unwrap_err();
    assert!(lost.contains("offset 100: the records differ"), "{lost}");
    let back = std::fs::read_to_string(directory.join("us-to-eu.toml")).unwrap();
    let mut other = Daemon::start(&back);
    wait_in(&mut other, TOPIC, 0, "MIRRORING").await;
    arrives(destination, source, &[TOPIC]).await;
    let switch_back = switch.replace("eu-to-us", "us-to-eu");
    shell.until(&mut other, &switch_back, WRITABLE).await;
    shell.until(&mut other, forget, "").await;
    other.kill();
    let kept = batches(destination, TOPIC, 0).await;
    shell.until(&mut daemon, start, "").await;
    wait_in(&mut daemon, TOPIC, 0, "MIRRORING").await;
    arrives(source, destination, &[TOPIC]).await;
    assert!(batches(destination, TOPIC, 0).await.starts_with(&kept));

    source.kill(1);
    let gone = runbook.commands("Failover: the source is down");
    let [look, dry, stop, describe] = gone else {
        panic!("{gone:#?}");
    };
    let shown = shell.try_line(&mut daemon, look).await.unwrap_err();
    assert!(shown.contains("does not answer"), "{shown}");
    shell.until(&mut daemon, dry, TOPIC).await;
    shell.try_line(&mut daemon, stop).await.unwrap();
    shell.until(&mut daemon, describe, "1 STOPPED").await;
    produce(destination, TOPIC, 0, &records(4, 10)).await;

    // And once more, until all processes are gone.
    source.start_again(1);
    source.wait_ready().await;
    let recreating = text.replace("on_divergence = \"fail\"", "on_divergence = \"recreate\"");
    std::fs::write(daemon.config_file(), &recreating).unwrap();
    daemon.wait_logged(&["configuration reloaded"]).await;
    shell.until(&mut daemon, start, "").await;
    wait_in(&mut daemon, TOPIC, 0, "MIRRORING").await;
    arrives(source, destination, &[TOPIC]).await;
    daemon.kill();
    assert_eq!(own_retention(destination).await.as_deref(), Some("-1"));
    let by_hand = runbook.commands("Release the copies without truemirror");
    let mut printed = String::new();
    for line in by_hand {
        printed += &shell.run("nobody:1", line).await.unwrap();
    }
    assert!(
        printed.contains(&format!("retention.ms={RETENTION}")),
        "{printed}"
    );
    let of = ConfigOf::Topic(TOPIC.into());
    let like_source = source.describe_config(&of).await;
    // A broker hears of it a moment after the tool has its answer.
    poll_until("its configs are the source's again", async || {
        let found = destination.describe_config(&of).await;
        let keys = [
            "retention.ms",
            "cleanup.policy",
            "compression.type",
            "message.timestamp.type",
        ];
        let other = keys.iter().find(|key| found[**key] != like_source[**key]);
        other.map_or(Ok(()), |key| Err(format!("{key}={}", found[*key])))
    })
    .await;
    produce(destination, TOPIC, 0, &records(5, 10)).await;
    assert!(end_of(destination, TOPIC).await > 100);
    for cluster in [source, destination] {
        cluster.delete_topic(TOPIC).await;
    }
}

/// For `tests/run full`: the file of the runbook uses the default state topic, so the test needs
/// clusters of its own.
mod long {
    use super::*;
    use crate::failback::rescue::{only_at, rescue_topics, restored};
    use crate::support::daemon::state_topic;
    use crate::support::process::free_port;

    const HEADING: &str = "Failback by truncation";

    /// The file of the runbook with the addresses of this machine.
    fn file(old: &KafkaCluster, new: &KafkaCluster, server: &str) -> String {
        let text = pages();
        let (_, text) = text.split_once(&format!("## {HEADING}")).unwrap();
        let (_, text) = text.split_once("```toml\n").unwrap();
        let mut text = text.split_once("```").unwrap().0.to_owned();
        for (example, address) in [
            ("kafka.eu.example.org:9092", old.bootstrap()),
            ("kafka.us.example.org:9092", new.bootstrap()),
            ("controller.eu.example.org:9093", old.controller()),
            ("10.0.0.5:9095", format!("127.0.0.1:{}", free_port())),
        ] {
            assert!(text.contains(example), "{text}");
            text = text.replace(example, &address);
        }
        format!("{text}[listener]\nbind = {server:?}\n[http]\nbind = \"127.0.0.1:0\"\n")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn its_commands_go_back_by_truncation() {
        let runbook = Runbook::of_docs();
        let turn = crate::support::pairs::plain_pair().await;
        let old = turn.source;
        let new = turn.destination;
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let directory = directory.path();
        let program = env!("CARGO_BIN_EXE_truemirror");
        std::os::unix::fs::symlink(program, directory.join("truemirror")).unwrap();
        let shell = Shell {
            directory,
            source: old.bootstrap(),
            destination: new.bootstrap(),
        };
        old.create_topic(TOPIC, 1, 1, &[]).await;
        produce(old, TOPIC, 0, &records(1, 100)).await;
        let text = config(&shell.source, &shell.destination, &[TOPIC], "")
            .replace("\"test\"", "\"eu-to-us\"")
            .replace(&state_topic(&[TOPIC]), "__mirror_state")
            .replace("partitions = 4\n", "");
        let mut forth = Daemon::start(&text);
        arrives(old, new, &[TOPIC]).await;
        for line in &runbook.commands("Failover: the source is down")[1..] {
            shell.try_line(&mut forth, line).await.unwrap();
        }
        wait_in(&mut forth, TOPIC, 0, "STOPPED").await;
        produce(old, TOPIC, 0, &records(2, 5)).await;
        produce(new, TOPIC, 0, &records(3, 10)).await;
        let doomed = Vec::from_iter(only_at(old, new, TOPIC).await);

        let server = format!("127.0.0.1:{}", free_port());
        std::fs::write(directory.join("us-to-eu.toml"), file(old, new, &server)).unwrap();
        let [check, plan, run, describe, verify] = runbook.commands(HEADING) else {
            panic!("{:#?}", runbook.commands(HEADING));
        };
        let prints = async |line: &str, all: &[&str]| {
            let printed = shell.run(&server, line).await?;
            let has_all = all.iter().all(|words| printed.contains(words));
            has_all.then_some(()).ok_or(printed)
        };
        prints(check, &[" 0 FAIL"]).await.unwrap();
        prints(plan, &["removes 5 records from offset 100"])
            .await
            .unwrap();
        let _back = shell
            .command(&server, &format!("exec {run}"))
            .spawn()
            .unwrap();
        let words = ["1 MIRRORING", "lag 0 records", "orders.diverged."];
        poll_until(describe, async || prints(describe, &words).await).await;
        prints(verify, &["all equal"]).await.unwrap();
        arrives(new, old, &[TOPIC]).await;
        let rescued = rescue_topics(old, TOPIC).await;
        assert_eq!(restored(old, &rescued[0]).await, doomed);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn its_commands_go_there_and_back_with_a_pair() {
        let runbook = Runbook::of_docs();
        let commands = runbook.commands("A pair of two files");
        let [set_up @ .., there, back] = commands else {
            panic!("{commands:#?}");
        };
        let turn = proxied_pair().await;
        let eu = turn.source;
        let us = turn.destination;
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let directory = directory.path();
        let program = env!("CARGO_BIN_EXE_truemirror");
        std::os::unix::fs::symlink(program, directory.join("truemirror")).unwrap();
        let shell = Shell {
            directory,
            source: eu.direct_bootstrap(),
            destination: us.direct_bootstrap(),
        };
        let topic = unique("weekly");
        eu.create_topic(&topic, 1, 1, &[]).await;
        produce(eu, &topic, 0, &records(1, 100)).await;
        let text = config(&shell.source, &shell.destination, &[&topic], "")
            .replace("\"test\"", "\"eu-to-us\"\npair = \"us-to-eu\"");
        std::fs::write(directory.join("truemirror.toml"), &text).unwrap();
        let mut to_us = Daemon::start(&text);
        wait_mirrored(&mut to_us, &topic, 0).await;
        for line in set_up {
            shell.run("nobody:1", line).await.unwrap();
        }
        let reversed = std::fs::read_to_string(directory.join("us-to-eu.toml")).unwrap();
        let mut to_eu = Daemon::start(&reversed);

        shell.try_line(&mut to_us, there).await.unwrap();
        produce(us, &topic, 0, &records(2, 10)).await;
        wait_mirrored(&mut to_eu, &topic, 0).await;
        shell.try_line(&mut to_eu, back).await.unwrap();
        produce(eu, &topic, 0, &records(3, 10)).await;
        arrives(eu, us, &[&topic]).await;
        assert_eq!(end_of(us, &topic).await, 120);
    }
}
