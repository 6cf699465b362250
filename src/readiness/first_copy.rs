//! Counts the offsets that the first copy of a topic still lacks. Must not send a request.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_inventory::TopicEnds;

pub(crate) fn sum_of_ends(ends: &OffsetsByPartition) -> i64 {
    ends.values().copied().fold(0, i64::saturating_add)
}

/// How far the copies of some topics have come, by the ends of their logs at both clusters.
pub(crate) struct CopyProgress<'l> {
    /// Leaves out the topics whose ends are unknown.
    pub(crate) ends: BySide<TopicEnds>,
    /// Only these topics of the destination count as copies. Another one can have other records.
    pub(crate) active_at_source: &'l BTreeSet<Arc<str>>,
}

impl CopyProgress<'_> {
    /// The sum of the ends of all copies.
    pub(crate) fn copied(&self) -> i64 {
        let topics = self.ends.destination.values();
        topics.map(sum_of_ends).fold(0, i64::saturating_add)
    }

    /// The offsets that a copy lacks below the ends that its source had when the copy began.
    pub(crate) fn rest_of_first_copy(&self, topic: &str, first_ends: &OffsetsByPartition) -> i64 {
        // A source that has lost its tail ends below its first ends, which no copy can reach then.
        let source_ends = self.ends.source.get(topic);
        let has_caught_up = source_ends.is_some_and(|ends| self.missing_below(topic, ends) == 0);
        if has_caught_up || !self.ends.destination.contains_key(topic) {
            return 0;
        }
        self.missing_below(topic, first_ends)
    }

    fn missing_below(&self, topic: &str, ends: &OffsetsByPartition) -> i64 {
        let copy = if self.active_at_source.contains(topic) {
            self.ends.destination.get(topic)
        } else {
            None
        };

        let missing = ends.iter().map(|(index, end)| {
            let copy_end = copy.and_then(|copy| copy.get(index)).copied().unwrap_or(0);
            end.saturating_sub(copy_end).max(0)
        });
        missing.fold(0, i64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ends of the partitions of a topic; `None` if they are unknown.
    type Row = Option<&'static [i64]>;

    fn ends(offsets: &[i64]) -> OffsetsByPartition {
        (0..).zip(offsets.iter().copied()).collect()
    }

    fn logs(
        source: Row,
        destination: Row,
        active_at_source: &BTreeSet<Arc<str>>,
    ) -> CopyProgress<'_> {
        let of_topic = |row: Row| {
            row.map(|row| ("orders".into(), ends(row)))
                .into_iter()
                .collect()
        };
        CopyProgress {
            ends: BySide {
                source,
                destination,
            }
            .map(of_topic),
            active_at_source,
        }
    }

    #[test]
    fn the_first_copy_ends_at_the_first_ends_or_at_the_end_of_the_source() {
        let active = ["orders".into()].into();
        let cases: [(_, Row, Row, _); 5] = [
            ("under way", Some(&[150]), Some(&[40]), 60),
            ("a silent source", None, Some(&[40]), 60),
            ("only a lag is left", Some(&[150]), Some(&[100]), 0),
            ("the source has lost its tail", Some(&[40]), Some(&[40]), 0),
            ("an unknown copy", Some(&[150]), None, 0),
        ];
        for (case, source, destination, expected) in cases {
            let rest =
                logs(source, destination, &active).rest_of_first_copy("orders", &ends(&[100]));
            assert_eq!(rest, expected, "{case}");
        }
    }
}
