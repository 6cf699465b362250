//! A *note* is a small record in the state topic with one fact about a topic of a mirror, such as
//! an approval or a warning. Older versions ignore notes, so new facts can be added without
//! changing the released record types. This file lists all kinds.
//!
//! A *stop* ends the mirroring of a topic and makes it writable, in a switch or failover. A
//! *repair* removes the records that exist only on the standby, by truncating or recreating the
//! topic. It first saves them to a separate *rescue topic*.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::beginning::OldEnds;
use super::compaction::Compaction;
use super::config_mismatch::ConfigMismatch;
use super::differences::NotedDifferences;
use super::early_rescue::EarlyRescue;
use super::failover_point::FailoverPoint;
use super::group_records::OffsetsByPartition;
use super::late_start::{LateStart, Start};
use super::log_offsets::LogOffsets;
use super::permit::RepairPermit;
use super::retention::Retention;
use super::selection::SelectionNote;
use super::short_id::ShortId;
use super::size_limit::{RaisedLimit, RaisedRetention, SuspendedLimit};
use super::stop::StopNote;
use super::unmirrored::{KeptCopy, LeftFence, OldRecords, Unmirrored, Wipe};
use crate::access::quotas::QuotaValue;
use crate::side::Side;

/// A fact about a topic of a mirror. A topic has at most one note of each kind. The *copy* is the
/// topic on the destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The topic is gone from the clusters, or will not be mirrored again. All its state records
    /// are being removed, and this note last.
    Ended,
    /// The source's end offsets when mirroring began. The note is removed when the copy has reached
    /// them.
    FirstEnds(OffsetsByPartition),
    /// The topic has been repaired. Has the destination's log end offsets after the last
    /// truncation, or none if the topic was recreated.
    Repaired(OffsetsByPartition),
    /// A repair is approved: it may remove records that only the destination has.
    RepairAllowed(RepairPermit),
    /// Somebody has removed the ACLs that stop producers from writing to the standby.
    FenceRemoved,
    /// An operator has acknowledged a warning: that this rescue topic exists, that this topic was
    /// stopped before its initial copy was complete, or that it was lost in a wipe of the source.
    Acknowledged,
    /// The copy begins after the source's log start offset, because `mirror.topics.start` has
    /// skipped the older records.
    LateStart(LateStart),
    /// The source's end offsets when the mirror first started with its value of
    /// `mirror.topics.start`. Only records below them may be skipped.
    OldEnds(OldEnds),
    /// The mirror has recorded all of its [`Note::OldEnds`] for this value of
    /// `mirror.topics.start`. The key has no topic.
    Began(Start),
    /// An operator has started mirroring a topic that exists on both clusters, and so has chosen
    /// the source's topic as the original.
    Chosen,
    /// The source has this [client quota](crate::claims::QuotaNotes). The key has the name of the
    /// quota in place of a topic.
    Quota(QuotaValue),
    /// The topic is or was compacted.
    Compacted(Compaction),
    /// Describes the last stop of the topic. Stays until mirroring starts again, or until an
    /// operator acknowledges the records that were not mirrored.
    Stop(StopNote),
    /// The topics that this mirror selects, for the site of the reverse mirror to read. The key has
    /// no topic.
    Selection(SelectionNote),
    /// Consumer offsets were synced too early: the copy had not yet reached the [end
    /// offsets](crate::groups::marks) that the source had when the consumer offsets were read.
    CommitsAhead,
    /// This cluster has returned after a failover away from it, and the mirror has seen the topic's
    /// end offsets. The failover approves a repair up to those offsets only, and none later.
    Returned,
    /// The log start offsets of the topic when this cluster became its active cluster.
    ActiveFrom(LogOffsets),
    /// For each partition, the offsets that this cluster removed before they were mirrored or saved
    /// to a rescue topic. The note stays until an operator acknowledges it.
    Expired(BTreeMap<i32, Range<i64>>),
    /// The most bytes by which a partition of the copy was larger than its original, when both were
    /// last measured. Only a topic with a `retention.bytes` has this note.
    ExcessBytes(i64),
    /// A stop raised `retention.bytes` to leave room for the `ExcessBytes`, or left `retention.ms`
    /// unlimited to protect the records of a deleted topic.
    LimitRaised(RaisedRetention),
    /// The replication factor of a topic that a repair is about to delete and recreate.
    Replicas(i16),
    /// The id of the state topic on the other cluster, where the reverse mirror keeps its state.
    /// The key has no topic.
    OtherStateTopic(ShortId),
    /// The persistent differences between both clusters. The key has no topic.
    Differences(NotedDifferences),
    /// A planned switch has stopped the topic, so both logs were equal then. The state records
    /// about its consumer groups stay, with the exact offsets that the switch has synced.
    Switched,
    /// `truemirror finish` has ended the mirroring of the topic. The value is the cluster that
    /// stays active.
    Finished(Side),
    /// The same for all topics, including future ones. The key has no topic.
    MirrorFinished,
    /// For each partition, the offset at which mirroring had ended in a failover. The records after
    /// it stayed on the old cluster, and are now in a rescue topic, whose name is in the key. The
    /// partition's `History` record has this offset too, but only until the partition is next
    /// mirrored in that direction.
    FailoverOffsets(OffsetsByPartition),
    /// The retention of the source topic. A failover needs it when the source is gone.
    SourceRetention(Retention),
    /// The configs that the last stop could not give the source's values. Each stays until an
    /// operator changes or acknowledges it.
    ConfigMismatches(Vec<ConfigMismatch>),
    /// The point up to which the last failover approves removing records from the old cluster.
    FailoverTime(FailoverPoint),
    /// Records are being saved to a rescue topic while their repair still waits for approval. The
    /// key has the name of the rescue topic.
    EarlyRescue(EarlyRescue),
    /// An operator has accepted that `truemirror finish` cannot read the topic's end offsets on the
    /// old cluster.
    UnreadEndsAccepted,
    /// The mirror no longer copies the topic.
    Unmirrored(Unmirrored),
    /// The facts about the copy of a topic that the source has deleted.
    KeptCopy(KeptCopy),
    /// The source's topic was deleted and recreated, and the records of the old topic were saved to
    /// a rescue topic. The key has the name of the rescue topic.
    OldRecords(OldRecords),
    /// The source had deleted the topic, and a failover has made the remaining copy active. So it
    /// is expected that the old cluster does not have the topic, or has a new one of that name.
    Revived,
    /// Mirroring of the topic has resumed after `truemirror finish`. The note is removed when the
    /// other site has removed its `Finished` note too.
    Resumed,
    /// The ACLs that deny Write, which `truemirror finish` has left on the standby's topic.
    LeftFence(LeftFence),
    /// The source may have been wiped. The key has no topic.
    SourceWiped(Wipe),
    /// The principals to which the mirror denies Read on the standby, or is about to.
    ReadFence(Vec<Arc<str>>),
    /// Why the last stop could not raise the leader epochs of all partitions.
    EpochsNotRaised(Arc<str>),
    /// An operator has started topics of a mirror without a reverse mirror while applications were
    /// using the destination. Those may have created other topics there. The key has no topic.
    TakenBack,
    /// When the mirror first had a state record of the topic, in milliseconds since 1970.
    FirstSeen(i64),
    /// The topic belongs to the switch with this id, whose record has no room for all names.
    InSwitch(i32),
}

impl Note {
    pub const fn kind(&self) -> NoteKind {
        match self {
            Self::Ended => NoteKind::Ended,
            Self::FirstEnds(_) => NoteKind::FirstEnds,
            Self::Repaired(_) => NoteKind::Repaired,
            Self::RepairAllowed(_) => NoteKind::RepairAllowed,
            Self::FenceRemoved => NoteKind::FenceRemoved,
            Self::Acknowledged => NoteKind::Acknowledged,
            Self::LateStart(_) => NoteKind::LateStart,
            Self::OldEnds(_) => NoteKind::OldEnds,
            Self::Began(_) => NoteKind::Began,
            Self::Chosen => NoteKind::Chosen,
            Self::Quota(_) => NoteKind::Quota,
            Self::Compacted(_) => NoteKind::Compacted,
            Self::Stop(_) => NoteKind::Stop,
            Self::Selection(_) => NoteKind::Selection,
            Self::CommitsAhead => NoteKind::CommitsAhead,
            Self::Returned => NoteKind::Returned,
            Self::ActiveFrom(_) => NoteKind::ActiveFrom,
            Self::Expired(_) => NoteKind::Expired,
            Self::ExcessBytes(_) => NoteKind::ExcessBytes,
            Self::LimitRaised(_) => NoteKind::LimitRaised,
            Self::Replicas(_) => NoteKind::Replicas,
            Self::OtherStateTopic(_) => NoteKind::OtherStateTopic,
            Self::Differences(_) => NoteKind::Differences,
            Self::Switched => NoteKind::Switched,
            Self::UnreadEndsAccepted => NoteKind::UnreadEndsAccepted,
            Self::Finished(_) => NoteKind::Finished,
            Self::MirrorFinished => NoteKind::MirrorFinished,
            Self::FailoverOffsets(_) => NoteKind::FailoverOffsets,
            Self::SourceRetention(_) => NoteKind::SourceRetention,
            Self::ConfigMismatches(_) => NoteKind::ConfigMismatches,
            Self::FailoverTime(_) => NoteKind::FailoverTime,
            Self::EarlyRescue(_) => NoteKind::EarlyRescue,
            Self::Unmirrored(_) => NoteKind::Unmirrored,
            Self::KeptCopy(_) => NoteKind::KeptCopy,
            Self::OldRecords(_) => NoteKind::OldRecords,
            Self::Revived => NoteKind::Revived,
            Self::Resumed => NoteKind::Resumed,
            Self::LeftFence(_) => NoteKind::LeftFence,
            Self::SourceWiped(_) => NoteKind::SourceWiped,
            Self::ReadFence(_) => NoteKind::ReadFence,
            Self::EpochsNotRaised(_) => NoteKind::EpochsNotRaised,
            Self::TakenBack => NoteKind::TakenBack,
            Self::FirstSeen(_) => NoteKind::FirstSeen,
            Self::InSwitch(_) => NoteKind::InSwitch,
        }
    }

    /// The value of [`Note::FirstEnds`] or [`Note::Repaired`].
    pub const fn ends(&self) -> Option<&OffsetsByPartition> {
        match self {
            Self::FirstEnds(ends) | Self::Repaired(ends) => Some(ends),
            _ => None,
        }
    }

    pub fn is_recreation(&self) -> bool {
        matches!(self, Self::Repaired(ends) if ends.is_empty())
    }

    pub const fn late_start(&self) -> Option<&LateStart> {
        match self {
            Self::LateStart(late_start) => Some(late_start),
            _ => None,
        }
    }

    pub const fn old_ends(&self) -> Option<&OldEnds> {
        match self {
            Self::OldEnds(old_ends) => Some(old_ends),
            _ => None,
        }
    }

    pub const fn quota(&self) -> Option<&QuotaValue> {
        match self {
            Self::Quota(value) => Some(value),
            _ => None,
        }
    }

    pub const fn stop(&self) -> Option<&StopNote> {
        match self {
            Self::Stop(stop) => Some(stop),
            _ => None,
        }
    }

    pub const fn permit(&self) -> Option<&RepairPermit> {
        match self {
            Self::RepairAllowed(permit) => Some(permit),
            _ => None,
        }
    }

    pub const fn active_from(&self) -> Option<&LogOffsets> {
        match self {
            Self::ActiveFrom(log_starts) => Some(log_starts),
            _ => None,
        }
    }

    pub const fn expired(&self) -> Option<&BTreeMap<i32, Range<i64>>> {
        match self {
            Self::Expired(offsets) => Some(offsets),
            _ => None,
        }
    }

    pub const fn excess_bytes(&self) -> Option<&i64> {
        match self {
            Self::ExcessBytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    pub const fn raised_limit(&self) -> Option<&RaisedLimit> {
        match self {
            Self::LimitRaised(raised) => raised.size.as_ref(),
            _ => None,
        }
    }

    pub const fn suspended_limit(&self) -> Option<&SuspendedLimit> {
        match self {
            Self::LimitRaised(raised) => raised.time.as_ref(),
            _ => None,
        }
    }

    pub const fn finished_on(&self) -> Option<&Side> {
        match self {
            Self::Finished(active) => Some(active),
            _ => None,
        }
    }

    pub const fn compaction(&self) -> Option<&Compaction> {
        match self {
            Self::Compacted(compaction) => Some(compaction),
            _ => None,
        }
    }

    pub const fn source_retention(&self) -> Option<&Retention> {
        match self {
            Self::SourceRetention(retention) => Some(retention),
            _ => None,
        }
    }

    pub const fn config_mismatches(&self) -> Option<&Vec<ConfigMismatch>> {
        match self {
            Self::ConfigMismatches(mismatches) => Some(mismatches),
            _ => None,
        }
    }

    pub const fn failover_point(&self) -> Option<&FailoverPoint> {
        match self {
            Self::FailoverTime(point) => Some(point),
            _ => None,
        }
    }

    pub const fn first_seen(&self) -> Option<&i64> {
        match self {
            Self::FirstSeen(time_ms) => Some(time_ms),
            _ => None,
        }
    }

    pub const fn early_rescue(&self) -> Option<&EarlyRescue> {
        match self {
            Self::EarlyRescue(rescue) => Some(rescue),
            _ => None,
        }
    }

    pub const fn unmirrored(&self) -> Option<&Unmirrored> {
        match self {
            Self::Unmirrored(unmirrored) => Some(unmirrored),
            _ => None,
        }
    }

    pub const fn kept_copy(&self) -> Option<&KeptCopy> {
        match self {
            Self::KeptCopy(copy) => Some(copy),
            _ => None,
        }
    }

    pub const fn old_records(&self) -> Option<&OldRecords> {
        match self {
            Self::OldRecords(records) => Some(records),
            _ => None,
        }
    }

    pub const fn read_fence(&self) -> Option<&Vec<Arc<str>>> {
        match self {
            Self::ReadFence(principals) => Some(principals),
            _ => None,
        }
    }

    pub const fn epochs_not_raised(&self) -> Option<&Arc<str>> {
        match self {
            Self::EpochsNotRaised(reason) => Some(reason),
            _ => None,
        }
    }

    pub const fn left_fence(&self) -> Option<&LeftFence> {
        match self {
            Self::LeftFence(fence) => Some(fence),
            _ => None,
        }
    }
}

/// A [`Note`] without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoteKind {
    Ended,
    FirstEnds,
    Repaired,
    RepairAllowed,
    FenceRemoved,
    Acknowledged,
    LateStart,
    OldEnds,
    /// Notes are written in this order, so this one follows the `OldEnds` that it declares
    /// complete.
    Began,
    Chosen,
    Quota,
    Compacted,
    Stop,
    Selection,
    CommitsAhead,
    Returned,
    ActiveFrom,
    Expired,
    ExcessBytes,
    LimitRaised,
    Replicas,
    OtherStateTopic,
    Differences,
    Switched,
    Finished,
    MirrorFinished,
    FailoverOffsets,
    SourceRetention,
    ConfigMismatches,
    FailoverTime,
    EarlyRescue,
    UnreadEndsAccepted,
    Unmirrored,
    KeptCopy,
    OldRecords,
    Revived,
    Resumed,
    LeftFence,
    SourceWiped,
    ReadFence,
    EpochsNotRaised,
    TakenBack,
    FirstSeen,
    InSwitch,
}

impl NoteKind {
    /// Only these kinds can be decoded, so a new kind must be added here.
    pub const ALL: [Self; 44] = [
        Self::Ended,
        Self::FirstEnds,
        Self::Repaired,
        Self::RepairAllowed,
        Self::FenceRemoved,
        Self::Acknowledged,
        Self::LateStart,
        Self::OldEnds,
        Self::Began,
        Self::Chosen,
        Self::Quota,
        Self::Compacted,
        Self::Stop,
        Self::Selection,
        Self::CommitsAhead,
        Self::Returned,
        Self::ActiveFrom,
        Self::Expired,
        Self::ExcessBytes,
        Self::LimitRaised,
        Self::Replicas,
        Self::OtherStateTopic,
        Self::Differences,
        Self::Switched,
        Self::Finished,
        Self::MirrorFinished,
        Self::FailoverOffsets,
        Self::SourceRetention,
        Self::ConfigMismatches,
        Self::FailoverTime,
        Self::EarlyRescue,
        Self::UnreadEndsAccepted,
        Self::Unmirrored,
        Self::KeptCopy,
        Self::OldRecords,
        Self::Revived,
        Self::Resumed,
        Self::SourceWiped,
        Self::LeftFence,
        Self::ReadFence,
        Self::EpochsNotRaised,
        Self::TakenBack,
        Self::FirstSeen,
        Self::InSwitch,
    ];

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

/// The notes of one kind that a mirror has, by topic.
pub fn notes_of<'n>(
    notes: &'n BTreeMap<NoteKey, Note>,
    kind: NoteKind,
    mirror: &Arc<str>,
) -> impl Iterator<Item = (&'n Arc<str>, &'n Note)> {
    notes
        .range(kind.of_mirror(mirror)..)
        .take_while(move |(key, _)| key.kind == kind && key.mirror == *mirror)
        .map(|(key, note)| (&key.topic, note))
}

/// The notes of one kind about a topic, by mirror.
pub fn notes_about<'n>(
    notes: &'n BTreeMap<NoteKey, Note>,
    kind: NoteKind,
    topic: &Arc<str>,
) -> BTreeMap<Arc<str>, &'n Note> {
    let mut by_mirror = BTreeMap::new();

    // This function is called for every partition. So the search jumps from mirror to mirror, and
    // does not visit the notes of other topics.
    let mut from = kind.of(&Arc::default(), &Arc::default());
    while let Some((first, _)) = notes.range(&from..).next()
        && first.kind == kind
    {
        if let Some(note) = notes.get(&kind.of(&first.mirror, topic)) {
            by_mirror.insert(Arc::clone(&first.mirror), note);
        }
        // Jump to the next mirror. No name sorts between a name and the same name followed by a
        // NUL.
        from.mirror = format!("{}\0", first.mirror).into();
    }
    by_mirror
}
