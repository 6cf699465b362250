//! Reads both clusters once, and finds the active cluster of each topic. All reports of an inspector
//! begin with this. Must not make a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_coordinator::Pairing;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_inventory::ClusterInventory;
use truemirror_kafka::cluster::Topics;

use crate::view::MirrorView;
use crate::{Depth, Inspector, Measured};

/// The processes of the other site are not asked.
static UNMEASURED: Measured = Measured {
    observations: Observations::new(),
    jobs: None,
    is_regular_look: false,
};

/// Both clusters of a mirror at one time.
pub(crate) struct Situation<'i> {
    inspector: &'i Inspector,
    mirror: Arc<str>,
    facts: BySide<ClusterInventory>,
    /// The clusters whose state topic is not known to be read to its end.
    pub(crate) unread: Vec<Side>,
    reversed: Option<Pairing>,
    plans: Option<Plans>,
    active: BySide<BTreeSet<Arc<str>>>,
    conflicts: BTreeSet<Arc<str>>,
}

/// The plans of both mirrors of a pair, from the same listings.
struct Plans {
    /// The plan of this site's mirror.
    local: Plan,
    /// The plan of the mirror in the opposite direction.
    pair: Plan,
}

impl Inspector {
    pub(crate) async fn read_situation(&self, depth: Depth, time_limit: Duration) -> Situation<'_> {
        let facts = self.read_clusters(depth, time_limit).await;
        let mut unread = Vec::new();
        if depth >= Depth::Findings {
            unread = self.read_newest_states(&facts).await;
        }

        let pairing = self.pairing.as_deref();
        let reversed = pairing.map(Pairing::reversed);
        let plans = match pairing.zip(reversed.as_ref()) {
            Some((pairing, reversed)) => {
                Some(plan_both(pairing, reversed, &facts, time_limit).await)
            }
            None => None,
        };
        let plan = plans.as_ref().map(|plans| &plans.local);

        let mirror = Arc::from(self.mirror.name.as_str());
        let mut directions = self.directions(&mirror, plan);
        // A topic that both clusters have lost has no clients.
        directions.retain(|name, _| {
            !facts.source.lacks_topic(name) || !facts.destination.lacks_topic(name)
        });
        if let Some((pairing, plan)) = pairing.zip(plan)
            && pairing.names.is_one_file
            && plan.link == Link::NeverRan
        {
            direct_first_topics(&mut directions, plan, &facts);
        }
        let topics_at = |direction: Direction| -> BTreeSet<Arc<str>> {
            let topics = directions
                .iter()
                .filter(|(_, of_topic)| **of_topic == direction);
            topics.map(|(name, _)| Arc::clone(name)).collect()
        };

        Situation {
            inspector: self,
            mirror,
            facts,
            unread,
            reversed,
            plans,
            active: BySide {
                source: topics_at(Direction::Source),
                destination: topics_at(Direction::Destination),
            },
            conflicts: topics_at(Direction::Conflict),
        }
    }

    async fn read_clusters(&self, depth: Depth, time_limit: Duration) -> BySide<ClusterInventory> {
        // Only a pair has processes beside the source.
        let source_group = self.pairing.is_some().then_some(&self.group);
        let read = async |side: Side, group| {
            let mut inventory = ClusterInventory::unasked(
                &self.clusters[side],
                &self.cluster_names[side],
                time_limit,
            );
            match depth {
                Depth::Names => {}
                Depth::Contact => {
                    inventory
                        .read(Topics::Named(self.recorded_rescue_topics(side)), group)
                        .await
                }
                Depth::Findings | Depth::Lag => inventory.read(Topics::All, group).await,
            }
            inventory
        };

        let (source, destination) = tokio::join!(
            read(Side::Source, source_group),
            read(Side::Destination, Some(&self.group)),
        );
        BySide {
            source,
            destination,
        }
    }

    /// The cluster that clients use for each topic. Without a pair, only a stop moves them.
    pub fn directions(
        &self,
        mirror: &Arc<str>,
        plan: Option<&Plan>,
    ) -> BTreeMap<Arc<str>, Direction> {
        if let Some(plan) = plan {
            let topics = plan.topics.iter();
            return topics
                .map(|(name, topic)| (Arc::clone(name), topic.direction))
                .collect();
        }

        let mut directions = self
            .states
            .pick_topics(mirror, |topic| match topic.desired {
                DesiredState::Stopped => Some(Direction::Destination),
                DesiredState::Mirroring | DesiredState::Paused => Some(Direction::Source),
            });
        let finished = self.states.finished(mirror);
        directions.retain(|topic, _| !finished.has(topic));
        directions
    }
}

impl Situation<'_> {
    /// The mirror of this site.
    pub(crate) fn local(&self) -> MirrorView<'_> {
        MirrorView {
            inspector: self.inspector,
            mirror: &self.mirror,
            is_local: true,
            states: &self.inspector.states,
            pair_states: self.reversed.as_ref().map(Pairing::states),
            pairing: self.inspector.pairing.as_deref(),
            plan: self.plans.as_ref().map(|plans| &plans.local),
            measured: &UNMEASURED,
            source: &self.facts.source,
            destination: &self.facts.destination,
            active_at_source: &self.active.source,
            active_at_destination: &self.active.destination,
            conflicts: &self.conflicts,
        }
    }

    /// The mirror at the other site of a pair.
    pub(crate) fn pair(&self) -> Option<MirrorView<'_>> {
        let reversed = self.reversed.as_ref()?;
        Some(MirrorView {
            pairing: Some(reversed),
            plan: self.plans.as_ref().map(|plans| &plans.pair),
            ..self
                .local()
                .reversed(&reversed.names.mirror, reversed.states())
        })
    }
}

/// Before its first copy no record gives a topic its direction. The file of a pair names the active
/// cluster, so the site that starts first must not take itself for the standby.
fn direct_first_topics(
    directions: &mut BTreeMap<Arc<str>, Direction>,
    plan: &Plan,
    facts: &BySide<ClusterInventory>,
) {
    let standby = match plan.new_topics {
        Direction::Source => &facts.destination,
        Direction::Destination => &facts.source,
        Direction::Conflict | Direction::Open => return,
    };

    for (name, direction) in directions {
        if *direction == Direction::Open && standby.lacks_topic(name) {
            *direction = plan.new_topics;
        }
    }
}

async fn plan_both(
    pairing: &Pairing,
    reversed: &Pairing,
    facts: &BySide<ClusterInventory>,
    time_limit: Duration,
) -> Plans {
    let source = facts.source.metadata();
    let destination = facts.destination.metadata();
    let listings = timeout(time_limit, pairing.list(source, destination)).await;
    let listings = listings.unwrap_or_else(|_| pairing.list_names(source, destination));

    Plans {
        local: pairing.plan_by(&listings),
        pair: reversed.plan_by(&listings.reversed()),
    }
}
