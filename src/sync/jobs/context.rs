//! Defines `MirrorContext`, which all periodic jobs of a mirror share: the clients for both
//! clusters, the state topic, the metrics, common timeouts and the shutdown token.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use truemirror_coordinator::{Earlier, Handle, Upstream};
use truemirror_domain::comparison::{ClusterDifference, JobReads};
use truemirror_domain::failover::stop_stage::StopStage;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::{TopicGate, TopicSet};
use truemirror_inventory::recreation::KnownLogs;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_metrics::Metrics;

use crate::jobs::Jobs;

/// A mirror, as all of its jobs see it. Clones share everything.
#[derive(Clone)]
pub struct MirrorContext {
    /// The mirror's name.
    pub mirror: Arc<str>,
    /// The cluster that is copied from.
    pub source: Cluster,
    /// The cluster that is copied to.
    pub destination: Cluster,
    /// Whether the source responds.
    pub source_contact: Arc<Contact>,
    /// Whether the destination responds.
    pub destination_contact: Arc<Contact>,
    /// The cluster ID that the source must have. If `None`, the ID that the mirror started with.
    pub source_cluster_id: Option<Arc<str>>,
    /// How far each topic has been prepared for mirroring.
    pub topics: watch::Receiver<Arc<TopicSet>>,
    /// Access to the internal topic in which truemirror stores its state.
    pub states: Handle,
    /// The state topic on the source, if it has one.
    pub upstream: Upstream,
    /// The logs that a source without topic IDs is known not to have recreated.
    pub known_logs: KnownLogs,
    /// Every metric.
    pub metrics: Metrics,
    /// The outcomes of jobs.
    pub jobs: Arc<Jobs>,
    /// The time between two runs of a job without an interval of its own.
    pub refresh_interval: Duration,
    /// How long each response may take.
    pub request_timeout: Duration,
    /// The wall clock, in milliseconds since 1970.
    pub wall_clock_ms: fn() -> i64,
    /// Ends the jobs.
    pub stop: CancellationToken,
}

impl fmt::Debug for MirrorContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorContext")
            .field("mirror", &self.mirror)
            .finish_non_exhaustive()
    }
}

impl MirrorContext {
    /// The age of the consumer offsets on the destination; `None` unless this process syncs them
    /// and knows it.
    pub fn commit_age(&self) -> Option<Duration> {
        self.jobs.commit_age(self.source_contact.view().reachable)
    }

    /// Returns what the sync jobs have read from the clusters within `max_age`, and adds the errors
    /// of the topics whose preparation keeps being retried.
    pub fn job_reads(&self, max_age: Duration) -> JobReads {
        let mut reads = self.jobs.last_reads().recent(max_age);

        // A topic whose mirroring was stopped does not need its source any more, so its errors are
        // left out.
        let is_stopped = |topic| {
            let record = self.record(topic);
            record.is_some_and(|record| record.desired == DesiredState::Stopped)
        };

        let prepared = Arc::clone(&self.topics.borrow());
        for (topic, entry) in &prepared.topics {
            if let TopicGate::Failed {
                reason,
                permanent: false,
            } = &entry.gate
                && !is_stopped(topic)
            {
                let kind = DifferenceKind::TopicFailed;
                let failure = ClusterDifference::named(kind, None, topic, reason.clone());
                reads.differences.push(failure.with_known_cause());
            }
        }
        reads
    }

    /// The topics whose stop is not complete.
    pub fn stop_stages(&self) -> BTreeMap<Arc<str>, StopStage> {
        let leaders = self.destination.leaders();
        let model = self.states.model();
        model.stop_stages(&self.mirror, |partition| {
            leaders.partition(partition).is_some()
        })
    }

    /// Returns the builder of Kafka command lines for one cluster, for use in messages to
    /// operators.
    pub fn tools(&self, side: Side) -> Tools {
        self.clusters()[side].tools()
    }

    /// Returns a topic's state record from this process's cached view of the state topic, which can
    /// lag.
    pub fn record(&self, topic: &Arc<str>) -> Option<TopicValue> {
        self.states.model().topic(&self.mirror, topic)
    }

    pub fn records(&self) -> BTreeMap<Arc<str>, TopicValue> {
        self.states.model().topics(&self.mirror)
    }

    pub fn pick<T>(&self, pick: fn(&TopicValue) -> Option<T>) -> BTreeMap<Arc<str>, T> {
        self.states.model().pick_topics(&self.mirror, pick)
    }

    /// The topics that have a note of this kind.
    pub(crate) fn noted_topics(&self, kind: NoteKind) -> BTreeSet<Arc<str>> {
        self.states.model().noted_topics(kind, &self.mirror)
    }

    /// True if the process that coordinates the mirror is recreating or truncating the topic.
    pub(crate) fn is_recreating(&self, topic: &Arc<str>) -> bool {
        self.record(topic)
            .is_some_and(|record| record.recreating.is_some())
    }

    /// Asks the state topics of both clusters what earlier mirrors did.
    pub(crate) fn ask_earlier<T>(&self, ask: impl FnOnce(&Earlier<'_>) -> T) -> T {
        let destination_id = self.destination.cluster_id();
        ask(&Earlier {
            mirror: &self.mirror,
            here: self.states.model(),
            there: self.upstream.model().zip(destination_id.as_ref()),
        })
    }

    pub fn clusters(&self) -> BySide<&Cluster> {
        BySide {
            source: &self.source,
            destination: &self.destination,
        }
    }

    /// Returns false if the reverse mirror is the one that copies quotas and group configs. If both
    /// directions copied them, they would undo each other's changes.
    pub(crate) fn copies_cluster_settings(&self) -> bool {
        let pairing = self.states.pairing(&self.mirror);
        pairing.is_none_or(|pairing| pairing.copies_cluster_settings())
    }

    /// True if the source is the cluster that the mirror started with, and the mirror has a topic
    /// whose desired state satisfies `fits`.
    pub fn has_topic(&self, fits: impl Fn(DesiredState) -> bool) -> bool {
        let model = self.states.model();
        let Some(cluster_id) = self.source.cluster_id() else {
            return false;
        };

        let configured_id = self.source_cluster_id.as_ref();
        let desired = model.pick_topics(&self.mirror, |topic| Some(topic.desired));
        model.is_of(&self.mirror, &cluster_id)
            && configured_id.is_none_or(|configured_id| *configured_id == cluster_id)
            && desired.into_values().any(fits)
    }
}
