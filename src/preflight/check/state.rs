//! The part of `truemirror check` that covers the state topic. An existing topic must be writable
//! and correctly configured. For a missing one, the creation is only validated.

use std::sync::Arc;

use truemirror_config as config;
use truemirror_coordinator::Unwritable;
use truemirror_kafka::admin::new_topics::POLICY_ADVICE;

use super::missing_permissions;
use super::report::CheckReport;
use super::report::CheckResult::Fail;
use crate::survey::Connected;
use crate::survey::state::{creation, errors, in_force};

const TOPIC: &str = "state topic";

/// Checks the state topic, or its creation.
pub(super) async fn topic(
    state: &config::State,
    destination: &Connected,
    report: &mut CheckReport,
) {
    let state = &in_force(state, destination).await;
    let name: Arc<str> = state.topic.as_str().into();
    match Unwritable::find(&destination.cluster, &name, destination.time_limit).await {
        // The rows below name all missing permissions.
        Ok(None | Some(Unwritable::Denied)) => {}
        Ok(Some(cause)) => {
            report.fail(
                TOPIC,
                cause.words(&name),
                cause.remedy(&destination.cluster, &name),
            );
            return;
        }
        Err(error) => {
            report.warn(
                TOPIC,
                format!("cannot check that {name} is writable: {error}"),
                destination.see_log(),
            );
        }
    }

    match destination.listing.topics.get(&name) {
        Some(topic) if topic.error.is_none() => {
            existing(state, topic.partitions.len(), destination, report).await
        }
        Some(topic) => {
            let remedy = format!(
                "inspect the topic with {}",
                destination.tools.describe_topic(&name)
            );
            report.fail(TOPIC, format!("{name}: {}", topic.error), remedy);
            return;
        }
        // The first start of `run` creates the topic.
        None => match creation(state, destination).await {
            Ok(accepted) => {
                let new = accepted.topic;
                let found = format!(
                    "{name} would be created: {} partitions, replication factor {}",
                    new.partitions, new.replication_factor
                );
                report.ok(TOPIC, found);

                for concession in accepted.concessions {
                    let found = format!(
                        "{} accepts {name} only with {concession}",
                        destination.name()
                    );
                    let remedy = format!(
                        "truemirror works with this topic. To keep the value, {POLICY_ADVICE}"
                    );
                    report.warn(TOPIC, found, remedy);
                }
            }
            Err(error) => {
                report.add(TOPIC, Fail, error);
                return;
            }
        },
    }

    missing_permissions::state_topic(&name, destination, report).await;
}

/// Checks an existing topic.
async fn existing(
    state: &config::State,
    partitions: usize,
    destination: &Connected,
    report: &mut CheckReport,
) {
    let name = &state.topic;
    // A missing permission to read the configs is reported by the permissions check.
    let (errors, configs) = errors(state, partitions, destination).await;
    if errors.is_empty() {
        let policy = configs.get("cleanup.policy");
        let found = match policy.and_then(|policy| policy.value.as_deref()) {
            Some(policy) => format!("{name}, {partitions} partitions, cleanup.policy={policy}"),
            None => format!("{name}, {partitions} partitions"),
        };
        report.ok(TOPIC, found);
    }
    for error in errors {
        report.add(TOPIC, Fail, error);
    }
}
