//! The progress counters and the result of the replay of one rescue topic. The command prints them.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::Serialize;
use truemirror_domain::replay::warnings::ReplayWarning;

/// The result of a replay or of its preview. After an error, it has the counts up to that point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReplaySummary {
    /// The records that earlier replays have sent or skipped.
    pub done_before: i64,
    /// The records that this replay has sent and committed.
    pub sent: u64,
    /// The records that were skipped because the active log has them at their original offsets.
    pub already_there: u64,
    /// The records that were skipped because they had been saved twice.
    pub rescued_twice: u64,
    /// The records that were skipped because their keys have newer values.
    pub superseded: u64,
    /// The positions of the first few `superseded` records.
    pub first_superseded: Vec<RescuePosition>,
    /// The number of distinct keys among the `superseded` records.
    pub kept_keys: usize,
    /// The records that are sent without a check for duplicates, because their original offsets are
    /// before the active log's start offset.
    pub not_compared: u64,
    /// The keys that clients wrote concurrently with the replay.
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
    /// No transaction marker was found in the topic, so the replay's transactions may write the
    /// first ones that its consumers see.
    #[serde(skip)]
    pub gets_first_markers: bool,
    /// The topic has records with the keys and values of the first saved ones, so an application
    /// has probably produced them again.
    #[serde(skip)]
    pub is_produced_again: bool,
    /// The error, if the replay could not be recorded on the cluster that has the rescue topic.
    #[serde(skip)]
    pub missing_receipt: Option<String>,
}

impl ReplaySummary {
    /// Notes whether a key or value looks like the wire format of a schema registry, which starts
    /// with a zero byte and a schema id of four bytes.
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

/// Counts the reads of saved records. A replay reads each record twice: first to check for risks
/// (`surveyed`), and then to send or skip it (`handled`).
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
