//! `truemirror describe --groups`: prints the consumer groups of each mirror, with the cluster that
//! each reads from, its lag, and whether its offsets are in sync on the other cluster. A running
//! truemirror process computes these figures; this file only requests and formats them.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::readers::{Member, members_in_words};
use truemirror_readiness::applications::{Applications, ConsumedTopic, Group};
use truemirror_terminal::output::{plain_table, to_json};
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::DescribeApplicationsRequest;

use crate::operate::arguments::DescribeFlags;
use crate::operate::connection::server::{OperateError, ServerArgs, decode_report};

pub(crate) async fn request(
    listener: &ServerArgs,
    mirror: Option<&str>,
) -> Result<Vec<Applications>, OperateError> {
    let request = DescribeApplicationsRequest {
        mirror_names: Vec::from_iter(mirror.map(Arc::from)),
    };
    let response = listener.call("describe --groups", &request).await?;
    decode_report("describe --groups", listener, &response.report)
}

pub(crate) async fn description(
    listener: &ServerArgs,
    flags: &DescribeFlags,
) -> Result<String, OperateError> {
    let mut mirrors = request(listener, flags.mirror.as_deref()).await?;
    if mirrors.is_empty() {
        return Err(OperateError::no_such_mirror());
    }

    // A selected group keeps all of its topics, because they should move together.
    let selection = Selection::from_lists_or_all(&flags.topics);
    for mirror in &mut mirrors {
        mirror
            .topics
            .retain(|topic| selection.contains(&topic.name));
        mirror.groups.retain(|group| {
            group
                .topics
                .iter()
                .any(|topic| selection.contains(&topic.name))
        });
        mirror
            .sets
            .retain(|set| set.iter().any(|topic| selection.contains(topic)));
    }

    if flags.json {
        return Ok(to_json(&mirrors) + "\n");
    }
    Ok(Vec::from_iter(mirrors.iter().map(text)).join("\n"))
}

fn text(applications: &Applications) -> String {
    let mut parts = vec![table(applications)];

    if !applications.sets.is_empty() {
        let sets: Vec<_> = applications.sets.iter().map(|set| set.join(",")).collect();
        parts.push(format!(
            "Topics that should move together:\n  {}",
            sets.join("\n  ")
        ));
    }
    parts.extend(
        applications
            .errors
            .iter()
            .map(|error| format!("WARNING: groups may be missing: {error}")),
    );
    parts.extend(
        applications.producer_errors.iter().map(|error| {
            format!("WARNING: ask each team which topics it writes to, because {error}")
        }),
    );
    parts.join("\n\n") + "\n"
}

fn table(applications: &Applications) -> String {
    let header = [
        "GROUP",
        "TOPIC",
        "ACTIVE",
        "READS-FROM",
        "LAG",
        "OTHER-CLUSTER",
        "MEMBERS",
    ];
    let mut table = plain_table(&header, &[4]);
    let mirrored: BTreeSet<_> = applications
        .topics
        .iter()
        .map(|topic| &topic.name)
        .collect();
    let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());

    let mut consumed = BTreeSet::new();
    for group in &applications.groups {
        let members = members(group);
        for topic in &group.topics {
            consumed.insert(&topic.name);
            let without_active = if mirrored.contains(&topic.name) {
                "CONFLICT"
            } else {
                "not mirrored"
            };
            table.add_row([
                in_prose(&group.name).as_str(),
                &topic.name,
                topic.active.as_deref().unwrap_or(without_active),
                &or_dash(topic.reads_on.clone()),
                &or_dash(topic.lag.map(|lag| lag.to_string())),
                &offsets_on_other_cluster(topic, applications.errors.is_empty()),
                &members,
            ]);
        }
    }

    for topic in applications
        .topics
        .iter()
        .filter(|topic| !consumed.contains(&topic.name))
    {
        let active = topic.active.as_deref().unwrap_or("CONFLICT");
        table.add_row(["-", &topic.name, active, "-", "-", "-", "-"]);
    }
    table.trim_fmt()
}

fn offsets_on_other_cluster(topic: &ConsumedTopic, are_both_read: bool) -> String {
    match topic.behind {
        Some(0) => "in sync".to_owned(),
        Some(offsets) => format!("{offsets} behind"),
        None if topic.reads_on.is_none() => "-".to_owned(),
        None if are_both_read => "no offsets".to_owned(),
        None => "unknown".to_owned(),
    }
}

pub(crate) fn members(group: &Group) -> String {
    if group.members.is_empty() {
        return "idle".to_owned();
    }

    let clusters = group.members.iter().map(|(cluster, members)| {
        let members = members.iter().map(|member| Member {
            is_static: false,
            client_id: member.client_id.clone(),
            host: member.host.clone(),
        });
        format!(
            "on {cluster}: {}",
            members_in_words(&Vec::from_iter(members))
        )
    });
    Vec::from_iter(clusters).join("; ")
}
