//! Computes which topics, partitions and configs the destination should have, from the state of
//! both clusters and the mirror's settings. `sync::topics` applies the result.

mod held;
mod identity;
mod new_topic;
mod refusals;
mod topic_set;
mod values;

pub use self::held::{HeldRule, held_configs, missing_holds, restored_configs};
pub use self::identity::{TopicIdentity, compare_topic_ids};
pub use self::new_topic::{Creation, Policy, TopicAction, creation, next_step};
pub use self::refusals::{another_source, belongs_to_its_owner, may_be_mirrored, refused_for};
pub use self::topic_set::{Hold, RefusedPartitions, TopicEntry, TopicGate, TopicSet};
pub(crate) use self::values::items;
pub use self::values::{
    ConfigChange, MAX_MESSAGE_BYTES, MIN_INSYNC_REPLICAS, SourceConfigs, Values, is_copied,
    max_message_bytes, never_copied, timestamp_limits, tombstones_kept,
};
pub(super) use self::values::{TIMESTAMP_LIMITS, UNCLEAN_ELECTION};

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::types::TopicId;

    fn values(pairs: &[(&str, &str)]) -> Values {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect()
    }

    fn source_of(own: &[(&str, &str)]) -> SourceConfigs {
        let mut effective = values(&[
            ("cleanup.policy", "delete"),
            ("max.message.bytes", "1048588"),
        ]);
        effective.extend(values(own));
        SourceConfigs {
            own: values(own),
            effective,
        }
    }

    #[test]
    fn partitions_are_only_ever_added() {
        for (source, destination, wanted) in [
            (3, None, TopicAction::Create),
            (3, Some(3), TopicAction::Nothing),
            (6, Some(3), TopicAction::Grow { to: 6 }),
        ] {
            assert_eq!(next_step(source, destination), wanted);
        }
        let TopicAction::Refuse { reason } = next_step(3, Some(5)) else {
            panic!("five are not three");
        };
        for part in ["has 5 partitions", "has 3", "delete the destination topic"] {
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn a_new_topic_gets_the_source_configs_and_the_mirroring_overrides() {
        let held = values(&[
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            ("max.message.bytes", "1048588"),
            ("message.timestamp.type", "CreateTime"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ]);
        type Pairs = &'static [(&'static str, &'static str)];
        let cases: [(Pairs, Pairs, &str); 8] = [
            (&[], &[], "nothing of its own"),
            (
                &[("segment.ms", "60000")],
                &[("segment.ms", "60000")],
                "copied",
            ),
            (&[("min.insync.replicas", "2")], &[], "excluded"),
            (&[("retention.ms", "1000")], &[], "held wins"),
            (
                &[("cleanup.policy", "compact")],
                &[("cleanup.policy", "compact,delete")],
                "compacted",
            ),
            (
                &[("max.message.bytes", "5000000")],
                &[("max.message.bytes", "5000000")],
                "large batches",
            ),
            (
                &[
                    ("remote.storage.enable", "true"),
                    ("local.retention.ms", "5"),
                ],
                &[],
                "tiers",
            ),
            (
                &[
                    ("message.timestamp.before.max.ms", "5"),
                    ("message.format.version", "2.8-IV1"),
                    ("leader.replication.throttled.replicas", "0:1"),
                ],
                &[],
                "of another time or cluster",
            ),
        ];
        let exclude = |key: &str| key == "min.insync.replicas";
        let policy = Policy {
            config_exclude: &exclude,
            replication_factor: 3,
        };
        for (own, differs, why) in cases {
            let created = creation(7, &source_of(own), policy);
            assert_eq!((created.partitions, created.replication_factor), (7, 3));
            let mut wanted = held.clone();
            wanted.extend(values(differs));
            assert_eq!(created.configs, wanted, "{why}");
        }
    }

    #[test]
    fn an_excluded_config_is_not_taken_from_the_source_at_creation_or_restore() {
        let exclude = |key: &str| key.starts_with("retention.");
        let policy = Policy {
            config_exclude: &exclude,
            replication_factor: -1,
        };
        let source = source_of(&[("retention.ms", "300000"), ("compression.type", "zstd")]);
        let created = creation(1, &source, policy).configs;
        assert!(!created.keys().any(|key| exclude(key)), "{created:?}");
        assert_eq!(&*created["compression.type"], "producer");

        let held = held_configs(&source.effective, &Values::new());
        let before = |key: &str| (key == "retention.bytes").then(|| "77".into());
        let restored: BTreeMap<_, _> = restored_configs(&source, &held, &exclude, &before)
            .into_iter()
            .collect();
        for (key, wanted) in [
            ("retention.ms", None),
            ("retention.bytes", Some("77")),
            ("compression.type", Some("zstd")),
            ("cleanup.policy", None),
        ] {
            assert_eq!(restored[key].as_deref(), wanted, "{key}");
        }
    }

    #[test]
    fn only_configs_that_would_harm_mirrored_records_are_overridden() {
        let good = [
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            ("max.message.bytes", "1048588"),
            ("message.timestamp.type", "CreateTime"),
            ("message.timestamp.before.max.ms", "9223372036854775807"),
            ("message.timestamp.after.max.ms", "9223372036854775807"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
            ("segment.ms", "1"),
        ];
        type Change = (&'static str, Option<&'static str>);
        type Pairs<'a> = &'a [(&'a str, &'a str)];
        let cases: [(Pairs<'_>, Change, Pairs<'_>); 10] = [
            (&[], ("segment.ms", Some("2")), &[]),
            (
                &[],
                ("retention.ms", Some("604800000")),
                &[("retention.ms", "-1")],
            ),
            (
                &[],
                ("message.timestamp.after.max.ms", Some("3600000")),
                &[("message.timestamp.after.max.ms", "9223372036854775807")],
            ),
            // Brokers before 3.6 do not know the key and would reject it.
            (&[], ("message.timestamp.after.max.ms", None), &[]),
            (
                &[],
                ("message.timestamp.difference.max.ms", Some("1")),
                &[("message.timestamp.difference.max.ms", "9223372036854775807")],
            ),
            (&[], ("max.message.bytes", Some("2000000")), &[]),
            (
                &[("max.message.bytes", "3000000")],
                ("max.message.bytes", Some("2000000")),
                &[("max.message.bytes", "3000000")],
            ),
            (
                &[("cleanup.policy", "compact")],
                ("cleanup.policy", Some("compact")),
                &[("cleanup.policy", "compact,delete")],
            ),
            (
                &[("cleanup.policy", "compact,delete")],
                ("cleanup.policy", Some("delete, compact")),
                &[],
            ),
            (
                &[],
                ("cleanup.policy", Some("compact")),
                &[("cleanup.policy", "delete")],
            ),
        ];
        for (source, (key, value), wanted) in cases {
            let mut destination = values(&good);
            destination.remove(key);
            destination.extend(value.map(|value| (key.into(), value.into())));
            let held = held_configs(&source_of(source).effective, &destination);
            let missing: Values = missing_holds(&held, &destination).into_iter().collect();
            assert_eq!(missing, values(wanted), "{key}={value:?}");
            destination.extend(missing);
            assert_eq!(missing_holds(&held, &destination), [], "set once is enough");
        }
    }

    #[test]
    fn a_topic_is_gone_if_two_metadata_responses_lack_it_or_it_has_a_new_id() {
        let none = TopicId([0; 16]);
        let one = TopicId([1; 16]);
        let two = TopicId([2; 16]);
        let recreated = TopicIdentity::Recreated {
            known: one,
            found: two,
        };
        for (known, found, missed, wanted) in [
            (one, Some(one), 0, TopicIdentity::Same),
            (one, Some(one), 1, TopicIdentity::Same),
            (one, None, 0, TopicIdentity::Missed),
            (one, None, 1, TopicIdentity::Deleted),
            (one, None, 2, TopicIdentity::Deleted),
            (one, Some(two), 0, recreated),
            (none, Some(two), 0, TopicIdentity::Same),
            (one, Some(none), 0, TopicIdentity::Same),
        ] {
            assert_eq!(compare_topic_ids(known, found, missed), wanted);
        }
    }

    #[test]
    fn a_different_source_cluster_is_accepted_only_if_its_id_is_configured() {
        for (configured, begun_with, is_another) in [
            (None, None, false),
            (None, Some("found"), false),
            (None, Some("old"), true),
            (Some("found"), Some("old"), false),
            (Some("old"), Some("old"), true),
            (Some("old"), Some("found"), true),
        ] {
            let reason = another_source("found", configured, begun_with);
            assert_eq!(
                reason.is_some(),
                is_another,
                "{configured:?} {begun_with:?}"
            );
            assert!(
                reason.is_none_or(|message| message.contains("found") && message.contains("old"))
            );
        }
    }

    #[test]
    fn internal_topics_are_never_mirrored() {
        for (topic, is_internal, wanted) in [
            ("orders", false, true),
            ("__mine", false, true),
            ("orders", true, false),
            ("__consumer_offsets", false, false),
            ("__mirror_state", false, false),
        ] {
            assert_eq!(may_be_mirrored(topic, is_internal), wanted, "{topic}");
        }
    }
}
