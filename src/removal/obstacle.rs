//! Why truemirror may not delete or cut a log now, as a message for operators. Must not send a
//! request.

use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_kafka::admin::{AdminError, passes};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::PREFIXED;
use truemirror_wire::error_code::ErrorCode;

use super::subject::Unknown;

/// A step that would fail after the removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A right is missing. truemirror goes on by itself after the grant.
    Right {
        side: Side,
        operations: Vec<&'static str>,
        resource: Resource,
        /// The step, as the end of "truemirror needs it to".
        purpose: &'static str,
    },
    /// The destination refuses the step for another reason. truemirror goes on by itself when this
    /// changes.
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

impl Obstacle {
    /// Without this right the coordinators show no transaction, which would look like none being
    /// open.
    pub fn hidden_transactions() -> Self {
        Self::Right {
            side: Side::Destination,
            operations: vec!["Describe"],
            resource: Resource::TransactionalIds,
            purpose: "see that no open transaction will write its marker into the new copy",
        }
    }

    /// The obstacle with its remedy.
    pub fn message(&self, source: &Cluster, destination: &Cluster) -> String {
        match self {
            Self::Refused(message) | Self::Fatal(message) => message.clone(),
            Self::Right {
                side,
                operations,
                resource,
                purpose,
            } => {
                let (name, arguments) = match resource {
                    Resource::Cluster => ("the cluster".to_owned(), vec!["--cluster"]),
                    Resource::Topic(topic) => (format!("topic {topic}"), vec!["--topic", topic]),
                    Resource::TransactionalIds => (
                        "all transactional ids".to_owned(),
                        vec!["--transactional-id", "*"],
                    ),
                    Resource::TopicPrefix(prefix) => (
                        format!("the topics {prefix}*"),
                        [["--topic", prefix], PREFIXED].concat(),
                    ),
                };
                let cluster = match side {
                    Side::Source => source,
                    Side::Destination => destination,
                };
                format!(
                    "truemirror lacks {} on {name} at the {side} to {purpose}; {}",
                    operations.join(", "),
                    cluster.tools().remedy(operations, &arguments)
                )
            }
        }
    }

    /// The obstacle behind a refused validation. `step` is the end of "the destination would refuse
    /// to".
    pub(super) fn of_refusal(error: AdminError, step: &str) -> Result<Self, Unknown> {
        let remedy = match error.code() {
            None | Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => return Err(Unknown::of(error)),
            Some(code) if passes(code) => return Err(Unknown::of(error)),
            Some(ErrorCode::INVALID_REPLICATION_FACTOR) => {
                "start more brokers, or set mirror.topics.replication_factor"
            }
            Some(ErrorCode::POLICY_VIOLATION) => {
                "change the destination's create.topic.policy.class.name or \
                 alter.config.policy.class.name"
            }
            Some(_) => "look at the configs of the topic and at the destination broker's log",
        };
        Ok(Self::Refused(format!(
            "the destination would refuse to {step}: {}; {remedy}",
            chain(&error)
        )))
    }
}

/// True if a right is the cause of the refusal.
pub(super) fn is_denied(error: &AdminError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    )
}
