//! `truemirror stop`: names the loss, asks for confirmation and sends the call. Must not check if
//! the stop is allowed: the server does.

use std::sync::Arc;

use truemirror_domain::failover::forecast::Count;
use truemirror_host as host;

use super::change::{TopicCommand, confirm, write};
use super::epochs;
use super::forecast::{self, LimitArgs, halted};
use super::server::OperateError;
use super::topics::Resolved;
use super::writable::until_writable;

pub(super) const RESTART: &str =
    "Restart each client: a client that keeps running can lose writes or skip records.";

const UNCOPIED_GROUPS: &str = "A group whose offsets are not copied skips to the end, unless it \
                               has auto.offset.reset=earliest.";

const DEAD_SOURCE: &str = "WARNING: the source does not answer. The copy can lack its newest \
                           records, and can have a transaction in only some of its partitions. \
                           Groups read some records again, and new groups have no offsets. Check \
                           the results of exactly-once applications.\n";

impl TopicCommand<'_> {
    /// Stops topics; true if no topic was refused. The server gets the patterns too: only it finds
    /// the newest topics of the source.
    pub(super) async fn stop(&self, consent: bool, wait: bool) -> Result<bool, OperateError> {
        let needs_consent = !self.dry_run && !consent;

        let (resolved, described) = self.resolve().await?;
        if self.raise_epochs && !self.dry_run {
            let text = Box::pin(epochs::warnings(self.server, self.mirror, &self.selection)).await;
            write(host::stderr(), &text)?;
        }
        if needs_consent {
            self.ask_for_consent(&resolved).await?;
        } else if !self.dry_run {
            let topics = described.iter().flat_map(|mirror| &mirror.topics);
            let stopped = topics.filter(|topic| resolved.topics.contains(&topic.topic_name));
            for line in stopped.flat_map(|topic| halted(topic, |_| Count::UNKNOWN)) {
                write(host::stderr(), &(line + "\n"))?;
            }
        }
        let mut outcome = self.send(&resolved.topics, self.dry_run).await?;
        let topics = &mut outcome.topics;
        topics.retain(|topic| resolved.left_out.binary_search(&topic.name).is_err());
        if outcome.is_empty() {
            self.nothing_to_do(&resolved)?;
            return self.wait_for(wait, resolved.left_out).await;
        }
        let all_accepted = self.print(&outcome)?;
        if let Some(message) = epochs::unconfirmed(&outcome.topics).filter(|_| self.raise_epochs) {
            return write(host::stderr(), &message).map(|()| false);
        }
        if !self.dry_run
            && outcome
                .topics
                .iter()
                .any(|topic| topic.error_code.is_none())
        {
            if described.iter().any(|mirror| !mirror.source_reachable) {
                write(host::stderr(), DEAD_SOURCE)?;
            }
            write(host::stderr(), &format!("{RESTART}\n{UNCOPIED_GROUPS}\n"))?;
        }
        let mut stopped = resolved.left_out;
        for topic in outcome.topics {
            stopped.extend(topic.error_code.is_none().then_some(topic.name));
        }
        Ok(self.wait_for(wait, stopped).await? && all_accepted)
    }

    /// Asks unless all topics are stopped already. Such a stop is still sent, because a pair
    /// records it.
    async fn ask_for_consent(&self, resolved: &Resolved) -> Result<(), OperateError> {
        let (mut topics, loss) = self.expected_loss(&resolved.topics).await;
        if topics.is_empty() {
            let accepted = self.send(&[], true).await?.topics.into_iter();
            topics.extend(accepted.map(|topic| topic.name));
            topics.retain(|name| resolved.left_out.binary_search(name).is_err());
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

    /// With `wait`: true if the topics become writable in time. The stops of earlier commands count
    /// too.
    async fn wait_for(&self, wait: bool, topics: Vec<Arc<str>>) -> Result<bool, OperateError> {
        if !wait || topics.is_empty() {
            return Ok(true);
        }
        Box::pin(until_writable(self.server, self.mirror, topics)).await
    }

    /// The `known` topics with the newest topics of the source, and a summary of their loss.
    async fn expected_loss(&self, known: &[Arc<str>]) -> (Vec<Arc<str>>, String) {
        let mut topics = known.to_vec();
        let forecast = forecast::fetch(self.server, self.mirror, &self.selection).await;
        let loss = match forecast.as_ref().map(|found| found.losses(&self.selection)) {
            Ok(losses) => {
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
    pub(super) async fn check_forecast(&self, limits: &LimitArgs) -> Result<(), OperateError> {
        if self.raise_epochs {
            let text = Box::pin(epochs::forecast(self.server, self.mirror, &self.selection)).await;
            write(host::stdout(), &text)?;
        }
        match forecast::fetch(self.server, self.mirror, &self.selection).await {
            Ok(forecast) => {
                let losses = forecast.losses(&self.selection);
                write(host::stdout(), &losses.text())?;
                losses.check_limits(limits)
            }
            Err(reason) => {
                // The exit code has the result if standard error is closed.
                let line = format!("no forecast of a failover: {reason}\n");
                write(host::stderr(), &line).ok();
                // Without a forecast, every limit counts as exceeded.
                match (limits.max_loss, limits.max_lag) {
                    (None, None) => Ok(()),
                    _ => Err(OperateError::AboveLimit("the loss is unknown".to_owned())),
                }
            }
        }
    }
}
