//! A failover approves the removal of the unmirrored records that the old cluster had at a certain
//! point. This file describes that point. It is stored apart from the [`FailoverNote`], because an
//! operator who acknowledges the missing records removes that note.

use super::failover::FailoverNote;
use super::log_offsets::LogOffsets;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverPoint {
    /// When the failover ended, by a broker's clock, in milliseconds since 1970.
    pub time_ms: Option<i64>,
    pub old_cluster: OldCluster,
}

/// What a failover has seen of the cluster that it moved the applications away from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum OldCluster {
    /// Version 0.6.0 and earlier store only the time.
    #[default]
    Unknown,
    Unreachable,
    /// The cluster responded, and the topic had these high watermarks. A partition is missing if
    /// its leader did not respond.
    Responded(LogOffsets),
}

impl OldCluster {
    /// Combines both notes of a failover. Either can be missing.
    pub fn of(point: Option<&FailoverPoint>, stop: Option<&FailoverNote>) -> Self {
        let stored = point.map(|point| point.old_cluster.clone());
        match (stored.unwrap_or_default(), stop) {
            (responded @ Self::Responded(_), _) => responded,
            (_, Some(stop)) if stop.has_found_source_up() => Self::Unknown,
            (_, Some(_)) => Self::Unreachable,
            (stored, None) => stored,
        }
    }

    /// Reduces the old cluster's current `log_ends` to those that the failover may approve. A
    /// partition that is left out has no approval.
    pub fn narrow(&self, log_ends: &mut LogOffsets) {
        match self {
            // Nobody could read the end offsets, so the timestamps of the records have to decide.
            Self::Unreachable => {}
            // An upgrade of the brokers may have given the topic its first id since.
            Self::Responded(seen) if seen.topic.may_be(log_ends.topic) => {
                let offsets = &mut log_ends.offsets;
                offsets.retain(|index, _| seen.offsets.contains_key(index));
                log_ends.lower_to(seen.offsets.clone());
            }
            Self::Responded(_) | Self::Unknown => log_ends.offsets.clear(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OldCluster::{Responded, Unknown, Unreachable};
    use super::*;
    use crate::types::TopicId;

    fn ends(topic: u8, offsets: &[(i32, i64)]) -> LogOffsets {
        LogOffsets::new(TopicId([topic; 16]), offsets.iter().copied().collect())
    }

    #[test]
    fn a_failover_approves_only_offsets_that_it_saw_unless_the_cluster_was_unreachable() {
        let current = [(0, 10), (1, 10)];
        for (stored, has_answered, approved) in [
            (Unreachable, None, &current[..]),
            (Unreachable, Some(true), &[]),
            (Responded(ends(1, &[(0, 7)])), None, &[(0, 7)]),
            (Responded(ends(1, &[(1, 12)])), Some(true), &[(1, 10)]),
            (Responded(ends(2, &[(0, 7)])), Some(true), &[]),
            // The topic had no id yet.
            (Responded(ends(0, &[(0, 7)])), Some(true), &[(0, 7)]),
            // Failovers of version 0.6.0.
            (Unknown, Some(false), &current),
            (Unknown, Some(true), &[]),
            (Unknown, None, &[]),
        ] {
            let point = FailoverPoint {
                time_ms: None,
                old_cluster: stored,
            };
            let stop = has_answered.map(|source_has_answered| FailoverNote {
                source_has_answered,
                ..FailoverNote::default()
            });

            let mut log_ends = ends(1, &current);
            OldCluster::of(Some(&point), stop.as_ref()).narrow(&mut log_ends);
            assert_eq!(log_ends, ends(1, approved), "{point:?} {has_answered:?}");
        }
    }
}
