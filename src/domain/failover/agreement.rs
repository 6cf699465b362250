//! Decides how to prove that a mirrored partition matches its source up to some offset, so that the
//! loss of a failover can be bounded. Equal end offsets are no proof: a source can lose its tail,
//! and clients can write to either log. The caller reads the logs.
//!
//! The owner of a partition stores each turn as a `History` in the state topic.

use crate::side::BySide;
use crate::state_topic::state::PartitionState;
use crate::state_topic::turn::History;
use crate::state_topic::values::PartitionValue;
use crate::types::{LeaderEpoch, TopicId};

/// True if the mirror is in a turn between these topics. Only the mirror has then written the end
/// of the copy, so if the last records match, all earlier ones do. Between two turns, clients and
/// repairs can leave matching records after different ones.
pub fn is_in_turn(state: &PartitionValue, own_turn: Option<History>, ids: BySide<TopicId>) -> bool {
    use PartitionState::{EpochFencing, Mirroring, Paused, Pausing};

    // Older truemirror versions store no turn while they copy, so a missing turn counts as running.
    let is_running = |turn: History| turn.log_end.is_none() && turn.ids() == ids;
    matches!(state.state, Mirroring | EpochFencing | Pausing | Paused)
        && own_turn.is_none_or(is_running)
}

/// Returns the leader epoch of the source that all recently copied records have, if the mirror is
/// copying between these topics. The copy agrees with the source as far as the source still has
/// this epoch, by the rule that Kafka's followers use.
///
/// The mirroring process stores its turn again when it copies the first record of a new epoch.
/// Until then the stored epoch is an older one, which ends below the end of the copy. That is safe:
/// it only fails to prove that the logs agree.
pub fn copied_epoch(
    state: &PartitionValue,
    own_turn: Option<History>,
    ids: BySide<TopicId>,
) -> Option<LeaderEpoch> {
    let epoch = own_turn?.source_epoch;
    let is_copying = state.state == PartitionState::Mirroring && is_in_turn(state, own_turn, ids);
    (is_copying && epoch != LeaderEpoch::NONE).then_some(epoch)
}

/// The offsets that limit the agreement of two logs.
#[derive(Clone, Copy, Debug)]
pub struct AgreementLimits {
    /// Both logs have reached this offset.
    pub overlap_end: i64,
    /// The end of the copied offsets, as stored for the newest turn in either direction.
    pub recorded_end: i64,
    /// See [`is_in_turn`].
    pub is_in_turn: bool,
}

impl AgreementLimits {
    /// The offsets up to which both logs may match, highest first. The caller takes the first one
    /// whose preceding record is the same in both logs.
    pub fn candidates(self, state: &PartitionValue) -> Vec<i64> {
        let differs_from = state.divergence.map(|divergence| divergence.offset);
        let highest = match differs_from {
            Some(offset) if offset >= 0 => offset,
            // The partition has failed permanently, with no known offset. The logs can then differ
            // anywhere, even before matching records.
            None if state.has_failed_for_good() => return Vec::new(),
            _ if self.is_in_turn => self.overlap_end,
            _ => self.recorded_end,
        };

        let highest = highest.min(self.overlap_end);
        if self.recorded_end < highest {
            vec![highest, self.recorded_end]
        } else {
            vec![highest]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::values::Divergence;

    fn in_state(state: PartitionState) -> PartitionValue {
        PartitionValue {
            state,
            ..PartitionValue::default()
        }
    }

    #[test]
    fn the_leader_epoch_is_trusted_only_while_mirroring_between_the_same_topics() {
        use PartitionState::{Mirroring, Paused};

        let ids = BySide {
            source: TopicId([1; 16]),
            destination: TopicId([2; 16]),
        };
        let turn = |epoch, log_end| History {
            source_epoch: LeaderEpoch(epoch),
            log_end,
            ..History::unknown(ids)
        };
        for (state, turn, ids, expected) in [
            (Mirroring, Some(turn(3, None)), ids, Some(LeaderEpoch(3))),
            (Mirroring, Some(turn(3, None)), ids.reversed(), None),
            (Mirroring, Some(turn(3, Some(9))), ids, None),
            (Mirroring, Some(turn(-1, None)), ids, None),
            (Mirroring, None, ids, None),
            (Paused, Some(turn(3, None)), ids, None),
        ] {
            let epoch = copied_epoch(&in_state(state), turn, ids);
            assert_eq!(epoch, expected, "{state} {turn:?}");
        }
    }

    #[test]
    fn logs_are_not_assumed_to_match_past_a_divergence_or_the_end_of_mirroring() {
        let failed = |differs_from: Option<i64>| PartitionValue {
            retry_attempt: -1,
            divergence: differs_from.map(|offset| Divergence {
                destination_topic_id: TopicId::default(),
                offset,
            }),
            ..in_state(PartitionState::Failed)
        };
        let cases: [(_, i64, &[i64]); 6] = [
            (in_state(PartitionState::Mirroring), 100, &[140, 100]),
            (in_state(PartitionState::Paused), 140, &[140]),
            (in_state(PartitionState::Stopped), 100, &[100]),
            (failed(Some(90)), 100, &[90]),
            (failed(Some(-1)), 100, &[100]),
            (failed(None), 100, &[]),
        ];
        for (state, recorded_end, expected) in cases {
            let limits = AgreementLimits {
                overlap_end: 140,
                recorded_end,
                is_in_turn: is_in_turn(&state, None, BySide::default()),
            };
            assert_eq!(limits.candidates(&state), expected, "{state:?}");
        }
    }
}
