//! Tracks the *busy* consumer groups: those that have committed recently on the source. Offset sync
//! reads all groups once per interval, and busy groups more often in between. This file says when
//! the extra rounds are due, and how old the offsets on the destination may be. It sends no
//! requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::scope::Scope;
use crate::jobs::commit_age::CommitAge;

/// A group is busy for this long after it commits a new offset. Kafka Streams commits every 30 s by
/// default.
const BUSY_FOR: Duration = Duration::from_secs(60);

const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);

/// A round commits offsets for each busy group, and reads the end offsets of all partitions. These
/// minimum times per item limit each cluster to 500 offset commits and 10,000 end offsets per
/// second.
const FOR_EACH_GROUP: Duration = Duration::from_millis(2);
const FOR_EACH_PARTITION: Duration = Duration::from_micros(100);

/// Returns the time from the start of one round to the start of the next extra round for busy
/// groups.
pub(super) fn busy_interval(groups: usize, partitions: usize) -> Duration {
    let times =
        |each: Duration, count: usize| each.saturating_mul(count.try_into().unwrap_or(u32::MAX));
    let load = times(FOR_EACH_GROUP, groups).max(times(FOR_EACH_PARTITION, partitions));
    load.max(SHORTEST_INTERVAL)
}

/// The source groups that have committed recently.
#[derive(Debug)]
pub(super) struct BusyGroups {
    /// `mirror.groups.interval`.
    interval: Duration,
    /// True if the configuration file sets the interval, which then applies to busy groups too.
    is_interval_fixed: bool,
    /// For each group, when a round last found a new committed offset.
    committed_at: BTreeMap<Arc<str>, Instant>,
    /// The beginning of the last round, with or without an error.
    round_at: Instant,
    /// The start of the last successful round that read all groups.
    all_asked_at: Option<Instant>,
    /// The same for a round that read at least the busy groups.
    busy_asked_at: Option<Instant>,
}

impl BusyGroups {
    pub(super) fn new(settings: &truemirror_config::Groups) -> Self {
        Self {
            interval: settings.interval,
            is_interval_fixed: settings.is_interval_fixed,
            committed_at: BTreeMap::new(),
            round_at: Instant::now(),
            all_asked_at: None,
            busy_asked_at: None,
        }
    }

    /// Returns the groups that an extra round must read. There are none with a fixed interval.
    pub(super) fn to_ask(&self) -> impl Iterator<Item = &Arc<str>> {
        let groups = (!self.is_interval_fixed).then(|| self.committed_at.keys());
        groups.into_iter().flatten()
    }

    pub(super) fn round_at(&self) -> Instant {
        self.round_at
    }

    /// Returns true if a round of this `scope` may pick up new offsets from the source. With a
    /// fixed interval, an extra round only commits offsets that were read earlier and had to wait
    /// for mirroring to catch up.
    pub(super) fn takes_new_offsets(&self, scope: &Scope) -> bool {
        !self.is_interval_fixed || !matches!(scope, Scope::Busy(_))
    }

    /// Returns when a successful round last read this group.
    pub(super) fn asked_at(&self, group: &str) -> Option<Instant> {
        if self.committed_at.contains_key(group) {
            self.busy_asked_at
        } else {
            self.all_asked_at
        }
    }

    pub(super) fn note_commit(&mut self, group: &Arc<str>, read_at: Instant) {
        self.committed_at.insert(Arc::clone(group), read_at);
    }

    pub(super) fn begin_round(&mut self) {
        self.round_at = Instant::now();
        self.committed_at.retain(|_, at| at.elapsed() < BUSY_FOR);
    }

    /// Called when a round has read its groups and committed their offsets without an error.
    pub(super) fn note_success(&mut self, scope: &Scope) {
        match scope {
            Scope::All => {
                self.all_asked_at = Some(self.round_at);
                self.busy_asked_at = Some(self.round_at);
            }
            Scope::Busy(_) if !self.is_interval_fixed => self.busy_asked_at = Some(self.round_at),
            // These rounds skip some topics or offsets, so they do not show that a group is in
            // sync.
            Scope::Busy(_) | Scope::Stopped(_) | Scope::Switching(_) => {}
        }
    }

    /// Returns the age of the committed offsets on the destination, if it is known. `waiting` has
    /// one item for each source offset that has been read but not synced yet: a time at which the
    /// group had not committed it.
    pub(super) fn age(&self, waiting: impl Iterator<Item = Option<Instant>>) -> Option<CommitAge> {
        let of_busy_groups = (!self.committed_at.is_empty()).then_some(self.busy_asked_at);

        // `None` is an unknown time, and sorts before all others.
        let behind_since = match waiting.chain(of_busy_groups).min() {
            Some(oldest) => Some(oldest?),
            None => None,
        };
        Some(CommitAge {
            behind_since,
            all_asked_at: self.all_asked_at?,
            interval: self.interval,
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;
    use truemirror_config::{Groups, NameFilter};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_sync_interval_of_busy_groups_grows_with_the_number_of_groups_and_partitions() {
        for (groups, partitions, seconds) in [
            (1, 1, 1),
            (500, 10_000, 1),
            (2_000, 10_000, 4),
            (1, 50_000, 5),
        ] {
            assert_eq!(busy_interval(groups, partitions), seconds * SECOND);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_age_of_synced_offsets_counts_from_the_oldest_commit_that_may_be_unsynced() {
        let mut busy = BusyGroups::new(&Groups {
            sync: true,
            filter: NameFilter::default(),
            interval: 10 * SECOND,
            is_interval_fixed: false,
            max_wait: None,
        });
        let age = |busy: &BusyGroups, waiting: &[Option<Instant>]| {
            Some(busy.age(waiting.iter().copied())?.now(true).as_secs())
        };
        let round = |busy: &mut BusyGroups, scope| {
            busy.begin_round();
            busy.note_success(&scope);
        };
        assert_eq!(age(&busy, &[]), None, "before the first round");

        let first_round_at = Instant::now();
        round(&mut busy, Scope::All);
        advance(9 * SECOND).await;
        assert_eq!(age(&busy, &[]), Some(0), "quiet groups");

        busy.note_commit(&"billing".into(), Instant::now());
        round(&mut busy, Scope::Busy([].into()));
        advance(SECOND).await;
        assert_eq!(age(&busy, &[]), Some(1), "a busy group");
        assert_eq!(age(&busy, &[Some(first_round_at)]), Some(10), "a wait");
        assert_eq!(age(&busy, &[None]), None, "a wait after a restart");

        advance(BUSY_FOR).await;
        round(&mut busy, Scope::All);
        assert_eq!(busy.to_ask().count(), 0);
        advance(30 * SECOND).await;
        assert_eq!(age(&busy, &[]), Some(30), "a silent source");
    }
}
