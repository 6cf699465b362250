//! The data loss of a failover, as bounds on the number of records and on the time span they cover.
//! Commands, the status page and the metrics all show this value; `readiness::loss` measures it.

use std::fmt;
use std::iter::Sum;
use std::time::Duration;

use super::forecast::Count;
use crate::side::BySide;

/// The words for clusters whose names the caller does not know.
pub const UNNAMED_CLUSTERS: BySide<&str> = BySide {
    source: "the source",
    destination: "the destination",
};

/// The source records that are missing on the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    records: Count,
    /// The source received all of these records within this time; `None` if that is unknown.
    time: Option<Duration>,
    /// How much to add to `time` for topics and partitions that truemirror has not discovered yet,
    /// whose records can be older.
    unlisted_time: Duration,
    /// When `time` ends, in milliseconds since 1970; `None` if that is unknown.
    measured_at_ms: Option<i64>,
    /// Set if and only if `records` has no upper bound.
    unknown: Option<Unknown>,
}

/// Why a loss has no upper bound. A sum keeps the first reason in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unknown {
    StatesUnread,
    SourceUnresponsive,
    DestinationSilent,
    OtherSource,
    OtherPrefix,
    TopicsLeftOut,
    StandbyStartsLate,
    Unreplicated,
    NoLeader,
    OriginalUnread,
    NotCopied,
    NotChecked,
    NotCompared,
    Unreported,
    TooManyPartitions,
}

impl Loss {
    /// The copy has every record.
    pub const NONE: Self = Self {
        records: Count {
            least: 0,
            most: Some(0),
        },
        time: Some(Duration::ZERO),
        unlisted_time: Duration::ZERO,
        measured_at_ms: None,
        unknown: None,
    };

    /// `age` is the time since the copy was last seen to have every offset of its source. `reason`
    /// counts only if `records` has no upper bound.
    pub fn new(records: Count, age: Option<Duration>, reason: Unknown) -> Self {
        match records.most {
            Some(0) => Self::NONE,
            most => Self {
                records,
                time: age,
                unlisted_time: Duration::ZERO,
                measured_at_ms: None,
                unknown: most.is_none().then_some(reason),
            },
        }
    }

    /// Neither the records nor their time are known.
    pub fn unknown(reason: Unknown) -> Self {
        Self::new(Count::UNKNOWN, None, reason)
    }

    /// The same records, from an unknown time.
    pub fn without_time(self) -> Self {
        match self.records.most {
            Some(0) => self,
            _ => Self { time: None, ..self },
        }
    }

    /// Extends this loss for a source whose topics cannot be listed. It may have gained topics and
    /// partitions since the last metadata refresh, so the number of records has no upper bound, and
    /// they can be one `refresh_interval` older.
    pub fn with_unlisted(self, refresh_interval: Duration) -> Self {
        let unlisted = Self {
            unlisted_time: refresh_interval,
            ..Self::new(Count::UNKNOWN, self.time, Unknown::SourceUnresponsive)
        };
        [self, unlisted].into_iter().sum()
    }

    /// Fixes the moment from which the time counts back. An earlier moment is safe, a later one is
    /// not.
    pub fn measured_at(self, measured_at_ms: Option<i64>) -> Self {
        match self.records.most {
            Some(0) => self,
            _ => Self {
                measured_at_ms,
                ..self
            },
        }
    }

    pub const fn records(self) -> Count {
        self.records
    }

    /// The upper bound of the time in which the source received the missing records.
    pub fn time(self) -> Option<Duration> {
        Some(self.time?.saturating_add(self.unlisted_time))
    }

    /// The destination has every record that the source had acknowledged at this time, in
    /// milliseconds since 1970. Unlike [`Self::time`], it stays the same while the source is down.
    pub fn complete_at_ms(self) -> Option<i64> {
        let time_ms = i64::try_from(self.time()?.as_micros().div_ceil(1_000)).ok()?;
        Some(self.measured_at_ms?.saturating_sub(time_ms).max(0))
    }

    pub const fn why_unknown(self) -> Option<Unknown> {
        self.unknown
    }

    /// True if the missing records are known to be no older than `limit`.
    pub fn is_within_time(self, limit: Duration) -> bool {
        self.time().is_some_and(|time| time <= limit)
    }

    /// The [amount](Self::amount), and the reason if it has no upper bound.
    pub fn in_words(self, clusters: BySide<&str>) -> String {
        match self.unknown {
            Some(reason) => format!("{} ({})", self.amount(), reason.in_words(clusters)),
            None => self.amount(),
        }
    }

    /// A phrase such as "at most 12 records".
    pub fn amount(self) -> String {
        let noun = |count| if count == 1 { "record" } else { "records" };
        match (self.records.least, self.records.most) {
            (_, Some(0)) => "no records".to_owned(),
            (0, Some(most)) => format!("at most {most} {}", noun(most)),
            (least, Some(most)) if least == most => format!("{most} {}", noun(most)),
            (least, Some(most)) => format!("{least} to {most} records"),
            (0, None) => "an unknown number of records".to_owned(),
            (least, None) => format!("at least {least} {}", noun(least)),
        }
    }
}

impl Sum for Loss {
    fn sum<I: Iterator<Item = Self>>(losses: I) -> Self {
        // A complete copy has no time that could limit that of the others.
        let incomplete = losses.filter(|loss| *loss != Self::NONE);
        let sum = incomplete.reduce(|sum, loss| Self {
            records: [sum.records, loss.records].into_iter().sum(),
            time: sum.time.zip(loss.time).map(|(left, right)| left.max(right)),
            unlisted_time: sum.unlisted_time.max(loss.unlisted_time),
            // `None` is the least value, so one unknown moment makes that of the sum unknown.
            measured_at_ms: sum.measured_at_ms.min(loss.measured_at_ms),
            unknown: sum.unknown.into_iter().chain(loss.unknown).min(),
        });
        sum.unwrap_or(Self::NONE)
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.in_words(UNNAMED_CLUSTERS))
    }
}

impl Unknown {
    pub fn in_words(self, clusters: BySide<&str>) -> String {
        let words = match self {
            Self::StatesUnread => "a state topic has not been fully loaded",
            Self::SourceUnresponsive => return format!("{} is unreachable", clusters.source),
            Self::DestinationSilent => return format!("{} is unreachable", clusters.destination),
            Self::OtherSource => {
                return format!(
                    "{} is not the cluster that was mirrored to {}",
                    clusters.source, clusters.destination
                );
            }
            Self::OtherPrefix => "mirroring started with a different topic prefix",
            Self::TopicsLeftOut => "some topics are not being mirrored",
            Self::StandbyStartsLate => "the standby is missing the oldest records of a topic",
            Self::Unreplicated => "acknowledged records are not fully replicated on the source",
            Self::NoLeader => "a partition leader is not responding",
            Self::OriginalUnread => "a source topic was deleted or recreated, or has no leader",
            Self::NotCopied => "a topic was not being mirrored",
            Self::NotChecked => "a topic could not be checked",
            Self::NotCompared => "a mirrored topic may have diverged from its source",
            Self::Unreported => "the process that owned a partition did not report",
            Self::TooManyPartitions => "too many partitions for one result",
        };
        words.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loss(least: i64, most: Option<i64>, millis: Option<u64>) -> Loss {
        let age = millis.map(Duration::from_millis);
        Loss::new(Count { least, most }, age, Unknown::SourceUnresponsive)
    }

    #[test]
    fn the_loss_message_shows_both_bounds() {
        for (loss, expected) in [
            (loss(0, Some(0), None), "no records"),
            (loss(1, Some(1), None), "1 record"),
            (loss(0, Some(40), Some(1_001)), "at most 40 records"),
            (loss(3, Some(40), Some(600_001)), "3 to 40 records"),
            (
                loss(3, None, None),
                "at least 3 records (the source is unreachable)",
            ),
            (
                loss(0, None, Some(0)),
                "an unknown number of records (the source is unreachable)",
            ),
        ] {
            assert_eq!(loss.to_string(), expected);
        }
    }

    #[test]
    fn a_sum_with_an_unknown_loss_keeps_only_its_lower_bound() {
        let known = loss(3, Some(5), Some(2_000));
        let sum = |other| [known, other].into_iter().sum::<Loss>();

        assert_eq!(
            sum(loss(1, Some(1), Some(9))),
            loss(4, Some(6), Some(2_000))
        );
        assert_eq!(sum(loss(0, Some(0), None)), known);
        assert_eq!(sum(loss(0, None, Some(9))), loss(3, None, Some(2_000)));
        assert_eq!(sum(loss(0, Some(1), None)), loss(3, Some(6), None));
    }

    #[test]
    fn the_loss_window_of_an_unreachable_source_includes_the_refresh_interval() {
        let silent = loss(0, None, Some(2_000)).with_unlisted(Duration::from_secs(30));

        assert_eq!(silent.time(), Some(Duration::from_secs(32)));
        assert_eq!(
            silent.to_string(),
            "an unknown number of records (the source is unreachable)"
        );
        assert_eq!(
            Loss::NONE.with_unlisted(Duration::ZERO).records().most,
            None
        );
    }

    #[test]
    fn the_time_of_the_last_complete_copy_is_the_earliest_of_a_sum() {
        let at = |now_ms, age_ms| loss(0, None, Some(age_ms)).measured_at(Some(now_ms));
        let sum = |losses: [Loss; 2]| losses.into_iter().sum::<Loss>().complete_at_ms();

        assert_eq!(at(50_000, 2_000).complete_at_ms(), Some(48_000));
        assert_eq!(at(90_000, 42_000).complete_at_ms(), Some(48_000));
        assert_eq!(sum([at(50_000, 2_000), at(50_000, 9_000)]), Some(41_000));
        assert_eq!(sum([at(50_000, 2_000), Loss::NONE]), Some(48_000));
        assert_eq!(sum([at(50_000, 2_000), loss(0, None, Some(1))]), None);
        assert_eq!(
            sum([
                at(50_000, 2_000),
                loss(0, None, None).measured_at(Some(50_000))
            ]),
            None
        );
    }

    #[test]
    fn an_unknown_loss_never_satisfies_a_limit() {
        let unknown = Loss::unknown(Unknown::Unreported);
        assert!(!unknown.records().is_within(u64::MAX));
        assert!(!unknown.is_within_time(Duration::MAX));
    }
}
