//! Goes through a log record by record. Must not hold more than one batch.

use truemirror_wire::records::Record;

use crate::records::reader::{ReadError, VisibleReader};

/// A place in a log.
#[derive(Debug)]
pub struct Cursor {
    reader: Option<VisibleReader>,
    records: std::vec::IntoIter<Record>,
    batch_end: Option<i64>,
}

impl Cursor {
    /// Without a reader there are no records.
    pub fn new(reader: Option<VisibleReader>) -> Self {
        Self {
            reader,
            records: Vec::new().into_iter(),
            batch_end: None,
        }
    }

    /// The offset of the next record; `None` at the end.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offset(&mut self) -> Result<Option<i64>, ReadError> {
        while self.records.as_slice().is_empty()
            && let Some(reader) = &mut self.reader
            && let Some(batch) = reader.next().await?
        {
            self.batch_end = Some(batch.end_offset);
            self.records = batch.records.into_iter();
        }
        Ok(self.records.as_slice().first().map(|record| record.offset))
    }

    /// The next record.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<Record>, ReadError> {
        self.offset().await?;
        Ok(self.records.next())
    }

    /// The record at `offset`, if there is one. Passes all records below it.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn at(&mut self, offset: i64) -> Result<Option<Record>, ReadError> {
        while self.offset().await?.is_some_and(|next| next <= offset) {
            if let Some(record) = self.records.next().filter(|one| one.offset == offset) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// The next offset after the batch that was read last.
    pub const fn batch_end(&self) -> Option<i64> {
        self.batch_end
    }
}
