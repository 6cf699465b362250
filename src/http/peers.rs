//! Builds the JSON of `/api/v1/peers`: the state and lag of the partitions that the other
//! truemirror processes mirror. It converts their DescribeClusterMirrors responses, which the
//! caller has fetched, to the field names of `/api/v1/status`.

use std::io::{self, Write};
use std::sync::Arc;

use serde::Serialize;
use truemirror_domain::records::verification::fraction;
use truemirror_wire::mirror_rpc::{DescribedMirror, DescribedMirrorPartition};
use truemirror_wire::optional::{known, known_seconds};

use super::status_json::ReasonJson;

/// The response of another process to DescribeClusterMirrors.
#[derive(Clone, Debug)]
pub struct PeerResponse {
    /// The member id of the process in the Kafka group that all truemirror processes share.
    pub sidecar: Arc<str>,
    /// Its mirrors, or why it did not respond.
    pub mirrors: Result<Vec<DescribedMirror>, String>,
}

pub(super) fn write(responses: &[PeerResponse], body: impl Write) -> io::Result<()> {
    let peers = responses.iter().map(|response| PeerJson {
        sidecar: &response.sidecar,
        error: response.mirrors.as_ref().err().map(String::as_str),
        mirrors: response.mirrors.iter().flatten().map(mirror).collect(),
    });
    Ok(serde_json::to_writer(body, &peers.collect::<Vec<_>>())?)
}

#[derive(Serialize)]
struct PeerJson<'a> {
    sidecar: &'a str,
    error: Option<&'a str>,
    mirrors: Vec<MirrorJson<'a>>,
}

#[derive(Serialize)]
struct MirrorJson<'a> {
    name: &'a str,
    source_reachable: bool,
    jobs: Vec<JobJson<'a>>,
    partitions: Vec<PartitionJson<'a>>,
}

#[derive(Serialize)]
struct JobJson<'a> {
    name: &'a str,
    last_success_ms: Option<i64>,
    last_error: Option<&'a str>,
}

#[derive(Serialize)]
struct PartitionJson<'a> {
    topic: &'a str,
    partition: i32,
    state: &'a str,
    #[serde(flatten)]
    reason: ReasonJson,
    retry_attempt: i16,
    next_retry_seconds: Option<f64>,
    permanent: bool,
    source_last_stable_offset: Option<i64>,
    destination_high_watermark: Option<i64>,
    lag_records: Option<i64>,
    undecided_records: Option<i64>,
    lag_seconds: Option<f64>,
    verified_share: Option<f64>,
    verified_offset: Option<i64>,
    last_verified_seconds: Option<f64>,
}

fn mirror(described: &DescribedMirror) -> MirrorJson<'_> {
    let jobs = described.jobs.iter().map(|job| JobJson {
        name: &job.name,
        last_success_ms: known(job.last_success_ms),
        last_error: job.error_message.as_deref(),
    });
    let partitions = described.topics.iter().flat_map(|topic| {
        // Keep only the partitions that the responding process mirrors itself. It sets `sidecar`
        // only for those.
        let own_partitions = topic
            .partitions
            .iter()
            .filter(|described| described.sidecar.is_some());
        own_partitions.map(|described| partition(&topic.topic_name, described))
    });

    MirrorJson {
        name: &described.mirror_name,
        source_reachable: described.source_reachable,
        jobs: jobs.collect(),
        partitions: partitions.collect(),
    }
}

fn partition<'a>(topic: &'a str, described: &'a DescribedMirrorPartition) -> PartitionJson<'a> {
    PartitionJson {
        topic,
        partition: described.partition_index,
        state: &described.state_value,
        reason: ReasonJson::of(described.reason.as_deref()),
        retry_attempt: described.retry_attempt.max(0),
        next_retry_seconds: known_seconds(described.next_retry_ms),
        // A negative `retry_attempt` is the protocol's way to say that a failure is not retried.
        permanent: described.retry_attempt < 0,
        source_last_stable_offset: known(described.source_offset),
        destination_high_watermark: known(described.destination_offset),
        lag_records: known(described.lag),
        undecided_records: known(described.undecided_records),
        lag_seconds: known_seconds(described.lag_ms),
        verified_share: fraction(described.verified_share),
        verified_offset: known(described.verified_offset),
        last_verified_seconds: known_seconds(described.last_verified_ms),
    }
}
