//! The permit of a repair, as the state topic stores it. It is granted by an operator or by a
//! failover. [`gate`](crate::gate) decides whether a repair may run.

use super::group_records::OffsetsByPartition;
use super::log_offsets::LogOffsets;
use crate::types::TopicId;

/// A producer's clock may be this far ahead of a broker's.
const CLOCK_TOLERANCE_MS: i64 = 15_000;

/// Allows repairs to remove the records that one topic had on one cluster at one moment.
///
/// The permit survives retries and restarts. It ends when both logs are equal, or when a switch or
/// failover makes the topic writable. A record at or after `log_ends` is not covered, and blocks
/// the repair of the whole topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairPermit {
    pub grantor: Grantor,
    /// The end offsets up to which records may be removed. Empty if the repair removes nothing that
    /// needs approval, and in permits written by version 0.4.0 or earlier.
    pub log_ends: LogOffsets,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Grantor {
    /// An operator ran `recover`, `start` or `resume`.
    #[default]
    Operator,
    /// The failover that moved the applications away from this cluster.
    Failover,
}

/// The records of a topic that a repair may remove. The default covers none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Approval {
    log_ends: OffsetsByPartition,
    /// A record with a later timestamp was clearly written after the failover that gave the permit.
    latest_timestamp: Option<i64>,
}

impl RepairPermit {
    /// Returns the records that this permit approves in the topic with this id. A failover's permit
    /// also excludes records with a timestamp after the failover. An early timestamp never extends
    /// an approval, because producers choose their timestamps.
    pub fn approval(&self, topic_id: TopicId, failover_time_ms: Option<i64>) -> Approval {
        let granted_at = failover_time_ms.filter(|_| self.grantor == Grantor::Failover);
        Approval {
            log_ends: self
                .log_ends
                .of_topic(topic_id)
                .cloned()
                .unwrap_or_default(),
            latest_timestamp: granted_at.map(|time_ms| time_ms.saturating_add(CLOCK_TOLERANCE_MS)),
        }
    }
}

impl Approval {
    pub fn covers(&self, partition: i32, offset: i64, timestamp: i64) -> bool {
        self.log_ends
            .get(&partition)
            .is_some_and(|end| offset < *end)
            && self
                .latest_timestamp
                .is_none_or(|latest| timestamp <= latest)
    }

    /// Returns the offset below which all records are covered, whatever their timestamps. These
    /// need not be read to check them.
    pub fn covers_all_below(&self, partition: i32) -> i64 {
        match (self.log_ends.get(&partition), self.latest_timestamp) {
            (Some(end), None) => *end,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_can_narrow_but_never_widen_the_records_that_a_failover_allows_to_truncate() {
        const FAILOVER_MS: i64 = 1_000_000;
        let topic_id = TopicId([1; 16]);

        for (grantor, offset, timestamp, is_covered) in [
            (Grantor::Failover, 9, FAILOVER_MS - 1, true),
            (Grantor::Failover, 9, FAILOVER_MS + 15_000, true),
            (Grantor::Failover, 9, FAILOVER_MS + 15_001, false),
            (Grantor::Failover, 10, 0, false),
            (Grantor::Operator, 9, i64::MAX, true),
            (Grantor::Operator, 10, 0, false),
        ] {
            let log_ends = LogOffsets::new(topic_id, [(0, 10)].into());
            let approval = RepairPermit { grantor, log_ends }.approval(topic_id, Some(FAILOVER_MS));
            assert_eq!(
                approval.covers(0, offset, timestamp),
                is_covered,
                "{grantor:?} {offset} {timestamp}"
            );
        }
    }
}
