//! Groups records into size-limited batches, both for writing them to a rescue topic and for
//! sending them from there to the active cluster. A rescue topic is where records are saved before
//! truemirror removes them from a diverged standby.

use bytes::Bytes;
use truemirror_wire::records::Record;

/// The maximum size of one batch. A larger record gets a batch of its own.
const BATCH_BYTES: usize = 512 * 1024;

/// An upper bound on the bytes that a record needs besides its key, value and own headers: lengths,
/// deltas and the three headers that truemirror adds.
const RECORD_OVERHEAD: usize = 160;

/// An upper bound on the bytes for the two lengths of a header.
const HEADER_OVERHEAD: usize = 10;

#[derive(Default)]
pub(super) struct Batcher {
    records: Vec<Record>,
    bytes: usize,
}

impl Batcher {
    /// Adds a record. If it does not fit into the current batch, returns that batch and starts a
    /// new one.
    pub(super) fn push(&mut self, record: Record) -> Option<Vec<Record>> {
        let size = largest_size(&record);
        let full_batch = if self.bytes.saturating_add(size) > BATCH_BYTES {
            std::mem::take(self).finish()
        } else {
            None
        };

        self.bytes = self.bytes.saturating_add(size);
        self.records.push(record);
        full_batch
    }

    /// The last batch, unless it is empty.
    pub(super) fn finish(self) -> Option<Vec<Record>> {
        (!self.records.is_empty()).then_some(self.records)
    }
}

/// An upper bound on the record's size in the rescue topic.
pub(super) fn largest_size(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let own_parts = [RECORD_OVERHEAD, length(&record.key), length(&record.value)];
    let header_parts = record
        .headers
        .iter()
        .flat_map(|header| [HEADER_OVERHEAD, header.key.len(), length(&header.value)]);

    own_parts
        .into_iter()
        .chain(header_parts)
        .fold(0, usize::saturating_add)
}
