//! Recognises records that the source and the destination both have, but at different offsets. A
//! mirrored record is shifted up if another producer's record got in before it, and down if a
//! leader election misplaced it. The source has these records, so they need not be saved before a
//! repair truncates the destination. Sending them to the source later would create duplicates.

use std::collections::VecDeque;

use truemirror_kafka::record_format::same_content;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::VisibleReader;
use truemirror_wire::records::Record;

use super::ReadError;

/// Reads the source's records from the offset at which a shift begins. The shifted copies are in
/// the same order, so each one is compared only with the next source record.
pub(super) struct Originals {
    reader: VisibleReader,
    /// The records that have been fetched but not yet matched with a copy.
    buffered: VecDeque<Record>,
}

impl Originals {
    pub(super) fn new(source: &Log, range: std::ops::Range<i64>) -> Self {
        Self {
            reader: source.read(range, ReadCommitted).sparing(),
            buffered: VecDeque::new(),
        }
    }

    /// If `copy` is the next source record at another offset, consumes that record and returns
    /// true.
    pub(super) async fn take(&mut self, copy: &Record) -> Result<bool, ReadError> {
        while self.buffered.is_empty()
            && let Some(batch) = self.reader.next().await?
        {
            self.buffered = batch.records.into();
        }

        let is_original = |original: &mut Record| same_content(original, copy);
        Ok(self.buffered.pop_front_if(is_original).is_some())
    }
}
