//! The part of `truemirror check` that verifies that the offsets and configs of consumer groups can
//! be synced: truemirror must be able to see the groups on the source and to change them on the
//! destination.
//!
//! It neither commits offsets nor sends FindCoordinator, which would make the brokers create
//! `__consumer_offsets`.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::groups::{GroupKind, group_kind};
use truemirror_domain::topics::desired::Values;
use truemirror_kafka::admin::Refusal;
use truemirror_kafka::cluster::grants::with_flag;
use truemirror_kafka::consumer_groups::configs::{
    GroupConfigs, denied_to_alter, find_group_configs, read_group_configs,
};
use truemirror_kafka::consumer_groups::offsets::{GroupCallError, list_groups};
use truemirror_terminal::output::counted;
use truemirror_wire::error_code::ErrorCode;

use super::missing_permissions;
use super::report::CheckResult::Warn;
use super::report::{CheckReport, matches, some};
use crate::survey::{Connected, MirrorClusters, unread};

const CHECK: &str = "groups";
const CONFIGS: &str = "group configs";

/// Permissions are checked for only this many groups. The rest usually have the same ones.
const CHECKED_GROUPS: usize = 50;

/// Checks the groups of the source that the mirror's filter matches, and returns their number.
pub(super) async fn check(clusters: &MirrorClusters<'_>, report: &mut CheckReport) -> usize {
    if !clusters.mirror.groups.sync {
        report.ok(CHECK, "not synced: mirror.groups.sync = false");
        return 0;
    }

    let groups = matching_groups(clusters, report).await;
    report.ok(CHECK, matches("group", &groups));
    let some_groups = groups.get(..CHECKED_GROUPS).unwrap_or(&groups);
    missing_permissions::groups(clusters, some_groups, report).await;

    if let Err(error) = configs(clusters, report).await {
        report.add(CONFIGS, Warn, unread(&error));
    }
    groups.len()
}

/// The sorted groups of the source that the mirror selects. A broker that does not list its groups
/// gets a row.
async fn matching_groups(clusters: &MirrorClusters<'_>, report: &mut CheckReport) -> Vec<Arc<str>> {
    let source = clusters.source;
    let responses = source.on_each_broker(|connection| list_groups(connection, source.time_limit));

    let mut groups: BTreeSet<Arc<str>> = BTreeSet::new();
    for (broker, response) in responses.await {
        match response {
            Ok(listed) => {
                for group in listed {
                    let kind = group_kind(&group.protocol_type, &group.group_type);
                    let id = group.group_id.as_str();
                    if kind != GroupKind::Other && clusters.mirror.groups.filter.matches(id) {
                        groups.insert(id.into());
                    }
                }
            }
            // Usually temporary, while a coordinator is moving or loading.
            Err(error) => {
                let found = format!("broker {broker} of {}: {}", source.name(), chain(&error));
                report
                    .warn(
                        CHECK,
                        found,
                        "check again; if the error persists, see the broker's log",
                    )
                    .about(&format!("broker {broker}"));
            }
        }
    }
    groups.into_iter().collect()
}

/// Checks the permissions for group configs. They are optional, since records and offsets are
/// synced without them.
async fn configs(
    clusters: &MirrorClusters<'_>,
    report: &mut CheckReport,
) -> Result<(), GroupCallError> {
    let mirror = clusters.mirror;
    let source = clusters.source;
    let destination = clusters.destination;
    let is_selected = |group: &str| mirror.groups.filter.matches(group);
    let at_source = find_group_configs(
        &source.cluster,
        is_selected,
        std::iter::empty(),
        source.time_limit,
    );
    let at_source = at_source.await?.unwrap_or_default();

    let mut warn = |connected: &Connected, operations: &[&str], groups: &[Arc<str>]| {
        let found = format!(
            "{} is missing on {} for {}: their group configs are not synced",
            operations.join(" or "),
            connected.name(),
            some(groups)
        );
        let finding = connected.denied(found, operations, &with_flag("--group", groups));
        report.add(CONFIGS, Warn, finding);
    };

    let hidden = groups_with(&at_source, is_denied);
    if !hidden.is_empty() {
        warn(source, &["DescribeConfigs"], &hidden);
    }

    let groups = groups_with(&at_source, |values| {
        values.as_ref().is_ok_and(|values| !values.is_empty())
    });
    if groups.is_empty() {
        return Ok(());
    }

    let cluster = &destination.cluster;
    let timeout = destination.time_limit;
    let Some(at_destination) = read_group_configs(cluster, &groups, timeout).await? else {
        let found = format!(
            "{} is older than Kafka 4.0: the group configs of {} cannot be synced",
            destination.name(),
            some(&groups)
        );
        report.warn(CONFIGS, found, "upgrade its brokers");
        return Ok(());
    };

    let mut lacking = groups_with(&at_destination, is_denied);
    lacking.extend(denied_to_alter(cluster, &groups, timeout).await?);
    lacking.sort_unstable();
    lacking.dedup();

    if lacking.is_empty() {
        report.ok(
            CONFIGS,
            format!("AlterConfigs for {}", counted(groups.len(), "group")),
        );
    } else {
        warn(destination, &["DescribeConfigs", "AlterConfigs"], &lacking);
    }
    Ok(())
}

/// Returns up to `CHECKED_GROUPS` groups whose configs satisfy `fits`.
fn groups_with(
    configs: &GroupConfigs,
    fits: impl Fn(&Result<Values, Refusal>) -> bool,
) -> Vec<Arc<str>> {
    configs
        .iter()
        .filter(|(_, values)| fits(values))
        .map(|(group, _)| Arc::clone(group))
        .take(CHECKED_GROUPS)
        .collect()
}

fn is_denied(values: &Result<Values, Refusal>) -> bool {
    values
        .as_ref()
        .is_err_and(|refusal| refusal.code == ErrorCode::GROUP_AUTHORIZATION_FAILED)
}
