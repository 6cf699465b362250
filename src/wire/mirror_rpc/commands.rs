//! Carries what only the command line knows about an operator's command to the daemon's audit log.
//! The command name, as it was typed, is sent in the client ID. A command that sends no change
//! request, such as a dry run, reports its result with the ReportCommand request.

use std::fmt;
use std::sync::Arc;

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

/// The client id with which one process calls another.
pub const PEER_CLIENT_ID: &str = "truemirror-peer";

/// The client id of the command line.
pub const COMMAND_CLIENT_ID: &str = "truemirror-cli";

/// Returns the client ID for a command that was typed with this name. The name travels there
/// because the requests have no field for it, and an extra request would delay
/// a failover.
pub fn client_id_of_command(name: &str) -> String {
    format!("{COMMAND_CLIENT_ID}/{name}")
}

/// The reverse of [`client_id_of_command`]. `None` for a client ID that names no command.
pub fn typed_name(client_id: &str) -> Option<&str> {
    client_id.strip_prefix(COMMAND_CLIENT_ID)?.strip_prefix('/')
}

/// The result of a command in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandResult {
    /// The change is stored, and the partitions will apply it.
    Accepted,
    /// A planned switch has started, and continues in the coordinator.
    Begun,
    AlreadyRunning,
    Done,
    NothingToDo,
    /// Some topics were accepted, and others rejected.
    PartlyRefused,
    Refused,
    NotAuthorized,
    /// The command needed the operator's confirmation, and did not get it.
    NotConfirmed,
    Failed,
    /// The command may have changed something.
    Unknown,
}

impl fmt::Display for CommandResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Accepted => "accepted",
            Self::Begun => "begun",
            Self::AlreadyRunning => "already running",
            Self::Done => "done",
            Self::NothingToDo => "nothing to do",
            Self::PartlyRefused => "partly refused",
            Self::Refused => "refused",
            Self::NotAuthorized => "not authorized",
            Self::NotConfirmed => "not confirmed",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        })
    }
}

impl CommandResult {
    /// The result of a request that failed as a whole with this error.
    pub fn from_error(code: ErrorCode) -> Self {
        match code {
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Self::NotAuthorized,
            // These errors can occur after a part of the change has been stored.
            ErrorCode::REQUEST_TIMED_OUT | ErrorCode::BROKER_NOT_AVAILABLE => Self::Unknown,
            _ if code.is_coordinator_error() => Self::Unknown,
            _ => Self::Refused,
        }
    }

    /// The wording for a dry run, which must not read like a change.
    pub fn dry_run_text(self) -> String {
        match self {
            Self::Accepted | Self::Begun | Self::Done => "dry run, nothing changed".to_owned(),
            _ => format!("dry run, {self}"),
        }
    }
}

wire_api! {
    "ReportCommand" key 10006, versions 0..=0, flexible from 0:
    ReportCommandRequest => ReportCommandResponse
}

wire_struct! {
    /// Asks a process to log a command that has ended without sending a change request.
    pub struct ReportCommandRequest {
        /// The name, as it was typed.
        command: Arc<str> [0..],
        mirror_name: Option<Arc<str>> [0..],
        /// The text of a [`CommandResult`].
        result: Arc<str> [0..],
        /// The cause of a bad result, or the extent of the change.
        detail: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    pub struct ReportCommandResponse {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
    }
}

wire_api! {
    "CheckOperator" key 10012, versions 0..=0, flexible from 0:
    CheckOperatorRequest => CheckOperatorResponse
}

wire_struct! {
    /// Changes nothing, but is denied like a request that does.
    pub struct CheckOperatorRequest {}
}

wire_struct! {
    pub struct CheckOperatorResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
    }
}
