//! The messages of KIP-1279 that change a mirror: start, stop, pause, resume and recover topics,
//! and delete a mirror. They follow the schemas of the KIP's prototype of July 2026
//! (RecoverMirrorTopics: August 2026). Fields marked "Ours" are truemirror extensions, with tags
//! from 1000 on.

use std::sync::Arc;

use truemirror_domain::types::TopicId;

use super::{MirrorResponse, TopicsResponse};
use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};
use crate::switch_record::{SwitchOptionsFields, SwitchResult};

/// The pattern that `--all` sends.
pub const ALL_TOPICS: &str = ".*";

/// The meaning of a request's `state_validation_offset`. KIP-1279 defines the offsets and -1. The
/// other three values are ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    /// The sender has checked the request against the state topic up to this offset.
    CheckedAt(i64),
    /// An operator's request, which applies to the current state.
    Current {
        /// Another process has forwarded it, so it must not be forwarded again.
        is_forwarded: bool,
        /// The command has found the source reachable.
        has_reached_source: bool,
    },
}

impl Validation {
    const CURRENT: i64 = -1;
    const SOURCE_REACHED: i64 = -2;
    const FORWARDED: i64 = i64::MAX;
    const FORWARDED_SOURCE_REACHED: i64 = i64::MAX - 1;

    /// For a request that a command sends.
    pub const fn of_command(has_reached_source: bool) -> Self {
        Self::Current {
            is_forwarded: false,
            has_reached_source,
        }
    }

    pub const fn from_offset(offset: i64) -> Self {
        match offset {
            0..Self::FORWARDED_SOURCE_REACHED => Self::CheckedAt(offset),
            _ => Self::Current {
                is_forwarded: offset > 0,
                has_reached_source: matches!(
                    offset,
                    Self::SOURCE_REACHED | Self::FORWARDED_SOURCE_REACHED
                ),
            },
        }
    }

    pub const fn offset(self) -> i64 {
        match self {
            Self::CheckedAt(offset) => offset,
            Self::Current {
                is_forwarded,
                has_reached_source,
            } => match (is_forwarded, has_reached_source) {
                (false, false) => Self::CURRENT,
                (false, true) => Self::SOURCE_REACHED,
                (true, false) => Self::FORWARDED,
                (true, true) => Self::FORWARDED_SOURCE_REACHED,
            },
        }
    }
}

/// True if a command with these patterns also applies to topics that are created later.
pub fn is_for_all(patterns: &[Arc<str>]) -> bool {
    patterns.iter().any(|pattern| &**pattern == ALL_TOPICS)
}

/// Extra information about an accepted change of a topic. The response of KIP-1279 has no field for
/// it, so it is sent as a fixed sentence in the error message field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicRemark {
    /// Confirms that stopping the topic will also raise its leader epochs, as requested.
    RaisesEpochs,
    /// `recover` retries nothing, and only dismisses the warning that producers wrote to the source
    /// after mirroring had stopped.
    AcknowledgesWrites,
    /// `recover` retries nothing, and only dismisses some other warning that needed an operator's
    /// action.
    AcknowledgesFinding,
    /// The source has deleted the stopped topic, and consumers there may be waiting for it.
    ConsumersMayWait,
}

impl TopicRemark {
    const ALL: [Self; 4] = [
        Self::RaisesEpochs,
        Self::AcknowledgesWrites,
        Self::AcknowledgesFinding,
        Self::ConsumersMayWait,
    ];

    /// Other versions compare these sentences, so they must not change.
    const fn sentence(self) -> &'static str {
        match self {
            Self::RaisesEpochs => "the stop raises the leader epochs",
            Self::AcknowledgesWrites => "the recovery acknowledges the writes after the stop",
            Self::AcknowledgesFinding => "acknowledges the task",
            Self::ConsumersMayWait => "consumers may be waiting for the deleted topic",
        }
    }
}

/// What a StopMirrorTopics request asks for. A command starts a switch with BeginSwitch, and the
/// process that has checked its readiness forwards it to the coordinator as StopMirrorTopics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopKind {
    Failover,
    Switch,
}

impl StopMirrorTopicsRequest {
    pub fn kind(&self) -> StopKind {
        if self.switch == SwitchOptionsFields::default() {
            StopKind::Failover
        } else {
            StopKind::Switch
        }
    }
}

impl MirrorTopicResult {
    pub fn remark(&self) -> Option<TopicRemark> {
        let message = self.error_message.as_deref()?;
        TopicRemark::ALL
            .into_iter()
            .find(|remark| remark.sentence() == message)
    }

    pub fn set_remark(&mut self, remark: TopicRemark) {
        self.error_message = Some(remark.sentence().into());
    }
}

wire_struct! {
    /// One topic to start.
    pub struct StartMirrorTopic {
        /// The id that the topic must have; zero: any.
        topic_id: TopicId [0..],
        /// The topic name.
        topic_name: Arc<str> [0..],
        /// The partitions that the source's topic has; 0: not known.
        num_partitions: i32 [0..],
    }
}

wire_struct! {
    /// The result for one topic, in every response of this file.
    pub struct MirrorTopicResult {
        /// The topic name.
        name: Arc<str> [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there was no error.
        error_message: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// A topic by its name.
    pub struct MirrorTopicName {
        /// The topic name.
        topic_name: Arc<str> [0..],
    }
}

/// Declares a call for topics of a mirror, with the `fields` and `tagged` fields that only its
/// request has, and the tagged fields of its `response`.
macro_rules! topic_call {
    (
        $(#[$meta:meta])*
        $name:literal key $key:literal: $request:ident<$topic:ident> => $response:ident
        $(fields { $($fields:tt)+ })?
        $(tagged { $($tagged:tt)+ })?
        $(response { $($results:tt)+ })?
    ) => {
        wire_api! {
            $name key $key, versions 0..=0, flexible from 0:
            $request => $response throttled
        }

        wire_struct! {
            $(#[$meta])*
            pub struct $request {
                mirror_name: Arc<str> [0..],
                topics: Vec<$topic> [0..],
                $($($fields)+)?
            }
            tagged {
                $($($tagged)+)?
                /// Ours: true for a dry run, which changes nothing.
                1000 => dry_run: bool [0..],
            }
        }

        wire_struct! {
            #[doc = concat!("The results for the topics (", $name, ").")]
            pub struct $response {
                throttle_time_ms: i32 [0..],
                /// The error of the whole call.
                error_code: ErrorCode [0..],
                error_message: Option<Arc<str>> [0..],
                topics: Vec<MirrorTopicResult> [0..],
            }
            $(tagged { $($results)+ })?
        }

        impl TopicsResponse for $response {
            fn of_topics(
                error_code: ErrorCode,
                error_message: Option<Arc<str>>,
                topics: Vec<MirrorTopicResult>,
            ) -> Self {
                Self {
                    topics,
                    ..Self::refused(error_code, error_message)
                }
            }
        }
    };
}

topic_call! {
    /// Starts to mirror topics.
    "StartMirrorTopics" key 95:
    StartMirrorTopicsRequest<StartMirrorTopic> => StartMirrorTopicsResponse
    fields {
        /// The offset of truemirror's state topic at which the sender checked this request; -1:
        /// apply it to the current state.
        state_validation_offset: i64 [0..] = -1,
    }
    tagged {
        /// Regular expressions for the whole names of further topics to start.
        0 => include_patterns: Vec<Arc<str>> [0..],
        /// Regular expressions for the whole names of topics to leave out.
        1 => exclude_patterns: Vec<Arc<str>> [0..],
    }
}

topic_call! {
    /// Stops mirroring topics, which makes them ordinary, writable topics.
    "StopMirrorTopics" key 96:
    StopMirrorTopicsRequest<MirrorTopicName> => StopMirrorTopicsResponse
    fields {
        /// The offset of truemirror's state topic at which the sender checked this request; -1:
        /// apply it to the current state.
        state_validation_offset: i64 [0..] = -1,
    }
    tagged {
        /// Regular expressions for the whole names of further topics to stop.
        0 => patterns: Vec<Arc<str>> [0..],
        /// Ours: requests a planned switch, which loses no records, instead of an immediate stop.
        /// The other fields then select no topic. See [`StopKind`].
        1020 => switch: SwitchOptionsFields [0..],
        /// Ours: raise the destination's leader epochs above those of the source. The result of
        /// each topic confirms this with a message and no error.
        1060 => raise_epochs: bool [0..],
        /// Ours: with `raise_epochs`, how long the elections may take, in milliseconds.
        1061 => epochs_timeout_ms: i64 [0..],
        /// Ours: do not raise the leader epochs, which a mirror without a prefix does by default.
        1062 => declines_epochs: bool [0..],
    }
    response {
        /// Ours: the response to `switch`.
        1020 => switch: SwitchResult [0..],
    }
}

topic_call! {
    /// Pauses topics, which stay read-only.
    "PauseMirrorTopics" key 102:
    PauseMirrorTopicsRequest<MirrorTopicName> => PauseMirrorTopicsResponse
    fields {
        /// The offset of truemirror's state topic at which the sender checked this request; -1:
        /// apply it to the current state.
        state_validation_offset: i64 [0..] = -1,
    }
}

topic_call! {
    /// Mirrors paused topics again.
    "ResumeMirrorTopics" key 103:
    ResumeMirrorTopicsRequest<MirrorTopicName> => ResumeMirrorTopicsResponse
    fields {
        /// The offset of truemirror's state topic at which the sender checked this request; -1:
        /// apply it to the current state.
        state_validation_offset: i64 [0..] = -1,
    }
}

topic_call! {
    /// Retries FAILED partitions now, even partitions without a planned retry.
    "RecoverMirrorTopics" key 106:
    RecoverMirrorTopicsRequest<MirrorTopicName> => RecoverMirrorTopicsResponse
    tagged {
        /// Ours: true if another process has forwarded the request to the coordinator.
        1050 => forwarded: bool [0..],
    }
}

wire_api! {
    "DeleteClusterMirror" key 104, versions 0..=0, flexible from 0:
    DeleteClusterMirrorRequest => DeleteClusterMirrorResponse throttled
}

wire_struct! {
    /// Asks to delete a mirror whose topics are all stopped (DeleteClusterMirror).
    pub struct DeleteClusterMirrorRequest {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// The offset of truemirror's state topic at which the sender checked this request; -1:
        /// apply it to the current state.
        state_validation_offset: i64 [0..] = -1,
    }
    tagged {
        /// Ours: true for a dry run, which changes nothing.
        1000 => dry_run: bool [0..],
    }
}

wire_struct! {
    /// The result of the deletion (DeleteClusterMirror).
    pub struct DeleteClusterMirrorResponse {
        /// The duration in milliseconds for which the request was throttled due to a quota
        /// violation, or zero if the request did not violate any quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The top-level error message, or null if there was no error.
        error_message: Option<Arc<str>> [0..],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_validation_keeps_its_offset() {
        let current = |is_forwarded, has_reached_source| Validation::Current {
            is_forwarded,
            has_reached_source,
        };
        for (offset, validation) in [
            (0, Validation::CheckedAt(0)),
            (i64::MAX - 2, Validation::CheckedAt(i64::MAX - 2)),
            (-1, current(false, false)),
            (-2, current(false, true)),
            (i64::MAX, current(true, false)),
            (i64::MAX - 1, current(true, true)),
        ] {
            assert_eq!(Validation::from_offset(offset), validation);
            assert_eq!(validation.offset(), offset);
        }
    }
}
