//! The facts about one mirror that all findings need. Must not make a finding.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::{Earlier, Pairing, ReadModel};
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::types::TopicId;
use truemirror_inventory::ClusterInventory;

use crate::words::in_command;
use crate::{Inspector, Measured};

/// One mirror of either site during an inspection. "Source" and "destination" are those of this
/// mirror, so the view of the pair has them the other way round.
#[derive(Clone, Copy)]
pub(crate) struct MirrorView<'v> {
    pub(crate) inspector: &'v Inspector,
    pub(crate) mirror: &'v Arc<str>,
    /// False for the mirror at the other site of a pair.
    pub(crate) is_local: bool,
    /// The state topic of the destination, which has the records of this mirror.
    pub(crate) states: &'v ReadModel,
    /// The state topic of the source, which has the records of the pair.
    pub(crate) pair_states: Option<&'v ReadModel>,
    pub(crate) pairing: Option<&'v Pairing>,
    /// The plan of a mirror that has a pair.
    pub(crate) plan: Option<&'v Plan>,
    /// Empty for the mirror at the other site, whose processes are not asked.
    pub(crate) measured: &'v Measured,
    pub(crate) source: &'v ClusterInventory,
    pub(crate) destination: &'v ClusterInventory,
    /// The topics that clients use at the source.
    pub(crate) active_at_source: &'v BTreeSet<Arc<str>>,
    /// The topics that clients use at the destination.
    pub(crate) active_at_destination: &'v BTreeSet<Arc<str>>,
    /// The topics that clients may use at both clusters.
    pub(crate) conflicts: &'v BTreeSet<Arc<str>>,
}

impl<'v> MirrorView<'v> {
    /// A `mirror` in the opposite direction, with the state topic of this source.
    pub(crate) const fn reversed(self, mirror: &'v Arc<str>, states: &'v ReadModel) -> Self {
        Self {
            mirror,
            is_local: false,
            states,
            pair_states: Some(self.states),
            source: self.destination,
            destination: self.source,
            active_at_source: self.active_at_destination,
            active_at_destination: self.active_at_source,
            ..self
        }
    }

    /// `None` for a topic that is not mirrored, or that has no single active cluster.
    pub(crate) fn active_side_of(&self, topic: &str) -> Option<Side> {
        let active = BySide {
            source: self.active_at_source,
            destination: self.active_at_destination,
        };
        Side::BOTH
            .into_iter()
            .find(|side| active[*side].contains(topic))
    }

    /// True if a switch would use this mirror, and false if the mirror stands by. In a pair, the
    /// verdict on such a mirror has the findings that are about both.
    pub(crate) fn leads(&self) -> bool {
        let has_topics = !self.active_at_source.is_empty() || !self.conflicts.is_empty();
        has_topics || (self.active_at_destination.is_empty() && self.is_local)
    }

    /// The topics that this mirror or its pair has recorded as finished.
    pub(crate) fn finished(&self) -> Finished {
        let own = self.states.finished(self.mirror);
        let follows_pair = self.is_local || self.plan.is_some_and(|plan| plan.link == Link::Mutual);
        let pairing = self.pairing.filter(|_| follows_pair);

        let mut finished = pairing.map(Pairing::finished_by_pair).unwrap_or_default();
        finished.topics.extend(own.topics);
        finished.is_whole_mirror |= own.is_whole_mirror;
        finished
    }

    /// The state topic on one cluster, if truemirror reads one there.
    pub(crate) fn states_on(&self, side: Side) -> Option<&ReadModel> {
        match side {
            Side::Source => self.pair_states.or_else(|| self.inspector.upstream.model()),
            Side::Destination => Some(self.states),
        }
    }

    /// Asks both state topics what earlier mirrors did.
    pub(crate) fn ask_earlier<T>(&self, ask: impl FnOnce(&Earlier<'_>) -> T) -> T {
        let destination_id = self.destination.cluster.cluster_id();
        ask(&Earlier {
            mirror: self.mirror,
            here: self.states,
            there: self.pair_states.zip(destination_id.as_ref()),
        })
    }

    pub(crate) const fn cluster(&self, side: Side) -> &ClusterInventory {
        match side {
            Side::Source => self.source,
            Side::Destination => self.destination,
        }
    }

    pub(crate) fn names(&self) -> BySide<&str> {
        BySide::from_fn(|side| self.cluster(side).name())
    }

    /// The ids of a topic in the listings; zero where a cluster does not list it.
    pub(crate) fn topic_ids(&self, topic: &str) -> BySide<TopicId> {
        BySide {
            source: self.source.topic_id(topic).unwrap_or_default(),
            destination: self.destination.topic_id(topic).unwrap_or_default(),
        }
    }

    /// The command line that shows the partitions of the mirror. For a pair, `describe` finds the
    /// direction that copies.
    pub(crate) fn describe_command(&self) -> String {
        match self.pairing {
            Some(_) => "truemirror describe".to_owned(),
            None => format!("truemirror describe --mirror {}", self.mirror),
        }
    }

    /// The last line of the remedy for a task that only an operator ends.
    pub(crate) fn dismissal(&self, topics: &[Arc<str>]) -> String {
        format!(
            "then dismiss this message: {}",
            self.command("recover", topics)
        )
    }

    /// The command line that applies `verb` to these topics of the mirror.
    pub(crate) fn command(&self, verb: &str, topics: &[Arc<str>]) -> String {
        let mirror = self.mirror;
        format!(
            "truemirror {verb} --mirror {mirror} --topics {}",
            in_command(topics)
        )
    }
}
