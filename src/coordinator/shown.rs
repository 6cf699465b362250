//! Decides which partitions of a mirror operators see, and in which state. `describe`, `list`, the
//! HTTP API and the status page are all views of this one result.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::reasons::Reason;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::status::PartitionStatus;
use truemirror_domain::topics::read_only::LIFTING;
use truemirror_domain::types::TopicPartition;

use super::model::ReadModel;

/// The reason shown for a new source topic that was not mirrored yet when a stop was requested, and
/// is mirrored first.
const ADDING: &str = "mirroring this new source topic before stopping it";

type ShownPartitions = BTreeMap<TopicPartition, ShownPartition>;

#[derive(Debug)]
pub struct ShownPartition {
    /// Only the owner's status has offsets.
    pub status: PartitionStatus,
    /// Whether the status is the live one of this process.
    pub is_owned: bool,
    /// The version of the partition's state record, if it has one.
    pub state_epoch: Option<i32>,
}

impl ShownPartition {
    fn without_record(name: &TopicPartition, state: PartitionState, reason: Reason) -> Self {
        Self {
            status: PartitionStatus {
                reason: Some(reason.into()),
                permanent: state == PartitionState::Failed,
                ..PartitionStatus::new(Arc::clone(&name.topic), name.partition, state)
            },
            is_owned: false,
            state_epoch: None,
        }
    }

    fn recorded(key: &MirrorPartition, value: &PartitionValue, topic: Option<&TopicValue>) -> Self {
        let name = &key.partition;
        let own_state = value.shown_state();
        let state = topic.map_or(own_state, |topic| topic.shown(own_state));

        let reason = if state == own_state {
            let of_gap = || value.data_loss.reason(&key.mirror, &name.topic);
            value.reason.clone().or_else(|| of_gap().map(Arc::new))
        } else {
            Some(Reason::without_code(LIFTING).into())
        };
        Self {
            status: PartitionStatus {
                reason,
                retry_attempt: value.retry_attempt.try_into().unwrap_or(0),
                permanent: value.retry_attempt < 0,
                ..PartitionStatus::new(Arc::clone(&name.topic), name.partition, state)
            },
            is_owned: false,
            state_epoch: Some(value.state_epoch),
        }
    }
}

impl ReadModel {
    /// Combines the state topic with the live status of the partitions that this process owns.
    pub fn shown_partitions(
        &self,
        mirror: &Arc<str>,
        owned: Vec<PartitionStatus>,
    ) -> BTreeMap<TopicPartition, ShownPartition> {
        let topics = self.topics(mirror);

        let mut shown = ShownPartitions::new();
        for (key, value) in self.partitions_of(mirror) {
            let recorded = ShownPartition::recorded(&key, &value, topics.get(&key.partition.topic));
            shown.insert(key.partition, recorded);
        }

        // The live status is newer than the state record.
        for status in owned {
            let name = TopicPartition::of(&status.topic, status.partition);
            let live = ShownPartition {
                status,
                is_owned: true,
                state_epoch: shown.get(&name).and_then(|recorded| recorded.state_epoch),
            };
            shown.insert(name, live);
        }

        self.delay_stops(mirror, &mut shown);
        add_stopping_topics(&topics, &mut shown);
        self.replace_unmirrored_topics(mirror, &mut shown);
        shown
    }

    /// Shows partitions as STOPPING until the final consumer offsets of their groups are synced.
    fn delay_stops(&self, mirror: &Arc<str>, shown: &mut ShownPartitions) {
        let rounds = self.last_rounds(mirror);
        for ShownPartition { status, .. } in shown.values_mut() {
            if rounds.delays(&status.topic, status.partition, status.state) {
                status.state = PartitionState::Stopping;
                status.reason = Some(Reason::without_code(rounds.reason(&status.topic)).into());
            }
        }
    }

    /// Removes the topics that are no longer mirrored. One that was recreated on the source stays
    /// visible, because its clients have no standby until the old copy is replaced.
    fn replace_unmirrored_topics(&self, mirror: &Arc<str>, shown: &mut ShownPartitions) {
        let mut unmirrored = self.unmirrored(mirror);
        unmirrored.retain(|_, note| note.cause != UnmirroredCause::Finished);
        shown.retain(|name, _| !unmirrored.contains_key(&name.topic));

        // The partitions of the new topic are not known yet, but every topic has partition 0.
        unmirrored.retain(|_, note| note.cause == UnmirroredCause::Recreated);
        let replacing = unmirrored
            .keys()
            .map(|topic| (TopicPartition::of(topic, 0), PartitionState::LogTruncation));
        let awaiting_operator = self
            .unreplaced_partitions(mirror)
            .into_iter()
            .map(|name| (name, PartitionState::Failed));

        for (name, state) in replacing.chain(awaiting_operator) {
            let reason = self.replacement_reason(mirror, &name.topic);
            let partition = ShownPartition::without_record(&name, state, reason);
            shown.insert(name, partition);
        }
    }
}

/// Adds a placeholder for each topic whose stop is still in progress and that has no partition in
/// the state topic. The placeholder is partition 0, which every topic has. Without it the topic
/// would be missing, and the stop would look complete.
fn add_stopping_topics(topics: &BTreeMap<Arc<str>, TopicValue>, shown: &mut ShownPartitions) {
    for (topic, record) in topics {
        let is_fenced =
            record.desired == DesiredState::Stopped && !record.write_fences.denied.is_empty();
        let reason = match record.stop_adds {
            Some(_) => Reason::without_code(ADDING),
            None if is_fenced => Reason::without_code(LIFTING),
            None => continue,
        };

        let first = TopicPartition::of(topic, 0);
        let mut partitions = shown.range(&first..=&TopicPartition::of(topic, i32::MAX));
        if partitions.next().is_none() {
            let stopping = ShownPartition::without_record(&first, PartitionState::Stopping, reason);
            shown.insert(first, stopping);
        }
    }
}
