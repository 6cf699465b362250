//! Decides whether the commit that a group has in a copy is carried to the original of that copy.
//! Must not read or change a commit.
//!
//! A group of the same name can run at the cluster of the original. A carried commit could move it
//! forward, so the record of carried commits is always exact. It never has the wildcard of
//! [`own_commits`](super::own_commits), and a busy group costs a record in each round.

use std::ops::RangeInclusive;

use super::own_commits::TopicOffsets;
use crate::state_topic::group_records::OwnCommits;

/// Why the commits in a copy say nothing safe about its original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// The original has records in front of the copy, which no reader of the copy has seen.
    LateStart,
    /// The copy has a record that the original lacks.
    Differs,
}

/// The logs of one partition, each from its start to its high watermark.
#[derive(Clone, Debug)]
pub struct CopyAndOriginal {
    pub copy: RangeInclusive<i64>,
    pub original: RangeInclusive<i64>,
    /// The offset at which a late start has begun the copy; else 0.
    pub first_copied: i64,
}

impl CopyAndOriginal {
    /// The hindrance that the offsets alone show. The original must be read after the copy.
    pub fn hindrance(&self) -> Option<Hindrance> {
        if *self.original.start() < self.first_copied {
            Some(Hindrance::LateStart)
        } else if self.copy.end() > self.original.end() {
            Some(Hindrance::Differs)
        } else {
            None
        }
    }

    /// The offset in the original for a commit in the copy. No group has read behind the end of the
    /// copy, and an offset in front of the original would cause a reset.
    pub fn carried_offset(&self, committed: i64) -> i64 {
        committed.min(*self.copy.end()).max(*self.original.start())
    }
}

/// The names that the original of `copy` can have, the longest first. No record has the prefix of a
/// mirror, but each prefix ends with a separator.
pub fn original_names(copy: &str) -> impl Iterator<Item = &str> {
    let separators = copy.match_indices(['.', '_', '-']);
    separators
        .filter_map(|(position, _)| copy.get(position.saturating_add(1)..))
        .filter(|name| !name.is_empty())
}

/// True if a client has committed in any partition of the original. The group then runs there by
/// itself, and also decides where it begins in the other partitions.
pub fn runs_by_itself(record: &OwnCommits, at_original: &TopicOffsets) -> bool {
    let mut commits = at_original.iter();
    commits.any(|(partition, offset)| !record.has(*partition, *offset))
}

/// The record that must precede `commits`: these, and the earlier carried commits that the original
/// still has.
pub fn next_record(
    record: &OwnCommits,
    at_original: &TopicOffsets,
    commits: &TopicOffsets,
) -> OwnCommits {
    let mut next = record.clone();
    next.offsets
        .retain(|(partition, offset)| at_original.get(partition) == Some(offset));
    next.offsets.extend(commits.clone());
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_carried_within_both_logs_and_past_no_unread_record() {
        use Hindrance::{Differs, LateStart};
        for (copy, original, first_copied, committed, wanted) in [
            (0..=100, 0..=110, 0, 70, Ok(70)),
            (0..=100, 0..=110, 0, 105, Ok(100)),
            (0..=100, 80..=110, 0, 70, Ok(80)),
            (0..=101, 0..=100, 0, 70, Err(Differs)),
            (50..=100, 49..=100, 50, 70, Err(LateStart)),
            (50..=100, 50..=100, 50, 70, Ok(70)),
        ] {
            let logs = CopyAndOriginal {
                copy,
                original,
                first_copied,
            };
            let found = logs
                .hindrance()
                .map_or_else(|| Ok(logs.carried_offset(committed)), Err);
            assert_eq!(found, wanted, "{logs:?}");
        }
    }

    #[test]
    fn an_original_has_a_name_behind_a_separator() {
        let names: Vec<_> = original_names("eu-1.new_orders.").collect();
        assert_eq!(names, ["1.new_orders.", "new_orders.", "orders."]);
        assert_eq!(original_names("orders").count(), 0);
    }

    #[test]
    fn the_record_has_exactly_the_commits_that_were_carried() {
        let at = |offset| TopicOffsets::from([(0, offset)]);
        let none = TopicOffsets::new();
        let mut record = OwnCommits::default();
        assert!(!runs_by_itself(&record, &none));
        assert!(runs_by_itself(&record, &at(5)));

        // However busy the group is, the commit of a client is recognised.
        record = next_record(&record, &none, &at(10));
        for offset in 11..30 {
            record = next_record(&record, &at(offset - 1), &at(offset));
            assert_eq!(record.offsets, [(0, offset - 1), (0, offset)].into());
        }
        assert!(!runs_by_itself(&record, &at(28)) && !runs_by_itself(&record, &at(29)));
        assert!(runs_by_itself(&record, &at(30)));
        assert!(runs_by_itself(&record, &[(0, 29), (1, 3)].into()));

        assert_eq!(next_record(&record, &at(30), &none), OwnCommits::default());
    }
}
