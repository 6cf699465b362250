//! Maps a mirror or a mirrored partition to the partition of the state topic that holds its
//! records, with the hash function of KIP-1279.

use crate::types::TopicPartition;

/// Java's `String.hashCode`: over UTF-16 code units, wrapping.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0_i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

/// `Utils.abs(hash) % partitions`, where Kafka's `abs` of the smallest int is 0. Returns 0 if there
/// are no partitions.
fn route(text: &str, partitions: i32) -> i32 {
    java_hash(text)
        .checked_abs()
        .unwrap_or(0)
        .checked_rem(partitions)
        .unwrap_or(0)
}

/// The state topic partition that holds the state of a mirror and of its topics.
pub fn of_mirror(mirror: &str, partitions: i32) -> i32 {
    route(mirror, partitions)
}

/// The state topic partition that holds the state of a mirrored partition. Uses the topic name,
/// because the id changes when the topic is recreated.
pub fn of_partition(mirror: &str, partition: &TopicPartition, partitions: i32) -> i32 {
    let text = format!("{mirror}:{}:{}", partition.topic, partition.partition);
    route(&text, partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_matches_javas_string_hash_code() {
        // What Java 17 prints for `"...".hashCode()`.
        for (text, hash) in [
            ("", 0),
            ("a", 97),
            ("eu-to-us", 2_087_694_291),
            ("polygenelubricants", i32::MIN),
            ("Grüße", 69_215_351),
            ("\u{1F600}", 1_772_899),
        ] {
            assert_eq!(java_hash(text), hash, "{text:?}");
        }
    }

    #[test]
    fn a_name_whose_hash_is_the_smallest_int_maps_to_state_topic_partition_0() {
        assert_eq!(of_mirror("polygenelubricants", 50), 0);
        assert_eq!(of_mirror("anything", 0), 0);
    }

    #[test]
    fn partitions_of_one_topic_are_spread_over_the_state_partitions() {
        let found: std::collections::BTreeSet<i32> = (0..50)
            .map(|index| of_partition("m", &TopicPartition::new("t", index), 50))
            .collect();
        assert!(found.len() > 20, "{found:?}");
        assert!(found.iter().all(|index| (0..50).contains(index)));
    }
}
