//! Defines the JSON of `/api/v1/status`, and fills it from a `Status` snapshot of this process. It
//! only maps fields, and computes no values of its own.

use std::io::{self, Write};

use serde::Serialize;
use truemirror_domain::reasons::Reason;
use truemirror_domain::records::verification::fraction;
use truemirror_domain::state_topic::source_watch::{LateProducer, LateWrites};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::status::{
    ClusterStatus, GroupStatus, HeldTopic, JobStatus, MirrorStatus, PairStatus, PartitionStatus,
    RecordedMirror, RecordedPartition, Status, TopicError,
};
use truemirror_domain::topics::configs::differs_from_held;

/// The snapshot as indented JSON: people read it with curl.
pub(super) fn write(
    status: &Status,
    state_topic_error: Option<&str>,
    mut body: impl Write,
) -> io::Result<()> {
    serde_json::to_writer_pretty(&mut body, &document(status, state_topic_error))?;
    writeln!(body)
}

#[derive(Serialize)]
struct StatusJson<'s> {
    version: &'s str,
    started_at_seconds: Option<u64>,
    sidecar: &'s str,
    group: &'s GroupStatus,
    destination: &'s ClusterStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    state_topic_error: Option<&'s str>,
    mirrors: Vec<MirrorJson<'s>>,
}

#[derive(Serialize)]
struct MirrorJson<'s> {
    name: &'s str,
    desired: Option<&'static str>,
    deleting: Option<bool>,
    source: &'s ClusterStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    pair: Option<&'s PairStatus>,
    topic_errors: Vec<TopicErrorJson<'s>>,
    jobs: &'s [JobStatus],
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
    producers: &'s [LateProducer],
    reason: String,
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
    #[serde(flatten)]
    status: &'s PartitionStatus,
    state: &'static str,
    desired_state: Option<&'static str>,
    #[serde(flatten)]
    reason: ReasonJson,
    lag_records: Option<i64>,
    verified_share: Option<f64>,
    verified_offset: Option<i64>,
    last_verified_seconds: Option<f64>,
}

fn document<'s>(status: &'s Status, state_topic_error: Option<&'s str>) -> StatusJson<'s> {
    StatusJson {
        version: &status.version,
        started_at_seconds: status.started_at_seconds,
        sidecar: &status.sidecar,
        group: &status.group,
        destination: &status.destination,
        state_topic_error,
        mirrors: status
            .mirrors
            .iter()
            .map(|running| mirror(running, status.recorded.get(&running.name)))
            .collect(),
    }
}

fn state_name(desired: DesiredState) -> &'static str {
    desired.as_state().name()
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
        source: &mirror.source,
        pair: mirror.pair.as_ref(),
        topic_errors: mirror.topic_errors.iter().map(topic_error).collect(),
        jobs: &mirror.jobs,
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
    LateWritesJson {
        topic,
        records: writes.records,
        producers: &writes.producers,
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

fn partition(partition: &PartitionStatus, desired: Option<DesiredState>) -> PartitionJson<'_> {
    PartitionJson {
        status: partition,
        state: partition.state.name(),
        desired_state: desired.map(state_name),
        reason: ReasonJson::of(partition.reason.as_deref()),
        lag_records: partition.known_lag(),
        verified_share: partition
            .verified
            .and_then(|verified| fraction(verified.share)),
        verified_offset: partition.verified.map(|verified| verified.offset),
        last_verified_seconds: partition.verified.map(|verified| verified.seconds),
    }
}
