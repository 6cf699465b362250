//! The stored format of the core records of the state topic: the number of each record type, and
//! the fields of its key and value. The records describe a mirror, its topics and partitions, the
//! ACLs that it has copied, the operator commands, and the coordinator.

use std::sync::Arc;

use truemirror_domain::types::{LeaderEpoch, TopicId};

use crate::epochs_record::LeaderEpochsFields;
use crate::history_record::PartitionHistoryFields;
use crate::schema::{Layout, wire_struct};
use crate::switch_record::SwitchFields;
use crate::watch_record::SourceWatchFields;

pub(super) const COORDINATOR: i16 = 0;
pub(super) const LAST_MIRROR_EPOCHS: i16 = 1;
pub(super) const PARTITION: i16 = 2;
pub(super) const TOPIC: i16 = 3;
pub(super) const MIRROR: i16 = 4;
pub(super) const COPIED_ACL: i16 = 5;
pub(super) const STOPPED_TOPIC: i16 = 6;
pub(super) const HISTORY: i16 = 7;

/// The version of every value that is written here.
pub(super) const VERSION: i16 = 0;

pub(crate) const KEY: Layout = Layout {
    version: VERSION,
    flexible: false,
};
pub(crate) const VALUE: Layout = Layout {
    version: VERSION,
    flexible: true,
};

wire_struct! {
    /// Key of the types 1, 2 and 7.
    pub struct PartitionKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
        /// The topic.
        topic_name: Arc<str> [0..],
        /// The partition's index.
        partition: i32 [0..],
    }
}

wire_struct! {
    /// Key of type 3.
    pub struct TopicKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
        /// The topic.
        topic_name: Arc<str> [0..],
    }
}

wire_struct! {
    /// Key of type 4.
    pub struct MirrorKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
    }
}

wire_struct! {
    /// Key of type 5: the whole rule, with Kafka's numbers.
    pub struct CopiedAclKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
        /// The resource type.
        resource_type: i8 [0..],
        /// The resource name or its prefix.
        resource_name: Arc<str> [0..],
        /// The pattern type: name or prefix.
        pattern_type: i8 [0..],
        /// The principal.
        principal: Arc<str> [0..],
        /// The host of the client.
        host: Arc<str> [0..],
        /// The operation.
        operation: i8 [0..],
        /// Allow or deny.
        permission_type: i8 [0..],
    }
}

wire_struct! {
    /// Key of type 6.
    pub struct StoppedTopicKey {
        /// The topic.
        topic_name: Arc<str> [0..],
    }
}

wire_struct! {
    /// Value of type 0: the process that is the coordinator.
    pub struct CoordinatorFields {
        /// The ID of the process.
        sidecar: Arc<str> [0..],
        /// The random id of this run of the process.
        incarnation: Arc<str> [0..],
        /// `host:port`.
        address: Arc<str> [0..],
        /// The time of this record, in milliseconds since 1970.
        time_ms: i64 [0..],
    }
}

wire_struct! {
    /// Value of type 1: how far a partition was mirrored.
    pub struct LastMirrorEpochsFields {
        /// The source's leader epoch of the last mirrored record.
        last_mirror_epoch: LeaderEpoch [0..] = LeaderEpoch::NONE,
    }
    tagged {
        /// The next offset after the last mirrored record.
        0 => last_mirror_offset: i64 [0..] = -1,
    }
}

wire_struct! {
    /// Value of type 2: the state of a partition. The untagged fields follow an earlier draft of
    /// KIP-1279's MirrorPartitionStateValue. Apache's value has more fields by now, in another
    /// order.
    pub struct PartitionFields {
        /// The state's number.
        state: i8 [0..],
        /// The number of the state before; 16 and -1 are both UNKNOWN.
        previous_state: i8 [0..] = 16,
        /// Failures in a row; -1: waits for an operator.
        retry_attempt: i16 [0..],
        /// Why it is FAILED.
        error_message: Option<Arc<str>> [0..],
    }
    tagged {
        /// The version of this value, which counts its changes.
        0 => state_epoch: i32 [0..],
        /// The destination's records below this offset were there before the mirror started.
        1 => adopted_below: i64 [0..] = -1,
        /// The generation of truemirror's producer id. It changes when an id has no producer epochs
        /// left.
        2 => producer_generation: i32 [0..],
        /// The destination topic that differs from its source; all zero: none.
        3 => diverged_topic_id: TopicId [0..],
        /// The first offset there that differs; -1: only another partition differs.
        4 => diverged_at: i64 [0..] = -1,
        /// The first offset of a gap; -1: none.
        5 => gap_from: i64 [0..] = -1,
        /// The end of the gap, exclusive.
        6 => gap_end: i64 [0..] = -1,
        /// The copy of a compacted topic may have missed tombstones from this offset on; -1: none.
        7 => uncertain_from: i64 [0..] = -1,
        /// Whether the log may hold fillers. 0: no, 1: they are being written for expired offsets,
        /// 2: they are being written for holes left by compaction, 3: their last segment must still
        /// be rolled, 4: the log cleaner is removing them.
        80 => fill_stage: i8 [0..],
        /// Control records fill holes between old records below this offset.
        81 => control_records_end: i64 [0..],
        /// None of them has a later timestamp.
        82 => control_records_until_ms: i64 [0..],
    }
}

wire_struct! {
    /// Value of type 3: the state of a topic.
    pub struct TopicFields {
        /// The number of the desired state.
        desired_state: i8 [0..],
        /// The version of this value, which counts its changes.
        state_epoch: i32 [0..],
        /// The topic's id at the source.
        source_topic_id: TopicId [0..],
        /// The topic's id at the destination.
        destination_topic_id: TopicId [0..],
        /// The configs that are overridden while mirroring, with the values that `stop` restores.
        restored_configs: Vec<ConfigFields> [0..],
    }
    tagged {
        /// The id of the diverged destination topic, while it is being recreated or truncated; all
        /// zero: none.
        0 => recreating: TopicId [0..],
        /// Whether truemirror created the ACL that denies all writes to the destination topic.
        1 => write_denied: bool [0..],
        /// The id of the write fence that the mirror has set at its source in a switch. 0: none.
        30 => fence_at_source: i64 [0..],
        /// The id of the last write fence that the reverse mirror had set at this mirror's
        /// destination, and that this mirror has taken over; 0: none.
        31 => fence_taken: i64 [0..],
        /// The principals to which the mirror's own ACLs deny Write, in place of that fence.
        32 => denied_writers: Vec<Arc<str>> [0..],
        /// True once the stop has synced the consumer offsets for the last time.
        2 => last_round_made: bool [0..],
        /// The topic to which truemirror saved the records that only the destination had, before it
        /// deleted or truncated this topic.
        3 => rescue_topic: Option<Arc<str>> [0..],
        /// What the source has just added, and must be mirrored before the stop completes: new
        /// partitions (1) or the whole topic (2); 0: nothing.
        11 => stop_adds: i8 [0..],
        /// The stop was for all topics of the mirror.
        12 => stopped_with_all: bool [0..],
        /// The leader epochs of the source, and the progress of a stop that raises those of the
        /// copy.
        60 => leader_epochs: LeaderEpochsFields [0..],
        /// Numbers the periods in which this mirror and its reverse mirror alternately mirror the
        /// topic. This is the number of the current period.
        40 => turn: i32 [0..],
        /// Announces that the mirror is about to start mirroring the topic, for the first time (1)
        /// or again (2); 0: no announcement.
        41 => claim: i8 [0..],
        /// The records that were saved to `rescue_topic` have not been removed from this topic yet.
        4 => rescue_is_open: bool [0..],
        /// The number of partitions when the copy began; -1 if unknown.
        5 => first_partitions: i32 [0..] = -1,
        /// Tracks writes to the source after the stop.
        50 => source_watch: SourceWatchFields [0..],
    }
}

wire_struct! {
    /// One config of a topic.
    pub struct ConfigFields {
        /// The key.
        name: Arc<str> [0..],
        /// The value; null for the broker's default.
        value: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Value of type 4: the state of a mirror.
    pub struct MirrorFields {
        /// The source cluster's id; empty if it had none.
        source_cluster_id: Arc<str> [0..],
        /// The fingerprint of the coordinator's configuration.
        fingerprint: i64 [0..],
        /// The version of this value, which counts its changes.
        state_epoch: i32 [0..],
    }
    tagged {
        /// The mirror in the other direction.
        40 => pair: Option<Arc<str>> [0..],
        /// truemirror is deleting the mirror.
        0 => deleting: bool [0..],
        /// The running or the last switch.
        20 => switch: SwitchFields [0..],
    }
}

wire_struct! {
    /// Value of type 5: an ACL that the mirror has copied.
    pub struct CopiedAclFields {
        /// The time of this record, in milliseconds since 1970.
        time_ms: i64 [0..],
    }
}

wire_struct! {
    /// Value of type 6: a topic whose mirroring was stopped.
    pub struct StoppedTopicFields {
        /// The mirror that stopped the topic.
        mirror_name: Arc<str> [0..],
        /// The destination topic's id.
        destination_topic_id: TopicId [0..],
    }
    tagged {
        /// The last turn of each of its partitions.
        0 => histories: Vec<PartitionHistoryFields> [0..],
    }
}

wire_struct! {
    /// Key of type 40.
    pub struct KeyFields {
        mirror_name: Arc<str> [0..],
        /// Null in the record for topics that are created later.
        topic_name: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Value of type 40.
    pub struct CommandsFields {
        /// The number of the turn that this record belongs to.
        turn: i32 [0..],
        topic_id: TopicId [0..],
        /// The time of the command that made this site's cluster active; -1 while it is the
        /// standby.
        time_ms: i64 [0..],
        /// What made the cluster active. 0: a failover, 1: a planned switch, 2: somebody made
        /// the topic writable manually, 3: a failover of a topic that was already writable.
        cause: i8 [0..],
        /// If the other site stopped mirroring the topic in this `turn` or a later one, it did
        /// so after this command; -1 if unknown.
        later_turn: i32 [0..],
        /// The time of the last command that this site has accepted from the other site, or -1.
        seen_ms: i64 [0..],
        /// truemirror has applied its config overrides to the destination topic in this turn.
        was_held: bool [0..],
        /// Somebody has made the destination topic writable without truemirror.
        is_released: bool [0..],
    }
    tagged {
        /// Orders the choices of the active cluster: a later choice has a higher number.
        0 => generation: i64 [0..],
    }
}
