//! The blockers of a repair: reasons why truemirror must not delete or truncate a diverged
//! destination topic yet, such as a missing permission that a later step needs. Each has a message
//! for operators that includes the remedy.

use std::fmt;

use truemirror_domain::error_chain::chain;
use truemirror_domain::side::{BySide, Side};
use truemirror_kafka::admin::{AdminError, is_retriable_admin_error};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::PREFIXED;
use truemirror_wire::error_code::ErrorCode;

use super::unknown::Unknown;

/// A step that would fail after the diverged records have been removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairBlocker {
    /// A permission is missing. truemirror continues automatically once it is granted.
    MissingPermission {
        side: Side,
        operations: Vec<&'static str>,
        resource: Resource,
        /// The step that needs it, worded to complete "truemirror needs it to ...".
        purpose: &'static str,
    },
    /// The destination rejects the step for another reason. truemirror continues automatically once
    /// that changes.
    Refused(String),
    /// An operator must change the configuration.
    Fatal(String),
}

/// The resource of an ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    Cluster,
    Topic(String),
    TopicPrefix(String),
    TransactionalIds,
}

impl Resource {
    /// The resource as arguments of `kafka-acls.sh`.
    fn arguments(&self) -> Vec<&str> {
        match self {
            Self::Cluster => vec!["--cluster"],
            Self::Topic(topic) => vec!["--topic", topic],
            Self::TopicPrefix(prefix) => [["--topic", prefix], PREFIXED].concat(),
            Self::TransactionalIds => vec!["--transactional-id", "*"],
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the cluster"),
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::TopicPrefix(prefix) => write!(f, "the topics {prefix}*"),
            Self::TransactionalIds => f.write_str("all transactional ids"),
        }
    }
}

impl RepairBlocker {
    /// The blocker for a missing Describe permission on transactional ids. Without it the
    /// transaction coordinators list nothing, as if no transaction were open.
    pub fn hidden_transactions() -> Self {
        Self::MissingPermission {
            side: Side::Destination,
            operations: vec!["Describe"],
            resource: Resource::TransactionalIds,
            purpose: "check that no open transaction will write its marker to the recreated topic",
        }
    }

    pub(super) fn no_control_records() -> Self {
        Self::MissingPermission {
            side: Side::Destination,
            operations: vec!["ClusterAction"],
            resource: Resource::Cluster,
            purpose: "write the control records that mirroring needs (since Kafka 3.8, Alter is \
                      sufficient)",
        }
    }

    /// Returns the message for operators, including the remedy.
    pub fn message(&self, clusters: BySide<&Cluster>) -> String {
        match self {
            Self::Refused(message) | Self::Fatal(message) => message.clone(),
            Self::MissingPermission {
                side,
                operations,
                resource,
                purpose,
            } => {
                let remedy = clusters[*side]
                    .tools()
                    .remedy(operations, &resource.arguments());
                let operations = operations.join(", ");
                format!(
                    "truemirror needs {operations} on {resource} on the {side} to {purpose}; \
                     {remedy}"
                )
            }
        }
    }

    /// Converts a rejected validation into a blocker, or into `Unknown` if the error is retriable.
    /// `step` completes "the destination would refuse to ...".
    pub(super) fn from_refusal(error: AdminError, step: &str) -> Result<Self, Unknown> {
        let remedy = match error.code() {
            None | Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => return Err(Unknown::of(error)),
            Some(code) if is_retriable_admin_error(code) => return Err(Unknown::of(error)),
            Some(ErrorCode::INVALID_REPLICATION_FACTOR) => {
                "start more brokers, or set mirror.topics.replication_factor"
            }
            Some(ErrorCode::POLICY_VIOLATION) => {
                "change the destination's create.topic.policy.class.name or \
                 alter.config.policy.class.name"
            }
            Some(_) => "check the topic configs and the destination broker's log",
        };

        Ok(Self::Refused(format!(
            "the destination would refuse to {step}: {}; {remedy}",
            chain(&error)
        )))
    }
}

/// True if the request failed because of a missing permission.
pub(super) fn is_denied(error: &AdminError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    )
}

#[cfg(test)]
mod tests {
    use truemirror_kafka::admin::Refusal;

    use super::*;

    fn refused(code: ErrorCode) -> AdminError {
        AdminError::Refused {
            api: "CreateTopics",
            subject: "orders".into(),
            refusal: Refusal {
                code,
                message: None,
            },
        }
    }

    #[test]
    fn permanent_errors_are_blockers_with_a_remedy_and_retriable_ones_are_unknown() {
        let left_out = AdminError::LeftOut {
            api: "CreateTopics",
            subject: "orders".into(),
        };
        let cases = [
            (
                refused(ErrorCode::INVALID_REPLICATION_FACTOR),
                Some("start more brokers"),
            ),
            (
                refused(ErrorCode::POLICY_VIOLATION),
                Some("create.topic.policy.class.name"),
            ),
            (
                refused(ErrorCode::INVALID_CONFIG),
                Some("check the topic configs"),
            ),
            (refused(ErrorCode::THROTTLING_QUOTA_EXCEEDED), None),
            (refused(ErrorCode::NOT_CONTROLLER), None),
            (left_out, None),
        ];
        for (error, expected) in cases {
            match (RepairBlocker::from_refusal(error, "create it"), expected) {
                (Ok(RepairBlocker::Refused(message)), Some(remedy)) => {
                    assert!(message.contains(remedy), "{message}")
                }
                (Err(_), None) => {}
                (outcome, _) => panic!("{outcome:?} instead of {expected:?}"),
            }
        }
    }

    #[test]
    fn only_authorization_failures_count_as_a_missing_permission() {
        assert!(is_denied(&refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED)));
        assert!(is_denied(&refused(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)));
        assert!(!is_denied(&refused(ErrorCode::POLICY_VIOLATION)));
    }
}
