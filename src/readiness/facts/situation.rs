//! The basic facts with which every readiness check begins: the configuration, the topic metadata
//! and the state topic of both clusters, and each topic's active cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_config::{Config, Mirror};
use truemirror_coordinator::{ReadModel, TopicSelector, Upstream};
use truemirror_domain::assign::offers::Offers;
use truemirror_domain::comparison::JobReads;
use truemirror_domain::failback::pair_words::Names;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_inventory::ClusterFacts;
use truemirror_kafka::membership::Identity;

use crate::depth::Depth;

pub(crate) type TopicNames = BTreeSet<Arc<str>>;

/// The configuration of this site.
pub(crate) struct Setup {
    pub(crate) mirror: Mirror,
    /// The Kafka group of truemirror's processes.
    pub(crate) group: Arc<str>,
    pub(crate) state_topic: String,
    pub(crate) names_both_clusters: bool,
    /// Whether both sites deny writes to their cluster while it is the standby; `None` if the other
    /// site has a separate configuration file.
    pub(crate) fences_standby: Option<bool>,
}

impl Setup {
    pub(crate) fn new(config: &Config, mirror: &Mirror) -> Self {
        let fences_standby = mirror.policy.fence_standby || mirror.read_only == ReadOnlyPolicy::Acl;
        Self {
            mirror: mirror.clone(),
            group: config.group.id.as_str().into(),
            state_topic: config.state.topic.clone(),
            names_both_clusters: config.names_both_clusters(mirror),
            fences_standby: config.other_site.is_some().then_some(fences_standby),
        }
    }
}

/// The facts about a mirror that only its running process has.
#[derive(Debug, Default)]
pub struct Measured {
    /// What the processes that replicate the partitions report. Without it, the potential data loss
    /// can be given in records, but not in seconds.
    pub observations: Observations,
    /// When the observations were requested, in milliseconds since 1970.
    pub observed_at_ms: Option<i64>,
    /// What the periodic sync jobs have last read. `None` unless this is the process that
    /// coordinates the mirror, and so runs these jobs.
    pub jobs: Option<JobReads>,
    /// True for the periodic check with which the coordinating process looks for new differences
    /// between the clusters. It reads all consumer groups that may differ.
    pub is_periodic_check: bool,
    /// The caller is `truemirror check`. It judges topics before they are mirrored, and wants the
    /// advice on the setup that `status` omits.
    pub is_for_check: bool,
    /// The caller has just found that the ACL sync cannot work, even if no job has reported it.
    pub has_failed_acl_sync: bool,
    /// Why the process cannot write its state topic, with the remedy.
    pub state_error: Option<String>,
    /// The members of the process's group, as of its last assignment.
    pub members: Vec<Identity>,
    /// What these members have reported then.
    pub offers: Offers,
}

/// A snapshot of both clusters. "Source" and "destination" are those of this site's mirror.
pub(crate) struct Situation {
    pub(crate) setup: Arc<Setup>,
    pub(crate) depth: Depth,
    /// True inside a running truemirror process, and false for a command that reads the clusters
    /// itself.
    pub(crate) is_in_process: bool,
    pub(crate) mirror: Arc<str>,
    pub(crate) clusters: BySide<ClusterFacts>,
    /// A snapshot of the destination's state topic.
    pub(crate) states: ReadModel,
    /// A snapshot of the source's state topic.
    pub(crate) upstream: Upstream,
    /// The clusters whose state topic may not have been read to its end.
    pub(crate) unread: Vec<Side>,
    pub(crate) selector: TopicSelector,
    pub(crate) pair: Option<Pair>,
    pub(crate) active: BySide<TopicNames>,
    /// The topics that clients may use on both clusters.
    pub(crate) conflicts: TopicNames,
}

/// Both mirrors of a pair. Their plans are derived from the same topic metadata.
pub(crate) struct Pair {
    pub(crate) local: PairedMirror,
    pub(crate) remote: PairedMirror,
    /// The state topic of the other site; empty if it has no state of the opposite mirror that
    /// applies here.
    pub(crate) remote_states: ReadModel,
}

pub(crate) struct PairedMirror {
    pub(crate) names: Names,
    pub(crate) plan: Plan,
}
