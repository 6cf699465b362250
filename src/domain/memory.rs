//! Formulas for memory sizing: how large a container must be, how a mirror divides its share of
//! `limits.memory`, and the overhead of queued batches. `mirror/memory.rs` tracks the actual usage.

/// The fixed memory of the program, its threads and its connections.
const PROCESS_BYTES: usize = 64 << 20;

/// The memory for the state, the metadata, the metrics and the status of one partition, with its
/// share of a topic and of a command's report.
const PARTITION_BYTES: usize = 28 << 10;

/// The memory for the offsets of one group on both clusters.
const GROUP_BYTES: usize = 5 << 10;

/// A response can exceed its size limit by one batch, and several responses can be in flight.
const OVERSIZED_BATCHES: usize = 4;

/// The sizes of the mirrors that the memory of a process depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Workload {
    pub partitions: usize,
    pub groups: usize,
    /// The largest `max.message.bytes` of the source topics.
    pub batch_bytes: usize,
}

/// The memory that the container of a process needs, given `limits.memory` and the workload of all
/// mirrors. The limit counts twice: the allocator keeps freed responses for a moment, and a batch
/// that is re-encoded is decompressed outside the limit.
pub fn container_bytes(limit_bytes: usize, workload: Workload) -> usize {
    PROCESS_BYTES
        .saturating_add(limit_bytes.saturating_mul(2))
        .saturating_add(workload.partitions.saturating_mul(PARTITION_BYTES))
        .saturating_add(workload.groups.saturating_mul(GROUP_BYTES))
        .saturating_add(workload.batch_bytes.saturating_mul(OVERSIZED_BATCHES))
}

/// Lagging partitions get this many sixteenths of a mirror's memory.
pub const BACKLOG_SIXTEENTHS: usize = 13;

/// The memory needed per partition that receives records in a takeover, during which truemirror
/// acts as its leader.
const SERVED_PARTITION_BYTES: usize = 2 << 20;

/// The part of a mirror's memory for a takeover.
pub fn takeover_bytes(mirror_bytes: usize) -> usize {
    mirror_bytes / 4
}

/// The number of partitions that get records in a takeover with this memory.
pub fn served_partitions(takeover_bytes: usize) -> usize {
    (takeover_bytes / SERVED_PARTITION_BYTES).max(1)
}

/// The memory that the bookkeeping entries of queued batches take, in proportion to the bytes of
/// the batches themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overhead {
    percent: usize,
}

impl Overhead {
    pub fn of(entry_bytes: usize, record_bytes: usize) -> Self {
        let percent = entry_bytes.saturating_mul(100).checked_div(record_bytes);
        Self {
            percent: percent.unwrap_or(0),
        }
    }

    /// The memory of batches of this size, with their entries.
    pub fn memory_for(self, record_bytes: usize) -> usize {
        record_bytes.saturating_add(record_bytes.saturating_mul(self.percent) / 100)
    }

    /// The size of the batches that fit into this memory, with their entries.
    pub fn records_in(self, memory_bytes: usize) -> usize {
        memory_bytes.saturating_mul(100) / self.percent.saturating_add(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_states_the_container_memory_formula() {
        let added = |partitions, groups, batch_bytes| {
            let workload = Workload {
                partitions,
                groups,
                batch_bytes,
            };
            container_bytes(0, workload) - PROCESS_BYTES
        };
        let rule = format!(
            "{} MiB + {} × `limits.memory` + {} KiB for each partition + {} KiB for each group + \
             {} × the largest `max.message.bytes`",
            container_bytes(0, Workload::default()) >> 20,
            container_bytes(1, Workload::default()) - PROCESS_BYTES,
            added(1, 0, 0) >> 10,
            added(0, 1, 0) >> 10,
            added(0, 0, 1),
        );
        assert!(
            std::fs::read_to_string("../../docs/guide/install.md")
                .unwrap()
                .contains(&rule),
            "{rule}"
        );
    }

    #[test]
    fn the_default_memory_limit_of_the_chart_holds_5000_topics() {
        let workload = Workload {
            partitions: 15_000,
            groups: 12_500,
            batch_bytes: 1 << 20,
        };
        assert!(container_bytes(48 << 20, workload) <= 768 << 20);

        let values = std::fs::read_to_string("../../deploy/helm/truemirror/values.yaml").unwrap();
        assert!(values.contains("  limits:\n    memory: 768Mi\n"));
    }

    #[test]
    fn smaller_batches_have_more_overhead_so_fewer_record_bytes_fit_into_memory() {
        for (entry, batch, records) in [
            (0, 0, 1_000_000),
            (150, 100_000, 1_000_000),
            (150, 3_000, 952_380),
            (150, 75, 333_333),
        ] {
            let overhead = Overhead::of(entry, batch);
            assert_eq!(overhead.records_in(1_000_000), records, "{batch}");
            let memory = overhead.memory_for(records);
            assert!((999_990..=1_000_000).contains(&memory), "{batch}");
        }
    }
}
