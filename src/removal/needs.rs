//! Works out what it takes to mirror a topic again after a repair has deleted or truncated it on
//! the destination: the offsets to copy, the permissions, and how many fillers the lead-in needs.
//! It sends no requests.

use std::collections::BTreeMap;

use truemirror_kafka::admin::permissions::{
    ALTER_CONFIGS, DELETE, DESCRIBE_CONFIGS, Operation, READ, WRITE,
};
use truemirror_verify::{Ends, Surplus};

use super::blocker::RepairBlocker;

/// The records that a repair removes from the destination.
#[derive(Clone, Copy, Debug)]
pub enum Extent<'a> {
    /// The whole topic.
    Topic,
    /// The tail of the log in each of these partitions.
    Ends(&'a [(i32, Surplus)]),
}

/// A log of the source that is copied after the removal.
#[derive(Debug)]
pub(super) struct LogToCopy {
    pub(super) partition: i32,
    /// The first offset that the destination needs.
    pub(super) from: i64,
    pub(super) source: Ends,
}

impl LogToCopy {
    /// True if the source has already deleted the first offsets that the destination needs, so that
    /// they have to be covered by fillers.
    pub(super) fn begins_before_source(&self) -> bool {
        self.from < self.source.log_start
    }
}

/// Returns the source logs that must be mirrored again after `extent` is removed. Partitions that
/// lose no record are left out.
pub(super) fn logs_to_copy(
    extent: Extent<'_>,
    source_ends: &BTreeMap<i32, Ends>,
) -> Vec<LogToCopy> {
    let logs = source_ends.iter().filter_map(|(partition, source)| {
        let from = match extent {
            Extent::Topic => source.log_start,
            Extent::Ends(cuts) => {
                let (_, cut) = cuts.iter().find(|(index, _)| index == partition)?;
                cut.from
            }
        };
        Some(LogToCopy {
            partition: *partition,
            from,
            source: *source,
        })
    });
    logs.collect()
}

/// Returns the ACL operations on the destination topic that are needed to remove `extent` and to
/// mirror the topic again.
pub(super) fn destination_operations(
    extent: Extent<'_>,
    to_copy: &[LogToCopy],
    has_write_fence: bool,
) -> Vec<Operation> {
    let mut operations = Vec::new();

    // While the standby has a write fence, Write always appears to be denied, so it is not checked.
    // The mirror takes over the fence before it removes anything.
    if !has_write_fence {
        operations.push(WRITE);
    }
    operations.extend([READ, DESCRIBE_CONFIGS, ALTER_CONFIGS]);

    // The fillers before the source's log start offset are removed with DeleteRecords, which needs
    // Delete just as deleting the topic does.
    if matches!(extent, Extent::Topic) || to_copy.iter().any(LogToCopy::begins_before_source) {
        operations.push(DELETE);
    }
    operations
}

/// A new topic starts at offset 0, so all offsets before the source's log start offset need
/// fillers. Returns a blocker if there are more than `limit`.
pub(super) fn long_lead_in_blocker(to_copy: &[LogToCopy], limit: i64) -> Option<RepairBlocker> {
    let log = to_copy.iter().find(|log| log.source.log_start > limit)?;
    Some(RepairBlocker::Fatal(format!(
        "source partition {} starts at offset {}, but mirror.fill.prefix_limit allows {limit} \
         fillers before it; nothing was deleted; raise this limit, or set mirror.fill.method = \
         \"takeover\"",
        log.partition, log.source.log_start
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Partition 0 is empty, and partition 1 has the offsets from 50 to 90.
    fn source_ends() -> BTreeMap<i32, Ends> {
        let ends = Ends {
            log_start: 50,
            high_watermark: 90,
            last_stable: 90,
        };
        [(0, Ends::default()), (1, ends)].into()
    }

    fn cut(partition: i32, from: i64) -> [(i32, Surplus); 1] {
        let surplus = Surplus {
            from,
            end: 100,
            records: 1,
            own_from: from,
            is_cleaned: false,
        };
        [(partition, surplus)]
    }

    #[test]
    fn recreating_copies_all_partitions_and_truncating_only_the_truncated_ones() {
        let starts = |extent| -> Vec<_> {
            let logs = logs_to_copy(extent, &source_ends());
            logs.iter().map(|log| (log.partition, log.from)).collect()
        };
        let cuts = cut(1, 70);

        assert_eq!(starts(Extent::Topic), [(0, 0), (1, 50)]);
        assert_eq!(starts(Extent::Ends(&cuts)), [(1, 70)]);
        assert_eq!(starts(Extent::Ends(&[])), []);
    }

    #[test]
    fn the_delete_permission_is_needed_to_recreate_or_to_truncate_below_the_source_log_start() {
        let cases = [
            (None, true),
            (Some(cut(1, 49)), true),
            (Some(cut(1, 50)), false),
            (Some(cut(1, 90)), false),
            (Some(cut(0, 0)), false),
        ];
        for (cuts, needs_delete) in cases {
            let extent = cuts
                .as_ref()
                .map_or(Extent::Topic, |cuts| Extent::Ends(cuts));
            let to_copy = logs_to_copy(extent, &source_ends());

            for has_write_fence in [false, true] {
                let operations = destination_operations(extent, &to_copy, has_write_fence);
                assert_eq!(operations.contains(&DELETE), needs_delete, "{extent:?}");
                assert_eq!(operations.contains(&WRITE), !has_write_fence);
                assert!(operations.contains(&READ) && operations.contains(&ALTER_CONFIGS));
            }
        }
    }

    #[test]
    fn deletion_is_blocked_if_the_source_log_start_exceeds_the_prefix_limit() {
        let to_copy = logs_to_copy(Extent::Topic, &source_ends());
        assert_eq!(long_lead_in_blocker(&to_copy, 50), None);

        let Some(RepairBlocker::Fatal(message)) = long_lead_in_blocker(&to_copy, 49) else {
            panic!("the lead-in is longer than the limit");
        };
        assert!(message.starts_with("source partition 1 starts at offset 50"));
    }
}
