//! The shared part of `start`, `pause`, `resume`, `failover` and `recover`: resolves the selected
//! topics, sends the request to a running truemirror process, and prints the result for each topic.
//! That process, the server, decides whether the change is allowed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_terminal::output::counted;
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DescribedMirror, DescribedMirrorTopic, MirrorTopicName, MirrorTopicResult,
    PauseMirrorTopicsRequest, RecoverMirrorTopicsRequest, ResumeMirrorTopicsRequest,
    StartMirrorTopic, StartMirrorTopicsRequest, StopMirrorTopicsRequest, TopicRemark, Validation,
};
use truemirror_wire::switch_record::SwitchOptionsFields;

use super::arguments::ChangeFlags;
use super::connection::members::{find_mirror, gather};
use super::connection::messages::refusal;
use super::connection::server::{OperateError, Server, ServerArgs, ensure_accepted};
use super::output::clusters::Clusters;
use super::output::console::{Output, eprint};
use super::output::show::{state_of, unresponsive_line};
use super::routing::target::Target;
use super::topics::{Resolved, resolve};

/// A change of mirrored topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Start,
    Pause,
    Resume,
    Failover,
    Recover,
}

impl Change {
    /// Whether the command would change the topic. Uses the topic's desired state, because the
    /// actual states of its partitions follow with a delay.
    fn applies_to(self, topic: &DescribedMirrorTopic) -> bool {
        let desired = PartitionState::from_number(topic.desired_state).ok();
        let desired = desired
            .and_then(DesiredState::from_state)
            .unwrap_or_default();

        match self {
            Self::Start => true,
            Self::Pause => desired == DesiredState::Mirroring,
            Self::Resume => desired == DesiredState::Paused,
            Self::Failover => desired != DesiredState::Stopped,
            Self::Recover => {
                let mut states = topic.partitions.iter().map(state_of);
                topic.records_after_stop > 0 || states.any(|state| state == PartitionState::Failed)
            }
        }
    }

    /// The effect on a topic, as it is printed.
    const fn effect(self) -> &'static str {
        match self {
            Self::Start => "starting",
            Self::Pause => "pausing",
            Self::Resume => "resuming",
            Self::Failover => "stopping",
            Self::Recover => "retrying",
        }
    }

    const fn dry_run_effect(self) -> &'static str {
        match self {
            Self::Start => "would start mirroring",
            Self::Pause => "would pause mirroring",
            Self::Resume => "would resume mirroring",
            Self::Failover => "would stop mirroring",
            Self::Recover => "would be retried",
        }
    }
}

/// The server's response.
#[derive(Default)]
pub(super) struct ChangeResponse {
    code: ErrorCode,
    message: Option<Arc<str>>,
    pub(super) topics: Vec<MirrorTopicResult>,
}

impl ChangeResponse {
    /// True if the response has neither an error nor a topic.
    pub(super) fn is_empty(&self) -> bool {
        self.code.is_none() && self.topics.is_empty()
    }

    /// Returns the number of accepted topics. Fails if the server rejected the whole request. The
    /// top-level error code repeats the first topic error, so it counts as such a rejection only if
    /// no topic has that code.
    pub(super) fn accepted_count(&self, mirror: &str) -> Result<usize, OperateError> {
        let codes = self.topics.iter().map(|topic| topic.error_code);
        if !codes.clone().any(|code| code == self.code) {
            let subject = format!("mirror {mirror}");
            ensure_accepted(&subject, self.code, self.message.as_ref())?;
        }

        Ok(codes.filter(|code| code.is_none()).count())
    }
}

/// One change of the selected topics of one mirror.
#[derive(Debug)]
pub(super) struct TopicCommand<'a> {
    pub(super) server: &'a ServerArgs,
    pub(super) mirror: &'a str,
    pub(super) clusters: &'a Clusters,
    pub(super) dry_run: bool,
    pub(super) change: Change,
    pub(super) selection: Selection,
    /// `failover --raise-epochs`.
    pub(super) raise_epochs: Option<bool>,
    pub(super) epochs_timeout: Duration,
    pub(super) output: Output,
}

impl<'a> TopicCommand<'a> {
    pub(super) fn new(change: Change, target: &'a Target, flags: &ChangeFlags) -> Self {
        Self {
            server: &target.server,
            mirror: &target.mirror,
            clusters: &target.clusters,
            dry_run: flags.dry_run,
            change,
            selection: flags.topics.selection(),
            raise_epochs: None,
            epochs_timeout: Duration::ZERO,
            output: Output::Text,
        }
    }

    /// Returns the topics to change, and the mirror's description if it was needed to match
    /// patterns. The patterns of `start` are left to the server, because only it knows the source's
    /// topics.
    pub(super) async fn resolve(
        &self,
    ) -> Result<(Resolved, Option<DescribedMirror>), OperateError> {
        if self.change == Change::Start || !self.selection.has_patterns() {
            return Ok((resolve(&self.selection, None, |_| true), None));
        }

        let gathered = gather(self.server, Some(self.mirror)).await?;
        for unresponsive in &gathered.unresponsive {
            eprint(&unresponsive_line(unresponsive))?;
        }

        let mirror = find_mirror(&gathered.mirrors, self.mirror)?;
        let applies = |topic: &DescribedMirrorTopic| self.change.applies_to(topic);
        let resolved = resolve(&self.selection, Some(mirror), applies);
        Ok((resolved, Some(mirror.clone())))
    }

    /// The names that the request of a stop must carry. Those of a large cluster would not fit into
    /// it, so it leaves out the topics that the server finds by the patterns. A FAILED topic may have
    /// no state record, and the server reports that only for a name.
    pub(super) fn names_to_fail_over(
        &self,
        resolved: &Resolved,
        described: Option<&DescribedMirror>,
    ) -> Vec<Arc<str>> {
        let is_recorded = |topic: &&DescribedMirrorTopic| {
            let mut states = topic.partitions.iter().map(state_of);
            !topic.partitions.is_empty() && states.all(|state| state != PartitionState::Failed)
        };
        let topics = described.into_iter().flat_map(|mirror| &mirror.topics);
        let recorded: BTreeSet<_> = topics
            .filter(is_recorded)
            .map(|topic| &topic.topic_name)
            .collect();

        let mut names = resolved.topics.clone();
        names.retain(|name| self.selection.name_set.contains(name) || !recorded.contains(name));
        names
    }

    /// Sends the command, as a dry run if the command line says so.
    pub(super) async fn send(&self, names: &[Arc<str>]) -> Result<ChangeResponse, OperateError> {
        self.send_request(names, self.dry_run, Validation::of_command(false))
            .await
    }

    /// Sends the command as a dry run, regardless of the command line.
    pub(super) async fn send_dry_run(
        &self,
        names: &[Arc<str>],
    ) -> Result<ChangeResponse, OperateError> {
        let dry_run = true;
        self.send_request(names, dry_run, Validation::of_command(false))
            .await
    }

    /// Sends the request for the topics `names`. The requests of `start` and `failover` also carry
    /// the topic patterns of the command line. If `validation` says that the source has responded
    /// to this command, a stop waits for the source even if an outage has begun since.
    pub(super) async fn send_request(
        &self,
        names: &[Arc<str>],
        dry_run: bool,
        validation: Validation,
    ) -> Result<ChangeResponse, OperateError> {
        let server = Server::connect(self.server).await?;
        let mirror_name = Arc::from(self.mirror);
        let state_validation_offset = validation.offset();
        let patterns: Vec<_> = self.selection.patterns.texts().map(Arc::from).collect();
        let topic = |topic_name| MirrorTopicName { topic_name };
        let topics: Vec<_> = names.iter().cloned().map(topic).collect();

        // The five responses have different types with the same fields.
        macro_rules! call {
            ($request:expr) => {{
                let response = server.call(&$request).await?;
                ChangeResponse {
                    code: response.error_code,
                    message: response.error_message,
                    topics: response.topics,
                }
            }};
        }
        let outcome = match self.change {
            Change::Start => {
                let topic = |topic_name| StartMirrorTopic {
                    topic_name,
                    ..StartMirrorTopic::default()
                };
                call!(StartMirrorTopicsRequest {
                    mirror_name,
                    dry_run,
                    topics: names.iter().cloned().map(topic).collect(),
                    state_validation_offset,
                    include_patterns: patterns,
                    exclude_patterns: Vec::new()
                })
            }
            Change::Pause => call!(PauseMirrorTopicsRequest {
                mirror_name,
                dry_run,
                topics,
                state_validation_offset
            }),
            Change::Resume => call!(ResumeMirrorTopicsRequest {
                mirror_name,
                dry_run,
                topics,
                state_validation_offset
            }),
            Change::Failover => call!(StopMirrorTopicsRequest {
                mirror_name,
                dry_run,
                topics,
                state_validation_offset,
                patterns,
                switch: SwitchOptionsFields::default(),
                raise_epochs: self.raise_epochs == Some(true),
                epochs_timeout_ms: self
                    .epochs_timeout
                    .as_millis()
                    .try_into()
                    .unwrap_or(i64::MAX),
                declines_epochs: self.raise_epochs == Some(false)
            }),
            Change::Recover => call!(RecoverMirrorTopicsRequest {
                mirror_name,
                dry_run,
                topics,
                forwarded: false
            }),
        };

        if self.change == Change::Start && outcome.is_empty() {
            return Err(OperateError::no_topic(self.mirror, &self.selection));
        }
        Ok(outcome)
    }

    /// Prints that the command changes no topic. Fails if no topic matches.
    pub(super) fn print_nothing_to_do(&self, resolved: &Resolved) -> Result<bool, OperateError> {
        if resolved.left_out.is_empty() {
            return Err(OperateError::no_topic(self.mirror, &self.selection));
        }

        let subject = self.subject();
        let effect = self.change.dry_run_effect();
        let matching = counted(resolved.left_out.len(), "topic");
        let line = format!("{subject}: nothing to do: {matching} found, none of them {effect}\n");
        self.output.say(&line)?;
        Ok(true)
    }

    /// Prints a line for each topic, and a summary. Returns true if no topic was rejected.
    pub(super) fn print_outcome(&self, outcome: &ChangeResponse) -> Result<bool, OperateError> {
        let accepted = outcome.accepted_count(self.mirror)?;
        let refused = outcome.topics.len().saturating_sub(accepted);
        let acknowledged = outcome
            .topics
            .iter()
            .filter(|topic| is_acknowledged(topic))
            .count();

        let mut text: String = outcome
            .topics
            .iter()
            .map(|topic| self.topic_line(topic))
            .collect();
        let summary = self.summary(accepted, acknowledged);
        text.push_str(&format!("{}: {summary}", self.subject()));
        if refused > 0 {
            text.push_str(&format!(", {refused} rejected"));
        }
        if self.dry_run {
            text.push_str(" (dry run, nothing was changed)");
        } else if accepted > 0 && self.change == Change::Failover {
            text.push_str("; the topics are writable once truemirror describe shows STOPPED");
        }

        text.push('\n');

        let begins_copy =
            matches!(self.change, Change::Start | Change::Recover) && accepted > acknowledged;
        if begins_copy && !self.dry_run && self.clusters.is_named_pair() {
            text.push_str("To follow the progress, run: truemirror status --watch\n");
        }

        self.output.say(&text)?;
        Ok(refused == 0)
    }

    /// How the summary line refers to the mirror.
    fn subject(&self) -> String {
        if !self.clusters.is_named_pair() {
            return format!("mirror {}", self.mirror);
        }
        let BySide {
            source,
            destination,
        } = self.clusters.names();
        format!("mirroring from {source} to {destination}")
    }

    pub(super) fn topic_line(&self, topic: &MirrorTopicResult) -> String {
        let name = &topic.name;
        let message = topic.error_message.as_deref();
        if is_acknowledged(topic) {
            let subject = if topic.remark() == Some(TopicRemark::AcknowledgesWrites) {
                if self.clusters.is_pair() {
                    "writes on the standby"
                } else {
                    "late writes to the source"
                }
            } else {
                "finding"
            };
            format!("{name}: {subject} {}\n", self.acknowledgement())
        } else if topic.error_code.is_none() {
            format!("{name}: {}\n", self.effect())
        } else {
            format!("{name}: REJECTED: {}\n", refusal(topic.error_code, message))
        }
    }

    /// Returns the counts for the summary line. `accepted` includes the `acknowledged` topics.
    fn summary(&self, accepted: usize, acknowledged: usize) -> String {
        let effect = self.effect();
        let acknowledgement = self.acknowledgement();
        let changed = counted(accepted.saturating_sub(acknowledged), "topic");
        if acknowledged == 0 {
            format!("{changed} {effect}")
        } else if acknowledged == accepted {
            format!("{} {acknowledgement}", counted(acknowledged, "topic"))
        } else {
            format!("{changed} {effect}, {acknowledged} {acknowledgement}")
        }
    }

    const fn effect(&self) -> &'static str {
        if self.dry_run {
            self.change.dry_run_effect()
        } else {
            self.change.effect()
        }
    }

    const fn acknowledgement(&self) -> &'static str {
        if self.dry_run {
            "would be acknowledged"
        } else {
            "acknowledged"
        }
    }
}

/// Whether `recover` only dismissed a message about the topic, and did not retry it. The message is
/// a finding, or a report of writes to a cluster that is no longer active.
fn is_acknowledged(topic: &MirrorTopicResult) -> bool {
    matches!(
        topic.remark(),
        Some(TopicRemark::AcknowledgesWrites | TopicRemark::AcknowledgesFinding)
    )
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::state::PartitionState::{
        Failed, Mirroring, Paused, Stopped, Unknown,
    };
    use truemirror_wire::mirror_rpc::DescribedMirrorPartition;

    use super::*;

    #[test]
    fn a_pattern_selects_only_topics_that_the_command_changes() {
        // (desired state, whether pause, resume and stop apply)
        for (desired, applies) in [
            (Mirroring, [true, false, true]),
            (Paused, [false, true, true]),
            (Stopped, [false, false, false]),
            (Unknown, [true, false, true]),
        ] {
            // The result must not depend on whether the partitions have reached that state.
            for state in [Mirroring, Failed, Paused, Stopped] {
                let topic = DescribedMirrorTopic {
                    desired_state: desired.number(),
                    partitions: [Mirroring, state]
                        .map(|state| DescribedMirrorPartition {
                            state_value: state.name().into(),
                            ..DescribedMirrorPartition::default()
                        })
                        .into(),
                    ..DescribedMirrorTopic::default()
                };
                let found = [Change::Pause, Change::Resume, Change::Failover]
                    .map(|change| change.applies_to(&topic));
                assert_eq!(found, applies, "{desired} {state}");
                assert_eq!(Change::Recover.applies_to(&topic), state == Failed);
            }
        }
    }
}
