//! Encodes and decodes the data that sidecars exchange as members of one Kafka group, through which
//! they share the partitions. `domain::assign` computes the assignment.
//!
//! The group's protocol type is Kafka's "consumer", with our own assignor, [`PROTOCOL`].
//! `kafka-consumer-groups --describe` rejects groups of any other type, and for this type it shows
//! the partitions of each process. So the envelopes are those of consumers, following Kafka 4.4's
//! `ConsumerProtocolSubscription.json` and `ConsumerProtocolAssignment.json`: an int16 version,
//! then the body, never flexible. Our own data goes into their user data: an int16 version and a
//! flexible body.
//!
//! A newer version is read as the newest known one, as Kafka does it
//! (`ConsumerProtocol.deserializeVersion`). Further bytes are ignored, because newer versions only
//! add fields.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::types::{self, BrokerId, TopicPartition};

use super::bounded::{DecodeError, EncodeError, Reader, Writer};
use super::schema::{Field, Message, wire_struct};

/// The protocol type of the group.
pub const PROTOCOL_TYPE: &str = "consumer";

/// The name of the protocol (Kafka: of the assignor) that all members must support.
pub const PROTOCOL: &str = "truemirror";

wire_struct! {
    /// The data that a member sends when it joins.
    pub struct ConsumerProtocolSubscription {
        /// The topics that the member wants to consume.
        topics: Vec<Arc<str>> [0..],
        /// User data that will be passed back to the consumer: a [`MemberData`] of ours.
        user_data: Option<Bytes> [0..],
        /// The partitions that the member owns.
        owned_partitions: Vec<TopicPartitions> [1..],
        /// The generation id of the member.
        generation_id: i32 [2..] = -1,
        /// The rack id of the member.
        rack_id: Option<Arc<str>> [3..],
    }
}

wire_struct! {
    /// The data that a member receives.
    pub struct ConsumerProtocolAssignment {
        /// The list of topics and partitions assigned to this consumer.
        assigned_partitions: Vec<TopicPartitions> [0..],
        /// User data: a [`GroupData`] of ours.
        user_data: Option<Bytes> [0..],
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct TopicPartitions {
        /// The topic name.
        topic: Arc<str> [0..],
        /// The partition ids.
        partitions: Vec<i32> [0..],
    }
}

wire_struct! {
    /// The identity of a member, in the user data of its subscription.
    pub struct MemberData {
        /// The sidecar's id, which is its `group.instance.id`.
        sidecar_id: Arc<str> [0..],
        /// The destination broker on its host, -1 for none.
        broker_id: BrokerId [0..] = BrokerId(-1),
        /// The host at which the other sidecars reach it.
        host: Arc<str> [0..],
        /// The port there.
        port: i32 [0..],
        /// The version of its software.
        version: Arc<str> [0..],
        /// The fingerprint of its configuration, as the bits of an unsigned number.
        config_fingerprint: i64 [0..],
    }
    tagged {
        /// Its `state.topic`; null if its version does not send its mirrors.
        0 => state_topic: Option<Arc<str>> [0..],
        /// Its `state.partitions`.
        1 => state_partitions: i16 [0..],
        /// The mirrors in its configuration.
        2 => mirrors: Vec<MemberMirror> [0..],
    }
}

wire_struct! {
    /// A mirror of a member.
    pub struct MemberMirror {
        /// The mirror name.
        name: Arc<str> [0..],
        /// Its topics, so that a group leader without this mirror in its own configuration can
        /// assign them; null if they are unknown or not needed.
        topics: Option<Vec<MemberTopic>> [0..],
    }
}

wire_struct! {
    /// A topic of a member's mirror.
    pub struct MemberTopic {
        /// The topic name.
        name: Arc<str> [0..],
        /// The destination's leader of each partition, or -1.
        leaders: Vec<BrokerId> [0..],
        /// False if the mirror has stopped or rejected the topic.
        active: bool [0..],
    }
}

wire_struct! {
    /// The data for all members, in the user data of an assignment.
    pub struct GroupData {
        /// The fingerprint of the partitions and leaders that the group's leader has assigned, 0 if
        /// it did not know them. A restarted leader compares it to see whether anything is new.
        work_fingerprint: i64 [0..],
        /// True if this member must release partitions, and others wait until it has joined again
        /// without them. A process that was restarted meanwhile has nothing to release, and would
        /// not know that others wait.
        awaited: bool [0..],
        /// True if any member must release partitions, so that another generation follows soon.
        moving: bool [0..],
        /// All members.
        members: Vec<MemberData> [0..],
    }
}

macro_rules! versions {
    ($($message:ident $versions:expr, flexible from $flexible:expr;)+) => {$(
        impl Message for $message {
            const VERSIONS: RangeInclusive<i16> = $versions;
            const FIRST_FLEXIBLE: i16 = $flexible;
        }
    )+};
}

versions! {
    ConsumerProtocolSubscription 0..=3, flexible from i16::MAX;
    ConsumerProtocolAssignment 0..=3, flexible from i16::MAX;
    MemberData 0..=0, flexible from 0;
    GroupData 0..=0, flexible from 0;
}

/// Encodes the version number and the body of a message, in the newest version.
///
/// # Errors
/// If a length does not fit the protocol.
pub fn encode<M: Message>(message: &M) -> Result<Bytes, EncodeError> {
    let version = *M::VERSIONS.end();
    let mut w = Writer::new();
    w.put_i16(version);
    message.encode_body(version, &mut w);
    w.into_bytes()
}

/// Reads what [`encode`] wrote, in any version.
///
/// # Errors
/// If the bytes are truncated or malformed.
pub fn decode<M: Message>(bytes: Bytes) -> Result<M, DecodeError> {
    let mut r = Reader::new(bytes);
    r.at("version");
    let version = r.i16()?;

    let min = *M::VERSIONS.start();
    let max = *M::VERSIONS.end();
    if version < min {
        return Err(DecodeError::Version { version, min, max });
    }

    // Unlike a message of the protocol, the body need not end where we stop reading.
    <M as Field>::decode(M::layout(version.min(max)), &mut r)
}

/// Groups partitions by topic, sorted by topic name.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Vec<TopicPartitions> {
    let indexes = partitions.into_iter().map(|name| (name, name.partition));
    types::by_topic(indexes, |topic, partitions| TopicPartitions {
        topic,
        partitions,
    })
}

/// Flattens the result of `by_topic` into single partitions.
pub fn one_by_one(topics: &[TopicPartitions]) -> impl Iterator<Item = TopicPartition> {
    topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| TopicPartition::of(&topic.topic, *partition))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::Seed;

    fn survives<M: Message + Clone + PartialEq + std::fmt::Debug>() {
        let newest = *M::VERSIONS.end();
        for seed in 0..50 {
            let message = M::sample(M::layout(newest), &mut Seed(seed));
            let bytes = encode(&message).unwrap();
            assert_eq!(bytes[..2], newest.to_be_bytes());
            assert_eq!(decode::<M>(bytes.clone()), Ok(message.clone()));
            for cut in 0..bytes.len() {
                assert!(decode::<M>(bytes.slice(..cut)).is_err(), "cut at {cut}");
            }
            let mut newer = bytes.to_vec();
            newer[..2].copy_from_slice(&77_i16.to_be_bytes());
            newer.extend_from_slice(b"what a later version adds");
            assert_eq!(decode::<M>(newer.into()), Ok(message));
            let mut negative = bytes.to_vec();
            negative[0] = 0xff;
            assert!(decode::<M>(negative.into()).is_err());
            for at in 0..bytes.len() {
                let mut hostile = bytes[..at].to_vec();
                hostile.extend_from_slice(&[0x7f, 0xff, 0xff, 0xff, 0x0f]);
                // Decoding may succeed or fail, but it must not panic or allocate a huge amount.
                drop(decode::<M>(hostile.into()));
            }
        }
    }

    #[test]
    fn group_messages_round_trip_and_newer_versions_are_readable() {
        survives::<ConsumerProtocolSubscription>();
        survives::<ConsumerProtocolAssignment>();
        survives::<MemberData>();
        survives::<GroupData>();
    }

    #[test]
    fn a_subscription_of_the_first_version_is_read() {
        // Version 0: one topic "t", null user data.
        let bytes = Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0xff, 0xff, 0xff, 0xff]);
        let read: ConsumerProtocolSubscription = decode(bytes).unwrap();
        assert_eq!(read.topics, ["t".into()]);
        assert_eq!((read.user_data, read.generation_id), (None, -1));
    }

    #[test]
    fn partitions_round_trip_through_grouping_by_topic() {
        let tps = [("b", 2), ("a", 1), ("b", 0)].map(|(t, p)| TopicPartition::new(t, p));
        let topics = by_topic(&tps);
        let names: Vec<_> = topics
            .iter()
            .map(|t| (&*t.topic, t.partitions.len()))
            .collect();
        assert_eq!(names, [("a", 1), ("b", 2)]);
        let mut back: Vec<_> = one_by_one(&topics).collect();
        back.sort();
        let mut tps = tps.to_vec();
        tps.sort();
        assert_eq!(back, tps);
    }
}
