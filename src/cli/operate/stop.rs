//! `truemirror stop`: names the loss, asks for confirmation, sends the call and waits for its
//! result. Must not check if the stop is allowed: the server does.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::source_liveness::RECORDS;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_terminal::output::to_json;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{AbandonSourceRequest, DescribedMirror};

use super::arguments::StopFlags;
use super::change::{Change, TopicCommand};
use super::console::{Output, confirm, eprint, print};
use super::findings::{Haste, StopVerdict};
use super::forecast::{self, LimitArgs, halted};
use super::outside_positions::SignSearch;
use super::server::{OperateError, Server, ServerArgs};
use super::stop_result::{DEAD_SOURCE, Results};
use super::target::Target;
use super::topics::Resolved;
use super::writable::until_writable;
use super::{epochs, findings};
use crate::exit;

pub(super) const RESTART: &str =
    "Restart each client: a client that keeps running can lose writes or skip records.";

const UNCOPIED_GROUPS: &str = "A group whose offsets are not copied skips to the end, unless it \
                               has auto.offset.reset=earliest.";

const LEFT_BEHIND: &str =
    "WARNING: truemirror status shows the records and topics that this stop leaves behind\n";

const NO_RESULT: &str =
    "To learn which records stay at the source, repeat this command with --wait.\n";

/// A command that has waited this long says how to end the wait.
const SHORT_WAIT: Duration = Duration::from_secs(5);

/// The response of the server to a stop.
#[derive(Default)]
struct Stopping {
    all_accepted: bool,
    /// The topics that are stopping or stopped, also by earlier commands.
    topics: Vec<Arc<str>>,
    /// The topics that the mirror has copied until this command.
    ended_copies: Vec<Arc<str>>,
    /// The process has not reached the source before the stop.
    was_source_silent: bool,
}

impl Stopping {
    /// For a command without a result, which would say whether the source has answered.
    fn warn_of_silent_source(&self) -> Result<(), OperateError> {
        if self.was_source_silent {
            eprint(DEAD_SOURCE)?;
        }
        Ok(())
    }
}

/// Stops topics, after a confirmation, and returns the exit code. A dry run also shows what a
/// failover would lose if the source died now.
///
/// # Errors
/// See [`OperateError`].
pub async fn stop(target: &Target, flags: &StopFlags) -> Result<u8, OperateError> {
    let command = TopicCommand {
        raise_epochs: flags.raise_epochs,
        output: if flags.json {
            Output::Json
        } else {
            Output::Text
        },
        ..TopicCommand::new(Change::Stop, target, &flags.change)
    };
    if !command.dry_run && !flags.yes && !io::stdin().is_terminal() {
        return Err(OperateError::NoConsent);
    }

    // Clients wait for the stop, so the search runs beside it and ends with it.
    let search = SignSearch::default();
    tokio::select! {
        biased;
        exit_code = Box::pin(stop_and_report(&command, flags, &search)) => exit_code,
        never = Box::pin(search.run(command.server, command.mirror)), if !command.dry_run => {
            match never {}
        }
    }
}

async fn stop_and_report(
    command: &TopicCommand<'_>,
    flags: &StopFlags,
    search: &SignSearch,
) -> Result<u8, OperateError> {
    let limits = &flags.limits;
    let haste = if has_limit(limits) {
        Haste::Thorough
    } else {
        Haste::Urgent
    };
    let verdict = command.request_verdict(haste).await;
    eprint(&findings::warnings(&verdict.losses))?;

    if command.dry_run {
        let all_accepted = command.stop(flags, &verdict).await?.all_accepted;
        if all_accepted {
            command.check_forecast(limits, &verdict).await?;
        }
        return Ok(exit::of_success(all_accepted));
    }

    // A stop is one-way, so a limit must hold before it.
    if has_limit(limits) {
        command.check_forecast(limits, &verdict).await?;
    }
    let stopping = command.stop(flags, &verdict).await?;
    if flags.abandon_source {
        command.abandon_source(&stopping.topics).await?;
    }

    let mut exit_code = exit::DONE;
    if flags.wait {
        exit_code = Box::pin(command.wait(&stopping, flags, search)).await?;
    } else if !stopping.topics.is_empty() {
        stopping.warn_of_silent_source()?;
        eprint(NO_RESULT)?;
        eprint(&search.positions(&stopping.topics).text(&[]))?;
    }

    if verdict.losses.iter().any(|loss| !loss.topics.is_empty()) {
        let text = if flags.wait {
            findings::warnings(&command.request_verdict(Haste::Urgent).await.losses)
        } else {
            LEFT_BEHIND.to_owned()
        };
        eprint(&text)?;
    } else if flags.wait && !(flags.yes && stopping.was_source_silent) {
        // Commits can have passed a copy since the first verdict, unless the source was gone by then.
        let mut losses = command.request_verdict(Haste::Urgent).await.losses;
        losses.retain(|loss| loss.is(Code::CommitsAhead));
        eprint(&findings::warnings(&losses))?;
    }
    Ok(if stopping.all_accepted {
        exit_code
    } else {
        exit::FAILED
    })
}

const fn has_limit(limits: &LimitArgs) -> bool {
    limits.max_loss.is_some() || limits.max_lag.is_some()
}

/// Names the FAILED and paused topics, whose missing records the stop loses.
fn warn_of_halted_topics(
    mirror: Option<&DescribedMirror>,
    resolved: &Resolved,
) -> Result<(), OperateError> {
    let topics = mirror.iter().flat_map(|mirror| &mirror.topics);
    let stopped = topics.filter(|topic| resolved.topics.contains(&topic.topic_name));
    for line in stopped.flat_map(|topic| halted(topic, |_| Count::UNKNOWN)) {
        eprint(&(line + "\n"))?;
    }
    Ok(())
}

impl TopicCommand<'_> {
    async fn request_verdict(&self, haste: Haste) -> StopVerdict {
        Box::pin(findings::of_stop(
            self.server,
            self.mirror,
            &self.selection,
            haste,
        ))
        .await
    }

    /// Sends the stop. The server gets the patterns too: only it finds the newest topics of the
    /// source.
    async fn stop(
        &self,
        flags: &StopFlags,
        verdict: &StopVerdict,
    ) -> Result<Stopping, OperateError> {
        let (resolved, described) = self.resolve().await?;
        if self.raise_epochs && !self.dry_run {
            let text = Box::pin(epochs::warnings(self.server, self.mirror, &self.selection)).await;
            eprint(&text)?;
        }

        if !self.dry_run {
            if flags.yes {
                warn_of_halted_topics(described.as_ref(), &resolved)?;
            } else {
                self.ask_for_consent(&resolved, verdict).await?;
            }
        }

        let mut outcome = self.send(&resolved.topics).await?;
        outcome
            .topics
            .retain(|topic| !resolved.is_left_out(&topic.name));
        if outcome.is_empty() {
            self.print_nothing_to_do(&resolved)?;
            return Ok(Stopping {
                all_accepted: true,
                topics: resolved.left_out,
                ..Stopping::default()
            });
        }

        let all_accepted = self.print_outcome(&outcome)?;
        if self.raise_epochs
            && let Some(message) = epochs::unconfirmed(&outcome.topics)
        {
            eprint(&message)?;
            return Ok(Stopping::default());
        }

        outcome.topics.retain(|topic| topic.error_code.is_none());
        if !self.dry_run && !outcome.topics.is_empty() {
            eprint(&format!("{RESTART}\n{UNCOPIED_GROUPS}\n"))?;
        }

        let accepted: BTreeSet<_> = outcome.topics.into_iter().map(|topic| topic.name).collect();
        let copied_states =
            [PartitionState::Mirroring, PartitionState::Paused].map(PartitionState::number);
        let described_topics = described.iter().flat_map(|mirror| &mirror.topics);
        let ended_copies = described_topics
            .filter(|topic| copied_states.contains(&topic.desired_state))
            .filter_map(|topic| accepted.get(&topic.topic_name).cloned())
            .collect();
        let is_source_silent = described.is_some_and(|mirror| !mirror.source_reachable);

        Ok(Stopping {
            all_accepted,
            was_source_silent: is_source_silent && !accepted.is_empty(),
            topics: resolved.left_out.into_iter().chain(accepted).collect(),
            ended_copies,
        })
    }

    /// Asks unless all topics are stopped already. Such a stop is still sent, because a pair
    /// records it.
    async fn ask_for_consent(
        &self,
        resolved: &Resolved,
        verdict: &StopVerdict,
    ) -> Result<(), OperateError> {
        let (mut topics, loss) = self.expected_loss(&resolved.topics, verdict).await;
        if topics.is_empty() {
            let accepted = self.send_dry_run(&[]).await?.topics.into_iter();
            topics.extend(accepted.map(|topic| topic.name));
            topics.retain(|name| !resolved.is_left_out(name));
        }
        if topics.is_empty() {
            return Ok(());
        }

        confirm(&format!(
            "Stop is one-way: these topics become ordinary, writable topics. After a write there, \
             they differ from their source.\n(truemirror pause is reversible.)\n\n  mirror  {}\n  \
             topics  {}\n\n{loss}\n\nType yes to stop them: ",
            self.mirror,
            topics.join(", ")
        ))
    }

    async fn abandon_source(&self, topics: &[Arc<str>]) -> Result<(), OperateError> {
        let request = AbandonSourceRequest {
            mirror_name: self.mirror.into(),
            topics: topics.to_vec(),
            is_forwarded: false,
        };
        let what = format!("mirror {}", self.mirror);
        let server = Server::connect(self.server).await?;

        match server.call_if_known(&what, &request).await? {
            Some(_) => Ok(()),
            None => Err(OperateError::Refused {
                what,
                code: ErrorCode::UNSUPPORTED_VERSION,
                message: Some(
                    "the stop goes on, but the process does not know --abandon-source".into(),
                ),
            }),
        }
    }

    /// Waits until the topics are writable, prints the result, and returns the exit code.
    async fn wait(
        &self,
        stopping: &Stopping,
        flags: &StopFlags,
        search: &SignSearch,
    ) -> Result<u8, OperateError> {
        let topics = &stopping.topics;
        let is_writable = !topics.is_empty() && self.until_writable(topics, flags).await?;

        let mut results = Results::default();
        if is_writable {
            results = Results::request(self.server, self.mirror, topics).await;
            results.expect(&stopping.ended_copies);
            self.output.say(&results.summary(self.mirror))?;
            eprint(&results.warnings(self.mirror))?;
        }
        if results.source().is_none() {
            stopping.warn_of_silent_source()?;
        }

        let positions = search.positions(topics);
        if !topics.is_empty() {
            eprint(&positions.text(&results.copy_ends()))?;
        }
        if flags.json {
            let json = results.json(self.mirror, is_writable, positions);
            print(&(to_json(&json) + "\n"))?;
        }

        if !is_writable {
            return Ok(exit::FAILED);
        }
        match results.owed_above(flags.limits.max_loss) {
            Some(text) => {
                eprint(&format!("mirror {}: {text}\n", self.mirror))?;
                Ok(exit::INCOMPLETE)
            }
            None => Ok(exit::DONE),
        }
    }

    async fn until_writable(
        &self,
        topics: &[Arc<str>],
        flags: &StopFlags,
    ) -> Result<bool, OperateError> {
        let server = ServerArgs {
            timeout: flags.wait_limit.unwrap_or(self.server.timeout),
            ..self.server.clone()
        };
        let mut waiting = Box::pin(until_writable(&server, self.mirror, topics, self.output));
        tokio::select! {
            biased;
            is_writable = &mut waiting => return is_writable,
            () = sleep(SHORT_WAIT), if !flags.abandon_source => {}
        }

        eprint(&format!(
            "mirror {}: waiting. A source that has answered during this stop may be away for {}. \
             To go on at once without its last records, repeat this command with \
             --abandon-source.\n",
            self.mirror,
            humantime::format_duration(RECORDS)
        ))?;
        waiting.await
    }

    /// The `known` topics with the newest topics of the source, and a summary of their loss.
    async fn expected_loss(
        &self,
        known: &[Arc<str>],
        verdict: &StopVerdict,
    ) -> (Vec<Arc<str>>, String) {
        let mut topics = known.to_vec();
        let loss = match forecast::fetch(self.server, self.mirror, &self.selection).await {
            Ok(forecast) => {
                let losses = forecast.losses(&self.selection, verdict);
                topics.extend(losses.topics().cloned());
                losses.summary()
            }
            Err(error) => format!("The loss is unknown: {error}"),
        };

        topics.sort();
        topics.dedup();
        (topics, loss)
    }

    /// Prints what a failover would lose if the source died now. Fails if the loss exceeds
    /// `limits`.
    async fn check_forecast(
        &self,
        limits: &LimitArgs,
        verdict: &StopVerdict,
    ) -> Result<(), OperateError> {
        if self.raise_epochs && self.dry_run {
            let text = Box::pin(epochs::forecast(self.server, self.mirror, &self.selection)).await;
            print(&text)?;
        }

        let mut unknown = verdict.doubt.clone();
        match forecast::fetch(self.server, self.mirror, &self.selection).await {
            Ok(forecast) => {
                let losses = forecast.losses(&self.selection, verdict);
                self.output.say(&losses.text())?;
                losses.check_limits(limits)?;
            }
            Err(reason) => {
                // The exit code has the result if standard error is closed.
                eprint(&format!("no forecast of a failover: {reason}\n")).ok();
                unknown = Some("the loss is unknown".to_owned());
            }
        }

        // A loss that nobody has counted exceeds every limit.
        match unknown {
            Some(reason) if has_limit(limits) => Err(OperateError::AboveLimit(reason)),
            _ => Ok(()),
        }
    }
}
