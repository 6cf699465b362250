//! Guards against an automatic repair that would destroy data. Without an operator, truemirror may
//! repair only a stale standby, and only once: not a topic that clients still write to, or that is
//! the original.

use crate::side::BySide;

/// The facts about a destination topic that differs from its source.
#[derive(Clone, Copy, Debug, Default)]
pub struct DivergenceFacts {
    /// The first different offset of a partition.
    pub offset: i64,
    /// A client has written the record at this offset.
    pub is_of_client: bool,
    /// The partition's end offset when mirroring began; `None` if the logs differed from the start.
    pub adopted_end: Option<i64>,
    /// The partition's end offset after an earlier repair, since mirroring in this direction began.
    pub repaired_end: Option<i64>,
    /// The number of offsets that were never copied when this topic was first mirrored in the
    /// opposite direction, to what is now the source.
    pub never_copied: i64,
}

/// Returns the message for a repair that nobody has approved, and that would remove this many
/// `records` from the standby. It names the possible causes, because only an operator can tell
/// which cluster is right.
pub fn no_permit(records: u64, clusters: BySide<&str>, recover: &str) -> String {
    let BySide {
        source,
        destination,
    } = clusters;
    let plural = if records == 1 { "" } else { "s" };
    format!(
        "{destination} has {records} record{plural} that {source} does not have, and no failover \
         or operator has approved their removal. A producer may have written to {destination} by \
         mistake or after a switch, or {source} may have lost the end of its log. To review the \
         records and approve the repair, run {recover}"
    )
}

/// Why a topic is not repaired until an operator decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairGuard {
    /// Clients are writing to the destination topic.
    Written,
    /// A client has written to it again since its last repair.
    WrittenAgain,
    /// No switch or failover has made the destination the standby for this topic.
    NoCommand,
    /// The destination topic is the original. The source began as a copy of it, and never received
    /// this many of its offsets.
    Original(i64),
}

impl DivergenceFacts {
    /// Why these records must be kept; `None` if these facts allow a repair. The caller finds the
    /// other guards, `Written` and `NoCommand`, and the repair must still pass the gate.
    pub fn repair_guard(self) -> Option<RepairGuard> {
        // The source began as an incomplete copy of this topic, so a repair would remove the only
        // instance of the records that it never received.
        let is_first_comparison = self.adopted_end.or(self.repaired_end).is_none();
        if self.never_copied > 0 && is_first_comparison {
            return Some(RepairGuard::Original(self.never_copied));
        }

        // The last repair removed the stale records. A client's record after that point shows that
        // clients still use this topic.
        let is_after_repair = self.repaired_end.is_some_and(|end| self.offset >= end);
        (self.is_of_client && is_after_repair).then_some(RepairGuard::WrittenAgain)
    }
}

impl RepairGuard {
    /// The cause, and the command that lets the repair continue.
    pub fn words(self, recover: &str) -> String {
        let cause = match self {
            Self::Written => "clients are writing to the destination topic",
            Self::WrittenAgain => {
                "a client has written to the destination topic again since its last repair"
            }
            Self::NoCommand => {
                return format!(
                    "no command has made the destination the standby of this topic, so the \
                        topic stays. If its clients use the destination, run truemirror failover \
                        for it; else move its producers to the source, then run {recover}"
                );
            }
            Self::Original(offsets) => {
                return format!(
                    "the destination topic is the original, and its copy was stopped with \
                     {offsets} offsets of the first copy missing. The topic stays; to give it up \
                     for the incomplete copy, run {recover}"
                );
            }
        };
        format!("{cause}. The topic stays; move its producers to the source, then run {recover}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stale_standby_is_repaired_automatically_and_only_once() {
        use RepairGuard::{Original, WrittenAgain};
        for (is_of_client, adopted_end, repaired_end, never_copied, wanted) in [
            (true, None, None, 0, None),
            (true, Some(0), None, 0, None),
            (true, None, None, 3, Some(Original(3))),
            (true, None, Some(5), 0, Some(WrittenAgain)),
            // Still allowed: a second truncation within one repair (below `repaired_end`), and a
            // source that loses its tail again (the record is not a client's).
            (true, None, Some(6), 3, None),
            (false, Some(0), Some(0), 0, None),
        ] {
            let found = DivergenceFacts {
                offset: 5,
                is_of_client,
                adopted_end,
                repaired_end,
                never_copied,
            };
            assert_eq!(found.repair_guard(), wanted, "{found:?}");
        }
    }
}
