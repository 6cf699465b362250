//! Applies topic retention on either cluster in the long-running simulation of two clusters that
//! mirror to each other, and tracks which records may then disappear. A record may disappear from
//! both clusters only if the active cluster's retention has removed it. If the standby's retention
//! removes one, the other cluster must keep it.

use std::collections::BTreeMap;

use tracing::info;

use super::Life;
use crate::chance::offset_between;
use crate::journey::applications::{Numbers, number};
use crate::kafka::Kafka;

/// The effective retention of a topic. Unlimited retention is the highest value.
pub(super) fn retention_ms(cluster: &Kafka, name: &str) -> u64 {
    let parsed = cluster.state().config(name, "retention.ms").parse();
    parsed.unwrap_or(u64::MAX)
}

impl Life<'_> {
    /// Removes a random number of a topic's oldest records on one cluster, if its effective configs
    /// allow it.
    pub(super) fn apply_retention(&mut self, name: &str, side: usize) {
        self.apply_retention_up_to(name, side, offset_between);
    }

    /// Like `apply_retention`, but `choose_start` picks the new log start offset between the old
    /// one and the last stable offset.
    pub(super) fn apply_retention_up_to(
        &mut self,
        name: &str,
        side: usize,
        choose_start: fn(i64, i64) -> i64,
    ) {
        let before = self.world.records();
        let Some((start, removed)) = self.remove_first_records(name, side, choose_start) else {
            return;
        };
        let used = self.used.get_mut(name).unwrap();
        let mut applications = self.world.applications.borrow_mut();

        if side != used.side {
            applications.expire(&before - &self.world.records());
            used.dropped.extend(removed);
            return;
        }

        assert!(
            retention_ms(&self.world.clusters[side], name) >= used.retention_ms,
            "a switch has shortened the retention of {name}, which deletes records: {removed:?}"
        );

        // The standby follows the active cluster's new log start offset. So it may also lose the
        // records below that offset that it alone has kept, because the active cluster removed them
        // earlier, while it was the standby itself.
        let overtaken = used.dropped.iter().filter(|(_, offset)| **offset < start);
        let given_up: Numbers = overtaken
            .map(|(number, _)| number)
            .chain(removed.keys())
            .copied()
            .collect();
        used.records
            .borrow_mut()
            .retain(|number| !given_up.contains(number));
        used.dropped.extend(removed);
        applications.expire(given_up);
    }

    /// Advances the log start offset of partition 0. Returns the new one, and the numbers of the
    /// removed records with their offsets. Returns `None` if it has not moved.
    fn remove_first_records(
        &self,
        name: &str,
        side: usize,
        choose_start: fn(i64, i64) -> i64,
    ) -> Option<(i64, BTreeMap<u64, i64>)> {
        self.world.clusters[side].change(|state| {
            state.partition(name, 0).ok()?;
            if state.config(name, "retention.ms") == "-1" {
                return None;
            }

            let log = &mut state.partition(name, 0).ok()?.log;
            let old_start = log.start();
            let records = log.committed();
            log.expire(choose_start(old_start, log.last_stable()));
            let start = log.start();
            info!(side, name, start, "retention removes records");

            let removed = records.iter().filter(|record| record.offset < start);
            let removed = removed.filter_map(|record| Some((number(record)?, record.offset)));
            (start > old_start).then(|| (start, removed.collect()))
        })
    }
}
