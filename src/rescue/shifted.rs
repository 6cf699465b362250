//! Finds the copies that landed behind the records of another writer. The source has them at lower
//! offsets, so they need no rescue.

use std::collections::VecDeque;

use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::VisibleReader;
use truemirror_wire::records::Record;

use super::ReadError;

/// The records of the source from the first foreign record on. Shifted copies have their order.
pub(super) struct Originals {
    reader: VisibleReader,
    next: VecDeque<Record>,
}

impl Originals {
    pub(super) fn new(source: &Log, range: std::ops::Range<i64>) -> Self {
        Self {
            reader: source.read(range, true).sparing(),
            next: VecDeque::new(),
        }
    }

    /// Takes the next original and returns true, if `copy` is that record at another offset.
    pub(super) async fn take(&mut self, copy: &Record) -> Result<bool, ReadError> {
        while self.next.is_empty()
            && let Some(batch) = self.reader.next().await?
        {
            self.next = batch.records.into();
        }

        let is_original = |next: &mut Record| {
            (&next.key, &next.value, &next.headers, next.timestamp)
                == (&copy.key, &copy.value, &copy.headers, copy.timestamp)
        };
        Ok(self.next.pop_front_if(is_original).is_some())
    }
}
