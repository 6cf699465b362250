//! The progress counters and the result of a *replay*, which sends the records saved in one rescue
//! topic to the active cluster. The command prints them.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::Serialize;
use truemirror_domain::replay::warnings::ReplayWarning;

/// The result of a replay or of its preview. An error leaves it at the point of the error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReplaySummary {
    /// The records that earlier calls have sent or left out.
    pub done_before: i64,
    /// The records that this call has committed.
    pub sent: u64,
    /// Left out: the active log has them at their old offsets.
    pub already_there: u64,
    /// Left out: a rescue has saved them twice.
    pub rescued_twice: u64,
    /// Left out: their keys have newer records.
    pub superseded: u64,
    /// The first of these records.
    pub first_superseded: Vec<RescuePosition>,
    /// The number of their keys.
    pub kept_keys: usize,
    /// The records to send whose original offsets are before the active log's start offset.
    pub not_compared: u64,
    pub raced_keys: Vec<ConcurrentlyWrittenKey>,
    /// The risks of a compacted topic that the operator has accepted.
    #[serde(skip)]
    pub accepted_warnings: Vec<ReplayWarning>,
    /// The topic has `message.timestamp.type=LogAppendTime`.
    #[serde(skip)]
    pub gets_new_timestamps: bool,
    /// A key or value to send looks like the wire format of a schema registry.
    #[serde(skip)]
    pub may_have_schema_ids: bool,
    /// No transaction marker was found in the topic.
    #[serde(skip)]
    pub gets_first_markers: bool,
    /// The topic has records with the keys and values of the first rescued ones.
    #[serde(skip)]
    pub is_produced_again: bool,
    /// Why the cluster of the rescue topic has no proof of the complete replay.
    #[serde(skip)]
    pub missing_receipt: Option<String>,
}

impl ReplaySummary {
    /// The wire format starts with a zero byte and a schema id of four bytes.
    pub(super) fn note_payload(&mut self, payload: Option<&[u8]>) {
        self.may_have_schema_ids |= matches!(payload, Some([0, _, _, _, _, ..]));
    }

    pub(super) fn note_superseded(&mut self, position: RescuePosition) {
        const MOST_POSITIONS: usize = 20;

        self.superseded += 1;
        if self.first_superseded.len() < MOST_POSITIONS {
            self.first_superseded.push(position);
        }
    }
}

/// The position of a record in its rescue topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RescuePosition {
    pub partition: i32,
    pub offset: i64,
}

/// A key for which a replayed record landed after a newer record that a client wrote concurrently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConcurrentlyWrittenKey {
    pub key: String,
    pub partition: i32,
    /// The offset of the newer record.
    pub offset: i64,
}

/// Counts the reads of rescued records. A replay reads each record twice: first to survey its
/// partition, and then to send it.
#[derive(Debug, Default)]
pub struct Progress {
    records: AtomicU64,
    surveyed: AtomicU64,
    handled: AtomicU64,
}

impl Progress {
    pub fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    pub fn surveyed(&self) -> u64 {
        self.surveyed.load(Ordering::Relaxed)
    }

    pub fn handled(&self) -> u64 {
        self.handled.load(Ordering::Relaxed)
    }

    pub(super) fn expect(&self, records: i64) {
        let records = u64::try_from(records).unwrap_or(0);
        self.records.fetch_add(records, Ordering::Relaxed);
    }

    pub(super) fn count_surveyed(&self) {
        self.surveyed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_handled(&self) {
        self.handled.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_schema_registry_wire_format_is_reported_as_having_schema_ids() {
        let mut outcome = ReplaySummary::default();
        for payload in [None, Some(&b"{\"id\": 7}"[..]), Some(&[0, 0, 0, 7])] {
            outcome.note_payload(payload);
        }
        assert!(!outcome.may_have_schema_ids);

        outcome.note_payload(Some(&[0, 0, 0, 0, 7, 2]));
        outcome.note_payload(None);
        assert!(outcome.may_have_schema_ids);
    }
}
