//! Stores the late writes that the source watch has found in the topic's state record, and lets an
//! operator dismiss them.

use std::sync::Arc;

use super::Draft;
use crate::state_topic::source_watch::SourceWatch;

impl Draft<'_> {
    /// Stores the latest results of watching a topic. They were computed from the version
    /// `state_epoch` of the topic's state record. Returns false and writes nothing if a command has
    /// changed that record since.
    pub fn record_watch(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        state_epoch: i32,
        watch: SourceWatch,
    ) -> bool {
        let record = self.topic(mirror, topic);
        let is_current = record.is_some_and(|record| record.state_epoch == state_epoch);
        if is_current {
            self.update_topic(mirror, topic, |new| new.source_watch = Some(watch));
        }
        is_current
    }

    /// Dismisses the late writes that the watch of a topic has counted. The watch continues.
    pub fn acknowledge_late_writes(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        self.update_topic(mirror, topic, |new| {
            if new.late_writes().is_some() {
                new.source_watch = new.source_watch.as_ref().map(SourceWatch::acknowledged);
            }
        });
    }
}
