//! Names for rescue topics, such as `__truemirror_rescue.orders.20261222T101500Z`, and for their
//! record headers. They have a namespace of their own, so that no prefixed ACL and no subscription
//! pattern for a topic covers its rescue topics.

use std::sync::Arc;

use crate::types::LONGEST_NAME;

/// The beginning of the name of each new rescue topic.
pub const RESCUE_PREFIX: &str = "__truemirror_rescue.";

/// Up to version 0.7.0, a rescue topic had no prefix, and this text after the name of its topic.
const OLD_SUFFIX: &str = ".diverged";

/// The header of a rescued record that has its original partition, as decimal digits.
pub const PARTITION_HEADER: &str = "truemirror.partition";
/// The header with the record's original offset, as decimal digits.
pub const OFFSET_HEADER: &str = "truemirror.offset";
/// The header with the record's original timestamp in milliseconds since 1970, as decimal digits.
pub const TIMESTAMP_HEADER: &str = "truemirror.timestamp";

/// The topic in which replays record their progress, at the cluster that gets the records.
pub const JOURNAL_TOPIC: &str = "__truemirror_replays";

/// The transactional id of a replay is this text and the name of its topic.
pub const TRANSACTIONAL_PREFIX: &str = "truemirror-replay-";

/// The name of a rescue topic created at `at_ms`, in milliseconds since 1970. A long topic name is
/// truncated, and a checksum of the whole name replaces the rest.
pub fn rescue_topic(topic: &str, at_ms: i64) -> Arc<str> {
    let ending = format!(".{}", utc(at_ms));
    let room = LONGEST_NAME.saturating_sub(RESCUE_PREFIX.len() + ending.len());
    format!("{RESCUE_PREFIX}{}{ending}", shortened(topic, room)).into()
}

/// Returns the name of a new rescue topic. A replay orders rescue topics by [`rescue_time`]. So the
/// new name has a later time than those of the same topic in `existing`, even if they were named by
/// a host whose clock was ahead.
pub fn next_rescue_topic<'n>(
    topic: &Arc<str>,
    now_ms: i64,
    existing: impl IntoIterator<Item = &'n Arc<str>>,
) -> Arc<str> {
    const END_OF_YEAR_9999_MS: i64 = 253_402_300_799_000;

    let own = existing
        .into_iter()
        .filter(|name| rescued_topic(name, [topic]) == Some(topic));
    let latest = own.filter_map(|name| rescue_time(name)).max();

    // A binary search for the earliest time that is written as a later one.
    let (mut earliest, mut late_enough) = (now_ms, END_OF_YEAR_9999_MS);
    while earliest < late_enough {
        let middle = earliest + (late_enough - earliest) / 2;
        if Some(utc(middle).as_str()) > latest {
            late_enough = middle;
        } else {
            earliest = middle + 1;
        }
    }
    rescue_topic(topic, earliest)
}

/// The name, or its beginning and a checksum of all of it if it has more than `room` characters.
pub(super) fn shortened(name: &str, room: usize) -> String {
    if name.len() <= room {
        return name.to_owned();
    }

    let sum = format!("-{:08x}", checksum(name));
    let kept = name.chars().take(room.saturating_sub(sum.len()));
    kept.chain(sum.chars()).collect()
}

/// Splits the name of a rescue topic into that of its topic, which may be shortened, and its time.
fn parts(name: &str) -> Option<(&str, &str)> {
    let (beginning, time) = name.rsplit_once('.')?;
    let topic = beginning
        .strip_prefix(RESCUE_PREFIX)
        .or_else(|| beginning.strip_suffix(OLD_SUFFIX))?;

    let shape = time.bytes().map(|byte| match byte {
        b'0'..=b'9' => b'0',
        other => other,
    });
    (!topic.is_empty() && shape.eq("00000000T000000Z".bytes())).then_some((topic, time))
}

/// True for the name of a rescue topic. No mirror copies such a topic.
pub fn is_rescue_topic(name: &str) -> bool {
    parts(name).is_some()
}

/// The time in the name of a rescue topic. As a text, it orders the rescue topics of one topic.
pub fn rescue_time(name: &str) -> Option<&str> {
    Some(parts(name)?.1)
}

/// The topic whose records a rescue topic has; `None` for any other topic. A shortened name is
/// expanded only if it matches one of the `known` topics.
pub fn rescued_topic<'n>(
    name: &'n str,
    known: impl IntoIterator<Item = &'n Arc<str>>,
) -> Option<&'n str> {
    let (beginning, _) = parts(name)?;
    if name.len() < LONGEST_NAME {
        return Some(beginning);
    }

    let is_rescued = |topic: &&str| shortened(topic, beginning.len()) == beginning;
    let mut known = known.into_iter().map(|topic| &**topic);
    Some(known.find(is_rescued).unwrap_or(beginning))
}

/// A time such as `20261222T101500Z`.
fn utc(at_ms: i64) -> String {
    let seconds = at_ms.div_euclid(1_000);
    let days = seconds.div_euclid(86_400);
    let second = seconds.rem_euclid(86_400);

    let (year, month, day) = date(days);
    let hour = second / 3_600;
    let minute = second / 60 % 60;
    format!(
        "{year:04}{month:02}{day:02}T{hour:02}{minute:02}{:02}Z",
        second % 60
    )
}

/// Year, month and day of a number of days since 1970, in the Gregorian calendar. Counts from 1
/// March, so that a leap day ends its year.
fn date(days: i64) -> (i64, i64, i64) {
    const DAYS_OF_400_YEARS: i64 = 146_097;
    let since_march = days + 719_468;
    let cycle = since_march.div_euclid(DAYS_OF_400_YEARS);
    let day = since_march.rem_euclid(DAYS_OF_400_YEARS);

    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day_of_year = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    let day_of_month = day_of_year - (153 * month + 2) / 5 + 1;

    let is_next_year = month >= 10;
    let month = if is_next_year { month - 9 } else { month + 3 };
    (
        cycle * 400 + year + i64::from(is_next_year),
        month,
        day_of_month,
    )
}

/// FNV-1a with 32 bits.
pub(super) fn checksum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |sum, byte| {
        (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_rescue_topic_name_sorts_last_despite_clock_skew() {
        for (existing, expected) in [
            ("other.diverged.20301231T235959Z", "19700101T000100Z"),
            ("t.diverged.19700101T000000Z", "19700101T000100Z"),
            ("t.diverged.19700101T000100Z", "19700101T000101Z"),
            ("t.diverged.20301231T235959Z", "20310101T000000Z"),
            (
                "__truemirror_rescue.t.u.20301231T235959Z",
                "19700101T000100Z",
            ),
            ("__truemirror_rescue.t.20301231T235959Z", "20310101T000000Z"),
        ] {
            let name = next_rescue_topic(&"t".into(), 60_000, [&existing.into()]);
            assert_eq!(*name, format!("__truemirror_rescue.t.{expected}"));
        }
    }

    #[test]
    fn both_kinds_of_name_are_ordered_by_their_times() {
        let mut names = [
            "__truemirror_rescue.t.20270301T000000Z",
            "t.diverged.20270201T000000Z",
            "__truemirror_rescue.t.20270101T000000Z",
        ];
        let oldest_first = [names[2], names[1], names[0]];

        names.sort_by_key(|name| rescue_time(name));
        assert_eq!(names, oldest_first);
        assert!(
            names
                .iter()
                .all(|name| rescued_topic(name, []) == Some("t"))
        );
    }

    #[test]
    fn a_rescue_topic_name_has_the_topic_and_time_and_is_recognized() {
        for (at_ms, time) in [
            (0, "19700101T000000Z"),
            (951_782_399_999, "20000228T235959Z"),
            (951_868_799_000, "20000229T235959Z"),
            (1_798_761_599_000, "20261231T235959Z"),
            (4_107_542_400_000, "21000301T000000Z"),
        ] {
            let name = rescue_topic("orders.eu", at_ms);
            assert_eq!(&*name, format!("__truemirror_rescue.orders.eu.{time}"));
            assert!(is_rescue_topic(&name));
        }
        for other in [
            "orders",
            "orders.diverged",
            "orders.diverged.2026",
            ".diverged.20261231T235959Z",
            "orders.diverged.20261231T235959Z.copy",
        ] {
            assert!(!is_rescue_topic(other), "{other}");
        }
    }

    #[test]
    fn the_original_topic_is_derived_from_a_rescue_topic_name() {
        let long = "t".repeat(LONGEST_NAME);
        let known = ["u".repeat(LONGEST_NAME).into(), long.as_str().into()];
        for topic in ["orders", "eu.orders.v1", "orders.diverged", &long] {
            assert_eq!(rescued_topic(&rescue_topic(topic, 0), &known), Some(topic));
            assert_eq!(rescued_topic(topic, &known), None);
        }
    }

    #[test]
    fn long_rescue_topic_names_are_truncated_but_stay_unique() {
        let long = "a".repeat(LONGEST_NAME);
        let other = format!("{}b", "a".repeat(LONGEST_NAME - 1));
        let names = [&long, &other].map(|topic| rescue_topic(topic, 0));
        assert_ne!(names[0], names[1]);
        for name in names {
            assert_eq!(name.len(), LONGEST_NAME);
            assert!(is_rescue_topic(&name));
        }
        let fits = "a".repeat(LONGEST_NAME - 37);
        assert!(rescue_topic(&fits, 0).ends_with(&format!(".{fits}.19700101T000000Z")));
    }
}
