//! The log cleaner of the in-memory Kafka cluster, and its settings. Only the simulations that test
//! how truemirror fills empty offsets add one.

use truemirror_domain::types::TopicPartition;

use super::State;
use super::defaults::{Configs, configs};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cleaner {
    On,
    /// `log.cleaner.enable=false`.
    Off,
    /// The settings say that it is on, and its thread has died.
    Stuck,
}

impl State {
    /// Must come before the first topic.
    pub(crate) fn add_cleaner(&mut self, cleaner: Cleaner) {
        self.cleaner = Some(cleaner);
        self.defaults.extend(configs([
            ("file.delete.delay.ms", "60000"),
            ("min.cleanable.dirty.ratio", "0.5"),
            ("segment.ms", "604800000"),
        ]));
    }

    /// The broker's configs for its cleaner.
    pub(super) fn cleaner_configs(&self) -> Configs {
        let enable = match self.cleaner {
            None => return Configs::new(),
            Some(Cleaner::Off) => "false",
            Some(Cleaner::On | Cleaner::Stuck) => "true",
        };
        configs([
            ("log.cleaner.backoff.ms", "15000"),
            ("log.cleaner.enable", enable),
            ("log.cleaner.threads", "1"),
        ])
    }

    /// Moves the batch that was just appended into a new segment, if `segment.ms` says so.
    pub(super) fn roll(&mut self, topic: &str, index: i32) {
        if self.cleaner.is_some() {
            let segment_ms = self.config(topic, "segment.ms").parse().unwrap();
            self.partition(topic, index).unwrap().log.roll(segment_ms);
        }
    }

    /// The earliest time of the records that `min.compaction.lag.ms` keeps from the cleaner.
    pub(crate) fn young(&self, topic: &str) -> i64 {
        let lag_ms: i64 = self.config(topic, "min.compaction.lag.ms").parse().unwrap();
        match lag_ms {
            0 => i64::MAX,
            lag => self.now_ms() - lag + 1,
        }
    }

    /// True if the configs make the cleaner work on a partition at once. With the usual dirty
    /// ratio, the time of a pass is unknown.
    pub(crate) fn is_to_be_cleaned(&mut self, partition: &TopicPartition) -> bool {
        let topic = &*partition.topic;
        if !self.topics.contains_key(topic) {
            return false;
        }

        let young = self.young(topic);
        let stored = self.partition(topic, partition.partition);
        let is_dirty = stored.is_ok_and(|stored| stored.log.is_dirty(young));

        let is_zero = |key: &str| self.config(topic, key).parse::<f64>().unwrap() <= 0.0;
        is_dirty
            && self.cleaner == Some(Cleaner::On)
            && self.config(topic, "cleanup.policy").contains("compact")
            && is_zero("min.cleanable.dirty.ratio")
    }

    /// True if a random cleaner pass over any part of this log is allowed. Records without a key
    /// are never removed at random, because mirroring cannot wait for that.
    pub(crate) fn may_compact(&mut self, topic: &str, index: i32) -> bool {
        match self.cleaner {
            None => true,
            Some(Cleaner::Off | Cleaner::Stuck) => false,
            Some(Cleaner::On) => self
                .partition(topic, index)
                .is_ok_and(|partition| partition.log.first_without_key().is_none()),
        }
    }
}
