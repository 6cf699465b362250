//! Recognises records that both logs have at different offsets. A copy lands too late behind the
//! record of another writer, and too early if an overlapped request is misplaced. The source has
//! these records, so they need no rescue, and a replay would duplicate them.

use std::collections::VecDeque;

use truemirror_kafka::record_format::same_content;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::VisibleReader;
use truemirror_wire::records::Record;

use super::ReadError;

/// The records of the source from the beginning of a shift on. Shifted copies have the same order.
pub(super) struct Originals {
    reader: VisibleReader,
    /// The records that are read and not taken yet.
    buffered: VecDeque<Record>,
}

impl Originals {
    pub(super) fn new(source: &Log, range: std::ops::Range<i64>) -> Self {
        Self {
            reader: source.read(range, ReadCommitted).sparing(),
            buffered: VecDeque::new(),
        }
    }

    /// Takes the next original and returns true, if `copy` is that record at another offset.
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
