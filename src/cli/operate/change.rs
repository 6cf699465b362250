//! Commands that change the desired state of topics: sends the call and prints the outcome. Must not decide what is allowed: the
//! server does.

use std::io::{self, BufRead, Write};
use std::sync::Arc;

use super::members::{find, gather};
use super::server::{OperateError, Server, ServerArgs};
use super::show::unanswered;
use super::topics::{Resolved, resolve};
use super::words::refusal;
use crate::cli::selection::Selection;
use crate::domain::state_topic::state::{DesiredState, PartitionState};
use crate::host;
use crate::wire::error_code::ErrorCode;
use crate::wire::mirror_rpc::{
    DeleteClusterMirrorRequest, DescribedMirror, DescribedMirrorTopic, MirrorTopicName,
    MirrorTopicResult, PauseMirrorTopicsRequest, RecoverMirrorTopicsRequest,
    ResumeMirrorTopicsRequest, StartMirrorTopic, StartMirrorTopicsRequest, StopMirrorTopicsRequest,
};

/// A change of mirrored topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Pause,
    Resume,
    Stop,
    Recover,
}

impl Change {
    /// True if the command would change the topic. Looks at the desired state, because the states of partitions follow it with a
    /// delay.
    fn useful(self, topic: &DescribedMirrorTopic) -> bool {
        let desired = PartitionState::from_number(topic.desired_state).ok();
        let desired = desired
            .and_then(DesiredState::from_state)
            .unwrap_or_default();
        match self {
            Self::Pause => desired == DesiredState::Mirroring,
            Self::Resume => desired == DesiredState::Paused,
            Self::Stop => desired != DesiredState::Stopped,
            Self::Recover => {
                let mut states = topic.partitions.iter().map(|one| &*one.state_value);
                states.any(|state| state == PartitionState::Failed.name())
            }
        }
    }

    /// Outcome of the command.
    const fn doing(self) -> &'static str {
        match self {
            Self::Pause => "pausing",
            Self::Resume => "resuming",
            Self::Stop => "stopping",
            Self::Recover => "retrying",
        }
    }

    /// How to see that the change is complete.
    const fn then(self) -> &'static str {
        match self {
            Self::Stop => "; topics are writable when truemirror describe shows STOPPED",
            Self::Pause | Self::Resume | Self::Recover => "",
        }
    }

    /// Outcome of a dry run.
    const fn would(self) -> &'static str {
        match self {
            Self::Pause => "would be paused",
            Self::Resume => "would be resumed",
            Self::Stop => "would be stopped",
            Self::Recover => "would be retried",
        }
    }
}

/// The server's answer.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) code: ErrorCode,
    message: Option<Arc<str>>,
    pub(super) topics: Vec<MirrorTopicResult>,
}

macro_rules! outcome {
    ($server:expr, $request:expr) => {{
        let answer = $server.call(&$request).await?;
        Outcome {
            code: answer.error_code,
            message: answer.error_message,
            topics: answer.topics,
        }
    }};
}

/// One command for one mirror.
#[derive(Debug)]
pub(super) struct Order<'a> {
    pub(super) server: &'a ServerArgs,
    pub(super) mirror: &'a str,
    pub(super) dry_run: bool,
}

impl Order<'_> {
    /// Sends `change`; true if no topic was refused.
    pub(super) async fn change(
        &self,
        change: Change,
        selection: &Selection,
    ) -> Result<bool, OperateError> {
        let (resolved, _) = self.resolve(change, selection).await?;
        if resolved.topics.is_empty() {
            return self.nothing_to_do(change, selection, &resolved);
        }
        let outcome = self.send(change, resolved.topics, Vec::new()).await?;
        self.tell_change(change, outcome)
    }

    pub(super) fn tell_change(
        &self,
        change: Change,
        outcome: Outcome,
    ) -> Result<bool, OperateError> {
        self.tell(outcome, change.doing(), change.would(), change.then())
    }

    /// Sends the call. Only a stop takes `patterns`.
    pub(super) async fn send(
        &self,
        change: Change,
        topics: Vec<Arc<str>>,
        patterns: Vec<Arc<str>>,
    ) -> Result<Outcome, OperateError> {
        let server = Server::connect(self.server).await?;
        let mirror_name = Arc::from(self.mirror);
        let name = |name: Arc<str>| MirrorTopicName { topic_name: name };
        let topics = topics.into_iter().map(name).collect();
        let dry_run = self.dry_run;
        let outcome = match change {
            Change::Pause => outcome!(
                server,
                PauseMirrorTopicsRequest {
                    mirror_name,
                    topics,
                    state_validation_offset: -1,
                    dry_run,
                }
            ),
            Change::Resume => outcome!(
                server,
                ResumeMirrorTopicsRequest {
                    mirror_name,
                    topics,
                    state_validation_offset: -1,
                    dry_run,
                }
            ),
            Change::Stop => outcome!(
                server,
                StopMirrorTopicsRequest {
                    mirror_name,
                    topics,
                    state_validation_offset: -1,
                    patterns,
                    dry_run,
                }
            ),
            Change::Recover => outcome!(
                server,
                RecoverMirrorTopicsRequest {
                    mirror_name,
                    topics,
                    dry_run,
                }
            ),
        };
        Ok(outcome)
    }

    /// The topics to change, and the mirror if a pattern made it necessary to describe it.
    pub(super) async fn resolve(
        &self,
        change: Change,
        selection: &Selection,
    ) -> Result<(Resolved, Option<DescribedMirror>), OperateError> {
        if !selection.has_patterns() {
            return Ok((resolve(selection, None, |_| true), None));
        }
        let gathered = gather(self.server, Some(self.mirror)).await?;
        for silent in &gathered.silent {
            say(&mut host::stderr(), &unanswered(silent))?;
        }
        let mirror = find(&gathered, self.mirror)?;
        let resolved = resolve(selection, Some(mirror), |topic| change.useful(topic));
        Ok((resolved, Some(mirror.clone())))
    }

    /// Says that the command changes no topic. It is an error if no topic matches.
    pub(super) fn nothing_to_do(
        &self,
        change: Change,
        selection: &Selection,
        resolved: &Resolved,
    ) -> Result<bool, OperateError> {
        if resolved.left_out.is_empty() {
            return Err(OperateError::NoTopic {
                mirror: self.mirror.to_owned(),
                patterns: selection.texts(),
            });
        }
        let left_out = resolved.left_out.len();
        let line = format!(
            "mirror {}: nothing to do: {} found, none of them {}",
            self.mirror,
            topics_of(left_out),
            change.would()
        );
        say(&mut host::stdout(), &line)?;
        Ok(true)
    }

    /// Sends a start. The server resolves patterns: only it knows the topics of the source.
    pub(super) async fn send_start(
        &self,
        selection: &Selection,
        exclude: &[String],
    ) -> Result<Outcome, OperateError> {
        let server = Server::connect(self.server).await?;
        let topic = |name: &Arc<str>| StartMirrorTopic {
            topic_name: Arc::clone(name),
            ..StartMirrorTopic::default()
        };
        let request = StartMirrorTopicsRequest {
            mirror_name: Arc::from(self.mirror),
            topics: selection.names.iter().map(topic).collect(),
            state_validation_offset: -1,
            include_patterns: selection.patterns.texts().map(Arc::from).collect(),
            exclude_patterns: exclude
                .iter()
                .map(|text| Arc::from(text.as_str()))
                .collect(),
            dry_run: self.dry_run,
        };
        let outcome = outcome!(server, request);
        if outcome.code.is_none() && outcome.topics.is_empty() {
            return Err(OperateError::NoTopic {
                mirror: self.mirror.to_owned(),
                patterns: selection.texts(),
            });
        }
        Ok(outcome)
    }

    /// Deletes the mirror.
    pub(super) async fn delete(&self) -> Result<bool, OperateError> {
        let server = Server::connect(self.server).await?;
        let request = DeleteClusterMirrorRequest {
            mirror_name: Arc::from(self.mirror),
            state_validation_offset: -1,
            dry_run: self.dry_run,
        };
        let answer = server.call(&request).await?;
        let what = format!("mirror {}", self.mirror);
        let done = if self.dry_run {
            "would be deleted"
        } else {
            "deleted"
        };
        match answer.error_code.ok() {
            Ok(()) => say(&mut host::stdout(), &format!("{what}: {done}")).map(|()| true),
            Err(code) => Err(OperateError::Refused {
                what,
                code,
                message: answer.error_message,
            }),
        }
    }

    /// The error of the call as a whole. The first error of a topic stands in the same field.
    pub(super) fn accepted_as_a_whole(&self, outcome: &Outcome) -> Result<(), OperateError> {
        let mut codes = outcome.topics.iter().map(|topic| topic.error_code);
        if outcome.code.is_none() || codes.any(|code| code == outcome.code) {
            return Ok(());
        }
        Err(OperateError::Refused {
            what: format!("mirror {}", self.mirror),
            code: outcome.code,
            message: outcome.message.clone(),
        })
    }

    /// Prints one line for each topic and a summary; true if no topic was refused.
    pub(super) fn tell(
        &self,
        outcome: Outcome,
        doing: &str,
        would: &str,
        then: &str,
    ) -> Result<bool, OperateError> {
        let what = format!("mirror {}", self.mirror);
        self.accepted_as_a_whole(&outcome)?;
        let done = if self.dry_run { would } else { doing };
        let mut stdout = host::stdout();
        let mut refused = 0_usize;
        for topic in &outcome.topics {
            let line = if topic.error_code.is_none() {
                format!("{}: {done}", topic.name)
            } else {
                refused = refused.saturating_add(1);
                let words = refusal(topic.error_code, topic.error_message.as_deref());
                format!("{}: REFUSED: {words}", topic.name)
            };
            say(&mut stdout, &line)?;
        }
        let good = outcome.topics.len().saturating_sub(refused);
        let mut line = format!("{what}: {} {done}", topics_of(good));
        if refused > 0 {
            line.push_str(&format!(", {refused} refused"));
        }
        if self.dry_run {
            line.push_str(" (dry run, nothing was changed)");
        } else if good > 0 {
            line.push_str(then);
        }
        say(&mut stdout, &line)?;
        Ok(refused == 0)
    }
}

/// Asks for the word "yes": a stray return key must not confirm.
pub(super) fn confirm(question: &str) -> Result<(), OperateError> {
    let mut stderr = host::stderr();
    let asked = stderr
        .write_all(question.as_bytes())
        .and_then(|()| stderr.flush());
    asked.map_err(OperateError::Output)?;
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    match read.is_ok() && answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err(OperateError::Declined),
    }
}

fn topics_of(count: usize) -> String {
    format!("{count} topic{}", if count == 1 { "" } else { "s" })
}

pub(super) fn say(to: &mut impl Write, line: &str) -> Result<(), OperateError> {
    writeln!(to, "{line}").map_err(OperateError::Output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::state_topic::state::PartitionState::{
        Failed, Mirroring, Paused, Stopped, Unknown,
    };
    use crate::wire::mirror_rpc::DescribedMirrorPartition;

    #[test]
    fn a_pattern_means_topics_with_something_to_do() {
        // (what is wanted; whether pause, resume and stop are useful)
        for (desired, useful) in [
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
                    .map(|change| change.useful(&topic));
                assert_eq!(found, useful, "{desired} {state}");
                assert_eq!(Change::Recover.useful(&topic), state == Failed);
            }
        }
    }
}
