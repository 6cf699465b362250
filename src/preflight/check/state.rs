//! Checks the state topic, our rights on it, and the right to write control records. Must not
//! create or change anything: a creation is only validated.

use std::sync::Arc;

use truemirror_config as config;
use truemirror_coordinator::Unwritable;
use truemirror_domain::error_chain::chain;

use super::DESTINATION;
use super::permissions::{
    ALTER, CLUSTER_ACTION, DESCRIBE, DESCRIBE_CONFIGS, Operation, READ, WRITE, allowed, missing,
    takes_markers_with_alter,
};
use super::report::CheckReport;
use crate::survey::state::{creation, errors};
use crate::survey::{Connected, Remedy};

const TOPIC: &str = "state topic";
const PERMISSIONS: &str = "state topic permissions";
const MARKERS: &str = "right to write markers";

/// The effect of a missing right to write control records.
const WITHOUT: &str = "truemirror cannot mirror transactional topics, compacted topics or gaps (a \
                       partition becomes FAILED at the first offset that needs a control record), \
                       and a failover that must fence late appends waits for group.session_timeout \
                       instead and logs fenced=false";

/// Checks the state topic, or its creation.
pub(super) async fn topic(
    state: &config::State,
    destination: &Connected,
    report: &mut CheckReport,
) {
    let name: Arc<str> = state.topic.as_str().into();
    match Unwritable::find(&destination.cluster, &name, destination.time_limit).await {
        // The rows below name all missing rights.
        Ok(None | Some(Unwritable::Denied)) => {}
        Ok(Some(cause)) => {
            return report.fail(
                TOPIC,
                DESTINATION,
                cause.words(&name),
                cause.remedy(&destination.cluster, &name),
            );
        }
        Err(error) => report.warn(
            TOPIC,
            DESTINATION,
            format!("cannot check that {name} is writable: {error}"),
            destination.see_log(),
        ),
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
            return report.fail(
                TOPIC,
                DESTINATION,
                format!("{name}: {}", topic.error),
                remedy,
            );
        }
        // The first start of `run` creates the topic.
        None => match creation(state, destination).await {
            Ok(new) => {
                let found = format!(
                    "{name} would be created: {} partitions, replication factor {}",
                    new.partitions, new.replication_factor
                );
                report.ok(TOPIC, DESTINATION, found);
            }
            Err(error) => return report.fail(TOPIC, DESTINATION, error.found, error.remedy),
        },
    }

    permissions(&name, destination, report).await;
}

/// Checks an existing topic.
async fn existing(
    state: &config::State,
    partitions: usize,
    destination: &Connected,
    report: &mut CheckReport,
) {
    let name = &state.topic;
    // Without the right to read configs, the row about permissions reports it.
    let (errors, configs) = errors(state, partitions, destination).await;
    if errors.is_empty() {
        let policy = configs.get("cleanup.policy");
        let found = match policy.and_then(|policy| policy.value.as_deref()) {
            Some(policy) => format!("{name}, {partitions} partitions, cleanup.policy={policy}"),
            None => format!("{name}, {partitions} partitions"),
        };
        report.ok(TOPIC, DESTINATION, found);
    }
    for error in errors {
        report.fail(TOPIC, DESTINATION, error.found, error.remedy);
    }
}

/// Checks our rights on the topic.
async fn permissions(name: &Arc<str>, destination: &Connected, report: &mut CheckReport) {
    let Some((_, connection)) = destination.brokers.first() else {
        return;
    };

    let names = [Arc::clone(name)];
    let allowed = match allowed(connection, &names, destination.time_limit).await {
        Ok(allowed) => allowed,
        Err(error) => {
            return report.fail(
                PERMISSIONS,
                DESTINATION,
                chain(&error).to_string(),
                destination.see_log(),
            );
        }
    };

    // Brokers leave out topics without Describe.
    let bits = allowed.get(name).copied().unwrap_or_default();
    let command =
        |operations: &[&str]| Remedy::grant(&destination.tools, operations, &["--topic", name]);
    let lacking = missing(bits, &[WRITE, READ, DESCRIBE]);
    let lacking_for_configs = missing(bits, &[DESCRIBE_CONFIGS]);

    if !lacking.is_empty() {
        let operations: Vec<&str> = lacking.into_iter().chain(lacking_for_configs).collect();
        let found = format!("{} is missing for {name}", operations.join(", "));
        return report.fail(PERMISSIONS, DESTINATION, found, command(&operations));
    }
    if !lacking_for_configs.is_empty() {
        let found = format!(
            "DescribeConfigs is missing for {name}: truemirror cannot check that the topic is \
             compacted"
        );
        return report.warn(
            PERMISSIONS,
            DESTINATION,
            found,
            command(&lacking_for_configs),
        );
    }
    report.ok(
        PERMISSIONS,
        DESTINATION,
        "Write, Read, Describe, DescribeConfigs",
    );
}

/// Checks the right to write control records, which fill offsets without records and fence late
/// appends at `stop`. WriteTxnMarkers needs ClusterAction on the cluster; since Kafka 3.8, Alter is
/// enough (KIP-1037).
pub(super) async fn markers(destination: &Connected, report: &mut CheckReport) {
    let Some((_, connection)) = destination.brokers.first() else {
        return;
    };
    let enough: &[Operation] = if takes_markers_with_alter(connection) {
        &[ALTER, CLUSTER_ACTION]
    } else {
        &[CLUSTER_ACTION]
    };

    // Brokers list allowed operations only to users with Describe, which Alter implies.
    let remedy = if enough.contains(&ALTER) {
        let command = destination.tools.grant(&["Alter"], &["--cluster"]);
        format!("{command} (brokers before Kafka 3.8: ClusterAction)")
    } else {
        let operations = ["ClusterAction", "Describe"];
        destination.tools.grant(&operations, &["--cluster"])
    };

    let problem = match destination.rights().await {
        Ok(rights) => marker_problem(rights, enough),
        Err(error) => Some(format!(
            "{}; without this permission, {WITHOUT}",
            error.found
        )),
    };
    let Some(found) = problem else {
        let found = format!("{} on the cluster", operation_names(enough));
        return report.ok(MARKERS, DESTINATION, found);
    };
    let remedy = Remedy::with_grant(&destination.tools, remedy);
    report.warn(MARKERS, DESTINATION, found, remedy);
}

fn operation_names(operations: &[Operation]) -> String {
    let names: Vec<&str> = operations.iter().map(|operation| operation.name).collect();
    names.join(" or ")
}

/// Why truemirror cannot write control records. Any operation of `enough` is sufficient.
fn marker_problem(allowed: i32, enough: &[Operation]) -> Option<String> {
    if allowed == i32::MIN || !missing(allowed, &[DESCRIBE]).is_empty() {
        return Some(format!(
            "Describe on the cluster is missing, so check cannot verify the permission to write \
             control records. Without that permission, {WITHOUT}"
        ));
    }

    let lacks_all = missing(allowed, enough).len() == enough.len();
    lacks_all.then(|| {
        let enough = operation_names(enough);
        format!("{enough} on the cluster is missing: {WITHOUT}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_right_depends_on_the_version_and_unknown_rights_do_not_count() {
        const DESCRIBED: i32 = 1 << 8;
        let new = [ALTER, CLUSTER_ACTION];
        let old = [CLUSTER_ACTION];
        for (enough, allowed, message) in [
            (&new[..], DESCRIBED | 1 << 7, None),
            (&new, DESCRIBED | 1 << 9, None),
            (&new, DESCRIBED, Some("Alter or ClusterAction on")),
            (&new, 1 << 9, Some("Describe on the cluster is missing")),
            (&new, 0, Some("Describe on the cluster is missing")),
            (&new, i32::MIN, Some("Describe on the cluster is missing")),
            (&old, DESCRIBED | 1 << 9, None),
            (&old, DESCRIBED | 1 << 7, Some("ClusterAction on")),
        ] {
            let found = marker_problem(allowed, enough);
            assert_eq!(found.is_some(), message.is_some(), "{allowed:b}: {found:?}");
            if let (Some(found), Some(message)) = (found, message) {
                for message in [message, "compacted topics", "FAILED", "fenced=false"] {
                    assert!(found.contains(message), "{message} in {found}");
                }
            }
        }
    }
}
