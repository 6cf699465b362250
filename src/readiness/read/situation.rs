//! The first step of every readiness report. It reads the metadata of both clusters, takes
//! snapshots of the state topic on each, and determines which cluster is active for each topic. In
//! a pair, the plan of each mirror says which topics it replicates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_coordinator::{Pairing, ReadModel, TopicSelector};
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_inventory::ClusterFacts;
use truemirror_kafka::cluster::Topics;

use super::connections::{Connections, read_both};
use crate::depth::Depth;
use crate::facts::situation::{Pair, PairedMirror, Setup, Situation};

impl Connections {
    #[truemirror_host::boxed]
    pub(crate) async fn read_situation(
        &self,
        setup: &Arc<Setup>,
        depth: Depth,
        time_limit: Duration,
    ) -> Situation {
        let facts = self.read_clusters(setup, depth, time_limit).await;
        let mut unread = Vec::new();
        if depth >= Depth::Findings {
            unread = self.read_newest_states(&facts, time_limit).await;
        }

        // Nothing is awaited between computing the plans and taking the snapshots, so that both
        // reflect the same content of the state topics.
        let pairing = self.pairing.as_deref();
        let pair = match pairing {
            Some(pairing) => Some(plan_both(pairing, &facts, time_limit).await),
            None => None,
        };
        let states = self.states.snapshot();
        let upstream = self.upstream.snapshot();

        let plan = pair.as_ref().map(|pair| &pair.local.plan);
        let mirror = Arc::from(setup.mirror.name.as_str());
        let mut directions = topic_directions(&states, &mirror, plan);

        // A topic that was deleted and recreated on the source is not mirrored again yet, but its
        // clients use the source.
        let recreated = states.recreated_topics(&mirror, facts.source.metadata());
        directions.extend(
            recreated
                .into_iter()
                .map(|topic| (topic, Direction::Source)),
        );
        if let Some(Pair {
            remote,
            remote_states,
            ..
        }) = &pair
        {
            let recreated =
                remote_states.recreated_topics(&remote.names.mirror, facts.destination.metadata());
            directions.extend(
                recreated
                    .into_iter()
                    .map(|topic| (topic, Direction::Destination)),
            );
        }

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

        let selector = TopicSelector::new(&mirror, &setup.mirror.topics.filter)
            .with_states(&states)
            .with_origins(&upstream, &self.clusters.destination);
        Situation {
            setup: Arc::clone(setup),
            depth,
            is_in_process: self.process_states.is_some(),
            mirror,
            clusters: facts,
            states,
            upstream,
            unread,
            selector,
            pair,
            active: BySide {
                source: topics_at(Direction::Source),
                destination: topics_at(Direction::Destination),
            },
            conflicts: topics_at(Direction::Conflict),
        }
    }

    async fn read_clusters(
        &self,
        setup: &Setup,
        depth: Depth,
        time_limit: Duration,
    ) -> BySide<ClusterFacts> {
        let readers = self.readers(time_limit);
        let read = |side: Side| async move {
            let topics = match depth {
                Depth::Names => return readers[side].unasked(&self.names[side]),
                Depth::Contact => Topics::Named(self.recorded_rescue_topics(setup, side)),
                Depth::Findings | Depth::Lag | Depth::Records | Depth::Switch | Depth::Finish => {
                    Topics::All
                }
            };
            // Only a pair has truemirror processes at the source's site.
            let has_processes = side == Side::Destination || self.pairing.is_some();
            let group = has_processes.then_some(&setup.group);
            let facts = readers[side].facts(&self.names[side], topics, group).await;
            let contacts = self.contacts.as_ref();
            ClusterFacts {
                is_up: contacts.is_some_and(|contacts| !contacts[side].is_down()),
                ..facts
            }
        };

        read_both(read).await
    }

    fn recorded_rescue_topics(&self, setup: &Setup, side: Side) -> Vec<Arc<str>> {
        let records = match (side, &self.pairing) {
            (Side::Source, Some(pairing)) => pairing.records().their_topics(),
            (Side::Source, None) => return Vec::new(),
            (Side::Destination, _) => self.states.topics(&setup.mirror.name.as_str().into()),
        };
        records
            .into_values()
            .filter_map(|record| record.rescue_topic)
            .collect()
    }
}

/// Returns, for each topic, the cluster that its clients use. Without a pair, that is the source
/// until mirroring of the topic is stopped, and then the destination.
pub(crate) fn topic_directions(
    states: &ReadModel,
    mirror: &Arc<str>,
    plan: Option<&Plan>,
) -> BTreeMap<Arc<str>, Direction> {
    if let Some(plan) = plan {
        let topics = plan.topics.iter();
        return topics
            .map(|(name, topic)| (Arc::clone(name), topic.direction))
            .collect();
    }

    let mut directions = states.pick_topics(mirror, |topic| match topic.desired {
        DesiredState::Stopped => Some(Direction::Destination),
        DesiredState::Mirroring | DesiredState::Paused => Some(Direction::Source),
    });
    let finished = states.finished(mirror);
    directions.retain(|topic, _| !finished.has(topic));
    directions
}

/// Sets the direction of topics that have never been mirrored, for which the state topics have
/// none. It comes from the pair's configuration file, which names the active cluster. Otherwise the
/// site that starts first would assume that it is the standby.
fn direct_first_topics(
    directions: &mut BTreeMap<Arc<str>, Direction>,
    plan: &Plan,
    facts: &BySide<ClusterFacts>,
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

async fn plan_both(pairing: &Pairing, facts: &BySide<ClusterFacts>, time_limit: Duration) -> Pair {
    let source = facts.source.metadata();
    let destination = facts.destination.metadata();
    let listings = timeout(time_limit, pairing.list(source, destination)).await;
    let listings = listings.unwrap_or_else(|_| pairing.list_names(source, destination));

    let reversed = pairing.reversed();
    Pair {
        local: PairedMirror {
            names: pairing.names.clone(),
            plan: pairing.plan_by(&listings),
        },
        remote: PairedMirror {
            names: reversed.names.clone(),
            plan: reversed.plan_by(&listings.reversed()),
        },
        remote_states: reversed.states().snapshot(),
    }
}
