//! Tests only: checks our codec for every Kafka message and version against an independent
//! implementation, the kafka-protocol crate ("theirs"), in both directions. Also checks that
//! truncated, mutated and malicious bytes never cause a panic or a huge allocation.

use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable};
use regex::Regex;

use super::fetch::*;
use super::list_offsets::*;
use super::produce::*;
use super::sasl::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::bounded::{Reader, Writer};
use crate::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use crate::mirror_rpc::*;
use crate::schema::{Message, Seed};

/// Runs `$check::<ours>`, or `$check::<ours, theirs>`, for every message.
macro_rules! for_every_message {
    ($check:ident $($theirs:ident)?) => {
        for_every_message!(@ $check ($($theirs)?):
            FetchRequest FetchResponse
            ListOffsetsRequest ListOffsetsResponse ProduceRequest ProduceResponse
            SaslHandshakeRequest SaslHandshakeResponse ConsumerProtocolSubscription ConsumerProtocolAssignment)
    };
    (@ $check:ident $theirs:tt: $($message:ident)+) => {
        $( for_every_message!(@@ $check $theirs $message); )+
    };
    (@@ $check:ident () $message:ident) => {
        $check::<$message>(stringify!($message));
    };
    (@@ $check:ident (theirs) $message:ident) => {
        $check::<$message, theirs::$message>(stringify!($message));
    };
}

/// Runs `$check::<ours>` for every message of KIP-1279, which no other implementation has:
/// `tests/without_brokers/listener/frames.rs` has their bytes.
macro_rules! for_every_mirror_message {
    ($check:ident) => {
        for_every_message!(@ $check ():
            StartMirrorTopicsRequest StartMirrorTopicsResponse StopMirrorTopicsRequest StopMirrorTopicsResponse
            ListClusterMirrorsRequest ListClusterMirrorsResponse DescribeClusterMirrorsRequest
            DescribeClusterMirrorsResponse ReadMirrorStatesRequest ReadMirrorStatesResponse
            WriteMirrorStatesRequest WriteMirrorStatesResponse PauseMirrorTopicsRequest PauseMirrorTopicsResponse
            ResumeMirrorTopicsRequest ResumeMirrorTopicsResponse DeleteClusterMirrorRequest
            DeleteClusterMirrorResponse RecoverMirrorTopicsRequest RecoverMirrorTopicsResponse)
    };
}

fn bytes_of<M: Message>(message: &M, version: i16) -> Bytes {
    let mut writer = Writer::new();
    message.encode_body(version, &mut writer);
    writer.into_bytes().unwrap()
}

/// Extracts every scalar field from `Debug` output as "name: value". This ignores newtypes,
/// options, struct names and the order of tagged fields, all of which differ between the two
/// implementations.
fn facts(debug: &str) -> Vec<String> {
    static PATTERNS: LazyLock<[Regex; 7]> = LazyLock::new(|| {
        [
            r#"b"((?:[^"\\]|\\.)*)""#,
            r"(?:[A-Z_]{4,}|unknown error) \((-?\d+)\)",
            r"(?:TopicId|Uuid)\(\[([\d, ]+)\]\)",
            r"([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})",
            r"RecordSlices\(\[(\w*)\]\)",
            r"((?:[A-Z]\w*)?\(|\))",
            r#"(\w+: (?:\[[-\w", ]*\]|None|[-a-z0-9"][-\w"]*))"#,
        ]
        .map(|pattern| Regex::new(pattern).unwrap())
    });
    let [bytes, code, topic_id, uuid, slices, wrapper, scalar] = &*PATTERNS;
    let replaced = |text: &str, pattern: &Regex, by: fn(&str) -> String| {
        let by = |found: &regex::Captures<'_>| by(&found[1]);
        pattern.replace_all(text, by).into_owned()
    };
    let hex = |text: &str| text.bytes().map(|byte| format!("{byte:02x}")).collect();
    let text = replaced(debug, bytes, hex);
    let text = replaced(&text, code, str::to_owned);
    let text = replaced(&text, topic_id, |list| {
        let bytes = list.split(", ").map(|byte| byte.parse().unwrap());
        bytes.map(|byte: u8| format!("{byte:02x}")).collect()
    });
    let text = replaced(&text, uuid, |uuid| uuid.replace('-', ""));
    let text = replaced(&text, slices, str::to_owned);
    let text = replaced(&text, wrapper, |_| String::new());
    // kafka-protocol cannot name a field after the keyword `match`.
    let text = text.replace("_match: ", "match: ");
    let facts = scalar.find_iter(&text);
    facts.map(|fact| fact.as_str().to_owned()).collect()
}

fn round_trips_through_theirs<O, T>(name: &str)
where
    O: Message + std::fmt::Debug + PartialEq,
    T: Encodable + Decodable + std::fmt::Debug,
{
    for version in O::VERSIONS {
        for seed in 0..100 {
            let ours = O::sample(O::layout(version), &mut Seed(seed));
            let bytes = bytes_of(&ours, version);
            let mut left = bytes.clone();
            let theirs = T::decode(&mut left, version).unwrap_or_else(|error| {
                panic!("{name} v{version} seed {seed}: {error}\n{ours:#?}")
            });
            assert!(
                left.is_empty(),
                "{name} v{version} seed {seed}: bytes left over"
            );
            let mut again = BytesMut::new();
            theirs.encode(&mut again, version).unwrap();
            let back =
                O::decode_body(version, &mut Reader::new(again.freeze())).unwrap_or_else(|error| {
                    panic!("{name} v{version} seed {seed}: {error}\n{ours:#?}")
                });
            assert_eq!(back, ours, "{name} v{version} seed {seed}");
            // Comparing field names and values is slow, and a few seeds are enough for it.
            if seed >= 12 {
                continue;
            }
            let ours = format!("{ours:?}");
            let theirs = format!("{theirs:?}");
            let mut only_theirs = facts(&theirs);
            for fact in facts(&ours) {
                let at = only_theirs.iter().position(|theirs| *theirs == fact);
                let at = at.unwrap_or_else(|| panic!("{name} v{version} seed {seed}: {fact}"));
                only_theirs.remove(at);
            }
            // Their structs also have the fields of versions that we do not support. These must
            // keep their defaults.
            for fact in only_theirs {
                let untouched = [
                    "0",
                    "-1",
                    "None",
                    "false",
                    "[]",
                    "\"\"",
                    "00000000000000000000000000000000",
                    "9223372036854775807",
                ];
                let value = fact.split_once(": ").unwrap().1;
                assert!(
                    untouched.contains(&value),
                    "{name} v{version} seed {seed}: {fact}"
                );
            }
        }
    }
}

#[test]
fn every_message_round_trips_through_the_kafka_protocol_crate() {
    for_every_message!(round_trips_through_theirs theirs);
}

fn round_trips<O>(name: &str)
where
    O: Message + std::fmt::Debug + PartialEq,
{
    for version in O::VERSIONS {
        for seed in 0..100 {
            let ours = O::sample(O::layout(version), &mut Seed(seed));
            let mut bytes = Reader::new(bytes_of(&ours, version));
            let back = O::decode_body(version, &mut bytes);
            assert_eq!(back, Ok(ours), "{name} v{version} seed {seed}");
        }
    }
}

#[test]
fn every_mirror_message_round_trips() {
    for_every_mirror_message!(round_trips);
}

fn bad_bytes_are_errors<O: Message>(name: &str) {
    for version in O::VERSIONS {
        let mut seed = Seed(17);
        for _ in 0..40 {
            let good = bytes_of(&O::sample(O::layout(version), &mut seed), version);
            for cut in 0..good.len() {
                let read = O::decode_body(version, &mut Reader::new(good.slice(..cut)));
                assert!(read.is_err(), "{name} v{version}: cut at {cut} was taken");
            }
            let mut longer = good.to_vec();
            longer.push(0);
            let mut longer = Reader::new(longer.into());
            O::decode_body(version, &mut longer).unwrap();
            assert!(longer.finish().is_err(), "{name} v{version}: read too far");
            let mut mutated = good.to_vec();
            for _ in 0..=seed.next_bits() % 4 {
                let bits = seed.next_bits().to_le_bytes();
                let at = usize::from(u16::from_le_bytes([bits[0], bits[1]])) % mutated.len().max(1);
                if let Some(byte) = mutated.get_mut(at) {
                    *byte = bits[2];
                }
            }
            // Decoding may succeed or fail, but it must not panic, abort or hang.
            drop(O::decode_body(version, &mut Reader::new(mutated.into())));
            let noise: Vec<u8> = (0..seed.next_bits() % 200)
                .map(|_| seed.next_bits().to_le_bytes()[0])
                .collect();
            drop(O::decode_body(version, &mut Reader::new(noise.into())));
        }
    }
}

#[test]
fn truncated_mutated_and_random_bytes_never_panic() {
    for_every_message!(bad_bytes_are_errors);
    for_every_mirror_message!(bad_bytes_are_errors);
}

/// Writes the largest possible count at every position of a valid message, so that every array
/// count and length field is hit.
fn hostile_counts_are_errors<O: Message>(name: &str) {
    const COMPACT: &[u8] = &[0xff, 0xff, 0xff, 0xff, 0x0f];
    const CLASSIC: &[u8] = &[0x7f, 0xff, 0xff, 0xff];
    let mut refused = 0;
    for version in O::VERSIONS {
        let mut seed = Seed(5);
        for _ in 0..4 {
            let good = bytes_of(&O::sample(O::layout(version), &mut seed), version);
            for at in 0..good.len() {
                for count in [COMPACT, CLASSIC] {
                    // Once replacing a single byte, and once overwriting as many bytes as the count
                    // has.
                    for skip in [1, count.len()] {
                        let mut bytes = good[..at].to_vec();
                        bytes.extend_from_slice(count);
                        bytes.extend_from_slice(good.get(at + skip..).unwrap_or_default());
                        if O::decode_body(version, &mut Reader::new(bytes.into())).is_err() {
                            refused += 1;
                        }
                    }
                }
            }
        }
    }
    assert!(refused > 0, "{name}: nothing was refused");
}

#[test]
fn a_huge_count_at_any_position_never_causes_a_huge_allocation() {
    for_every_message!(hostile_counts_are_errors);
    for_every_mirror_message!(hostile_counts_are_errors);
}
