//! Recognizes applications that keep their position somewhere other than in consumer offsets, such
//! as Flink checkpoints or Kafka Streams state directories. After a failover, such a position can
//! be ahead of the mirrored records, so the operator is warned. The applications are detected from
//! topic names, groups and transactional IDs.

use std::collections::BTreeMap;

use crate::topics::applications::{Application, application_of};

/// A position that can be ahead of the copies after a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutsidePosition {
    StreamsState,
    FlinkCheckpoint,
    ConnectOffsets,
    SchemaIds,
}

/// For each detected kind of position, a description of one topic, group or transactional ID that
/// indicates it.
pub type Signs = BTreeMap<OutsidePosition, String>;

/// A group as its group coordinator lists it. A group that only has offsets synced by truemirror
/// has no protocol type.
#[derive(Clone, Copy, Debug)]
pub struct GroupListing<'a> {
    pub id: &'a str,
    pub protocol_type: &'a str,
    pub group_type: &'a str,
}

impl OutsidePosition {
    pub const ALL: [Self; 4] = [
        Self::StreamsState,
        Self::FlinkCheckpoint,
        Self::ConnectOffsets,
        Self::SchemaIds,
    ];

    /// The stable name, used in JSON output and in responses from truemirror processes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::StreamsState => "streams-state-directory",
            Self::FlinkCheckpoint => "flink-checkpoint",
            Self::ConnectOffsets => "connect-source-offsets",
            Self::SchemaIds => "schema-ids",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let mut positions = Self::ALL.into_iter();
        positions.find(|position| position.name() == name)
    }

    pub fn of_topic(topic: &str) -> Option<Self> {
        match application_of(topic) {
            Some(Application::Streams) => Some(Self::StreamsState),
            Some(Application::Connect) => Some(Self::ConnectOffsets),
            Some(Application::SchemaRegistry) => Some(Self::SchemaIds),
            None => mentions_flink(topic).then_some(Self::FlinkCheckpoint),
        }
    }

    /// Recognizes an application by its group. Kafka Connect names the group of each sink
    /// `connect-` followed by the name of the connector.
    pub fn from_group(group: GroupListing<'_>) -> Option<Self> {
        if group.group_type.eq_ignore_ascii_case("streams") {
            Some(Self::StreamsState)
        } else if group.protocol_type == "connect" || group.id.starts_with("connect-") {
            Some(Self::ConnectOffsets)
        } else if group.protocol_type == "sr" {
            Some(Self::SchemaIds)
        } else {
            mentions_flink(group.id).then_some(Self::FlinkCheckpoint)
        }
    }

    /// Recognizes an application by a transactional ID. Flink's sink uses
    /// `<prefix>-<subtask>-<counter>`, and each sink has a subtask 0. The leader of a Connect
    /// cluster uses `connect-cluster-<group>`.
    pub fn from_transactional_id(id: &str) -> Option<Self> {
        let is_of_first_subtask = id
            .rsplit_once("-0-")
            .is_some_and(|(_, counter)| counter.parse::<u64>().is_ok());

        if id.starts_with("connect-cluster-") {
            Some(Self::ConnectOffsets)
        } else {
            (is_of_first_subtask || mentions_flink(id)).then_some(Self::FlinkCheckpoint)
        }
    }
}

/// True if the name contains the word "flink". That is only a guess, but Flink has no internal
/// topics, and leaves the names of its groups to the user.
fn mentions_flink(name: &str) -> bool {
    let mut words = name.split(|c: char| !c.is_ascii_alphabetic());
    words.any(|word| word.eq_ignore_ascii_case("flink"))
}

#[cfg(test)]
mod tests {
    use super::OutsidePosition::{ConnectOffsets, FlinkCheckpoint, SchemaIds, StreamsState};
    use super::*;

    #[test]
    fn applications_with_external_positions_are_detected_by_topic_name() {
        for (topic, expected) in [
            ("bank-sums-changelog", Some(StreamsState)),
            ("connect-offsets", Some(ConnectOffsets)),
            ("_schemas", Some(SchemaIds)),
            ("orders.Flink_out", Some(FlinkCheckpoint)),
            ("selflinks", None),
        ] {
            assert_eq!(OutsidePosition::of_topic(topic), expected, "{topic}");
        }
    }

    #[test]
    fn applications_with_external_positions_are_detected_by_group_type_or_name() {
        for (id, protocol_type, group_type, expected) in [
            ("bank", "streams", "Streams", Some(StreamsState)),
            ("workers", "connect", "classic", Some(ConnectOffsets)),
            ("connect-archive", "", "classic", Some(ConnectOffsets)),
            ("schema-registry", "sr", "", Some(SchemaIds)),
            ("flink-relay", "", "classic", Some(FlinkCheckpoint)),
            ("connections", "consumer", "consumer", None),
        ] {
            let group = GroupListing {
                id,
                protocol_type,
                group_type,
            };
            assert_eq!(OutsidePosition::from_group(group), expected, "{id}");
        }
    }

    #[test]
    fn applications_with_external_positions_are_detected_by_transactional_id() {
        for (id, expected) in [
            ("relay-0-17", Some(FlinkCheckpoint)),
            ("connect-cluster-workers", Some(ConnectOffsets)),
            ("orders-3-17", None),
            ("orders-0-east", None),
            ("orders-0", None),
        ] {
            assert_eq!(OutsidePosition::from_transactional_id(id), expected, "{id}");
        }
    }
}
