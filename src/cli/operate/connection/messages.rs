//! Explains the error codes of mirror requests and the partition states in plain words, for the
//! output of the operator's commands.

use truemirror_domain::state_topic::state::PartitionState;
use truemirror_wire::error_code::ErrorCode;

/// Formats the error of a mirror request: its name, its number, and the server's message or a
/// default one.
pub(crate) fn refusal(code: ErrorCode, message: Option<&str>) -> String {
    let name = code.mirror_name().unwrap_or("unknown error");
    let message = message
        .filter(|message| !message.is_empty())
        .or_else(|| explained(code));
    message.map_or_else(
        || format!("{name} ({})", code.0),
        |message| format!("{name} ({}): {message}", code.0),
    )
}

/// The meaning of a code for an operator.
const fn explained(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => "this mirror has no such topic",
        ErrorCode::REQUEST_TIMED_OUT => {
            "the request timed out; the change may still have taken effect, so check with \
             truemirror describe"
        }
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => {
            "the process that coordinates the mirror is not ready; try again in a few seconds"
        }
        ErrorCode::INVALID_REQUEST => "the request is invalid",
        ErrorCode::FENCED_STATE_EPOCH => {
            "the state changed in the meantime; check with truemirror describe and try again"
        }
        ErrorCode::UNKNOWN_CLUSTER_MIRROR => {
            "there is no such mirror; truemirror list shows all mirrors"
        }
        ErrorCode::TOPIC_ALREADY_IN_CLUSTER_MIRROR => {
            "the topic belongs to another mirror that has not stopped it"
        }
        ErrorCode::TOPIC_NOT_IN_CLUSTER_MIRROR => "the topic does not belong to this mirror",
        ErrorCode::MIRROR_TOPIC_ALREADY_PAUSED => "the topic is paused; resume it first",
        ErrorCode::MIRROR_TOPIC_NOT_PAUSED => "the topic is not paused",
        ErrorCode::MIRROR_TOPIC_BEING_STOPPED => "the topic is stopped or stopping",
        ErrorCode::CLUSTER_MIRROR_NOT_EMPTY => {
            "the mirror has topics that are not stopped; stop them first"
        }
        ErrorCode::CLUSTER_MIRROR_AUTHORIZATION_FAILED => "your user is not authorized to do this",
        ErrorCode::INVALID_CLUSTER_MIRROR_STATES => {
            "the state of a partition does not allow this; check with truemirror describe"
        }
        ErrorCode::MIRROR_TOPIC_NOT_STOPPED => "the topic is not stopped",
        _ => return None,
    })
}

/// The explanation of a state. Empty if the name says it all.
pub(crate) const fn state_description(state: PartitionState) -> &'static str {
    match state {
        PartitionState::Unknown => "no state has been recorded yet",
        PartitionState::LogTruncation => "comparing source and destination",
        PartitionState::EpochFencing => "checking the log of the new source leader",
        PartitionState::Mirroring => "",
        PartitionState::Pausing => "waiting for the last acknowledgements",
        PartitionState::Paused => "paused until you run truemirror resume",
        PartitionState::Stopping => "mirroring the remaining records",
        PartitionState::Stopped => "writable, no longer mirrored",
        PartitionState::Failed => "the reason is unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_error_message_replaces_the_default_explanation() {
        for (code, message, wanted) in [
            (
                140,
                None,
                "MIRROR_TOPIC_ALREADY_PAUSED (140): the topic is paused; resume it first",
            ),
            (
                140,
                Some("since noon"),
                "MIRROR_TOPIC_ALREADY_PAUSED (140): since noon",
            ),
            (
                140,
                Some(""),
                "MIRROR_TOPIC_ALREADY_PAUSED (140): the topic is paused; resume it first",
            ),
            (-1, None, "UNKNOWN_SERVER_ERROR (-1)"),
            (999, Some("x"), "unknown error (999): x"),
            (134, None, "READ_ONLY_TOPIC (134)"),
        ] {
            assert_eq!(refusal(ErrorCode(code), message), wanted);
        }
    }
}
