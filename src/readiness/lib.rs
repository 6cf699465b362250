//! The one verdict on whether applications could move to the copy: obstacles and tasks, each with
//! its remedy. `switch`, `stop`, `check`, `status`, the page and a metric show it. Must not change
//! anything.
//!
//! The verdict follows from both clusters and their state topics alone. So each process of either
//! site, and a command without any process, gives the same verdict.

mod clusters;
mod conflict;
mod direction;
mod foreign_writes;
mod late_start;
mod mirror;
mod processes;
mod rights;
mod tasks;
mod topics;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::{Config, Mirror, NamePatterns};
use truemirror_coordinator::{Pairing, ReadModel, TopicSelector, Upstream};
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Direction as Side;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_kafka::cluster::Cluster;
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use self::clusters::Seen;
use self::direction::Direction;
pub use self::processes::{blocked_command, blocked_stop};
pub use self::verdict::{ClusterState, Finding, Process, Report, Severity, Verdict};

/// How much an inspection asks the clusters. Each depth includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// No request.
    Names,
    /// Whether the clusters answer, and their processes.
    Contact,
    Findings,
    Lag,
}

impl Depth {
    const ALL: [Self; 4] = [Self::Names, Self::Contact, Self::Findings, Self::Lag];

    pub fn of(request: &DescribeReadinessRequest) -> Self {
        (0..)
            .zip(Self::ALL)
            .find(|(number, _)| *number == request.depth)
            .map_or(Self::Lag, |(_, depth)| depth)
    }

    pub fn request(self, mirror: Option<&str>, patience: Duration) -> DescribeReadinessRequest {
        DescribeReadinessRequest {
            mirror_names: mirror.map(Arc::from).into_iter().collect(),
            depth: (0..)
                .zip(Self::ALL)
                .find(|(_, depth)| *depth == self)
                .map_or(0, |(number, _)| number),
            patience_ms: patience.as_millis().try_into().unwrap_or(i32::MAX),
            ..DescribeReadinessRequest::default()
        }
    }
}

/// Inspects one mirror and its pair.
pub struct Inspector {
    mirror: Mirror,
    ignored_principals: NamePatterns,
    group: Arc<str>,
    state_topic: String,
    /// These have the source first.
    names: BySide<String>,
    clusters: [Cluster; 2],
    states: ReadModel,
    selector: TopicSelector,
    pairing: Option<Arc<Pairing>>,
}

impl Inspector {
    /// `states` is the state topic of the destination, and `upstream` that of the source.
    pub fn new(
        config: &Config,
        mirror: &Mirror,
        clusters: [&Cluster; 2],
        (states, upstream): (&ReadModel, &Upstream),
        pairing: Option<Arc<Pairing>>,
    ) -> Self {
        let [_, destination] = clusters;
        Self {
            selector: TopicSelector::new(&mirror.name, &mirror.topics.filter)
                .with_origins(upstream, destination),
            mirror: mirror.clone(),
            ignored_principals: mirror.acls.ignore_principals.clone(),
            group: config.group.id.as_str().into(),
            state_topic: config.state.topic.clone(),
            names: config.cluster_names(mirror),
            clusters: clusters.map(Cluster::clone),
            states: states.clone(),
            pairing,
        }
    }

    /// The verdict on the mirror, and then that on its pair. Each step waits for a cluster for at
    /// most `patience`.
    #[truemirror_host::boxed]
    pub async fn inspect(&self, depth: Depth, patience: Duration) -> Vec<Verdict> {
        let [source, destination] = &self.clusters;
        let BySide {
            source: from,
            destination: to,
        } = &self.names;
        let (source, destination) = tokio::join!(
            Seen::read(
                source,
                from,
                self.pairing.as_ref().map(|_| &self.group),
                depth,
                patience
            ),
            Seen::read(destination, to, Some(&self.group), depth, patience),
        );
        let mirror = Arc::from(self.mirror.name.as_str());
        let pairing = self.pairing.as_deref();
        let reversed = pairing.map(Pairing::reversed);

        let mut plan = None;
        let mut plan_of_pair = None;
        if let (Some(pairing), Some(reversed)) = (pairing, &reversed) {
            let listings = pairing.list(source.listing.as_deref(), destination.listing.as_deref());
            let listings = timeout(patience, listings).await;
            let listings = listings.unwrap_or_else(|_| {
                pairing.list_names(source.listing.as_deref(), destination.listing.as_deref())
            });
            plan = Some(pairing.plan_by(&listings));
            plan_of_pair = Some(reversed.plan_by(&listings.reversed()));
        }

        let mut sides = self.sides(&mirror, plan.as_ref());
        sides.retain(|name, _| {
            [&source, &destination].iter().any(|seen| {
                seen.listing
                    .as_ref()
                    .is_none_or(|all| all.id_of(name).is_some())
            })
        });
        let at = |side| {
            let found = sides.iter().filter(|(_, found)| **found == side);
            found
                .map(|(name, _)| Arc::clone(name))
                .collect::<BTreeSet<_>>()
        };
        let here = at(Side::Source);
        let there = at(Side::Destination);
        let conflicts = at(Side::Conflict);

        let forth = Direction {
            inspector: self,
            mirror: &mirror,
            is_local: true,
            states: &self.states,
            pairing,
            plan: plan.as_ref(),
            conflicts: &conflicts,
            other_states: reversed.as_ref().map(Pairing::states),
            source: &source,
            destination: &destination,
            active: &here,
            moved: there.len(),
            patience,
        };
        let mut verdicts = vec![forth.verdict(depth).await];
        if let Some(pairing) = &reversed {
            let back = Direction {
                mirror: &pairing.names.mirror,
                is_local: false,
                states: pairing.states(),
                pairing: Some(pairing),
                plan: plan_of_pair.as_ref(),
                other_states: Some(&self.states),
                source: &destination,
                destination: &source,
                active: &there,
                moved: here.len(),
                ..forth
            };
            verdicts.push(back.verdict(depth).await);
        }
        verdicts
    }

    /// The cluster that clients use for each topic. Without a pair, only a stop moves them.
    fn sides(&self, mirror: &Arc<str>, plan: Option<&Plan>) -> BTreeMap<Arc<str>, Side> {
        if let Some(plan) = plan {
            let topics = plan.topics.iter();
            return topics
                .map(|(name, topic)| (Arc::clone(name), topic.direction))
                .collect();
        }
        self.states
            .pick_topics(mirror, |topic| match topic.desired {
                DesiredState::Stopped => Some(Side::Destination),
                DesiredState::Mirroring | DesiredState::Paused => Some(Side::Source),
            })
    }
}
