//! The part of `truemirror plan` that lists the group configs that `run` would set or remove on the
//! destination. `domain::job_steps` chooses them.

use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::job_steps::group_config_step;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::copied_configs;
use truemirror_inventory::group_configs::synced_group_configs;
use truemirror_kafka::admin::Refusal;
use truemirror_kafka::consumer_groups::configs::read_group_configs;
use truemirror_wire::error_code::ErrorCode;

use crate::plan::rows::{Action, Row};
use crate::survey::{Connected, MirrorClusters};

const WHAT: &str = "group config";

/// One row for each config to set or to remove.
pub(super) async fn rows(clusters: &MirrorClusters<'_>) -> Vec<Row> {
    let rows = changes(clusters).await;
    rows.unwrap_or_else(|message| vec![clusters.note(WHAT, Action::Unknown, message)])
}

async fn changes(clusters: &MirrorClusters<'_>) -> Result<Vec<Row>, String> {
    let source = clusters.source;
    let destination = clusters.destination;
    let mirror = clusters.mirror.name.as_str().into();
    let records = clusters.states.group_records(&mirror, |_| true);
    let copied = copied_configs(&records);

    let at_source = synced_group_configs(
        &source.cluster,
        &clusters.mirror.groups.filter,
        &clusters.mirror.topics.filter,
        &copied.keys().cloned().collect(),
        source.time_limit,
    )
    .await;
    let at_source = at_source.map_err(|error| format!("{}: {}", source.name(), chain(&error)))?;

    let groups: Vec<Arc<str>> = at_source.keys().cloned().collect();
    let at_destination =
        read_group_configs(&destination.cluster, &groups, destination.time_limit).await;
    let at_destination =
        at_destination.map_err(|error| format!("{}: {}", destination.name(), chain(&error)))?;

    let references = clusters.states.group_config_references(&mirror);
    let mut rows = Vec::new();
    for (group, values) in at_source {
        let present = at_destination
            .as_ref()
            .and_then(|configs| configs.get(&group));
        match (values, present) {
            (Err(refusal), _) => rows.push(unreadable_row(clusters, source, &group, &refusal)),
            (_, Some(Err(refusal))) => {
                rows.push(unreadable_row(clusters, destination, &group, refusal))
            }
            (Ok(_), None) => {
                let message = format!(
                    "{} is older than Kafka 4.0 and does not support group configs",
                    destination.name()
                );
                rows.push(clusters.row(WHAT, &*group, Action::Leave).remark(message));
            }
            (Ok(values), Some(Ok(present))) => {
                let copied_before = copied.get(&group).cloned().unwrap_or_default();
                let configs = BySide {
                    source: &values,
                    destination: present,
                };
                let step = group_config_step(&group, configs, &copied_before, &references);
                rows.extend(step.changes.into_iter().map(|(key, value)| {
                    let row = clusters.row(WHAT, format!("{group} {key}"), Action::Set);
                    row.config_change(present.get(&key), value.as_deref())
                }));
            }
        }
    }
    Ok(rows)
}

/// The row of a group whose configs a cluster does not show.
fn unreadable_row(
    clusters: &MirrorClusters<'_>,
    connected: &Connected,
    group: &str,
    refusal: &Refusal,
) -> Row {
    let message = format!("on the {}: {refusal}", connected.cluster.side());
    if refusal.code != ErrorCode::GROUP_AUTHORIZATION_FAILED {
        return clusters.row(WHAT, group, Action::Unknown).remark(message);
    }

    let command = connected
        .tools
        .grant_denied(&["DescribeConfigs"], &["--group", group]);
    let row = clusters.row(WHAT, group, Action::Leave);
    row.remark(format!("{message}; {command}"))
}
