//! The status of a running truemirror process, its mirrors and their partitions, as plain values.
//! Other crates format it for the CLI, the HTTP API and the status page. The names of the fields
//! that are serialized are those of `/api/v1/status`, on which programs rely.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use crate::reasons::Reason;
use crate::state_topic::source_watch::LateWrites;
use crate::state_topic::state::{DesiredState, PartitionState};
use crate::types::{BrokerId, ProducerId};

/// A snapshot of the whole process.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status {
    /// The program's version.
    pub version: String,
    /// When the process started, in seconds since 1970-01-01 UTC, if known.
    pub started_at_seconds: Option<u64>,
    /// The member id of this process.
    pub sidecar: String,
    /// The consumer group of the truemirror processes.
    pub group: GroupStatus,
    /// The destination cluster.
    pub destination: ClusterStatus,
    /// What the state topic stores about each mirror, by name. Leaves out mirrors that it does not
    /// have.
    pub recorded: BTreeMap<String, RecordedMirror>,
    /// One entry per mirror, in the order of the configuration.
    pub mirrors: Vec<MirrorStatus>,
}

/// The consumer group through which the truemirror processes share their work, as this process
/// knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct GroupStatus {
    /// The group's id.
    pub id: String,
    /// Its generation; -1 before this process has joined.
    pub generation: i32,
    /// All members, this process included.
    pub members: Vec<MemberStatus>,
    /// True while this process is in contact with the group. Without contact it must not make
    /// decisions, because its work may have been assigned to another process.
    pub may_decide: bool,
}

/// One member of the group, with its data from the last join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberStatus {
    /// Its name.
    pub sidecar: String,
    /// The destination broker on its host, if any.
    pub broker_id: Option<BrokerId>,
    /// Its advertised address, `host:port`.
    pub address: String,
    /// The version of its software.
    pub version: String,
    /// True if its mirrors differ from those of this process.
    pub config_differs: bool,
}

/// What the state topic stores about a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedMirror {
    /// True while truemirror deletes the mirror.
    pub deleting: bool,
    /// The desired states of its topics.
    pub topics: BTreeMap<Arc<str>, DesiredState>,
    /// Topics that still have truemirror's config overrides, or its ACL that denies Write. They
    /// keep these until they are STOPPED.
    pub held: Vec<HeldTopic>,
    /// Topics whose source has still received records after a switch or failover stopped their
    /// mirroring.
    pub late_writes: BTreeMap<Arc<str>, LateWrites>,
}

/// A mirrored topic that has truemirror's config overrides, or its ACL that denies Write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldTopic {
    /// The topic.
    pub topic: Arc<str>,
    /// The configs that it gets when it becomes STOPPED, and so writable. `None` is the broker's
    /// default.
    pub restored_configs: Vec<(Arc<str>, Option<Arc<str>>)>,
    /// True while an ACL denies Write to everyone but superusers.
    pub write_denied: bool,
}

/// A partition that another process mirrors, as the state topic describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// Its state.
    pub state: PartitionState,
    /// Why it is FAILED or waits.
    pub reason: Option<Arc<Reason>>,
}

impl RecordedMirror {
    /// The common desired state of all topics; `None` if they differ or there are no topics.
    pub fn desired(&self) -> Option<DesiredState> {
        let mut states = self.topics.values();
        let first = states.next()?;
        states.all(|desired| desired == first).then_some(*first)
    }
}

/// One cluster as this process sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ClusterStatus {
    /// The configured bootstrap servers, `host:port`.
    pub bootstrap_servers: Vec<String>,
    /// The cluster id, if known.
    pub cluster_id: Option<String>,
    /// True while the cluster is reachable.
    pub reachable: bool,
    /// Seconds since the cluster last responded; absent before the first response.
    pub last_contact_seconds: Option<f64>,
    /// The last error, until the cluster responds again.
    pub last_error: Option<String>,
}

/// One mirror.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MirrorStatus {
    /// The mirror's name.
    pub name: String,
    /// Its source cluster.
    pub source: ClusterStatus,
    /// The mirror in the opposite direction, if there is one.
    pub pair: Option<PairStatus>,
    /// Errors of whole topics.
    pub topic_errors: Vec<TopicError>,
    /// Describes the ACL with which a switch denies Write at the source, and the command that
    /// removes it.
    pub write_fence: Option<String>,
    /// The sync jobs of this process.
    pub jobs: Vec<JobStatus>,
    /// One entry per mirrored partition, ordered by topic and partition.
    pub partitions: Vec<PartitionStatus>,
    /// The number of records that consumer groups would have reprocessed if a failover had happened
    /// just before the last sync of their offsets. Known only in the process that syncs them.
    pub group_repeats: Option<i64>,
    /// The estimated seconds that a failover of all topics takes if the source is unreachable.
    pub stop_estimate_seconds: Option<f64>,
    /// The partitions that other processes mirror.
    pub elsewhere: Vec<RecordedPartition>,
}

/// The state of a pair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PairStatus {
    /// The mirror in the other direction.
    pub name: Arc<str>,
    /// The cluster that clients use: `source`, `destination` or `both`. Absent if it is not known.
    pub active: Option<&'static str>,
    /// True if both mirrors are configured as each other's pair, and each topic is copied by one of
    /// them.
    #[serde(rename = "well")]
    pub is_well: bool,
}

/// A sync job of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum JobName {
    /// Copies topic configs.
    Configs,
    /// Copies committed offsets of groups.
    Groups,
    /// Copies ACLs.
    Acls,
    /// Copies client quotas.
    Quotas,
    /// Denies Write to mirrored topics.
    ReadOnly,
    /// Copies the configs of groups.
    GroupConfigs,
}

impl JobName {
    /// The name in metrics and tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Configs => "configs",
            Self::Groups => "groups",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
            Self::ReadOnly => "read_only",
            Self::GroupConfigs => "group_configs",
        }
    }

    /// Returns what the job syncs, and the words for a successful run, for use in messages.
    pub fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Configs => ("topic configs", "in sync"),
            Self::Groups => ("consumer offsets", "synced"),
            Self::Acls => ("ACLs", "synced"),
            Self::Quotas => ("client quotas", "synced"),
            Self::ReadOnly => ("mirrored topics", "write-protected"),
            Self::GroupConfigs => ("group configs", "synced"),
        }
    }
}

/// The status of a sync job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JobStatus {
    /// The job.
    #[serde(rename = "name")]
    pub job: JobName,
    /// The time of the last complete run, in milliseconds since 1970.
    pub last_success_ms: Option<i64>,
    /// The error of the last run, until a run succeeds.
    pub last_error: Option<String>,
}

impl JobStatus {
    /// The status of a job before its first run.
    pub fn new(job: JobName) -> Self {
        Self {
            job,
            last_success_ms: None,
            last_error: None,
        }
    }
}

/// The error of a whole topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicError {
    /// The topic.
    pub topic: Arc<str>,
    pub reason: Reason,
}

/// One mirrored partition. Unknown offsets are absent.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PartitionStatus {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// Its state.
    #[serde(skip)]
    pub state: PartitionState,
    /// Why the partition is FAILED or waits.
    #[serde(skip)]
    pub reason: Option<Arc<Reason>>,
    /// Number of retries in a row.
    pub retry_attempt: u32,
    /// Seconds until the next retry.
    pub next_retry_seconds: Option<f64>,
    /// True if the partition waits for `truemirror recover`.
    pub permanent: bool,
    /// First offset of the source's log, inclusive.
    pub source_log_start_offset: Option<i64>,
    /// The source's last stable offset, exclusive. Records from it on are not copied yet.
    pub source_last_stable_offset: Option<i64>,
    /// The source's high watermark, exclusive.
    pub source_high_watermark: Option<i64>,
    /// The next offset of the destination leader's log.
    pub destination_log_end_offset: Option<i64>,
    /// The destination's high watermark, exclusive. Records below it are mirrored.
    pub destination_high_watermark: Option<i64>,
    /// Offsets between the destination's high watermark and the source's last stable offset.
    #[serde(skip)]
    pub lag_records: Option<i64>,
    /// Offsets between the source's last stable offset and its high watermark, which wait for open
    /// transactions.
    pub undecided_records: Option<i64>,
    /// An open transaction that has blocked the partition for some time.
    pub open_transaction: Option<OpenTransaction>,
    /// Seconds the copy is behind; 0 while source and copy are equal.
    pub lag_seconds: Option<f64>,
    /// The last comparison of the copy with its source.
    #[serde(skip)]
    pub verified: Option<VerifiedStatus>,
    /// Records that the destination has acknowledged since the partition was assigned to this
    /// process.
    pub records_mirrored: u64,
}

/// The result of the last comparison of sampled records: the newest ones are equal on both
/// clusters.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct VerifiedStatus {
    /// The end of the newest sample, exclusive.
    pub offset: i64,
    /// The share of the offsets in both logs that this process has found equal, in parts per
    /// 10,000.
    pub share: i16,
    /// Seconds since the comparison.
    pub seconds: f64,
}

/// After this long without a response, the source may have more records than truemirror knows of.
const UNRESPONSIVE_SECONDS: f64 = 3.0;

impl PartitionStatus {
    /// The lag in records, if known. While the source is unreachable, a lag of 0 counts as unknown,
    /// and a larger lag is a minimum.
    pub fn known_lag(&self) -> Option<i64> {
        let is_silent = self
            .lag_seconds
            .is_some_and(|seconds| seconds >= UNRESPONSIVE_SECONDS);
        self.lag_records.filter(|lag| *lag > 0 || !is_silent)
    }

    /// A partition with a known state and no other data.
    pub fn new(topic: Arc<str>, partition: i32, state: PartitionState) -> Self {
        Self {
            topic,
            partition,
            state,
            reason: None,
            retry_attempt: 0,
            next_retry_seconds: None,
            permanent: false,
            source_log_start_offset: None,
            source_last_stable_offset: None,
            source_high_watermark: None,
            destination_log_end_offset: None,
            destination_high_watermark: None,
            lag_records: None,
            undecided_records: None,
            open_transaction: None,
            lag_seconds: None,
            verified: None,
            records_mirrored: 0,
        }
    }
}

/// An open transaction at the source. It blocks all records after its first one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OpenTransaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: i32,
    /// Its first offset in the partition: the source's last stable offset.
    pub start_offset: i64,
    /// The time of its first record, in milliseconds since 1970.
    pub started_at_ms: Option<i64>,
    /// The time of its producer's last record in the partition, in milliseconds since 1970.
    pub last_write_at_ms: Option<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_of_zero_is_unknown_while_the_source_is_unreachable() {
        for (records, seconds, known) in [
            (Some(0), Some(0.9), Some(0)),
            (Some(0), Some(3.1), None),
            (Some(500), Some(3.1), Some(500)),
            (None, None, None),
        ] {
            let partition = PartitionStatus {
                lag_records: records,
                lag_seconds: seconds,
                ..PartitionStatus::new("t".into(), 0, PartitionState::Mirroring)
            };
            assert_eq!(partition.known_lag(), known, "{records:?} {seconds:?}");
        }
    }
}
