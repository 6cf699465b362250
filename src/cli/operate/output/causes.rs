//! Groups partitions by their state and the reason for it, so that a command's output reports each
//! cause once ("orders-0, orders-1 are FAILED") instead of once per partition.

use std::collections::BTreeMap;

use truemirror_domain::reasons::Reason;
use truemirror_domain::types::TopicPartition;
use truemirror_terminal::output::abridged;
use truemirror_wire::mirror_rpc::{DescribedMirrorPartition, DescribedMirrorTopic};

const NAMED_PARTITIONS: usize = 5;

/// The partitions that share a state and a reason code.
pub(crate) struct Cause<'d> {
    pub(crate) partitions: Vec<TopicPartition>,
    pub(crate) state: &'d str,
    /// The reason of the first partition. Those of the others may mention other offsets.
    pub(crate) reason: Option<String>,
}

impl Cause<'_> {
    /// A phrase such as "orders-0, orders-1 are FAILED".
    pub(crate) fn subject(&self) -> String {
        let names: Vec<_> = self.partitions.iter().map(ToString::to_string).collect();
        in_state(&names, self.state)
    }
}

/// A phrase that says that these topics or partitions are in `state`.
pub(crate) fn in_state(names: &[impl AsRef<str>], state: &str) -> String {
    let verb = if names.len() == 1 { "is" } else { "are" };
    format!("{} {verb} {state}", abridged(names, NAMED_PARTITIONS))
}

pub(crate) fn by_cause<'d>(
    topics: &[&'d DescribedMirrorTopic],
    is_concerned: impl Fn(&DescribedMirrorPartition) -> bool,
) -> Vec<Cause<'d>> {
    let mut causes = BTreeMap::new();
    for topic in topics {
        for partition in topic.partitions.iter().filter(|one| is_concerned(one)) {
            let state = &*partition.state_value;
            let reason = partition.reason.as_deref();
            let code_or_text = reason.map(|reason| reason.code_name().unwrap_or(&reason.facts));

            let cause = causes
                .entry((state, code_or_text))
                .or_insert_with(|| Cause {
                    partitions: Vec::new(),
                    state,
                    reason: reason.map(Reason::to_string),
                });
            cause.partitions.push(TopicPartition::of(
                &topic.topic_name,
                partition.partition_index,
            ));
        }
    }
    causes.into_values().collect()
}
