//! Builds the response to DescribeClusterMirrors (KIP-1279), from which `truemirror describe` shows
//! the state of every partition. It converts the result of `ReadModel::shown_partitions`, and sends
//! no requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::ShownPartition;
use truemirror_coordinator::messages::refused;
use truemirror_domain::shard::Refusal;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::status::{JobStatus, MirrorStatus};
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribedMirror, DescribedMirrorJob, DescribedMirrorPartition,
    DescribedMirrorTopic, HeldConfig, LastMirrorEpochPartition, LastMirrorEpochResult,
};
use truemirror_wire::switch_record::SwitchFields;

use super::mirror_service::MirrorService;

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
        let records = model.topics(&name);

        let owned = status.map(|status| status.partitions.clone());
        let mut partitions_by_topic: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (partition, shown) in model.shown_partitions(&name, owned.unwrap_or_default()) {
            let partitions = partitions_by_topic.entry(partition.topic).or_default();
            partitions.push(describe_partition(shown, &self.sidecar));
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
        let source_error = status.and_then(|mirror| mirror.source.last_error.as_deref());

        DescribedMirror {
            switch: SwitchFields::of(switch.as_deref()),
            topics: topics.collect(),
            jobs: jobs.map(describe_job).collect(),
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

/// Describes a partition. One that this process owns has its current offsets and lag.
fn describe_partition(shown: ShownPartition, sidecar: &Arc<str>) -> DescribedMirrorPartition {
    let status = shown.status;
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
        reason: status.reason,
        lag_ms: millis(status.lag_seconds),
        undecided_records: status.undecided_records.unwrap_or(-1),
        source_log_start_offset: status.source_log_start_offset.unwrap_or(-1),
        next_retry_ms: millis(status.next_retry_seconds),
        sidecar: shown.is_owned.then(|| Arc::clone(sidecar)),
        state_epoch: shown.state_epoch.unwrap_or(-1),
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
