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
    /// The broker configs say that the cleaner is on, but its thread has died.
    Stuck,
}

impl State {
    /// Gives the cluster a log cleaner. Must be called before the first topic is created.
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

    /// Returns the timestamp from which records are too young to be compacted, according to
    /// `min.compaction.lag.ms`.
    pub(crate) fn young(&self, topic: &str) -> i64 {
        let lag_ms: i64 = self.config(topic, "min.compaction.lag.ms").parse().unwrap();
        match lag_ms {
            0 => i64::MAX,
            lag => self.now_ms() - lag + 1,
        }
    }

    /// True if the configs make the cleaner work on a partition at once, which needs
    /// `min.cleanable.dirty.ratio=0`. With the default ratio, nobody can predict when the cleaner
    /// runs.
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

    /// True if the simulation may compact any part of this log at a random time. It never does
    /// while the log has records without a key. truemirror writes those to fill empty offsets and
    /// waits for the cleaner to remove them, so it must cause that pass itself, not depend on a
    /// random one.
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
