//! The error that the listener returns for a mirror request (KIP-1279), either for the whole
//! request or for one of its topics, and the helpers that put it into a response.

use std::fmt;
use std::sync::Arc;

use truemirror_coordinator::Unavailable;
use truemirror_coordinator::messages::{refused, unavailable};
use truemirror_domain::shard::Refusal;
use truemirror_sync::access::left_fences::LiftError;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{MirrorResponse, MirrorTopicResult, TopicsResponse};

/// Why a request failed, as a whole or for one topic.
#[derive(Clone, Debug)]
pub(super) struct CallError {
    pub(super) code: ErrorCode,
    pub(super) message: Option<Arc<str>>,
}

impl CallError {
    pub(super) fn new(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self {
            code,
            message: Some(message.to_string().into()),
        }
    }

    pub(super) fn into_response<R: MirrorResponse>(self) -> R {
        R::refused(self.code, self.message)
    }
}

impl From<Refusal> for CallError {
    fn from(refusal: Refusal) -> Self {
        let (code, message) = refused(&refusal);
        Self { code, message }
    }
}

impl From<Unavailable> for CallError {
    fn from(cause: Unavailable) -> Self {
        let (code, message) = unavailable(cause);
        Self { code, message }
    }
}

impl From<LiftError> for CallError {
    fn from(error: LiftError) -> Self {
        Self::new(ErrorCode::BROKER_NOT_AVAILABLE, error)
    }
}

pub(super) fn topic_result(name: Arc<str>, outcome: Result<(), CallError>) -> MirrorTopicResult {
    match outcome {
        Ok(()) => MirrorTopicResult {
            name,
            error_code: ErrorCode::NONE,
            error_message: None,
        },
        Err(error) => MirrorTopicResult {
            name,
            error_code: error.code,
            error_message: error.message,
        },
    }
}

/// Builds the response to a change request: an error for the whole request, or one result for each
/// topic. The first topic error is repeated at the top level, as in KIP-1279's prototype.
pub(super) fn topic_response<R: TopicsResponse>(
    outcome: Result<Vec<MirrorTopicResult>, CallError>,
) -> R {
    let topics = match outcome {
        Ok(topics) => topics,
        Err(error) => return error.into_response(),
    };

    let first_failed = topics.iter().find(|topic| !topic.error_code.is_none());
    let code = first_failed.map_or(ErrorCode::NONE, |topic| topic.error_code);
    let message = first_failed.and_then(|topic| topic.error_message.clone());
    R::of_topics(code, message, topics)
}
