//! Keeps the ranges that the share groups of a cluster have finished, from one reading to the next.
//! Must not decide whether a range still holds: `domain::groups::shares` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::groups::shares::FinishedRange;
use truemirror_domain::types::TopicPartition;

/// The ranges of a group that is not read for this long are dropped, because it may be deleted.
const KEPT_FOR: Duration = Duration::from_secs(24 * 3_600);

/// Without its range, a group goes on at its start offset: it repeats records, and skips none.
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
