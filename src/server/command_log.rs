//! The audit log of operator commands. One command may send several requests. Each request gets a
//! log line, but exactly one line per command has the field `command`. That line is written by the
//! process that the operator connected to, because only it knows the caller.
//!
//! Texts from the caller are logged as string fields, which both log formats quote and escape. No
//! line has a `topic` field, because the log suppresses bursts of such lines.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::info;
use truemirror_security::Roles;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    COMMAND_CLIENT_ID, OperatorAction, PEER_CLIENT_ID, ReportCommandRequest, RequestedChange,
    typed_name,
};

use super::access::Access;
use super::call_outcome::{CallOutcome, error_label};

/// The maximum length, in characters, of a name and of any other text from a caller.
const NAME_CHARS: usize = 64;
const TEXT_CHARS: usize = 250;

/// The log of one connection.
pub(super) struct CommandLog {
    site: Option<Arc<str>>,
    peer: SocketAddr,
    /// A request that the command line may retry. Only the next request, or the end of the
    /// connection, shows whether its error was the command's final result.
    last_attempt: Mutex<Option<CallLine>>,
}

/// A request that is only one step of a command. Its line has the field `step` instead of
/// `command`.
#[derive(Clone, Copy)]
enum Step {
    Forwarded,
    /// A dry run. The command line sends one before a confirmation prompt, and the real request
    /// after it is logged as the command. With `--dry-run`, the command line reports the command
    /// separately when it ends.
    Preview,
    Retried,
    /// The extra request of a failover with `--abandon-source`.
    AbandonSource,
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::Forwarded => "forwarded",
            Self::Preview => "preview",
            Self::Retried => "retried",
            Self::AbandonSource => "abandon-source",
        }
    }
}

/// The log line of one request, written when it is dropped. If the caller disconnects, the request
/// is cancelled midway but may already have changed something, so it must still be logged.
pub(super) struct CallLine {
    site: Option<Arc<str>>,
    peer: SocketAddr,
    access: Access,
    client_id: Option<String>,
    api: &'static str,
    command: &'static str,
    step: Option<Step>,
    change: RequestedChange,
    outcome: CallOutcome,
}

impl CommandLog {
    pub(super) const fn new(site: Option<Arc<str>>, peer: SocketAddr) -> Self {
        Self {
            site,
            peer,
            last_attempt: Mutex::new(None),
        }
    }

    pub(super) fn begin(
        &self,
        access: &Access,
        client_id: Option<&str>,
        api: &'static str,
        change: RequestedChange,
    ) -> CallLine {
        let last_attempt = self.last_attempt.lock().take();
        if let Some(mut attempt) = last_attempt
            && attempt.api == api
        {
            attempt.step.get_or_insert(Step::Retried);
        }

        let typed = client_id.and_then(typed_name);
        let is_peer = access.roles().is_some_and(Roles::may_write_states);
        let step = if is_peer && client_id == Some(PEER_CLIENT_ID) {
            Some(Step::Forwarded)
        } else if typed.is_some() && change.dry_run {
            Some(Step::Preview)
        } else if typed.is_some() && change.act == OperatorAction::AbandonSource {
            Some(Step::AbandonSource)
        } else {
            None
        };

        // The command line appends the command's name to its client ID. Log the ID without that
        // name, so that a log filter on the name matches only the one line that has the field
        // `command`.
        let client_id = typed.map_or(client_id, |_| Some(COMMAND_CLIENT_ID));
        CallLine {
            site: self.site.clone(),
            peer: self.peer,
            access: access.clone(),
            client_id: client_id.map(|id| shortened(id, NAME_CHARS)),
            api,
            command: change.act.command(typed),
            step,
            change,
            outcome: CallOutcome::unanswered(),
        }
    }

    pub(super) fn end(&self, mut line: CallLine, outcome: CallOutcome) {
        let is_retriable = outcome.code.is_some_and(ErrorCode::is_coordinator_error);
        line.outcome = outcome;

        // Hold back the line of a retriable error until it is known whether the command line
        // retries. Other programs may keep their connection open for a long time, so their lines
        // are not held back.
        if is_retriable && line.client_id.as_deref() == Some(COMMAND_CLIENT_ID) {
            *self.last_attempt.lock() = Some(line);
        }
    }

    /// Logs a command that the caller has reported with a ReportCommand request. This process has
    /// seen no change request for it, so the line has a different message.
    pub(super) fn report(&self, access: &Access, report: &ReportCommandRequest) {
        info!(
            command = shortened(&report.command, NAME_CHARS),
            site = self.site.as_deref(),
            user = access.name(),
            peer = %self.peer,
            result = shortened(&report.result, NAME_CHARS),
            mirror = text_field(report.mirror_name.as_deref()),
            detail = report.detail.as_deref().map(|text| whole_clauses(text, TEXT_CHARS)),
            "command reported by its caller"
        );
    }
}

impl Drop for CallLine {
    fn drop(&mut self) {
        let outcome = &self.outcome;
        let result = if self.change.dry_run {
            outcome.result.dry_run_text()
        } else {
            outcome.result.to_string()
        };
        let message = match outcome.code {
            Some(_) => "operator call answered",
            None => "operator call interrupted",
        };

        info!(
            command = self.step.is_none().then_some(self.command),
            step = self.step.map(Step::name),
            site = self.site.as_deref(),
            user = self.access.name(),
            peer = %self.peer,
            result,
            mirror = shortened(&self.change.mirror, TEXT_CHARS),
            switch = outcome.switch_id,
            topics = text_field(outcome.topics.as_deref()),
            refused_topics = text_field(outcome.refused_topics.as_deref()),
            detail = outcome.detail.as_deref().map(|text| whole_clauses(text, TEXT_CHARS)),
            client_id = self.client_id,
            api = self.api,
            error = outcome.code.map(error_label),
            "{message}"
        );
    }
}

fn text_field(text: Option<&str>) -> Option<String> {
    text.map(|text| shortened(text, TEXT_CHARS))
}

fn shortened(text: &str, most_chars: usize) -> String {
    let mut kept: String = text.chars().take(most_chars).collect();
    if kept.len() < text.len() {
        kept.push_str("...");
    }
    kept
}

/// Cuts a long message after its last whole clause, because half a command is not safe to paste.
fn whole_clauses(message: &str, most_chars: usize) -> String {
    let kept: String = message.chars().take(most_chars).collect();
    let separators = ["\n", "; ", ": "].into_iter();
    let clause_ends = separators.filter_map(|mark| Some(kept.rfind(mark)? + mark.len()));

    match clause_ends.max().and_then(|end| kept.get(..end)) {
        Some(clauses) if kept.len() < message.len() => format!("{clauses}..."),
        Some(_) | None => shortened(message, most_chars),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_text_has_a_whole_command_or_none() {
        let text = "denied; grant it: kafka-acls.sh --add --topic orders; then retry";

        assert_eq!(whole_clauses(text, 50), "denied; grant it: ...");
        assert_eq!(
            whole_clauses(text, 60),
            "denied; grant it: kafka-acls.sh --add --topic orders; ..."
        );
        assert_eq!(whole_clauses(text, 100), text);
        assert_eq!(whole_clauses("orders", 3), "ord...");
    }
}
