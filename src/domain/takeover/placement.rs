//! During a takeover, truemirror is registered as a broker, so the controller could place new
//! partitions of other topics on it. This file makes that unlikely, recognizes such *stray*
//! partitions, and chooses real brokers for them. The caller sends the requests.
//!
//! The controller (`StripedReplicaPlacer`) takes one broker of each rack in turn, and the fenced
//! brokers of a rack after its unfenced brokers. The first replica is never fenced. Only a
//! *cordon*, Kafka's flag against new replicas, excludes a broker entirely. But it also prevents a
//! reassignment from adding that broker to a partition.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::types::BrokerId;

/// The feature level of `metadata.version` 4.3-IV0, the first in which cordons have an effect.
const CORDONS_FROM: i16 = 30;

/// The level of 4.4-IV2, the newest `metadata.version` with which takeovers were tested. Followers
/// choose the versions of their requests by it, and truemirror must serve those.
const NEWEST_TESTED: i16 = 33;

/// A registered broker other than truemirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RealBroker {
    pub id: BrokerId,
    pub rack: Option<Arc<str>>,
    pub is_fenced: bool,
}

/// True if the controllers obey a cordon at this finalized `metadata.version`. Below it they accept
/// the cordon and ignore it.
pub fn obeys_cordon(metadata_version: Option<i16>) -> bool {
    metadata_version.is_some_and(|level| level >= CORDONS_FROM)
}

/// True if takeovers were tested with this finalized `metadata.version`.
pub fn is_tested(metadata_version: Option<i16>) -> bool {
    metadata_version.is_none_or(|level| level <= NEWEST_TESTED)
}

/// Chooses the rack in which truemirror registers, given the racks of the unfenced brokers. The
/// controller picks a fenced broker only after all unfenced ones of its rack, so truemirror is
/// least likely to be picked in the largest rack.
pub fn largest_rack(racks: &[Option<Arc<str>>]) -> Option<Arc<str>> {
    let size = |rack: &Option<Arc<str>>| racks.iter().filter(|other| *other == rack).count();
    racks.iter().min_by_key(|rack| Reverse(size(rack)))?.clone()
}

/// True if the controller, and not a takeover, may have placed this partition on truemirror. A
/// takeover always makes truemirror the first replica. The controller does that only if truemirror
/// has been unfenced without a cordon, which `was_open` says.
pub fn is_stray(own_id: BrokerId, replicas: &[BrokerId], was_open: bool) -> bool {
    replicas.contains(&own_id) && (was_open || replicas.first() != Some(&own_id))
}

/// True if a takeover may have added truemirror to these replicas: it is the first, and the
/// partition has more replicas than the topic needs. `fewest` is the smallest number of replicas
/// among the topic's partitions without truemirror. This tells truemirror from a real broker with
/// the same id, which also has partitions that do not look like this.
pub fn is_added(own_id: BrokerId, replicas: &[BrokerId], fewest: Option<usize>) -> bool {
    replicas.first() == Some(&own_id) && replicas.len() > fewest.unwrap_or(1)
}

/// Returns the replicas of a stray partition with a real broker in place of truemirror, if one is
/// free. An unfenced broker is preferred, then one in a rack with few replicas. `number` selects
/// among equally good brokers, to spread partitions over them.
pub fn without_us(
    own_id: BrokerId,
    replicas: &[BrokerId],
    brokers: &[RealBroker],
    number: usize,
) -> Vec<BrokerId> {
    let mut kept = replicas.to_vec();
    kept.retain(|id| *id != own_id);

    let (used, mut free): (Vec<&RealBroker>, Vec<&RealBroker>) = brokers
        .iter()
        .filter(|broker| broker.id != own_id)
        .partition(|broker| kept.contains(&broker.id));

    let cost = |broker: &RealBroker| {
        let in_rack = used.iter().filter(|other| other.rack == broker.rack);
        (broker.is_fenced, in_rack.count())
    };
    let lowest_cost = free.iter().copied().map(cost).min();
    free.retain(|broker| Some(cost(broker)) == lowest_cost);

    let chosen = number.checked_rem(free.len()).and_then(|at| free.get(at));
    kept.extend(chosen.map(|broker| broker.id));
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    const US: BrokerId = BrokerId(9);

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// One letter is one rack, and `-` is none.
    fn rack(letter: char) -> Option<Arc<str>> {
        (letter != '-').then(|| letter.to_string().into())
    }

    #[test]
    fn cordons_are_honored_from_metadata_version_4_3() {
        for (level, wanted) in [
            (None, false),
            (Some(25), false),
            (Some(29), false),
            (Some(30), true),
            (Some(33), true),
        ] {
            assert_eq!(obeys_cordon(level), wanted, "{level:?}");
        }
    }

    #[test]
    fn truemirror_registers_as_a_broker_in_the_largest_rack() {
        for (racks, wanted) in [
            ("", '-'),
            ("---", '-'),
            ("abc", 'a'),
            ("abb", 'b'),
            ("abcbcc", 'c'),
            ("a--", '-'),
            ("-aa", 'a'),
        ] {
            let all: Vec<_> = racks.chars().map(rack).collect();
            assert_eq!(largest_rack(&all), rack(wanted), "{racks}");
        }
    }

    #[test]
    fn only_an_extra_first_replica_is_recognized_as_truemirror_having_joined_as_a_broker() {
        for (replicas, fewest, wanted) in [
            (ids(&[9, 1, 2, 3]), Some(3), true),
            (ids(&[9, 1]), None, true),
            // The partitions of a real broker.
            (ids(&[9, 1, 2]), Some(3), false),
            (ids(&[1, 9, 2, 3]), Some(3), false),
            (ids(&[9]), None, false),
        ] {
            assert_eq!(is_added(US, &replicas, fewest), wanted, "{replicas:?}");
        }
    }

    #[test]
    fn the_controller_can_have_made_truemirror_the_first_replica_only_if_it_was_not_cordoned() {
        for (replicas, was_open, wanted) in [
            (ids(&[1, 2]), true, false),
            (ids(&[1, 9]), false, true),
            (ids(&[1, 9]), true, true),
            (ids(&[9, 1]), false, false),
            (ids(&[9, 1]), true, true),
            (ids(&[9]), true, true),
        ] {
            let found = is_stray(US, &replicas, was_open);
            assert_eq!(found, wanted, "{replicas:?} {was_open}");
        }
    }

    #[test]
    fn a_real_broker_replaces_truemirror_in_a_partition_that_the_controller_placed_on_it() {
        // (racks of brokers 1, 2 and so on; the fenced broker; replicas; number; new replicas)
        for (racks, fenced, replicas, number, wanted) in [
            ("---", 0, ids(&[1, 9, 2]), 0, ids(&[1, 2, 3])),
            ("---", 0, ids(&[9]), 0, ids(&[1])),
            ("---", 0, ids(&[9]), 4, ids(&[2])),
            ("aabb", 0, ids(&[1, 9]), 0, ids(&[1, 3])),
            ("aabb", 0, ids(&[9, 1]), 1, ids(&[1, 4])),
            ("aab", 3, ids(&[1, 9]), 0, ids(&[1, 2])),
            // The only free broker is fenced. It is chosen to keep the replication factor, although
            // the reassignment must wait for it.
            ("---", 3, ids(&[1, 2, 9]), 0, ids(&[1, 2, 3])),
            ("--", 0, ids(&[2, 1, 9]), 0, ids(&[2, 1])),
        ] {
            let brokers = (1..).zip(racks.chars()).map(|(id, letter)| RealBroker {
                id: BrokerId(id),
                rack: rack(letter),
                is_fenced: id == fenced,
            });
            let found = without_us(US, &replicas, &brokers.collect::<Vec<_>>(), number);
            assert_eq!(found, wanted, "{racks} {replicas:?}");
        }
    }
}
