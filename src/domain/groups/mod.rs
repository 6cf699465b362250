//! Decides which committed offsets and group configs to sync from the source to the destination.
//! `sync::groups` reads and writes them.

pub mod carried;
pub mod marks;
pub mod own_offsets;
pub mod repairs;
pub mod shares;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::topics::desired::{ConfigChange, Values};

/// The kind of a group, for the sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupKind {
    /// Consumers of both protocols, streams groups (KIP-1071), and groups without members: syncs
    /// committed offsets.
    Consumer,
    /// Share groups (KIP-932): syncs start offsets.
    Share,
    /// Connect workers and other protocols: never synced.
    Other,
}

/// Classifies a group by the fields of ListGroups. Brokers before 3.8 leave out `group_type`.
pub fn group_kind(protocol_type: &str, group_type: &str) -> GroupKind {
    let has_type = |name: &str| group_type.eq_ignore_ascii_case(name);
    let is_classic = group_type.is_empty() || has_type("classic");
    // A group without members, only with committed offsets, has no protocol.
    let consumes = matches!(protocol_type, "consumer" | "");

    if has_type("consumer") || has_type("streams") || (is_classic && consumes) {
        GroupKind::Consumer
    } else if has_type("share") {
        GroupKind::Share
    } else {
        GroupKind::Other
    }
}

/// The decision for one committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetVerdict {
    /// Commit the offset at the destination.
    Commit {
        /// The offset: the next one that the group reads.
        offset: i64,
        /// False if the destination log does not contain the source's offset yet: check again
        /// later.
        exact: bool,
    },
    /// The destination already has the offset.
    Equal,
    /// A consumer at the destination has committed a higher offset: leave it.
    Ahead,
}

/// Decides about the offset that a group committed at the `source`. `destination` is the group's
/// offset there, and `own_commit` is an offset there that truemirror may lower. `log` is the
/// destination log from its start to its high watermark. An offset within it, or at its end, causes
/// neither a reset nor a negative lag.
pub fn offset_verdict(
    source: i64,
    destination: Option<i64>,
    own_commit: Option<i64>,
    log: &RangeInclusive<i64>,
) -> OffsetVerdict {
    let offset = source.min(*log.end()).max(*log.start());

    // A higher offset on the destination is kept only if a client has read up to it. That is not
    // the case if truemirror committed it, so it moves back when the group is reset on the source.
    // Nor is it the case past the end of the log, where no client can have read.
    let is_of_client = |committed: i64| committed <= *log.end() && own_commit != Some(committed);
    match destination {
        Some(committed) if committed == offset => OffsetVerdict::Equal,
        Some(committed) if committed > offset && is_of_client(committed) => OffsetVerdict::Ahead,
        _ => OffsetVerdict::Commit {
            offset,
            exact: offset == source,
        },
    }
}

/// Returns the changes to make to a group's configs on the destination. A key that the source does
/// not have is removed only if it is in `copied`, the keys that truemirror has set. So a config
/// that an operator has set stays.
pub fn config_changes(
    source: &Values,
    destination: &Values,
    copied: &BTreeSet<Arc<str>>,
) -> Vec<ConfigChange> {
    let to_set = source
        .iter()
        .filter(|(key, value)| destination.get(*key) != Some(value))
        .map(|(key, value)| (Arc::clone(key), Some(Arc::clone(value))));
    let to_remove = copied
        .iter()
        .filter(|key| destination.contains_key(*key) && !source.contains_key(*key))
        .map(|key| (Arc::clone(key), None));
    to_set.chain(to_remove).collect()
}

/// True if a switch or failover must set a synced group's offset to the `start` of the
/// destination's log. With a lower offset on the `destination`, or none, its consumers would apply
/// `auto.offset.reset`.
///
/// `are_synced` says that the final offset sync has succeeded. A group without an offset then has
/// none on the source either, and is left alone.
pub fn needs_reset_to_start(destination: Option<i64>, start: i64, are_synced: bool) -> bool {
    destination.map_or(!are_synced, |offset| offset < start)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn group_kinds_of_old_and_new_brokers_are_recognised() {
        for (protocol_type, group_type, kind) in [
            ("consumer", "", GroupKind::Consumer),
            ("", "", GroupKind::Consumer),
            ("consumer", "Classic", GroupKind::Consumer),
            ("", "Classic", GroupKind::Consumer),
            ("consumer", "Consumer", GroupKind::Consumer),
            ("share", "Share", GroupKind::Share),
            ("streams", "Streams", GroupKind::Consumer),
            ("connect", "", GroupKind::Other),
            ("connect", "Classic", GroupKind::Other),
            ("truemirror", "Classic", GroupKind::Other),
            ("consumer", "something new", GroupKind::Other),
        ] {
            let found = group_kind(protocol_type, group_type);
            assert_eq!(found, kind, "{protocol_type:?} {group_type:?}");
        }
    }

    #[test]
    fn synced_offsets_are_clamped_to_the_destination_log() {
        let commit = |offset, exact| OffsetVerdict::Commit { offset, exact };
        for (what, source, here, ours, log, verdict) in [
            ("the first time", 90, None, None, 0..=100, commit(90, true)),
            (
                "as before",
                90,
                Some(90),
                Some(90),
                0..=100,
                OffsetVerdict::Equal,
            ),
            (
                "it moved on",
                95,
                Some(90),
                Some(90),
                0..=100,
                commit(95, true),
            ),
            (
                "after a restart",
                95,
                Some(90),
                None,
                0..=100,
                commit(95, true),
            ),
            ("at the end", 100, None, None, 0..=100, commit(100, true)),
            (
                "the copy is behind",
                90,
                None,
                None,
                0..=50,
                commit(50, false),
            ),
            (
                "and catches up",
                90,
                Some(50),
                Some(50),
                0..=100,
                commit(90, true),
            ),
            (
                "retention was quicker",
                10,
                None,
                None,
                40..=100,
                commit(40, false),
            ),
            (
                "nothing is there yet",
                100,
                None,
                None,
                0..=0,
                commit(0, false),
            ),
            (
                "reset at the source",
                20,
                Some(90),
                Some(90),
                0..=100,
                commit(20, true),
            ),
            (
                "somebody read on here",
                20,
                Some(80),
                None,
                0..=100,
                OffsetVerdict::Ahead,
            ),
            (
                "since we wrote",
                20,
                Some(80),
                Some(10),
                0..=100,
                OffsetVerdict::Ahead,
            ),
            (
                "another client is behind the end of the log",
                20,
                Some(150),
                None,
                0..=100,
                commit(20, true),
            ),
            (
                "the copy lost its tail",
                90,
                Some(90),
                Some(90),
                0..=70,
                commit(70, false),
            ),
        ] {
            let found = offset_verdict(source, here, ours, &log);
            assert_eq!(found, verdict, "{what}");
        }
    }

    #[test]
    fn group_configs_follow_the_source_and_only_synced_keys_are_removed() {
        let values = |all: &[(&str, &str)]| -> Values {
            all.iter()
                .map(|&(key, value)| (key.into(), value.into()))
                .collect()
        };
        let source = values(&[("changed", "1"), ("equal", "1"), ("new", "1")]);
        let here = values(&[
            ("changed", "2"),
            ("equal", "1"),
            ("own", "2"),
            ("removed", "2"),
        ]);
        let copied = ["equal", "removed", "gone"].map(Arc::from).into();
        let changes = [
            ("changed", Some("1")),
            ("new", Some("1")),
            ("removed", None),
        ];
        let changes = changes.map(|(key, value)| (key.into(), value.map(Arc::from)));
        assert_eq!(config_changes(&source, &here, &copied), changes);
    }

    proptest! {
        #[test]
        fn a_synced_offset_is_within_the_log_and_never_rewinds_a_client(
            source in 0_i64..100, here in prop::option::of(0_i64..100), ours in prop::option::of(0_i64..100),
            start in 0_i64..50, length in 0_i64..50,
        ) {
            let log = start..=start + length;
            match offset_verdict(source, here, ours, &log) {
                OffsetVerdict::Commit { offset, exact } => {
                    prop_assert!(log.contains(&offset));
                    prop_assert_eq!(exact, offset == source);
                    prop_assert!(here.is_none_or(|here| here < offset || here > *log.end() || ours == Some(here)));
                }
                OffsetVerdict::Equal => prop_assert!(here.is_some_and(|here| log.contains(&here))),
                OffsetVerdict::Ahead => prop_assert!(here.is_some() && ours != here),
            }
        }
    }
}
