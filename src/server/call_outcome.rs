//! Summarizes the response to an operator's change request, such as a pause or a switch, into the
//! fields of a log line: the result, and the accepted and rejected topics. `command_log` writes the
//! line.

use std::sync::Arc;

use truemirror_domain::names::abridged;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    ChangeResults, CommandResult, MirrorRequest, MirrorResponse, MirrorTopicResult,
};
use truemirror_wire::switch_record::SwitchResult;

/// The maximum number of topics listed in a field.
const NAMED_TOPICS: usize = 5;

/// The fields of a log line that come from the response.
pub(super) struct CallOutcome {
    pub(super) result: CommandResult,
    /// `None` without a response.
    pub(super) code: Option<ErrorCode>,
    pub(super) detail: Option<Arc<str>>,
    pub(super) topics: Option<String>,
    pub(super) refused_topics: Option<String>,
    pub(super) switch_id: Option<i32>,
}

impl CallOutcome {
    const fn new(result: CommandResult) -> Self {
        Self {
            result,
            code: None,
            detail: None,
            topics: None,
            refused_topics: None,
            switch_id: None,
        }
    }

    pub(super) fn unanswered() -> Self {
        Self {
            detail: Some("the connection closed before the response".into()),
            ..Self::new(CommandResult::Unknown)
        }
    }

    pub(super) fn of<R: MirrorRequest<Response: MirrorResponse>>(response: &R::Response) -> Self {
        let code = response.error_code();
        let outcome = match R::results(response) {
            // In this case, the top-level code only repeats the first topic error.
            ChangeResults::Topics(topics @ [_, ..]) => Self::from_topics(topics, code),
            _ if !code.is_none() => Self::new(CommandResult::from_error(code)),
            ChangeResults::Topics(_) => Self::new(CommandResult::NothingToDo),
            ChangeResults::Switch(switch) => Self::from_switch(switch),
            ChangeResults::None => Self::new(CommandResult::Accepted),
        };

        Self {
            code: Some(code),
            detail: response.error_message().cloned().or(outcome.detail),
            ..outcome
        }
    }

    fn from_topics(topics: &[MirrorTopicResult], first_error: ErrorCode) -> Self {
        let (accepted, refused): (Vec<_>, Vec<_>) =
            topics.iter().partition(|topic| topic.error_code.is_none());
        let result = if refused.is_empty() {
            CommandResult::Accepted
        } else if accepted.is_empty() {
            CommandResult::from_error(first_error)
        } else {
            CommandResult::PartlyRefused
        };

        Self {
            topics: listed(accepted.iter().map(|topic| &topic.name)),
            refused_topics: listed(refused.iter().map(|topic| &topic.name)),
            ..Self::new(result)
        }
    }

    fn from_switch(switch: &SwitchResult) -> Self {
        let result = if switch.obstacle.is_some() || switch.id < 0 {
            CommandResult::Refused
        } else if switch.was_running {
            CommandResult::AlreadyRunning
        } else if switch.topics.is_empty() {
            CommandResult::NothingToDo
        } else {
            CommandResult::Begun
        };

        Self {
            detail: switch.obstacle.clone(),
            topics: listed(switch.topics.iter()),
            switch_id: (switch.id > 0).then_some(switch.id),
            ..Self::new(result)
        }
    }
}

/// A sorted, abridged list. `None` if there are no names, so that the log line omits the field.
pub(super) fn listed(names: impl Iterator<Item: AsRef<str> + Ord>) -> Option<String> {
    let mut names = Vec::from_iter(names);
    names.sort();
    (!names.is_empty()).then(|| abridged(&names, NAMED_TOPICS))
}

/// Returns the name of an error code, for the log field and the metric label that are both called
/// `error`.
pub(super) fn error_label(code: ErrorCode) -> &'static str {
    code.mirror_name().unwrap_or("unknown")
}
