//! The records that a source had when a mirror with `mirror.topics.start` began. A late start may
//! leave out only these. Must not look up offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::state_topic::group_records::OffsetsByPartition;
use crate::state_topic::short_id::ShortId;
use crate::types::TopicId;

/// Where the logs of one topic ended at the beginning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldEnds {
    pub original: ShortId,
    pub ends: OffsetsByPartition,
}

/// The topics that the mirror selected at its beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Beginning {
    pub topics: BTreeMap<Arc<str>, OldEnds>,
}

impl Beginning {
    /// Lowers the present `ends` of the topic with the id `original` to its ends at the beginning.
    /// A later topic, a topic that was created again, and a later partition get 0.
    pub fn limit(&self, topic: &str, original: TopicId, ends: &mut OffsetsByPartition) {
        let noted = self.topics.get(topic);
        let noted = noted.filter(|noted| noted.original == ShortId::from(original));

        for (index, end) in ends {
            let old_end = noted.and_then(|noted| noted.ends.get(index));
            // A log that has become shorter has lost records, and can have new ones at any offset.
            *end = old_end.copied().filter(|old| *old <= *end).unwrap_or(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_from_before_the_beginning_may_be_left_out() {
        let [unknown, original, other] = [0, 1, 2].map(|byte| TopicId([byte; 16]));
        let old_ends = OldEnds {
            original: original.into(),
            ends: [(0, 7), (1, 70)].into(),
        };
        let beginning = Beginning {
            topics: [("old".into(), old_ends)].into(),
        };

        // Partition 1 has become shorter, and partition 2 is new.
        for (topic, id, wanted) in [
            ("old", original, [7, 0, 0]),
            ("old", other, [0, 0, 0]),
            ("old", unknown, [0, 0, 0]),
            ("later", original, [0, 0, 0]),
        ] {
            let mut ends = [(0, 50), (1, 50), (2, 50)].into();
            beginning.limit(topic, id, &mut ends);
            assert_eq!(Vec::from_iter(ends.into_values()), wanted, "{topic} {id:?}");
        }
    }
}
