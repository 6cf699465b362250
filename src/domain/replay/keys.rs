//! In a compacted partition, replayed records must not overwrite newer values. This file tracks the
//! keys that clients have written since the failover, and the keys that a client and the replay
//! wrote concurrently, so that the old value won.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

/// The size of a [`RescuedKeys`] filter. With a million keys, its false positive rate is 1.5%.
const FILTER_BYTES: usize = 8 << 20;

/// The keys of the rescued records, as a Bloom filter with one hash function. It saves a replay
/// from remembering every key in the active cluster's log.
#[derive(Debug)]
pub struct RescuedKeys {
    bits: Vec<u8>,
}

impl Default for RescuedKeys {
    fn default() -> Self {
        Self {
            bits: vec![0; FILTER_BYTES],
        }
    }
}

impl RescuedKeys {
    pub fn add(&mut self, key: &[u8]) {
        let bit = Bit::of(key);
        if let Some(byte) = self.bits.get_mut(bit.byte) {
            *byte |= bit.mask;
        }
    }

    fn may_have(&self, key: &[u8]) -> bool {
        let bit = Bit::of(key);
        let byte = self.bits.get(bit.byte);
        byte.is_none_or(|byte| byte & bit.mask != 0)
    }
}

struct Bit {
    byte: usize,
    mask: u8,
}

impl Bit {
    fn of(key: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let [position, low, middle, high, ..] = hasher.finish().to_le_bytes();
        let byte = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        Self {
            byte: byte % FILTER_BYTES,
            mask: 1 << (position % 8),
        }
    }
}

/// The last record that a client has written for a key.
#[derive(Clone, Copy, Debug)]
struct NewerRecord {
    offset: i64,
    /// A replayed record follows it in the log.
    is_overwritten: bool,
    /// A rescued record was skipped in its favor.
    has_blocked_replay: bool,
}

/// The keys that clients have written to one partition since the failover. Pass it the records of
/// the active cluster's log in order.
#[derive(Debug)]
pub struct NewerKeys<'r> {
    rescued: &'r RescuedKeys,
    records: BTreeMap<Box<[u8]>, NewerRecord>,
}

impl<'r> NewerKeys<'r> {
    pub const fn new(rescued: &'r RescuedKeys) -> Self {
        Self {
            rescued,
            records: BTreeMap::new(),
        }
    }

    /// Called for a value or tombstone that a client has written at `offset` of the active
    /// cluster's log.
    pub fn written_by_client(&mut self, key: &[u8], offset: i64) {
        if !self.rescued.may_have(key) {
            return;
        }

        let previous = self.records.get(key);
        let record = NewerRecord {
            offset,
            is_overwritten: false,
            has_blocked_replay: previous.is_some_and(|previous| previous.has_blocked_replay),
        };
        self.records.insert(key.into(), record);
    }

    /// Called for a record in the active cluster's log that a replay has sent.
    pub fn written_by_replay(&mut self, key: &[u8]) {
        if let Some(record) = self.records.get_mut(key) {
            record.is_overwritten = true;
        }
    }

    /// Called if the client's record at `offset` is among the rescued records too. It is then older
    /// than the failover, and no longer counts as newer.
    pub fn was_rescued(&mut self, key: &[u8], offset: i64) {
        let last = self.records.get(key);
        if last.is_some_and(|last| last.offset == offset) {
            self.records.remove(key);
        }
    }

    /// True if a rescued record with this key must be skipped.
    pub fn keeps_newer_record(&mut self, key: &[u8]) -> bool {
        let Some(record) = self.records.get_mut(key) else {
            return false;
        };
        record.has_blocked_replay = true;
        true
    }

    /// Returns the number of keys for which a rescued record was skipped, and whose newer value
    /// still stands.
    pub fn kept(&self) -> usize {
        let is_kept = |record: &&NewerRecord| record.has_blocked_replay && !record.is_overwritten;
        self.records.values().filter(is_kept).count()
    }

    /// The keys whose last record is a replayed one although a client has written them since the
    /// failover, each with the offset of the client's record.
    pub fn raced(&self) -> impl Iterator<Item = (&[u8], i64)> {
        let records = self.records.iter();
        records
            .filter(|(_, record)| record.is_overwritten)
            .map(|(key, record)| (&**key, record.offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rescued(keys: &[&[u8]]) -> RescuedKeys {
        let mut rescued = RescuedKeys::default();
        for key in keys {
            rescued.add(key);
        }
        rescued
    }

    #[test]
    fn a_record_lost_in_a_failover_is_not_resent_if_a_client_has_since_written_its_key() {
        let rescued = rescued(&[b"newer", b"replayed", b"common", b"both", b"untouched"]);
        let mut keys = NewerKeys::new(&rescued);
        keys.written_by_client(b"common", 10);
        keys.written_by_client(b"both", 11);
        keys.written_by_client(b"newer", 12);
        keys.written_by_client(b"both", 13);
        keys.written_by_client(b"not rescued", 14);
        keys.written_by_replay(b"replayed");
        keys.was_rescued(b"common", 10);
        keys.was_rescued(b"both", 11);

        for (key, keeps_newer_record) in [
            ("newer", true),
            ("newer", true),
            ("both", true),
            ("replayed", false),
            ("common", false),
            ("untouched", false),
        ] {
            assert_eq!(
                keys.keeps_newer_record(key.as_bytes()),
                keeps_newer_record,
                "{key}"
            );
        }
        assert_eq!(keys.kept(), 2);
        assert_eq!(keys.records.len(), 2);
        assert_eq!(keys.raced().count(), 0);
    }

    #[test]
    fn a_key_is_reported_if_a_resent_old_record_lands_after_its_last_client_record() {
        let rescued = rescued(&[b"raced", b"written again", b"later"]);
        let mut keys = NewerKeys::new(&rescued);
        keys.written_by_client(b"raced", 20);
        keys.written_by_client(b"written again", 21);
        for key in ["raced", "written again", "later"] {
            keys.written_by_replay(key.as_bytes());
        }
        keys.written_by_client(b"written again", 25);
        keys.written_by_client(b"later", 26);

        assert_eq!(Vec::from_iter(keys.raced()), [(&b"raced"[..], 20)]);
    }
}
