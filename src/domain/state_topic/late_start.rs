//! A copy that begins behind the start of its source. Must not look up offsets.

use crate::state_topic::group_records::Ends;
use crate::types::TopicId;

/// `mirror.topics.start`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    #[default]
    Earliest,
    Latest,
    /// Milliseconds since 1970.
    Time(i64),
}

/// In the note of a late start, these places have a half of the topic ids of the original and of the copy.
const IDS: [i32; 2] = [-1, -2];

fn half(id: TopicId) -> i64 {
    id.0.last_chunk().copied().map_or(0, i64::from_be_bytes)
}

/// The note for these first offsets. `ids` has the original first.
pub fn note(mut offsets: Ends, ids: [TopicId; 2]) -> Ends {
    offsets.extend(IDS.into_iter().zip(ids.map(half)));
    offsets
}

/// The first offset of the copy of a partition. 0 if one of the topics has been replaced, so that no record is left out by mistake.
pub fn first_offset(note: &Ends, partition: i32, ids: [TopicId; 2]) -> i64 {
    let are_same = IDS
        .iter()
        .zip(ids)
        .all(|(place, id)| id.is_zero() || note.get(place) == Some(&half(id)));
    note.get(&partition)
        .copied()
        .filter(|_| are_same)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_holds_only_for_its_topics_and_partitions() {
        let [unknown, original, copy, other] = [0, 1, 2, 3].map(|byte| TopicId([byte; 16]));
        let note = note([(0, 7)].into(), [original, copy]);
        for (partition, ids, wanted) in [
            (0, [original, copy], 7),
            (0, [unknown, copy], 7),
            (1, [original, copy], 0),
            (0, [other, copy], 0),
            (0, [original, other], 0),
        ] {
            assert_eq!(first_offset(&note, partition, ids), wanted);
        }
    }
}
