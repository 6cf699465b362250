//! Tells which records the log cleaner cannot have removed yet from a compacted topic, given
//! `min.compaction.lag.ms` and `delete.retention.ms`. If such a record is missing, compaction is no
//! excuse.

use truemirror_domain::topics::cleaning::compaction_lag_ms;
use truemirror_domain::topics::desired::{Values, tombstones_kept};
use truemirror_host::wall_clock_ms;
use truemirror_wire::records::Record;

/// The clock of a broker may be this far ahead.
const CLOCK_SKEW_MS: i64 = 60_000;

/// A topic's compaction configs. The default guarantees nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Guarantees {
    compaction_lag_ms: i64,
    delete_retention_ms: i64,
}

impl Guarantees {
    /// The configs that say whether and how a topic is compacted.
    pub(super) const KEYS: [&str; 3] = [
        "cleanup.policy",
        "min.compaction.lag.ms",
        "delete.retention.ms",
    ];

    pub(super) fn of(in_force: &Values) -> Self {
        let kept = tombstones_kept(in_force).unwrap_or_default();
        Self {
            compaction_lag_ms: compaction_lag_ms(in_force),
            delete_retention_ms: i64::try_from(kept.as_millis()).unwrap_or(i64::MAX),
        }
    }

    /// True if `min.compaction.lag.ms` still protects the record, even if a later record has the
    /// same key.
    pub(super) fn keeps_version(self, record: &Record) -> bool {
        is_younger(record, self.compaction_lag_ms)
    }

    /// True for a tombstone that has not expired.
    pub(super) fn keeps_tombstone(self, record: &Record) -> bool {
        record.value.is_none() && is_younger(record, self.delete_retention_ms)
    }
}

fn is_younger(record: &Record, age_ms: i64) -> bool {
    age_ms > 0
        && record.timestamp.saturating_add(age_ms) > wall_clock_ms().saturating_add(CLOCK_SKEW_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_safe_from_compaction_only_within_their_lag_or_delete_retention() {
        let configs = [
            ("cleanup.policy", "compact"),
            ("min.compaction.lag.ms", "3600000"),
            ("delete.retention.ms", "86400000"),
        ];
        let guarantees = Guarantees::of(
            &configs
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
        );
        for (hours, value, wanted) in [
            (0, Some("v"), (true, false)),
            (2, None, (false, true)),
            (24, None, (false, false)),
        ] {
            let record = Record {
                offset: 0,
                timestamp: wall_clock_ms() - hours * 3_600_000,
                key: Some("k".into()),
                value: value.map(Into::into),
                headers: Vec::new(),
            };
            assert_eq!(
                (
                    guarantees.keeps_version(&record),
                    guarantees.keeps_tombstone(&record)
                ),
                wanted,
                "{hours}"
            );
        }
    }
}
