//! Tracks how much of the end of a destination log is known to be correct. After two leader
//! elections in quick succession, the last append may have been
//! [misplaced](truemirror_domain::append::unconfirmed). Those offsets are unconfirmed until they
//! are compared with the source.

use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tail {
    /// The offsets below this one are replicated and known to be correct: they were either compared
    /// with the source, or appended at the right offset.
    confirmed_end: i64,
    /// The log end offset at which the end of the log was last checked for a misplaced append.
    /// Cleared when a comparison finds both logs equal.
    judged_end: Option<i64>,
    unconfirmed: Option<UnconfirmedOffsets>,
    /// The partition has already become FAILED because of a misplaced append. If it is running
    /// again, an operator has restarted it with `truemirror recover`.
    is_reported: bool,
}

impl Tail {
    /// Returns the state after a comparison has found both logs equal below `end`.
    pub(super) fn equal_below(end: i64) -> Self {
        Self {
            confirmed_end: end,
            ..Self::default()
        }
    }

    pub(super) fn confirm(&mut self, end: i64) {
        self.confirmed_end = self.confirmed_end.max(end);
    }

    pub(super) fn confirmed_end(&self) -> i64 {
        self.confirmed_end
    }

    /// True if a log that ends at `end` is confirmed or already checked, so its end need not be
    /// read again.
    pub(crate) fn is_known(&self, end: i64) -> bool {
        end <= self.confirmed_end || self.judged_end == Some(end)
    }

    pub(super) fn is_judged(&self) -> bool {
        self.judged_end.is_some()
    }

    /// Stores the result of checking a log that ends at `end`. Offsets that an earlier check left
    /// unconfirmed stay so as long as they are in the log, even if the mirror has since appended
    /// the epoch barrier of a stop.
    pub(crate) fn judge(&mut self, end: i64, found: Option<UnconfirmedOffsets>) {
        let earlier = self.unconfirmed.filter(|offsets| offsets.end_offset <= end);
        self.unconfirmed = earlier.or(found);
        self.judged_end = Some(end);
    }

    pub(crate) fn unconfirmed(&self) -> Option<UnconfirmedOffsets> {
        self.unconfirmed
    }

    /// `end`, capped at the first unconfirmed offset.
    pub(super) fn limit(&self, end: i64) -> i64 {
        self.unconfirmed
            .map_or(end, |offsets| end.min(offsets.first_offset))
    }

    pub(super) fn set_reported(&mut self) {
        self.is_reported = true;
    }

    pub(crate) fn is_reported(&self) -> bool {
        self.is_reported
    }
}
