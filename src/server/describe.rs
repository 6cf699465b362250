//! This process's view of mirrors and partitions, as DescribeClusterMirrors shows it. Must not send
//! requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::LastRounds;
use truemirror_coordinator::messages::refused;
use truemirror_domain::shard::Refusal;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::status::{JobStatus, MirrorStatus, PartitionStatus, with_command};
use truemirror_domain::topics::read_only::LIFTING;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribedMirror, DescribedMirrorJob, DescribedMirrorPartition,
    DescribedMirrorTopic, HeldConfig,
};
use truemirror_wire::switch_record::SwitchFields;

use super::mirror_service::MirrorService;

const UNSELECTED: &str = "mirror.topics does not select the topic, so nothing is copied and the \
                          copy stays read-only; select it again, or stop it";

const ADDING: &str = "the stop first copies this new topic of the source";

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
        let mut names: BTreeSet<Arc<str>> = model.mirrors().into_keys().collect();
        names.extend((self.mirrors)().into_iter().map(|mirror| mirror.name));
        let wanted: BTreeSet<Arc<str>> = if request.mirror_names.is_empty() {
            names.clone()
        } else {
            request.mirror_names.iter().cloned().collect()
        };
        wanted
            .into_iter()
            .map(|name| {
                if !names.contains(&name) {
                    let (error_code, error_message) = refused(&Refusal::UnknownMirror);
                    return DescribedMirror {
                        error_code,
                        error_message,
                        mirror_name: name,
                        ..DescribedMirror::default()
                    };
                }
                let shown = status.mirrors.iter().find(|mirror| *mirror.name == *name);
                self.describe_one(name, shown)
            })
            .collect()
    }

    fn describe_one(&self, name: Arc<str>, shown: Option<&MirrorStatus>) -> DescribedMirror {
        let model = self.states.model();
        let rounds = model.last_rounds(&name);
        let desired = model.topics(&name);
        let mut partitions: BTreeMap<TopicPartition, DescribedMirrorPartition> = model
            .partitions_of(&name)
            .into_iter()
            .map(|(key, value)| {
                let described = recorded(&key, &value, desired.get(&key.partition.topic), &rounds);
                (key.partition, described)
            })
            .collect();
        for one in shown.iter().flat_map(|mirror| &mirror.partitions) {
            let key = TopicPartition::of(&one.topic, one.partition);
            let state_epoch = partitions.get(&key).map_or(-1, |known| known.state_epoch);
            let described = live(one, state_epoch, &self.sidecar);
            partitions.insert(key, described);
        }
        let mut topics: BTreeMap<Arc<str>, Vec<DescribedMirrorPartition>> = BTreeMap::new();
        let filter = self.configured(&name).map(|mirror| mirror.filter);
        for (key, mut partition) in partitions {
            let topic = desired.get(&key.topic);
            if topic.is_some_and(|topic| topic.desired != DesiredState::Stopped)
                && filter.as_ref().is_some_and(|one| !one.matches(&key.topic))
            {
                partition.error_message = Some(UNSELECTED.into());
            }
            partition.error_message = partition
                .error_message
                .map(|reason| with_command(&reason, &name, &key.topic).into());
            topics.entry(key.topic).or_default().push(partition);
        }
        // A topic without a recorded partition would be missing, and the stop would look complete.
        // Every topic has partition 0.
        for (topic, record) in &desired {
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
                    error_message: Some(reason.into()),
                    state_epoch: -1,
                    ..DescribedMirrorPartition::default()
                }]
            });
        }
        let remembered = model.mirror(&name);
        let switch = model.switch(&name).filter(|switch| !switch.step.is_over());
        DescribedMirror {
            switch: SwitchFields::of(switch.as_deref()),
            topics: topics
                .into_iter()
                .map(|(name, partitions)| DescribedMirrorTopic {
                    partitions,
                    ..of_topic(desired.get(&name), name)
                })
                .collect(),
            jobs: shown
                .into_iter()
                .flat_map(|mirror| &mirror.jobs)
                .map(job)
                .collect(),
            pair_summary: shown
                .and_then(|mirror| mirror.pair.as_ref())
                .map(|pair| Arc::from(pair.summary.as_str())),
            desired_state: of_mirror(&desired),
            write_fence: write_fence(shown, &desired).map(Arc::from),
            source_bootstrap: self
                .configured(&name)
                .map_or_else(|| "".into(), |mirror| Arc::clone(&mirror.source_bootstrap)),
            source_cluster_id: remembered
                .map(|mirror| mirror.source_cluster_id)
                .unwrap_or_else(|| "".into()),
            source_reachable: shown.is_none_or(|mirror| mirror.source.reachable),
            error_message: shown
                .and_then(|mirror| mirror.source.last_error.as_deref())
                .map(Arc::from),
            mirror_name: name,
            ..DescribedMirror::default()
        }
    }
}

/// The write fence at a mirror's source, in words. `shown` is absent if the mirror is not
/// configured, and then its source is unknown.
pub(super) fn write_fence(
    shown: Option<&MirrorStatus>,
    topics: &BTreeMap<Arc<str>, TopicValue>,
) -> Option<String> {
    if let Some(shown) = shown {
        return shown.write_fence.clone();
    }
    let fenced = topics
        .iter()
        .filter(|(_, topic)| topic.write_fences.at_source.is_some());
    let fenced: Vec<&str> = fenced.map(|(name, _)| &**name).collect();
    (!fenced.is_empty()).then(|| {
        format!(
            "the write fence of a switch may still be at the source. To remove it, remove the ACL \
             there that denies Write to User:* on: {}",
            fenced.join(", ")
        )
    })
}

/// A topic as the state topic records it, without partitions.
fn of_topic(known: Option<&TopicValue>, topic_name: Arc<str>) -> DescribedMirrorTopic {
    let Some(known) = known else {
        return DescribedMirrorTopic {
            topic_name,
            ..DescribedMirrorTopic::default()
        };
    };
    let held = known.restored_configs.iter();
    let late = known.late_writes();
    let producers = late.iter().flat_map(|late| &late.producers);
    DescribedMirrorTopic {
        topic_name,
        partitions: Vec::new(),
        held_configs: held
            .map(|(name, value)| HeldConfig {
                name: Arc::clone(name),
                restored_value: value.clone(),
            })
            .collect(),
        write_denied: known.write_denied,
        records_after_stop: late.as_ref().map_or(0, |late| late.records),
        producers_after_stop: producers.map(Into::into).collect(),
        desired_state: known.desired.as_state().number(),
        state_epoch: known.state_epoch,
        rescue_topic: known
            .rescue_topic
            .clone()
            .filter(|_| known.recreating.is_none()),
    }
}

fn job(status: &JobStatus) -> DescribedMirrorJob {
    DescribedMirrorJob {
        name: status.job.name().into(),
        last_success_ms: status.last_success_ms.unwrap_or(-1),
        error_message: status.last_error.as_deref().map(Arc::from),
    }
}

/// A partition as the state topic alone describes it.
fn recorded(
    key: &MirrorPartition,
    value: &PartitionValue,
    topic: Option<&TopicValue>,
    rounds: &LastRounds,
) -> DescribedMirrorPartition {
    let state = value.shown_state();
    let mut shown = topic.map_or(state, |topic| topic.shown(state));
    let mut waits = (shown != state).then(|| Arc::from(LIFTING));
    if rounds.delays(&key.partition.topic, key.partition.partition, shown) {
        shown = PartitionState::Stopping;
        waits = Some(rounds.reason(&key.partition.topic).into());
    }
    DescribedMirrorPartition {
        partition_index: key.partition.partition,
        state_value: shown.name().into(),
        retry_attempt: value.retry_attempt,
        error_message: waits
            .or_else(|| value.error_message.clone())
            .or_else(|| value.doubts.reason().map(Arc::from)),
        state_epoch: value.state_epoch,
        ..DescribedMirrorPartition::default()
    }
}

/// A partition that this process owns, with its current offsets and lag.
fn live(one: &PartitionStatus, state_epoch: i32, sidecar: &Arc<str>) -> DescribedMirrorPartition {
    let millis = |seconds: Option<f64>| {
        let found = seconds.and_then(|s| std::time::Duration::try_from_secs_f64(s).ok());
        found.map_or(-1, |found| {
            i64::try_from(found.as_millis()).unwrap_or(i64::MAX)
        })
    };
    let attempt = i16::try_from(one.retry_attempt).unwrap_or(i16::MAX);
    DescribedMirrorPartition {
        partition_index: one.partition,
        source_offset: one.source_last_stable_offset.unwrap_or(-1),
        destination_offset: one.destination_high_watermark.unwrap_or(-1),
        lag: one.known_lag().unwrap_or(-1),
        state_value: one.state.name().into(),
        retry_attempt: if one.permanent { -1 } else { attempt },
        error_message: one.reason.as_deref().map(Arc::from),
        lag_ms: millis(one.lag_seconds),
        undecided_records: one.undecided_records.unwrap_or(-1),
        source_log_start_offset: one.source_log_start_offset.unwrap_or(-1),
        next_retry_ms: millis(one.next_retry_seconds),
        sidecar: Some(Arc::clone(sidecar)),
        state_epoch,
        verified_share: one.verified.map_or(-1, |verified| verified.share),
        verified_offset: one.verified.map_or(-1, |verified| verified.offset),
        last_verified_ms: millis(one.verified.map(|verified| verified.seconds)),
    }
}

/// The desired state of a whole mirror: that of its topics, or UNKNOWN if they differ.
pub(super) fn of_mirror(topics: &BTreeMap<Arc<str>, TopicValue>) -> i8 {
    let mut all = topics.values().map(|topic| topic.desired);
    let Some(first) = all.next() else {
        return DesiredState::Mirroring.as_state().number();
    };
    if all.all(|desired| desired == first) {
        first.as_state().number()
    } else {
        PartitionState::Unknown.number()
    }
}
