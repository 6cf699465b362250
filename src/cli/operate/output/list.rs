//! Formats the output of `truemirror list`: a table of the mirrors, with the number of their topics
//! in each state. It sends no requests.

use std::sync::Arc;

use truemirror_domain::state_topic::state::PartitionState;
use truemirror_terminal::output::plain_table;
use truemirror_wire::mirror_rpc::{DescribedMirror, DescribedMirrorTopic, ListedMirror};

use super::show::state_of;

/// If the partitions of a topic have several states, the topic counts under the first of these.
const MOST_URGENT_FIRST: [PartitionState; 9] = [
    PartitionState::Failed,
    PartitionState::Unknown,
    PartitionState::LogTruncation,
    PartitionState::EpochFencing,
    PartitionState::Stopping,
    PartitionState::Pausing,
    PartitionState::Paused,
    PartitionState::Stopped,
    PartitionState::Mirroring,
];

/// A mirror, with the number of its topics in each state.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) mirror: ListedMirror,
    pub(crate) states: Vec<(PartitionState, usize)>,
}

/// Summaries of the `listed` mirrors, sorted by name. The states come from the mirrors in
/// `described`.
pub(crate) fn summaries(listed: Vec<ListedMirror>, described: &[DescribedMirror]) -> Vec<Summary> {
    let mut summaries: Vec<Summary> = listed
        .into_iter()
        .map(|mirror| summary(mirror, described))
        .collect();
    summaries.sort_by_key(|summary| Arc::clone(&summary.mirror.mirror_name));
    summaries
}

fn summary(mirror: ListedMirror, described: &[DescribedMirror]) -> Summary {
    let topic_states: Vec<PartitionState> = described
        .iter()
        .filter(|description| description.mirror_name == mirror.mirror_name)
        .flat_map(|description| &description.topics)
        .map(state_of_topic)
        .collect();

    let mut states = Vec::new();
    for state in MOST_URGENT_FIRST.into_iter().rev() {
        let count = topic_states.iter().filter(|other| **other == state).count();
        if count > 0 {
            states.push((state, count));
        }
    }
    Summary { mirror, states }
}

fn state_of_topic(topic: &DescribedMirrorTopic) -> PartitionState {
    let has = |state: &PartitionState| {
        topic
            .partitions
            .iter()
            .any(|partition| state_of(partition) == *state)
    };
    let mut states = MOST_URGENT_FIRST.into_iter();
    states.find(has).unwrap_or_default()
}

/// The table, with a final line feed.
pub(crate) fn table(mirrors: &[Summary]) -> String {
    if mirrors.is_empty() {
        return "No mirrors found\n".to_owned();
    }

    let or_dash = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    let header = [
        "MIRROR",
        "TOPICS",
        "STATES",
        "SOURCE-CLUSTER-ID",
        "SOURCE-BOOTSTRAP-SERVER",
    ];
    let mut table = plain_table(&header, &[1]);

    for Summary { mirror, states } in mirrors {
        let counts = states.iter().map(|(state, n)| format!("{n} {state}"));
        let counts: Vec<String> = counts.collect();
        let topics: usize = states.iter().map(|(_, count)| count).sum();
        table.add_row([
            mirror.mirror_name.to_string(),
            topics.to_string(),
            or_dash(&counts.join(", ")),
            or_dash(&mirror.source_cluster_id),
            or_dash(&mirror.source_bootstrap),
        ]);
    }
    table.trim_fmt() + "\n"
}

#[cfg(test)]
mod tests {
    use truemirror_wire::mirror_rpc::DescribedMirrorPartition;

    use super::*;

    #[test]
    fn a_topic_counts_once_under_its_most_urgent_state() {
        let topic = |states: &[&str]| DescribedMirrorTopic {
            partitions: states
                .iter()
                .map(|state| DescribedMirrorPartition {
                    state_value: (*state).into(),
                    ..DescribedMirrorPartition::default()
                })
                .collect(),
            ..DescribedMirrorTopic::default()
        };
        let described = DescribedMirror {
            mirror_name: "m".into(),
            topics: vec![
                topic(&["MIRRORING", "MIRRORING"]),
                topic(&["MIRRORING", "FAILED", "PAUSED"]),
                topic(&["STOPPED", "STOPPING"]),
                topic(&["MIRRORING"]),
            ],
            ..DescribedMirror::default()
        };
        let listed = |name: &str, source: &str| ListedMirror {
            mirror_name: name.into(),
            source_bootstrap: source.into(),
            ..ListedMirror::default()
        };
        let listed = vec![listed("new", "s:1"), listed("m", "s:2")];
        let found = summaries(listed, &[described]);
        let names: Vec<&str> = found.iter().map(|one| &*one.mirror.mirror_name).collect();
        assert_eq!(names, ["m", "new"]);
        let table = table(&found);
        assert!(
            table.contains("2 MIRRORING, 1 STOPPING, 1 FAILED"),
            "{table}"
        );
    }
}
