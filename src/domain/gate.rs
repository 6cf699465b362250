//! The single safety check, or *gate*, that every action that can destroy records must pass:
//! repairing a diverged topic, deleting old records, lowering `retention.bytes`, or deleting a
//! topic. The caller describes the action as a `Destruction`, and needs a `Clearance` to carry it
//! out.
//!
//! ```text
//! repair, trim, retention.bytes, --> gate --> clearance, rescue first, or keep
//! expiry, printed deletion
//! ```
//!
//! The gate does not rely on which cluster is active. It asks only which records an action would
//! remove that the other cluster does not have. It then allows the action, requires those records
//! to be saved in a rescue topic first, or blocks it. An unknown count is treated as nonzero.
//!
//! Three kinds of records may be removed without a rescue: those below a log start offset that the
//! active cluster advanced while it was active, those of a deleted topic once `keep_deleted` has
//! passed, and those that `rescue = false` gives up.
//!
//! # Where the facts come from
//!
//! - A repair that needs approval counts the records that its permit does not cover
//!   (`sync/topics/safeguards/permit.rs`). The permit of a failover is written when the old cluster
//!   returns (`sync/topics/stop/role_changes.rs`), within what the failover saw of that cluster
//!   (`state_topic::failover_point`). The permit of an operator's command is written after its
//!   preview (`server/permits.rs`).
//! - While a repair waits, `sync/topics/repair/early_rescue.rs` saves its records. A note tells
//!   `replay` whether they have left their topic.
//! - A trim removes only offsets that the mirror has compared or written. The comparison fails on a
//!   client's record below the source's log start offset (`verify/uncompared.rs`).
//! - A cluster that becomes active records its log start offsets, and the other cluster keeps any
//!   older records (`mirror/partition/history.rs`).

use std::ops::Range;

/// Proof that an action has passed the gate. Only this file can create it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clearance(());

/// An action that can destroy records, with the facts about those records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destruction {
    /// A repair deletes or truncates a topic that has diverged from its source.
    Repair {
        /// The records that only this cluster has, and whose removal nobody has approved.
        unpermitted_records: u64,
        /// `mirror.policy.rescue`: the records are saved to a rescue topic before they are removed.
        rescues: bool,
    },
    /// The log start offset of a mirrored partition is advanced to that of its source.
    LogStart {
        source_start: i64,
        /// See [`kept_below`].
        kept_below: i64,
    },
    /// DeleteRecords removes the records of a mirrored partition below `new_start`.
    Trim {
        new_start: i64,
        /// The mirror has written all offsets below this one, or has compared them with the source.
        /// Like a repair, that comparison looks for records that only this cluster has, and it
        /// fails if it finds one. So no such record lies below this offset.
        checked_end: i64,
    },
    /// A topic gets a `retention.bytes`, or an operator is told to set it.
    SizeLimit {
        limit: i64,
        /// The lowest limit under which the topic keeps the records that the source topic would
        /// keep.
        needed: i64,
    },
    /// A topic was deleted on the active cluster, and truemirror now deletes its last copy of the
    /// records.
    Expiry {
        /// An upper bound of the records that the active cluster never had; `None` if it is unknown.
        own_records: Option<u64>,
        expires_ms: i64,
        now_ms: i64,
    },
    /// An operator has confirmed the deletion of a rescue topic, at a time when it had
    /// `confirmed_records`.
    Discard {
        records: i64,
        confirmed_records: i64,
    },
    /// An operator is told to delete a topic.
    AdvisedDeletion {
        /// An upper bound of the records that only this topic has; `None` if it is unknown.
        own_records: Option<u64>,
    },
}

/// The decision of the gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    Open(Clearance),
    /// The records must be in a rescue topic first.
    AfterRescue(RescueDue),
    /// The records stay.
    Closed,
}

/// An action that may proceed once its records have been rescued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RescueDue(());

impl RescueDue {
    /// Grants the clearance. To be called once all in-sync replicas of the rescue topic have the
    /// records.
    pub const fn rescued(self) -> Clearance {
        Clearance(())
    }
}

impl Destruction {
    /// Decides whether the action may run.
    pub const fn passage(self) -> Passage {
        let is_harmless = match self {
            // An approval allows the removal from the topic. The records are still saved.
            Self::Repair {
                unpermitted_records: 0,
                rescues: true,
            } => {
                return Passage::AfterRescue(RescueDue(()));
            }
            // Approved records go unsaved only with `rescue = false`. A rescue does not replace
            // the approval.
            Self::Repair {
                unpermitted_records,
                ..
            } => unpermitted_records == 0,
            // Only a log start that the source has advanced while it was active shows that its
            // applications or its retention meant to delete the records.
            Self::LogStart {
                source_start,
                kept_below,
            } => source_start > kept_below,
            // No record that only this cluster has lies below `checked_end`.
            Self::Trim {
                new_start,
                checked_end,
            } => new_start <= checked_end,
            // The brokers then delete no record that the source topic would keep.
            Self::SizeLimit { limit, needed } => limit >= needed,
            // The active cluster had all of these records, and deleted them with their topic.
            // Operators have had the time of `keep_deleted` to undo that.
            Self::Expiry {
                own_records,
                expires_ms,
                now_ms,
            } => matches!(own_records, Some(0)) && now_ms >= expires_ms,
            // Nobody has decided about records that were saved since.
            Self::Discard {
                records,
                confirmed_records,
            } => records == confirmed_records,
            // An operator will follow the advice, and nothing rescues the records first.
            Self::AdvisedDeletion { own_records } => matches!(own_records, Some(0)),
        };

        if is_harmless {
            Passage::Open(Clearance(()))
        } else {
            Passage::Closed
        }
    }

    /// The clearance for an action that cannot rescue records first; `None` if they must be kept.
    pub const fn clearance(self) -> Option<Clearance> {
        match self.passage() {
            Passage::Open(clearance) => Some(clearance),
            Passage::AfterRescue(_) | Passage::Closed => None,
        }
    }
}

/// Returns the offset below which only the mirrored partition has records, or 0 if there are none.
/// `copy` is the offset range of that partition, and `active_from` is the log start offset that its
/// source had when it became the active cluster.
///
/// The source lost the earlier records while it was the standby, so neither its applications nor
/// its retention meant to delete them. So the copy keeps them until the active cluster advances its
/// log start offset, which would have deleted them too.
pub fn kept_below(active_from: i64, copy: Range<i64>) -> i64 {
    if copy.start < active_from && !copy.is_empty() {
        active_from
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diverged_topic_loses_only_approved_records_after_saving_them_to_a_rescue_topic() {
        let passage = |unpermitted_records, rescues| {
            Destruction::Repair {
                unpermitted_records,
                rescues,
            }
            .passage()
        };

        assert!(matches!(passage(0, true), Passage::AfterRescue(_)));
        assert!(matches!(passage(0, false), Passage::Open(_)));
        assert_eq!(passage(1, true), Passage::Closed);
        assert_eq!(passage(1, false), Passage::Closed);
    }

    #[test]
    fn the_log_start_offset_follows_only_advances_made_by_the_active_cluster() {
        let cases = [
            ("both started alike", 40, 40..120, 50, true),
            (
                "the source lost records as a standby",
                100,
                0..120,
                100,
                false,
            ),
            ("its retention has moved on since", 100, 0..120, 101, true),
            ("the copy ends below that start", 100, 0..50, 100, false),
            ("the copy is empty", 100, 0..0, 100, true),
        ];
        for (case, active_from, copy, source_start, follows) in cases {
            let trim = Destruction::LogStart {
                source_start,
                kept_below: kept_below(active_from, copy),
            };
            assert_eq!(trim.clearance().is_some(), follows, "{case}");
        }
    }

    #[test]
    fn deleting_old_records_never_covers_offsets_a_client_may_have_written() {
        for (new_start, is_cleared) in [(19, true), (20, true), (21, false)] {
            let trim = Destruction::Trim {
                new_start,
                checked_end: 20,
            };
            assert_eq!(trim.clearance().is_some(), is_cleared, "{new_start}");
        }
    }

    #[test]
    fn deleting_a_topic_is_not_advised_if_it_may_have_unique_records() {
        for (own_records, is_advised) in [(Some(0), true), (Some(27), false), (None, false)] {
            let advice = Destruction::AdvisedDeletion { own_records };
            assert_eq!(advice.clearance().is_some(), is_advised, "{own_records:?}");
        }
    }
}
