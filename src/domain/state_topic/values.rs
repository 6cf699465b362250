//! The keys and values of the records in the state topic: mirrors, topics, partitions, copied ACLs,
//! notes, command records, and the coordinator of each state topic partition. The `wire` crate
//! encodes them.
//!
//! While a topic is mirrored, truemirror holds some of its configs on the destination. The topic's
//! record has the values that a stop restores.
//!
//! The state topic is compacted, so keys include the topic and the partition. With KIP-1279's own
//! key, the name of the mirror, compaction would keep only one partition per mirror.

use std::sync::Arc;

use crate::access::acls::AclRule;
use crate::fill::{ControlRecords, FillStage};
use crate::reasons::{Code, Reason, recover_command};
use crate::side::BySide;
use crate::state_topic::commands::{Commands, CommandsKey};
pub use crate::state_topic::group_records::{GroupKey, GroupValue, OwnCommits};
pub use crate::state_topic::leader_epochs::{LeaderEpochs, Origin, Raise};
use crate::state_topic::notes::{Note, NoteKey};
pub use crate::state_topic::source_watch::{
    LateProducer, LateWrites, SourceWatch, WatchedPartition,
};
use crate::state_topic::state::{DesiredState, PartitionState};
pub use crate::state_topic::switch::{SwitchOptions, SwitchStep, SwitchValue};
use crate::state_topic::turn::History;
use crate::state_topic::unmirrored::LeftFence;
use crate::types::{LeaderEpoch, TopicId, TopicPartition};

/// Required configs of the state topic.
const CONFIGS: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("message.timestamp.type", "CreateTime"),
];

/// Additional configs of a new state topic.
const MORE_CONFIGS: [(&str, &str); 2] = [
    ("compression.type", "producer"),
    // Keeps the history of the last hour for operators.
    ("min.compaction.lag.ms", "3600000"),
];

/// All configs of a new state topic.
pub fn new_configs() -> Vec<(Arc<str>, Arc<str>)> {
    let configs = CONFIGS.into_iter().chain(MORE_CONFIGS);
    configs
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

/// The keys of [`new_configs`] without which a topic cannot be the state topic.
pub fn required_keys() -> impl Iterator<Item = &'static str> {
    CONFIGS.into_iter().map(|(key, _)| key)
}

/// The replication factor of a new state topic: `configured`, but at most the number of brokers.
pub fn new_replicas(configured: i16, brokers: usize) -> i16 {
    let brokers = i16::try_from(brokers).unwrap_or(i16::MAX);
    configured.min(brokers).max(1)
}

/// Configs of an existing topic that do not fit the state topic: key, required value and found
/// value.
pub fn unfit_configs(
    value: impl Fn(&str) -> Option<Arc<str>>,
) -> Vec<(&'static str, &'static str, Arc<str>)> {
    let unfit = CONFIGS.into_iter().filter_map(|(key, required)| {
        let actual = value(key).filter(|actual| &**actual != required)?;
        Some((key, required, actual))
    });
    unfit.collect()
}

/// One partition of one mirror.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MirrorPartition {
    /// The mirror's name.
    pub mirror: Arc<str>,
    /// The partition, which has the same name on both sides.
    pub partition: TopicPartition,
}

impl MirrorPartition {
    /// Partition `partition` of `topic` in `mirror`.
    pub fn new(mirror: &Arc<str>, topic: &Arc<str>, partition: i32) -> Self {
        Self {
            mirror: Arc::clone(mirror),
            partition: TopicPartition::of(topic, partition),
        }
    }
}

/// The key of a state record. The type numbers are those in the encoded key.
///
/// Notes and command records sort first, because they are written and restored before the states.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateKey {
    /// Each kind of note has its own type.
    Note(NoteKey),
    /// Type 40: a site's last switch or failover.
    Commands(CommandsKey),
    /// Type 0: the coordinator of this state topic partition.
    Coordinator,
    /// Type 1: the offset at which a partition was stopped.
    LastMirrorEpochs(MirrorPartition),
    /// Type 2: the state of a partition.
    Partition(MirrorPartition),
    /// Type 3: a topic of a mirror.
    Topic {
        /// The mirror.
        mirror: Arc<str>,
        /// The topic.
        topic: Arc<str>,
    },
    /// Type 4: a mirror.
    Mirror {
        /// Its name.
        mirror: Arc<str>,
    },
    /// Type 6: a stopped topic whose mirror was deleted. Clients may be writing to the topic, so a
    /// later mirror must not overwrite it.
    StoppedTopic {
        /// The topic.
        topic: Arc<str>,
    },
    /// Types 9, 10 and 20: the consumer offsets and configs of groups.
    Group {
        /// The mirror.
        mirror: Arc<str>,
        /// The subject of the record.
        key: GroupKey,
    },
    /// Type 7: the offsets of the last turn of a partition.
    History(MirrorPartition),
    /// Type 5: an ACL that a mirror has created at the destination, or is about to create.
    CopiedAcl {
        /// The mirror.
        mirror: Arc<str>,
        /// The rule.
        rule: AclRule,
    },
}

impl StateKey {
    /// False for a note and for a command record.
    pub fn is_state(&self) -> bool {
        !matches!(self, Self::Note(_) | Self::Commands(_))
    }

    /// The mirror whose deletion removes this state record; `None` for one that outlives mirrors.
    pub fn mirror(&self) -> Option<&Arc<str>> {
        match self {
            Self::Note(key) => (!key.kind.lifetime().outlives_mirror()).then_some(&key.mirror),
            Self::Commands(key) => Some(&key.mirror),
            Self::Coordinator | Self::StoppedTopic { .. } => None,
            Self::LastMirrorEpochs(key) | Self::Partition(key) | Self::History(key) => {
                Some(&key.mirror)
            }
            Self::Topic { mirror, .. }
            | Self::Mirror { mirror }
            | Self::Group { mirror, .. }
            | Self::CopiedAcl { mirror, .. } => Some(mirror),
        }
    }
}

/// The truemirror process that writes a partition of the state topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorValue {
    /// The id of the process.
    pub sidecar: Arc<str>,
    /// The random id of this run of the process.
    pub incarnation: Arc<str>,
    /// The `host:port` at which it accepts requests from operators and other processes.
    pub address: Arc<str>,
    /// The time of this record, in milliseconds since 1970.
    pub time_ms: i64,
}

/// The position of a partition when it was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastMirrorEpochsValue {
    /// The source's leader epoch of the last mirrored record.
    pub last_mirror_epoch: LeaderEpoch,
    /// The next offset after the last mirrored record; -1 if unknown.
    pub last_mirror_offset: i64,
}

/// The state of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionValue {
    /// The state.
    pub state: PartitionState,
    /// The state before the last change. A FAILED partition retries in this state.
    pub previous_state: PartitionState,
    /// Failures in a row; -1: waits for `truemirror recover`.
    pub retry_attempt: i16,
    /// Why it is FAILED.
    pub reason: Option<Arc<Reason>>,
    /// The version of this value, which counts its changes. It orders states independently of the
    /// order of their records in the log.
    pub state_epoch: i32,
    /// The destination's records below this offset were there before the mirror started, so they do
    /// not have truemirror's producer id. -1 if not recorded.
    pub adopted_end: i64,
    /// The generation of truemirror's producer id. It changes when a producer id has no epochs
    /// left.
    pub producer_generation: i32,
    /// For FAILED: the destination topic differs from its source, or is being recreated.
    pub divergence: Option<Divergence>,
    /// Certain and possible data loss of the copy, until an operator acknowledges it.
    pub data_loss: DataLoss,
    /// Whether the log may hold fillers that consumers can see. truemirror writes those at empty
    /// offsets, and has them removed afterwards.
    pub fill_stage: FillStage,
    pub control_records: ControlRecords,
}

/// The remedy for a copy that may have missed tombstones.
pub const MIRROR_AGAIN: &str = "raise delete.retention.ms on the source if this can recur, and \
                                mirror the topic again: docs/runbook/failed.md#mirror-a-topic-again";

/// Certain and possible data loss of a copy. Offsets are the source's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataLoss {
    /// The source removed records between these offsets before they were mirrored. The end is
    /// exclusive.
    pub gap: Option<(i64, i64)>,
    /// The copy of a compacted topic may have missed tombstones from this offset on.
    pub uncertain_from: Option<i64>,
}

impl DataLoss {
    /// The message for operators about a partition of this mirror and topic.
    pub fn reason(&self, mirror: &str, topic: &str) -> Option<Reason> {
        let facts = self.facts("the source")?;
        Some(if self.uncertain_from.is_some() {
            Reason::new(Code::MissedDeletions, facts).with_remedy(MIRROR_AGAIN)
        } else {
            let recover = recover_command(mirror, topic);
            Reason::new(Code::RecordsMissing, facts)
                .with_remedy(format!("{recover} acknowledges this"))
        })
    }

    /// The loss that remains if the copy keeps its records. Nothing can bring a tombstone back, so
    /// the keys that it has deleted stay until the destination's topic is replaced.
    pub const fn of_kept_copy(self) -> Self {
        Self { gap: None, ..self }
    }

    /// True if there are no losses.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds a range of offsets that the source removed before they were mirrored. Several ranges
    /// are merged into one.
    pub fn with_gap(self, from: i64, end: i64) -> Self {
        let (first, last) = self.gap.unwrap_or((from, end));
        Self {
            gap: Some((first.min(from), last.max(end))),
            ..self
        }
    }

    /// The losses in words, with the name of the `source`.
    pub fn facts(&self, source: &str) -> Option<String> {
        let gap = self.gap.map(|(from, end)| {
            format!(
                "{source} deleted records between offsets {from} and {} before they were mirrored",
                end.saturating_sub(1)
            )
        });
        let uncertain = self.uncertain_from.map(|from| {
            format!(
                "the mirrored topic may have missed tombstones from offset {from} onward, because \
                 it lagged for longer than delete.retention.ms on {source}"
            )
        });

        let message: Vec<String> = gap.into_iter().chain(uncertain).collect();
        (!message.is_empty()).then(|| message.join("; "))
    }
}

/// Where a destination partition differs from its source. Mirroring into this destination topic has
/// ended because of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The id of the destination topic.
    pub destination_topic_id: TopicId,
    /// The first different offset. -1 if only another partition of the topic differs, and this
    /// partition waits for the topic to be recreated.
    pub offset: i64,
}

impl Divergence {
    /// True if this partition itself differs, in the topic with this id.
    pub fn differs_in(&self, topic_id: TopicId) -> bool {
        self.destination_topic_id == topic_id && self.offset >= 0
    }
}

impl PartitionValue {
    /// The state to show to operators. While the offsets that the source no longer has are being
    /// filled with empty records, the partition is not ready for consumers. So it is shown as
    /// LOG_TRUNCATION, the state before MIRRORING.
    pub fn shown_state(&self) -> PartitionState {
        match (self.state, self.fill_stage) {
            (PartitionState::Mirroring | PartitionState::EpochFencing, FillStage::Gap) => {
                PartitionState::LogTruncation
            }
            (state, _) => state,
        }
    }

    /// True if the partition has never been mirrored in this topic, so that no consumer expects its
    /// records there yet.
    pub fn is_new(&self) -> bool {
        let state = match self.state {
            PartitionState::Failed => self.previous_state,
            state => state,
        };
        matches!(
            state,
            PartitionState::Unknown | PartitionState::LogTruncation
        )
    }

    /// True if the partition is FAILED, and its repair waits for an operator.
    pub fn is_repair_given_up(&self) -> bool {
        let reason = self.reason.as_deref();
        self.state == PartitionState::Failed
            && reason.is_some_and(|reason| reason.is(Code::RepairGivenUp))
    }

    /// True if the partition waits for an operator.
    pub fn has_failed_for_good(&self) -> bool {
        self.state == PartitionState::Failed && self.retry_attempt < 0
    }
}

impl Default for PartitionValue {
    fn default() -> Self {
        Self {
            state: PartitionState::Unknown,
            previous_state: PartitionState::Unknown,
            retry_attempt: 0,
            reason: None,
            state_epoch: 0,
            adopted_end: -1,
            producer_generation: 0,
            divergence: None,
            data_loss: DataLoss::default(),
            fill_stage: FillStage::None,
            control_records: ControlRecords::default(),
        }
    }
}

/// The state record of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicValue {
    /// The desired state.
    pub desired: DesiredState,
    /// The version of this value, which counts its changes.
    pub state_epoch: i32,
    /// The source topic's id; all zero if unknown.
    pub source_topic_id: TopicId,
    /// The destination topic's id; all zero if it is not known.
    pub destination_topic_id: TopicId,
    /// The values that `stop` restores for the overridden configs. `None` is the broker's default.
    pub restored_configs: Vec<(Arc<str>, Option<Arc<str>>)>,
    /// Set while truemirror recreates or truncates a diverged destination topic: the id of that
    /// topic.
    pub recreating: Option<TopicId>,
    /// The ACL that denies Write to the destination topic is ours, or truemirror is about to create
    /// it. See [`read_only`](crate::topics::read_only).
    pub write_denied: bool,
    /// The ACLs with which switches have denied Write to the topic.
    pub write_fences: WriteFences,
    /// True once the stop has synced the consumer offsets for the last time. From then on
    /// truemirror leaves the offsets to the clients.
    pub last_round_made: bool,
    /// The topic to which truemirror saved the records that only the destination had, before it
    /// last deleted or truncated this topic.
    pub rescue_topic: Option<Arc<str>>,
    /// The records in `rescue_topic` have not been deleted or truncated from this topic yet. If
    /// that operation is interrupted, it continues with the same `rescue_topic`.
    pub rescue_is_open: bool,
    /// The number of this turn, counted across this mirror and its reverse mirror; 0 for a turn
    /// that began without a reverse mirror.
    pub turn: i32,
    /// Set while the mirror is about to start a turn. It does not start if it finds that the
    /// reverse mirror is mirroring the topic.
    pub claim: Option<Claim>,
    /// The number of partitions when the mirror began to copy into this destination topic.
    pub first_partitions: Option<i32>,
    /// The results of checking for producers that still write to the source. Only a stopped topic
    /// has them.
    pub source_watch: Option<SourceWatch>,
    /// The leader epochs of the source, and the progress of `stop --raise-epochs`.
    pub leader_epochs: LeaderEpochs,
    /// Set while the stop first mirrors a topic or partitions that the source has just added. No
    /// partition of the topic becomes STOPPED until then.
    pub stop_adds: Option<Addition>,
    /// `stop --all` has stopped the topic, so the whole mirror has failed over.
    pub stopped_with_all: bool,
}

/// The write fences of a topic, on the cluster that the clients have left in a switch. A fence has
/// a random id, which is never 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteFences {
    /// The id of the fence that the mirror has set at its source, or is about to set.
    pub at_source: Option<i64>,
    /// The id of the last fence that the reverse mirror had set at this mirror's destination, and
    /// that this mirror has taken over.
    pub taken: Option<i64>,
    /// The principals to which the mirror's own ACLs deny Write at the destination, in place of
    /// that fence. Includes `User:*` until the fence itself is gone.
    pub denied: Vec<Arc<str>>,
}

/// A mirror's announcement that it is about to start mirroring a topic. The topic stays stopped
/// meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The topic's state record was created only for this announcement.
    First,
    /// The mirror has mirrored the topic before.
    Again,
}

/// Partitions or a topic that the source added shortly before a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addition {
    /// New partitions of a topic that the mirror already has.
    Partitions,
    /// The whole topic. Its state record was created by the stop.
    Topic,
}

impl TopicValue {
    /// Returns the desired state of a partition that is in the `recorded` state. While a stop waits
    /// for new partitions, those that have no copy yet must still be mirrored.
    pub fn desired_of(&self, recorded: PartitionState) -> DesiredState {
        match (self.stop_adds, recorded) {
            (
                Some(_),
                PartitionState::Unknown | PartitionState::LogTruncation | PartitionState::Failed,
            ) => DesiredState::Mirroring,
            _ => self.desired,
        }
    }

    /// The records that the source received after the stop, until the alert is cleared.
    pub fn late_writes(&self) -> Option<LateWrites> {
        self.source_watch.as_ref()?.late_writes()
    }

    /// True unless the topic is paused, stopped or being recreated.
    pub fn is_copied(&self) -> bool {
        self.desired == DesiredState::Mirroring && self.recreating.is_none()
    }

    /// True while the topic is mirrored, and has its config overrides or soon will.
    pub fn is_held(&self) -> bool {
        self.is_copied() && !self.restored_configs.is_empty()
    }

    /// True if the mirror is still in the turn in which it applied its config overrides. `commands`
    /// is its command record of the topic.
    pub fn is_held_in_turn(&self, commands: &Commands) -> bool {
        commands.was_held && commands.turn == self.turn && self.desired != DesiredState::Stopped
    }

    /// True for a partition that was added while the topic was mirrored. Consumers of the copy may
    /// read it from its first offset on.
    pub fn has_added(&self, partition: i32) -> bool {
        !self.restored_configs.is_empty()
            && self
                .first_partitions
                .is_some_and(|first| partition >= first)
    }

    /// True while clients may use the topic. After a stop, that lasts until the config overrides
    /// are applied for the next turn.
    pub fn belongs_to_clients(&self) -> bool {
        self.restored_configs.is_empty() || self.last_round_made
    }

    /// The ids of the source topic and its copy. `None` while the stored ids are only those of an
    /// earlier turn. They are renewed when the config overrides are next applied, or when
    /// truemirror recreates or truncates the topic.
    pub fn current_ids(&self) -> Option<BySide<TopicId>> {
        let ids = BySide {
            source: self.source_topic_id,
            destination: self.destination_topic_id,
        };
        (!self.belongs_to_clients() || self.recreating.is_some()).then_some(ids)
    }

    /// True while an ACL of the mirror denies Write at the destination.
    pub(crate) fn denies_writes(&self) -> bool {
        self.write_denied || !self.write_fences.denied.is_empty()
    }

    /// The mirror's ACLs that deny Write at the destination.
    pub fn left_fence(&self) -> LeftFence {
        LeftFence {
            denies_all_users: self.write_denied,
            principals: self.write_fences.denied.clone(),
        }
    }

    /// True for a stopped topic that still has config overrides or an ACL that denies Write. These
    /// must be removed before clients can use it.
    pub fn is_to_be_given_back(&self) -> bool {
        let is_ours = !self.restored_configs.is_empty() || self.denies_writes();
        self.desired == DesiredState::Stopped && is_ours && self.stop_adds.is_none()
    }

    /// True while truemirror may deny Write to the topic: it is not stopped, and has the config
    /// overrides or already has truemirror's ACL.
    pub fn may_be_denied(&self) -> bool {
        let is_known = self.recreating.is_none() && !self.restored_configs.is_empty();
        self.desired != DesiredState::Stopped && (is_known || self.write_denied)
    }

    /// True while the topic belongs to the mirror: it is mirrored, or its stop is not complete.
    pub fn is_unfinished(&self) -> bool {
        self.desired != DesiredState::Stopped
            || !self.restored_configs.is_empty()
            || self.recreating.is_some()
            || self.stop_adds.is_some()
            || self.denies_writes()
    }

    /// True once a stop has handed the topic to its clients. Config overrides that they do not
    /// notice may still have to be restored.
    pub fn is_writable(&self) -> bool {
        self.desired == DesiredState::Stopped
            && self.belongs_to_clients()
            && self.recreating.is_none()
            && self.stop_adds.is_none()
            && !self.denies_writes()
    }

    /// True while clients wait for the stop of the topic.
    pub fn is_becoming_writable(&self) -> bool {
        self.desired == DesiredState::Stopped && !self.is_writable()
    }

    /// True while clients may use the topic, although it still has config overrides.
    pub fn awaits_restore(&self) -> bool {
        self.is_writable() && self.is_unfinished()
    }

    /// The displayed state of a partition with this recorded state. STOPPED shows as STOPPING until
    /// the ACL that denies Write is gone.
    pub fn shown(&self, recorded: PartitionState) -> PartitionState {
        if recorded == PartitionState::Stopped && self.denies_writes() {
            PartitionState::Stopping
        } else {
            recorded
        }
    }
}

/// The state record of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorValue {
    /// The source cluster's id at first contact; empty if it had none.
    pub source_cluster_id: Arc<str>,
    /// A checksum of the mirror's settings in the coordinator's configuration file; 0 if unknown.
    pub fingerprint: i64,
    /// The version of this value, which counts its changes.
    pub state_epoch: i32,
    /// The name of the reverse mirror, according to the coordinator's configuration file.
    pub pair: Option<Arc<str>>,
    /// True while truemirror deletes the mirror.
    pub deleting: bool,
    /// The running or the last switch.
    pub switch: Option<Arc<SwitchValue>>,
}

/// A topic that a mirror had stopped before the mirror was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedTopicValue {
    /// The deleted mirror.
    pub mirror: Arc<str>,
    /// The destination topic's id; all zero if it is not known.
    pub destination_topic_id: TopicId,
    /// The last turn of each partition, with its index. Includes only partitions whose state was in
    /// this state topic partition.
    pub histories: Vec<(i32, History)>,
}

/// The state record of a copied ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedAclValue {
    /// The time of this record, in milliseconds since 1970.
    pub time_ms: i64,
}

/// The value of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateValue {
    /// Of [`StateKey::Note`].
    Note(Note),
    /// Of [`StateKey::Commands`].
    Commands(Commands),
    /// Of [`StateKey::Coordinator`].
    Coordinator(CoordinatorValue),
    /// Of [`StateKey::LastMirrorEpochs`].
    LastMirrorEpochs(LastMirrorEpochsValue),
    /// Of [`StateKey::Partition`].
    Partition(PartitionValue),
    /// Of [`StateKey::Topic`].
    Topic(TopicValue),
    /// Of [`StateKey::Mirror`].
    Mirror(MirrorValue),
    /// Of [`StateKey::StoppedTopic`].
    StoppedTopic(StoppedTopicValue),
    /// Of [`StateKey::Group`].
    Group(GroupValue),
    /// Of [`StateKey::History`].
    History(History),
    /// Of [`StateKey::CopiedAcl`].
    CopiedAcl(CopiedAclValue),
}

impl StateValue {
    /// The state epoch of the value, if it has one. A record with a smaller state epoch than
    /// another of its key is out of date.
    pub fn state_epoch(&self) -> Option<i32> {
        match self {
            Self::Note(_)
            | Self::Commands(_)
            | Self::Coordinator(_)
            | Self::LastMirrorEpochs(_)
            | Self::StoppedTopic(_)
            | Self::History(_)
            | Self::Group(_)
            | Self::CopiedAcl(_) => None,
            Self::Partition(value) => Some(value.state_epoch),
            Self::Topic(value) => Some(value.state_epoch),
            Self::Mirror(value) => Some(value.state_epoch),
        }
    }
}

/// One record: a value for a key, or its removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateRecord {
    /// The key.
    pub key: StateKey,
    /// The value; `None` removes the key.
    pub value: Option<StateValue>,
}

impl StateRecord {
    pub fn note(key: NoteKey, note: Option<Note>) -> Self {
        Self {
            key: StateKey::Note(key),
            value: note.map(StateValue::Note),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_shows_as_stopped_only_once_the_deny_write_acl_is_gone() {
        use PartitionState as S;
        let mut topic = TopicValue {
            desired: DesiredState::Stopped,
            ..TopicValue::default()
        };
        assert!(!topic.is_unfinished());
        assert_eq!(topic.shown(S::Stopped), S::Stopped);
        topic.write_denied = true;
        assert!(topic.is_unfinished());
        for (recorded, shown) in [
            (S::Stopped, S::Stopping),
            (S::Mirroring, S::Mirroring),
            (S::Failed, S::Failed),
        ] {
            assert_eq!(topic.shown(recorded), shown);
        }
    }

    #[test]
    fn a_new_state_topic_has_the_required_configs_and_wrong_ones_are_reported() {
        let new = new_configs();
        let of_new = |key: &str| {
            let found = new.iter().find(|(name, _)| &**name == key);
            found.map(|(_, value)| Arc::clone(value))
        };
        assert_eq!(unfit_configs(of_new), []);
        assert_eq!(unfit_configs(|_| None), [], "not known is not unfit");
        let deleted = |key: &str| (key == "cleanup.policy").then(|| Arc::from("delete"));
        assert_eq!(
            unfit_configs(deleted),
            [("cleanup.policy", "compact", Arc::from("delete"))]
        );
    }
}
