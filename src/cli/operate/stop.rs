//! `truemirror stop`: names the loss, asks for confirmation and sends the call. Must not check if
//! the stop is allowed: the server does.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use truemirror_domain::failover::forecast::Count;
use truemirror_domain::reasons::Code;
use truemirror_readiness::Finding;
use truemirror_wire::mirror_rpc::DescribedMirror;

use super::arguments::StopFlags;
use super::change::{Change, TopicCommand};
use super::console::{confirm, eprint, print};
use super::forecast::{self, LimitArgs, halted};
use super::server::OperateError;
use super::target::Target;
use super::topics::Resolved;
use super::writable::until_writable;
use super::{epochs, findings};

pub(super) const RESTART: &str =
    "Restart each client: a client that keeps running can lose writes or skip records.";

const UNCOPIED_GROUPS: &str = "A group whose offsets are not copied skips to the end, unless it \
                               has auto.offset.reset=earliest.";

const DEAD_SOURCE: &str = "WARNING: the source does not answer. The copy can lack its newest \
                           records, and can have a transaction in only some of its partitions. \
                           Groups read some records again, and new groups have no offsets. Check \
                           the results of exactly-once applications.\n";

const LEFT_BEHIND: &str =
    "WARNING: truemirror status shows the records and topics that this stop leaves behind\n";

/// Stops topics, after a confirmation. A dry run also shows what a failover would lose if the
/// source died now. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn stop(target: &Target, flags: &StopFlags) -> Result<bool, OperateError> {
    let command = TopicCommand {
        raise_epochs: flags.raise_epochs,
        ..TopicCommand::new(Change::Stop, target, &flags.change)
    };
    if !command.dry_run && !flags.yes && !io::stdin().is_terminal() {
        return Err(OperateError::NoConsent);
    }

    let losses = command.request_losses().await;
    eprint(&findings::warnings(&losses))?;

    let all_accepted = command.stop(flags).await?;

    let may_leave_topics_behind = losses.iter().any(|loss| !loss.topics.is_empty());
    if !command.dry_run && may_leave_topics_behind {
        let text = if flags.wait {
            findings::warnings(&command.request_losses().await)
        } else {
            LEFT_BEHIND.to_owned()
        };
        eprint(&text)?;
    }

    if all_accepted && command.dry_run {
        command.check_forecast(&flags.limits).await?;

        // A topic without a decided direction stays behind, so it exceeds every limit.
        let undecided = losses.into_iter().rfind(|loss| loss.is(Code::Undecided));
        if has_limit(&flags.limits)
            && let Some(loss) = undecided
        {
            return Err(OperateError::AboveLimit(loss.text));
        }
    }
    Ok(all_accepted)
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
    async fn request_losses(&self) -> Vec<Finding> {
        Box::pin(findings::of_stop(self.server, self.mirror, &self.selection)).await
    }

    /// Stops topics; true if no topic was refused. The server gets the patterns too: only it finds
    /// the newest topics of the source.
    async fn stop(&self, flags: &StopFlags) -> Result<bool, OperateError> {
        let (resolved, described) = self.resolve().await?;
        if self.raise_epochs && !self.dry_run {
            let text = Box::pin(epochs::warnings(self.server, self.mirror, &self.selection)).await;
            eprint(&text)?;
        }

        if !self.dry_run {
            if flags.yes {
                warn_of_halted_topics(described.as_ref(), &resolved)?;
            } else {
                self.ask_for_consent(&resolved).await?;
            }
        }

        let mut outcome = self.send(&resolved.topics).await?;
        outcome
            .topics
            .retain(|topic| !resolved.is_left_out(&topic.name));
        if outcome.is_empty() {
            self.print_nothing_to_do(&resolved)?;
            return self.wait_if_asked(flags, resolved.left_out).await;
        }

        let all_accepted = self.print_outcome(&outcome)?;
        if self.raise_epochs
            && let Some(message) = epochs::unconfirmed(&outcome.topics)
        {
            eprint(&message)?;
            return Ok(false);
        }

        outcome.topics.retain(|topic| topic.error_code.is_none());
        if !self.dry_run && !outcome.topics.is_empty() {
            if described.is_some_and(|mirror| !mirror.source_reachable) {
                eprint(DEAD_SOURCE)?;
            }
            eprint(&format!("{RESTART}\n{UNCOPIED_GROUPS}\n"))?;
        }

        let mut stopped = resolved.left_out;
        stopped.extend(outcome.topics.into_iter().map(|topic| topic.name));
        Ok(self.wait_if_asked(flags, stopped).await? && all_accepted)
    }

    /// Asks unless all topics are stopped already. Such a stop is still sent, because a pair
    /// records it.
    async fn ask_for_consent(&self, resolved: &Resolved) -> Result<(), OperateError> {
        let (mut topics, loss) = self.expected_loss(&resolved.topics).await;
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

    /// With `--wait`: true if the topics become writable in time. The stops of earlier commands
    /// count too.
    async fn wait_if_asked(
        &self,
        flags: &StopFlags,
        topics: Vec<Arc<str>>,
    ) -> Result<bool, OperateError> {
        if !flags.wait || topics.is_empty() {
            return Ok(true);
        }
        Box::pin(until_writable(self.server, self.mirror, topics)).await
    }

    /// The `known` topics with the newest topics of the source, and a summary of their loss.
    async fn expected_loss(&self, known: &[Arc<str>]) -> (Vec<Arc<str>>, String) {
        let mut topics = known.to_vec();
        let loss = match forecast::fetch(self.server, self.mirror, &self.selection).await {
            Ok(forecast) => {
                let losses = forecast.losses(&self.selection);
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
    async fn check_forecast(&self, limits: &LimitArgs) -> Result<(), OperateError> {
        if self.raise_epochs {
            let text = Box::pin(epochs::forecast(self.server, self.mirror, &self.selection)).await;
            print(&text)?;
        }

        match forecast::fetch(self.server, self.mirror, &self.selection).await {
            Ok(forecast) => {
                let losses = forecast.losses(&self.selection);
                print(&losses.text())?;
                losses.check_limits(limits)
            }
            Err(reason) => {
                // The exit code has the result if standard error is closed.
                let line = format!("no forecast of a failover: {reason}\n");
                eprint(&line).ok();

                // Without a forecast, every limit counts as exceeded.
                if has_limit(limits) {
                    return Err(OperateError::AboveLimit("the loss is unknown".to_owned()));
                }
                Ok(())
            }
        }
    }
}
