//! Works out, during a migration, on which cluster a consumer group reads a topic, how much lag it
//! has, and how far its offsets on the other cluster trail.

use crate::side::{BySide, Side};
use crate::state_topic::group_records::OffsetsByPartition;

/// The position of one group in one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPosition {
    pub reads_on: Side,
    /// The group's total lag, measured against the log end offsets on the active cluster; `None` if
    /// these are unknown.
    pub lag: Option<i64>,
    /// How far its offsets on the other cluster are behind; `None` if one is missing there.
    pub behind: Option<i64>,
}

impl GroupPosition {
    /// Works out the position from the group's offsets and members on both clusters. `log_ends` are
    /// the log end offsets on the `active` cluster of the topic.
    pub fn of(
        offsets: &BySide<OffsetsByPartition>,
        has_members: BySide<bool>,
        active: Side,
        log_ends: Option<&OffsetsByPartition>,
    ) -> Self {
        let standby = active.other();
        let progress = offsets
            .as_ref()
            .map(|own| own.values().copied().reduce(i64::saturating_add));
        let reads_standby = if has_members[active] == has_members[standby] {
            progress[standby] > progress[active]
        } else {
            has_members[standby]
        };
        let reads_on = if reads_standby { standby } else { active };

        let own = offsets[reads_on].iter();
        let other = &offsets[reads_on.other()];
        let lags = own
            .clone()
            .map(|(index, at)| Some(log_ends?.get(index)?.saturating_sub(*at)));
        let distances = own.map(|(index, at)| Some(at.saturating_sub(*other.get(index)?)));
        Self {
            reads_on,
            lag: total(lags),
            behind: total(distances),
        }
    }
}

/// The sum of the positive distances; `None` if one is unknown, or if there is none.
fn total(distances: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    let known: Vec<i64> = distances.collect::<Option<_>>()?;
    known
        .into_iter()
        .map(|distance| distance.max(0))
        .reduce(i64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the position of a group without members and with these offsets. The topic is active
    /// on the destination, and its log ends at 500.
    fn idle_group(source: i64, destination: Option<i64>) -> GroupPosition {
        let offsets = BySide {
            source: Some(source),
            destination,
        };
        let offsets = offsets.map(|offset| offset.map(|at| (0, at)).into_iter().collect());
        GroupPosition::of(
            &offsets,
            BySide::default(),
            Side::Destination,
            Some(&[(0, 500)].into()),
        )
    }

    #[test]
    fn an_idle_group_is_attributed_to_the_cluster_with_its_higher_offsets() {
        let stayed = GroupPosition {
            reads_on: Side::Source,
            lag: Some(20),
            behind: Some(95),
        };

        assert_eq!(idle_group(480, Some(385)), stayed);
        assert_eq!(idle_group(385, Some(480)).reads_on, Side::Destination);
    }

    #[test]
    fn a_group_without_an_offset_on_the_other_cluster_is_not_reported_as_in_sync() {
        assert_eq!(idle_group(0, None).behind, None);
    }
}
