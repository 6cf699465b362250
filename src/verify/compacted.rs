//! Tracks whether compaction explains the records that only one of two logs has. A record may be
//! missing on one side if that side has a later record with the same key. A tombstone may be
//! missing too, and with it the older records of its key. The number of tracked keys is limited.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use truemirror_domain::side::{BySide, Side};
use truemirror_wire::records::Record;

/// The maximum number of keys that are remembered for both sides together: about 50 MB.
const KEYS: usize = 1_000_000;

/// Records that one side lacks and that no later record explains yet. Callers must report records
/// in the order of their offsets.
#[derive(Debug)]
pub struct Missing {
    /// For each side: the digests of the keys that it lacks, with the offset of the first record.
    keys: BySide<HashMap<u128, i64>>,
    limit: usize,
    overflowed: bool,
}

impl Default for Missing {
    fn default() -> Self {
        Self::with_limit(KEYS)
    }
}

impl Missing {
    fn with_limit(limit: usize) -> Self {
        Self {
            keys: BySide::default(),
            limit,
            overflowed: false,
        }
    }

    /// Notes that `side` does not have the record.
    pub fn lacks(&mut self, side: Side, record: &Record) {
        match record.value {
            // The cleaner removed an expired tombstone, and with it the older records of its key.
            None => self.has(side, record),
            Some(_) => self.lacks_unexpired(side, record),
        }
    }

    /// Like [`Self::lacks`], for a record that cannot have expired. Only a later record explains
    /// its absence.
    pub(crate) fn lacks_unexpired(&mut self, side: Side, record: &Record) {
        // A compacted topic accepts no records without a key. Such a record is older than the
        // policy, and the cleaner removes it.
        let Some(key) = &record.key else { return };
        let digest = digest(key);

        let is_known = self.keys[side].contains_key(&digest);
        let key_count = self
            .keys
            .source
            .len()
            .saturating_add(self.keys.destination.len());
        if !is_known && key_count >= self.limit {
            self.overflowed = true;
            return;
        }
        self.keys[side].entry(digest).or_insert(record.offset);
    }

    /// Notes that `side` has the record.
    pub fn has(&mut self, side: Side, record: &Record) {
        if !self.lacks_any(side) {
            return;
        }
        if let Some(key) = &record.key {
            self.keys[side].remove(&digest(key));
        }
    }

    /// True if `side` lacks a record although it has no later record with the same key.
    pub(crate) fn lacks_any(&self, side: Side) -> bool {
        !self.keys[side].is_empty()
    }

    /// The offset of the first such record. Visits all keys, so do not call it for each batch.
    pub fn first(&self, side: Side) -> Option<i64> {
        self.keys[side].values().min().copied()
    }

    /// True if there were too many keys to remember. Missing records may then go unnoticed.
    pub fn overflowed(&self) -> bool {
        self.overflowed
    }
}

/// Returns a 128-bit hash of a record key, made of two 64-bit hashes. Among a million keys, two
/// different ones have the same digest once in 10^26 runs.
fn digest(key: &[u8]) -> u128 {
    let half = |seed: u64| {
        let mut hasher = DefaultHasher::new();
        (seed, key).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    half(0) << 64 | half(1)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn record(offset: i64, key: Option<&'static str>, value: Option<&'static str>) -> Record {
        Record {
            offset,
            timestamp: 0,
            key: key.map(Bytes::from),
            value: value.map(Bytes::from),
            headers: Vec::new(),
        }
    }

    #[test]
    fn a_missing_record_is_explained_by_a_later_record_with_its_key_in_the_same_log() {
        let mut missing = Missing::default();
        missing.lacks(Side::Destination, &record(1, Some("a"), Some("1")));
        missing.lacks(Side::Source, &record(2, Some("b"), Some("1")));
        missing.lacks(Side::Destination, &record(3, Some("c"), None));
        missing.lacks(Side::Destination, &record(4, None, Some("1")));
        missing.has(Side::Source, &record(5, Some("a"), Some("2")));
        assert_eq!(missing.first(Side::Destination), Some(1), "the other side");
        missing.has(Side::Destination, &record(5, Some("a"), Some("2")));
        assert_eq!(missing.first(Side::Destination), None);
        missing.lacks(Side::Destination, &record(6, Some("a"), Some("3")));
        assert_eq!(
            missing.first(Side::Destination),
            Some(6),
            "after the later one"
        );
        assert_eq!(missing.first(Side::Source), Some(2));
        missing.has(Side::Source, &record(9, Some("b"), None));
        assert_eq!(
            missing.first(Side::Source),
            None,
            "a tombstone is a later record"
        );
    }

    #[test]
    fn an_expired_tombstone_explains_the_missing_older_records_of_its_key() {
        let mut missing = Missing::default();
        for side in [Side::Source, Side::Destination] {
            missing.lacks(side, &record(5, Some("a"), Some("1")));
            missing.lacks(side, &record(6, Some("b"), Some("1")));
            missing.lacks(side, &record(9, Some("a"), None));
            assert_eq!(missing.first(side), Some(6), "{side}");
            missing.lacks(side, &record(12, Some("a"), Some("2")));
            missing.lacks(side, &record(13, Some("b"), None));
            assert_eq!(missing.first(side), Some(12), "{side}: after the deletion");
        }
    }

    #[test]
    fn exceeding_the_limit_of_tracked_record_keys_is_reported_as_an_overflow() {
        let mut missing = Missing::with_limit(2);
        for (offset, key) in [(1, "a"), (2, "a"), (3, "b")] {
            missing.lacks(Side::Destination, &record(offset, Some(key), Some("1")));
        }
        assert!(!missing.overflowed());
        missing.lacks(Side::Source, &record(4, Some("c"), Some("1")));
        assert!(missing.overflowed());
        assert_eq!(missing.first(Side::Source), None);
    }
}
