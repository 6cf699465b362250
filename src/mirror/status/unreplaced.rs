//! The metrics of the recreated topics that wait for an operator. No process owns their partitions,
//! so the mirror's coordinator reports them as FAILED.

use std::collections::BTreeSet;

use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;

use crate::context::Context;
use crate::partition::Partitions;

#[derive(Debug, Default)]
pub(super) struct UnreplacedPartitions(BTreeSet<TopicPartition>);

impl UnreplacedPartitions {
    pub(super) fn update(&mut self, owned: &Partitions, cx: &Context) {
        let states = &cx.parts.states;
        let mut current = BTreeSet::new();
        if states.coordinates(&cx.name) {
            current = states.model().unreplaced_partitions(&cx.name);
        }

        // The series of an owned partition belong to that partition.
        let is_unowned = |name: &TopicPartition| owned.key_of(name).is_none();
        current.retain(is_unowned);
        for name in self.0.difference(&current).filter(|name| is_unowned(name)) {
            cx.parts.metrics.remove_partition(&cx.name, name);
        }

        for name in &current {
            let metrics = cx.parts.metrics.partition(&cx.name, name);
            metrics.set_state(PartitionState::Failed);
            metrics.lag_seconds.set(f64::INFINITY);
        }
        self.0 = current;
    }

    pub(super) fn states(&self) -> impl Iterator<Item = PartitionState> {
        self.0.iter().map(|_| PartitionState::Failed)
    }
}
