//! The records that a stop leaves at the source, and the WARN that counts them. Must not decide to
//! leave them.

use tracing::warn;
use truemirror_domain::partition::Shortfall;
use truemirror_domain::types::TopicPartition;

/// The value of a count in the log that truemirror does not know.
pub(crate) const UNKNOWN: &str = "unknown";

/// The destination's log at a stop.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoppedCopy {
    pub(super) end: i64,
    /// The first offset that differs from the source.
    pub(super) differs_from: Option<i64>,
    /// The source had an election which no fetch has checked.
    pub(super) has_new_epoch: bool,
}

/// The records that a stop leaves at the source.
#[derive(Debug)]
pub(super) struct LeftBehind {
    cause: Shortfall,
    /// The source's high watermark, if the source has named it during the stop.
    source_end: Option<i64>,
    /// The end of the last copied leader epoch at the source, if the source has named it during the
    /// stop.
    epoch_end: Option<i64>,
    /// The end of the copy in the last WARN.
    warned_end: Option<i64>,
}

impl LeftBehind {
    pub(super) fn new(cause: Shortfall) -> Self {
        Self {
            cause,
            source_end: None,
            epoch_end: None,
            warned_end: None,
        }
    }

    pub(super) fn set_source_end(&mut self, high_watermark: i64) {
        self.source_end = Some(high_watermark);
    }

    pub(super) fn set_epoch_end(&mut self, end: i64) {
        self.epoch_end = Some(end);
    }

    /// True if an election at the source has kept all offsets below `end`.
    fn has_survived(&self, end: i64) -> bool {
        self.epoch_end.is_some_and(|epoch_end| epoch_end >= end)
    }

    /// Warns if the source has or may have records that the copy lacks. Call it before each fence:
    /// the next owner cannot tell a fence from a copied offset. It warns again if an election has
    /// shortened the copy since.
    pub(super) fn warn(
        &mut self,
        mirror: &str,
        name: &TopicPartition,
        copy: StoppedCopy,
        last_source_end: Option<i64>,
    ) {
        let StoppedCopy {
            end,
            differs_from,
            has_new_epoch,
        } = copy;
        let end = differs_from.map_or(end, |offset| offset.min(end));
        if self.warned_end.is_some_and(|warned| warned <= end) {
            return;
        }
        self.warned_end = Some(end);

        let may_differ = differs_from.is_some() || (has_new_epoch && !self.has_survived(end));
        let Some(missing) = missing_offsets(self.source_end, end, may_differ) else {
            return;
        };

        let (message, reason) = match &self.cause {
            Shortfall::SourceGone => (
                "stopping while the source does not answer; the copy may lack the last records",
                None,
            ),
            Shortfall::NeverMirroring => (
                "stopping before the partition was MIRRORING; the copy may lack records of the \
                 source",
                None,
            ),
            Shortfall::Undecided => (
                "stopping without the records from the last stable offset on; truemirror could \
                 not read them at the source",
                None,
            ),
            Shortfall::Other(reason) => ("stopping without the last records", Some(reason)),
        };
        warn!(
            %mirror,
            topic = %name.topic,
            partition = name.partition,
            mirrored_end_offset = end,
            missing_offsets = %missing,
            source_high_watermark = self.source_end.or(last_source_end),
            reason,
            "{message}"
        );
    }
}

/// The count for the WARN; `None` if the copy lacks nothing. A destination that is ahead is not
/// compared, so it can differ earlier.
fn missing_offsets(source_end: Option<i64>, end: i64, differs: bool) -> Option<String> {
    match source_end {
        Some(source_end) if source_end > end => Some(source_end.saturating_sub(end).to_string()),
        Some(source_end) if (source_end == end && !differs) || source_end == 0 => None,
        _ => Some(UNKNOWN.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_is_harmless_if_the_copied_epoch_reaches_the_end_of_the_copy() {
        let mut left = LeftBehind::new(Shortfall::SourceGone);
        assert!(!left.has_survived(4));
        left.set_epoch_end(4);
        assert!(left.has_survived(4));
        assert!(!left.has_survived(5));
    }

    #[test]
    fn equal_ends_prove_nothing_if_the_logs_differ() {
        for (source_end, end, differs, wanted) in [
            (Some(9), 4, false, Some("5")),
            (Some(4), 4, false, None),
            (Some(4), 4, true, Some(UNKNOWN)),
            (Some(3), 4, false, Some(UNKNOWN)),
            (Some(0), 4, false, None),
            (Some(0), 0, true, None),
            (None, 4, false, Some(UNKNOWN)),
        ] {
            assert_eq!(missing_offsets(source_end, end, differs).as_deref(), wanted);
        }
    }
}
