//! The one verdict on whether applications could move to the copy: obstacles and tasks, each with
//! its remedy. `switch`, `stop`, `check`, `status`, the page and a metric show it. Must not change
//! anything.
//!
//! The verdict compares both clusters. The state topics explain differences, and say how long the
//! others have lasted. So each process of either site, and a command without any process, gives the
//! same verdict.

mod causes;
mod commits_ahead;
mod comparison;
mod conflict;
mod deletions;
mod differences;
mod durability;
mod failover_loss;
mod failures;
mod first_copy;
mod foreign_writes;
mod hidden_topics;
mod last_command;
mod late_start;
pub mod loss;
mod mirror;
mod newest_states;
mod partition_counts;
mod probes;
mod processes;
mod rescue_topics;
mod rights;
mod selected;
mod shortfall;
mod size_limits;
mod standby_start;
mod stop_verdict;
mod tasks;
mod topics;
mod verdict;
mod view;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::{Config, Mirror};
use truemirror_coordinator::{Handle, Pairing, ReadModel, TopicSelector, Upstream};
use truemirror_domain::comparison::JobReads;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_inventory::ClusterInventory;
use truemirror_kafka::cluster::{Cluster, Topics};
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use self::mirror::Inspection;
use self::newest_states::add_unread_states;
pub use self::partition_counts::PartitionCounts;
pub use self::processes::{blocked_command, blocked_stop};
pub use self::selected::SwitchVerdict;
pub use self::stop_verdict::{SourceContact, StopVerdict};
pub use self::verdict::{
    ClusterState, CommandKind, Finding, LastCommand, LossReport, Process, Report, Severity, Verdict,
};
use self::view::MirrorView;

/// How much an inspection asks the clusters. Each depth includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// No request.
    Names,
    /// Whether the clusters answer, and their processes.
    Contact,
    /// Obstacles and tasks.
    Findings,
    /// The ends of all logs, for the loss of a failover.
    Lag,
}

impl Depth {
    /// An unknown number asks for the whole inspection.
    pub fn of(request: &DescribeReadinessRequest) -> Self {
        match request.depth {
            0 => Self::Names,
            1 => Self::Contact,
            2 => Self::Findings,
            _ => Self::Lag,
        }
    }

    pub fn request(self, mirror: Option<&str>, time_limit: Duration) -> DescribeReadinessRequest {
        let depth = match self {
            Self::Names => 0,
            Self::Contact => 1,
            Self::Findings => 2,
            Self::Lag => 3,
        };
        DescribeReadinessRequest {
            mirror_names: mirror.map(Arc::from).into_iter().collect(),
            depth,
            patience_ms: time_limit.as_millis().try_into().unwrap_or(i32::MAX),
            ..DescribeReadinessRequest::default()
        }
    }
}

/// The facts about a mirror that only its running process has.
#[derive(Debug, Default)]
pub struct Measured {
    /// Without them, a loss has no time.
    pub observations: Observations,
    /// `None` unless the process coordinates the mirror.
    pub jobs: Option<JobReads>,
    /// The coordinator searches for new differences, so it reads all groups that may have one.
    pub is_regular_look: bool,
}

/// Inspects one mirror and its pair.
pub struct Inspector {
    mirror: Mirror,
    /// The Kafka group of truemirror's processes.
    group: Arc<str>,
    state_topic: String,
    pub cluster_names: BySide<String>,
    /// Whether both sites fence their standby; `None` if the other site has a file of its own.
    fences_standby: Option<bool>,
    clusters: BySide<Cluster>,
    states: ReadModel,
    /// The same state topic, if a process follows it.
    process_states: Option<Handle>,
    /// The state topic of the source.
    upstream: Upstream,
    selector: TopicSelector,
    pairing: Option<Arc<Pairing>>,
}

/// The plans of both mirrors of a pair, from the same listings.
struct Plans {
    /// The plan of this site's mirror.
    local: Plan,
    /// The plan of the mirror in the opposite direction.
    pair: Plan,
}

impl Inspector {
    /// `states` is the state topic of the destination, and `upstream` that of the source.
    pub fn new(
        config: &Config,
        mirror: &Mirror,
        clusters: BySide<&Cluster>,
        states: &ReadModel,
        upstream: &Upstream,
        pairing: Option<Arc<Pairing>>,
    ) -> Self {
        let selector = TopicSelector::new(&mirror.name, &mirror.topics.filter);
        Self {
            selector: selector.with_origins(upstream, clusters.destination),
            mirror: mirror.clone(),
            group: config.group.id.as_str().into(),
            state_topic: config.state.topic.clone(),
            fences_standby: config
                .other_site
                .is_some()
                .then(|| mirror.policy.fence_standby || mirror.read_only == ReadOnlyPolicy::Acl),
            cluster_names: config.cluster_names(mirror),
            clusters: clusters.map(Cluster::clone),
            states: states.clone(),
            process_states: None,
            upstream: upstream.clone(),
            pairing,
        }
    }

    /// The inspector of a running process, whose view of the state topics can be outdated.
    #[must_use]
    pub fn in_process(self, states: &Handle) -> Self {
        Self {
            process_states: Some(states.clone()),
            ..self
        }
    }

    /// The time in which the jobs remove any difference: two rounds, and the wait of an offset.
    pub fn grace_period(&self) -> Duration {
        let groups = &self.mirror.groups;
        let round = groups.interval.max(self.mirror.metadata_refresh_interval);
        round.saturating_mul(2).saturating_add(groups.max_wait)
    }

    /// The verdict on the mirror, and then that on its pair. Each step waits for a cluster for at
    /// most `time_limit`.
    #[truemirror_host::boxed]
    pub async fn inspect(
        &self,
        depth: Depth,
        time_limit: Duration,
        measured: &Measured,
    ) -> Vec<Verdict> {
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

        let local = MirrorView {
            inspector: self,
            mirror: &mirror,
            is_local: true,
            states: &self.states,
            pair_states: reversed.as_ref().map(Pairing::states),
            pairing,
            plan,
            measured,
            source: &facts.source,
            destination: &facts.destination,
            active_at_source: &topics_at(Direction::Source),
            active_at_destination: &topics_at(Direction::Destination),
            conflicts: &topics_at(Direction::Conflict),
        };
        let mut inspections = vec![local.inspect(depth).await];

        if let Some(reversed) = &reversed {
            let pair = MirrorView {
                mirror: &reversed.names.mirror,
                is_local: false,
                states: reversed.states(),
                pair_states: Some(local.states),
                pairing: Some(reversed),
                plan: plans.as_ref().map(|plans| &plans.pair),
                measured: &Measured::default(),
                source: local.destination,
                destination: local.source,
                active_at_source: local.active_at_destination,
                active_at_destination: local.active_at_source,
                ..local
            };
            inspections.push(pair.inspect(depth).await);
        }
        conclude(inspections, &unread)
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

        self.states
            .pick_topics(mirror, |topic| match topic.desired {
                DesiredState::Stopped => Some(Direction::Destination),
                DesiredState::Mirroring | DesiredState::Paused => Some(Direction::Source),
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

/// Completes the verdicts on the mirrors of a pair. A doubt about the direction of a topic concerns
/// the loss of both, although only one verdict has its finding.
fn conclude(inspections: Vec<Inspection>, unread: &[Side]) -> Vec<Verdict> {
    let mut findings = inspections.iter().flat_map(|one| &one.verdict.findings);
    let doubt = if !unread.is_empty() {
        Loss::unknown(Unknown::StatesUnread)
    } else if findings.any(Finding::leaves_topics_out) {
        Loss::unknown(Unknown::TopicsLeftOut)
    } else {
        Loss::NONE
    };

    let mut verdicts = Vec::new();
    for Inspection { mut verdict, loss } in inspections {
        if let Some(loss) = loss {
            verdict.set_loss([loss, doubt].into_iter().sum());
        }
        add_unread_states(&mut verdict, unread);
        verdicts.push(verdict);
    }

    move_ended_topics_to_leader(&mut verdicts);
    for verdict in &mut verdicts {
        verdict.findings.sort_by_key(|finding| finding.severity);
    }
    verdicts
}

/// An ended topic holds up a switch in either direction, so the mirror that a switch would use must
/// not look ready.
fn move_ended_topics_to_leader(verdicts: &mut [Verdict]) {
    let [first, second] = verdicts else {
        return;
    };
    let (leader, other) = match (first.leads(), second.leads()) {
        (true, false) => (first, second),
        (false, true) => (second, first),
        _ => return,
    };

    if !leader.has(Code::TopicEnded) {
        let ended = other
            .findings
            .extract_if(.., |finding| finding.is(Code::TopicEnded));
        leader.findings.extend(ended);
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
