//! Handles a consumer group that keeps reading a topic on the old cluster after the topic was
//! switched, and moves later. It decides which of the group's offsets to carry over to the new
//! cluster.
//!
//! Offsets are identical on both clusters, so progress on the old one is valid on the new one as
//! far as both logs match. An offset is only ever moved forward, and only replaces one that
//! truemirror committed. A group therefore never skips a record, and never loses progress or a
//! reset on the new cluster.

/// The committed offsets of a group in one partition of a moved topic.
#[derive(Clone, Copy, Debug)]
pub struct LateOffset {
    pub on_old: i64,
    pub on_new: Option<i64>,
    /// `on_new` was committed by truemirror, at the switch or later, and not by a client.
    pub is_copy: bool,
}

/// Why a group's progress is not carried over in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeftOut {
    /// The topic was not moved by a planned switch, or its mirroring has been ended permanently.
    NotSwitched,
    /// The group has active members on the new cluster.
    HasMembers,
    /// The group's offset on the new cluster may have been committed by a client.
    Changed,
    /// The logs are not known to be identical up to the group's offset.
    LogsDiffer,
}

#[derive(Clone, Copy, Debug)]
pub struct CarryFacts {
    /// A planned switch has moved the topic.
    pub is_switched: bool,
    pub has_members_on_new: bool,
    /// Both logs are known to be equal below this offset.
    pub equal_end: i64,
}

/// The offset to commit on the new cluster, if any, and why it falls short of the old cluster's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Carry {
    pub commit: Option<i64>,
    pub left_out: Option<LeftOut>,
}

impl LateOffset {
    pub fn is_ahead_on_old(self) -> bool {
        Some(self.on_old) > self.on_new
    }

    pub fn carry(self, facts: CarryFacts) -> Carry {
        if !self.is_ahead_on_old() {
            return Carry::default();
        }
        if let Some(cause) = self.blocker(facts) {
            return Carry {
                commit: None,
                left_out: Some(cause),
            };
        }

        let offset = self.on_old.min(facts.equal_end);
        Carry {
            commit: (Some(offset) > self.on_new).then_some(offset),
            left_out: (offset < self.on_old).then_some(LeftOut::LogsDiffer),
        }
    }

    /// Returns why the offset must not be carried over. A missing offset on the new cluster does
    /// not count as changed by a client, because Kafka expires the synced offsets after a week.
    fn blocker(self, facts: CarryFacts) -> Option<LeftOut> {
        if !facts.is_switched {
            Some(LeftOut::NotSwitched)
        } else if facts.has_members_on_new {
            Some(LeftOut::HasMembers)
        } else {
            (self.on_new.is_some() && !self.is_copy).then_some(LeftOut::Changed)
        }
    }
}

impl LeftOut {
    /// Returns the reason as text for a message, in which "there" is the new cluster.
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::NotSwitched => {
                "the topic is finished, or was moved by a failover or an older version"
            }
            Self::HasMembers => "the group has active members there",
            Self::Changed => "its offsets there may have changed since the switch",
            Self::LogsDiffer => "the logs are not known to be identical up to its offsets",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAYED: LateOffset = LateOffset {
        on_old: 480,
        on_new: Some(385),
        is_copy: true,
    };
    const EQUAL: CarryFacts = CarryFacts {
        is_switched: true,
        has_members_on_new: false,
        equal_end: 500,
    };

    #[test]
    fn progress_on_the_old_cluster_after_a_switch_replaces_a_synced_or_expired_offset() {
        let expired = LateOffset {
            on_new: None,
            is_copy: false,
            ..STAYED
        };

        for offset in [STAYED, expired] {
            assert_eq!(
                offset.carry(EQUAL),
                Carry {
                    commit: Some(480),
                    left_out: None
                }
            );
        }
    }

    #[test]
    fn a_lower_offset_on_the_old_cluster_never_rewinds_a_group_on_the_new_cluster() {
        assert_eq!(
            LateOffset {
                on_old: 300,
                ..STAYED
            }
            .carry(EQUAL),
            Carry::default()
        );
    }

    #[test]
    fn an_offset_from_the_old_cluster_is_capped_where_the_logs_may_differ() {
        for (equal_end, commit) in [(400, Some(400)), (385, None), (0, None)] {
            let left_out = Some(LeftOut::LogsDiffer);

            assert_eq!(
                STAYED.carry(CarryFacts { equal_end, ..EQUAL }),
                Carry { commit, left_out }
            );
        }
    }

    #[test]
    fn an_offset_from_the_old_cluster_that_is_not_synced_comes_with_a_reason() {
        for (offset, facts, cause) in [
            (
                LateOffset {
                    is_copy: false,
                    ..STAYED
                },
                EQUAL,
                LeftOut::Changed,
            ),
            (
                STAYED,
                CarryFacts {
                    has_members_on_new: true,
                    ..EQUAL
                },
                LeftOut::HasMembers,
            ),
            (
                STAYED,
                CarryFacts {
                    is_switched: false,
                    ..EQUAL
                },
                LeftOut::NotSwitched,
            ),
        ] {
            assert_eq!(
                offset.carry(facts),
                Carry {
                    commit: None,
                    left_out: Some(cause)
                }
            );
        }
    }
}
