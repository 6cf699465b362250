//! Makes sure that every operator command appears in the log of a running truemirror process. The
//! process logs the change requests that it receives. This file reports the commands that send
//! none: dry runs, commands that give up before sending, and commands that need no process. A
//! failed report never changes the command's result.

use std::env;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::info;
use truemirror_config::Config;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{CommandResult, ReportCommandRequest};

use super::arguments::RouteArgs;
use super::connection::findings::{labelled, missing_role};
use super::connection::invocation::Invocation;
use super::connection::server::{OperateError, ServerArgs};
use super::output::console::eprint;
use super::routing::route::{Route, listener_address};
use super::routing::target::Target;
use crate::exit;

/// A log filter for the command itself, which shows only errors and the line from
/// [`CommandReport::log_here`].
pub(crate) const ERRORS_AND_REPORT: &str = concat!("error,", module_path!(), "=info");

/// The timeout for sending a report to one listener. It is short, because the operator already has
/// the result and is waiting for the command to exit.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A command that has ended.
pub(crate) struct CommandReport<'a> {
    pub(crate) name: &'a str,
    pub(crate) mirror: Option<&'a str>,
    pub(crate) dry_run: bool,
    pub(crate) result: CommandResult,
    pub(crate) detail: Option<String>,
}

impl CommandReport<'_> {
    /// Reports to a process at this site, or else at the other site. If none accepts the report,
    /// the command logs it locally, unless it was a dry run.
    pub(crate) async fn send_to_site(&self, config: &Config, file: &Path) {
        for listener in listeners(config, file) {
            if self.send(&listener).await {
                return;
            }
        }
        if !self.dry_run {
            self.log_here(config);
        }
    }

    /// Writes the line to standard error.
    pub(crate) fn log_here(&self, config: &Config) {
        info!(
            command = self.name,
            site = config.site_name(),
            user = env::var("USER").ok(),
            result = self.result_in_words(),
            mirror = self.mirror,
            detail = self.detail,
            "no truemirror process has logged this command"
        );
    }

    /// True if the process has logged the command.
    async fn send(&self, listener: &ServerArgs) -> bool {
        let request = ReportCommandRequest {
            command: self.name.into(),
            mirror_name: self.mirror.map(Arc::from),
            result: self.result_in_words().into(),
            detail: self.detail.as_deref().map(Arc::from),
        };
        let sending = Box::pin(listener.call(self.name, &request));
        matches!(timeout(REPORT_TIMEOUT, sending).await, Ok(Ok(_)))
    }

    fn result_in_words(&self) -> String {
        if self.dry_run {
            self.result.dry_run_text()
        } else {
            self.result.to_string()
        }
    }
}

/// The listeners to try, for a command that has no `--server` or `--command-config` flag. The
/// corresponding environment variables still apply.
fn listeners(config: &Config, file: &Path) -> Vec<ServerArgs> {
    let named_server = env::var("TRUEMIRROR_SERVER").ok();
    let named_server = named_server.and_then(|address| address.parse().ok());
    let route = RouteArgs {
        config: file.to_owned(),
        is_config_given: true,
        is_server_given: named_server.is_some(),
    };
    let given = ServerArgs {
        server: named_server.unwrap_or_else(|| listener_address(config)),
        command_config: env::var_os("TRUEMIRROR_COMMAND_CONFIG").map(PathBuf::from),
        timeout: REPORT_TIMEOUT,
        site: config.site.clone(),
        invocation: None,
    };

    // A pipe cannot be read again.
    let route = file.is_file().then(|| Route::new(&given, &route));
    match route {
        Some(Ok(route)) => route.listeners,
        Some(Err(_)) | None => vec![given],
    }
}

/// Ensures that a command that talks to a process gets exactly one line in that process's log.
pub(crate) struct Reporter {
    invocation: Arc<Invocation>,
    dry_run: bool,
    /// The listener and the mirror of the command.
    target: Option<(ServerArgs, String)>,
}

impl Reporter {
    pub(crate) fn new(name: &str, dry_run: bool) -> Self {
        Self {
            invocation: Arc::new(Invocation::new(name)),
            dry_run,
            target: None,
        }
    }

    /// Returns `target`, changed so that its requests carry the command's name.
    pub(crate) fn attach(&mut self, mut target: Target) -> Target {
        target.server.invocation = Some(Arc::clone(&self.invocation));
        self.target = Some((target.server.clone(), target.mirror.clone()));
        target
    }

    /// Reports how the command ended, given its exit code or error. After a dry run, tells a caller
    /// who could not run the real command.
    pub(crate) async fn end(self, ending: &Result<u8, OperateError>) {
        let invocation = &self.invocation;
        // The process has already logged the change request.
        if invocation.has_sent_change() {
            return;
        }
        let Some(((listener, mirror), result)) = self.target.as_ref().zip(self.result(ending))
        else {
            return;
        };

        let report = CommandReport {
            name: &invocation.name,
            mirror: Some(mirror),
            dry_run: self.dry_run,
            result,
            detail: match ending {
                Err(_) if result == CommandResult::NotConfirmed => None,
                Err(error) => Some(error.first_line()),
                Ok(_) => invocation.refusal(),
            },
        };
        report.send(listener).await;

        if self.dry_run
            && let Ok(Some(note)) = timeout(REPORT_TIMEOUT, missing_role(listener)).await
        {
            eprint(&labelled("NOTE: ", &[note])).ok();
        }
    }

    /// Classifies the outcome for the report. Returns `None` if the process is not responding,
    /// since sending it a report would only delay the error.
    fn result(&self, ending: &Result<u8, OperateError>) -> Option<CommandResult> {
        Some(match ending {
            Ok(_) if self.invocation.has_found_running_switch() => CommandResult::AlreadyRunning,
            Ok(exit::DONE) if self.dry_run => CommandResult::Done,
            Ok(exit::DONE) => CommandResult::NothingToDo,
            Err(OperateError::Unreachable { .. } | OperateError::Request { .. }) => return None,
            Err(OperateError::NoConsent | OperateError::Declined) => CommandResult::NotConfirmed,
            Err(OperateError::Refused {
                code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                ..
            }) => CommandResult::NotAuthorized,
            Ok(_) | Err(_) => CommandResult::Refused,
        })
    }
}
