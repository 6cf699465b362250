//! Handles topics and partitions that were added on the source shortly before a stop. It decides
//! whether the stop waits until they are mirrored too, and for how long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::failover::source_liveness::RECORDS;
use crate::state_topic::state::PartitionState;
use crate::state_topic::values::Addition;

/// The result of reading the source's topic metadata for a stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listing {
    /// The partition count of each topic that the mirror replicates, or is about to.
    Topics(BTreeMap<Arc<str>, i32>),
    /// The listing is late or has failed. The source may be alive.
    Unknown,
    /// The source is down, or another cluster has replaced it.
    Gone,
}

impl Listing {
    /// Returns whether the stop of a topic that is already mirrored must wait for new partitions.
    /// If the listing is unknown, it waits. `state` gives the stored state of a partition.
    pub fn addition(&self, topic: &str, state: impl Fn(i32) -> PartitionState) -> Option<Addition> {
        let waits = match self {
            Self::Topics(topics) => {
                let partitions = topics.get(topic).copied().unwrap_or(0);
                (0..partitions).any(|index| is_new(state(index)))
            }
            Self::Unknown => true,
            Self::Gone => false,
        };
        waits.then_some(Addition::Partitions)
    }
}

/// True for a partition whose copy has not begun.
pub fn is_new(state: PartitionState) -> bool {
    matches!(
        state,
        PartitionState::Unknown | PartitionState::LogTruncation
    )
}

/// The facts that decide how long a stop keeps waiting for new partitions.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// Time since this process saw the stop.
    pub lasted: Duration,
    /// Time since the last response of the source; `None` before the first.
    pub unheard: Option<Duration>,
    pub is_source_down: bool,
    /// The source responded while the operator's switch or failover request was being handled,
    /// before this process saw the stop.
    pub has_answered_command: bool,
    /// An operator has ended the wait for the source.
    pub is_abandoned: bool,
}

impl Wait {
    /// Why the stop must continue without the new partitions; `None` while it waits. A source
    /// that has responded during the stop gets the full timeout.
    pub fn is_over(self) -> Option<&'static str> {
        let unheard = self.unheard.unwrap_or(Duration::MAX);
        let has_answered = self.has_answered_command || unheard < self.lasted;

        if self.is_abandoned {
            Some("an operator cancelled the wait")
        } else if self.is_source_down && !has_answered {
            Some("the source is unreachable")
        } else if self.lasted > RECORDS {
            Some("the partitions did not become MIRRORING within a minute")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use PartitionState::{Failed, LogTruncation, Mirroring, Unknown};

    use super::*;

    #[test]
    fn a_failover_waits_for_new_partitions_that_have_not_started_mirroring() {
        let listed = Listing::Topics([("t".into(), 2)].into());
        for (listing, second, waits) in [
            (&listed, Mirroring, false),
            (&listed, Failed, false),
            (&listed, Unknown, true),
            (&listed, LogTruncation, true),
            (&Listing::Unknown, Mirroring, true),
            (&Listing::Gone, Unknown, false),
        ] {
            let state = |index| if index == 1 { second } else { Mirroring };
            let found = listing.addition("t", state);
            assert_eq!(found.is_some(), waits, "{listing:?} {second}");
        }
        assert_eq!(listed.addition("deleted", |_| Unknown), None);
    }

    #[test]
    fn the_wait_for_new_partitions_ends_if_the_source_is_down_or_after_a_minute() {
        for (lasted, unheard, is_source_down, is_over) in [
            (0, None, false, false),
            (0, Some(600), true, true),
            (11, Some(600), false, false),
            (2, Some(0), false, false),
            (30, Some(20), true, false),
            (59, Some(0), false, false),
            (61, Some(0), false, true),
        ] {
            let wait = Wait {
                lasted: Duration::from_secs(lasted),
                unheard: unheard.map(Duration::from_secs),
                is_source_down,
                has_answered_command: false,
                is_abandoned: false,
            };
            assert_eq!(wait.is_over().is_some(), is_over, "{wait:?}");

            let answered = Wait {
                has_answered_command: true,
                ..wait
            };
            assert_eq!(answered.is_over().is_some(), lasted > 60, "{wait:?}");

            let abandoned = Wait {
                is_abandoned: true,
                ..wait
            };
            assert!(abandoned.is_over().is_some(), "{wait:?}");
        }
    }
}
