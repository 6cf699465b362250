//! The memory that is needed beside the bytes of records. Must not count what is in use: `mirror/memory.rs` does.

/// The memory of queue entries, in proportion to the bytes of their batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Overhead {
    percent: usize,
}

impl Overhead {
    pub(crate) fn of(entry_bytes: usize, record_bytes: usize) -> Self {
        let percent = entry_bytes.saturating_mul(100).checked_div(record_bytes);
        Self {
            percent: percent.unwrap_or(0),
        }
    }

    /// The memory of batches of this size, with their entries.
    pub(crate) fn memory_for(self, record_bytes: usize) -> usize {
        record_bytes.saturating_add(record_bytes.saturating_mul(self.percent) / 100)
    }

    /// The size of the batches that fit into this memory, with their entries.
    pub(crate) fn records_in(self, memory_bytes: usize) -> usize {
        memory_bytes.saturating_mul(100) / self.percent.saturating_add(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smaller_batches_leave_less_memory_for_records() {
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
