//! Derives the producer ids that truemirror uses on the destination. They are computed, not
//! assigned by a broker, so every process uses the same id for a partition and can recognize its
//! batches.

use crate::types::{ProducerId, TopicPartition};

/// All our producer ids are at least this large.
const FIRST_ID: i64 = 1 << 62;

/// True if the id belongs to any truemirror mirror.
pub fn is_of_truemirror(producer_id: ProducerId) -> bool {
    producer_id.0 >= FIRST_ID
}

/// Our producer id for a partition. It is the same in every process and after every restart, and
/// far above the ids that brokers assign. It is an FNV-1a hash of `owner` (the mirror's name),
/// topic, partition and generation (unless that is 0), in the upper half of the positive range.
/// When an id runs out of epochs, the next generation yields a new id.
pub fn producer_id(owner: &str, partition: &TopicPartition, generation: i32) -> ProducerId {
    let number = partition.partition.to_be_bytes();
    let generation = match generation {
        0 => Vec::new(),
        later => later.to_be_bytes().to_vec(),
    };
    let parts = [
        owner.as_bytes(),
        &[0],
        partition.topic.as_bytes(),
        &[0],
        &number,
        &generation,
    ];

    let hash = parts
        .concat()
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
    let positive = i64::try_from(hash >> 2).unwrap_or(0);
    ProducerId(FIRST_ID | positive)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producer_ids_are_stable_and_far_above_broker_assigned_ids() {
        let id = producer_id("eu-to-us", &TopicPartition::new("orders", 3), 0);
        assert_eq!(
            id,
            producer_id("eu-to-us", &TopicPartition::new("orders", 3), 0)
        );
        // If this number changed, every mirror would mistake its own batches for those of another
        // producer.
        assert_eq!(id, ProducerId(PINNED));
        assert!(id.0 >= 1 << 62);
        for other in [
            producer_id("eu-to-us", &TopicPartition::new("orders", 4), 0),
            producer_id("eu-to-us", &TopicPartition::new("order", 3), 0),
            producer_id("eu-to-u", &TopicPartition::new("orders", 3), 0),
            producer_id("eu-to-us", &TopicPartition::new("orders", 3), 1),
            producer_id("eu-to-us", &TopicPartition::new("orders", 3), 2),
        ] {
            assert_ne!(id, other);
        }
    }

    const PINNED: i64 = 5_955_896_073_670_978_767;
}
