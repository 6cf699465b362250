//! Warns if a switch of only some topics would split an application across the two clusters, for
//! example a consumer group that reads one topic that moves and one that stays. The warning
//! suggests a command that moves the related topics together.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::names::abridged;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_readiness::applications::Applications;

use crate::operate::inspect::applications::members;
use crate::operate::output::clusters::Clusters;
use crate::operate::topics::TopicArgs;

const NAMED_TOPICS: usize = 10;

/// The warning for a switch of the `moving` topics; empty if it splits nothing.
pub(crate) fn warning(
    applications: &Applications,
    moving: &[Arc<str>],
    clusters: &Clusters,
) -> String {
    let source = clusters.names().source;
    let moving: BTreeSet<&str> = moving.iter().map(|name| &**name).collect();
    let moved = applications
        .topics
        .iter()
        .filter(|topic| clusters.is_destination(topic.active.as_deref()));
    let moved: BTreeSet<&str> = moved.map(|topic| topic.name.as_str()).collect();
    let stays = |name: &&str| !moving.contains(name) && !moved.contains(name);

    let mut lines = Vec::new();
    for error in applications
        .errors
        .iter()
        .chain(&applications.producer_errors)
    {
        lines.push(unknown(error));
    }
    for group in &applications.groups {
        let mut topics = group.topics.iter().map(|topic| topic.name.as_str());
        let staying: Vec<_> = topics.clone().filter(stays).collect();
        if !staying.is_empty() && topics.any(|name| moving.contains(name)) {
            lines.push(format!(
                "WARNING: group {} ({}) also reads {}, which will remain on {source}\n",
                in_prose(&group.name),
                members(group),
                abridged(&staying, NAMED_TOPICS)
            ));
        }
    }

    let touched = applications
        .sets
        .iter()
        .filter(|set| set.iter().any(|name| moving.contains(name.as_str())));
    let left_out: BTreeSet<_> = touched
        .flatten()
        .map(String::as_str)
        .filter(stays)
        .collect();
    if !left_out.is_empty() {
        let whole_sets = TopicArgs {
            topics: moving.union(&left_out).map(ToString::to_string).collect(),
            all: false,
        };
        lines.push(format!(
            "The same applications also use {}. To move the topics together, run: {}\n",
            abridged(&Vec::from_iter(left_out), NAMED_TOPICS),
            clusters.command("switch", &whole_sets)
        ));
    }
    lines.concat()
}

pub(crate) fn unknown(cause: &str) -> String {
    format!(
        "WARNING: truemirror cannot tell whether this switch splits an application across the \
         clusters: {cause}\n"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn warning_for(moving: &[&str]) -> String {
        let applications = json!({
            "topics": [{"name": "moved", "active": "us"}],
            "groups": [
                {"name": "report", "topics": [{"name": "orders"}, {"name": "payments"}]},
                {"name": "shop", "topics": [{"name": "moved"}, {"name": "orders"}]},
            ],
            "sets": [["moved", "orders", "payments"], ["a", "b"]],
        });
        let moving: Vec<Arc<str>> = moving.iter().copied().map(Arc::from).collect();
        warning(
            &serde_json::from_value(applications).unwrap(),
            &moving,
            &Clusters::example(),
        )
    }

    #[test]
    fn a_switch_that_splits_an_idle_group_suggests_moving_its_topics_together() {
        assert_eq!(
            warning_for(&["orders"]),
            "WARNING: group report (idle) also reads payments, which will remain on eu\n\
             The same applications also use payments. To move the topics together, run: truemirror \
             switch --to us --topics 'orders,payments'\n"
        );
    }

    #[test]
    fn switching_all_remaining_topics_of_an_application_gives_no_warning() {
        assert_eq!(warning_for(&["orders", "payments"]), "");
    }
}
