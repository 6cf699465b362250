//! The `--json` output of `list`, `describe`, `start`, `resume` and `recover`. The objects of
//! `list` and `describe` begin with the same fields as those of Kafka's own tool (KIP-1279). This
//! file only converts the server's responses.

use std::collections::BTreeMap;

use serde::Serialize;
use truemirror_domain::reasons::Reason;
use truemirror_domain::records::verification::fraction;
use truemirror_terminal::output::to_json;
use truemirror_wire::mirror_rpc::{
    DescribedMirrorJob, DescribedMirrorTopic, MirrorRemovals, MirrorTopicResult, TopicRemoval,
};
use truemirror_wire::optional::{known, known_seconds};

use super::list::Summary;
use super::show::{Row, desired_state_name};
use crate::operate::connection::messages::refusal;
use crate::operate::removals::is_known;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PartitionJson<'g> {
    mirror: &'g str,
    topic: &'g str,
    partition: i32,
    source_offset: i64,
    destination_offset: i64,
    lag: i64,
    state: &'g str,
    retry_attempt: i16,
    error_message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason_code: Option<String>,
    lag_seconds: Option<f64>,
    undecided_records: Option<i64>,
    source_log_start_offset: Option<i64>,
    next_retry_seconds: Option<f64>,
    sidecar: Option<&'g str>,
    state_epoch: Option<i32>,
    verified_share: Option<f64>,
    verified_offset: Option<i64>,
    last_verified_seconds: Option<f64>,
    desired_state: Option<&'static str>,
    source_reachable: bool,
    /// The configs that are overridden while mirroring, with the values that a switch or failover
    /// restores. Null means the broker's default.
    held_configs: BTreeMap<&'g str, Option<&'g str>>,
    /// Whether an ACL denies Write to all users except superusers. It does so until a switch or
    /// failover.
    write_denied: bool,
    /// A description of the write fence that a switch has set on the source, with the command that
    /// removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    write_fence: Option<&'g str>,
    /// The topic to which the records that only the destination had were saved, before they were
    /// removed there.
    rescue_topic: Option<&'g str>,
    /// Null unless producers wrote to the source after mirroring was stopped.
    writes_after_stop: Option<LateWritesJson<'g>>,
    jobs: Vec<JobJson<'g>>,
}

#[derive(Serialize)]
struct LateWritesJson<'g> {
    records: i64,
    producers: Vec<LateProducerJson<'g>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LateProducerJson<'g> {
    producer_id: i64,
    transactional_id: Option<&'g str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JobJson<'g> {
    name: &'g str,
    last_success_ms: Option<i64>,
    error_message: Option<&'g str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MirrorJson<'g> {
    mirror: &'g str,
    topics: i32,
    topic_names: Vec<&'g str>,
    source_cluster_id: &'g str,
    source_bootstrap: &'g str,
    desired_state: Option<&'static str>,
    /// Number of topics by state.
    topic_states: BTreeMap<&'static str, usize>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ChangeJson<'g> {
    mirror: &'g str,
    topic: &'g str,
    dry_run: bool,
    /// Null if the topic was accepted.
    error_message: Option<String>,
    /// Null if no record is removed.
    removal: Option<RemovalJson<'g>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RemovalJson<'g> {
    action: &'static str,
    reason: &'g str,
    records: Option<i64>,
    records_exact: bool,
    records_only_at_destination: Option<i64>,
    rescue: bool,
    partitions: Vec<CutJson>,
    obstacles: Vec<&'g str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CutJson {
    partition: i32,
    from_offset: i64,
    end_offset: i64,
    records: i64,
}

fn job(job: &DescribedMirrorJob) -> JobJson<'_> {
    JobJson {
        name: &job.name,
        last_success_ms: known(job.last_success_ms),
        error_message: job.error_message.as_deref(),
    }
}

fn late_writes(topic: &DescribedMirrorTopic) -> Option<LateWritesJson<'_>> {
    let producers = topic
        .producers_after_stop
        .iter()
        .map(|producer| LateProducerJson {
            producer_id: producer.producer_id.0,
            transactional_id: producer.transactional_id.as_deref(),
        });
    (topic.records_after_stop > 0).then(|| LateWritesJson {
        records: topic.records_after_stop,
        producers: producers.collect(),
    })
}

/// Partitions as an indented array with a final line feed.
pub(crate) fn partitions(rows: &[Row<'_>]) -> String {
    let partitions: Vec<_> = rows.iter().map(partition).collect();
    to_json(&partitions) + "\n"
}

fn partition<'g>(row: &'g Row<'_>) -> PartitionJson<'g> {
    let partition = row.partition;
    let reason = partition.reason.as_deref();
    let held_configs = row
        .topic
        .held_configs
        .iter()
        .map(|config| (&*config.name, config.restored_value.as_deref()));

    PartitionJson {
        mirror: &row.mirror.mirror_name,
        topic: &row.topic.topic_name,
        partition: partition.partition_index,
        source_offset: partition.source_offset,
        destination_offset: partition.destination_offset,
        lag: partition.lag,
        state: &partition.state_value,
        retry_attempt: partition.retry_attempt,
        error_message: reason.map(Reason::message),
        reason_code: reason.and_then(Reason::code_name).map(str::to_owned),
        lag_seconds: known_seconds(partition.lag_ms),
        undecided_records: known(partition.undecided_records),
        source_log_start_offset: known(partition.source_log_start_offset),
        next_retry_seconds: known_seconds(partition.next_retry_ms),
        sidecar: partition.sidecar.as_deref(),
        state_epoch: known(partition.state_epoch),
        verified_share: fraction(partition.verified_share),
        verified_offset: known(partition.verified_offset),
        last_verified_seconds: known_seconds(partition.last_verified_ms),
        desired_state: desired_state_name(row.topic.desired_state),
        source_reachable: row.mirror.source_reachable,
        held_configs: held_configs.collect(),
        write_denied: row.topic.write_denied,
        write_fence: row.mirror.write_fence.as_deref(),
        rescue_topic: row.topic.rescue_topic.as_deref(),
        writes_after_stop: late_writes(row.topic),
        jobs: row.mirror.jobs.iter().map(job).collect(),
    }
}

/// Mirrors as an indented array with a final line feed.
pub(crate) fn mirrors(mirrors: &[Summary]) -> String {
    let mirrors = mirrors.iter().map(|Summary { mirror, states }| MirrorJson {
        mirror: &mirror.mirror_name,
        topics: mirror.topic_count,
        topic_names: mirror.topic_names.iter().map(|name| &**name).collect(),
        source_cluster_id: &mirror.source_cluster_id,
        source_bootstrap: &mirror.source_bootstrap,
        desired_state: desired_state_name(mirror.desired_state),
        topic_states: states
            .iter()
            .map(|(state, count)| (state.name(), *count))
            .collect(),
    });
    to_json(&mirrors.collect::<Vec<_>>()) + "\n"
}

/// The topics of a `start`, `resume` or `recover`, as an indented array with a final line feed.
pub(crate) fn changes(
    mirror: &str,
    dry_run: bool,
    topics: &[MirrorTopicResult],
    removals: &MirrorRemovals,
) -> String {
    let topics = topics.iter().map(|topic| {
        let mut change = ChangeJson {
            mirror,
            topic: &topic.name,
            dry_run,
            error_message: None,
            removal: None,
        };
        if topic.error_code.is_none() {
            let mut previews = removals.topics.iter();
            let preview = previews.find(|preview| preview.topic_name == topic.name);
            change.removal = preview.map(|preview| removal(preview, removals));
        } else {
            change.error_message = Some(refusal(topic.error_code, topic.error_message.as_deref()));
        }
        change
    });
    to_json(&topics.collect::<Vec<_>>()) + "\n"
}

fn removal<'g>(topic: &'g TopicRemoval, removals: &MirrorRemovals) -> RemovalJson<'g> {
    let cuts = topic.cuts.iter().map(|cut| CutJson {
        partition: cut.partition_index,
        from_offset: cut.from_offset,
        end_offset: cut.end_offset,
        records: cut.records,
    });
    let action = if !is_known(topic) {
        "unknown"
    } else if topic.cuts.is_empty() {
        "recreate"
    } else {
        "truncate"
    };

    RemovalJson {
        action,
        reason: &topic.reason,
        records: known(topic.records),
        records_exact: topic.is_exact,
        records_only_at_destination: known(topic.only_at_destination),
        rescue: removals.rescue,
        partitions: cuts.collect(),
        obstacles: topic.obstacles.iter().map(|message| &**message).collect(),
    }
}
