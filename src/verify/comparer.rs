//! Compares the source's and the destination's records of a partition, one offset at a time. In a
//! compacted topic, a record that only one log has is tolerated if the other log has a later record
//! with the same key.

use truemirror_domain::records::compaction::ALL_OFFSETS;
use truemirror_domain::side::Side;
use truemirror_kafka::record_format::differing_parts;
use truemirror_kafka::records::reader::{ReadError, VisibleReader};
use truemirror_wire::records::Record;

use crate::compacted::Missing;

/// How two logs differ at one offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// Both logs have a record, and the text names the parts in which they differ.
    Parts(String),
    /// Only this side has a record.
    Only(Side),
}

/// Compares records in the order of their offsets. In a compacted topic a record on one side only
/// is no difference yet: a later record of its key may explain it.
#[derive(Debug)]
pub struct Comparer {
    missing: Option<Missing>,
    /// The topic was never compacted from this offset on, so no record may be missing there.
    compacted_below: i64,
}

impl Comparer {
    /// For a topic that is `compacted`, or not.
    pub fn new(compacted: bool) -> Self {
        Self::compacted_below(if compacted { ALL_OFFSETS } else { 0 })
    }

    /// For a topic that was compacted below this offset.
    pub(crate) fn compacted_below(offset: i64) -> Self {
        Self {
            missing: (offset > 0).then(Missing::default),
            compacted_below: offset,
        }
    }

    /// Compares what both logs have at the next offset.
    pub fn compare(
        &mut self,
        source: Option<&Record>,
        destination: Option<&Record>,
    ) -> Option<Mismatch> {
        let (has, record) = match (source, destination) {
            (Some(source), Some(destination)) => {
                let parts = differing_parts(source, destination);
                if let (None, Some(missing)) = (&parts, &mut self.missing) {
                    missing.has(Side::Source, source);
                    missing.has(Side::Destination, destination);
                }
                return parts.map(Mismatch::Parts);
            }
            (Some(record), None) => (Side::Source, record),
            (None, Some(record)) => (Side::Destination, record),
            (None, None) => return None,
        };

        if record.offset >= self.compacted_below {
            return Some(Mismatch::Only(has));
        }
        let Some(missing) = &mut self.missing else {
            return Some(Mismatch::Only(has));
        };
        missing.has(has, record);
        missing.lacks(has.other(), record);
        None
    }

    /// Requires `side` to have a later record with the key of a `record` that it lacks. `compare`
    /// takes a missing tombstone for an expired one, so call this after [`Self::compare`] if it
    /// cannot have expired there.
    pub(crate) fn demand(&mut self, side: Side, record: &Record) {
        if let Some(missing) = &mut self.missing {
            missing.lacks_unexpired(side, record);
        }
    }

    /// Reads later records of `side` until each record that it lacks is explained by a later one
    /// with the same key, or the `reader` ends.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn look_ahead(
        &mut self,
        side: Side,
        reader: &mut VisibleReader,
    ) -> Result<(), ReadError> {
        while let Some(missing) = &mut self.missing
            && missing.lacks_any(side)
            && let Some(batch) = reader.next().await?
        {
            for record in &batch.records {
                missing.has(side, record);
            }
        }
        Ok(())
    }

    /// True if `side` lacks a record that no later one explains.
    pub fn lacks(&self, side: Side) -> bool {
        let missing = self.missing.as_ref();
        missing.is_some_and(|missing| missing.lacks_any(side))
    }

    /// The first offset at which a side lacks a record that no later one explains, and this side.
    pub fn lacking(&self) -> Option<(i64, Side)> {
        let missing = self.missing.as_ref()?;
        let sides = [Side::Destination, Side::Source].into_iter();
        let lacking = sides.filter_map(|side| Some((missing.first(side)?, side)));
        lacking.min_by_key(|(offset, _)| *offset)
    }

    /// True if there were too many keys to remember. Missing records may then go unnoticed.
    pub fn overflowed(&self) -> bool {
        self.missing.as_ref().is_some_and(Missing::overflowed)
    }
}
