//! How often a truemirror process checks whether changed partitions or leaders require a rebalance
//! of its group. Frequent checks give new partitions an owner sooner, but a rebalance disturbs
//! every member.

use std::time::Duration;

/// Other members learn of a rebalance from their heartbeats, so one can take this long.
const LONGEST: Duration = Duration::from_secs(1);

const SHORTEST: Duration = Duration::from_millis(20);

/// Each rebalance sends and assigns all partitions again.
const PER_PARTITION: Duration = Duration::from_micros(100);

/// The minimum time between two checks. New partitions have no owner until the next check. If the
/// group has one member, a rebalance disturbs nobody else, so the time then depends only on the
/// number of `partitions`.
pub fn check_spacing(members: usize, partitions: usize) -> Duration {
    if members != 1 {
        return LONGEST;
    }
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    let spacing = PER_PARTITION.saturating_mul(partitions);
    spacing.clamp(SHORTEST, LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sole_member_with_few_partitions_checks_often_for_a_rebalance() {
        for (members, partitions, millis) in [
            (1, 0, 20),
            (1, 56, 20),
            (1, 5_000, 500),
            (1, usize::MAX, 1_000),
            (2, 56, 1_000),
            (0, 0, 1_000),
        ] {
            let found = check_spacing(members, partitions);
            assert_eq!(found.as_millis(), millis, "{members}, {partitions}");
        }
    }
}
