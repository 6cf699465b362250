//! Determines why a single topic is not ready for a switch: for example, a partition has failed,
//! the topic is paused, or it was deleted on the source. `topic_findings` turns the cause into a
//! message.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::failback::direction::MirrorPhase;
use truemirror_domain::failback::planner::{Act, WaitCause};
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::reasons::Reason;
use truemirror_domain::side::BySide;
use truemirror_domain::standing::TopicBlocker;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::topics::unmirrored::Survivor;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::lacks_partition;
use truemirror_kafka::cluster::Metadata;

/// Why a topic is not ready. Findings of the same severity are sorted in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UnreadyCause {
    /// A partition is FAILED, for a reason with this code.
    Failed(Option<String>),
    /// truemirror cannot create or configure the topic on the destination, for a reason with this
    /// code.
    Unprepared(Option<String>),
    /// The FAILED partitions have diverged, and wait for an automatic repair that needs no
    /// operator.
    Repairing,
    /// Another mirror is mirroring the topic, or has stopped mirroring it so that clients can use
    /// it.
    Refused(TopicBlocker),
    /// Both clusters of the pair have the topic, but it is not known which of them the clients use.
    NoActiveCluster,
    /// The topic is gone from the source, and so are all other mirrored topics. The cluster may
    /// therefore have been wiped.
    SourceGone,
    /// The topic was deleted on the source, and the state topic does not record that yet.
    Deleted,
    /// The topic was recreated on the source, and the state topic does not record that yet.
    Recreated,
    /// The source's topic was itself mirrored from the destination, where it has since been
    /// deleted.
    OnlyCopy,
    /// Only the source has the topic, and the source is the standby.
    OnlyAtStandby,
    /// The topic that was mirrored no longer exists on either cluster: it was deleted, or replaced
    /// by a new one.
    Ended,
    /// The destination topic has more partitions than the source topic.
    TooManyPartitions,
    Paused,
    /// A partition is not MIRRORING yet.
    NotCopied,
}

#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) cause: UnreadyCause,
    /// A description of the first affected partition, if the cause concerns partitions.
    pub(crate) detail: String,
    /// Why that partition has failed, if it is FAILED.
    pub(crate) reason: Reason,
}

impl From<UnreadyCause> for Problem {
    fn from(cause: UnreadyCause) -> Self {
        Self {
            cause,
            detail: String::new(),
            reason: Reason::default(),
        }
    }
}

/// What the plan of a pair means for the switch of one topic.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PlannedRole {
    /// The topic would move with a switch.
    Moves,
    /// The topic is not being mirrored, for this cause.
    Stuck(UnreadyCause),
    /// The plan adds nothing to the direction of the topic.
    Unchanged,
}

impl PlannedRole {
    pub(crate) fn of(
        act: Act,
        direction: Direction,
        phase: MirrorPhase,
        mirror_leads: bool,
    ) -> Self {
        let may_belong_to_source = direction == Direction::Open && phase == MirrorPhase::New;
        match act {
            Act::Copy | Act::Claim | Act::Wait(WaitCause::OldView) => Self::Moves,
            // A topic that may be active on the source must not be reported as ready.
            Act::Wait(WaitCause::PairUnread | WaitCause::LogUnread) if may_belong_to_source => {
                Self::Moves
            }
            Act::Wait(WaitCause::NoActiveCluster) if mirror_leads => {
                Self::Stuck(UnreadyCause::NoActiveCluster)
            }
            Act::Wait(WaitCause::Deleted) => Self::Stuck(UnreadyCause::OnlyCopy),
            Act::Wait(WaitCause::OnlyAtStandby) => Self::Stuck(UnreadyCause::OnlyAtStandby),
            Act::Release | Act::Wait(_) => Self::Unchanged,
        }
    }
}

/// What both clusters and both state topics say about one topic.
pub(crate) struct TopicFacts<'f> {
    pub(crate) mirror: &'f Arc<str>,
    pub(crate) name: &'f Arc<str>,
    /// This mirror's state record of the topic, if it has one.
    pub(crate) record: Option<&'f TopicValue>,
    /// The opposite mirror's state record of the topic.
    pub(crate) pair_record: Option<&'f TopicValue>,
    /// The states of all partitions of the mirror.
    pub(crate) partitions: &'f BTreeMap<MirrorPartition, PartitionValue>,
    /// Why truemirror cannot create or configure the destination topic. The states of the
    /// partitions do not show such a failure.
    pub(crate) preparation_error: Option<&'f Reason>,
    /// `None` for a cluster whose topics are unknown.
    pub(crate) listings: BySide<Option<&'f Metadata>>,
    /// Whether the source still has any mirrored topic, which shows that it was not wiped.
    pub(crate) survivor: Survivor,
}

impl TopicFacts<'_> {
    pub(crate) fn problem(&self) -> Option<Problem> {
        if self.source_lacks_topic() {
            // The remedy for a missing source topic is to delete the destination topic. So report
            // it only if a state record proves that the destination topic was mirrored.
            let is_copy = self.record.is_some() || self.pair_knows_destination_topic();
            let cause = if self.survivor > Survivor::None {
                UnreadyCause::Deleted
            } else {
                UnreadyCause::SourceGone
            };
            return is_copy.then(|| cause.into());
        }
        if self.source_has_other_topic() {
            return Some(UnreadyCause::Recreated.into());
        }

        let is_paused = self
            .record
            .is_some_and(|record| record.desired == DesiredState::Paused);
        if is_paused {
            return Some(UnreadyCause::Paused.into());
        }
        if self.copy_has_more_partitions() {
            return Some(UnreadyCause::TooManyPartitions.into());
        }

        self.first_failure()
            .or_else(|| self.failed_preparation())
            .or_else(|| self.first_uncopied_partition())
    }

    fn failed_preparation(&self) -> Option<Problem> {
        let reason = self.preparation_error?;
        Some(Problem {
            cause: UnreadyCause::Unprepared(reason.code_name().map(str::to_owned)),
            detail: self.key(0).partition.to_string(),
            reason: reason.clone(),
        })
    }

    fn key(&self, index: i32) -> MirrorPartition {
        MirrorPartition::new(self.mirror, self.name, index)
    }

    fn source_lacks_topic(&self) -> bool {
        let listing = self.listings.source;
        listing.is_some_and(|listing| listing.id_of(self.name).is_none())
    }

    /// True if the opposite mirror has a state record of the topic that the destination has now.
    /// That mirror's source is this mirror's destination, so its `source_topic_id` is compared.
    fn pair_knows_destination_topic(&self) -> bool {
        let topic_id = self
            .listings
            .destination
            .and_then(|listing| listing.id_of(self.name));
        self.pair_record
            .is_some_and(|record| topic_id == Some(record.source_topic_id))
    }

    fn source_has_other_topic(&self) -> bool {
        let ids = self.record.and_then(TopicValue::current_ids);
        ids.zip(self.listings.source)
            .is_some_and(|(ids, listing)| is_gone(ids.source, listing.id_of(self.name)))
    }

    fn copy_has_more_partitions(&self) -> bool {
        let counts = self.listings.map(|listing| {
            let topic = listing.and_then(|listing| listing.topics.get(self.name));
            topic.map_or(0, |topic| topic.partitions.len())
        });
        counts.source > 0 && counts.source < counts.destination
    }

    /// Returns the problem of the first FAILED partition. A partition that needs an operator takes
    /// precedence over those that only wait for a repair.
    fn first_failure(&self) -> Option<Problem> {
        let partitions = self.partitions.range(self.key(0)..=self.key(i32::MAX));
        partitions
            .filter(|(_, value)| value.state == PartitionState::Failed)
            .map(|(key, value)| self.failure(key, value))
            .min_by_key(|failure| failure.cause == UnreadyCause::Repairing)
    }

    fn failure(&self, key: &MirrorPartition, value: &PartitionValue) -> Problem {
        let recorded = value.reason.as_deref().cloned();
        let reason = recorded.unwrap_or_else(|| Reason::without_code("the reason is unknown"));
        let cause = if reason.is_repaired_automatically() {
            UnreadyCause::Repairing
        } else {
            UnreadyCause::Failed(reason.code_name().map(str::to_owned))
        };

        Problem {
            cause,
            detail: key.partition.to_string(),
            reason,
        }
    }

    fn first_uncopied_partition(&self) -> Option<Problem> {
        let topic = self.listings.source?.topics.get(self.name)?;
        topic.partitions.keys().find_map(|index| {
            let value = self.partitions.get(&self.key(*index));
            let state = value.map(PartitionValue::shown_state).unwrap_or_default();
            // A partition that was deleted on the destination can still show as MIRRORING, because
            // truemirror notices the deletion only after two metadata refreshes.
            let is_missing = self.listings.destination.is_some_and(|listing| {
                lacks_partition(listing, &TopicPartition::of(self.name, *index))
            });
            let is_copied =
                self.record.is_some() && state == PartitionState::Mirroring && !is_missing;
            (!is_copied).then(|| Problem {
                detail: match state {
                    PartitionState::Unknown | PartitionState::Stopped => {
                        format!("{}-{index} has not started", self.name)
                    }
                    PartitionState::LogTruncation => {
                        format!("{}-{index} is still being prepared", self.name)
                    }
                    PartitionState::Mirroring if is_missing => {
                        format!("{}-{index} does not exist there", self.name)
                    }
                    _ => format!("{}-{index} is {state}", self.name),
                },
                ..UnreadyCause::NotCopied.into()
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use PartitionState::{Failed, Mirroring, Paused};
    use truemirror_domain::reasons::Code;
    use truemirror_domain::types::{LeaderEpoch, TopicId};
    use truemirror_kafka::cluster::{PartitionMetadata, TopicMetadata};
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    const ORIGINAL: TopicId = TopicId([1; 16]);
    const COPY: TopicId = TopicId([2; 16]);
    const OTHER: TopicId = TopicId([3; 16]);

    fn listing(topic_id: TopicId, partitions: i32) -> Option<Metadata> {
        let partition = PartitionMetadata {
            leader: None,
            leader_epoch: LeaderEpoch(0),
            replicas: Vec::new(),
            isr: Vec::new(),
            error: ErrorCode::NONE,
        };
        let topic = TopicMetadata {
            topic_id,
            is_internal: false,
            error: ErrorCode::NONE,
            partitions: (0..partitions)
                .map(|index| (index, partition.clone()))
                .collect(),
        };
        Some(Metadata {
            topics: [("orders".into(), topic)].into(),
            ..Metadata::default()
        })
    }

    /// The state record of a topic whose configs are overridden.
    fn record(desired: DesiredState, source_topic_id: TopicId) -> Option<TopicValue> {
        Some(TopicValue {
            desired,
            source_topic_id,
            restored_configs: vec![("retention.bytes".into(), None)],
            ..TopicValue::default()
        })
    }

    struct Case {
        record: Option<TopicValue>,
        pair_record: Option<TopicValue>,
        states: Vec<PartitionState>,
        reasons: [Option<Reason>; 2],
        source: Option<Metadata>,
        destination: Option<Metadata>,
    }

    /// Applies `change` to a healthy topic with two MIRRORING partitions, and returns why it is
    /// then not ready.
    fn cause_after(change: impl FnOnce(&mut Case)) -> Option<UnreadyCause> {
        let mut case = Case {
            record: record(DesiredState::Mirroring, ORIGINAL),
            pair_record: None,
            states: vec![Mirroring, Mirroring],
            reasons: [None, None],
            source: listing(ORIGINAL, 2),
            destination: listing(COPY, 2),
        };
        change(&mut case);

        let mirror = &"east".into();
        let name = &"orders".into();
        let states = case.states.into_iter().zip(case.reasons);
        let partitions = (0..).zip(states).map(|(index, (state, reason))| {
            let value = PartitionValue {
                state,
                reason: reason.map(Arc::new),
                ..PartitionValue::default()
            };
            (MirrorPartition::new(mirror, name, index), value)
        });
        let facts = TopicFacts {
            mirror,
            name,
            record: case.record.as_ref(),
            pair_record: case.pair_record.as_ref(),
            partitions: &partitions.collect(),
            preparation_error: None,
            survivor: Survivor::None,
            listings: BySide {
                source: case.source.as_ref(),
                destination: case.destination.as_ref(),
            },
        };
        facts.problem().map(|problem| problem.cause)
    }

    #[test]
    fn a_topic_is_ready_when_each_partition_of_the_source_is_mirroring() {
        let cases: [(fn(&mut Case), _); 10] = [
            (|_| {}, None),
            (|case| case.source = None, None),
            (
                |case| case.source = listing(ORIGINAL, 3),
                Some(UnreadyCause::NotCopied),
            ),
            (|case| case.record = None, Some(UnreadyCause::NotCopied)),
            (
                |case| case.destination = Some(Metadata::default()),
                Some(UnreadyCause::NotCopied),
            ),
            (
                |case| case.states[1] = Paused,
                Some(UnreadyCause::NotCopied),
            ),
            (
                |case| case.states[1] = Failed,
                Some(UnreadyCause::Failed(None)),
            ),
            (
                |case| case.record = record(DesiredState::Paused, ORIGINAL),
                Some(UnreadyCause::Paused),
            ),
            (
                |case| case.destination = listing(COPY, 3),
                Some(UnreadyCause::TooManyPartitions),
            ),
            (
                |case| case.source = listing(OTHER, 2),
                Some(UnreadyCause::Recreated),
            ),
        ];
        for (row, (change, expected)) in cases.into_iter().enumerate() {
            assert_eq!(cause_after(change), expected, "row {row}");
        }
    }

    #[test]
    fn a_repair_needs_no_operator_unless_it_is_blocked_or_a_client_writes_to_the_standby() {
        let failed = |code: &str| UnreadyCause::Failed(Some(code.to_owned()));

        let differs = Reason::new(Code::RecordsDiffer, "x");
        let repair = |code, cause| Reason::new(cause, "x").under_repair(code);

        for (reason, expected) in [
            (
                repair(Code::Recreating, Code::RecordsDiffer),
                UnreadyCause::Repairing,
            ),
            (
                repair(Code::Truncating, Code::DestinationAhead),
                UnreadyCause::Repairing,
            ),
            (
                repair(Code::Recreating, Code::ForeignWriter),
                failed("recreating"),
            ),
            (
                repair(Code::RepairWaits, Code::RecordsDiffer),
                failed("repair-waits"),
            ),
            (differs, failed("records-differ")),
        ] {
            let cause = cause_after(|case| {
                case.states = vec![Failed, Failed];
                case.reasons = [
                    Some(Reason::new(Code::AwaitsRepair, "x")),
                    Some(reason.clone()),
                ];
            });
            assert_eq!(cause, Some(expected), "{reason}");
        }
    }

    #[test]
    fn a_topic_counts_as_gone_from_the_source_only_if_it_was_mirrored() {
        let stopped = DesiredState::Stopped;
        let cases = [
            (
                record(DesiredState::Mirroring, ORIGINAL),
                None,
                Some(UnreadyCause::SourceGone),
            ),
            (None, record(stopped, COPY), Some(UnreadyCause::SourceGone)),
            (None, record(stopped, OTHER), None),
            (None, None, None),
        ];
        for (record, pair_record, expected) in cases {
            let cause = cause_after(|case| {
                case.source = Some(Metadata::default());
                case.record = record;
                case.pair_record = pair_record;
            });
            assert_eq!(cause, expected);
        }
    }

    #[test]
    fn a_topic_id_from_an_earlier_mirroring_period_does_not_imply_recreation() {
        let cause = cause_after(|case| {
            case.source = listing(OTHER, 2);
            case.record.as_mut().unwrap().restored_configs.clear();
        });
        assert_eq!(cause, None);
    }

    #[test]
    fn the_mirroring_direction_decides_whether_a_switch_moves_a_topic_or_it_is_stuck() {
        use PlannedRole::{Moves, Stuck, Unchanged};
        use WaitCause::{Deleted, NoActiveCluster, OnlyAtStandby, PairUnread};

        let cases = [
            (Act::Copy, Direction::Source, true, Moves),
            (Act::Wait(PairUnread), Direction::Open, true, Moves),
            (
                Act::Wait(PairUnread),
                Direction::Destination,
                true,
                Unchanged,
            ),
            (
                Act::Wait(NoActiveCluster),
                Direction::Open,
                true,
                Stuck(UnreadyCause::NoActiveCluster),
            ),
            (
                Act::Wait(NoActiveCluster),
                Direction::Open,
                false,
                Unchanged,
            ),
            (
                Act::Wait(Deleted),
                Direction::Destination,
                false,
                Stuck(UnreadyCause::OnlyCopy),
            ),
            (
                Act::Wait(OnlyAtStandby),
                Direction::Open,
                false,
                Stuck(UnreadyCause::OnlyAtStandby),
            ),
            (Act::Release, Direction::Destination, true, Unchanged),
        ];
        for (act, direction, leads, expected) in cases {
            assert_eq!(
                PlannedRole::of(act, direction, MirrorPhase::New, leads),
                expected,
                "{act:?}"
            );
        }
    }
}
