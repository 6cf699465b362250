//! The ReadMirrorStates and WriteMirrorStates messages of KIP-1279. The owner of a partition sends
//! them to its coordinator. They follow the schemas on the KIP's page (June 2026) field by field.
//! Fields marked "Ours" are truemirror extensions, with tags from 1000 on.

use std::sync::Arc;

use truemirror_domain::reasons::Reason;
use truemirror_domain::types::TopicId;

use crate::error_code::ErrorCode;
use crate::history_record::HistoryFields;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "ReadMirrorStates" key 100, versions 0..=0, flexible from 0:
    ReadMirrorStatesRequest => ReadMirrorStatesResponse throttled
}

wire_api! {
    "WriteMirrorStates" key 101, versions 0..=0, flexible from 0:
    WriteMirrorStatesRequest => WriteMirrorStatesResponse throttled
}

wire_struct! {
    /// Requests the states of partitions (ReadMirrorStates).
    pub struct ReadMirrorStatesRequest {
        /// The cluster mirror name.
        mirror_name: Arc<str> [0..],
        /// The data for the topics.
        topics: Vec<ReadMirrorStatesTopic> [0..],
    }
    tagged {
        /// Ours: the sender has chosen this process as the coordinator. Such a request is never
        /// forwarded, so two processes cannot pass it back and forth.
        1000 => is_routed: bool [0..],
    }
}

wire_struct! {
    /// One topic of the request.
    pub struct ReadMirrorStatesTopic {
        /// The topic name.
        name: Arc<str> [0..],
        /// The data for the partitions.
        partitions: Vec<ReadMirrorStatesPartition> [0..],
    }
}

wire_struct! {
    /// One partition of the request.
    pub struct ReadMirrorStatesPartition {
        /// The partition index.
        partition_index: i32 [0..],
    }
}

wire_struct! {
    /// The states that the coordinator has (ReadMirrorStates).
    pub struct ReadMirrorStatesResponse {
        /// The duration in milliseconds for which the request was throttled due to a quota
        /// violation, or zero if the request did not violate any quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The top-level error message, or null if there was no error.
        error_message: Option<Arc<str>> [0..],
        /// The read results for the topics.
        topics: Vec<ReadMirrorStatesTopicResult> [0..],
    }
}

wire_struct! {
    /// The results for one topic.
    pub struct ReadMirrorStatesTopicResult {
        /// The topic name.
        name: Arc<str> [0..],
        /// The results for the partitions.
        partitions: Vec<ReadMirrorStatesPartitionResult> [0..],
    }
}

wire_struct! {
    /// The result for one partition.
    pub struct ReadMirrorStatesPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The last mirrored leader epoch, or -1 if not available.
        last_mirror_epoch: i32 [0..] = -1,
        /// The mirror partition state.
        state: i8 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
    tagged {
        /// The mirror partition state before the last transition; UNKNOWN if not recorded. The
        /// default, 16, is an older number of UNKNOWN.
        0 => previous_state: i8 [0..] = 16,
        /// The number of automatic retry attempts while in FAILED state.
        1 => retry_attempt: i16 [0..],
        /// Ours: the state epoch, a version number that counts the changes of the partition's
        /// state; -1 if there is no state.
        1000 => state_epoch: i32 [0..] = -1,
        /// Ours: why the partition is FAILED, or the message for `error_code`.
        1001 => reason: Option<Arc<Reason>> [0..],
        /// Ours: the offset, exclusive, up to which the partition was mirrored when it was stopped,
        /// or -1.
        1002 => last_mirror_offset: i64 [0..] = -1,
        /// Ours: the destination's records below this offset were there before the mirror started;
        /// -1 if not stored.
        1003 => adopted_below: i64 [0..] = -1,
        /// Ours: the generation of the producer id with which truemirror writes to the partition.
        /// It changes when an id has no producer epochs left.
        1004 => producer_generation: i32 [0..],
        /// Ours: the id of the destination topic, if the partition is FAILED because that topic
        /// differs from its source; all zero otherwise.
        1006 => diverged_topic_id: TopicId [0..],
        /// Ours: the first offset there that differs from the source; -1: only another partition
        /// differs.
        1007 => diverged_at: i64 [0..] = -1,
        /// Ours: the first offset of a gap; -1: none.
        1008 => gap_from: i64 [0..] = -1,
        /// Ours: the end of the gap, exclusive.
        1009 => gap_end: i64 [0..] = -1,
        /// Ours: the copy of a compacted topic may have missed tombstones from this offset on; -1:
        /// none.
        1010 => uncertain_from: i64 [0..] = -1,
        /// Ours: whether the log may hold fillers, and how far their removal has come (a
        /// `FillStage`); 0: none.
        1080 => fill_stage: i8 [0..],
        /// Ours: the fields of `ControlRecords`.
        1081 => control_records_end: i64 [0..],
        1082 => control_records_until_ms: i64 [0..],
    }
}

wire_struct! {
    /// Asks to write states of partitions (WriteMirrorStates).
    pub struct WriteMirrorStatesRequest {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// The data for the topics.
        topics: Vec<WriteMirrorStatesTopic> [0..],
        /// The topic names to be stopped.
        stopped_topics: Vec<Arc<str>> [0..],
    }
    tagged {
        /// Ours: the sending process. An owner appends `@` and its group generation. The
        /// coordinator rejects a generation other than its own with ILLEGAL_GENERATION.
        1000 => incarnation: Arc<str> [0..] = Arc::from(""),
    }
}

wire_struct! {
    /// One topic of the request.
    pub struct WriteMirrorStatesTopic {
        /// The topic name.
        name: Arc<str> [0..],
        /// The data for the partitions.
        partitions: Vec<WriteMirrorStatesPartition> [0..],
    }
}

wire_struct! {
    /// One partition of the request.
    pub struct WriteMirrorStatesPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The last mirror leader epoch, or -1 to leave it unchanged.
        last_mirror_epoch: i32 [0..] = -1,
        /// The mirror partition state, or -1 to leave it unchanged.
        state: i8 [0..],
    }
    tagged {
        /// Ours: the state epoch (version) that the stored state must have for the write to
        /// succeed; -1: any.
        1000 => state_epoch: i32 [0..] = -1,
        /// Ours: why the partition is FAILED.
        1001 => reason: Option<Arc<Reason>> [0..],
        /// Ours: the offset, exclusive, up to which the partition was mirrored; -1: unchanged.
        1002 => last_mirror_offset: i64 [0..] = -1,
        /// Ours: the destination's records below this offset were there before the mirror started;
        /// -1: unchanged.
        1003 => adopted_below: i64 [0..] = -1,
        /// Ours: the generation of the partition's producer ID; -1: unchanged.
        1004 => producer_generation: i32 [0..] = -1,
        /// Ours: the number of failures in a row; -1: never retry; -2: the coordinator counts them
        /// itself.
        1005 => retry_attempt: i16 [0..] = -2,
        /// Ours: the id of the destination topic, if it differs from its source. It is sent
        /// together with `reason`. All zero: none.
        1006 => diverged_topic_id: TopicId [0..],
        /// Ours: the first offset there that differs from the source; -1: only another partition
        /// differs.
        1007 => diverged_at: i64 [0..] = -1,
        /// Ours: the first offset of a gap; -1: none; -2: this field, `gap_end` and
        /// `uncertain_from` are unchanged.
        1008 => gap_from: i64 [0..] = -2,
        /// Ours: the end of the gap, exclusive.
        1009 => gap_end: i64 [0..] = -1,
        /// Ours: the copy of a compacted topic may have missed tombstones from this offset on; -1:
        /// none.
        1010 => uncertain_from: i64 [0..] = -1,
        /// Ours: which offsets the partition's current turn has copied; unchanged if the value has
        /// no topic IDs.
        1011 => history: HistoryFields [0..],
        /// Ours: whether the log may hold fillers, and how far their removal has come (a
        /// `FillStage`); -1: unchanged.
        1080 => fill_stage: i8 [0..] = -1,
        /// Ours: the fields of `ControlRecords`; an end of -1: unchanged.
        1081 => control_records_end: i64 [0..] = -1,
        1082 => control_records_until_ms: i64 [0..],
    }
}

wire_struct! {
    /// The results of the writes (WriteMirrorStates).
    pub struct WriteMirrorStatesResponse {
        /// The duration in milliseconds for which the request was throttled due to a quota
        /// violation, or zero if the request did not violate any quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The top-level error message, or null if there was no error.
        error_message: Option<Arc<str>> [0..],
        /// The write results for the topics.
        topics: Vec<WriteMirrorStatesTopicResult> [0..],
    }
}

wire_struct! {
    /// The results for one topic.
    pub struct WriteMirrorStatesTopicResult {
        /// The topic name.
        name: Arc<str> [0..],
        /// The results for the partitions.
        partitions: Vec<WriteMirrorStatesPartitionResult> [0..],
    }
}

wire_struct! {
    /// The result for one partition.
    pub struct WriteMirrorStatesPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
    tagged {
        /// Ours: the state epoch after the write, or the current one if the write was rejected; -1
        /// if there is no state.
        1000 => state_epoch: i32 [0..] = -1,
        /// Ours: the message for `error_code`.
        1001 => error_message: Option<Arc<str>> [0..],
    }
}
