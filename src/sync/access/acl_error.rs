//! The error type of the jobs that read and change ACLs, and the classification of failed ACL
//! requests. For an authorization failure, the message includes the command that grants the missing
//! permission.

use truemirror_coordinator::Unavailable;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_kafka::admin::{AdminError, Refusal};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::network::connect::ConnectError;
use truemirror_wire::error_code::ErrorCode;

use crate::jobs::RoundError;

/// Why ACLs were not read or changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclError {
    /// This cluster has no authorizer.
    NoAuthorizer(Side),
    /// Any other failure of one run of a periodic job.
    Round(RoundError),
}

impl AclError {
    /// See [`RoundError::Failed`].
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::Round(RoundError::Failed(message.into()))
    }

    /// See [`RoundError::Unreached`].
    pub(crate) fn unreached(what: impl Into<String>) -> Self {
        Self::Round(RoundError::Unreached(what.into()))
    }
}

impl From<ConnectError> for AclError {
    fn from(error: ConnectError) -> Self {
        Self::Round(RoundError::unreached(error))
    }
}

impl From<Unavailable> for AclError {
    fn from(error: Unavailable) -> Self {
        Self::unreached(error.to_string())
    }
}

/// Classifies the error of a request. For an authorization failure, the text includes the command
/// that grants `operation` on the cluster.
pub fn acl_error(tools: &Tools, error: &AdminError, operation: &str) -> AclError {
    let side = tools.side();
    let message = chain(error).to_string();

    AclError::Round(match error.code() {
        None if error.is_unsupported() => RoundError::Failed(format!(
            "{} does not support ACL requests: {message}",
            tools.name()
        )),
        None if matches!(error, AdminError::Request(_)) => RoundError::Unreached(message),
        Some(ErrorCode::SECURITY_DISABLED) => return AclError::NoAuthorizer(side),
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => RoundError::Failed(format!(
            "{message}; {}",
            tools.remedy(&[operation], &["--cluster"])
        )),
        _ => RoundError::Failed(format!("{message} (on the {side})")),
    })
}

/// Classifies an error from changing ACLs on the destination.
pub(crate) fn at_destination(destination: &Cluster, error: &AdminError) -> AclError {
    acl_error(&destination.tools(), error, "Alter")
}

/// Returns the command that grants permission to change ACLs, as a suffix for a message. It is
/// empty unless `refusal` is an authorization failure.
pub(crate) fn remedy(tools: &Tools, refusal: &Refusal) -> String {
    match refusal.code {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            format!("; {}", tools.remedy(&["Alter"], &["--cluster"]))
        }
        _ => String::new(),
    }
}

/// True if the ACL was certainly not created. After other errors it may exist.
pub(crate) fn is_certainly_not_created(refusal: &Refusal) -> bool {
    matches!(
        refusal.code,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::INVALID_REQUEST
            | ErrorCode::POLICY_VIOLATION
            | ErrorCode::SECURITY_DISABLED
            | ErrorCode::UNSUPPORTED_VERSION
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: ErrorCode) -> AdminError {
        AdminError::Refused {
            api: "DescribeAcls",
            subject: "ACLs".into(),
            refusal: Refusal {
                code,
                message: None,
            },
        }
    }

    #[test]
    fn an_authorization_error_names_the_command_that_grants_the_permission() {
        let error = refused(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        let logged = |side, operation| match acl_error(&Tools::example(side), &error, operation) {
            AclError::Round(RoundError::Failed(message)) => message,
            other => panic!("{other:?}"),
        };
        assert_eq!(
            logged(Side::Source, "Describe"),
            "DescribeAcls of ACLs was refused: CLUSTER_AUTHORIZATION_FAILED (31); grant it on the \
             source: kafka-acls.sh --bootstrap-server b:9092 --add --allow-principal \
             User:ANONYMOUS --operation Describe --cluster"
        );
        let disabled = refused(ErrorCode::SECURITY_DISABLED);
        assert_eq!(
            acl_error(&Tools::example(Side::Source), &disabled, "Describe"),
            AclError::NoAuthorizer(Side::Source)
        );
    }
}
