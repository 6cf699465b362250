//! Chooses the replication factor of a topic that truemirror creates, from the configuration, the
//! source topic and the number of running brokers.

use std::ops::RangeInclusive;

/// The replication factor of a request that leaves the choice to the brokers.
pub const BROKER_DEFAULT: i16 = -1;

/// The replication requirements of a topic that truemirror creates: a mirrored topic, a rescue
/// topic, or the replay journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// `mirror.topics.replication_factor`, or [`BROKER_DEFAULT`].
    pub configured: i16,
    /// The replication factor of the topic whose records the new topic gets.
    pub original: i16,
    /// The replication factor of the topic that the new topic replaces; 0 without such a topic.
    pub replaced: i16,
}

impl Replication {
    pub const fn is_configured(self) -> bool {
        self.configured > 0
    }

    /// Returns the replication factor that the topic should get on a cluster with enough brokers.
    /// If none is configured, a higher broker default is used instead.
    pub fn wanted(self) -> i16 {
        let asked = if self.is_configured() {
            self.configured
        } else {
            self.original
        };
        asked.max(self.replaced)
    }

    /// Returns the fewest replicas that the topic may get, even if the cluster's topic creation
    /// policy allows only fewer.
    pub fn required(self) -> i16 {
        let required = if self.is_configured() {
            self.configured
        } else {
            self.replaced
        };
        required.max(1)
    }

    /// True if the broker default is sufficient. `default` is `None` if it is unknown.
    pub fn is_met_by_default(self, default: Option<i16>) -> bool {
        !self.is_configured() && default.unwrap_or(1) >= self.wanted()
    }

    /// Returns the replication factors that the topic may get. The caller uses the highest one that
    /// the cluster accepts. That can be more than `running_brokers`, because a cluster's metadata
    /// omits the brokers that are down.
    ///
    /// If truemirror deletes and recreates a topic, the topic loses no replica unless the
    /// configuration asks for fewer. The recreation waits for the missing brokers instead.
    pub fn acceptable(self, running_brokers: usize) -> RangeInclusive<i16> {
        let running_brokers = i16::try_from(running_brokers).unwrap_or(i16::MAX);
        let lowest = self.wanted().min(running_brokers).max(self.required());
        lowest..=self.wanted().max(lowest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_topic_gets_as_many_replicas_as_its_source_and_the_topic_it_replaces() {
        let cases = [
            ("enough brokers", BROKER_DEFAULT, 3, 0, 5, 3..=3),
            ("a broker may be down", BROKER_DEFAULT, 3, 0, 2, 2..=3),
            ("the configuration decides", 1, 3, 0, 5, 1..=1),
            ("a recreated topic", BROKER_DEFAULT, 1, 2, 2, 2..=2),
            (
                "a recreation waits for a broker",
                BROKER_DEFAULT,
                1,
                3,
                2,
                3..=3,
            ),
            ("a recreation with a lower setting", 1, 1, 3, 2, 2..=3),
        ];
        for (case, configured, original, replaced, brokers, acceptable) in cases {
            let replication = Replication {
                configured,
                original,
                replaced,
            };
            assert_eq!(replication.acceptable(brokers), acceptable, "{case}");
        }
    }

    #[test]
    fn the_default_replication_factor_is_used_only_if_it_is_high_enough() {
        let of_original = |original| Replication {
            configured: BROKER_DEFAULT,
            original,
            replaced: 0,
        };

        assert!(of_original(1).is_met_by_default(None));
        assert!(of_original(2).is_met_by_default(Some(3)));
        assert!(!of_original(2).is_met_by_default(Some(1)));
        assert!(!of_original(2).is_met_by_default(None));
    }
}
