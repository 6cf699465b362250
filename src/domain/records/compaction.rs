//! Determines up to which offset the log cleaner may have removed records from a partition. Below
//! that offset, a comparison of source and destination must tolerate missing records.
//!
//! Offsets that compaction has emptied stay empty when `cleanup.policy` changes from `compact` to
//! `delete`, and each replica has cleaned at different times. The current policy then does not
//! explain the missing records, so a note remembers the earlier one (see
//! `state_topic::compaction`).

use super::align::CommonRecords;
use crate::state_topic::compaction::Compaction;

/// The result of `compacted_below` for a topic that is still compacted.
pub const ALL_OFFSETS: i64 = i64::MAX;

/// The notes about the compaction of one topic, from the state topics of both clusters.
#[derive(Clone, Debug, Default)]
pub struct CompactionNotes {
    /// The note of the mirror that compares the logs.
    pub own: Option<Compaction>,
    /// The notes of other mirrors, such as the one in the opposite direction.
    pub others: Vec<Compaction>,
}

impl CompactionNotes {
    /// Below this offset a cleaner may have removed records from either log of the partition. 0 if
    /// the topic was never seen compacted.
    pub fn compacted_below(&self, partition: i32, common: CommonRecords) -> i64 {
        // A mirror that was stopped or deleted never closes its note. So another mirror's open note
        // counts only for the offsets from earlier turns, not for all offsets.
        let end_of_earlier_turns = match (common.running(), common.newest_turn) {
            (Some(running), _) => running.written_from,
            (None, Some(stopped)) => stopped.history.log_end.unwrap_or(common.shared_end),
            (None, None) => 0,
        };

        let own = self
            .own
            .iter()
            .map(|note| note.end(partition).unwrap_or(ALL_OFFSETS));
        let others = self.others.iter();
        let others = others.map(|note| note.end(partition).unwrap_or(end_of_earlier_turns));
        own.chain(others).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::side::BySide;
    use crate::state_topic::turn::{Author, AuthoredTurn, History};
    use crate::types::TopicId;

    const A: TopicId = TopicId([1; 16]);
    const B: TopicId = TopicId([2; 16]);
    const NEW: TopicId = TopicId([3; 16]);

    fn ids([source, destination]: [TopicId; 2]) -> BySide<TopicId> {
        BySide {
            source,
            destination,
        }
    }

    #[test]
    fn a_topic_is_remembered_as_compacted_in_both_directions_until_both_topics_are_replaced() {
        let none = TopicId::default();
        for (noted, asked, counts) in [
            ([A, B], [A, B], true),
            ([A, B], [B, A], true),
            ([A, B], [A, NEW], true),
            ([A, B], [NEW, NEW], false),
            ([none, B], [none, NEW], false),
        ] {
            assert_eq!(
                Compaction::open(ids(noted)).is_about(ids(asked)),
                counts,
                "{asked:?}"
            );
        }
    }

    #[test]
    fn only_offsets_written_before_compaction_was_disabled_count_as_compacted() {
        let open = Compaction::open(ids([A, B]));
        let closed = Compaction::closed([(0, 80)].into(), ids([A, B]));
        let round = |author, log_end| {
            let history = History {
                written_from: 50,
                copied_end: 100,
                log_end,
                ..History::unknown(BySide {
                    source: A,
                    destination: B,
                })
            };
            CommonRecords::of([AuthoredTurn { history, author }])
        };
        let running = round(Author::Itself, None);
        let returning = round(Author::Reverse, Some(101));

        for (case, own, other, partition, shared, below) in [
            ("never compacted", None, None, 0, running, 0),
            (
                "change not seen yet",
                Some(&open),
                None,
                0,
                running,
                ALL_OFFSETS,
            ),
            ("changed", Some(&closed), None, 0, running, 80),
            ("later partition", Some(&closed), None, 1, running, 0),
            (
                "changed before the stop",
                None,
                Some(&closed),
                0,
                returning,
                80,
            ),
            (
                "changed after the stop",
                None,
                Some(&open),
                0,
                returning,
                101,
            ),
            ("the way back runs", None, Some(&open), 0, running, 50),
            (
                "compacted again",
                Some(&closed),
                Some(&open),
                0,
                returning,
                101,
            ),
            (
                "no common round",
                None,
                Some(&open),
                0,
                CommonRecords::default(),
                0,
            ),
        ] {
            let notes = CompactionNotes {
                own: own.cloned(),
                others: Vec::from_iter(other.cloned()),
            };
            assert_eq!(notes.compacted_below(partition, shared), below, "{case}");
        }
    }
}
