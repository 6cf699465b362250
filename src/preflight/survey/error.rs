//! The error that `check`, `plan` and `init` report when a cluster cannot be read or rejects a
//! request, together with the remedy for the operator.

use std::fmt;

use truemirror_domain::side::Side;
use truemirror_kafka::cluster::tools::{Grantee, Tools};
use truemirror_wire::error_code::ErrorCode;

/// Why something is unknown or was rejected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SurveyError {
    /// The description of the problem.
    pub found: String,
    pub(crate) remedy: Remedy,
    /// Set for requests about individual topics, so that `check` can report a shared error once.
    pub(crate) refusal: Option<ClusterRefusal>,
}

impl SurveyError {
    pub(crate) fn new(found: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self {
            found: found.into(),
            remedy: remedy.into(),
            refusal: None,
        }
    }

    pub(crate) fn refused_by(self, side: Side, code: Option<ErrorCode>) -> Self {
        Self {
            refusal: Some(ClusterRefusal { side, code }),
            ..self
        }
    }
}

impl fmt::Display for SurveyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.found)?;
        if self.remedy.is_empty() {
            return Ok(());
        }
        write!(f, "; {}", self.remedy.text)
    }
}

/// A cluster has rejected a request, or has not responded to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClusterRefusal {
    side: Side,
    /// `None` if there was no response.
    code: Option<ErrorCode>,
}

impl ClusterRefusal {
    /// False if only the broker's message says what is wrong, such as which config is invalid.
    pub(crate) fn tells_cause(self) -> bool {
        !matches!(
            self.code,
            Some(
                ErrorCode::INVALID_CONFIG
                    | ErrorCode::POLICY_VIOLATION
                    | ErrorCode::INVALID_REQUEST
                    | ErrorCode::UNKNOWN_SERVER_ERROR
            )
        )
    }
}

/// What the operator can do.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Remedy {
    /// Empty if no remedy is known.
    pub(crate) text: String,
    /// The principal and cluster, if the text has a command that grants a permission.
    pub(crate) grantee: Option<Grantee>,
    /// True if the message about the problem already names the remedy, so that `text` only points
    /// to that message.
    pub(crate) is_in_finding: bool,
    /// An alternative for users who cannot obtain the grant in `text`.
    pub(crate) alternative: Option<&'static str>,
}

impl Remedy {
    /// The remedy for a problem whose message already says what to do.
    pub(crate) fn in_finding() -> Self {
        Self {
            is_in_finding: true,
            ..Self::from("follow the advice in the message")
        }
    }

    /// The command that grants operations which the cluster has denied. See
    /// [`Tools::grant_denied`].
    pub(crate) fn grant(tools: &Tools, operations: &[&str], resources: &[&str]) -> Self {
        Self::with_grant(tools, tools.grant_denied(operations, resources))
    }

    /// A remedy whose `text` contains a command, built by `tools`, that grants a permission.
    pub(crate) fn with_grant(tools: &Tools, text: String) -> Self {
        Self {
            text,
            grantee: tools.grantee(),
            ..Self::default()
        }
    }

    pub(crate) fn or(self, alternative: &'static str) -> Self {
        if self.is_empty() {
            return alternative.into();
        }
        Self {
            text: format!("{}; or {alternative}", self.text),
            alternative: Some(alternative),
            ..self
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.text.is_empty()
    }
}

impl<T: Into<String>> From<T> for Remedy {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }
}
