//! The read-only first half of `truemirror failover`: requests the data loss, checks it against
//! `--max-loss` and `--max-lag`, and asks the operator for confirmation. `fail_over` then sends the
//! request that makes the topics writable.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_readiness::{FailoverVerdict, Finding, SourceContact, TopicLosses};
use truemirror_wire::mirror_rpc::DescribedMirror;

use super::forecast::{CountedPartitions, Forecast, ForecastScope, halted};
use super::question::FailoverPrompt;
use crate::operate::arguments::FailoverFlags;
use crate::operate::change::TopicCommand;
use crate::operate::connection::server::OperateError;
use crate::operate::output::consent::Consent;
use crate::operate::output::console::{eprint, print};
use crate::operate::stop::epochs;
use crate::operate::stop::writable::is_becoming_writable;
use crate::operate::topics::Resolved;

/// The timeout for a forecast that is only informative, as with `--yes` and no limits. It is short
/// because clients are waiting.
const QUICK_FORECAST_TIMEOUT: Duration = Duration::from_secs(1);

/// The topics of a failover that has been approved.
pub(crate) struct Approved {
    pub(crate) resolved: Resolved,
    pub(crate) described: Option<DescribedMirror>,
    /// The destination is already active for all of them. The request is still sent, because a pair
    /// stores every failover command in its state.
    pub(crate) is_needless: bool,
    /// The source was reachable, so the operator has approved a failover that catches up first.
    pub(crate) awaits_source: bool,
}

pub(crate) struct Preview<'p> {
    command: &'p TopicCommand<'p>,
    flags: &'p FailoverFlags,
    verdict: &'p FailoverVerdict,
    /// The loss forecast, or why there is none.
    forecast: Result<Forecast, String>,
}

impl<'p> Preview<'p> {
    pub(crate) async fn request(
        command: &'p TopicCommand<'p>,
        flags: &'p FailoverFlags,
        verdict: &'p FailoverVerdict,
    ) -> Self {
        let fetch = async |extent| {
            let fetching = Forecast::request(command, verdict, extent);
            Box::pin(fetching).await.map_err(|error| error.first_line())
        };

        let is_hurried = flags.yes && !command.dry_run && !flags.limits.has_limit();
        let forecast = if is_hurried {
            let extent = match verdict.contact {
                SourceContact::Reachable => ForecastScope::Records,
                _ => ForecastScope::States,
            };
            let fetched = timeout(QUICK_FORECAST_TIMEOUT, fetch(extent)).await;
            fetched.unwrap_or_else(|_| Err("--yes does not wait for it".to_owned()))
        } else {
            fetch(ForecastScope::Records).await
        };
        Self {
            command,
            flags,
            verdict,
            forecast,
        }
    }

    /// Prints the forecast and the confirmation summary for the `accepted` topics of a dry run.
    pub(crate) async fn show_dry_run(
        &self,
        accepted: &[Arc<str>],
        resolved: &Resolved,
        described: Option<&DescribedMirror>,
    ) -> Result<(), OperateError> {
        let TopicCommand {
            server,
            mirror,
            selection,
            clusters,
            ..
        } = self.command;
        if clusters.raises_epochs(self.flags.raise_epochs) {
            print(&Box::pin(epochs::forecast(server, mirror, selection)).await)?;
        }
        self.show_forecast()?;

        let topics = self.awaited_topics(accepted, described);
        if topics.is_empty() {
            print(&clusters.nothing_to_do(accepted.len() + resolved.left_out.len()))?;
        } else {
            print(&format!("\n{}", self.question(&topics, None)))?;
        }
        self.check_limits()
    }

    /// Returns the topics that this command moves to the destination. If there are none, returns
    /// those that an earlier command has not made writable yet.
    fn awaited_topics(
        &self,
        accepted: &[Arc<str>],
        described: Option<&DescribedMirror>,
    ) -> Vec<Arc<str>> {
        let mut topics = self.moving_topics(accepted);
        if topics.is_empty() {
            let described_topics = described.iter().flat_map(|mirror| &mirror.topics);
            let unfinished = described_topics.filter(|topic| is_becoming_writable(topic));
            topics.extend(unfinished.map(|topic| Arc::clone(&topic.topic_name)));
            topics.retain(|name| self.command.selection.contains(name));
        }
        topics
    }

    /// Fails if the loss exceeds a limit, or if the operator does not confirm.
    pub(crate) async fn approve(&self, consent: Consent) -> Result<Approved, OperateError> {
        let command = self.command;
        if self.flags.limits.has_limit() {
            self.show_forecast()?;
            if let Err(above_limit) = self.check_limits() {
                command.output.say(&self.warnings(None).concat())?;
                return Err(above_limit);
            }
        }

        let (resolved, described) = command.resolve().await?;
        if self.flags.raise_epochs == Some(true) {
            eprint(
                &Box::pin(epochs::warnings(
                    command.server,
                    command.mirror,
                    &command.selection,
                ))
                .await,
            )?;
        }

        let mut topics = self.awaited_topics(&resolved.topics, described.as_ref());
        if topics.is_empty() && consent != Consent::Waived && !self.verdict.is_settled {
            // The source may have topics that are not in the mirror's state yet. Only the server
            // can find those, so ask it with a dry run.
            let names = command.names_to_fail_over(&resolved, described.as_ref());
            let outcome = command.send_dry_run(&names).await?;
            outcome.accepted_count(command.mirror)?;
            let mut found: Vec<_> = outcome.topics.into_iter().map(|topic| topic.name).collect();
            if found.is_empty() && resolved.left_out.is_empty() {
                consent.ensure_possible()?;
            }
            found.retain(|name| !resolved.is_left_out(name));
            topics = self.moving_topics(&found);
        }

        // A failover that names a topic which is no longer mirrored undoes its deletion.
        let is_undo = !self.losses().unmirrored.is_empty();
        let is_exempt = topics.is_empty() || is_undo || self.flags.abandon_source;
        if !is_exempt && self.contact() == SourceContact::Reachable {
            command
                .refuse_if_switchable(&self.flags.change.topics)
                .await?;
        }

        let names = command.clusters.names();
        let act = format!("fail over to {}", names.destination);
        if !topics.is_empty() {
            eprint(&self.question(&topics, described.as_ref()))?;
            consent.obtain(&act).await?;
        } else if command.clusters.is_other_site_unreachable() {
            eprint(&format!(
                "This command records a new failover, so that {} keeps its records when {} comes \
                 back.\n",
                names.destination, names.source
            ))?;
            consent.obtain(&act).await?;
        }
        Ok(Approved {
            resolved,
            described,
            is_needless: topics.is_empty(),
            awaits_source: self.awaits_source(),
        })
    }

    /// Another cluster at the source's address has no records to wait for.
    fn awaits_source(&self) -> bool {
        let mut findings = self.verdict.losses.iter();
        let is_replaced = findings.any(|finding| finding.is(Code::OtherSourceCluster));
        self.contact() == SourceContact::Reachable && !is_replaced
    }

    fn losses(&self) -> &TopicLosses {
        let counted = self.forecast.as_ref().map(|forecast| &forecast.losses);
        counted.unwrap_or(&self.verdict.topic_losses)
    }

    /// Whether the source is reachable. The forecast takes precedence, because it waits longer for
    /// a slow source than the readiness check does.
    fn contact(&self) -> SourceContact {
        if self
            .forecast
            .as_ref()
            .is_ok_and(|forecast| forecast.is_listed)
        {
            SourceContact::Reachable
        } else {
            self.verdict.contact
        }
    }

    /// The topics for which the destination is not active yet, sorted: those of `requested`, and
    /// the newest topics of the source.
    fn moving_topics(&self, requested: &[Arc<str>]) -> Vec<Arc<str>> {
        let mut topics: BTreeSet<_> = requested.iter().cloned().collect();
        if self.verdict.is_settled {
            topics.retain(|topic| self.verdict.unmirrored.contains(&**topic));
        }
        for stopped in self.forecast.iter().flat_map(Forecast::stopped_topics) {
            topics.remove(stopped);
        }
        topics.extend(
            self.forecast
                .iter()
                .flat_map(Forecast::moving_topics)
                .cloned(),
        );

        // Right after a switch in the opposite direction, this mirror's state still shows the
        // topics as no longer mirrored, although they are active on its source again. So take the
        // topics from the verdict.
        if topics.is_empty() && self.command.clusters.is_pair() {
            topics.extend(self.verdict.topics.iter().map(|name| name.as_str().into()));
        }
        topics.into_iter().collect()
    }

    /// Warnings about records that the failover loses even if the source is reachable.
    fn warnings(&self, described: Option<&DescribedMirror>) -> Vec<String> {
        let source = self.command.clusters.names().source;
        let lines = if let Ok(forecast) = &self.forecast {
            forecast.left_out(source)
        } else {
            let mut topics: Vec<_> = described.iter().flat_map(|mirror| &mirror.topics).collect();
            topics.retain(|topic| self.command.selection.contains(&topic.topic_name));
            halted(&topics, &CountedPartitions::new(), source)
        };
        lines
            .iter()
            .map(|line| format!("WARNING: {line}\n"))
            .collect()
    }

    fn question(&self, topics: &[Arc<str>], described: Option<&DescribedMirror>) -> String {
        // If the source has not responded, an empty forecast proves nothing.
        let mut loss = self.losses().total();
        if loss == Loss::NONE && self.contact() != SourceContact::Reachable {
            loss = Loss::unknown(Unknown::Unreported);
        }

        let warnings = self.warnings(described);
        let question = FailoverPrompt {
            clusters: self.command.clusters,
            selected: &self.flags.change.topics,
            topics,
            contact: self.contact(),
            abandons_source: self.flags.abandon_source,
            is_switch_refused: self.verdict.losses.iter().any(Finding::stalls_switch),
            has_unmirrored_topics: !self.losses().unmirrored.is_empty(),
            loss,
            warnings: self.verdict.losses.len() + warnings.len(),
        };
        warnings.concat() + &question.text()
    }

    fn show_forecast(&self) -> Result<(), OperateError> {
        match &self.forecast {
            Ok(forecast) => {
                let text = forecast.text(self.command.clusters.names(), self.contact());
                self.command.output.say(&text)
            }
            Err(reason) => {
                // If standard error is closed, the exit code still reports the result.
                eprint(&format!(
                    "cannot estimate the potential data loss: {reason}\n"
                ))
                .ok();
                Ok(())
            }
        }
    }

    /// Fails if the loss exceeds `--max-loss` or `--max-lag`. An unknown loss exceeds every limit.
    pub(crate) fn check_limits(&self) -> Result<(), OperateError> {
        let limits = &self.flags.limits;
        if !limits.has_limit() {
            return Ok(());
        }

        let Ok(forecast) = &self.forecast else {
            return Err(OperateError::AboveLimit("the loss is unknown".to_owned()));
        };
        let mut exceeded = forecast.exceeded_limits(limits);
        if exceeded.is_empty() {
            return Ok(());
        }

        exceeded.extend(self.verdict.uncertainty.clone());
        Err(OperateError::AboveLimit(exceeded.join("; ")))
    }
}
