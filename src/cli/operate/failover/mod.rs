//! `truemirror failover`, also called `stop`: stops mirroring topics so that they become writable
//! on the destination. It shows a preview of the loss, asks for confirmation, sends the request,
//! and waits for the result. The running truemirror process, the server, decides whether
//! the stop is allowed, and provides the verdict, which lists what the failover may lose.

mod forecast;
mod outside_positions;
mod preview;
mod question;
mod refusal;
mod result;

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_readiness::FailoverVerdict;
use truemirror_terminal::output::{abridged, counted, to_json};
use truemirror_wire::mirror_rpc::{AbandonSourceRequest, TopicRemark, Validation};

use self::outside_positions::SignSearch;
use self::preview::{Approved, Preview};
use self::result::{Results, dead_source_warning};
use super::arguments::FailoverFlags;
use super::cancel::Cancelled;
use super::change::{Change, ChangeResponse, TopicCommand};
use super::connection::findings;
use super::connection::findings::VerdictUrgency;
use super::connection::server::OperateError;
use super::output::consent::Consent;
use super::output::console::{Output, eprint, print};
use super::routing::target::Target;
use super::stop::writable::WritableWait;
use super::stop::{epochs, shared_address};
use super::topics::Resolved;
use crate::exit;

/// The linked page covers the risks that truemirror cannot detect.
const CHECKLIST: &str = "To avoid skipping records, follow the steps in \
                         docs/runbook/source-down.md#5-check-the-applications\n";

const LEFT_BEHIND: &str =
    "WARNING: the failover leaves records or topics behind. To see them, run: truemirror status\n";

/// The response of the server to a failover.
#[derive(Default)]
struct Accepted {
    all_accepted: bool,
    /// The topics that are stopping or stopped, including those stopped by earlier commands.
    topics: Vec<Arc<str>>,
    /// The topics that were still mirroring or paused until this command.
    ended_copies: Vec<Arc<str>>,
    /// Whether the source was unreachable before the stop.
    was_source_unreachable: bool,
    /// Whether the destination was already active for all topics before this command.
    is_needless: bool,
}

impl Accepted {
    /// Warns if the source was unreachable. Only used when the server has stored no result of the
    /// failover, because printing such a result includes the same warning.
    fn warn_if_source_unreachable(&self, names: BySide<&str>) -> Result<(), OperateError> {
        if self.was_source_unreachable {
            eprint(&dead_source_warning(names))?;
        }
        Ok(())
    }
}

/// The outcome of a command that has waited for the topics to become writable.
#[derive(Default)]
struct End {
    exit_code: u8,
    /// The operator's next step, printed after all warnings.
    last_lines: String,
}

/// Fails topics over, after a confirmation, and returns the exit code.
///
/// # Errors
/// See [`OperateError`].
pub async fn fail_over(target: &Target, flags: &FailoverFlags) -> Result<u8, OperateError> {
    let command = TopicCommand {
        raise_epochs: flags.raise_epochs,
        epochs_timeout: flags.wait_limit.unwrap_or(target.server.timeout),
        output: Output::from_json_flag(flags.json),
        ..TopicCommand::new(Change::Failover, target, &flags.change)
    };

    // Some applications store their position outside Kafka, as in a Flink checkpoint, and need a
    // warning. Clients are waiting, so the search for them runs concurrently and is dropped when
    // the failover ends.
    let search = SignSearch::default();
    tokio::select! {
        biased;
        exit_code = Box::pin(fail_over_and_report(&command, flags, &search)) => exit_code,
        never = Box::pin(search.run(command.server, command.mirror)), if !command.dry_run => {
            match never {}
        }
    }
}

/// Prints the JSON of a command that has only cancelled the opposite switch, and so lost nothing.
pub(crate) fn print_cancelled(cancelled: &Cancelled) -> Result<(), OperateError> {
    let results = Results::default();
    let positions = SignSearch::default().positions(&[]);
    print(&(to_json(&results.json(&cancelled.mirror, true, positions)) + "\n"))
}

async fn fail_over_and_report(
    command: &TopicCommand<'_>,
    flags: &FailoverFlags,
    search: &SignSearch,
) -> Result<u8, OperateError> {
    let urgency = if flags.limits.has_limit() {
        VerdictUrgency::Thorough
    } else {
        VerdictUrgency::Urgent
    };
    let verdict = command.request_verdict(urgency).await;
    eprint(&findings::warnings(&verdict.losses))?;
    eprint(&findings::labelled("NOTE: ", &verdict.notes))?;

    if command.dry_run {
        return Box::pin(command.run_dry_run(flags, &verdict)).await;
    }

    let consent = Consent::unless(flags.yes);
    let preview = Preview::request(command, flags, &verdict).await;
    let approved = Box::pin(preview.approve(consent)).await;
    let approved = approved.map_err(|error| consent.refusal(error))?;

    // The loss can have grown while the prompt was waiting.
    if consent == Consent::AtTerminal && flags.limits.has_limit() {
        let current = command.request_verdict(urgency).await;
        Preview::request(command, flags, &current)
            .await
            .check_limits()?;
    }

    let stopping = command.fail_over(approved, &verdict).await?;
    if flags.abandon_source {
        command.abandon_source(&stopping.topics).await?;
    }

    let names = command.clusters.names();
    let mut end = End::default();
    if flags.waits() {
        end = Box::pin(command.wait(&stopping, flags, search)).await?;
    } else if !stopping.topics.is_empty() {
        stopping.warn_if_source_unreachable(names)?;
        eprint(&search.positions(&stopping.topics).text(&[]))?;
        eprint(&command.no_wait_text(flags))?;
    }

    if verdict.losses.iter().any(|loss| !loss.topics.is_empty()) {
        let text = if flags.waits() {
            findings::warnings(&command.request_verdict(VerdictUrgency::Urgent).await.losses)
        } else {
            LEFT_BEHIND.to_owned()
        };
        eprint(&text)?;
    } else if flags.waits() && !(flags.yes && stopping.was_source_unreachable) {
        // Consumer offsets may have moved past the mirrored records since the first verdict, unless
        // the source was already down then.
        let mut losses = command.request_verdict(VerdictUrgency::Urgent).await.losses;
        losses.retain(|loss| loss.is(Code::CommitsAhead));
        eprint(&findings::warnings(&losses))?;
    }

    command.output.say(&end.last_lines)?;
    Ok(if stopping.all_accepted {
        end.exit_code
    } else {
        exit::FAILED
    })
}

impl TopicCommand<'_> {
    async fn request_verdict(&self, urgency: VerdictUrgency) -> FailoverVerdict {
        Box::pin(findings::request_failover_verdict(
            self.server,
            self.mirror,
            &self.selection,
            urgency,
        ))
        .await
    }

    /// The dry run. Returns the exit code.
    async fn run_dry_run(
        &self,
        flags: &FailoverFlags,
        verdict: &FailoverVerdict,
    ) -> Result<u8, OperateError> {
        let (resolved, described) = self.resolve().await?;
        let names = self.names_to_fail_over(&resolved, described.as_ref());
        let response = self.send(&names).await?;
        let outcome = self.outcome_of(response, &resolved)?;
        if !self.print_failover(&outcome)? || !self.confirms_epochs(&outcome)? {
            return Ok(exit::FAILED);
        }

        let accepted: Vec<_> = outcome.topics.into_iter().map(|topic| topic.name).collect();
        let preview = Preview::request(self, flags, verdict).await;
        preview
            .show_dry_run(&accepted, &resolved, described.as_ref())
            .await?;
        Ok(exit::DONE)
    }

    async fn fail_over(
        &self,
        approved: Approved,
        verdict: &FailoverVerdict,
    ) -> Result<Accepted, OperateError> {
        let Approved {
            resolved,
            described,
            is_needless,
            awaits_source,
        } = approved;
        let names = self.names_to_fail_over(&resolved, described.as_ref());
        let validation = Validation::of_command(awaits_source);
        let response = self.send_request(&names, self.dry_run, validation).await?;
        let mut outcome = self.outcome_of(response, &resolved)?;

        // The preview may have found nothing to do while the server found a topic that the preview
        // did not see. In that case the command was needed after all.
        let is_known = |name| verdict.is_settled || self.selection.name_set.contains(name);
        let is_needless = is_needless
            && outcome.accepted_count(self.mirror)? == outcome.topics.len()
            && outcome.topics.iter().all(|topic| is_known(&topic.name));
        let all_accepted = if is_needless {
            let count = outcome.topics.len() + resolved.left_out.len();
            self.output.say(&self.clusters.nothing_to_do(count))?;
            if self.clusters.is_other_site_unreachable() {
                self.output.say("The failover has been recorded.\n")?;
            }
            true
        } else {
            self.print_failover(&outcome)?
        };
        if !self.confirms_epochs(&outcome)? {
            return Ok(Accepted::default());
        }

        outcome.topics.retain(|topic| topic.error_code.is_none());
        let accepted: BTreeSet<_> = outcome.topics.into_iter().map(|topic| topic.name).collect();
        let copied_states =
            [PartitionState::Mirroring, PartitionState::Paused].map(PartitionState::number);
        let described_topics = described.iter().flat_map(|mirror| &mirror.topics);
        let ended_copies = described_topics
            .filter(|topic| copied_states.contains(&topic.desired_state))
            .filter_map(|topic| accepted.get(&topic.topic_name).cloned())
            .collect();
        let is_source_unreachable = described.is_some_and(|mirror| !mirror.source_reachable);

        Ok(Accepted {
            all_accepted,
            is_needless,
            was_source_unreachable: is_source_unreachable && !accepted.is_empty(),
            topics: resolved.left_out.into_iter().chain(accepted).collect(),
            ended_copies,
        })
    }

    /// Removes the topics that were already stopped from a response. It has them because the
    /// request carries the patterns too, so that the server finds the source's newest topics. Fails
    /// if no topic matches.
    fn outcome_of(
        &self,
        mut outcome: ChangeResponse,
        resolved: &Resolved,
    ) -> Result<ChangeResponse, OperateError> {
        outcome
            .topics
            .retain(|topic| !resolved.is_left_out(&topic.name));
        if outcome.is_empty() && resolved.left_out.is_empty() {
            return Err(OperateError::no_topic(self.mirror, &self.selection));
        }
        Ok(outcome)
    }

    /// Prints the outcome, and returns true if no topic was rejected. For a pair, the output says
    /// "failing over" instead of "stopping".
    fn print_failover(&self, outcome: &ChangeResponse) -> Result<bool, OperateError> {
        if outcome.is_empty() {
            return Ok(true);
        }
        self.warn_of_waiting_consumers(outcome)?;
        if !self.clusters.is_pair() {
            return self.print_outcome(outcome);
        }

        let accepted = outcome.accepted_count(self.mirror)?;
        let refused = outcome
            .topics
            .iter()
            .filter(|topic| !topic.error_code.is_none());
        let mut text: String = refused.map(|topic| self.topic_line(topic)).collect();

        let destination = self.clusters.names().destination;
        if self.dry_run {
            text.push_str(&format!(
                "Dry run of a failover to {destination}: nothing was changed.\n"
            ));
        } else if accepted > 0 {
            text.push_str(&format!(
                "\nFailing over {} to {destination}\n",
                counted(accepted, "topic")
            ));
        }
        self.output.say(&text)?;
        Ok(accepted == outcome.topics.len())
    }

    fn warn_of_waiting_consumers(&self, outcome: &ChangeResponse) -> Result<(), OperateError> {
        const NAMED_TOPICS: usize = 5;

        let results = outcome.topics.iter();
        let awaited = results.filter(|topic| topic.remark() == Some(TopicRemark::ConsumersMayWait));
        let topics: Vec<_> = awaited.map(|topic| Arc::clone(&topic.name)).collect();
        if topics.is_empty() {
            return Ok(());
        }

        let source = self.clusters.names().source;
        eprint(&format!(
            "WARNING: consumers on {source} may be waiting for deleted topics: {}. Stop them, or \
             they lose their offsets when the topics are mirrored back.\n",
            abridged(&topics, NAMED_TOPICS)
        ))
    }

    /// False, with a message, if `--raise-epochs` has no effect on a topic.
    fn confirms_epochs(&self, outcome: &ChangeResponse) -> Result<bool, OperateError> {
        if self.raise_epochs == Some(true)
            && let Some(message) = epochs::unconfirmed(&outcome.topics)
        {
            eprint(&message)?;
            return Ok(false);
        }
        Ok(true)
    }

    async fn abandon_source(&self, topics: &[Arc<str>]) -> Result<(), OperateError> {
        // Even with the longest names, a request stays far below `limits.request_max_bytes`.
        const TOPICS_AT_ONCE: usize = 400;

        let what = format!("mirror {}", self.mirror);
        for topics in topics.chunks(TOPICS_AT_ONCE) {
            let request = AbandonSourceRequest {
                mirror_name: self.mirror.into(),
                topics: topics.to_vec(),
                is_forwarded: false,
            };
            self.server.call(&what, &request).await?;
        }
        Ok(())
    }

    /// The command line that waits for this failover to complete.
    fn repeat_command(&self, flags: &FailoverFlags) -> String {
        let command = self.clusters.command("failover", &flags.change.topics);
        format!("{command} --yes")
    }

    /// The final message of a command that does not wait.
    fn no_wait_text(&self, flags: &FailoverFlags) -> String {
        let BySide {
            source,
            destination,
        } = self.clusters.names();
        format!(
            "{CHECKLIST}{}\n\
             {}Do not start clients on {destination} until the topics are writable.\n\
             To wait for that and see which records were left on {source}, run: {}\n",
            self.clusters.restart_advice(),
            self.clusters.address(),
            self.repeat_command(flags)
        )
    }

    /// Waits until the topics are writable, and prints the result.
    async fn wait(
        &self,
        stopping: &Accepted,
        flags: &FailoverFlags,
        search: &SignSearch,
    ) -> Result<End, OperateError> {
        let clusters = self.clusters;
        let names = clusters.names();
        let topics = &stopping.topics;
        let is_writable = !topics.is_empty() && self.until_restored(stopping, flags).await?;

        let mut results = Results::default();
        if is_writable {
            results = Results::request(self.server, self.mirror, topics).await;
            results.expect(&stopping.ended_copies);
            if clusters.is_other_site_unreachable() {
                results.mark_earlier_results_outdated(&stopping.ended_copies);
            }
            self.output.say(&results.summary(clusters))?;
            eprint(&results.warnings(names))?;
        }
        if results.source().is_none() {
            stopping.warn_if_source_unreachable(names)?;
        }

        // If the failover has a stored result, a repeated command prints the advice again, because
        // the first command may have been killed before it could.
        let has_failed_over = !stopping.is_needless || results.source().is_some();
        let positions = search.positions(topics);
        if has_failed_over && is_writable {
            eprint(&(positions.text(&results.copy_ends()) + CHECKLIST))?;
        }
        if flags.json {
            let json = results.json(self.mirror, is_writable, positions);
            print(&(to_json(&json) + "\n"))?;
        }

        let moved = topics.iter().cloned().collect();
        let clients_text =
            || shared_address::clients_text(self.server, self.mirror, clusters, &moved);
        let (exit_code, last_lines) = if !is_writable {
            (exit::FAILED, String::new())
        } else if let Some(text) = results.missing_records_above(flags.limits.max_loss, names) {
            let advice = clusters.restart_advice();
            eprint(&format!("{}{text} {advice}\n", clusters.prefix()))?;
            if clusters.has_shared_address() {
                (exit::INCOMPLETE, clients_text().await)
            } else {
                (exit::INCOMPLETE, clusters.address())
            }
        } else if has_failed_over {
            (exit::DONE, format!("\n{}", clients_text().await))
        } else {
            (exit::DONE, clusters.address())
        };
        Ok(End {
            exit_code,
            last_lines,
        })
    }

    async fn until_restored(
        &self,
        stopping: &Accepted,
        flags: &FailoverFlags,
    ) -> Result<bool, OperateError> {
        let topics = &stopping.topics;
        let mut announcement = String::new();
        if !stopping.is_needless {
            announcement = format!(
                "{}{} is active: {} writable.\n",
                self.clusters.prefix(),
                self.clusters.names().destination,
                counted(topics.len(), "topic")
            );
        }

        let timeout = flags.wait_limit.unwrap_or(self.server.timeout);
        let wait = WritableWait {
            server: &self.server.with_timeout(timeout),
            mirror: self.mirror,
            clusters: self.clusters,
            topics: topics.iter().cloned().collect(),
            repeat_command: self.repeat_command(flags),
            may_abandon_source: !flags.abandon_source,
            announcement,
            output: self.output,
        };
        Box::pin(wait.run()).await
    }
}
