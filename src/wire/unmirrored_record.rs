//! The stored format of the notes about unmirrored topics. They say why mirroring ended, what the
//! kept copy contains, and its outlook.

use std::sync::Arc;

use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::unmirrored::{
    Consumption, Contents, CopyRescue, KeepReason, KeptCopy, LeftFence, OldRecords, Outlook,
    PartitionContents, SavedRecords, Unmirrored, UnmirroredCause, Wipe, WipeExtent,
};
use truemirror_domain::types::TopicId;

use crate::schema::wire_struct;

const DELETED: i8 = 1;
const RECREATED: i8 = 2;
const DESELECTED: i8 = 3;
const FINISHED: i8 = 4;

const UNKNOWN: i8 = 0;
const EXPIRES: i8 = 1;
const REPLACING: i8 = 2;
const NO_SETTING: i8 = 10;
const NO_PROOF: i8 = 11;
const NOT_STANDBY: i8 = 12;
const PAUSED: i8 = 13;
const OWN_RECORDS: i8 = 14;
const READER: i8 = 15;
const NEW_COMMIT: i8 = 16;
const NO_RESCUE: i8 = 17;
const TOO_LARGE: i8 = 18;
const UNREAD_RECORDS: i8 = 19;
const UNLIMITED_RETENTION: i8 = 20;
const ERROR: i8 = 21;
const CONSUMPTION_UNKNOWN: i8 = 22;
const SUBSCRIBER: i8 = 23;
const SOURCE_BEHIND: i8 = 24;

const NOT_READ: i8 = 0;
const CONSUMED: i8 = 1;
const UNREAD: i8 = 2;
const READ_TOO_LATE: i8 = 3;

const NO_OFFSET: i64 = -1;
const NO_TIME: i64 = 0;

wire_struct! {
    /// Value of type 90: why and since when a topic is no longer mirrored.
    pub struct UnmirroredFields {
        cause: i8 [0..],
        since_ms: i64 [0..],
        source_topic_id: TopicId [0..],
        destination_topic_id: TopicId [0..],
    }
}

wire_struct! {
    /// Value of type 96: the ACLs that deny Write, which `truemirror finish` has left on the
    /// standby's topic.
    pub struct FenceFields {
        denies_all_users: bool [0..],
        principals: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Value of type 91: the remaining copy of a topic that the source has deleted or recreated.
    pub struct KeptCopyFields {
        outlook: OutlookFields [0..],
        partitions: Vec<ContentsFields> [0..],
        bytes: i64 [0..],
        /// truemirror has read every partition of the copy to its end.
        is_read: bool [0..],
        /// Checksums of the consumer offsets that the copy had right after the deletion, to detect
        /// groups that have used it since; null until they are read.
        first_offset_checksums: Option<Vec<i64>> [0..],
        /// The groups on the active cluster that still subscribe to the deleted topic.
        subscribers: Vec<Arc<str>> [0..],
        /// The topic to which the deleted topic's records are saved before the copy is replaced.
        old_records_topic: Option<Arc<str>> [0..],
        /// The same for the records that clients wrote to the copy, which the source never had.
        own_records_topic: Option<Arc<str>> [0..],
    }
    tagged {
        0 => consumption: ConsumptionFields [0..],
        /// When the last subscriber was found to have left, or 0.
        1 => unsubscribed_ms: i64 [0..],
    }
}

wire_struct! {
    pub struct ConsumptionFields {
        kind: i8 [0..],
        /// The group that had not consumed all records.
        group: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    pub struct ContentsFields {
        partition: i32 [0..],
        /// The next offset of the copy that truemirror has to read.
        read_end: i64 [0..],
        /// The offset after the last record, or 0. Only control records follow it.
        records_end: i64 [0..],
        /// The offset of the first record that a client wrote to the copy, or -1.
        own_from: i64 [0..],
    }
}

wire_struct! {
    pub struct OutlookFields {
        kind: i8 [0..],
        expires_ms: i64 [0..],
        /// The consumer group or the error that is the reason for keeping the copy.
        detail: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Value of type 92: a topic to which the old records of a recreated topic are saved.
    pub struct OldRecordsFields {
        /// False while the records are still being saved.
        is_saved: bool [0..],
        since_ms: i64 [0..],
        topic_id: TopicId [0..],
        outlook: OutlookFields [0..],
    }
}

wire_struct! {
    /// Value of type 95: the ids of topics that the source has lost in what may be a wipe.
    pub struct WipedFields {
        topics: Vec<TopicId> [0..],
    }
    tagged {
        /// The source has lost most of the mirrored topics, but not all.
        0 => has_survivors: bool [0..],
    }
}

impl UnmirroredFields {
    pub(crate) fn of(note: &Unmirrored) -> Self {
        Self {
            cause: match note.cause {
                UnmirroredCause::Deleted => DELETED,
                UnmirroredCause::Recreated => RECREATED,
                UnmirroredCause::Deselected => DESELECTED,
                UnmirroredCause::Finished => FINISHED,
            },
            since_ms: note.since_ms,
            source_topic_id: note.ids.source,
            destination_topic_id: note.ids.destination,
        }
    }

    pub(crate) fn into_note(self) -> Unmirrored {
        Unmirrored {
            cause: match self.cause {
                DELETED => UnmirroredCause::Deleted,
                RECREATED => UnmirroredCause::Recreated,
                FINISHED => UnmirroredCause::Finished,
                // A cause that only a newer version knows must not make a copy expire. So it is
                // read as `Deselected`, whose copies are kept.
                _ => UnmirroredCause::Deselected,
            },
            since_ms: self.since_ms,
            ids: BySide {
                source: self.source_topic_id,
                destination: self.destination_topic_id,
            },
        }
    }
}

impl WipedFields {
    pub(crate) fn of(wipe: &Wipe) -> Self {
        Self {
            topics: wipe.topics.clone(),
            has_survivors: wipe.extent == WipeExtent::MostTopics,
        }
    }

    pub(crate) fn into_note(self) -> Wipe {
        let extent = if self.has_survivors {
            WipeExtent::MostTopics
        } else {
            WipeExtent::AllTopics
        };
        Wipe {
            extent,
            topics: self.topics,
        }
    }
}

impl ConsumptionFields {
    fn of(consumption: Option<&Consumption>) -> Self {
        let (kind, group) = match consumption {
            None => (NOT_READ, None),
            Some(Consumption::Complete) => (CONSUMED, None),
            Some(Consumption::UnreadBy(group)) => (UNREAD, Some(Arc::clone(group))),
            Some(Consumption::Unknown) => (READ_TOO_LATE, None),
        };
        Self { kind, group }
    }

    fn into_consumption(self) -> Option<Consumption> {
        match self.kind {
            NOT_READ => None,
            CONSUMED => Some(Consumption::Complete),
            UNREAD => Some(Consumption::UnreadBy(self.group.unwrap_or_default())),
            _ => Some(Consumption::Unknown),
        }
    }
}

impl FenceFields {
    pub(crate) fn of(fence: &LeftFence) -> Self {
        Self {
            denies_all_users: fence.denies_all_users,
            principals: fence.principals.clone(),
        }
    }

    pub(crate) fn into_note(self) -> LeftFence {
        LeftFence {
            denies_all_users: self.denies_all_users,
            principals: self.principals,
        }
    }
}

impl KeptCopyFields {
    pub(crate) fn of(copy: &KeptCopy) -> Self {
        let partitions = copy
            .contents
            .partitions
            .iter()
            .map(|(partition, contents)| ContentsFields {
                partition: *partition,
                read_end: contents.read_end,
                records_end: contents.records_end,
                own_from: contents.own_from.unwrap_or(NO_OFFSET),
            });
        let rescue = copy.rescue.as_ref();

        Self {
            outlook: OutlookFields::of(&copy.outlook),
            partitions: partitions.collect(),
            bytes: copy.contents.bytes.try_into().unwrap_or(i64::MAX),
            is_read: copy.contents.is_complete,
            first_offset_checksums: copy.first_offset_checksums.clone().map(Vec::from_iter),
            subscribers: copy.subscribers.clone(),
            old_records_topic: rescue.map(|rescue| Arc::clone(&rescue.old_records)),
            own_records_topic: rescue.map(|rescue| Arc::clone(&rescue.own_records)),
            consumption: ConsumptionFields::of(copy.consumption.as_ref()),
            unsubscribed_ms: copy.unsubscribed_ms.unwrap_or(NO_TIME),
        }
    }

    pub(crate) fn into_note(self) -> KeptCopy {
        let partitions = self.partitions.iter().map(|fields| {
            let contents = PartitionContents {
                read_end: fields.read_end,
                records_end: fields.records_end,
                own_from: (fields.own_from != NO_OFFSET).then_some(fields.own_from),
            };
            (fields.partition, contents)
        });
        let rescue_topics = self.old_records_topic.zip(self.own_records_topic);

        KeptCopy {
            outlook: self.outlook.into_outlook(),
            contents: Contents {
                partitions: partitions.collect(),
                bytes: self.bytes.try_into().unwrap_or(u64::MAX),
                is_complete: self.is_read,
            },
            first_offset_checksums: self
                .first_offset_checksums
                .map(|sums| sums.into_iter().collect()),
            subscribers: self.subscribers,
            unsubscribed_ms: (self.unsubscribed_ms != NO_TIME).then_some(self.unsubscribed_ms),
            consumption: self.consumption.into_consumption(),
            rescue: rescue_topics.map(|(old_records, own_records)| CopyRescue {
                old_records,
                own_records,
            }),
        }
    }
}

impl OutlookFields {
    fn of(outlook: &Outlook) -> Self {
        let (kind, detail) = match outlook {
            Outlook::Unknown => (UNKNOWN, None),
            Outlook::Expires(expires_ms) => {
                return Self {
                    kind: EXPIRES,
                    expires_ms: *expires_ms,
                    detail: None,
                };
            }
            Outlook::Replacing => (REPLACING, None),
            Outlook::Kept(KeepReason::NoSetting) => (NO_SETTING, None),
            Outlook::Kept(KeepReason::NoProof) => (NO_PROOF, None),
            Outlook::Kept(KeepReason::NotStandby) => (NOT_STANDBY, None),
            Outlook::Kept(KeepReason::Paused) => (PAUSED, None),
            Outlook::Kept(KeepReason::OwnRecords) => (OWN_RECORDS, None),
            Outlook::Kept(KeepReason::Reader(group)) => (READER, Some(group)),
            Outlook::Kept(KeepReason::NewCommittedOffset(group)) => (NEW_COMMIT, Some(group)),
            Outlook::Kept(KeepReason::NoRescue) => (NO_RESCUE, None),
            Outlook::Kept(KeepReason::TooLarge) => (TOO_LARGE, None),
            Outlook::Kept(KeepReason::UnreadRecords(group)) => (UNREAD_RECORDS, Some(group)),
            Outlook::Kept(KeepReason::UnlimitedRetention) => (UNLIMITED_RETENTION, None),
            Outlook::Kept(KeepReason::ConsumptionUnknown) => (CONSUMPTION_UNKNOWN, None),
            Outlook::Kept(KeepReason::Subscriber(group)) => (SUBSCRIBER, Some(group)),
            Outlook::Kept(KeepReason::SourceBehind) => (SOURCE_BEHIND, None),
            Outlook::Kept(KeepReason::Error(error)) => (ERROR, Some(error)),
        };
        Self {
            kind,
            expires_ms: 0,
            detail: detail.cloned(),
        }
    }

    fn into_outlook(self) -> Outlook {
        let detail = self.detail.unwrap_or_default();
        Outlook::Kept(match self.kind {
            EXPIRES => return Outlook::Expires(self.expires_ms),
            REPLACING => return Outlook::Replacing,
            NO_SETTING => KeepReason::NoSetting,
            NO_PROOF => KeepReason::NoProof,
            NOT_STANDBY => KeepReason::NotStandby,
            PAUSED => KeepReason::Paused,
            OWN_RECORDS => KeepReason::OwnRecords,
            READER => KeepReason::Reader(detail),
            NEW_COMMIT => KeepReason::NewCommittedOffset(detail),
            NO_RESCUE => KeepReason::NoRescue,
            TOO_LARGE => KeepReason::TooLarge,
            UNREAD_RECORDS => KeepReason::UnreadRecords(detail),
            UNLIMITED_RETENTION => KeepReason::UnlimitedRetention,
            CONSUMPTION_UNKNOWN => KeepReason::ConsumptionUnknown,
            SUBSCRIBER => KeepReason::Subscriber(detail),
            SOURCE_BEHIND => KeepReason::SourceBehind,
            ERROR => KeepReason::Error(detail),
            _ => return Outlook::Unknown,
        })
    }
}

impl OldRecordsFields {
    pub(crate) fn of(note: &OldRecords) -> Self {
        Self {
            is_saved: note.saved.is_some(),
            since_ms: note.saved.map_or(0, |saved| saved.since_ms),
            topic_id: note.saved.map(|saved| saved.topic_id).unwrap_or_default(),
            outlook: OutlookFields::of(&note.outlook),
        }
    }

    pub(crate) fn into_note(self) -> OldRecords {
        let saved = SavedRecords {
            topic_id: self.topic_id,
            since_ms: self.since_ms,
        };
        OldRecords {
            saved: self.is_saved.then_some(saved),
            outlook: self.outlook.into_outlook(),
        }
    }
}

/// A note of each kind, cause and outlook, with its record type.
#[cfg(test)]
pub(crate) fn examples() -> Vec<(truemirror_domain::state_topic::notes::Note, u8)> {
    use UnmirroredCause::{Deleted, Deselected, Finished, Recreated};
    use truemirror_domain::state_topic::notes::Note;

    let ids = BySide {
        source: TopicId([1; 16]),
        destination: TopicId([2; 16]),
    };
    let causes = [Deleted, Recreated, Deselected, Finished].map(|cause| {
        (
            Note::Unmirrored(Unmirrored {
                cause,
                since_ms: 5,
                ids,
            }),
            90,
        )
    });

    let reasons = [
        KeepReason::NoSetting,
        KeepReason::NoProof,
        KeepReason::NotStandby,
        KeepReason::Paused,
        KeepReason::OwnRecords,
        KeepReason::Reader("a".into()),
        KeepReason::NewCommittedOffset("b".into()),
        KeepReason::NoRescue,
        KeepReason::TooLarge,
        KeepReason::UnreadRecords("c".into()),
        KeepReason::UnlimitedRetention,
        KeepReason::Error("d".into()),
        KeepReason::ConsumptionUnknown,
        KeepReason::Subscriber("e".into()),
        KeepReason::SourceBehind,
    ];
    let outlooks = [Outlook::Unknown, Outlook::Expires(7), Outlook::Replacing]
        .into_iter()
        .chain(reasons.map(Outlook::Kept));
    let saved = Some(SavedRecords {
        topic_id: ids.destination,
        since_ms: 6,
    });
    let old_records = outlooks.map(|outlook| (Note::OldRecords(OldRecords { saved, outlook }), 92));

    let partition = PartitionContents {
        read_end: 9,
        records_end: 8,
        own_from: Some(0),
    };
    let copy = KeptCopy {
        outlook: Outlook::Replacing,
        contents: Contents {
            partitions: [(0, partition), (1, PartitionContents::default())].into(),
            bytes: 100,
            is_complete: true,
        },
        first_offset_checksums: Some([3, -4].into()),
        subscribers: vec!["billing".into()],
        unsubscribed_ms: Some(8),
        consumption: Some(Consumption::UnreadBy("audit".into())),
        rescue: Some(CopyRescue {
            old_records: "old".into(),
            own_records: "own".into(),
        }),
    };
    let fence = LeftFence {
        denies_all_users: true,
        principals: vec!["User:shop".into()],
    };

    let consumed = |consumption| KeptCopy {
        consumption: Some(consumption),
        ..KeptCopy::default()
    };
    let wipe = |extent| Wipe {
        extent,
        topics: vec![ids.source],
    };

    let others = [
        (Note::KeptCopy(consumed(Consumption::Complete)), 91),
        (Note::KeptCopy(consumed(Consumption::Unknown)), 91),
        (Note::KeptCopy(copy), 91),
        (Note::KeptCopy(KeptCopy::default()), 91),
        (Note::OldRecords(OldRecords::default()), 92),
        (Note::SourceWiped(wipe(WipeExtent::AllTopics)), 95),
        (Note::SourceWiped(wipe(WipeExtent::MostTopics)), 95),
        (Note::LeftFence(fence), 96),
    ];
    causes
        .into_iter()
        .chain(old_records)
        .chain(others)
        .collect()
}
