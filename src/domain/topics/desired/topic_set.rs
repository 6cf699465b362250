//! The list of topics that `sync::topics` prepares and hands to a mirror's data path, which fetches
//! and appends records. Each topic says whether appends may begin.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::reasons::Reason;
use crate::records::align::CommonRecords;
use crate::state_topic::state::PartitionState;
use crate::state_topic::values::PartitionValue;
use crate::types::{BrokerId, TopicId, TopicPartition};

/// The topics of one mirror, for the data path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSet {
    /// By name.
    pub topics: BTreeMap<Arc<str>, TopicEntry>,
    /// False until the source's topics have been listed for the first time. Until then, a topic may
    /// be mirrored although it is missing in `topics`.
    pub known: bool,
    /// For each destination broker, a sample of the partitions that it leads and that other
    /// producers may write to. The data path watches them, and slows down its catch-up if they
    /// grow.
    pub others: BTreeMap<BrokerId, Vec<TopicPartition>>,
    /// Topics whose mirroring was stopped and started again, and whose metadata has not been
    /// fetched since. In between, a failback may have changed their IDs, their partitions and the
    /// records that both clusters share, so their entries in `topics` cannot be trusted.
    pub outdated: BTreeSet<Arc<str>>,
}

impl TopicSet {
    /// True if the configs of `topic` are held, so that appends may begin.
    pub fn is_held(&self, topic: &str) -> bool {
        let entry = self.topics.get(topic);
        entry.is_some_and(|entry| matches!(entry.gate, TopicGate::Held(_)))
    }

    /// How long the source keeps the tombstones of `topic`, if the topic is compacted and its
    /// configs are held.
    pub fn tombstones_kept(&self, topic: &str) -> Option<Duration> {
        match self.topics.get(topic)?.gate {
            TopicGate::Held(hold) => hold.tombstones_kept,
            TopicGate::Unheld | TopicGate::Failed { .. } => None,
        }
    }
}

/// One mirrored topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicEntry {
    /// Number of mirrored partitions: those that exist on both clusters.
    pub partitions: i32,
    /// Its id at the source; zero if the source has no topic ids.
    pub source_topic_id: TopicId,
    /// Its id at the destination; zero if the destination has no topic ids or the topic does not
    /// exist yet.
    pub destination_topic_id: TopicId,
    /// The progress of its preparation.
    pub gate: TopicGate,
    /// For each partition, the records that both clusters are known to have, because one log was
    /// mirrored from the other earlier.
    pub shared: Vec<CommonRecords>,
    /// New source partitions whose creation the destination rejects.
    pub refused: Option<RefusedPartitions>,
    /// For each partition, the epoch (version) that its stored state had when the topic failed
    /// permanently.
    pub failed_at: Vec<i32>,
}

impl TopicEntry {
    /// Returns true if an operator has recovered the partition after the topic failed permanently.
    /// `value` is the partition's current stored state.
    pub fn is_recovered(&self, partition: i32, value: &PartitionValue) -> bool {
        let index = usize::try_from(partition).ok();
        let failed_at = index.and_then(|index| self.failed_at.get(index));
        value.previous_state == PartitionState::Failed
            && value.state != PartitionState::Failed
            && failed_at.is_some_and(|epoch| value.state_epoch > *epoch)
    }

    /// Returns the records of a partition that both clusters are known to have from earlier
    /// mirroring.
    pub fn shared(&self, partition: i32) -> CommonRecords {
        let index = usize::try_from(partition).ok();
        let records = index.and_then(|index| self.shared.get(index));
        records.copied().unwrap_or_default()
    }
}

/// Partitions that only the source has. No truemirror process mirrors them and could report their
/// state, so the coordinator shows them as FAILED.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedPartitions {
    /// Their indexes.
    pub partitions: Range<i32>,
    /// The cause and the remedy.
    pub reason: Reason,
}

/// The progress of preparing a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicGate {
    /// The topic exists on both clusters, so the logs can be compared. Appends must wait until its
    /// configs are held.
    Unheld,
    /// All leaders have the held configs, so appends may begin.
    Held(Hold),
    /// truemirror cannot mirror the topic. A temporary failure goes back to `Unheld` or `Held` when
    /// its cause is gone.
    Failed {
        /// The cause and the remedy.
        reason: Reason,
        /// True if an operator must act.
        permanent: bool,
    },
}

/// Configs of a held topic that the data path needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The destination topic's `max.message.bytes`.
    pub max_message_bytes: usize,
    /// How long the source keeps the tombstones of a compacted topic (`delete.retention.ms`);
    /// `None` if it is not compacted.
    pub tombstones_kept: Option<Duration>,
    /// A takeover may serve the records: its port has authentication, or the topic is public.
    pub may_serve: bool,
}
