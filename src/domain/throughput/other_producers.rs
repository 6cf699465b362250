//! Finds out whether other producers are writing to the destination. A mirror that catches up slows
//! down for a busy broker only if there are any. A *look* samples the high watermarks of the
//! non-mirrored partitions that one broker leads, and a change between two looks reveals a
//! producer. Times are passed in as durations since any fixed moment.
//!
//! Load on any broker can delay a producer that writes to another one. That broker may be a
//! follower that the producer has to wait for, and the producer's leader may have to replicate that
//! broker's appends.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::BrokerId;

/// The maximum number of partitions in a look. A longer ListOffsets request would itself delay the
/// broker's clients.
pub const SAMPLE: usize = 500;

/// The intervals of the looks at a broker: after the first look, while it has no producers, and
/// after a look has found some.
const SECOND_CHECK_AFTER: Duration = Duration::from_millis(20);
const CHECK_EVERY: Duration = Duration::from_millis(250);
const SHARED_CHECK_EVERY: Duration = Duration::from_secs(30);

/// The permission to describe all topics is checked rarely, because brokers log each denied check.
const PERMISSION_CHECK_EVERY: Duration = Duration::from_secs(600);

/// Whether there are other producers that a broker's load would affect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Producers {
    /// The looks prove that there are none.
    Absent,
    /// They write to another broker, or the looks cannot rule them out.
    #[default]
    Possible,
    /// They write to this broker.
    Present,
}

/// The results of the looks at the partitions that one broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Looks {
    /// The sum of their high watermarks at the last look.
    end: Option<i64>,
    found: Producers,
    /// When the next look is due.
    check_at: Duration,
}

impl Looks {
    /// True if a look is due. The look then counts as begun.
    pub fn begin(&mut self, now: Duration) -> bool {
        begin(&mut self.check_at, now)
    }

    /// Records the result of a look: the sum of the high watermarks, and whether it covers all
    /// partitions.
    pub fn ended(&mut self, end: i64, is_complete: bool, now: Duration) {
        let (producers, pause) = match self.end.replace(end) {
            None => (Producers::Possible, SECOND_CHECK_AFTER),
            Some(before) if before != end => (Producers::Present, SHARED_CHECK_EVERY),
            Some(_) if is_complete => (Producers::Absent, CHECK_EVERY),
            Some(_) => (Producers::Possible, CHECK_EVERY),
        };
        self.found = producers;
        self.check_at = now.saturating_add(pause);
    }

    pub fn found(&self) -> Producers {
        self.found
    }
}

fn begin(due_at: &mut Duration, now: Duration) -> bool {
    let is_due = now >= *due_at;
    if is_due {
        *due_at = Duration::MAX;
    }
    is_due
}

/// The findings of a mirror about other producers at the destination.
#[derive(Debug, Default)]
pub struct OtherProducers {
    looks: BTreeMap<BrokerId, Looks>,
    /// Whether truemirror's principal may describe all topics; `None` before the first response.
    /// Without that permission, producers may be writing to topics that it cannot see.
    sees_all_topics: Option<bool>,
    permission_check_at: Duration,
}

impl OtherProducers {
    pub fn looks(&mut self, leader: BrokerId) -> &mut Looks {
        self.looks.entry(leader).or_default()
    }

    /// True if a check of the permission to describe all topics is due. The check then counts as
    /// begun.
    pub fn begin_permission_check(&mut self, now: Duration) -> bool {
        begin(&mut self.permission_check_at, now)
    }

    /// Records the result of that check, or `None` without a response. True if the permission has
    /// just been found to be missing.
    pub fn permission_checked(&mut self, sees_all_topics: Option<bool>, now: Duration) -> bool {
        let Some(sees_all_topics) = sees_all_topics else {
            self.permission_check_at = now.saturating_add(CHECK_EVERY);
            return false;
        };

        self.permission_check_at = now.saturating_add(PERMISSION_CHECK_EVERY);
        let before = self.sees_all_topics.replace(sees_all_topics);
        !sees_all_topics && before != Some(false)
    }

    /// Returns whether there are other producers that the load of `broker` would affect. `leaders`
    /// are the brokers that lead partitions that are not mirrored.
    pub fn at(&self, broker: BrokerId, leaders: impl IntoIterator<Item = BrokerId>) -> Producers {
        let mut producers = match self.sees_all_topics {
            Some(true) => Producers::Absent,
            Some(false) | None => Producers::Possible,
        };

        for leader in leaders {
            match self.looks.get(&leader).map(Looks::found) {
                Some(Producers::Absent) => {}
                Some(Producers::Present) if leader == broker => return Producers::Present,
                _ => producers = Producers::Possible,
            }
        }
        producers
    }
}

#[cfg(test)]
mod tests {
    use super::Producers::{Absent, Possible, Present};
    use super::*;

    const NOW: Duration = Duration::ZERO;

    fn after(ends: &[i64], is_complete: bool) -> Looks {
        let mut looks = Looks::default();
        for end in ends {
            looks.ended(*end, is_complete, NOW);
        }
        looks
    }

    #[test]
    fn only_unchanged_end_offsets_of_all_partitions_rule_out_other_producers() {
        for (ends, is_complete, found) in [
            ([].as_slice(), true, Possible),
            (&[7], true, Possible),
            (&[7, 7], true, Absent),
            (&[7, 7], false, Possible),
            (&[7, 9], true, Present),
            (&[7, 9], false, Present),
            (&[7, 9, 9], true, Absent),
            (&[7, 7, 9], true, Present),
        ] {
            assert_eq!(after(ends, is_complete).found(), found, "{ends:?}");
        }
    }

    #[test]
    fn checks_for_other_producers_run_one_at_a_time_and_are_rare_once_one_is_found() {
        for (ends, every) in [
            ([7].as_slice(), SECOND_CHECK_AFTER),
            (&[7, 7], CHECK_EVERY),
            (&[7, 9], SHARED_CHECK_EVERY),
        ] {
            let mut looks = after(ends, true);
            assert!(!looks.begin(every - Duration::from_millis(1)));
            assert!(looks.begin(every));
            assert!(!looks.begin(every * 9));
        }
    }

    #[test]
    fn other_producers_are_ruled_out_only_if_all_topics_are_visible_and_idle() {
        let still = after(&[7, 7], true);
        let growing = after(&[7, 9], true);
        // The looks at the brokers 1 and 2.
        for (sees_all_topics, looks, producers) in [
            (Some(true), vec![], Absent),
            (Some(true), vec![still, still], Absent),
            (Some(true), vec![still, Looks::default()], Possible),
            (Some(true), vec![still, growing], Possible),
            (Some(true), vec![growing, still], Present),
            (Some(false), vec![], Possible),
            (Some(false), vec![still, still], Possible),
            (Some(false), vec![growing, growing], Present),
            (None, vec![still], Possible),
        ] {
            let mut others = OtherProducers::default();
            others.permission_checked(sees_all_topics, NOW);
            let leaders: Vec<_> = (1..).take(looks.len()).map(BrokerId).collect();
            for (leader, looks) in leaders.iter().zip(&looks) {
                *others.looks(*leader) = *looks;
            }
            assert_eq!(others.at(BrokerId(1), leaders), producers, "{looks:?}");
        }
    }

    #[test]
    fn a_missing_describe_permission_is_reported_once_and_rechecked_rarely() {
        let mut others = OtherProducers::default();
        let mut now = NOW;
        for (result, is_news, pause) in [
            (None, false, CHECK_EVERY),
            (Some(false), true, PERMISSION_CHECK_EVERY),
            (Some(false), false, PERMISSION_CHECK_EVERY),
            (Some(true), false, PERMISSION_CHECK_EVERY),
            (Some(false), true, PERMISSION_CHECK_EVERY),
        ] {
            assert!(others.begin_permission_check(now));
            assert!(!others.begin_permission_check(now));
            assert_eq!(others.permission_checked(result, now), is_news);
            now += pause;
            assert!(!others.begin_permission_check(now - Duration::from_millis(1)));
        }
    }
}
