//! The errors of the steps that create, configure, restore or repair a destination topic. It
//! classifies Kafka's errors as retriable or as needing an operator, and adds a remedy to the
//! latter. The reconciler decides when to retry.

use std::sync::Arc;

use truemirror_coordinator::Unavailable;
use truemirror_domain::error_chain::chain;
use truemirror_domain::reasons::Reason;
use truemirror_kafka::admin::new_topics::POLICY_ADVICE;
use truemirror_kafka::admin::{AdminError, Refusal, is_retriable_admin_error};
use truemirror_kafka::cluster::ClusterError;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::connection::RequestError;
use truemirror_removal::Unknown;
use truemirror_wire::error_code::ErrorCode;

use crate::access::acl_error::AclError;
use crate::configs::final_changes::PlanError;
use crate::jobs::RoundError;

/// The `replication_factor` for [`refused`] if the request names none.
pub(super) const NO_REPLICATION_FACTOR: i16 = -1;

/// Why a step was not done.
#[derive(Clone, Debug)]
pub(super) enum StepError {
    /// The step is retried, and logged only at DEBUG. Usually a broker was unreachable, which is
    /// reported once for the cluster.
    Unreached(String),
    /// The step is retried. An election is in progress, or the cluster is slow. The message is
    /// logged once, and again only when it changes.
    Waiting(String),
    /// A cluster rejects the step, and an operator should read why. The step is retried, because
    /// the cluster may allow it later.
    Refused(Reason),
}

impl StepError {
    /// A rejection without a specific reason code.
    pub(super) fn refusal(facts: impl Into<String>) -> Self {
        Self::Refused(Reason::without_code(facts))
    }

    /// The error as it is shown for a blocked repair.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Unreached(message) | Self::Waiting(message) => message.clone(),
            Self::Refused(reason) => reason.to_string(),
        }
    }
}

impl From<PlanError> for StepError {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::States(error) => error.into(),
            PlanError::Request(error) => error.into(),
        }
    }
}

impl From<Unknown> for StepError {
    fn from(unknown: Unknown) -> Self {
        Self::Waiting(unknown.to_string())
    }
}

impl From<ConnectError> for StepError {
    fn from(error: ConnectError) -> Self {
        Self::Unreached(chain(&error).to_string())
    }
}

impl From<RequestError> for StepError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::UnsupportedVersion(error) => Self::refusal(error.to_string()),
            RequestError::NotSent { .. } | RequestError::Lost { .. } => {
                Self::Unreached(chain(&error).to_string())
            }
            error => Self::Waiting(chain(&error).to_string()),
        }
    }
}

impl From<ClusterError> for StepError {
    fn from(error: ClusterError) -> Self {
        Self::Unreached(chain(&error).to_string())
    }
}

impl From<AclError> for StepError {
    fn from(error: AclError) -> Self {
        match error {
            AclError::Round(RoundError::Unreached(message)) => Self::Unreached(message),
            AclError::Round(RoundError::Retriable(message)) => Self::Waiting(message),
            AclError::Round(RoundError::Failed(message) | RoundError::AlreadyLogged(message)) => {
                Self::refusal(message)
            }
            AclError::NoAuthorizer(side) => Self::refusal(format!("the {side} has no authorizer")),
        }
    }
}

impl From<Unavailable> for StepError {
    fn from(reason: Unavailable) -> Self {
        Self::Unreached(reason.to_string())
    }
}

pub(super) fn describe_refused(tools: &Tools, topic: &Arc<str>, refusal: Refusal) -> StepError {
    let error = AdminError::Refused {
        api: "DescribeConfigs",
        subject: Arc::clone(topic),
        refusal,
    };
    refused(
        error,
        tools,
        topic,
        "DescribeConfigs",
        NO_REPLICATION_FACTOR,
    )
}

/// Converts the error of an admin request into the error of a step. A non-retriable error gets a
/// remedy for the operator. `operation` is the ACL operation that the request needs.
pub(super) fn refused(
    error: AdminError,
    tools: &Tools,
    topic: &str,
    operation: &str,
    replication_factor: i16,
) -> StepError {
    let code = match &error {
        AdminError::Request(error) => return error.clone().into(),
        AdminError::Refused { refusal, .. } => refusal.code,
        _ => return StepError::Waiting(error.to_string()),
    };

    let side = tools.side();
    let remedy = match code {
        code if is_retriable_admin_error(code) => {
            return StepError::Waiting(chain(&error).to_string());
        }
        // Throttling is not a failure: the connection waits as long as the broker told it to.
        ErrorCode::THROTTLING_QUOTA_EXCEEDED => {
            return StepError::Waiting(format!(
                "{} (the {side}'s controller_mutation_rate quota)",
                chain(&error)
            ));
        }
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            tools.remedy(&[operation], &["--topic", topic])
        }
        ErrorCode::INVALID_REPLICATION_FACTOR if replication_factor < 0 => {
            "the destination's default.replication.factor is larger than its number of brokers: \
             start more brokers, or set mirror.topics.replication_factor"
                .to_owned()
        }
        ErrorCode::INVALID_REPLICATION_FACTOR => format!(
            "mirror.topics.replication_factor = {replication_factor} needs as many brokers: start \
             more, or lower it"
        ),
        ErrorCode::POLICY_VIOLATION => format!(
            "{POLICY_ADVICE}, or create the topic by hand with the source's number of partitions, \
             or exclude the topic"
        ),
        ErrorCode::INVALID_CONFIG => format!(
            "the {side} does not take a config: name its key in mirror.topics.config_exclude, or \
             set it by hand with {} --add-config KEY=VALUE",
            tools.topic_configs("--alter", topic)
        ),
        _ => "truemirror retries".to_owned(),
    };
    StepError::Refused(Reason::without_code(chain(&error).to_string()).with_remedy(remedy))
}

/// Why a repair leaves the topic as it is.
#[derive(Debug)]
pub(super) enum RepairError {
    /// An operator must act.
    Fatal(String),
    /// The step is tried again.
    Retriable(StepError),
}

impl From<StepError> for RepairError {
    fn from(error: StepError) -> Self {
        Self::Retriable(error)
    }
}

impl From<Unknown> for RepairError {
    fn from(unknown: Unknown) -> Self {
        Self::Retriable(unknown.into())
    }
}

/// The error for a rejected change of a topic's configs.
pub(super) fn refused_configs(error: AdminError, tools: &Tools, topic: &str) -> StepError {
    refused(error, tools, topic, "AlterConfigs", NO_REPLICATION_FACTOR)
}

#[cfg(test)]
mod tests {
    use truemirror_domain::side::Side;

    use super::*;

    #[test]
    fn rejected_admin_requests_get_a_remedy_and_retriable_errors_only_wait() {
        let cases = [
            (29, true, "--operation Create --topic t"),
            (31, true, "kafka-acls.sh"),
            (38, true, "replication_factor = 3 needs"),
            (44, true, "policy"),
            (40, true, "config_exclude"),
            (-1, true, "UNKNOWN_SERVER_ERROR (-1): words"),
            (89, false, "controller_mutation_rate"),
            (41, false, "NOT_CONTROLLER"),
            (7, false, "REQUEST_TIMED_OUT"),
        ];
        for (code, is_refusal, part) in cases {
            let error = AdminError::Refused {
                api: "CreateTopics",
                subject: "t".into(),
                refusal: Refusal {
                    code: ErrorCode(code),
                    message: Some("words".into()),
                },
            };
            let error = refused(error, &Tools::example(Side::Destination), "t", "Create", 3);
            let (found, text) = match error {
                StepError::Refused(reason) => (true, reason.message()),
                StepError::Waiting(text) | StepError::Unreached(text) => (false, text),
            };
            assert_eq!(found, is_refusal, "{code}: {text}");
            assert!(text.contains(part) && text.contains("words"), "{text}");
        }
    }
}
