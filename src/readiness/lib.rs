//! The one verdict on whether applications could move to the copy: obstacles and tasks, each with
//! its remedy. `switch`, `stop`, `check`, `status`, the page and a metric show it. Must not change
//! anything.
//!
//! The verdict compares both clusters. The state topics explain differences, and say how long the
//! others have lasted. So each process of either site, and a command without any process, gives the
//! same verdict.

pub mod applications;
mod causes;
mod commits_ahead;
mod comparison;
mod config_mismatches;
mod conflict;
mod deletions;
mod differences;
mod durability;
mod early_rescues;
mod failover_loss;
mod failures;
pub mod finish;
mod first_copy;
mod foreign_writes;
mod hidden_topics;
mod kept_acls;
mod last_command;
mod late_records;
mod late_start;
mod left_groups;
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
mod situation;
mod size_limits;
mod standby_start;
mod stop_verdict;
mod tasks;
mod topics;
mod unconfirmed;
mod verdict;
mod view;
mod words;

use std::sync::Arc;
use std::time::Duration;

use truemirror_config::{Config, Mirror};
use truemirror_coordinator::{Handle, Pairing, ReadModel, TopicSelector, Upstream};
use truemirror_domain::comparison::JobReads;
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_kafka::cluster::Cluster;
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use self::mirror::Inspection;
use self::newest_states::add_unread_states;
pub use self::partition_counts::PartitionCounts;
pub use self::processes::{blocked_command, blocked_stop};
pub use self::selected::SwitchVerdict;
use self::situation::Situation;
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
            selector: selector
                .with_states(states)
                .with_origins(upstream, clusters.destination),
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
        let situation = self.read_situation(depth, time_limit).await;
        situation.verdicts(depth, measured).await
    }
}

impl Situation<'_> {
    async fn verdicts(&self, depth: Depth, measured: &Measured) -> Vec<Verdict> {
        let local = MirrorView {
            measured,
            ..self.local()
        };
        let mut inspections = vec![local.inspect(depth).await];
        if let Some(pair) = self.pair() {
            inspections.push(pair.inspect(depth).await);
        }
        conclude(inspections, &self.unread)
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
    let has_offsets_left_behind = verdicts.iter().any(|one| one.has(Code::OffsetsLeftBehind));
    for verdict in &mut verdicts {
        verdict.has_offsets_left_behind = has_offsets_left_behind;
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
