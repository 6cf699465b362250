//! A fixture for the remedy tests: one topic, its mirror, and the steps of an operator who follows
//! `docs/reference/reasons.md` to recover from a failure. The tests cause the failures themselves.

use truemirror_domain::state_topic::state::PartitionState;

use crate::eventually;
use crate::states::recovery::read_state;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::{done, offline, topic_command};
use crate::support::poll_until;
use crate::support::producer::{TestRecord, records};
use crate::support::settings::Settings;
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, produce, reload};

/// A source and a destination.
type Pair = (&'static KafkaCluster, &'static KafkaCluster);

/// A topic of the source with one partition and ten records.
pub(super) async fn filled(source: &KafkaCluster, configs: &[(&str, &str)]) -> String {
    let topic = unique("remedy");
    source.create_topic(&topic, 1, 1, configs).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    topic
}

pub(super) struct Case {
    pub(super) source: &'static KafkaCluster,
    pub(super) destination: &'static KafkaCluster,
    pub(super) topic: String,
    pub(super) daemon: Daemon,
    /// The last reason, as `describe` printed it.
    shown: String,
}

impl Case {
    /// Starts a mirror of the topic. `extra` is TOML that is appended to the usual configuration.
    pub(super) fn start(pair: Pair, topic: &str, extra: &str) -> Self {
        let text = config(&pair.0.bootstrap(), &pair.1.bootstrap(), &[topic], extra);
        Self::configured(pair, topic, &text)
    }

    pub(super) fn configured((source, destination): Pair, topic: &str, text: &str) -> Self {
        Self {
            source,
            destination,
            topic: topic.to_owned(),
            daemon: Daemon::start(text),
            shown: String::new(),
        }
    }

    /// A mirror that has copied a [`filled`] topic.
    pub(super) async fn healthy(pair: Pair, extra: &str) -> Self {
        let mut case = Self::start(pair, &filled(pair.0, &[]).await, extra);
        wait_mirrored(&mut case.daemon, &case.topic, 0).await;
        case
    }

    /// Waits until `describe --failed` prints these words.
    pub(super) async fn fails(&mut self, words: &str) {
        self.shown = poll_until(words, async || {
            let describe = ["describe", "--mirror", "test", "--failed"];
            let shown = done(&mut self.daemon, &describe).await;
            if shown.contains(words) {
                Ok(shown)
            } else {
                Err(shown)
            }
        })
        .await;
        // The process that copies the partition shows a failure a moment before the state topic has
        // it. No operator is as fast as this test.
        let is_of_owner = !self.shown.contains("source-topic-recreated");
        if is_of_owner && self.shown.contains("NonRetryable") {
            eventually!(
                "the failure is written down",
                [found = read_state(&mut self.daemon, &self.topic).await],
                found.state == PartitionState::Failed.number()
            );
        }
    }

    /// Runs a command once, and confirms it. The last reason must have printed it.
    pub(super) async fn paste(&mut self, command: &str) {
        let line = format!("truemirror {command} --mirror test --topics {}", self.topic);
        assert!(self.shown.contains(&line), "{line} in {}", self.shown);
        topic_command(&mut self.daemon, command, &self.topic).await;
    }

    /// Changes a setting of the running process.
    pub(super) async fn set(&self, name: &str, value: impl Into<toml_edit::Value>) {
        reload(&self.daemon, |file| file.set(name, value)).await;
    }

    /// Runs `recover`, and expects a copy.
    pub(super) async fn recovers(&mut self) {
        self.paste("recover").await;
        self.mirrors().await;
    }

    /// Takes the steps of "Mirror a topic again", and expects a copy.
    pub(super) async fn mirrors_again(&mut self) {
        self.destination.delete_topic(&self.topic).await;
        self.fails("the destination topic was deleted").await;
        self.recovers().await;
    }

    /// Like `mirrors_again`, for a failure of the whole topic, whose reason does not change after
    /// the deletion.
    pub(super) async fn mirrors_again_at_once(&mut self) {
        self.destination.delete_topic(&self.topic).await;
        self.recovers().await;
    }

    /// The partition becomes MIRRORING, and a new record arrives. An independent client and
    /// `verify` both find the copy equal.
    pub(super) async fn mirrors(&mut self) {
        wait_mirrored(&mut self.daemon, &self.topic, 0).await;
        let record = TestRecord::new("new", "after the remedy");
        produce(self.source, &self.topic, 0, &[record]).await;
        arrives(self.source, self.destination, &[&self.topic]).await;
        let (code, printed) =
            offline("verify", &self.daemon.config_file(), &["--mirror", "test"]).await;
        assert_eq!(code, Some(0), "{printed}");
    }
}
