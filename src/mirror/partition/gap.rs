//! The per-partition state for filling a gap. The fast method writes empty records and then deletes
//! them, so it is used only while no consumer group reads the topic. If mirroring stops midway,
//! those records must be deleted first. `gaps` sends the requests.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::fill::{FillStage, Kind, progress};
use truemirror_domain::partition::{Stop, Trim};
use truemirror_domain::reasons::{Code, Reason};

use super::Partition;

/// How long a lookup of the destination's consumer groups stays valid.
const READERS_LAST: Duration = Duration::from_secs(10);

const REFUSED: &str = "the destination denies DeleteRecords";

/// Whether a group is consuming the topic on the destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Nobody,
    Group(String),
    /// The groups cannot be read, for this reason. A group may then be reading.
    Unknown(String),
}

/// When mirroring is stopped in the middle of a gap, only truemirror's own batches may be deleted.
/// This is the progress of the search for where they end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OwnEnd {
    #[default]
    Unread,
    Reading,
    /// In a log that ended at `log_end`, all batches below `offset` are ours.
    Found {
        log_end: i64,
        offset: i64,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Gap {
    /// The result of the last lookup of consumer groups, and its time.
    reader: Option<Box<(Reader, Instant)>>,
    pub(crate) own_end: OwnEnd,
}

impl Gap {
    /// The result of the last lookup of consumer groups, however old.
    pub(crate) fn reader(&self) -> Option<&Reader> {
        self.reader.as_deref().map(|(reader, _)| reader)
    }

    pub(crate) fn set_reader(&mut self, reader: Option<Reader>, now: Instant) {
        self.reader = reader.map(|reader| Box::new((reader, now)));
    }

    /// True if the last lookup of consumer groups is too old.
    pub(crate) fn is_outdated(&self, now: Instant) -> bool {
        let known = self.reader.as_deref();
        known.is_some_and(|(_, at)| now.saturating_duration_since(*at) >= READERS_LAST)
    }
}

impl Partition {
    /// True if the next offsets to append are a gap.
    pub(crate) fn is_at_gap(&self) -> bool {
        self.fill_range().is_some_and(|next| next.kind == Kind::Gap)
    }

    /// Returns the log end offset if the partition is ready to become STOPPED, except that the
    /// empty records of a gap must be deleted first.
    pub(crate) fn stopped_in_gap(&self) -> Option<i64> {
        match self.state().stop()? {
            Stop::End { end } if self.fill_stage() == FillStage::Gap => Some(*end),
            _ => None,
        }
    }

    /// Returns the offset up to which such a partition must delete records on the destination.
    /// `None` if that is not known yet, or if they are already deleted.
    pub(crate) fn start_after_gap(&self) -> Option<i64> {
        let OwnEnd::Found { log_end, offset } = self.gap.own_end else {
            return None;
        };
        let is_due = self.stopped_in_gap() == Some(log_end)
            && self.logs.destination_start.unwrap_or(0) < offset;
        is_due.then_some(offset)
    }

    /// Explains to the operator why a gap is being filled slowly, or why it keeps the partition
    /// from becoming STOPPED.
    pub(crate) fn gap_reason(&self, now: Instant) -> Option<Reason> {
        let is_refused = matches!(self.state().trim(), Trim::Refused { .. });
        if self.stopped_in_gap().is_some() {
            if !is_refused {
                return Some(Reason::without_code("removes the empty records of a gap"));
            }
            return Some(
                Reason::new(
                    Code::GapNotRemoved,
                    format!("cannot remove the empty records of a gap, because {REFUSED}"),
                )
                .with_remedy("grant Delete on the topic"),
            );
        }

        let reader = self.gap.reader()?;
        if !self.is_at_gap() {
            return None;
        }
        let (cause, remedy) = match reader {
            Reader::Group(group) => (
                format!("group {group} is consuming the topic on the destination"),
                "stop its consumers",
            ),
            Reader::Unknown(error) => (
                format!("a group may be consuming the topic on the destination ({error})"),
                "let truemirror describe all groups and stop the consumers",
            ),
            Reader::Nobody if is_refused => (REFUSED.to_owned(), "grant Delete on the topic"),
            Reader::Nobody => {
                let waits = "waiting for the destination to delete the records before a gap";
                return (self.state().trim() == Trim::InFlight)
                    .then(|| Reason::without_code(waits));
            }
        };

        let hole = self.queue.next_hole()?;
        let (first, since) = hole.begun.unwrap_or((hole.first_offset, now));
        let filling = progress(
            "filling offsets without records",
            first,
            self.machine.acknowledged_end(),
            hole.end_offset,
            now.saturating_duration_since(since),
        );
        Some(
            Reason::new(
                Code::SlowGap,
                format!(
                    "{filling}; this gap takes control records, which are slow, because {cause}"
                ),
            )
            .with_remedy(format!(
                "to fill it faster, {remedy}, or set mirror.fill.method = \"takeover\""
            )),
        )
    }
}
