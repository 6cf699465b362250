//! The errors from setting or removing a write fence, the ACL with which a switch denies
//! writes on the source. The messages are written for operators.

use std::sync::Arc;

use truemirror_coordinator::Unavailable;
use truemirror_sync::access::acl_error::AclError;
use truemirror_sync::jobs::RoundError;

pub(crate) const OPT_OUT: &str = "Stop the producers and switch with --fence=false";

/// Why a write fence could not be set or removed. Each message is complete, with its cause and its
/// remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteFenceError {
    /// The source has no authorizer, so it would not enforce an ACL.
    #[error(
        "the active cluster has no authorizer (authorizer.class.name) and cannot deny writes: \
         stop the producers, and switch without --fence"
    )]
    NoAuthorizer,

    #[error(
        "ACLs do not apply to clients that authenticate with IAM: deny kafka-cluster:WriteData in \
         their policy, and switch without --fence"
    )]
    Iam,

    #[error("the write fence needs Alter on the cluster. {OPT_OUT}, or {remedy}")]
    MissingAlter { remedy: String },

    #[error(
        "the write fence would be the first ACL for {} on {cluster}. With \
         allow.everyone.if.no.acl.found=true, the first ACL on a topic locks out all its clients, \
         including truemirror. Switch without --fence, or first grant access to your clients, and \
         then to truemirror: {grant}",
        in_words(.topics)
    )]
    FirstAcl {
        cluster: String,
        topics: Vec<Arc<str>>,
        grant: String,
    },

    #[error(
        "the last switch or failover to {cluster} has not removed its ACL that denies Write on {} \
         yet: wait until truemirror describe shows STOPPED there",
        in_words(.topics)
    )]
    EarlierStop {
        cluster: String,
        topics: Vec<Arc<str>>,
    },

    #[error(
        "cannot set the write fence: truemirror no longer mirrors {}",
        in_words(.topics)
    )]
    NotMirrored { topics: Vec<Arc<str>> },

    /// The source's cluster ID has not been confirmed. truemirror changes ACLs only on the cluster
    /// that it knows as the mirror's source.
    #[error("{cluster} has not responded yet, or is not the cluster that was mirrored")]
    UnconfirmedSource { cluster: String },

    #[error(
        "cannot remove the write fence, so producers cannot write to {} on {cluster}: {cause}. \
         truemirror keeps trying. To remove it manually, run: {command}",
        in_words(.topics)
    )]
    NotRemoved {
        cluster: String,
        topics: Vec<Arc<str>>,
        cause: Box<Self>,
        command: String,
    },

    /// A request about ACLs has failed, and may succeed later.
    #[error("{0}")]
    Request(String),

    /// The cluster rejects a request about ACLs, for example because a permission is missing.
    #[error("{0}")]
    Rejected(String),

    #[error(transparent)]
    StateTopic(#[from] Unavailable),
}

impl WriteFenceError {
    /// Why no ACL can fence the source. `None` for an error that does not prove this, such as a
    /// missing permission.
    pub(crate) fn lasting_cause(&self) -> Option<String> {
        match self {
            Self::NoAuthorizer => Some("it has no authorizer".to_owned()),
            Self::Iam => Some("ACLs do not apply to its IAM clients".to_owned()),
            Self::FirstAcl { topics, .. } => Some(format!(
                "the fence would be the first ACL for {}, which can lock out all clients",
                in_words(topics)
            )),
            Self::MissingAlter { .. }
            | Self::Rejected(_)
            | Self::EarlierStop { .. }
            | Self::NotMirrored { .. }
            | Self::UnconfirmedSource { .. }
            | Self::NotRemoved { .. }
            | Self::Request(_)
            | Self::StateTopic(_) => None,
        }
    }
}

impl From<AclError> for WriteFenceError {
    fn from(error: AclError) -> Self {
        match error {
            AclError::NoAuthorizer(_) => Self::NoAuthorizer,
            AclError::Round(RoundError::Unreached(message) | RoundError::Retriable(message)) => {
                Self::Request(message)
            }
            AclError::Round(RoundError::Failed(message) | RoundError::AlreadyLogged(message)) => {
                Self::Rejected(message)
            }
        }
    }
}

/// Names the first topic, and counts the others.
pub(super) fn in_words(topics: &[Arc<str>]) -> String {
    match topics {
        [] => "no topic".to_owned(),
        [topic] => format!("topic {topic}"),
        [topic, others @ ..] => format!("topic {topic} and {} more", others.len()),
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::side::Side;

    use super::*;

    #[test]
    fn a_denied_or_failed_request_does_not_prove_that_the_source_cannot_be_fenced() {
        for (error, is_lasting) in [
            (AclError::NoAuthorizer(Side::Source), true),
            (AclError::Round(RoundError::Failed("denied".into())), false),
            (AclError::Round(RoundError::Unreached("ACLs".into())), false),
            (AclError::Round(RoundError::Retriable("busy".into())), false),
        ] {
            let error = WriteFenceError::from(error);
            assert_eq!(error.lasting_cause().is_some(), is_lasting, "{error}");
        }
    }
}
