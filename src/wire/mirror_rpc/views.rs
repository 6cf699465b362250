//! The ListClusterMirrors and DescribeClusterMirrors messages of KIP-1279, with which an operator
//! inspects mirrors and their partitions. They follow the schemas of the KIP's prototype of
//! July 2026. Fields and structs marked "Ours" are truemirror extensions, with tags from 1000 on.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::reasons::Reason;
use truemirror_domain::types::{BrokerId, ProducerId, TopicId};

use super::epochs::EpochForecast;
use super::removals::{MirrorRemovals, RemovalQuery};
use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};
use crate::switch_record::SwitchFields;
use crate::watch_record::LateProducerFields;

wire_api! {
    "ListClusterMirrors" key 98, versions 0..=0, flexible from 0:
    ListClusterMirrorsRequest => ListClusterMirrorsResponse throttled
}

wire_struct! {
    /// Requests all mirrors (ListClusterMirrors).
    pub struct ListClusterMirrorsRequest {
        /// Whether the response should name topics.
        include_topic_names: bool [0..],
    }
}

wire_struct! {
    /// The mirrors (ListClusterMirrors).
    pub struct ListClusterMirrorsResponse {
        /// The duration in milliseconds for which the request was throttled due to a quota
        /// violation, or zero if the request did not violate any quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The top-level error message, or null if there was no error.
        error_message: Option<Arc<str>> [0..],
        /// The mirrors.
        mirrors: Vec<ListedMirror> [0..],
    }
}

wire_struct! {
    /// One mirror.
    pub struct ListedMirror {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// The source's bootstrap servers, separated by commas.
        source_bootstrap: Arc<str> [0..],
        /// The id of the source cluster; empty if not known.
        source_cluster_id: Arc<str> [0..],
        /// Topics whose desired state is neither paused nor stopped.
        topic_count: i32 [0..],
        /// If asked for: topics whose desired state is not stopped, paused ones included.
        topic_names: Vec<Arc<str>> [0..],
    }
    tagged {
        /// Ours: the desired state of the whole mirror, as a number; -1 if not known.
        1000 => desired_state: i8 [0..] = -1,
    }
}

wire_api! {
    "DescribeClusterMirrors" key 99, versions 0..=0, flexible from 0:
    DescribeClusterMirrorsRequest => DescribeClusterMirrorsResponse throttled
}

wire_struct! {
    /// Requests the progress of mirrors (DescribeClusterMirrors).
    pub struct DescribeClusterMirrorsRequest {
        /// The mirrors; none: all.
        mirror_names: Vec<Arc<str>> [0..],
        /// Whether the response should have the operations that the caller may do.
        include_authorized_operations: bool [0..],
    }
    tagged {
        /// For a failback: the cluster that asks, whose mirrors the lookups are about.
        0 => cluster_id: Option<Arc<str>> [0..],
        /// For a failback: the partitions whose last mirrored epoch is wanted.
        1 => last_mirror_epoch_lookups: Vec<LastMirrorEpochLookup> [0..],
        /// Ours: asks what a failover would lose now. For this, the answering process queries both
        /// clusters for all partitions.
        1000 => forecast: bool [0..],
        /// Ours: asks which records a command would remove at the destination. The answering
        /// process compares both clusters.
        1010 => removal_queries: Vec<RemovalQuery> [0..],
        /// Ours: true if only the progress of each mirror's switch is wanted.
        1020 => only_switch: bool [0..],
        /// Ours: also forecast the effect of a switch or failover with `--raise-epochs`.
        1060 => epoch_forecast: bool [0..],
    }
}

wire_struct! {
    /// The partitions whose last mirrored epoch is wanted.
    pub struct LastMirrorEpochLookup {
        /// The topic.
        topic_id: TopicId [0..],
        /// Its partitions.
        partitions: Vec<i32> [0..],
    }
}

wire_struct! {
    /// The progress of mirrors (DescribeClusterMirrors). A process answers only for the partitions
    /// that it mirrors itself.
    pub struct DescribeClusterMirrorsResponse {
        /// The duration in milliseconds for which the request was throttled due to a quota
        /// violation, or zero if the request did not violate any quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The top-level error message, or null if there was no error.
        error_message: Option<Arc<str>> [0..],
        /// The mirrors.
        mirrors: Vec<DescribedMirror> [0..],
    }
    tagged {
        /// The last mirrored epochs that were asked for.
        0 => lookup_results: Vec<LastMirrorEpochResult> [0..],
        /// Ours: all processes of this destination, the answering one included.
        1000 => members: Vec<MirrorMember> [0..],
        /// Ours: the id of the process that answers.
        1001 => answering: Option<Arc<str>> [0..],
        /// Ours: what a failover of each mirror would lose, if `forecast` was set.
        1002 => forecasts: Vec<MirrorForecast> [0..],
        /// Ours: the `group.id` of the process that answers.
        1003 => group_id: Option<Arc<str>> [0..],
        /// Ours: the responses to `removal_queries`, for the mirrors that the answering process
        /// has.
        1010 => removals: Vec<MirrorRemovals> [0..],
        /// Ours: the effect of `--raise-epochs` for each mirror, if `epoch_forecast` was set.
        1060 => epoch_forecasts: Vec<EpochForecast> [0..],
    }
}

wire_struct! {
    /// One mirror.
    pub struct DescribedMirror {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// A bitfield of the operations that the caller may do; the default if it was not asked
        /// for.
        authorized_operations: i32 [0..] = i32::MIN,
        /// The topics.
        topics: Vec<DescribedMirrorTopic> [0..],
    }
    tagged {
        /// Ours: the desired state of the whole mirror, as a number; -1 if not known.
        1000 => desired_state: i8 [0..] = -1,
        /// Ours: the source's bootstrap servers, separated by commas.
        1001 => source_bootstrap: Arc<str> [0..] = Arc::from(""),
        /// Ours: the id of the source cluster; empty if not known.
        1002 => source_cluster_id: Arc<str> [0..] = Arc::from(""),
        /// Ours: false if the source is unreachable.
        1003 => source_reachable: bool [0..] = true,
        /// Ours: the message for `error_code`, or the reason why the whole mirror is held up.
        1004 => error_message: Option<Arc<str>> [0..],
        /// Ours: the mirror's periodic sync jobs, such as consumer offset sync, if the answering
        /// process coordinates the mirror.
        1005 => jobs: Vec<DescribedMirrorJob> [0..],
        /// Ours: the switch in progress. With `only_switch`, the last switch if none is running.
        1020 => switch: SwitchFields [0..],
        /// Ours: a description of the ACLs with which a switch has denied writes on the source,
        /// with the command that removes them; or null.
        1030 => write_fence: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Ours: a sync job of a mirror.
    pub struct DescribedMirrorJob {
        /// Its name.
        name: Arc<str> [0..],
        /// The time of its last complete run, in milliseconds since 1970, or -1.
        last_success_ms: i64 [0..] = -1,
        /// The error of its last run, or null.
        error_message: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// One topic.
    pub struct DescribedMirrorTopic {
        /// The topic name.
        topic_name: Arc<str> [0..],
        /// The partitions.
        partitions: Vec<DescribedMirrorPartition> [0..],
    }
    tagged {
        /// Ours: the configs that are overridden while the topic is mirrored.
        1000 => held_configs: Vec<HeldConfig> [0..],
        /// Ours: true if an ACL denies writes to the topic for everyone but superusers, until it is
        /// STOPPED.
        1001 => write_denied: bool [0..],
        /// Ours: the desired state of the topic, as a number; -1 if not known. The states of its
        /// partitions follow.
        1002 => desired_state: i8 [0..] = -1,
        /// Ours: the version of the topic's stored state, which counts its changes, or -1.
        1003 => state_epoch: i32 [0..] = -1,
        /// Ours: the topic to which truemirror saved the records that only the destination had,
        /// before it last deleted or truncated this topic; or null.
        1004 => rescue_topic: Option<Arc<str>> [0..],
        /// Ours: the number of records that producers wrote to the source after mirroring had
        /// stopped.
        1050 => records_after_stop: i64 [0..],
        /// Ours: the first of these producers.
        1051 => producers_after_stop: Vec<LateProducerFields> [0..],
    }
}

wire_struct! {
    /// Ours: a config that is overridden until the topic is STOPPED.
    pub struct HeldConfig {
        /// The config's name.
        name: Arc<str> [0..],
        /// The value that the config gets at STOPPED, or null for the broker's default.
        restored_value: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// One partition.
    pub struct DescribedMirrorPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The source's log end offset, exclusive, or -1 if the answering process does not know it.
        source_offset: i64 [0..] = -1,
        /// The destination's log end offset, exclusive, or -1 likewise.
        destination_offset: i64 [0..] = -1,
        /// The difference, or -1 likewise.
        lag: i64 [0..] = -1,
        /// The state's name.
        state_value: Arc<str> [0..],
        /// The number of retries in a row; -1: there is no retry.
        retry_attempt: i16 [0..],
        /// Why the partition is FAILED or waits. The KIP calls it ErrorMessage.
        reason: Option<Arc<Reason>> [0..],
    }
    tagged {
        /// Ours: milliseconds since the destination last had everything below the source's last
        /// stable offset, or -1.
        1000 => lag_ms: i64 [0..] = -1,
        /// Ours: the number of offsets at the source that wait for open transactions, or -1.
        1001 => undecided_records: i64 [0..] = -1,
        /// Ours: the source's first offset, or -1.
        1002 => source_log_start_offset: i64 [0..] = -1,
        /// Ours: milliseconds until the next retry, or -1.
        1003 => next_retry_ms: i64 [0..] = -1,
        /// Ours: the partition's owner.
        1004 => sidecar: Option<Arc<str>> [0..],
        /// Ours: the version of the partition's stored state, which counts its changes, or -1.
        1005 => state_epoch: i32 [0..] = -1,
        /// Ours: the newest records below this offset were compared with the source and are equal;
        /// -1 before the first comparison.
        1006 => verified_offset: i64 [0..] = -1,
        /// Ours: milliseconds since that comparison, or -1.
        1007 => last_verified_ms: i64 [0..] = -1,
        /// Ours: the share of the offsets in both logs that were compared and found equal, in parts
        /// per 10,000, or -1.
        1008 => verified_share: i16 [0..] = -1,
    }
}

wire_struct! {
    /// The last mirrored epochs of one topic.
    pub struct LastMirrorEpochResult {
        /// The topic.
        topic_id: TopicId [0..],
        /// Its partitions.
        partitions: Vec<LastMirrorEpochPartition> [0..],
    }
}

wire_struct! {
    /// One partition of a lookup.
    pub struct LastMirrorEpochPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The last source epoch that was mirrored, or -1.
        last_mirror_epoch: i32 [0..] = -1,
    }
}

wire_struct! {
    /// Ours: one process of this destination, and where it listens for these calls.
    pub struct MirrorMember {
        /// The process's id.
        sidecar: Arc<str> [0..],
        /// Its advertised host.
        host: Arc<str> [0..],
        /// Its advertised port.
        port: i32 [0..],
        /// The destination broker on its host, or -1.
        broker_id: BrokerId [0..] = BrokerId(-1),
        /// The program's version.
        version: Arc<str> [0..],
    }
}

wire_struct! {
    /// Ours: what a failover of a mirror would lose if the source died now.
    pub struct MirrorForecast {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// Its partitions. Leaves out stopped partitions, and partitions whose logs are not known.
        /// The list is empty if a partition with unknown logs is so new that no process describes
        /// it yet.
        partitions: Vec<ForecastPartition> [0..],
        /// The consumer groups that would read records again.
        groups: Vec<ForecastGroup> [0..],
        /// Why the groups are not known, or null if they are.
        groups_unknown: Option<Arc<str>> [0..],
    }
    tagged {
        /// `mirror.fetch.max_wait` in milliseconds, or -1. A failover waits this much longer for a
        /// dead source, because a healthy source may also take this long to answer a Fetch.
        0 => long_poll_ms: i64 [0..] = -1,
        /// A readiness report in JSON, with the loss of each topic.
        1 => report: Bytes [0..],
    }
}

wire_struct! {
    /// Ours: the records of a partition that only the source has.
    pub struct ForecastPartition {
        /// The topic name.
        topic_name: Arc<str> [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The lower bound of the number of records.
        least_records: i64 [0..],
        /// The upper bound of the number of records.
        most_records: i64 [0..],
        /// Unused, and always -1.
        waiting_ms: i64 [0..] = -1,
        /// The open transactions, or null if they are not known.
        transactions: Option<Vec<ForecastTransaction>> [0..],
    }
}

wire_struct! {
    /// Ours: an open transaction in a partition.
    pub struct ForecastTransaction {
        /// The producer id.
        producer_id: ProducerId [0..] = ProducerId::NONE,
        /// Its first offset in the partition.
        start_offset: i64 [0..],
        /// Its records in the partition, or -1 if they were not counted.
        records: i64 [0..] = -1,
    }
}

wire_struct! {
    /// Ours: a consumer group that would read records again.
    pub struct ForecastGroup {
        /// The group.
        group_id: Arc<str> [0..],
        /// The number of offsets that it would read again.
        records: i64 [0..],
        /// The number of partitions in which the destination has no offset of the group.
        without_offset: i32 [0..],
    }
}
