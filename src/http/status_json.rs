//! Defines the JSON of `/api/v1/status`, and fills it from a `Status` snapshot of this process. It
//! only maps fields, and computes no values of its own.

use serde::Serialize;
use truemirror_domain::reasons::Reason;
use truemirror_domain::records::verification::fraction;
use truemirror_domain::state_topic::source_watch::LateWrites;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::status::{
    ClusterStatus, GroupStatus, HeldTopic, JobStatus, MemberStatus, MirrorStatus, OpenTransaction,
    PartitionStatus, RecordedMirror, RecordedPartition, Status, TopicError,
};
use truemirror_domain::topics::configs::differs_from_held;

/// The snapshot as indented JSON: people read it with curl.
pub(super) fn encode(
    status: &Status,
    state_topic_error: Option<&str>,
) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = serde_json::to_vec_pretty(&document(status, state_topic_error))?;
    bytes.push(b'\n');
    Ok(bytes)
}

#[derive(Serialize)]
struct StatusJson<'s> {
    version: &'s str,
    started_at_seconds: Option<u64>,
    sidecar: &'s str,
    group: GroupJson<'s>,
    destination: ClusterJson<'s>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state_topic_error: Option<&'s str>,
    mirrors: Vec<MirrorJson<'s>>,
}

#[derive(Serialize)]
struct GroupJson<'s> {
    id: &'s str,
    generation: i32,
    /// True while this process's group membership is recent enough for it to make decisions.
    may_decide: bool,
    members: Vec<MemberJson<'s>>,
}

#[derive(Serialize)]
struct MemberJson<'s> {
    sidecar: &'s str,
    broker_id: Option<i32>,
    address: &'s str,
    version: &'s str,
    config_differs: bool,
}

#[derive(Serialize)]
struct ClusterJson<'s> {
    bootstrap_servers: &'s [String],
    cluster_id: Option<&'s str>,
    reachable: bool,
    last_contact_seconds: Option<f64>,
    last_error: Option<&'s str>,
}

#[derive(Serialize)]
struct MirrorJson<'s> {
    name: &'s str,
    desired: Option<&'static str>,
    deleting: Option<bool>,
    source: ClusterJson<'s>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pair: Option<PairJson<'s>>,
    topic_errors: Vec<TopicErrorJson<'s>>,
    jobs: Vec<JobJson<'s>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    write_fence: Option<&'s str>,
    group_repeated_records: Option<i64>,
    stop_estimate_seconds: Option<f64>,
    /// The topics whose configs truemirror overrides while it mirrors them.
    held_topics: Vec<HeldTopicJson<'s>>,
    /// Records that producers wrote to the source after mirroring of their topic was stopped.
    writes_after_stop: Vec<LateWritesJson<'s>>,
    partitions: Vec<PartitionJson<'s>>,
    other_partitions: Vec<OtherPartitionJson<'s>>,
}

#[derive(Serialize)]
struct LateWritesJson<'s> {
    topic: &'s str,
    records: i64,
    producers: Vec<LateProducerJson<'s>>,
    reason: String,
}

#[derive(Serialize)]
struct LateProducerJson<'s> {
    producer_id: i64,
    transactional_id: Option<&'s str>,
}

/// The pair that this mirror belongs to.
#[derive(Serialize)]
struct PairJson<'s> {
    name: &'s str,
    active: Option<&'static str>,
    well: bool,
}

#[derive(Serialize)]
struct HeldTopicJson<'s> {
    topic: &'s str,
    held_configs: Vec<HeldConfigJson<'s>>,
    write_denied: bool,
}

#[derive(Serialize)]
struct HeldConfigJson<'s> {
    name: &'s str,
    restored_value: Option<&'s str>,
    differs: bool,
}

/// A partition that another truemirror process mirrors, or that none does.
#[derive(Serialize)]
struct OtherPartitionJson<'s> {
    topic: &'s str,
    partition: i32,
    state: &'static str,
    #[serde(flatten)]
    reason: ReasonJson,
}

#[derive(Serialize)]
struct JobJson<'s> {
    name: &'static str,
    last_success_ms: Option<i64>,
    last_error: Option<&'s str>,
}

#[derive(Serialize)]
pub(super) struct ReasonJson {
    reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason_code: Option<String>,
}

impl ReasonJson {
    pub(super) fn of(reason: Option<&Reason>) -> Self {
        Self {
            reason: reason.map(Reason::message),
            reason_code: reason.and_then(Reason::code_name).map(str::to_owned),
        }
    }
}

#[derive(Serialize)]
struct TopicErrorJson<'s> {
    topic: &'s str,
    #[serde(flatten)]
    reason: ReasonJson,
}

#[derive(Serialize)]
struct PartitionJson<'s> {
    topic: &'s str,
    partition: i32,
    state: &'static str,
    desired_state: Option<&'static str>,
    #[serde(flatten)]
    reason: ReasonJson,
    retry_attempt: u32,
    next_retry_seconds: Option<f64>,
    permanent: bool,
    source_log_start_offset: Option<i64>,
    source_last_stable_offset: Option<i64>,
    source_high_watermark: Option<i64>,
    destination_log_end_offset: Option<i64>,
    destination_high_watermark: Option<i64>,
    lag_records: Option<i64>,
    undecided_records: Option<i64>,
    open_transaction: Option<OpenTransactionJson>,
    lag_seconds: Option<f64>,
    verified_share: Option<f64>,
    verified_offset: Option<i64>,
    last_verified_seconds: Option<f64>,
    records_mirrored: u64,
}

#[derive(Serialize)]
struct OpenTransactionJson {
    producer_id: i64,
    producer_epoch: i32,
    start_offset: i64,
    started_at_ms: Option<i64>,
    last_write_at_ms: Option<i64>,
}

fn transaction(transaction: &OpenTransaction) -> OpenTransactionJson {
    OpenTransactionJson {
        producer_id: transaction.producer_id.0,
        producer_epoch: transaction.producer_epoch,
        start_offset: transaction.start_offset,
        started_at_ms: transaction.started_at_ms,
        last_write_at_ms: transaction.last_write_at_ms,
    }
}

fn document<'s>(status: &'s Status, state_topic_error: Option<&'s str>) -> StatusJson<'s> {
    StatusJson {
        version: &status.version,
        started_at_seconds: status.started_at_seconds,
        sidecar: &status.sidecar,
        group: group(&status.group),
        destination: cluster(&status.destination),
        state_topic_error,
        mirrors: status
            .mirrors
            .iter()
            .map(|running| mirror(running, status.recorded.get(&running.name)))
            .collect(),
    }
}

fn group(group: &GroupStatus) -> GroupJson<'_> {
    GroupJson {
        id: &group.id,
        generation: group.generation,
        may_decide: group.may_decide,
        members: group.members.iter().map(member).collect(),
    }
}

fn member(member: &MemberStatus) -> MemberJson<'_> {
    MemberJson {
        sidecar: &member.sidecar,
        broker_id: member.broker_id.map(|id| id.0),
        address: &member.address,
        version: &member.version,
        config_differs: member.config_differs,
    }
}

fn state_name(desired: DesiredState) -> &'static str {
    desired.as_state().name()
}

fn cluster(cluster: &ClusterStatus) -> ClusterJson<'_> {
    ClusterJson {
        bootstrap_servers: &cluster.bootstrap_servers,
        cluster_id: cluster.cluster_id.as_deref(),
        reachable: cluster.reachable,
        last_contact_seconds: cluster.last_contact_seconds,
        last_error: cluster.last_error.as_deref(),
    }
}

/// Builds the JSON of one mirror. `recorded` is what truemirror's state topic has stored about it.
fn mirror<'s>(mirror: &'s MirrorStatus, recorded: Option<&'s RecordedMirror>) -> MirrorJson<'s> {
    let own_partition = |status: &'s PartitionStatus| {
        let desired = recorded.and_then(|recorded| recorded.topics.get(&status.topic));
        partition(status, desired.copied())
    };
    let held_topics = recorded.into_iter().flat_map(|recorded| &recorded.held);
    let writes_after_stop = recorded
        .into_iter()
        .flat_map(|recorded| &recorded.late_writes);

    MirrorJson {
        name: &mirror.name,
        desired: recorded.and_then(RecordedMirror::desired).map(state_name),
        deleting: recorded.map(|mirror| mirror.deleting),
        source: cluster(&mirror.source),
        pair: mirror.pair.as_ref().map(|pair| PairJson {
            name: &pair.name,
            active: pair.active,
            well: pair.is_well,
        }),
        topic_errors: mirror.topic_errors.iter().map(topic_error).collect(),
        jobs: mirror.jobs.iter().map(job).collect(),
        write_fence: mirror.write_fence.as_deref(),
        group_repeated_records: mirror.group_repeats,
        stop_estimate_seconds: mirror.stop_estimate_seconds,
        held_topics: held_topics.map(held_topic).collect(),
        writes_after_stop: writes_after_stop
            .map(|(topic, writes)| late_writes(topic, writes))
            .collect(),
        partitions: mirror.partitions.iter().map(own_partition).collect(),
        other_partitions: mirror.elsewhere.iter().map(other_partition).collect(),
    }
}

fn topic_error(error: &TopicError) -> TopicErrorJson<'_> {
    TopicErrorJson {
        topic: &error.topic,
        reason: ReasonJson::of(Some(&error.reason)),
    }
}

fn late_writes<'s>(topic: &'s str, writes: &'s LateWrites) -> LateWritesJson<'s> {
    let producers = writes.producers.iter().map(|producer| LateProducerJson {
        producer_id: producer.producer_id.0,
        transactional_id: producer.transactional_id.as_deref(),
    });
    LateWritesJson {
        topic,
        records: writes.records,
        producers: producers.collect(),
        reason: writes.to_string(),
    }
}

fn held_topic(held: &HeldTopic) -> HeldTopicJson<'_> {
    let configs = held.restored_configs.iter();
    HeldTopicJson {
        topic: &held.topic,
        held_configs: configs
            .map(|(name, value)| HeldConfigJson {
                name,
                restored_value: value.as_deref(),
                differs: differs_from_held(name, value.as_deref()),
            })
            .collect(),
        write_denied: held.write_denied,
    }
}

fn other_partition(partition: &RecordedPartition) -> OtherPartitionJson<'_> {
    OtherPartitionJson {
        topic: &partition.topic,
        partition: partition.partition,
        state: partition.state.name(),
        reason: ReasonJson::of(partition.reason.as_deref()),
    }
}

fn job(job: &JobStatus) -> JobJson<'_> {
    JobJson {
        name: job.job.name(),
        last_success_ms: job.last_success_ms,
        last_error: job.last_error.as_deref(),
    }
}

fn partition(partition: &PartitionStatus, desired: Option<DesiredState>) -> PartitionJson<'_> {
    PartitionJson {
        topic: &partition.topic,
        partition: partition.partition,
        state: partition.state.name(),
        desired_state: desired.map(state_name),
        reason: ReasonJson::of(partition.reason.as_deref()),
        retry_attempt: partition.retry_attempt,
        next_retry_seconds: partition.next_retry_seconds,
        permanent: partition.permanent,
        source_log_start_offset: partition.source_log_start_offset,
        source_last_stable_offset: partition.source_last_stable_offset,
        source_high_watermark: partition.source_high_watermark,
        destination_log_end_offset: partition.destination_log_end_offset,
        destination_high_watermark: partition.destination_high_watermark,
        lag_records: partition.known_lag(),
        undecided_records: partition.undecided_records,
        open_transaction: partition.open_transaction.as_ref().map(transaction),
        lag_seconds: partition.lag_seconds,
        verified_share: partition
            .verified
            .and_then(|verified| fraction(verified.share)),
        verified_offset: partition.verified.map(|verified| verified.offset),
        last_verified_seconds: partition.verified.map(|verified| verified.seconds),
        records_mirrored: partition.records_mirrored,
    }
}
