//! The error types of admin requests, and which error codes are retriable. A `Refusal` is an error
//! code with which a broker rejected a request or one of its items.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use truemirror_wire::error_code::ErrorCode;

use crate::network::connection::RequestError;
use crate::offsets::broker_message;

/// A broker's rejection: an error code with an optional message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}{}", broker_message(message.as_deref()))]
pub struct Refusal {
    /// The error code.
    pub code: ErrorCode,
    /// The broker's message, if it sent one.
    pub message: Option<Arc<str>>,
}

/// True if the error is transient: an election is in progress, a broker is slow, or some brokers do
/// not know a topic yet.
pub fn is_retriable_admin_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::NOT_CONTROLLER
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::LEADER_NOT_AVAILABLE
    )
}

/// Why an administrative request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AdminError {
    /// The broker did not respond.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The broker rejected the request.
    #[error("{api} of {subject} was refused")]
    Refused {
        /// The name of the request.
        api: &'static str,
        /// The topic, the group, or whatever the request was about.
        subject: Arc<str>,
        /// The broker's error.
        #[source]
        refusal: Refusal,
    },
    /// The response does not contain the topic or group that was requested.
    #[error("the response to {api} does not contain {subject}")]
    LeftOut {
        /// The name of the request.
        api: &'static str,
        /// The topic, the group, or whatever the request was about.
        subject: Arc<str>,
    },
}

impl AdminError {
    /// True if the broker does not offer the API.
    pub const fn is_unsupported(&self) -> bool {
        matches!(self, Self::Request(RequestError::UnsupportedVersion(_)))
    }

    /// True if the broker rejects a config or another part of the request, for example by a policy.
    pub fn is_config_error(&self) -> bool {
        self.code().is_some_and(ErrorCode::is_config_error)
    }

    /// The broker's error code, if it responded with one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { refusal, .. } => Some(refusal.code),
            Self::Request(_) | Self::LeftOut { .. } => None,
        }
    }
}

/// Reads the error code and the message of a response.
pub fn outcome(code: i16, message: Option<&StrBytes>) -> Result<(), Refusal> {
    let message = message.map(|message| message.as_str().into());
    let outcome = ErrorCode(code).ok();
    outcome.map_err(|code| Refusal { code, message })
}

/// Like [`outcome`], with an error that names the request and its subject.
pub(crate) fn ensure_accepted(
    api: &'static str,
    subject: &str,
    code: i16,
    message: Option<&StrBytes>,
) -> Result<(), AdminError> {
    outcome(code, message).map_err(|refusal| refused(api, subject, refusal))
}

pub(crate) fn refused(api: &'static str, subject: &str, refusal: Refusal) -> AdminError {
    AdminError::Refused {
        api,
        subject: subject.into(),
        refusal,
    }
}

pub(crate) fn left_out(api: &'static str, subject: &str) -> AdminError {
    AdminError::LeftOut {
        api,
        subject: subject.into(),
    }
}
