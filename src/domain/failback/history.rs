//! Tracks who wrote which offsets of a partition, and how far it was mirrored. A failback uses this
//! history to find the records that both clusters have in common.
//!
//! A turn begins with a comparison of both logs, and ends with a stop. The partition's owner stores
//! the turn as a `History` in the destination's state topic. The newest turn on either cluster
//! shows which records both logs have. The offsets of a `History` divide the destination's log like
//! this:
//!
//! ```text
//!  log start      written_from            copied_end        log_end
//!      │ there before │ written by the mirror │ control records │ written by clients
//! ```
//!
//! A stop may append control records of its own. Most stops write none, so `copied_end` equals
//! `log_end`.

use crate::failback::recreate::OnDivergence;
use crate::records::align::CommonRecords;
use crate::side::BySide;
use crate::state_topic::state::PartitionState;
pub use crate::state_topic::turn::{Author, AuthoredTurn, History};
use crate::state_topic::values::{LastMirrorEpochsValue, PartitionValue};
use crate::types::{LeaderEpoch, TopicId};

impl History {
    /// Builds a turn from the state of an older truemirror version, which stored only the log end
    /// of its stop. That version ended the log with one control record.
    pub fn of_last_mirror(ids: BySide<TopicId>, last: LastMirrorEpochsValue) -> Self {
        let log_end = last.last_mirror_offset.max(0);
        Self {
            copied_end: log_end.saturating_sub(1).max(0),
            source_epoch: last.last_mirror_epoch,
            log_end: Some(log_end),
            ..Self::unknown(ids)
        }
    }
}

impl CommonRecords {
    /// Derives the common records from the newest of these turns. Two turns can have the same
    /// number if a mirror could not read the other cluster's state topic. A turn that is still
    /// running then wins, and after that the one that copied more.
    pub fn of(turns: impl IntoIterator<Item = AuthoredTurn>) -> Self {
        let order =
            |turn: &AuthoredTurn| (turn.history.number, turn.goes_on(), turn.history.copied_end);
        let newest_turn = turns.into_iter().max_by_key(order);

        Self {
            shared_end: newest_turn.map_or(0, |turn| turn.history.copied_end),
            from_destination: newest_turn.is_some_and(|turn| turn.author == Author::Reverse),
            newest_turn,
            adopted_end: None,
        }
    }

    /// Sets `adopted_end` from the partition's `state`, unless that value is about an earlier
    /// turn or another topic. It is the offset below which the destination already had records when
    /// this mirror became its only writer.
    pub fn with_state(self, state: &PartitionValue) -> Self {
        let is_compared = match state.state {
            PartitionState::Stopped => false,
            PartitionState::LogTruncation => self.running().is_some(),
            _ => state.divergence.is_none(),
        };

        Self {
            adopted_end: (is_compared && state.adopted_end >= 0).then_some(state.adopted_end),
            ..self
        }
    }

    /// The turn of this mirror, if it is the newest and was not stopped.
    pub fn running(self) -> Option<History> {
        self.newest_turn
            .filter(AuthoredTurn::goes_on)
            .map(|turn| turn.history)
    }

    /// Returns the highest log start offset that the destination may have even if the source's log
    /// starts earlier. The destination applies its own retention between two turns, and may have
    /// deleted the records below it.
    pub fn removable_below(self) -> i64 {
        match self.running() {
            Some(running) if running.number > 1 => running.written_from.min(running.copied_end),
            Some(_) => 0,
            None => self.shared_end,
        }
    }

    /// Returns the offset below which clients may have written to the destination. Its log may have
    /// aborted transactions there.
    pub fn written_by_clients_below(self) -> i64 {
        match (self.running(), self.newest_turn) {
            (Some(running), _) => running.written_from,
            (None, Some(_)) => i64::MAX,
            (None, None) => self.adopted_end.unwrap_or(0),
        }
    }

    /// True if a control record at `offset` in the turn's destination log was written by the stop
    /// rather than mirrored. The other log may then have a different record there.
    pub fn is_of_stop(self, offset: i64) -> bool {
        self.newest_turn
            .is_some_and(|AuthoredTurn { history, .. }| {
                (history.copied_end..history.log_end.unwrap_or(history.written_from))
                    .contains(&offset)
            })
    }

    /// True if the newest turn copied the destination to the source, was stopped, and is not known
    /// to have copied `offset`. If the source has no record at that offset, this does not prove
    /// that it once had the destination's record. Its log cleaner may have removed a different one:
    /// the control record of this stop, a record of its clients, or one of a copy that differed.
    pub fn is_after_reverse_stop(self, offset: i64) -> bool {
        self.reverse_stop().is_some_and(|end| offset >= end)
    }

    /// The end of the copied records, if the newest turn copied the destination to the source and
    /// was stopped.
    pub fn reverse_stop(self) -> Option<i64> {
        let is_stopped = self.newest_turn?.history.log_end.is_some();
        (self.from_destination && is_stopped).then_some(self.shared_end)
    }

    /// The end of the destination's log when it was stopped, if that stop ended the newest turn.
    pub fn stopped_end(self) -> Option<i64> {
        if self.from_destination {
            return None;
        }
        self.newest_turn?.history.log_end
    }
}

/// Returns the partitions of a topic that were stopped on the destination, with their log end
/// offsets at that time. The caller needs them to decide whether mirroring may continue although a
/// stop's control record is still in the log. Returns `None` if the policy repairs topics: the
/// control record is then removed at once, because a later deletion would come without a warning.
pub fn stopped_ends(topic: &[CommonRecords], policy: OnDivergence) -> Option<Vec<(i32, i64)>> {
    if policy != OnDivergence::Fail {
        return None;
    }

    let ends = (0..)
        .zip(topic)
        .filter_map(|(index, common)| Some((index, common.stopped_end()?)));
    Some(ends.collect())
}

/// The warning for a partition whose source ends at `offset`, where the destination has the control
/// record of a stop.
pub fn behind_stop(offset: i64) -> String {
    format!(
        "the source ends at offset {offset}, where the destination has the control record of a \
         stop; the partition becomes FAILED when the source gets a record there; on_divergence = \
         \"truncate\" or \"recreate\" removes the control record"
    )
}

/// What the owner of a partition knows about the current turn: mainly the offset up to which both
/// logs are identical.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnTurn {
    /// The current turn. `None` until this owner has compared both logs.
    turn: Option<History>,
    /// `copied_end` no longer advances, because later offsets may not be copies.
    is_final: bool,
    /// The end of the destination's log before the control record of a stop.
    end_before_stop: Option<i64>,
}

impl OwnTurn {
    /// Called when both logs have been compared. Starts a turn, or continues the running one.
    /// `ends` has the offset below which the logs are equal, and the end of the destination's log.
    pub fn compared(
        &mut self,
        ids: BySide<TopicId>,
        common: CommonRecords,
        ends: (i64, i64),
        source_epoch: LeaderEpoch,
    ) {
        let (equal_end, log_end) = ends;
        let own_turn = self.history(ids);
        let number = match (own_turn.or_else(|| common.running()), common.newest_turn) {
            (Some(running), _) => running.number,
            (None, Some(turn)) => turn.history.number.saturating_add(1),
            (None, None) => 1,
        };

        let copied_end = match own_turn {
            Some(turn) if self.is_final => turn.copied_end.min(equal_end),
            _ => equal_end,
        };
        self.turn = Some(History {
            number,
            written_from: common.adopted_end.unwrap_or(log_end).min(log_end),
            copied_end,
            source_epoch,
            log_end: None,
            ..History::unknown(ids)
        });
    }

    /// Called when the destination has acknowledged the offsets below `end`. If no offsets were
    /// added, `source_epoch` is ignored, and the leader epoch that the comparison found stays
    /// valid.
    pub fn acknowledged(&mut self, end: i64, source_epoch: LeaderEpoch) {
        if !self.is_final
            && let Some(turn) = &mut self.turn
            && turn.copied_end != end
        {
            turn.copied_end = end;
            turn.source_epoch = source_epoch;
        }
    }

    /// Freezes `copied_end`, because later offsets may differ from the source: a stop omits open
    /// transactions, or writes its control record.
    pub fn finish(&mut self) {
        self.is_final = true;
    }

    /// Called when the logs are found to differ at `offset`. Lowers `copied_end` to it.
    pub fn differs_at(&mut self, offset: i64) {
        if let Some(turn) = &mut self.turn {
            turn.copied_end = turn.copied_end.min(offset);
        }
    }

    /// Called when a stop has read the end of the destination's log without comparing the logs.
    /// Freezes `copied_end`, at `end` or below.
    pub fn found_end(&mut self, end: i64) {
        self.finish();
        self.end_before_stop.get_or_insert(end);
        self.differs_at(end);
    }

    /// The turn to record in the state topic. `None` if this owner compared topics other than
    /// `ids`, because a recreated topic has none of the compared records.
    pub fn history(&self, ids: BySide<TopicId>) -> Option<History> {
        self.turn.filter(|turn| turn.ids() == ids)
    }

    /// Returns the turn to store after a stop at `log_end`. `recorded` is the last turn of this
    /// mirror in the state topic. `was_copying` is true if the partition was in state MIRRORING
    /// when the stop began.
    pub fn stopped(
        &self,
        ids: BySide<TopicId>,
        recorded: Option<History>,
        was_copying: bool,
        log_end: i64,
    ) -> History {
        let last = self
            .history(ids)
            .unwrap_or_else(|| self.turn_of_earlier_owner(ids, recorded, was_copying));

        // The log may have been truncated below the recorded end of the copy.
        let end_before_stop = self.end_before_stop.unwrap_or(log_end).min(log_end);
        History {
            copied_end: last.copied_end.min(end_before_stop),
            log_end: Some(log_end),
            ..last
        }
    }

    /// Returns the turn to end if this owner stops the partition without having compared both logs.
    /// It is based on the turn that an earlier owner has stored.
    fn turn_of_earlier_owner(
        &self,
        ids: BySide<TopicId>,
        recorded: Option<History>,
        was_copying: bool,
    ) -> History {
        let recorded = recorded.filter(|turn| turn.ids() == ids);
        let recorded = recorded.unwrap_or_else(|| History::unknown(ids));

        match self.end_before_stop {
            // Nothing was appended since the turn was recorded, so its epoch still holds.
            Some(end) if end == recorded.copied_end => recorded,
            // An earlier owner copied up to here after it last stored the turn. The source's leader
            // epoch at this offset is unknown, so a later comparison must prove that the logs
            // match.
            Some(end) if was_copying && end > recorded.written_from => History {
                copied_end: end,
                source_epoch: LeaderEpoch::NONE,
                ..recorded
            },
            _ => recorded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: BySide<TopicId> = BySide {
        source: TopicId([1; 16]),
        destination: TopicId([2; 16]),
    };
    const EPOCH: LeaderEpoch = LeaderEpoch(3);

    fn history(number: i32, written_from: i64, copied_end: i64, log_end: Option<i64>) -> History {
        History {
            number,
            written_from,
            copied_end,
            source_epoch: EPOCH,
            log_end,
            ..History::unknown(IDS)
        }
    }

    fn after(author: Author, history: History) -> CommonRecords {
        CommonRecords::of([AuthoredTurn { history, author }])
    }

    #[test]
    fn the_latest_mirroring_period_defines_the_common_records_even_if_it_copied_fewer() {
        let turn = |author, number, copied_end, log_end| AuthoredTurn {
            history: history(number, 0, copied_end, log_end),
            author,
        };
        let first = turn(Author::Itself, 1, 1_000, Some(1_001));
        for (second, shared_end, from_destination) in [
            (turn(Author::Reverse, 2, 950, Some(951)), 950, true),
            (turn(Author::Reverse, 2, 900, None), 900, true),
            (turn(Author::Another, 3, 20, Some(20)), 20, false),
            (turn(Author::Reverse, 1, 2_000, Some(2_001)), 2_000, true),
        ] {
            let shared = CommonRecords::of([first, second]);
            assert_eq!(
                (shared.shared_end, shared.from_destination),
                (shared_end, from_destination)
            );
        }
    }

    #[test]
    fn retention_and_client_writes_on_the_destination_affect_only_offsets_before_mirroring() {
        for (shared, removable_below, clients_below) in [
            (CommonRecords::default(), 0, 0),
            (
                CommonRecords {
                    adopted_end: Some(7),
                    ..CommonRecords::default()
                },
                0,
                7,
            ),
            (after(Author::Itself, history(1, 7, 50, None)), 0, 7),
            (after(Author::Itself, history(2, 7, 50, None)), 7, 7),
            (
                after(Author::Itself, history(1, 0, 50, Some(51))),
                50,
                i64::MAX,
            ),
            (
                after(Author::Reverse, history(1, 0, 50, Some(51))),
                50,
                i64::MAX,
            ),
        ] {
            assert_eq!(
                (shared.removable_below(), shared.written_by_clients_below()),
                (removable_below, clients_below),
                "{shared:?}"
            );
        }
    }

    #[test]
    fn the_source_epoch_found_by_comparing_the_logs_is_kept_if_nothing_is_mirrored_after() {
        let mut own = OwnTurn::default();
        own.compared(IDS, CommonRecords::default(), (50, 50), EPOCH);
        own.acknowledged(50, LeaderEpoch::NONE);
        let stopped = own.stopped(IDS, None, true, 50);
        assert_eq!(stopped, history(1, 50, 50, Some(50)));
    }

    #[test]
    fn offsets_of_control_records_written_when_mirroring_stopped_are_recognized() {
        for (history, offsets) in [
            (history(1, 0, 50, Some(50)), vec![]),
            (history(1, 0, 50, Some(52)), vec![50, 51]),
            // The next turn began after the control record.
            (history(2, 51, 50, None), vec![50]),
            (history(2, 51, 60, None), vec![]),
        ] {
            let shared = after(Author::Itself, history);
            let found: Vec<i64> = (0..99).filter(|at| shared.is_of_stop(*at)).collect();
            assert_eq!(found, offsets);
        }
    }

    #[test]
    fn stopping_mirroring_stores_the_last_mirrored_offset_rather_than_the_log_end() {
        let mut own = OwnTurn::default();
        let before = after(Author::Reverse, history(4, 0, 10, Some(11)));
        own.compared(IDS, before, (10, 10), LeaderEpoch(1));
        own.acknowledged(30, EPOCH);
        // Comparing the logs again, as after an error, does not start a new turn.
        let before = CommonRecords {
            adopted_end: Some(10),
            ..before
        };
        own.compared(IDS, before, (30, 30), EPOCH);
        assert_eq!(own.history(IDS), Some(history(5, 10, 30, None)));
        // The stop leaves out an open transaction, compares the logs again, and writes its control
        // record.
        own.finish();
        own.acknowledged(40, EPOCH);
        own.compared(IDS, before, (40, 40), EPOCH);
        own.acknowledged(41, EPOCH);
        let stopped = own.stopped(IDS, None, true, 41);
        assert_eq!(stopped, history(5, 10, 30, Some(41)));
    }

    #[test]
    fn stopping_without_comparing_the_logs_stores_only_offsets_known_to_be_mirrored() {
        let recorded = history(2, 10, 20, None);
        let unproved = History {
            source_epoch: LeaderEpoch::NONE,
            ..history(2, 10, 90, Some(91))
        };
        let nothing = History {
            log_end: Some(91),
            ..History::unknown(IDS)
        };
        for (recorded, was_copying, wanted) in [
            (Some(recorded), true, unproved),
            (
                Some(history(2, 10, 90, None)),
                true,
                history(2, 10, 90, Some(91)),
            ),
            (Some(recorded), false, history(2, 10, 20, Some(91))),
            (
                Some(history(2, 10, 95, None)),
                false,
                history(2, 10, 90, Some(91)),
            ),
            (None, false, nothing),
        ] {
            let mut own = OwnTurn::default();
            own.found_end(90);
            assert_eq!(own.stopped(IDS, recorded, was_copying, 91), wanted);
        }
    }
}
