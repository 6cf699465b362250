//! `truemirror switch`: shows the verdict, asks for confirmation and begins the switch. The daemon
//! enforces the verdict again when the switch begins. Must not do a step: the mirror's coordinator
//! does, and `follow` prints it.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_readiness::{Finding, SwitchVerdict};
use truemirror_terminal::output::{abridged, counted};
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{BeginSwitchRequest, MirrorResponse, StopMirrorTopicsRequest};
use truemirror_wire::switch_record::{SwitchOptionsFields, SwitchResult};

use super::arguments::SwitchFlags;
use super::console::{Output, confirm, eprint, print};
use super::epochs;
use super::findings::{self, CLUSTER_TIMEOUT};
use super::follow::follow;
use super::server::{OperateError, Server, ServerArgs, ensure_accepted};
use super::target::Target;
use super::writable::until_writable;

/// The time limit of the call that begins or checks a switch. `--timeout` is for the switch.
const CALL_TIMEOUT: Duration = Duration::from_secs(35);

/// The pause before the next verdict, if the process has not read the end of a switch yet.
const VERDICT_PAUSE: Duration = Duration::from_millis(250);

/// The most topics that a line names.
const NAMED_TOPICS: usize = 20;

/// Switches topics to the destination. True if it is writable, or if a dry run finds no obstacle.
///
/// # Errors
/// See [`OperateError`].
pub async fn switch(target: &Target, flags: &SwitchFlags) -> Result<bool, OperateError> {
    let command = SwitchCommand {
        server: &target.server,
        mirror: &target.mirror,
        flags,
        selection: flags.topics.selection(),
    };
    if command.needs_consent() && !io::stdin().is_terminal() {
        return Err(OperateError::NoConsent);
    }

    let mut ended_at = None;
    loop {
        let verdict = findings::of_switch(command.server, command.mirror, &command.selection);
        let mut verdict = Box::pin(verdict).await?;
        if flags.ignore_rights {
            verdict.ignore_rights();
        }
        if !verdict.switch_runs {
            return command.begin(verdict).await;
        }

        // This verdict has waived all obstacles, so the request must not begin a switch.
        let result = command.send(Request::DryRun).await?;
        if is_running(&result) {
            eprint(&findings::warnings(&verdict.findings))?;
            return command.announce_and_follow(&result, verdict.due).await;
        }

        // The switch has ended, and the process that gave the verdict has not read this yet.
        if ended_at.get_or_insert_with(Instant::now).elapsed() >= CLUSTER_TIMEOUT {
            eprint(&format!(
                "mirror {}: the last switch has ended, but the process at {} still shows it as \
                 running. Nothing was changed. Read the log of that process, and repeat the \
                 command.\n",
                target.mirror, target.server.server
            ))?;
            return Ok(false);
        }
        sleep(VERDICT_PAUSE).await;
    }
}

/// The id 0 means that the request has only checked, or has found nothing to switch.
const fn is_running(result: &SwitchResult) -> bool {
    result.id != 0
}

/// The request for a process of an older version, which only this command guards. Its topics stand
/// only in the field of the switch, so a process that does not know switches stops nothing.
async fn send_as_stop(
    server: &Server,
    what: &str,
    request: BeginSwitchRequest,
) -> Result<SwitchResult, OperateError> {
    let request = StopMirrorTopicsRequest {
        mirror_name: request.mirror_name,
        dry_run: request.dry_run,
        switch: request.options,
        ..StopMirrorTopicsRequest::default()
    };
    let response = server.call(&request).await?;

    ensure_accepted(what, response.error_code, response.error_message())?;
    Ok(response.switch)
}

/// The two requests of the command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    DryRun,
    Switch,
}

struct SwitchCommand<'a> {
    server: &'a ServerArgs,
    mirror: &'a str,
    flags: &'a SwitchFlags,
    selection: Selection,
}

impl SwitchCommand<'_> {
    const fn needs_consent(&self) -> bool {
        !self.flags.dry_run && !self.flags.yes
    }

    /// Begins a new switch, unless the verdict, the server or the operator is against it.
    async fn begin(&self, verdict: SwitchVerdict) -> Result<bool, OperateError> {
        let mirror = self.mirror;
        let flags = self.flags;
        if !self.accepts_findings(verdict.findings, verdict.is_source_active)? {
            return Ok(false);
        }
        if flags.raise_epochs && flags.yes && !flags.dry_run {
            eprint(&Box::pin(epochs::warnings(self.server, mirror, &self.selection)).await)?;
        }

        // A confirmation shows the result of a dry run.
        let request = if flags.dry_run || self.needs_consent() {
            Request::DryRun
        } else {
            Request::Switch
        };
        let mut result = self.send(request).await?;
        if !is_running(&result) && !result.topics.is_empty() {
            print(&self.dry_run_text(&result))?;
            if flags.raise_epochs {
                print(&Box::pin(epochs::forecast(self.server, mirror, &self.selection)).await)?;
            }

            if let Some(obstacle) = &result.obstacle {
                eprint(&format!(
                    "mirror {mirror}: the switch is refused: {obstacle}\n"
                ))?;
                return Ok(false);
            }
            if flags.dry_run {
                print(&format!(
                    "mirror {mirror}: ready to switch (dry run, nothing was changed)\n"
                ))?;
                return Ok(true);
            }

            confirm(
                "\nThe copies become ordinary, writable topics, and their clients must move. Type \
                 yes to switch: ",
            )?;
            result = self.send(Request::Switch).await?;
        }

        if is_running(&result) {
            self.announce_and_follow(&result, verdict.due).await
        } else {
            self.end_without_topics(result, verdict.due).await
        }
    }

    /// Prints the findings. False if one of them is an obstacle.
    fn accepts_findings(
        &self,
        findings: Vec<Finding>,
        is_source_active: bool,
    ) -> Result<bool, OperateError> {
        let (obstacles, warnings): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(Finding::is_obstacle);
        eprint(&findings::warnings(&warnings))?;
        if obstacles.is_empty() {
            return Ok(true);
        }

        let mirror = self.mirror;
        for Finding { text, remedy, .. } in obstacles {
            eprint(&format!(
                "mirror {mirror}: the switch is refused: {text}; {remedy}\n"
            ))?;
        }
        eprint(if is_source_active {
            "Nothing was changed, and the clients of mirrored topics stay at the source.\n"
        } else {
            "Nothing was changed. truemirror status names the active cluster.\n"
        })?;
        Ok(false)
    }

    /// Ends a command for which the server has found only topics that are stopped already.
    async fn end_without_topics(
        &self,
        mut result: SwitchResult,
        due: BTreeSet<Arc<str>>,
    ) -> Result<bool, OperateError> {
        let mirror = self.mirror;
        if !self.has_moved_all(due, &[])? {
            return Ok(false);
        }

        // The dry run has found nothing to ask about, and a pair must still record the command.
        if self.needs_consent() {
            result = self.send(Request::Switch).await?;
            if is_running(&result) {
                return self.announce_and_follow(&result, BTreeSet::new()).await;
            }
        }

        let stopped = counted(result.stopped.len(), "topic");
        print(&format!(
            "mirror {mirror}: nothing to do: {stopped} already switched or stopped\n"
        ))?;
        if self.flags.dry_run {
            return Ok(true);
        }
        until_writable(self.server, mirror, &result.stopped, Output::Text).await
    }

    /// Names the switch that runs now, and follows it unless the command is a dry run.
    async fn announce_and_follow(
        &self,
        result: &SwitchResult,
        due: BTreeSet<Arc<str>>,
    ) -> Result<bool, OperateError> {
        let line = if !result.was_running {
            format!("switching {}", counted(result.topics.len(), "topic"))
        } else if self.flags.dry_run {
            "this switch is running (dry run, nothing was changed)".to_owned()
        } else {
            "following the running switch, with the flags of its start".to_owned()
        };
        print(&format!("mirror {}: {line}\n", self.mirror))?;
        if self.flags.dry_run {
            return Ok(true);
        }

        match follow(self.server, self.mirror, result.id, self.flags.fence).await? {
            Some(finished) => self.has_moved_all(due, &finished.topics),
            None => Ok(false),
        }
    }

    /// Exit code 0 promises that each topic of the verdict has moved. Names the topics that are
    /// `due` and not `moved`.
    fn has_moved_all(
        &self,
        mut due: BTreeSet<Arc<str>>,
        moved: &[Arc<str>],
    ) -> Result<bool, OperateError> {
        for topic in moved {
            due.remove(topic);
        }
        if due.is_empty() {
            return Ok(true);
        }

        eprint(&format!(
            "mirror {}: not switched, because the copy has not begun: {}. Keep these clients at \
             the source, follow the WARNING, and repeat the command.\n",
            self.mirror,
            abridged(&Vec::from_iter(due), NAMED_TOPICS)
        ))?;
        Ok(false)
    }

    async fn send(&self, kind: Request) -> Result<SwitchResult, OperateError> {
        let options = SwitchOptions {
            names: self.selection.names.clone(),
            patterns: self.selection.patterns.texts().map(Arc::from).collect(),
            fence: self.flags.fence,
            raise_epochs: self.flags.raise_epochs,
            timeout: self.server.timeout,
        };
        let request = BeginSwitchRequest {
            mirror_name: self.mirror.into(),
            options: SwitchOptionsFields::of(&options),
            dry_run: kind == Request::DryRun,
            ignore_rights: self.flags.ignore_rights,
            is_forwarded: false,
        };
        let listener = ServerArgs {
            timeout: CALL_TIMEOUT,
            ..self.server.clone()
        };
        let server = Server::connect(&listener).await?;

        let what = format!("mirror {}", self.mirror);
        let result = match server.call_if_known(&what, &request).await? {
            Some(response) => response.switch,
            None => send_as_stop(&server, &what, request).await?,
        };
        if result.id < 0 {
            return Err(OperateError::Refused {
                what,
                code: ErrorCode::UNSUPPORTED_VERSION,
                message: Some("a process does not know switch; upgrade all processes first".into()),
            });
        }
        if !is_running(&result) && result.topics.is_empty() && result.stopped.is_empty() {
            return Err(OperateError::NoTopic {
                mirror: self.mirror.to_owned(),
                patterns: self.selection.quoted_patterns(),
            });
        }
        Ok(result)
    }

    /// The topics and the active clients of a dry run.
    fn dry_run_text(&self, result: &SwitchResult) -> String {
        let clients = result.active.iter();
        let clients: String = clients.flat_map(|line| ["\n  ", &**line]).collect();
        format!(
            "mirror {}: {} to switch: {}\nActive clients:{}\n",
            self.mirror,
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
