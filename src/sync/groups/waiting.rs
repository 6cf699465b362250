//! The queues of source consumer offsets that cannot be synced yet. An offset waits until the
//! destination has reached its marks. Otherwise a failover could keep an application's progress but
//! lose its output. The offset is then *cleared*, and may be committed. `domain::groups::marks`
//! decides when the marks are reached. This file sends no requests.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::consumer_groups::offsets::Committed;

use super::offsets::commit_of;

/// The maximum number of waiting offsets for a group and partition. When the queue is full, a new
/// offset replaces the newest one.
const MAX_WAITING_OFFSETS: usize = 64;

/// True if the source's offset covers work that the destination's offset does not. Parallel
/// consumers list completed records in the metadata, so new metadata counts too. A lower offset
/// only repeats records.
pub(super) fn is_ahead(source: &Committed, destination: Option<&Committed>) -> bool {
    destination
        .is_none_or(|destination| source.offset >= destination.offset && source != destination)
}

/// A committed offset as one run of the offset sync read it.
#[derive(Debug)]
pub(super) struct ObservedOffset {
    pub(super) commit: Committed,
    pub(super) read_at: Instant,
    /// A time at which the group had not committed this offset yet. `None` if this process had not
    /// read the group before.
    pub(super) made_after: Option<Instant>,
}

/// The offsets of one group in one partition that are ahead of the destination.
#[derive(Debug, Default)]
pub(super) struct OffsetQueue {
    /// The newest offset that may be committed.
    cleared: Option<Committed>,
    /// The offsets that are not cleared yet, oldest first.
    waiting: VecDeque<ObservedOffset>,
    /// When the sync last found the group's source offset ahead of the destination's.
    seen_at: Option<Instant>,
}

impl OffsetQueue {
    /// Called when the sync has found the group at `offset` on the source. Higher offsets are
    /// dropped, because the group was rewound and must read those records again.
    pub(super) fn see(&mut self, offset: i64, now: Instant) {
        self.seen_at = Some(now);
        self.cleared.take_if(|cleared| cleared.offset > offset);
        self.waiting.retain(|read| read.commit.offset <= offset);
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Adds an offset. Returns false if the sync has already read it before.
    pub(super) fn push(&mut self, mut read: ObservedOffset) -> bool {
        let newest = self.waiting.back().map(|newest| &newest.commit);
        if newest.or(self.cleared.as_ref()) == Some(&read.commit) {
            return false;
        }

        if self.waiting.len() >= MAX_WAITING_OFFSETS
            && let Some(replaced) = self.waiting.pop_back()
        {
            read.made_after = replaced.made_after;
        }
        self.waiting.push_back(read);
        true
    }
}

/// The queue of each group and partition.
#[derive(Debug, Default)]
pub(super) struct WaitingOffsets(BTreeMap<Arc<str>, BTreeMap<TopicPartition, OffsetQueue>>);

impl WaitingOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn queue(&mut self, group: &Arc<str>, name: &TopicPartition) -> &mut OffsetQueue {
        let queues = self.0.entry(Arc::clone(group)).or_default();
        queues.entry(name.clone()).or_default()
    }

    /// The oldest waiting offset of each group and partition that has any.
    pub(super) fn oldest(
        &self,
    ) -> impl Iterator<Item = (&Arc<str>, &TopicPartition, &ObservedOffset)> {
        self.0.iter().flat_map(|(group, queues)| {
            let queues = queues.iter();
            queues.filter_map(move |(name, queue)| Some((group, name, queue.waiting.front()?)))
        })
    }

    /// Clears the offsets that were read before `waiting_from`, or all of them if it is `None`.
    pub(super) fn clear(&mut self, waiting_from: Option<Instant>) {
        let is_cleared =
            |read: &ObservedOffset| waiting_from.is_none_or(|from| read.read_at < from);
        for queue in self.0.values_mut().flat_map(BTreeMap::values_mut) {
            while queue.waiting.front().is_some_and(is_cleared) {
                queue.cleared = queue.waiting.pop_front().map(|read| read.commit);
            }
        }
    }

    /// Returns the newest offset that the group may have on the destination, where it currently has
    /// `current`.
    ///
    /// A consumer without a committed offset applies `auto.offset.reset`, and may skip to the end.
    /// So such a group gets offset 0, which the caller raises to the log start offset.
    pub(super) fn allowed(
        &self,
        group: &str,
        name: &TopicPartition,
        current: Option<&Committed>,
    ) -> Committed {
        let queue = self.0.get(group).and_then(|queues| queues.get(name));
        let cleared = queue.and_then(|queue| queue.cleared.as_ref());
        let newest = cleared.filter(|cleared| is_ahead(cleared, current));

        newest.or(current).cloned().unwrap_or_else(|| commit_of(0))
    }

    /// Drops the offsets of groups that the sync has not found ahead of the destination after
    /// `since`, except in the partitions that `kept` accepts.
    pub(super) fn forget_unseen(&mut self, since: Instant, kept: impl Fn(&TopicPartition) -> bool) {
        self.0.retain(|_, queues| {
            queues.retain(|name, queue| queue.seen_at >= Some(since) || kept(name));
            !queues.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn commit(offset: i64, metadata: &str) -> Committed {
        Committed {
            offset,
            metadata: metadata.into(),
        }
    }

    #[test]
    fn a_source_offset_is_ahead_if_it_is_higher_or_has_new_metadata() {
        for (source, destination, waits) in [
            (commit(5, ""), None, true),
            (commit(5, ""), Some(commit(4, "")), true),
            (commit(5, "b"), Some(commit(5, "a")), true),
            (commit(5, "a"), Some(commit(5, "a")), false),
            (commit(4, "b"), Some(commit(5, "a")), false),
        ] {
            assert_eq!(is_ahead(&source, destination.as_ref()), waits, "{source:?}");
        }
    }

    #[test]
    fn a_group_gets_the_newest_offset_whose_wait_is_over_unless_it_was_rewound() {
        let (group, name) = (Arc::from("billing"), TopicPartition::new("orders", 0));
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);

        let mut consumer_offsets = WaitingOffsets::default();
        for (second, offset, is_new) in
            [(1, 10, true), (2, 20, true), (3, 20, false), (4, 30, true)]
        {
            let read = ObservedOffset {
                commit: commit(offset, ""),
                read_at: at(second),
                made_after: None,
            };
            assert_eq!(consumer_offsets.queue(&group, &name).push(read), is_new);
        }

        let allowed = |consumer_offsets: &WaitingOffsets, current: Option<i64>| {
            let current = current.map(|offset| commit(offset, ""));
            consumer_offsets
                .allowed(&group, &name, current.as_ref())
                .offset
        };
        consumer_offsets.clear(Some(at(1)));
        assert_eq!(allowed(&consumer_offsets, None), 0);
        assert_eq!(allowed(&consumer_offsets, Some(5)), 5);

        consumer_offsets.clear(Some(at(4)));
        assert_eq!(allowed(&consumer_offsets, Some(5)), 20);
        assert_eq!(allowed(&consumer_offsets, Some(25)), 25);

        consumer_offsets.queue(&group, &name).see(15, at(5));
        consumer_offsets.clear(None);
        assert_eq!(allowed(&consumer_offsets, Some(5)), 5);
    }
}
