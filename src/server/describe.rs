//! Builds the response to DescribeClusterMirrors (KIP-1279), from which `truemirror describe` shows
//! the state of every partition. It combines what the state topic records with the live status of
//! the partitions that this process owns. It sends no requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::PendingFinalSyncs;
use truemirror_coordinator::messages::refused;
use truemirror_domain::reasons::Reason;
use truemirror_domain::shard::Refusal;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::status::{JobStatus, MirrorStatus, PartitionStatus};
use truemirror_domain::topics::read_only::LIFTING;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribedMirror, DescribedMirrorJob, DescribedMirrorPartition,
    DescribedMirrorTopic, HeldConfig, LastMirrorEpochPartition, LastMirrorEpochResult,
};
use truemirror_wire::switch_record::SwitchFields;

use super::mirror_service::MirrorService;

/// The reason shown for a new source topic that was not mirrored yet when a stop was requested, and
/// is mirrored first.
const ADDING: &str = "mirroring this new source topic before stopping it";

type PartitionsByTopic = BTreeMap<Arc<str>, Vec<DescribedMirrorPartition>>;

impl MirrorService {
    pub(super) fn describe(&self, request: &DescribeClusterMirrorsRequest) -> Vec<DescribedMirror> {
        let model = self.states.model();
        if request.only_switch {
            let names: BTreeSet<_> = request.mirror_names.iter().collect();
            let switches = names.into_iter().map(|name| DescribedMirror {
                mirror_name: Arc::clone(name),
                switch: SwitchFields::of(model.switch(name).as_deref()),
                ..DescribedMirror::default()
            });
            return switches.collect();
        }

        let status = (self.status)();
        let mut known_names: BTreeSet<Arc<str>> = model.mirrors().into_keys().collect();
        known_names.extend(
            self.process
                .configured_mirrors()
                .into_iter()
                .map(|mirror| mirror.name),
        );
        let requested_names: BTreeSet<Arc<str>> = if request.mirror_names.is_empty() {
            known_names.clone()
        } else {
            request.mirror_names.iter().cloned().collect()
        };

        let mut mirrors = Vec::new();
        for name in requested_names {
            if known_names.contains(&name) {
                let mirror_status = status.mirrors.iter().find(|mirror| *mirror.name == *name);
                mirrors.push(self.describe_mirror(name, mirror_status));
            } else {
                let (error_code, error_message) = refused(&Refusal::UnknownMirror);
                mirrors.push(DescribedMirror {
                    error_code,
                    error_message,
                    mirror_name: name,
                    ..DescribedMirror::default()
                });
            }
        }
        mirrors
    }

    /// Returns, for each requested partition of a source topic, the highest leader epoch that a
    /// mirror from the request's cluster has recorded, or -1.
    pub(super) fn look_up_last_mirror_epochs(
        &self,
        request: &DescribeClusterMirrorsRequest,
    ) -> Vec<LastMirrorEpochResult> {
        let Some(cluster_id) = &request.cluster_id else {
            return Vec::new();
        };

        let model = self.states.model();
        let mut topics_by_mirror = BTreeMap::new();
        for (name, mirror) in model.mirrors() {
            if mirror.source_cluster_id == *cluster_id {
                let topics = model.topics(&name);
                topics_by_mirror.insert(name, topics);
            }
        }

        let last_epoch = |topic_id, index| {
            let mut highest = None;
            for (mirror, topics) in &topics_by_mirror {
                for (name, topic) in topics {
                    if topic.source_topic_id == topic_id
                        && let Some(last) =
                            model.last_mirror(&MirrorPartition::new(mirror, name, index))
                    {
                        highest = highest.max(Some(last.last_mirror_epoch.0));
                    }
                }
            }
            highest
        };

        let mut results = Vec::new();
        for lookup in &request.last_mirror_epoch_lookups {
            let partitions = lookup
                .partitions
                .iter()
                .map(|index| LastMirrorEpochPartition {
                    partition_index: *index,
                    last_mirror_epoch: last_epoch(lookup.topic_id, *index).unwrap_or(-1),
                });
            results.push(LastMirrorEpochResult {
                topic_id: lookup.topic_id,
                partitions: partitions.collect(),
            });
        }
        results
    }

    /// Describes one mirror. `status` is absent if this process does not run the mirror.
    fn describe_mirror(&self, name: Arc<str>, status: Option<&MirrorStatus>) -> DescribedMirror {
        let model = self.states.model();
        let last_rounds = model.last_rounds(&name);
        let records = model.topics(&name);

        let partitions = self.describe_partitions(&name, status, &records, &last_rounds);
        let mut partitions_by_topic = group_by_topic(partitions);
        add_stopping_topics(&mut partitions_by_topic, &records);

        for (topic, note) in model.unmirrored(&name) {
            match note.cause {
                UnmirroredCause::Recreated => {
                    let partition = self.describe_recreated_topic(&name, &topic);
                    partitions_by_topic.insert(topic, vec![partition]);
                }
                UnmirroredCause::Deleted | UnmirroredCause::Deselected => {
                    partitions_by_topic.remove(&topic);
                }
                UnmirroredCause::Finished => {}
            }
        }

        let topics =
            partitions_by_topic
                .into_iter()
                .map(|(topic, partitions)| DescribedMirrorTopic {
                    partitions,
                    ..describe_topic(records.get(&topic), topic)
                });

        let recorded_mirror = model.mirror(&name);
        let switch = model.switch(&name).filter(|switch| !switch.step.is_over());
        let jobs = status.into_iter().flat_map(|mirror| &mirror.jobs);
        let pair = status.and_then(|mirror| mirror.pair.as_ref());
        let source_error = status.and_then(|mirror| mirror.source.last_error.as_deref());

        DescribedMirror {
            switch: SwitchFields::of(switch.as_deref()),
            topics: topics.collect(),
            jobs: jobs.map(describe_job).collect(),
            pair_summary: pair.map(|pair| Arc::from(pair.summary.as_str())),
            desired_state: desired_state_of_mirror(&records),
            write_fence: describe_write_fence(status, &records).map(Arc::from),
            source_bootstrap: self
                .configured(&name)
                .map_or_else(|| "".into(), |mirror| Arc::clone(&mirror.source_bootstrap)),
            source_cluster_id: recorded_mirror
                .map_or_else(|| "".into(), |mirror| mirror.source_cluster_id),
            source_reachable: status.is_none_or(|mirror| mirror.source.reachable),
            error_message: source_error.map(Arc::from),
            mirror_name: name,
            ..DescribedMirror::default()
        }
    }

    /// Describes the partitions of a mirror that the state topic records, or that this process
    /// owns.
    fn describe_partitions(
        &self,
        mirror: &Arc<str>,
        status: Option<&MirrorStatus>,
        records: &BTreeMap<Arc<str>, TopicValue>,
        last_rounds: &PendingFinalSyncs,
    ) -> BTreeMap<TopicPartition, DescribedMirrorPartition> {
        let mut partitions = BTreeMap::new();
        for (key, value) in self.states.model().partitions_of(mirror) {
            let topic = records.get(&key.partition.topic);
            let described = describe_recorded_partition(&key, &value, topic, last_rounds);
            partitions.insert(key.partition, described);
        }

        // For a partition that this process owns, the live status is newer than the state record.
        for owned in status.iter().flat_map(|status| &status.partitions) {
            let key = TopicPartition::of(&owned.topic, owned.partition);
            let state_epoch = partitions.get(&key).map_or(-1, |known| known.state_epoch);
            let described = describe_owned_partition(owned, state_epoch, &self.sidecar);
            partitions.insert(key, described);
        }
        partitions
    }

    /// Describes a topic that was recreated on the source. Partition 0, which every topic has,
    /// represents it.
    fn describe_recreated_topic(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
    ) -> DescribedMirrorPartition {
        let model = self.states.model();
        let awaits_operator = model.replacement(mirror, topic).awaits_operator();
        let state = if awaits_operator {
            PartitionState::Failed
        } else {
            PartitionState::LogTruncation
        };

        DescribedMirrorPartition {
            partition_index: 0,
            state_value: state.name().into(),
            retry_attempt: if awaits_operator { -1 } else { 0 },
            reason: Some(model.replacement_reason(mirror, topic).into()),
            state_epoch: -1,
            ..DescribedMirrorPartition::default()
        }
    }
}

fn group_by_topic(
    partitions: BTreeMap<TopicPartition, DescribedMirrorPartition>,
) -> PartitionsByTopic {
    let mut topics = PartitionsByTopic::new();
    for (key, partition) in partitions {
        topics.entry(key.topic).or_default().push(partition);
    }
    topics
}

/// Adds a placeholder for each topic whose stop is still in progress and that has no partition in
/// the state topic. The placeholder is partition 0, which every topic has. Without it the topic
/// would be missing, and the stop would look complete.
fn add_stopping_topics(topics: &mut PartitionsByTopic, records: &BTreeMap<Arc<str>, TopicValue>) {
    for (topic, record) in records {
        let is_fenced =
            record.desired == DesiredState::Stopped && !record.write_fences.denied.is_empty();
        let reason = match record.stop_adds {
            Some(_) => ADDING,
            None if is_fenced => LIFTING,
            None => continue,
        };
        topics.entry(Arc::clone(topic)).or_insert_with(|| {
            vec![DescribedMirrorPartition {
                partition_index: 0,
                state_value: PartitionState::Stopping.name().into(),
                reason: Some(Reason::without_code(reason).into()),
                state_epoch: -1,
                ..DescribedMirrorPartition::default()
            }]
        });
    }
}

/// Describes the write fence on a mirror's source, if there is one. `status` is absent if the
/// mirror is not configured. The source cannot be checked then, so the text relies on the state
/// records.
pub(super) fn describe_write_fence(
    status: Option<&MirrorStatus>,
    topics: &BTreeMap<Arc<str>, TopicValue>,
) -> Option<String> {
    if let Some(status) = status {
        return status.write_fence.clone();
    }

    let fenced: Vec<&str> = topics
        .iter()
        .filter(|(_, topic)| topic.write_fences.at_source.is_some())
        .map(|(name, _)| &**name)
        .collect();
    (!fenced.is_empty()).then(|| {
        format!(
            "the write fence applied during the switch may still be in place on the source. To \
             remove it, delete the ACL there that denies Write to User:* on: {}",
            fenced.join(", ")
        )
    })
}

/// Describes a topic from its state record, without partitions.
fn describe_topic(record: Option<&TopicValue>, topic_name: Arc<str>) -> DescribedMirrorTopic {
    let Some(record) = record else {
        return DescribedMirrorTopic {
            topic_name,
            ..DescribedMirrorTopic::default()
        };
    };

    let held_configs = record.restored_configs.iter();
    let late_writes = record.late_writes();
    let producers = late_writes.iter().flat_map(|writes| &writes.producers);
    // While a repair is recreating the topic, it is still saving the old records to the rescue
    // topic. So that topic is not shown yet.
    let rescue_topic = match record.recreating {
        Some(_) => None,
        None => record.rescue_topic.clone(),
    };

    DescribedMirrorTopic {
        topic_name,
        partitions: Vec::new(),
        held_configs: held_configs
            .map(|(name, value)| HeldConfig {
                name: Arc::clone(name),
                restored_value: value.clone(),
            })
            .collect(),
        write_denied: record.write_denied,
        records_after_stop: late_writes.as_ref().map_or(0, |writes| writes.records),
        producers_after_stop: producers.map(Into::into).collect(),
        desired_state: record.desired.as_state().number(),
        state_epoch: record.state_epoch,
        rescue_topic,
    }
}

fn describe_job(status: &JobStatus) -> DescribedMirrorJob {
    DescribedMirrorJob {
        name: status.job.name().into(),
        last_success_ms: status.last_success_ms.unwrap_or(-1),
        error_message: status.last_error.as_deref().map(Arc::from),
    }
}

/// Describes a partition from the state topic alone.
fn describe_recorded_partition(
    key: &MirrorPartition,
    value: &PartitionValue,
    topic: Option<&TopicValue>,
    last_rounds: &PendingFinalSyncs,
) -> DescribedMirrorPartition {
    let partition_state = value.shown_state();
    let mut shown_state = topic.map_or(partition_state, |topic| topic.shown(partition_state));
    let mut wait_reason = (shown_state != partition_state).then_some(LIFTING);
    if last_rounds.delays(&key.partition.topic, key.partition.partition, shown_state) {
        shown_state = PartitionState::Stopping;
        wait_reason = Some(last_rounds.reason(&key.partition.topic));
    }

    DescribedMirrorPartition {
        partition_index: key.partition.partition,
        state_value: shown_state.name().into(),
        retry_attempt: value.retry_attempt,
        reason: wait_reason
            .map(|facts| Reason::without_code(facts).into())
            .or_else(|| value.reason.clone())
            .or_else(|| {
                value
                    .data_loss
                    .reason(&key.mirror, &key.partition.topic)
                    .map(Arc::new)
            }),
        state_epoch: value.state_epoch,
        ..DescribedMirrorPartition::default()
    }
}

/// Describes a partition that this process owns, with its current offsets and lag.
fn describe_owned_partition(
    status: &PartitionStatus,
    state_epoch: i32,
    sidecar: &Arc<str>,
) -> DescribedMirrorPartition {
    let millis = |seconds: Option<f64>| {
        seconds
            .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
            .map_or(-1, |duration| {
                i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
            })
    };
    let attempt = i16::try_from(status.retry_attempt).unwrap_or(i16::MAX);

    DescribedMirrorPartition {
        partition_index: status.partition,
        source_offset: status.source_last_stable_offset.unwrap_or(-1),
        destination_offset: status.destination_high_watermark.unwrap_or(-1),
        lag: status.known_lag().unwrap_or(-1),
        state_value: status.state.name().into(),
        retry_attempt: if status.permanent { -1 } else { attempt },
        reason: status.reason.clone(),
        lag_ms: millis(status.lag_seconds),
        undecided_records: status.undecided_records.unwrap_or(-1),
        source_log_start_offset: status.source_log_start_offset.unwrap_or(-1),
        next_retry_ms: millis(status.next_retry_seconds),
        sidecar: Some(Arc::clone(sidecar)),
        state_epoch,
        verified_share: status.verified.map_or(-1, |verified| verified.share),
        verified_offset: status.verified.map_or(-1, |verified| verified.offset),
        last_verified_ms: millis(status.verified.map(|verified| verified.seconds)),
    }
}

/// The desired state of a whole mirror: that of its topics, or UNKNOWN if they differ.
pub(super) fn desired_state_of_mirror(topics: &BTreeMap<Arc<str>, TopicValue>) -> i8 {
    let mut states = topics.values().map(|topic| topic.desired);
    let Some(first) = states.next() else {
        return DesiredState::Mirroring.as_state().number();
    };
    if states.all(|desired| desired == first) {
        first.as_state().number()
    } else {
        PartitionState::Unknown.number()
    }
}
