//! Caches the finished ranges of a cluster's share groups between reads. `domain::groups::shares`
//! computes the ranges that a group has processed beyond its start offset, and decides whether a
//! cached one is still valid.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::groups::shares::FinishedRange;
use truemirror_domain::types::TopicPartition;

/// The ranges of a group that has not been read for this long are dropped, because the group may
/// have been deleted.
const KEPT_FOR: Duration = Duration::from_secs(24 * 3_600);

/// The cached ranges, by group. Losing a range is safe: the group's start offset is then synced
/// instead, so after moving to the other cluster the group reprocesses records but skips none.
#[derive(Default)]
pub(crate) struct FinishedRanges(BTreeMap<Arc<str>, GroupRanges>);

struct GroupRanges {
    read_at: Instant,
    ranges: BTreeMap<TopicPartition, FinishedRange>,
}

impl FinishedRanges {
    pub(crate) fn of(&self, group: &str, partition: &TopicPartition) -> Option<FinishedRange> {
        self.0.get(group)?.ranges.get(partition).copied()
    }

    pub(crate) fn replace(
        &mut self,
        group: &Arc<str>,
        ranges: BTreeMap<TopicPartition, FinishedRange>,
    ) {
        let read_at = Instant::now();
        self.0
            .insert(Arc::clone(group), GroupRanges { read_at, ranges });
    }

    pub(crate) fn drop_old(&mut self) {
        self.0.retain(|_, group| group.read_at.elapsed() < KEPT_FOR);
    }
}
