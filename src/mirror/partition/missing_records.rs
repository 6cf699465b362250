//! Counts the records that are left on the source when a partition is stopped before it has caught
//! up. The count goes into the result of the stop and into a warning. It is reported as unknown
//! unless it can be proven. The partition's lifecycle decides when to give up copying the last
//! records.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;
use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;
use truemirror_domain::partition::{GiveUpReason, SourceEnds};
use truemirror_domain::state_topic::failover::{Ending, StoppedPartition};
use truemirror_domain::types::TopicPartition;
use truemirror_host::wall_clock_ms;

/// What log messages show in place of a count that truemirror does not know.
pub(crate) const UNKNOWN: &str = "unknown";

/// The destination's log at a stop.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoppedCopy {
    /// The end of the copied records, or the first offset that differs from the source.
    pub(super) end: i64,
    /// A comparison or earlier mirroring has shown that both logs agree below `end`.
    pub(super) is_compared: bool,
    /// The source has had a leader election, and no fetch has confirmed since that it still has the
    /// copied records.
    pub(super) has_new_epoch: bool,
    /// The offsets at the end of the log where an append may have landed wrongly.
    pub(super) unconfirmed: Option<UnconfirmedOffsets>,
}

#[derive(Debug)]
pub(super) struct StopAccount {
    began_at: Instant,
    /// The same moment in milliseconds since 1970.
    began_at_ms: i64,
    /// When the stop began: the time since the destination last had every offset of the source.
    age: Option<Duration>,
    /// Why records were left behind. `None` while the stop copies the last records, and after it
    /// has copied them all.
    give_up_reason: Option<GiveUpReason>,
    /// The source's last stable offset in its first response during the stop, or else before the
    /// stop.
    decided_end: i64,
    /// The source has reported its end offsets during the stop.
    has_response: bool,
    /// The source's high watermark, if the source has reported it since the stop gave up.
    source_end: Option<i64>,
    /// The end offset of the last copied leader epoch on the source, if the source has reported it
    /// during the stop.
    epoch_end: Option<i64>,
    open_transactions: i32,
    /// `None` until the stop has fixed the end of the copied records.
    copy: Option<StoppedCopy>,
}

impl StopAccount {
    pub(super) fn new(age: Option<Duration>, last_ends: Option<SourceEnds>) -> Self {
        Self {
            began_at: Instant::now(),
            began_at_ms: wall_clock_ms(),
            age,
            give_up_reason: None,
            decided_end: last_ends.map_or(0, |ends| ends.last_stable_offset),
            has_response: false,
            source_end: None,
            epoch_end: None,
            open_transactions: 0,
            copy: None,
        }
    }

    pub(super) fn has_source_responded(&self, since_last_answer: Option<Duration>) -> bool {
        self.has_response || since_last_answer.is_some_and(|since| since < self.began_at.elapsed())
    }

    pub(super) fn leave_behind(&mut self, give_up_reason: GiveUpReason) {
        // The source may have received records since its last response.
        self.source_end = None;
        self.give_up_reason = Some(give_up_reason);
    }

    pub(super) fn source_answered(&mut self, ends: SourceEnds) {
        if !self.has_response {
            self.decided_end = ends.last_stable_offset;
        }
        self.has_response = true;
        self.source_end = Some(ends.high_watermark);
    }

    pub(super) fn set_epoch_end(&mut self, end: i64) {
        self.epoch_end = Some(end);
    }

    pub(super) fn set_open_transactions(&mut self, count: usize) {
        self.open_transactions = count.try_into().unwrap_or(i32::MAX);
    }

    /// Stores the end of the copied records, and warns if the source has or may have records that
    /// the destination lacks. Call it before writing each epoch barrier: a process that continues
    /// the stop later cannot tell that record from a copied offset. It warns again if a leader
    /// election has shortened the destination's log since.
    pub(super) fn end_copy(
        &mut self,
        mirror: &str,
        name: &TopicPartition,
        copy: StoppedCopy,
        last_source_end: Option<i64>,
    ) {
        if self.copy.is_some_and(|earlier| earlier.end <= copy.end) {
            return;
        }
        self.copy = Some(copy);

        if let Some(offsets) = copy.unconfirmed {
            warn!(
                %mirror,
                topic = %name.topic,
                partition = name.partition,
                unconfirmed_from = offsets.first_offset,
                "stopping with unconfirmed {offsets}; a record may be missing or shifted there, so \
                 notify the topic owners"
            );
        }

        let Some(give_up_reason) = &self.give_up_reason else {
            return;
        };
        let missing = match self.missing_offsets(copy) {
            Some(0) => return,
            Some(offsets) => offsets.to_string(),
            None => UNKNOWN.to_owned(),
        };

        let (message, reason) = match give_up_reason {
            GiveUpReason::SourceGone => (
                "stopping while the source is unreachable; the destination may be missing the \
                 latest records",
                None,
            ),
            GiveUpReason::NeverMirroring => (
                "stopping before the partition was MIRRORING; the destination may be missing \
                 records",
                None,
            ),
            GiveUpReason::Undecided => (
                "stopping without the records after the last stable offset; truemirror could not \
                 read them from the source",
                None,
            ),
            GiveUpReason::Halted(reason) | GiveUpReason::Other(reason) => {
                ("stopping without the last records", Some(reason))
            }
        };
        warn!(
            %mirror,
            topic = %name.topic,
            partition = name.partition,
            mirrored_end_offset = copy.end,
            missing_offsets = %missing,
            source_high_watermark = self.source_end.or(last_source_end),
            reason,
            "{message}"
        );
    }

    /// The number of source offsets that an incomplete stop has left behind; `None` if unknown.
    fn missing_offsets(&self, copy: StoppedCopy) -> Option<i64> {
        let source_end = self.source_end?;
        if source_end == 0 {
            return Some(0);
        }

        let has_survived_election = self.epoch_end.is_some_and(|end| end >= copy.end);
        let agrees_below_end = copy.is_compared && (!copy.has_new_epoch || has_survived_election);
        // If the source ends before the copied records do, it has lost records. The logs may then
        // differ at an earlier offset too, so the count is unknown.
        let is_behind_copy = source_end < copy.end;
        (agrees_below_end && !is_behind_copy).then(|| source_end.saturating_sub(copy.end))
    }

    /// Returns the outcome of the stop. `None` until the stop has fixed the end of the copied
    /// records.
    pub(super) fn result(&self) -> Option<StoppedPartition> {
        let copy = self.copy?;
        let ending = match self.give_up_reason {
            None => Ending::CaughtUp,
            Some(GiveUpReason::SourceGone) => Ending::SourceUnresponsive,
            Some(GiveUpReason::Halted(_)) => Ending::Halted,
            Some(
                GiveUpReason::NeverMirroring | GiveUpReason::Undecided | GiveUpReason::Other(_),
            ) => Ending::GivenUp,
        };
        let stopped = StoppedPartition {
            open_transactions: self.open_transactions,
            began_at_ms: Some(self.began_at_ms),
            unconfirmed: copy.unconfirmed,
            ..StoppedPartition::at(copy.end, ending)
        };

        Some(match ending {
            Ending::CaughtUp => StoppedPartition {
                source_end_offset: Some(copy.end),
                most_records: Some(0),
                ..stopped
            },
            _ => StoppedPartition {
                source_end_offset: self.source_end,
                decided_end: self.has_response.then_some(self.decided_end),
                most_records: self.missing_offsets(copy),
                decided_records: self.decided_end.saturating_sub(copy.end).max(0),
                // The age bounds the loss only if the source was down. A reachable source may have
                // received records during the stop.
                age: if self.has_response { None } else { self.age },
                ..stopped
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COPY: StoppedCopy = StoppedCopy {
        end: 4,
        is_compared: true,
        has_new_epoch: false,
        unconfirmed: None,
    };

    fn ends(end: i64) -> SourceEnds {
        SourceEnds {
            last_stable_offset: end,
            high_watermark: end,
        }
    }

    fn left_behind(source_end: Option<i64>) -> StopAccount {
        let mut account = StopAccount::new(None, None);
        account.leave_behind(GiveUpReason::NeverMirroring);
        if let Some(end) = source_end {
            account.source_answered(ends(end));
        }
        account
    }

    #[test]
    fn the_loss_after_a_source_election_is_known_only_if_the_copied_leader_epoch_is_intact() {
        let copy = StoppedCopy {
            has_new_epoch: true,
            ..COPY
        };
        let mut account = left_behind(Some(9));
        assert_eq!(account.missing_offsets(copy), None);

        for (epoch_end, expected) in [(4, Some(5)), (3, None)] {
            account.set_epoch_end(epoch_end);
            assert_eq!(account.missing_offsets(copy), expected, "{epoch_end}");
        }
    }

    #[test]
    fn the_number_of_missing_offsets_is_unknown_unless_the_copied_records_match_the_source() {
        let uncompared = StoppedCopy {
            is_compared: false,
            ..COPY
        };
        for (source_end, copy, expected) in [
            (Some(9), COPY, Some(5)),
            (Some(4), COPY, Some(0)),
            (Some(9), uncompared, None),
            (Some(4), uncompared, None),
            (Some(3), COPY, None),
            (Some(0), uncompared, Some(0)),
            (None, COPY, None),
        ] {
            let missing = left_behind(source_end).missing_offsets(copy);
            assert_eq!(missing, expected, "{source_end:?} {copy:?}");
        }
    }

    #[test]
    fn a_source_that_becomes_unreachable_gives_only_a_lower_bound_on_missing_records() {
        let mut account = StopAccount::new(None, Some(ends(6)));
        account.source_answered(ends(10));
        account.source_answered(ends(50));
        account.leave_behind(GiveUpReason::SourceGone);
        account.end_copy("m", &TopicPartition::new("t", 0), COPY, None);

        let result = account.result().unwrap();
        assert_eq!(result.ending, Ending::SourceUnresponsive);
        assert_eq!((result.decided_records, result.most_records), (6, None));
    }
}
