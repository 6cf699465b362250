//! The table of all kinds of notes, and the keys by which notes are found. A new kind needs a row
//! here, and a codec in `wire/state_record/notes` if its value type has none yet.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::beginning::OldEnds;
use super::compaction::Compaction;
use super::config_mismatch::ConfigMismatch;
use super::differences::NotedDifferences;
use super::early_rescue::EarlyRescue;
use super::failover::FailoverNote;
use super::failover_point::FailoverPoint;
use super::group_records::OffsetsByPartition;
use super::late_start::{LateStart, Start};
use super::log_offsets::LogOffsets;
use super::note_lifetime::NoteLifetime;
use super::note_table::{NoteCodec, NoteFormat, if_row_has, notes, value_type};
use super::permit::RepairPermit;
use super::retention::Retention;
use super::selection::SelectionNote;
use super::short_id::ShortId;
use super::size_limit::RaisedRetention;
use super::unmirrored::{KeptCopy, LeftFence, OldRecords, Unmirrored, Wipe};
use crate::access::quotas::QuotaValue;
use crate::side::Side;

// Each row has the name, the value type, the record type in the state topic, and the lifetime. The
// notes of one change are written in the order of their rows. A number is never reused.
notes! {
    /// The topic is gone from the clusters, or will not be mirrored again. All its state records
    /// are being removed, and this note last.
    Ended = 30, UntilTopicEnds;
    /// The source's end offsets when mirroring began. The note is removed when the copy has reached
    /// them.
    FirstEnds(OffsetsByPartition) = 31, UntilStart;
    /// The topic has been repaired. Has the destination's log end offsets after the last
    /// truncation, or none if the topic was recreated.
    Repaired(OffsetsByPartition) = 32, UntilStop;
    /// A repair is approved: it may remove records that only the destination has.
    RepairAllowed(RepairPermit) = 33, UntilStop;
    /// Somebody has removed the ACLs that stop producers from writing to the standby.
    FenceRemoved = 34, UntilStartOrStop;
    /// An operator has acknowledged a warning: that this rescue topic exists, that this topic was
    /// stopped before its initial copy was complete, or that it was lost in a wipe of the source.
    Acknowledged = 35, UntilStart;
    /// The copy begins after the source's log start offset, because `mirror.topics.start` has
    /// skipped the older records.
    LateStart(LateStart) = 36, BeyondMirror;
    /// The source's end offsets when the mirror first started with its value of
    /// `mirror.topics.start`. Only records below them may be skipped.
    OldEnds(OldEnds) = 80, UntilTopicEnds;
    /// The mirror has recorded all of its [`Note::OldEnds`] for this value of
    /// `mirror.topics.start`. The key has no topic.
    // It is written after the `OldEnds` that it declares complete.
    Began(Start) = 81, UntilTopicEnds;
    /// An operator has started mirroring a topic that exists on both clusters, and so has chosen
    /// the source's topic as the original.
    Chosen = 37, UntilStop;
    /// The source has this [client quota](crate::references::QuotaNotes). The key has the name of
    /// the quota in place of a topic.
    Quota(QuotaValue) = 50, UntilTopicEnds;
    /// The topic is or was compacted.
    Compacted(Compaction) = 60, BeyondMirror;
    /// Describes the last stop of the topic. Stays until mirroring starts again, or until an
    /// operator acknowledges the records that were not mirrored.
    Stop(FailoverNote) = 70, UntilStart;
    /// The topics that this mirror selects, for the site of the reverse mirror to read. The key has
    /// no topic.
    Selection(SelectionNote) = 71, UntilTopicEnds;
    /// Consumer offsets were synced too early: the copy had not yet reached the [end
    /// offsets](crate::groups::marks) that the source had when the consumer offsets were read.
    CommitsAhead = 72, UntilTopicEnds;
    /// This cluster has returned after a failover away from it, and the mirror has seen the topic's
    /// end offsets. The failover approves a repair up to those offsets only, and none later.
    Returned = 38, UntilStop;
    /// The log start offsets of the topic when this cluster became its active cluster.
    ActiveFrom(LogOffsets) = 39, UntilStart;
    /// For each partition, the offsets that this cluster removed before they were mirrored or saved
    /// to a rescue topic. The note stays until an operator acknowledges it.
    Expired(BTreeMap<i32, Range<i64>>) = 73, UntilTopicEnds;
    /// The most bytes by which a partition of the copy was larger than its original, when both were
    /// last measured. Only a topic with a `retention.bytes` has this note.
    ExcessBytes(i64) = 74, UntilStart;
    /// A stop raised `retention.bytes` to leave room for the `ExcessBytes`, or left `retention.ms`
    /// unlimited to protect the records of a deleted topic.
    LimitRaised(RaisedRetention) = 75, BeyondFinish;
    /// The replication factor of a topic that a repair is about to delete and recreate.
    Replicas(i16) = 76, UntilTopicEnds;
    /// The id of the state topic on the other cluster, where the reverse mirror keeps its state.
    /// The key has no topic.
    OtherStateTopic(ShortId) = 77, UntilTopicEnds;
    /// The persistent differences between both clusters. The key has no topic.
    Differences(NotedDifferences) = 78, UntilTopicEnds;
    /// A planned switch has stopped the topic, so both logs were equal then. The state records
    /// about its consumer groups stay, with the exact offsets that the switch has synced.
    // A start should remove it. But an older version leaves it in place, so the next stop removes it
    // too. A switch writes it only after its own stop.
    Switched = 79, UntilStartOrStop;
    /// `truemirror finish` has ended the mirroring of the topic. The value is the cluster that
    /// stays active.
    Finished(Side) = 82, BeyondFinish;
    /// The same for all topics, including future ones. The key has no topic.
    MirrorFinished = 83, UntilTopicEnds;
    /// For each partition, the offset at which mirroring had ended in a failover. The records after
    /// it stayed on the old cluster, and are now in a rescue topic, whose name is in the key. The
    /// partition's `History` record has this offset too, but only until the partition is next
    /// mirrored in that direction.
    FailoverOffsets(OffsetsByPartition) = 84, UntilTopicEnds;
    /// The retention of the source topic. A failover needs it when the source is gone.
    SourceRetention(Retention) = 85, UntilTopicEnds;
    /// The configs that the last stop could not give the source's values. Each stays until an
    /// operator changes or acknowledges it.
    ConfigMismatches(Vec<ConfigMismatch>) = 86, UntilStart;
    /// The point up to which the last failover approves removing records from the old cluster.
    FailoverTime(FailoverPoint) = 87, UntilStart;
    /// Records are being saved to a rescue topic while their repair still waits for approval. The
    /// key has the name of the rescue topic.
    EarlyRescue(EarlyRescue) = 88, BeyondMirror;
    /// An operator has accepted that `truemirror finish` cannot read the topic's end offsets on the
    /// old cluster.
    UnreadEndsAccepted = 89, UntilStartOrStop;
    /// The mirror no longer copies the topic.
    Unmirrored(Unmirrored) = 90, UntilTopicEnds;
    /// The facts about the copy of a topic that the source has deleted.
    KeptCopy(KeptCopy) = 91, UntilTopicEnds;
    /// The source's topic was deleted and recreated, and the records of the old topic were saved to
    /// a rescue topic. The key has the name of the rescue topic.
    OldRecords(OldRecords) = 92, BeyondMirror;
    /// The source had deleted the topic, and a failover has made the remaining copy active. So it
    /// is expected that the old cluster does not have the topic, or has a new one of that name.
    Revived = 93, UntilStart;
    /// Mirroring of the topic has resumed after `truemirror finish`. The note is removed when the
    /// other site has removed its `Finished` note too.
    Resumed = 94, UntilTopicEnds;
    /// The ACLs that deny Write, which `truemirror finish` has left on the standby's topic.
    LeftFence(LeftFence) = 96, BeyondFinish;
    /// The source may have been wiped. The key has no topic.
    SourceWiped(Wipe) = 95, UntilTopicEnds;
    /// The principals to which the mirror denies Read on the standby, or is about to.
    ReadFence(Vec<Arc<str>>) = 97, BeyondFinish;
    /// Why the last stop could not raise the leader epochs of all partitions.
    EpochsNotRaised(Arc<str>) = 98, UntilStartOrStop;
    /// An operator has started topics of a mirror without a reverse mirror while applications were
    /// using the destination. Those may have created other topics there. The key has no topic.
    TakenBack = 99, UntilTopicEnds;
    /// When the mirror first had a state record of the topic, in milliseconds since 1970.
    FirstSeen(i64) = 100, UntilTopicEnds;
    /// The topic belongs to the switch with this id, whose record has no room for all names.
    InSwitch(i32) = 101, UntilStart;
}

/// A kind of note as a type. [`kinds`] has one for each kind.
pub trait NoteType {
    const KIND: NoteKind;
    type Value: Clone;

    fn value_of(note: &Note) -> Option<&Self::Value>;
}

impl Note {
    /// `None` if the note is of another kind.
    pub fn value<Kind: NoteType>(&self) -> Option<&Kind::Value> {
        Kind::value_of(self)
    }

    pub fn is_recreation(&self) -> bool {
        matches!(self, Self::Repaired(ends) if ends.is_empty())
    }
}

impl NoteKind {
    /// The key of this note about a whole mirror.
    pub fn of_mirror(self, mirror: &Arc<str>) -> NoteKey {
        self.of(mirror, &Arc::default())
    }

    /// The key of this note about a topic of a mirror.
    pub fn of(self, mirror: &Arc<str>, topic: &Arc<str>) -> NoteKey {
        NoteKey {
            kind: self,
            mirror: Arc::clone(mirror),
            topic: Arc::clone(topic),
        }
    }
}

/// The key of a note. A note is stored in the state topic partition of its mirror.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NoteKey {
    pub kind: NoteKind,
    pub mirror: Arc<str>,
    pub topic: Arc<str>,
}
