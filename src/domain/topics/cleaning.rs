//! The temporary topic configs for a bulk fill of a compacted topic, whose fillers the log cleaner
//! removes. The stages need different configs: `Filling` turns compaction off, `Closing` rolls the
//! segment, and `Cleaning` makes the cleaner run.
//!
//! The original values (`restored` in this file) are added to the topic's record in the state topic
//! before the first change, and removed after the last. So that state record alone shows whether
//! these configs may have truemirror's values.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::fill::FillStage;
use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::values::PartitionValue;
use crate::topics::desired::{ConfigChange, HeldRule, Values};

pub const POLICY: &str = "cleanup.policy";
const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
const SEGMENT_MS: &str = "segment.ms";
const DELETE_DELAY: &str = "file.delete.delay.ms";

/// The configs that a stage sets or relies on. No stage sets `min.compaction.lag.ms`, but earlier
/// versions of truemirror did.
pub const KEYS: [&str; 5] = [
    POLICY,
    DIRTY_RATIO,
    COMPACTION_LAG,
    SEGMENT_MS,
    DELETE_DELAY,
];

/// Returns why no bulk fill can begin, if the operator has excluded one of the [`KEYS`] from config
/// sync.
pub fn excluded_key(config_exclude: impl Fn(&str) -> bool) -> Option<String> {
    let key = KEYS.into_iter().find(|key| config_exclude(key))?;
    Some(format!(
        "mirror.topics.config_exclude contains {key}, which truemirror must set for the log cleaner"
    ))
}

/// The keys that truemirror overrides only during a bulk fill.
const ADDED_KEYS: [&str; 4] = [DIRTY_RATIO, COMPACTION_LAG, SEGMENT_MS, DELETE_DELAY];

/// The `cleanup.policy` override of a compacted topic while it is mirrored.
const COMPACTED: &str = "compact,delete";

/// `Closing` sets `segment.ms=1`, with which every append to the topic creates a segment. So it may
/// be in force for at most this long within [`ROLL_PERIOD`].
const ROLL_LIMIT: Duration = Duration::from_secs(10);
const ROLL_PERIOD: Duration = Duration::from_secs(60);

/// The broker configs that say whether its cleaner works.
const ENABLE: &str = "log.cleaner.enable";
const THREADS: &str = "log.cleaner.threads";
const BACKOFF: &str = "log.cleaner.backoff.ms";

/// The highest usable `log.cleaner.backoff.ms`. A cleaner that sleeps longer between its passes
/// would be mistaken for a stuck one.
const LONGEST_BACKOFF_MS: i64 = 300_000;

/// The topic's `min.compaction.lag.ms`: how long the cleaner keeps every record.
pub fn compaction_lag_ms(in_force: &Values) -> i64 {
    in_force
        .get(COMPACTION_LAG)
        .and_then(|lag| lag.parse().ok())
        .unwrap_or(0)
}

/// The config values that a stage needs.
pub fn stage_configs(stage: FillStage) -> &'static [(&'static str, &'static str)] {
    match stage {
        FillStage::None | FillStage::Gap => &[],
        // A compacted topic rejects records without a key, such as fillers. Time-based rolling is
        // turned off, because a segment that began near the end of the fill could be too young to
        // roll in `Closing`.
        FillStage::Filling => &[(POLICY, "delete"), (SEGMENT_MS, "9223372036854775807")],
        FillStage::Closing => &[
            (POLICY, COMPACTED),
            (DIRTY_RATIO, "0"),
            (SEGMENT_MS, "1"),
            (DELETE_DELAY, "1000"),
        ],
        FillStage::Cleaning => &[
            (POLICY, COMPACTED),
            (DIRTY_RATIO, "0"),
            (SEGMENT_MS, "60000"),
            (DELETE_DELAY, "1000"),
        ],
    }
}

/// True if a broker that shows `shown` has the value `desired`. Brokers show the ratio 0 as "0.0",
/// and lists in any order.
fn is_value(key: &str, desired: &str, shown: &str) -> bool {
    match key {
        POLICY => HeldRule::Items(desired.into()).is_met_by(shown),
        DIRTY_RATIO => desired.parse::<f64>().ok() == shown.parse().ok(),
        _ => desired == shown,
    }
}

/// True if the values in force are those of the stage.
pub fn is_in_force(stage: FillStage, in_force: &Values) -> bool {
    stage_configs(stage).iter().all(|(key, desired)| {
        let shown = in_force.get(*key);
        shown.is_some_and(|shown| is_value(key, desired, shown))
    })
}

/// Returns the stage whose configs a topic needs: the earliest stage of its partitions. Each
/// partition is paired with whether it has the leaders that it needs. One that makes no progress,
/// because it lacks them, is paused or has failed, counts as `Cleaning`, so that it does not keep
/// compaction off.
pub fn topic_stage<'p>(
    desired: DesiredState,
    partitions: impl IntoIterator<Item = (&'p PartitionValue, bool)>,
) -> FillStage {
    let stage_of = |value: &PartitionValue, is_led: bool| match (desired, value.state) {
        _ if !is_led => FillStage::Cleaning,
        // A partition that is STOPPING continues its fill, even if the topic is paused.
        (_, PartitionState::Stopping) => value.fill_stage,
        (DesiredState::Paused, _) | (_, PartitionState::Failed) => FillStage::Cleaning,
        _ => value.fill_stage,
    };

    partitions
        .into_iter()
        .filter(|(value, _)| value.fill_stage.needs_cleaner())
        .map(|(value, is_led)| stage_of(value, is_led))
        .min_by_key(|stage| stage.number())
        .unwrap_or_default()
}

/// True if `restored` has the original values that a bulk fill adds. The topic may then have the
/// configs of a stage.
pub fn is_recorded(restored: &[ConfigChange]) -> bool {
    ADDED_KEYS.iter().all(|key| has_key(restored, key))
}

fn has_key(restored: &[ConfigChange], key: &str) -> bool {
    restored
        .iter()
        .any(|(recorded_key, _)| **recorded_key == *key)
}

/// Hides the temporary `cleanup.policy=delete` of a source topic that is itself being bulk filled
/// by another mirror. Replaces it with the policy that the topic will have afterward. That is the
/// one that matters, because no mirror replicates the topic before then.
pub fn undo_filling(in_force: &mut Values, restored: &[ConfigChange]) {
    if is_recorded(restored) && is_in_force(FillStage::Filling, in_force) {
        in_force.insert(POLICY.into(), COMPACTED.into());
    }
}

/// True for a config that only `sync::configs::bulk_fill` may change now, because a bulk fill is
/// using it.
pub fn is_reserved(restored: &[ConfigChange], key: &str) -> bool {
    KEYS.contains(&key) && is_recorded(restored)
}

/// Adds the configs that a bulk fill overrides to `restored`, unless they are already there.
/// `value` gives their original values.
pub(crate) fn record(restored: &mut Vec<ConfigChange>, value: impl Fn(&str) -> Option<Arc<str>>) {
    for key in ADDED_KEYS {
        if !has_key(restored, key) {
            restored.push((key.into(), value(key)));
        }
    }
}

/// Removes the keys that [`record`] adds.
pub(crate) fn forget(restored: &mut Vec<ConfigChange>) {
    restored.retain(|(key, _)| !ADDED_KEYS.contains(&&**key));
}

/// Carries the original values that a bulk fill has added to `old` over to `new`, which may have
/// been computed before the fill began.
pub fn keep(old: &[ConfigChange], new: &mut Vec<ConfigChange>) {
    if is_recorded(old) {
        record(new, |key| restored_value(old, key));
    }
}

fn restored_value(restored: &[ConfigChange], key: &str) -> Option<Arc<str>> {
    let (_, value) = restored
        .iter()
        .find(|(recorded_key, _)| **recorded_key == *key)?;
    value.clone()
}

/// Returns the changes that give a topic the configs of a stage. `own` has the values that are set
/// on the topic now. Keys that the stage does not set get their usual values.
///
/// When the fill is over, all `ADDED_KEYS` are set even if they seem to be right already. `own` can
/// be outdated, and there is no second chance, because their original values are removed from the
/// state record next.
pub fn changes(stage: FillStage, own: &Values, restored: &[ConfigChange]) -> Vec<ConfigChange> {
    let changes = KEYS.into_iter().filter_map(|key| {
        let of_stage = stage_configs(stage)
            .iter()
            .find(|(stage_key, _)| *stage_key == key);
        let desired: Option<Arc<str>> = match of_stage {
            Some((_, value)) => Some((*value).into()),
            None if key == POLICY => Some(COMPACTED.into()),
            None => restored_value(restored, key),
        };

        let is_set = match (&desired, own.get(key)) {
            (Some(desired), Some(shown)) => is_value(key, desired, shown),
            (desired, shown) => desired.is_none() && shown.is_none(),
        };
        let is_last_chance = !stage.needs_cleaner() && key != POLICY;
        (is_last_chance || !is_set).then(|| (Arc::from(key), desired))
    });
    changes.collect()
}

/// Returns why the log cleaner of a broker with these configs would not remove fillers.
pub fn cleaner_fault(configs: &Values) -> Option<String> {
    let value = |key: &str| configs.get(key).map(|value| &**value);
    let number = |key: &str| value(key).and_then(|value| value.parse::<i64>().ok());

    if value(ENABLE).is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        return Some(format!("is off ({ENABLE}=false)"));
    }
    if number(THREADS) == Some(0) {
        return Some(format!("is off ({THREADS}=0)"));
    }
    if let Some(ms) = number(BACKOFF).filter(|ms| *ms > LONGEST_BACKOFF_MS) {
        return Some(format!("pauses for more than 5 minutes ({BACKOFF}={ms})"));
    }
    (value(ENABLE).is_none() && value(THREADS).is_none())
        .then(|| format!("may be off: the broker shows neither {ENABLE} nor {THREADS}"))
}

/// Limits how long a topic has the `Closing` configs, by tracking the recent periods in which it
/// had them. Times count from any fixed moment.
#[derive(Clone, Debug, Default)]
pub struct RollLimiter {
    times: VecDeque<Range<Duration>>,
    /// The last period is still ongoing.
    is_open: bool,
}

impl RollLimiter {
    /// Returns the stage whose configs to set now. That is `stage`, except that `Closing` becomes
    /// `Cleaning` once it has used up its time.
    pub fn limit(&mut self, stage: FillStage, now: Duration) -> FillStage {
        if self.is_open
            && let Some(last) = self.times.back_mut()
        {
            last.end = now;
        }

        let period_start = now.saturating_sub(ROLL_PERIOD);
        self.times.retain(|time| time.end >= period_start);
        let used: Duration = self
            .times
            .iter()
            .map(|time| time.end.saturating_sub(time.start.max(period_start)))
            .sum();
        let may_roll = stage == FillStage::Closing && used < ROLL_LIMIT;

        if may_roll && !self.is_open {
            self.times.push_back(now..now);
        }
        self.is_open = may_roll;

        match stage {
            FillStage::Closing if !may_roll => FillStage::Cleaning,
            stage => stage,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        let pairs = pairs.iter();
        pairs.map(|(k, v)| ((*k).into(), (*v).into())).collect()
    }

    fn recorded() -> Vec<ConfigChange> {
        let mut restored: Vec<ConfigChange> = vec![(POLICY.into(), Some("compact".into()))];
        record(&mut restored, |key| {
            (key == COMPACTION_LAG).then(|| "5000".into())
        });
        restored
    }

    #[test]
    fn while_filling_offset_holes_a_topic_gets_the_configs_of_its_least_advanced_partition() {
        use DesiredState::{Mirroring, Paused, Stopped};
        use FillStage::{Cleaning, Closing, Filling, Gap};
        use PartitionState::{Failed, LogTruncation as Works, Stopping};
        for (desired, partitions, stage) in [
            (Mirroring, vec![], FillStage::None),
            (Mirroring, vec![(Works, Gap)], FillStage::None),
            (Mirroring, vec![(Works, Closing), (Works, Filling)], Filling),
            (
                Mirroring,
                vec![(Works, Cleaning), (Works, Closing)],
                Closing,
            ),
            (Mirroring, vec![(Failed, Filling)], Cleaning),
            (
                Mirroring,
                vec![(Failed, Filling), (Works, Closing)],
                Closing,
            ),
            (Paused, vec![(Works, Filling)], Cleaning),
            (Paused, vec![(Stopping, Closing)], Closing),
            (Stopped, vec![(Stopping, Closing)], Closing),
        ] {
            let value = |(state, fill_stage): &(PartitionState, FillStage)| PartitionValue {
                state: *state,
                fill_stage: *fill_stage,
                ..PartitionValue::default()
            };
            let all: Vec<_> = partitions.iter().map(value).collect();
            let with_leaders = |is_led| topic_stage(desired, all.iter().map(|one| (one, is_led)));
            assert_eq!(with_leaders(true), stage, "{partitions:?}");
            assert!(
                !matches!(with_leaders(false), Filling | Closing),
                "{partitions:?}"
            );
        }
    }

    #[test]
    fn config_values_match_even_if_the_broker_formats_them_differently() {
        let mut shown = values(stage_configs(FillStage::Closing));
        shown.insert(COMPACTION_LAG.into(), "5000".into());
        shown.extend(values(&[(DIRTY_RATIO, "0.0"), (POLICY, "delete,compact")]));
        assert!(is_in_force(FillStage::Closing, &shown));
        assert_eq!(changes(FillStage::Closing, &shown, &recorded()), []);
        assert!(!is_in_force(FillStage::Cleaning, &shown));
        assert!(!is_in_force(FillStage::Filling, &shown));
        assert!(!is_in_force(FillStage::Filling, &Values::new()));
    }

    #[test]
    fn configs_that_the_current_stage_of_filling_offset_holes_does_not_need_are_restored() {
        let closing = values(stage_configs(FillStage::Closing));
        let usual = values(&[(POLICY, COMPACTED), (COMPACTION_LAG, "5000")]);
        let back = "min.cleanable.dirty.ratio= min.compaction.lag.ms=5000 segment.ms= \
                    file.delete.delay.ms=";
        for (stage, own, expected) in [
            (
                FillStage::Filling,
                &usual,
                "cleanup.policy=delete segment.ms=9223372036854775807".to_owned(),
            ),
            (
                FillStage::Filling,
                &closing,
                format!("cleanup.policy=delete {back}")
                    .replace("segment.ms=", "segment.ms=9223372036854775807"),
            ),
            (
                FillStage::Cleaning,
                &closing,
                "min.compaction.lag.ms=5000 segment.ms=60000".to_owned(),
            ),
            (FillStage::None, &closing, back.to_owned()),
            (FillStage::None, &usual, back.to_owned()),
        ] {
            let found = changes(stage, own, &recorded()).into_iter();
            let found = found.map(|(key, value)| format!("{key}={}", value.unwrap_or_default()));
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{stage:?}");
        }
    }

    #[test]
    fn original_config_values_are_recorded_once_and_kept_until_offset_holes_are_filled() {
        let mut restored = recorded();
        record(&mut restored, |_| Some("1".into()));
        assert_eq!(restored, recorded());
        assert!(is_reserved(&restored, POLICY) && !is_reserved(&restored, "retention.ms"));
        forget(&mut restored);
        assert_eq!(restored, recorded()[..1]);
        assert!(!is_reserved(&restored, POLICY));
        keep(&recorded(), &mut restored);
        assert_eq!(restored, recorded());
    }

    #[test]
    fn a_disabled_or_slow_log_cleaner_is_reported() {
        for (configs, fault) in [
            (
                &[(ENABLE, "true"), (THREADS, "1"), (BACKOFF, "15000")][..],
                "",
            ),
            (&[(THREADS, "2"), (BACKOFF, "300000")][..], ""),
            (
                &[(ENABLE, "false"), (THREADS, "1")][..],
                "log.cleaner.enable=false",
            ),
            (
                &[(ENABLE, "true"), (THREADS, "0")][..],
                "log.cleaner.threads=0",
            ),
            (
                &[(THREADS, "1"), (BACKOFF, "300001")][..],
                "log.cleaner.backoff.ms=300001",
            ),
            (&[("num.io.threads", "8")][..], "may be off"),
        ] {
            let found = cleaner_fault(&values(configs)).unwrap_or_default();
            assert!(found.contains(fault), "{found}");
            assert_eq!(found.is_empty(), fault.is_empty(), "{found}");
        }
    }

    #[test]
    fn segment_rolling_is_limited_to_ten_seconds_per_minute() {
        let mut rolls = RollLimiter::default();
        let mut is_rolling = |second: &u64| {
            rolls.limit(FillStage::Closing, Duration::from_secs(*second)) == FillStage::Closing
        };
        let seconds: Vec<u64> = (100..200).filter(&mut is_rolling).collect();
        let expected: Vec<u64> = (100..110).chain(161..171).collect();
        assert_eq!(seconds, expected);
    }

    #[test]
    fn a_short_segment_roll_leaves_time_for_the_next_partition() {
        let mut rolls = RollLimiter::default();
        for second in 0..16 {
            let stage = [FillStage::Closing, FillStage::Cleaning][second % 2];
            let now = Duration::from_secs(u64::try_from(second).unwrap());
            assert_eq!(rolls.limit(stage, now), stage);
        }
    }
}
