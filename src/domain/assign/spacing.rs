//! How often a member checks whether changed work needs a new generation. Must not read a clock.

use std::time::Duration;

/// Other members learn of a generation from their heartbeats, so it can take as long as this.
const LONGEST: Duration = Duration::from_secs(1);

const SHORTEST: Duration = Duration::from_millis(20);

/// Each generation sends and assigns all partitions again.
const PER_PARTITION: Duration = Duration::from_micros(100);

/// The shortest time between two checks. New partitions have no owner until the next check. A
/// member that is alone disturbs no other member, so only the number of its `partitions` limits it.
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
    fn only_a_small_member_that_is_alone_checks_often() {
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
