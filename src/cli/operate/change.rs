//! Commands that change the desired state of topics: sends the call and prints the outcome. Must
//! not check if a change is allowed: the server does.

use std::io::{self, BufRead, Write};
use std::sync::Arc;

use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_host as host;
use truemirror_terminal::output::counted;
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    ACKNOWLEDGES_TASK, ACKNOWLEDGES_WRITES, DescribedMirror, DescribedMirrorTopic, MirrorTopicName,
    MirrorTopicResult, PauseMirrorTopicsRequest, RecoverMirrorTopicsRequest,
    ResumeMirrorTopicsRequest, StartMirrorTopic, StartMirrorTopicsRequest, StopMirrorTopicsRequest,
};
use truemirror_wire::switch_record::SwitchOptionsFields;

use super::members::{find, gather};
use super::messages::refusal;
use super::server::{OperateError, Server, ServerArgs, accepted};
use super::show::{state_of, unresponsive_line};
use super::topics::{Resolved, resolve};

/// A change of mirrored topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Start,
    Pause,
    Resume,
    Stop,
    Recover,
}

impl Change {
    /// True if the command would change the topic. Checks the desired state, because the states of
    /// partitions follow it with a delay.
    fn applies_to(self, topic: &DescribedMirrorTopic) -> bool {
        let desired = PartitionState::from_number(topic.desired_state).ok();
        let desired = desired
            .and_then(DesiredState::from_state)
            .unwrap_or_default();
        match self {
            Self::Start => true,
            Self::Pause => desired == DesiredState::Mirroring,
            Self::Resume => desired == DesiredState::Paused,
            Self::Stop => desired != DesiredState::Stopped,
            Self::Recover => {
                let mut states = topic.partitions.iter().map(state_of);
                topic.records_after_stop > 0 || states.any(|state| state == PartitionState::Failed)
            }
        }
    }

    /// The effect on a topic, as it is printed.
    const fn effect(self, dry_run: bool) -> &'static str {
        let (real, dry) = match self {
            Self::Start => ("starting", "would be started"),
            Self::Pause => ("pausing", "would be paused"),
            Self::Resume => ("resuming", "would be resumed"),
            Self::Stop => ("stopping", "would be stopped"),
            Self::Recover => ("retrying", "would be retried"),
        };
        if dry_run { dry } else { real }
    }
}

/// The server's response.
#[derive(Default)]
pub(super) struct Outcome {
    code: ErrorCode,
    message: Option<Arc<str>>,
    pub(super) topics: Vec<MirrorTopicResult>,
}

impl Outcome {
    /// True if the response has neither an error nor a topic.
    pub(super) fn is_empty(&self) -> bool {
        self.code.is_none() && self.topics.is_empty()
    }

    /// The number of accepted topics. Fails if the server refused the whole request; the first
    /// error of a topic stands in the same field.
    pub(super) fn accepted_count(&self, mirror: &str) -> Result<usize, OperateError> {
        let codes = self.topics.iter().map(|topic| topic.error_code);
        if !codes.clone().any(|code| code == self.code) {
            accepted(
                &format!("mirror {mirror}"),
                self.code,
                self.message.as_ref(),
            )?;
        }
        Ok(codes.filter(|code| code.is_none()).count())
    }
}

/// One change of the selected topics of one mirror.
#[derive(Debug)]
pub(super) struct TopicCommand<'a> {
    pub(super) server: &'a ServerArgs,
    pub(super) mirror: &'a str,
    pub(super) dry_run: bool,
    pub(super) change: Change,
    pub(super) selection: Selection,
    /// Only a start has these patterns.
    pub(super) exclude: &'a [String],
    /// Only a stop raises leader epochs.
    pub(super) raise_epochs: bool,
}

impl TopicCommand<'_> {
    /// The topics to change, and the mirror if a pattern made it necessary to describe it. The
    /// server resolves the patterns of a start, because only the server knows the topics of the
    /// source.
    pub(super) async fn resolve(
        &self,
    ) -> Result<(Resolved, Option<DescribedMirror>), OperateError> {
        if self.change == Change::Start || !self.selection.has_patterns() {
            return Ok((resolve(&self.selection, None, |_| true), None));
        }
        let gathered = gather(self.server, Some(self.mirror)).await?;
        for unresponsive in &gathered.unresponsive {
            write(host::stderr(), &unresponsive_line(unresponsive))?;
        }
        let mirror = find(&gathered, self.mirror)?;
        let applies = |topic: &DescribedMirrorTopic| self.change.applies_to(topic);
        let resolved = resolve(&self.selection, Some(mirror), applies);
        Ok((resolved, Some(mirror.clone())))
    }

    /// Sends the request. A start and a stop also send the patterns.
    pub(super) async fn send(
        &self,
        names: &[Arc<str>],
        dry_run: bool,
    ) -> Result<Outcome, OperateError> {
        let server = Server::connect(self.server).await?;
        let mirror_name = Arc::from(self.mirror);
        let state_validation_offset = -1;
        let patterns: Vec<_> = self.selection.patterns.texts().map(Arc::from).collect();
        let topic = |topic_name| MirrorTopicName { topic_name };
        let topics: Vec<_> = names.iter().cloned().map(topic).collect();
        macro_rules! call {
            ($request:ident: $($field:ident),+) => {{
                let request = $request { mirror_name, dry_run, $($field),+ };
                let response = server.call(&request).await?;
                Outcome {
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
                let topics = names.iter().cloned().map(topic).collect();
                let include_patterns = patterns;
                let exclude_patterns = self.exclude.iter().map(|text| Arc::from(&**text)).collect();
                call!(StartMirrorTopicsRequest: topics, state_validation_offset, include_patterns, exclude_patterns)
            }
            Change::Pause => call!(PauseMirrorTopicsRequest: topics, state_validation_offset),
            Change::Resume => call!(ResumeMirrorTopicsRequest: topics, state_validation_offset),
            Change::Stop => {
                let raise_epochs = self.raise_epochs;
                let switch = SwitchOptionsFields::default();
                call!(StopMirrorTopicsRequest: topics, state_validation_offset, patterns, switch, raise_epochs)
            }
            Change::Recover => {
                let forwarded = false;
                call!(RecoverMirrorTopicsRequest: topics, forwarded)
            }
        };
        if self.change == Change::Start && outcome.is_empty() {
            return Err(self.no_topic());
        }
        Ok(outcome)
    }

    fn no_topic(&self) -> OperateError {
        OperateError::NoTopic {
            mirror: self.mirror.to_owned(),
            patterns: self.selection.texts(),
        }
    }

    /// Prints that the command changes no topic. Fails if no topic matches.
    pub(super) fn nothing_to_do(&self, resolved: &Resolved) -> Result<bool, OperateError> {
        if resolved.left_out.is_empty() {
            return Err(self.no_topic());
        }
        let mirror = self.mirror;
        let effect = self.change.effect(true);
        let found = counted(resolved.left_out.len(), "topic");
        let line =
            format!("mirror {mirror}: nothing to do: {found} found, none of them {effect}\n");
        write(host::stdout(), &line).map(|()| true)
    }

    /// Prints one line for each topic and a summary; true if no topic was refused.
    pub(super) fn print(&self, outcome: &Outcome) -> Result<bool, OperateError> {
        let good = outcome.accepted_count(self.mirror)?;
        let refused = outcome.topics.len().saturating_sub(good);
        let mirror = self.mirror;
        let effect = self.change.effect(self.dry_run);
        let acknowledged = match self.dry_run {
            true => "would be acknowledged",
            false => "acknowledged",
        };
        let lines = outcome.topics.iter().map(|topic| {
            if is_acknowledged(topic) {
                let has_writes = topic.error_message.as_deref() == Some(ACKNOWLEDGES_WRITES);
                let subject = if has_writes {
                    "writes after the stop"
                } else {
                    "task"
                };
                return format!("{}: {subject} {acknowledged}\n", topic.name);
            }
            if topic.error_code.is_none() {
                return format!("{}: {effect}\n", topic.name);
            }
            let message = refusal(topic.error_code, topic.error_message.as_deref());
            format!("{}: REFUSED: {message}\n", topic.name)
        });
        let mut text: String = lines.collect();
        let alarms = outcome.topics.iter().filter(|one| is_acknowledged(one));
        let summary = match alarms.count() {
            0 => format!("{} {effect}", counted(good, "topic")),
            all if all == good => format!("{} {acknowledged}", counted(all, "topic")),
            some => format!(
                "{} {effect}, {some} {acknowledged}",
                counted(good.saturating_sub(some), "topic")
            ),
        };
        text.push_str(&format!("mirror {mirror}: {summary}"));
        if refused > 0 {
            text.push_str(&format!(", {refused} refused"));
        }
        if self.dry_run {
            text.push_str(" (dry run, nothing was changed)");
        } else if good > 0 && self.change == Change::Stop {
            text.push_str("; topics are writable when truemirror describe shows STOPPED");
        }
        write(host::stdout(), &(text + "\n")).map(|()| refused == 0)
    }
}

/// True if a recovery has only ended a task of the topic.
fn is_acknowledged(topic: &MirrorTopicResult) -> bool {
    [Some(ACKNOWLEDGES_WRITES), Some(ACKNOWLEDGES_TASK)].contains(&topic.error_message.as_deref())
}

/// Asks for the word "yes": a stray return key must not confirm.
pub(super) fn confirm(question: &str) -> Result<(), OperateError> {
    write(host::stderr(), question)?;
    let mut line = String::new();
    let read = io::stdin().lock().read_line(&mut line);
    match read.is_ok() && line.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err(OperateError::Declined),
    }
}

/// Writes and flushes `text`.
pub(super) fn write(mut to: impl Write, text: &str) -> Result<(), OperateError> {
    let written = to.write_all(text.as_bytes()).and_then(|()| to.flush());
    written.map_err(OperateError::Output)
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
        // (what is wanted; whether pause, resume and stop are useful)
        for (desired, applies) in [
            (Mirroring, [true, false, true]),
            (Paused, [false, true, true]),
            (Stopped, [false, false, false]),
            (Unknown, [true, false, true]),
        ] {
            // The partitions have not followed yet, or have done so for long.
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
                let found = [Change::Pause, Change::Resume, Change::Stop]
                    .map(|change| change.applies_to(&topic));
                assert_eq!(found, applies, "{desired} {state}");
                assert_eq!(Change::Recover.applies_to(&topic), state == Failed);
            }
        }
    }
}
