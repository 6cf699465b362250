//! `truemirror switch`: shows the mirror's verdict, has the switch prepared while the clients run,
//! asks for confirmation and starts the switch. The daemon performs all the steps; `follow` prints
//! their progress.

mod follow;
mod split;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};
use truemirror_domain::failover::switch::PREPARATION_LIFETIME;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::switch::{EpochRaising, Fencing};
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep, SwitchValue};
use truemirror_host::random::random;
use truemirror_readiness::{Finding, SwitchVerdict};
use truemirror_terminal::output::{abridged, counted};
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{BeginSwitchRequest, BeginSwitchResponse};
use truemirror_wire::switch_record::{SwitchOptionsFields, SwitchResult};

use self::follow::{aborted_text, done_text, follow, phase_times, unknown_outcome_text};
use super::arguments::SwitchFlags;
use super::cancel::Cancelled;
use super::connection::findings::{self, CLUSTER_TIMEOUT};
use super::connection::server::{OperateError, ServerArgs};
use super::inspect::applications;
use super::output::clusters::Clusters;
use super::output::consent::Consent;
use super::output::console::{Output, eprint};
use super::output::summary::{CommandSummary, Outcome};
use super::routing::target::Target;
use super::stop::epochs;
use super::stop::shared_address::clients_text;
use super::stop::writable::WritableWait;

/// The timeout for the request that starts or checks a switch. `--timeout` limits the switch
/// itself.
const CALL_TIMEOUT: Duration = Duration::from_secs(35);

/// The pause before requesting the verdict again, while the process still sees a completed switch
/// as running.
const VERDICT_PAUSE: Duration = Duration::from_millis(250);

/// The maximum number of topics listed in a line.
const NAMED_TOPICS: usize = 20;

/// The fields of `switch --json` that `finish` does not have.
#[derive(Debug, Default, Serialize)]
pub struct SwitchDetails {
    writable: bool,
    topics: Vec<String>,
    already_switched: Vec<String>,
    not_switched: Vec<String>,
    /// `None` unless the process has looked for clients.
    active_clients: Option<Vec<String>>,
    warnings: Vec<String>,
}

impl CommandSummary<SwitchDetails> {
    /// Notes that the command has only cancelled the opposite switch.
    pub(crate) fn note(&mut self, cancelled: &Cancelled, dry_run: bool) -> Outcome {
        self.mirror = Some(cancelled.mirror.clone());
        self.details.topics = strings(&cancelled.topics);
        self.details.writable = !dry_run;
        if dry_run {
            Outcome::Ready
        } else {
            Outcome::Done
        }
    }
}

fn strings(texts: &[Arc<str>]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// Switches topics to the destination. It succeeds if they are writable there, or if a dry run
/// finds no blocker.
///
/// # Errors
/// See [`OperateError`].
pub async fn switch(
    target: &Target,
    flags: &SwitchFlags,
    summary: &mut CommandSummary<SwitchDetails>,
) -> Result<Outcome, OperateError> {
    summary.mirror = Some(target.mirror.clone());
    let mut command = SwitchCommand {
        server: &target.server,
        mirror: &target.mirror,
        clusters: &target.clusters,
        flags,
        selection: flags.topics.selection(),
        consent: Consent::unless(flags.dry_run || flags.yes),
        output: Output::from_json_flag(flags.json),
        summary,
    };

    let mut ended_at = None;
    loop {
        let verdict =
            findings::request_switch_verdict(command.server, command.mirror, &command.selection);
        let verdict = Box::pin(verdict).await;
        let mut verdict = verdict.map_err(|error| command.consent.refusal(error))?;
        if flags.ignore_rights {
            verdict.ignore_rights();
        }
        command.summary.set_findings(&verdict.findings);
        if !verdict.switch_runs {
            return command.begin(&verdict).await;
        }

        command.consent.ensure_possible()?;

        // While a switch is running, the verdict ignores all blockers. If that switch has just
        // ended, a real request would start a new one without those checks, so send only a dry run.
        let result = command.send(Request::DryRun).await?.switch;
        if is_running(&result) {
            eprint(&findings::warnings(&verdict.findings))?;
            return command.announce_and_follow(&result, &verdict).await;
        }

        // The switch has ended, but the process that gave the verdict has not seen that yet.
        if ended_at.get_or_insert_with(Instant::now).elapsed() >= CLUSTER_TIMEOUT {
            command.summary.explain_failure(&format!(
                "{}the last switch has completed, but the process at {} still shows it as running. \
                 Nothing was changed. Check the log of that process and try again.\n",
                target.clusters.prefix(),
                target.server.server
            ))?;
            return Ok(Outcome::Blocked);
        }
        sleep(VERDICT_PAUSE).await;
    }
}

/// Whether the result refers to a running switch. An ID of 0 means that the request was only a
/// check, or found nothing to switch.
const fn is_running(result: &SwitchResult) -> bool {
    result.id > 0
}

/// The requests of the command. The number identifies a preparation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    DryRun,
    Prepare(i64),
    Decline(i64),
    Switch,
}

struct SwitchCommand<'a> {
    server: &'a ServerArgs,
    mirror: &'a str,
    clusters: &'a Clusters,
    flags: &'a SwitchFlags,
    consent: Consent,
    selection: Selection,
    output: Output,
    summary: &'a mut CommandSummary<SwitchDetails>,
}

impl SwitchCommand<'_> {
    fn say(&self, text: &str) -> Result<(), OperateError> {
        self.output.say(text)
    }

    /// Starts a new switch, unless the verdict has a blocker, the server rejects it, or the
    /// operator declines.
    async fn begin(&mut self, verdict: &SwitchVerdict) -> Result<Outcome, OperateError> {
        let mirror = self.mirror;
        let flags = self.flags;
        let prefix = self.clusters.prefix();
        let BySide {
            source,
            destination,
        } = self.clusters.names();
        if !self.accepts_findings(verdict)? {
            self.consent.ensure_possible()?;
            return Ok(Outcome::Blocked);
        }
        if flags.raise_epochs == Some(true) && flags.yes && !flags.dry_run {
            eprint(&Box::pin(epochs::warnings(self.server, mirror, &self.selection)).await)?;
        }

        // The lowest bit is set, because 0 in a request means no preparation.
        let preparation_id = random::<i64>() | 1;
        let request = match self.consent {
            Consent::AtTerminal => Request::Prepare(preparation_id),
            Consent::Waived if !flags.dry_run => Request::Switch,
            Consent::Waived | Consent::Impossible => Request::DryRun,
        };
        if self.consent == Consent::AtTerminal {
            eprint(&format!(
                "Preparing the switch to {destination}. Leave the clients running.\n"
            ))?;
        }
        let response = self.send(request).await;
        let response = response.map_err(|error| self.consent.refusal(error))?;
        let mut result = response.switch;
        self.note_topics(&result);
        if !is_running(&result) && !result.topics.is_empty() {
            self.summary.details.active_clients = Some(strings(&result.active));
            self.say(&self.dry_run_text(&result))?;
            if !flags.topics.all {
                self.say(&Box::pin(self.split_warning(&result.topics)).await)?;
            }
            if self.clusters.raises_epochs(flags.raise_epochs) {
                self.say(&Box::pin(epochs::forecast(self.server, mirror, &self.selection)).await)?;
            }

            if let Some(obstacle) = &result.obstacle {
                let message = format!("{prefix}the switch is blocked: {obstacle}\n");
                self.summary.explain_failure(&message)?;
                self.consent.ensure_possible()?;
                return Ok(Outcome::Blocked);
            }
            if flags.dry_run && verdict.findings.iter().any(Finding::stalls_switch) {
                self.summary.explain_failure(&format!(
                    "{prefix}not ready to switch to {destination} yet. For the next step, run: \
                     truemirror status\n"
                ))?;
                return Ok(Outcome::Blocked);
            }
            if flags.dry_run {
                self.say(&format!(
                    "{prefix}ready to switch to {destination} (dry run, nothing was changed)\n"
                ))?;
                return Ok(Outcome::Ready);
            }

            let whose = if verdict.staying > 0 {
                " for these topics, and their"
            } else {
                ", and the"
            };
            let movement = if !self.clusters.has_shared_address() {
                format!("must be moved from {source}")
            } else if verdict.staying > 0 {
                format!("must be moved from {source}, unless they have a follower of their own")
            } else {
                "follow the shared address".to_owned()
            };
            eprint(&format!(
                "The switch makes {destination} active{whose} clients {movement}.\n"
            ))?;
            self.consent.ensure_possible()?;
            eprint(&self.prepared_text(response.has_fence))?;
            if let Err(declined) = self
                .consent
                .obtain(&format!("switch to {destination}"))
                .await
            {
                // If this is lost, the preparation expires.
                self.send_once(Request::Decline(preparation_id)).await.ok();
                return Err(declined);
            }
            result = self.send(Request::Switch).await?.switch;
        }

        if is_running(&result) {
            self.announce_and_follow(&result, verdict).await
        } else {
            self.end_without_topics(result, verdict).await
        }
    }

    fn note_topics(&mut self, result: &SwitchResult) {
        let details = &mut self.summary.details;
        details.topics = strings(&result.topics);
        details.already_switched = strings(&result.stopped);
    }

    fn prepared_text(&self, has_fence: bool) -> String {
        let step = if self.clusters.has_shared_address() && has_fence {
            "The clients can keep running."
        } else {
            "Stop the producers now, and then the consumers."
        };
        format!(
            "The switch is prepared for the next {} minutes. {step}\n",
            PREPARATION_LIFETIME.as_secs() / 60
        )
    }

    async fn split_warning(&self, moving: &[Arc<str>]) -> String {
        let listener = self.server.with_timeout(CALL_TIMEOUT);
        match applications::request(&listener, Some(self.mirror)).await {
            Ok(mirrors) => mirrors
                .iter()
                .map(|mirror| split::warning(mirror, moving, self.clusters))
                .collect(),
            Err(error) => split::unknown(&error.first_line()),
        }
    }

    /// Prints the findings. Returns false if one of them is a blocker.
    fn accepts_findings(&mut self, verdict: &SwitchVerdict) -> Result<bool, OperateError> {
        let findings = verdict.findings.iter().cloned();
        let (obstacles, others): (Vec<_>, Vec<_>) = findings.partition(Finding::is_blocker);
        let (waits, warnings): (Vec<_>, Vec<_>) =
            others.into_iter().partition(Finding::is_awaited_by_switch);
        eprint(&findings::warnings_and_notes(warnings))?;
        for wait in waits {
            self.say(&format!("Not ready to switch yet: {}\n", wait.text))?;
        }
        let Some(first) = obstacles.first() else {
            return Ok(true);
        };
        if let Some(invocation) = &self.server.invocation {
            invocation.note_refusal(&first.text);
        }

        let prefix = self.clusters.prefix();
        let label = format!("{prefix}the switch is blocked: ");
        let blockers = findings::labelled(&label, &obstacles);

        let clients = if verdict.is_source_active {
            format!(
                ", and {} is still active for the mirrored topics.",
                self.clusters.names().source
            )
        } else {
            ". To see the active cluster, run: truemirror status".to_owned()
        };
        let message = format!("{blockers}Nothing was changed{clients}\n");
        self.summary.explain_failure(&message)?;
        Ok(false)
    }

    /// Completes a command for which the server found only topics that are no longer mirrored, so
    /// that nothing is left to switch.
    async fn end_without_topics(
        &mut self,
        mut result: SwitchResult,
        verdict: &SwitchVerdict,
    ) -> Result<Outcome, OperateError> {
        if !self.has_moved_all(verdict, verdict.due.clone())? {
            self.consent.ensure_possible()?;
            return Ok(Outcome::Blocked);
        }

        // The dry run found nothing to confirm. The real request is still sent, because a pair must
        // store every switch command in its state.
        if self.consent != Consent::Waived {
            result = self.send(Request::Switch).await?.switch;
            if is_running(&result) {
                return self.announce_and_follow(&result, verdict).await;
            }
        }

        let wait = WritableWait {
            server: self.server,
            mirror: self.mirror,
            clusters: self.clusters,
            topics: result.stopped.iter().cloned().collect(),
            repeat_command: self.clusters.command("switch", &self.flags.topics),
            may_abandon_source: false,
            announcement: String::new(),
            output: self.output,
        };
        let unfinished = Box::pin(wait.unfinished_text()).await;
        if let Some(unfinished) = &unfinished {
            self.say(unfinished)?;
        } else if verdict.carries_offsets {
            self.say(&self.clusters.only_offsets_move(result.stopped.len()))?;
        } else {
            self.say(&self.clusters.nothing_to_do(result.stopped.len()))?;
        }
        for warning in &result.active {
            self.say(&format!("WARNING: {warning}\n"))?;
        }
        self.summary.details.warnings = strings(&result.active);
        if self.flags.dry_run {
            return Ok(unfinished.map_or(Outcome::AlreadyDone, |_| Outcome::InProgress));
        }

        if !Box::pin(wait.run()).await? {
            self.summary.error = Some(format!(
                "an earlier command has not completed. To wait again, run: {}",
                wait.repeat_command
            ));
            return Ok(Outcome::Incomplete);
        }
        self.summary.details.writable = true;
        self.say(&self.clusters.address())?;
        Ok(Outcome::AlreadyDone)
    }

    /// Announces the running switch, and follows its progress unless this is a dry run.
    async fn announce_and_follow(
        &mut self,
        result: &SwitchResult,
        verdict: &SwitchVerdict,
    ) -> Result<Outcome, OperateError> {
        self.note_topics(result);

        let BySide {
            source,
            destination,
        } = self.clusters.names();
        let line = if !result.was_running {
            format!(
                "Switching {} from {source} to {destination}",
                counted(result.topics.len(), "topic")
            )
        } else if self.flags.dry_run {
            format!("A switch to {destination} is in progress (dry run, nothing was changed)")
        } else {
            format!(
                "Following the switch to {destination} that is already in progress, with its \
                 original options"
            )
        };
        self.say(&(line + "\n"))?;
        if self.flags.dry_run {
            return Ok(Outcome::InProgress);
        }

        let last = follow(self.server, self.mirror, result.id, self.output).await?;
        self.summary.phases = phase_times(&last);
        self.summary.details.warnings = strings(&last.warnings);
        if last.step != SwitchStep::Done {
            return self.end_unfinished(&last);
        }

        // Topics that the source has added in the meantime have joined the switch.
        self.summary.details.topics = strings(&last.topics);
        self.say(&done_text(self.clusters, &last, verdict))?;

        let moved = last.topics.iter().cloned().collect();
        self.say(&clients_text(self.server, self.mirror, self.clusters, &moved).await)?;
        let left = Box::pin(self.left_behind(verdict, &last.topics)).await;
        if !self.has_moved_all(verdict, left)? {
            return Ok(Outcome::Incomplete);
        }
        self.summary.details.writable = true;
        Ok(Outcome::Done)
    }

    /// Explains a switch whose `last` known record does not show it as done.
    fn end_unfinished(&mut self, last: &SwitchValue) -> Result<Outcome, OperateError> {
        let may_have_fence = self.flags.fence != Some(false);
        let unknown = || unknown_outcome_text(self.clusters, last, may_have_fence);
        let (outcome, message) = match last.step {
            SwitchStep::GivenUp => (
                Outcome::Aborted,
                aborted_text(self.mirror, self.clusters, last),
            ),
            SwitchStep::Restore => (Outcome::Incomplete, unknown()),
            _ => (Outcome::Unknown, unknown()),
        };

        self.summary.explain_failure(&message)?;
        Ok(outcome)
    }

    /// The topics that the switch had to move, but that are not among the `moved` ones.
    async fn left_behind(&self, verdict: &SwitchVerdict, moved: &[Arc<str>]) -> BTreeSet<Arc<str>> {
        let mut due = verdict.due.clone();
        for topic in moved {
            due.remove(topic);
        }
        if due.is_empty() {
            return due;
        }

        // The verdict is from before the confirmation, and a topic may have been deleted since.
        let current = findings::request_switch_verdict(self.server, self.mirror, &self.selection);
        let is_uncertain =
            |finding: &Finding| finding.is(Code::ClusterSilent) || finding.is(Code::NotChecked);
        match current.await {
            Ok(current) if !current.findings.iter().any(is_uncertain) => &due & &current.due,
            Ok(_) | Err(_) => due,
        }
    }

    /// Checks that no topic is still `due` to move, as exit code 0 promises. Otherwise prints them
    /// and returns false.
    fn has_moved_all(
        &mut self,
        verdict: &SwitchVerdict,
        due: BTreeSet<Arc<str>>,
    ) -> Result<bool, OperateError> {
        if due.is_empty() {
            return Ok(true);
        }

        let mut waits = verdict.findings.clone();
        waits.retain(Finding::is_awaited_by_switch);
        eprint(&findings::warnings(&waits))?;

        let not_switched = strings(&Vec::from_iter(due));
        self.summary.explain_failure(&format!(
            "{}not switched, because mirroring has not started: {}\n\
             Keep these clients on {}, resolve the WARNING, and try again.\n",
            self.clusters.prefix(),
            abridged(&not_switched, NAMED_TOPICS),
            self.clusters.names().source
        ))?;
        self.summary.details.not_switched = not_switched;
        Ok(false)
    }

    /// Sends the request, and waits for a preparation to end.
    async fn send(&self, kind: Request) -> Result<BeginSwitchResponse, OperateError> {
        // The process ends a preparation after `--timeout`, and that of another switch may be first.
        let deadline = Instant::now() + self.server.timeout.saturating_mul(2) + CALL_TIMEOUT;
        loop {
            if let Some(response) = self.send_once(kind).await? {
                return Ok(response);
            }

            if Instant::now() >= deadline {
                return Err(OperateError::Refused {
                    what: format!("mirror {}", self.mirror),
                    code: ErrorCode::REQUEST_TIMED_OUT,
                    message: Some(
                        "the preparation has not ended, and nothing was changed; check that \
                         nobody else runs a switch, and try again"
                            .into(),
                    ),
                });
            }
        }
    }

    /// Returns `None` if the preparation is still running.
    async fn send_once(&self, kind: Request) -> Result<Option<BeginSwitchResponse>, OperateError> {
        let options = SwitchOptions {
            names: self.selection.names.clone(),
            patterns: self.selection.patterns.texts().map(Arc::from).collect(),
            fence: match self.flags.fence {
                Some(true) => Fencing::All,
                Some(false) | None => Fencing::Off,
            },
            epochs: match self.flags.raise_epochs {
                Some(true) => EpochRaising::Requested,
                Some(false) | None => EpochRaising::Off,
            },
            ignore_rights: self.flags.ignore_rights,
            timeout: self.server.timeout,
        };
        let request = BeginSwitchRequest {
            mirror_name: self.mirror.into(),
            options: SwitchOptionsFields::of(&options),
            dry_run: kind != Request::Switch,
            is_declined: matches!(kind, Request::Decline(_)),
            declines_fence: self.flags.fence == Some(false),
            declines_epochs: self.flags.raise_epochs == Some(false),
            ignore_rights: self.flags.ignore_rights,
            is_forwarded: false,
            preparation_id: match kind {
                Request::Prepare(id) | Request::Decline(id) => id,
                Request::DryRun | Request::Switch => 0,
            },
        };
        let listener = self.server.with_timeout(CALL_TIMEOUT);

        let what = format!("mirror {}", self.mirror);
        let response = listener.call(&what, &request).await?;
        if response.is_unprepared {
            return Ok(None);
        }

        let result = &response.switch;
        if !is_running(result) && result.topics.is_empty() && result.stopped.is_empty() {
            return Err(OperateError::no_topic(self.mirror, &self.selection));
        }
        Ok(Some(response))
    }

    /// The topics and the active clients of a dry run.
    fn dry_run_text(&self, result: &SwitchResult) -> String {
        let BySide {
            source,
            destination,
        } = self.clusters.names();
        let clients = result.active.iter();
        let clients: String = clients.flat_map(|line| ["\n  ", &**line]).collect();
        format!(
            "{}{} to switch from {source} to {destination}: {}\nActive clients:{}\n",
            self.clusters.prefix(),
            counted(result.topics.len(), "topic"),
            abridged(&result.topics, NAMED_TOPICS),
            if clients.is_empty() {
                " none"
            } else {
                &clients
            }
        )
    }
}
