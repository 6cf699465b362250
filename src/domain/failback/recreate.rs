//! The state machine that repairs a destination topic that has diverged from its source. Depending
//! on `on_divergence`, the topic is either deleted and mirrored again from the beginning, or
//! truncated to the records that the source has. This file only picks the next step. To carry out
//! `Delete` or `Truncate`, the caller also needs a `Standby` from the planner and a `Clearance`
//! from the gate.
//!
//! The coordinator runs the repair, and its *mark* is a flag in the topic's state record. It
//! communicates with the owners through state records. FAILED and LOG_TRUNCATION (compare both
//! logs, then start mirroring) are partition states, and X and Y are topic IDs.
//!
//! ```text
//! an owner     writes FAILED: topic X differs at offset n
//! coordinator  marks X, and removes the mark if an operator pauses or stops the topic
//! all owners   end their appends, and write FAILED: they wait for X
//! coordinator  deletes X, creates a new topic Y, and records Y without a mark
//! all owners   see that their records are about X, and write LOG_TRUNCATION
//! ```
//!
//! The mark contains the topic ID. truemirror writes the mark first, and deletes only the topic
//! with that ID. A new coordinator can therefore continue at any step, and never deletes the new
//! topic. All owners must stop appending before the deletion, because brokers accept a batch from
//! an unknown producer for any topic of the same name.
//!
//! A truncation uses the same mark. The topic keeps its id. When the records are removed, the
//! coordinator removes the mark, and all owners compare both logs again.

use crate::reasons::{BlockedRepair, Code, DivergenceRemedy, Reason, recover_command};
use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::values::{Divergence, PartitionValue};
use crate::types::TopicId;

/// Reaction to a destination topic that is ahead of its source or differs from it
/// (`mirror.policy.on_divergence`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDivergence {
    /// Its partitions become FAILED until an operator acts.
    #[default]
    Fail,
    /// truemirror deletes the topic and copies it from the beginning.
    Recreate,
    /// truemirror truncates the log after the last common offset, and resumes from there. See
    /// [`takeover`](crate::takeover).
    Truncate,
}

impl OnDivergence {
    /// Adds this policy's remedy to the reason for a `difference`. If the policy repairs topics, it
    /// also sets the reason code of that repair.
    pub(crate) fn explain(self, difference: Reason, mirror: &str, topic: &str) -> Reason {
        let (remedy, reason) = match self {
            Self::Fail => {
                let recover = recover_command(mirror, topic);
                (DivergenceRemedy::Manual { recover }, difference)
            }
            Self::Recreate => (
                DivergenceRemedy::Recreate,
                difference.under_repair(Code::Recreating),
            ),
            Self::Truncate => (
                DivergenceRemedy::Truncate,
                difference.under_repair(Code::Truncating),
            ),
        };
        Reason {
            remedy: Some(remedy),
            ..reason
        }
    }
}

/// The state of the repair of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair<'a> {
    /// Nothing is known to block the repair.
    Unhindered,
    /// truemirror retries until this blocker is gone.
    Waits(&'a str),
    /// An operator must remove this blocker.
    GivenUp(&'a str),
}

/// The current policy, and the current state of a topic's repair.
#[derive(Clone, Copy, Debug)]
pub struct PresentRepair<'a> {
    pub mirror: &'a str,
    pub topic: &'a str,
    pub policy: OnDivergence,
    pub repair: Repair<'a>,
}

impl PresentRepair<'_> {
    /// The up-to-date reason to show for a diverged partition: the `recorded` difference, the
    /// remedy under the current policy, and the current blocker.
    pub fn reason(&self, recorded: Reason, divergence: Option<Divergence>) -> Reason {
        let mut reason = recorded.without_repair();

        // A partition that failed only because another partition of the topic differs has a
        // negative offset. It gets no remedy of its own.
        if divergence.is_some_and(|divergence| divergence.offset >= 0) {
            reason = self.policy.explain(reason, self.mirror, self.topic);
        }

        let (code, blocker) = match self.repair {
            Repair::Unhindered => return reason,
            Repair::Waits(blocker) => (Code::RepairWaits, BlockedRepair::Waits(blocker.into())),
            Repair::GivenUp(blocker) => {
                (Code::RepairGivenUp, BlockedRepair::GivenUp(blocker.into()))
            }
        };
        Reason {
            blocker: Some(Box::new(blocker)),
            ..reason.under_repair(code)
        }
    }
}

/// The known facts about a topic.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// The policy in the configuration of the coordinator.
    pub policy: OnDivergence,
    /// Whether the operator wants the topic mirrored, paused or stopped.
    pub desired: DesiredState,
    /// The topic id of the mark, if the topic is marked.
    pub marked: Option<TopicId>,
    /// The id of the existing destination topic.
    pub destination_id: Option<TopicId>,
    /// The recorded states by partition.
    pub partitions: &'a [(i32, PartitionValue)],
}

/// The next step of the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Wait or do nothing.
    Nothing,
    /// Mark the topic, if recreating it can help.
    Begin {
        /// The id to mark.
        topic_id: TopicId,
        /// A partition that differs.
        partition: i32,
        /// The first different offset at the destination.
        offset: i64,
    },
    /// Remove the mark and keep the topic.
    Withdraw {
        /// The id that is marked.
        topic_id: TopicId,
    },
    /// Delete the topic with this id.
    Delete {
        /// The id that is marked.
        topic_id: TopicId,
    },
    /// Remove the records that only this topic has, then the mark.
    Truncate {
        /// The id that is marked.
        topic_id: TopicId,
    },
    /// Create the topic again.
    Create,
    /// Store the id of the recreated topic in its state record, and remove the mark.
    Take {
        /// The new id.
        topic_id: TopicId,
    },
}

/// Returns the coordinator's next step. Topics without an id are never repaired, because the old
/// topic could not be told from the new one.
pub fn next(inputs: &Inputs<'_>) -> Next {
    let may_repair =
        inputs.policy != OnDivergence::Fail && inputs.desired == DesiredState::Mirroring;

    match (inputs.marked, inputs.destination_id) {
        (None, Some(existing)) if may_repair && !existing.is_zero() => {
            begin(existing, inputs.partitions)
        }
        (None, _) => Next::Nothing,
        // The marked topic is deleted. The repair completes even if it is no longer wanted, because
        // there is nothing left to keep.
        (Some(_), None) => Next::Create,
        // The marked topic is gone. Its successor of the same name is never deleted under the old
        // mark.
        (Some(marked), Some(existing)) if marked != existing => Next::Take { topic_id: existing },
        (Some(topic_id), Some(_)) if !may_repair => Next::Withdraw { topic_id },
        (Some(topic_id), Some(_)) => {
            // Deleting or truncating is safe only when no owner is appending. An owner records
            // FAILED for the marked topic only after it has ended its appends, and does not start
            // again while the mark is there. The caller also waits for requests that are still on
            // their way.
            let has_failed_for_mark = |value: &PartitionValue| {
                divergence(value)
                    .is_some_and(|divergence| divergence.destination_topic_id == topic_id)
            };
            let have_all_stopped = inputs
                .partitions
                .iter()
                .all(|(_, value)| has_failed_for_mark(value));
            match inputs.policy {
                _ if !have_all_stopped => Next::Nothing,
                OnDivergence::Truncate => Next::Truncate { topic_id },
                OnDivergence::Fail | OnDivergence::Recreate => Next::Delete { topic_id },
            }
        }
    }
}

/// Begins a repair if a partition differs in the topic with this ID. A divergence that was recorded
/// for an earlier topic of the same name does not count.
fn begin(topic_id: TopicId, partitions: &[(i32, PartitionValue)]) -> Next {
    // A switch or failover that is stopping a partition must complete first.
    let stopping = |value: &PartitionValue| value.state == PartitionState::Stopping;
    if partitions.iter().any(|(_, value)| stopping(value)) {
        return Next::Nothing;
    }

    for (partition, value) in partitions {
        if let Some(divergence) = divergence(value)
            && divergence.differs_in(topic_id)
        {
            return Next::Begin {
                topic_id,
                partition: *partition,
                offset: divergence.offset,
            };
        }
    }
    Next::Nothing
}

/// Returns the divergence in a partition's state record, if the partition is FAILED.
pub fn divergence(value: &PartitionValue) -> Option<Divergence> {
    if value.state != PartitionState::Failed {
        return None;
    }
    value.divergence
}

/// True if a FAILED partition must start again: either the topic was recreated, or the partition
/// only failed to wait for a repair, and the topic is no longer marked. `destination_topic_id` is
/// the current id, and `remembered` is the id in the coordinator's state record of the topic.
pub fn starts_from_scratch(
    value: &PartitionValue,
    destination_topic_id: TopicId,
    remembered: TopicId,
) -> bool {
    let Some(divergence) = divergence(value) else {
        return false;
    };

    let failed_id = divergence.destination_topic_id;
    let is_recreated = failed_id != destination_topic_id && !destination_topic_id.is_zero();
    let is_same_topic = failed_id == destination_topic_id && failed_id == remembered;
    let has_only_waited = !divergence.differs_in(failed_id);
    is_recreated || (is_same_topic && has_only_waited)
}

#[cfg(test)]
mod tests {
    use super::DesiredState::{Mirroring, Paused, Stopped};
    use super::OnDivergence::{Fail, Recreate, Truncate};
    use super::*;

    const X: TopicId = TopicId([1; 16]);
    const Y: TopicId = TopicId([2; 16]);
    const NONE: TopicId = TopicId([0; 16]);

    fn in_state(state: PartitionState) -> PartitionValue {
        PartitionValue {
            state,
            ..PartitionValue::default()
        }
    }

    fn failed(destination_topic_id: TopicId, offset: i64) -> PartitionValue {
        PartitionValue {
            divergence: Some(Divergence {
                destination_topic_id,
                offset,
            }),
            ..in_state(PartitionState::Failed)
        }
    }

    fn all_of(values: &[PartitionValue]) -> Vec<(i32, PartitionValue)> {
        (0..).zip(values.iter().cloned()).collect()
    }

    #[test]
    fn the_next_repair_step_follows_the_policy_and_the_partition_states() {
        let mirroring = || in_state(PartitionState::Mirroring);
        let stopping = || in_state(PartitionState::Stopping);
        let differs = || all_of(&[mirroring(), failed(X, 7)]);
        let aside = || all_of(&[failed(X, -1), failed(X, 7)]);
        let begin = Next::Begin {
            topic_id: X,
            partition: 1,
            offset: 7,
        };
        // (policy, desired, marked, there, partitions, next)
        let table = [
            // The topic is not marked.
            (Recreate, Mirroring, None, Some(X), differs(), begin),
            (Fail, Mirroring, None, Some(X), differs(), Next::Nothing),
            (Recreate, Paused, None, Some(X), differs(), Next::Nothing),
            (Recreate, Stopped, None, Some(X), differs(), Next::Nothing),
            (Recreate, Mirroring, None, None, differs(), Next::Nothing),
            (Recreate, Mirroring, None, Some(Y), differs(), Next::Nothing),
            (
                Recreate,
                Mirroring,
                None,
                Some(NONE),
                all_of(&[failed(NONE, 7)]),
                Next::Nothing,
            ),
            (
                Recreate,
                Mirroring,
                None,
                Some(X),
                all_of(&[mirroring(), in_state(PartitionState::Failed)]),
                Next::Nothing,
            ),
            (
                Recreate,
                Mirroring,
                None,
                Some(X),
                all_of(&[failed(X, -1)]),
                Next::Nothing,
            ),
            (
                Recreate,
                Mirroring,
                None,
                Some(X),
                all_of(&[stopping(), failed(X, 7)]),
                Next::Nothing,
            ),
            // The topic is marked, and still exists.
            (
                Recreate,
                Mirroring,
                Some(X),
                Some(X),
                differs(),
                Next::Nothing,
            ),
            (
                Recreate,
                Mirroring,
                Some(X),
                Some(X),
                all_of(&[failed(Y, -1), failed(X, 7)]),
                Next::Nothing,
            ),
            (
                Recreate,
                Mirroring,
                Some(X),
                Some(X),
                aside(),
                Next::Delete { topic_id: X },
            ),
            (
                Recreate,
                Paused,
                Some(X),
                Some(X),
                aside(),
                Next::Withdraw { topic_id: X },
            ),
            (
                Recreate,
                Stopped,
                Some(X),
                Some(X),
                differs(),
                Next::Withdraw { topic_id: X },
            ),
            (
                Fail,
                Mirroring,
                Some(X),
                Some(X),
                aside(),
                Next::Withdraw { topic_id: X },
            ),
            // A truncation waits for all owners, too.
            (Truncate, Mirroring, None, Some(X), differs(), begin),
            (
                Truncate,
                Mirroring,
                Some(X),
                Some(X),
                differs(),
                Next::Nothing,
            ),
            (
                Truncate,
                Mirroring,
                Some(X),
                Some(X),
                aside(),
                Next::Truncate { topic_id: X },
            ),
            (
                Truncate,
                Paused,
                Some(X),
                Some(X),
                aside(),
                Next::Withdraw { topic_id: X },
            ),
            // The topic is deleted. Its creation must follow, even if the desired state has
            // changed.
            (Recreate, Mirroring, Some(X), None, aside(), Next::Create),
            (Recreate, Paused, Some(X), None, aside(), Next::Create),
            (Fail, Stopped, Some(X), None, aside(), Next::Create),
            (
                Recreate,
                Mirroring,
                Some(X),
                Some(Y),
                aside(),
                Next::Take { topic_id: Y },
            ),
            (
                Fail,
                Stopped,
                Some(X),
                Some(Y),
                aside(),
                Next::Take { topic_id: Y },
            ),
        ];
        for (policy, desired, marked, destination_id, partitions, wanted) in table {
            let inputs = Inputs {
                policy,
                desired,
                marked,
                destination_id,
                partitions: &partitions,
            };
            assert_eq!(next(&inputs), wanted, "{inputs:?}");
        }
    }

    #[test]
    fn a_failed_partition_restarts_when_its_topic_is_recreated_or_the_repair_ends() {
        // (divergence, the topic's ID, the recorded ID, whether it restarts)
        let table = [
            (failed(X, 7), X, X, false),
            (failed(X, 7), Y, Y, true),
            (failed(X, -1), Y, Y, true),
            (failed(X, -1), X, X, true),
            // The new topic is recorded, but the owner has not seen it yet.
            (failed(X, -1), X, Y, false),
            (failed(X, 7), X, Y, false),
            (failed(X, 7), NONE, Y, false),
            (in_state(PartitionState::Failed), Y, Y, false),
            (in_state(PartitionState::Mirroring), Y, Y, false),
        ];
        for (value, destination_id, remembered, wanted) in table {
            assert_eq!(
                starts_from_scratch(&value, destination_id, remembered),
                wanted,
                "{value:?} {destination_id} {remembered}"
            );
        }
    }

    /// The coordinator crashes between any two steps, and owners react late. In the end there is a
    /// new topic, the old one was deleted once, and no owner had requests in flight at that time.
    #[test]
    fn another_process_completes_a_topic_recreation_that_a_crash_interrupted() {
        for crash_before in 0..6 {
            let mut partitions = all_of(&[in_state(PartitionState::Mirroring), failed(X, 7)]);
            let mut marked = None;
            let mut destination_id = Some(X);
            let mut deleted = 0;
            let mut seen = Vec::new();
            for step in 0..12 {
                let act = next(&Inputs {
                    policy: Recreate,
                    desired: Mirroring,
                    marked,
                    destination_id,
                    partitions: &partitions,
                });
                if step == crash_before {
                    // The coordinator has crashed before this step. The next one decides again.
                    continue;
                }
                seen.push(act);
                match act {
                    Next::Begin { topic_id, .. } => marked = Some(topic_id),
                    Next::Delete { topic_id } => {
                        assert_eq!(destination_id, Some(topic_id));
                        destination_id = None;
                        deleted += 1;
                    }
                    Next::Create => destination_id = Some(Y),
                    Next::Take { topic_id } => {
                        assert_eq!(topic_id, Y);
                        marked = None;
                    }
                    Next::Nothing if marked.is_some() => partitions[0].1 = failed(X, -1),
                    Next::Nothing | Next::Withdraw { .. } | Next::Truncate { .. } => {}
                }
            }
            assert_eq!(
                (marked, destination_id, deleted),
                (None, Some(Y), 1),
                "{seen:?}"
            );
            assert!(
                partitions
                    .iter()
                    .all(|(_, value)| starts_from_scratch(value, Y, Y))
            );
        }
    }
}
