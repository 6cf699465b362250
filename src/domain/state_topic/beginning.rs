//! With `mirror.topics.start`, a mirror skips the existing records of its topics. This file holds
//! the source's end offsets from when the mirror first started. Only records below them may be
//! skipped, so topics and partitions created later are mirrored in full.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::state_topic::group_records::OffsetsByPartition;
use crate::state_topic::short_id::ShortId;
use crate::types::TopicId;

/// The end offsets of one topic when the mirror first started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldEnds {
    /// The id of the source topic.
    pub original: ShortId,
    pub ends: OffsetsByPartition,
}

/// The topics that the mirror selected when it first started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Beginning {
    pub topics: BTreeMap<Arc<str>, OldEnds>,
}

impl Beginning {
    /// Lowers the current `ends` of the topic with the id `original` to those from the mirror's
    /// first start. A newer topic, a recreated topic and a newer partition get 0.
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
    fn only_records_from_before_the_mirrors_first_start_may_be_skipped() {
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
