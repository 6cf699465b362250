//! After a stop, the *source watch* checks the old source for late writes, which come from
//! producers that have not moved. This file has the results as the state topic stores them, and the
//! texts of the alert.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;

use crate::types::{ProducerId, TopicId};

/// The watch on a source topic. It lasts from the completion of the stop until mirroring starts
/// again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceWatch {
    /// The beginning of the watch, in milliseconds since 1970.
    pub began_ms: i64,
    /// The watch has ended, and does not begin again for this stop.
    pub is_over: bool,
    /// The source topic that `partitions` is about.
    pub topic_id: TopicId,
    /// By partition index. Empty until the source has responded with the topic's metadata.
    pub partitions: Vec<WatchedPartition>,
    /// The first producers that wrote after the stop.
    pub producers: Vec<LateProducer>,
}

/// A partition of a watched topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchedPartition {
    /// Offsets from here on are not counted yet; -1 until the leader has responded.
    pub end: i64,
    /// The records that producers have written since the stop.
    pub records: i64,
    /// The offset of the first of them; -1 without records.
    pub first_offset: i64,
}

impl WatchedPartition {
    /// A partition without new records below `end`.
    pub(crate) const fn at(end: i64) -> Self {
        Self {
            end,
            records: 0,
            first_offset: -1,
        }
    }
}

/// A producer that wrote to the source after the stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LateProducer {
    /// The id in its batches.
    pub producer_id: ProducerId,
    /// Its `transactional.id`, if a broker has reported it.
    pub transactional_id: Option<Arc<str>>,
}

impl fmt::Display for LateProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "producer id {}", self.producer_id)?;
        match &self.transactional_id {
            // Any client can choose this text. Quoting escapes it, so that it is harmless in a
            // terminal or on the status page.
            Some(id) => write!(f, " (transactional.id {id:?})"),
            None => Ok(()),
        }
    }
}

/// The records that producers wrote to a source topic after its stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LateWrites {
    /// The number of records.
    pub records: i64,
    /// The first of their producers. A producer that is not idempotent has no id.
    pub producers: Vec<LateProducer>,
}

impl LateWrites {
    /// Describes the late writes, with the name of the `source` and of the `act` (switch, failover
    /// or stop) that moved the clients.
    pub fn in_words(&self, source: &str, act: &str) -> String {
        let plural = if self.records == 1 { "" } else { "s" };
        let records = self.records;
        let mut words = format!("{source} received {records} record{plural} after the {act}");
        for (index, producer) in self.producers.iter().enumerate() {
            let lead = if index == 0 { ", from" } else { "," };
            words.push_str(&format!("{lead} {producer}"));
        }
        words
    }
}

impl fmt::Display for LateWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.in_words("the source", "stop"))
    }
}

impl SourceWatch {
    /// The late writes that this watch has counted, if any.
    pub fn late_writes(&self) -> Option<LateWrites> {
        let records = self.partitions.iter().map(|partition| partition.records);
        let records = records.fold(0, i64::saturating_add);
        (records > 0).then(|| LateWrites {
            records,
            producers: self.producers.clone(),
        })
    }

    /// A description of the offsets of the late records, for each partition of `topic` that has
    /// some.
    pub fn late_offsets(&self, topic: &str) -> Vec<String> {
        let late = self
            .partitions
            .iter()
            .enumerate()
            .filter(|(_, watched)| watched.records > 0);
        late.map(|(index, watched)| {
            let last = watched.end.saturating_sub(1);
            format!(
                "offsets {} to {last} of {topic}-{index}",
                watched.first_offset
            )
        })
        .collect()
    }

    /// Returns this watch without the records that it has counted so far, after an operator has
    /// acknowledged them.
    pub(crate) fn acknowledged(&self) -> Self {
        let ends = self.partitions.iter().map(|watched| watched.end);
        Self {
            partitions: ends.map(WatchedPartition::at).collect(),
            producers: Vec::new(),
            ..*self
        }
    }

    /// Returns this watch marked as over, without its results.
    pub fn ended(&self) -> Self {
        Self {
            began_ms: self.began_ms,
            is_over: true,
            ..Self::default()
        }
    }
}
