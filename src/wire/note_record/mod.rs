//! Encodes and decodes *notes*: small records in truemirror's state topic that each store one fact
//! about a mirror and topic, such as an operator's approval to remove diverged records. Notes use
//! record types that older versions ignore. The `Note` enum in `domain` defines what each kind
//! means.
//!
//! Each kind of note has its own record type, but reuses the key format of record type 10 (see
//! `group_record`): a mirror and a topic. The notes in this table also reuse the value format of
//! type 10, a map from partition to number, with negative partitions as slots for extra numbers. A
//! short topic id is the last eight bytes of the id. The other notes have value formats of their
//! own, such as the one in `stop_record`.
//!
//! | note | numbers |
//! |---|---|
//! | a flag, such as `Ended` | none |
//! | `FirstEnds`, `Repaired`, `FailoverOffsets` | an offset for each partition |
//! | `LateStart`, `Compacted` | offsets, and two short topic ids at the partitions -1 and -2 |
//! | `OldEnds`, `ActiveFrom` | offsets, and a short topic id at partition -1 |
//! | `RepairAllowed` | the same, and 1 at partition -2 if a failover has given the approval |
//! | `LimitRaised` | as `OldEnds`, and the original and the raised limit at partitions -2 and -3 |
//! | `Began` | where mirroring starts, at partition 0, as a timestamp of ListOffsets |
//! | `Finished` | 1 at partition 0 if the destination stays active |
//! | `Quota` | the bits of the float at partition 0 |
//! | `Expired` | the first offset at each partition p, and the end at partition -1 - p |
//! | `ExcessBytes`, `Replicas`, `FirstSeen`, `InSwitch`, `OtherStateTopic` | the number at partition 0 |
//! | `FailoverTime` | the time at partition 0, and 1 at -2 if the old cluster was unreachable |
//! | the same if it responded | 2 at -2, a short topic id at -1, the time at -3, each offset at p + 1 |

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use truemirror_domain::access::quotas::QuotaValue;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::beginning::OldEnds;
use truemirror_domain::state_topic::compaction::Compaction;
use truemirror_domain::state_topic::failover_point::{FailoverPoint, OldCluster};
use truemirror_domain::state_topic::late_start::{LateStart, Start};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::notes::{Note, NoteKey, NoteKind};
use truemirror_domain::state_topic::permit::{Grantor, RepairPermit};
use truemirror_domain::state_topic::selection::SelectionNote;
use truemirror_domain::state_topic::short_id::ShortId;
use truemirror_domain::state_topic::size_limit::{RaisedLimit, RaisedRetention, SuspendedLimit};
use truemirror_domain::state_topic::values::{
    GroupKey, GroupValue, StateKey, StateRecord, StateValue,
};

use crate::api::list_offsets::{EARLIEST, LATEST};
use crate::bounded::EncodeError;
use crate::configs_record::{MismatchesFields, RetentionFields};
use crate::differences_record::DifferencesFields;
use crate::group_record::INHERITED;
use crate::rescue_record::EarlyRescueFields;
use crate::selection_record::SelectionFields;
use crate::shared_address_record::{EpochsNotRaisedFields, ReadFenceFields};
use crate::state_record::{self, StateRecordError, decode_fields, encode_fields};
use crate::stop_record::StopFields;
use crate::unmirrored_record::{
    FenceFields, KeptCopyFields, OldRecordsFields, UnmirroredFields, WipedFields,
};

/// The stored value of a note, by partition.
type Numbers = BTreeMap<i32, i64>;

const FIRST_ID_SLOT: i32 = -1;
const SECOND_ID_SLOT: i32 = -2;
const GRANTOR_SLOT: i32 = -2;
const ORIGINAL_LIMIT_SLOT: i32 = -2;
const RAISED_LIMIT_SLOT: i32 = -3;
const SUSPENDED_LIMIT_SLOT: i32 = -4;
const SUSPENDED_ID_SLOT: i32 = -5;
const OLD_CLUSTER_SLOT: i32 = -2;
const RESPONDED_TIME_SLOT: i32 = -3;
/// The slot of the number in a note that has only one.
const ONLY_SLOT: i32 = 0;

const GIVEN_BY_FAILOVER: i64 = 1;
const DESTINATION_IS_ACTIVE: i64 = 1;
const WAS_UNREACHABLE: i64 = 1;
const HAS_RESPONDED: i64 = 2;

const fn type_id_of(kind: NoteKind) -> i16 {
    match kind {
        NoteKind::Ended => 30,
        NoteKind::FirstEnds => 31,
        NoteKind::Repaired => 32,
        NoteKind::RepairAllowed => 33,
        NoteKind::FenceRemoved => 34,
        NoteKind::Acknowledged => 35,
        NoteKind::LateStart => 36,
        NoteKind::OldEnds => 80,
        NoteKind::Began => 81,
        NoteKind::Chosen => 37,
        NoteKind::Quota => 50,
        NoteKind::Compacted => 60,
        NoteKind::Stop => 70,
        NoteKind::Selection => 71,
        NoteKind::CommitsAhead => 72,
        NoteKind::Returned => 38,
        NoteKind::ActiveFrom => 39,
        NoteKind::Expired => 73,
        NoteKind::ExcessBytes => 74,
        NoteKind::LimitRaised => 75,
        NoteKind::Replicas => 76,
        NoteKind::OtherStateTopic => 77,
        NoteKind::Differences => 78,
        NoteKind::Switched => 79,
        NoteKind::Finished => 82,
        NoteKind::MirrorFinished => 83,
        NoteKind::FailoverOffsets => 84,
        NoteKind::SourceRetention => 85,
        NoteKind::ConfigMismatches => 86,
        NoteKind::FailoverTime => 87,
        NoteKind::EarlyRescue => 88,
        NoteKind::UnreadEndsAccepted => 89,
        NoteKind::Unmirrored => 90,
        NoteKind::KeptCopy => 91,
        NoteKind::OldRecords => 92,
        NoteKind::Revived => 93,
        NoteKind::Resumed => 94,
        NoteKind::SourceWiped => 95,
        NoteKind::LeftFence => 96,
        NoteKind::ReadFence => 97,
        NoteKind::EpochsNotRaised => 98,
        NoteKind::TakenBack => 99,
        NoteKind::FirstSeen => 100,
        NoteKind::InSwitch => 101,
    }
}

pub(crate) fn encode(
    key: &NoteKey,
    note: Option<&Note>,
) -> Result<(Bytes, Option<Bytes>), EncodeError> {
    let (key_bytes, _) = state_record::encode(&as_type_10(key, None))?;
    let value = note.map(|note| encode_value(key, note)).transpose()?;
    Ok((with_type(&key_bytes, type_id_of(key.kind)), value.flatten()))
}

pub(crate) fn decode(
    type_id: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(NoteKey, Option<Note>), StateRecordError> {
    let kind = NoteKind::ALL
        .into_iter()
        .find(|kind| type_id_of(*kind) == type_id);
    let kind = kind.ok_or(StateRecordError::UnknownType(type_id))?;

    let key_of_type_10 = with_type(key, INHERITED);
    let StateKey::Group {
        mirror,
        key: GroupKey::Inherited { topic },
    } = state_record::decode(Some(&key_of_type_10), None)?.key
    else {
        return Err(StateRecordError::UnknownType(type_id));
    };

    let note = value
        .map(|value| decode_value(kind, &key_of_type_10, value))
        .transpose()?;
    Ok((kind.of(&mirror, &topic), note.flatten()))
}

fn as_type_10(key: &NoteKey, numbers: Option<Numbers>) -> StateRecord {
    StateRecord {
        key: StateKey::Group {
            mirror: Arc::clone(&key.mirror),
            key: GroupKey::Inherited {
                topic: Arc::clone(&key.topic),
            },
        },
        value: numbers.map(|numbers| StateValue::Group(GroupValue::Inherited(numbers))),
    }
}

fn encode_value(key: &NoteKey, note: &Note) -> Result<Option<Bytes>, EncodeError> {
    match note {
        Note::Stop(stop) => encode_fields(&StopFields::of(stop)).map(Some),
        Note::Selection(selection) => {
            let SelectionNote { include, exclude } = selection.clone();
            encode_fields(&SelectionFields { include, exclude }).map(Some)
        }
        Note::Differences(noted) => encode_fields(&DifferencesFields::of(noted)).map(Some),
        Note::SourceRetention(retention) => {
            encode_fields(&RetentionFields::of(retention)).map(Some)
        }
        Note::ConfigMismatches(mismatches) => {
            encode_fields(&MismatchesFields::of(mismatches)).map(Some)
        }
        Note::EarlyRescue(rescue) => encode_fields(&EarlyRescueFields::of(rescue)).map(Some),
        Note::Unmirrored(note) => encode_fields(&UnmirroredFields::of(note)).map(Some),
        Note::KeptCopy(copy) => encode_fields(&KeptCopyFields::of(copy)).map(Some),
        Note::OldRecords(records) => encode_fields(&OldRecordsFields::of(records)).map(Some),
        Note::LeftFence(fence) => encode_fields(&FenceFields::of(fence)).map(Some),
        Note::ReadFence(principals) => {
            let principals = principals.clone();
            encode_fields(&ReadFenceFields { principals }).map(Some)
        }
        Note::EpochsNotRaised(reason) => {
            let reason = Arc::clone(reason);
            encode_fields(&EpochsNotRaisedFields { reason }).map(Some)
        }
        Note::SourceWiped(wipe) => encode_fields(&WipedFields::of(wipe)).map(Some),
        _ => state_record::encode(&as_type_10(key, pack(note))).map(|(_, value)| value),
    }
}

fn decode_value(
    kind: NoteKind,
    key_of_type_10: &Bytes,
    value: &Bytes,
) -> Result<Option<Note>, StateRecordError> {
    let type_id = type_id_of(kind);
    Ok(match kind {
        NoteKind::Stop => {
            let fields: StopFields = decode_fields(type_id, value)?;
            Some(Note::Stop(fields.into_note()))
        }
        NoteKind::Selection => {
            let SelectionFields { include, exclude } = decode_fields(type_id, value)?;
            Some(Note::Selection(SelectionNote { include, exclude }))
        }
        NoteKind::Differences => {
            let fields: DifferencesFields = decode_fields(type_id, value)?;
            Some(Note::Differences(fields.into_note()))
        }
        NoteKind::SourceRetention => {
            let fields: RetentionFields = decode_fields(type_id, value)?;
            Some(Note::SourceRetention(fields.into_note()))
        }
        NoteKind::ConfigMismatches => {
            let fields: MismatchesFields = decode_fields(type_id, value)?;
            Some(Note::ConfigMismatches(fields.into_note()))
        }
        NoteKind::EarlyRescue => {
            let fields: EarlyRescueFields = decode_fields(type_id, value)?;
            Some(Note::EarlyRescue(fields.into_note()))
        }
        NoteKind::Unmirrored => {
            let fields: UnmirroredFields = decode_fields(type_id, value)?;
            Some(Note::Unmirrored(fields.into_note()))
        }
        NoteKind::KeptCopy => {
            let fields: KeptCopyFields = decode_fields(type_id, value)?;
            Some(Note::KeptCopy(fields.into_note()))
        }
        NoteKind::OldRecords => {
            let fields: OldRecordsFields = decode_fields(type_id, value)?;
            Some(Note::OldRecords(fields.into_note()))
        }
        NoteKind::LeftFence => {
            let fields: FenceFields = decode_fields(type_id, value)?;
            Some(Note::LeftFence(fields.into_fence()))
        }
        NoteKind::ReadFence => {
            let fields: ReadFenceFields = decode_fields(type_id, value)?;
            Some(Note::ReadFence(fields.principals))
        }
        NoteKind::EpochsNotRaised => {
            let fields: EpochsNotRaisedFields = decode_fields(type_id, value)?;
            Some(Note::EpochsNotRaised(fields.reason))
        }
        NoteKind::SourceWiped => {
            let fields: WipedFields = decode_fields(type_id, value)?;
            Some(Note::SourceWiped(fields.into_note()))
        }
        _ => match state_record::decode(Some(key_of_type_10), Some(value))?.value {
            Some(StateValue::Group(GroupValue::Inherited(numbers))) => unpack(kind, numbers),
            _ => None,
        },
    })
}

/// Returns the same key with another record type.
fn with_type(key: &Bytes, type_id: i16) -> Bytes {
    let mut retyped = BytesMut::new();
    retyped.put_i16(type_id);
    retyped.put_slice(key.get(size_of::<i16>()..).unwrap_or_default());
    retyped.freeze()
}

/// Converts a note to its map of numbers. `None` for a note that has a value format of its own.
fn pack(note: &Note) -> Option<Numbers> {
    Some(match note {
        Note::Stop(_)
        | Note::Selection(_)
        | Note::Differences(_)
        | Note::EarlyRescue(_)
        | Note::ConfigMismatches(_)
        | Note::Unmirrored(_)
        | Note::KeptCopy(_)
        | Note::OldRecords(_)
        | Note::LeftFence(_)
        | Note::SourceWiped(_)
        | Note::ReadFence(_)
        | Note::EpochsNotRaised(_)
        | Note::SourceRetention(_) => return None,
        Note::Ended
        | Note::Returned
        | Note::FenceRemoved
        | Note::Acknowledged
        | Note::Chosen
        | Note::Switched
        | Note::UnreadEndsAccepted
        | Note::MirrorFinished
        | Note::Revived
        | Note::Resumed
        | Note::TakenBack
        | Note::CommitsAhead => Numbers::new(),
        Note::FirstEnds(ends) | Note::Repaired(ends) | Note::FailoverOffsets(ends) => ends.clone(),
        Note::LateStart(start) => with_ids(&start.first_offsets, start.original, start.copy),
        Note::OldEnds(OldEnds { original, ends }) => with_id(ends, *original),
        Note::Began(start) => {
            let timestamp = match start {
                Start::Earliest => EARLIEST,
                Start::Latest => LATEST,
                Start::Time(time) => *time,
            };
            [(ONLY_SLOT, timestamp)].into()
        }
        Note::Compacted(Compaction { ids, ends }) => with_ids(ends, ids.source, ids.destination),
        Note::Quota(value) => [(ONLY_SLOT, i64::from_be_bytes(value.0.to_be_bytes()))].into(),
        Note::RepairAllowed(RepairPermit { grantor, log_ends }) => {
            let mut numbers = with_id(&log_ends.offsets, log_ends.topic);
            if *grantor == Grantor::Failover {
                numbers.insert(GRANTOR_SLOT, GIVEN_BY_FAILOVER);
            }
            numbers
        }
        Note::ActiveFrom(log_starts) => with_id(&log_starts.offsets, log_starts.topic),
        Note::LimitRaised(raised) => pack_raised_retention(raised),
        Note::Expired(ranges) => ranges
            .iter()
            .flat_map(|(index, range)| [(*index, range.start), (end_slot(*index), range.end)])
            .collect(),
        Note::Finished(Side::Source) => Numbers::new(),
        Note::Finished(Side::Destination) => [(ONLY_SLOT, DESTINATION_IS_ACTIVE)].into(),
        Note::ExcessBytes(bytes) => [(ONLY_SLOT, *bytes)].into(),
        Note::FirstSeen(time_ms) => [(ONLY_SLOT, *time_ms)].into(),
        Note::InSwitch(id) => [(ONLY_SLOT, i64::from(*id))].into(),
        Note::FailoverTime(point) => pack_failover_point(point),
        Note::Replicas(factor) => [(ONLY_SLOT, i64::from(*factor))].into(),
        Note::OtherStateTopic(id) => [(ONLY_SLOT, i64::from_be_bytes(id.0))].into(),
    })
}

fn unpack(kind: NoteKind, mut numbers: Numbers) -> Option<Note> {
    let mut take = |slot| numbers.remove(&slot).unwrap_or(0).to_be_bytes();

    Some(match kind {
        NoteKind::Stop
        | NoteKind::Selection
        | NoteKind::Differences
        | NoteKind::EarlyRescue
        | NoteKind::ConfigMismatches
        | NoteKind::Unmirrored
        | NoteKind::KeptCopy
        | NoteKind::OldRecords
        | NoteKind::LeftFence
        | NoteKind::SourceWiped
        | NoteKind::ReadFence
        | NoteKind::EpochsNotRaised
        | NoteKind::SourceRetention => return None,
        NoteKind::Ended => Note::Ended,
        NoteKind::Returned => Note::Returned,
        NoteKind::FenceRemoved => Note::FenceRemoved,
        NoteKind::Acknowledged => Note::Acknowledged,
        NoteKind::Chosen => Note::Chosen,
        NoteKind::Switched => Note::Switched,
        NoteKind::Revived => Note::Revived,
        NoteKind::Resumed => Note::Resumed,
        NoteKind::TakenBack => Note::TakenBack,
        NoteKind::UnreadEndsAccepted => Note::UnreadEndsAccepted,
        NoteKind::MirrorFinished => Note::MirrorFinished,
        NoteKind::Finished => Note::Finished(match i64::from_be_bytes(take(ONLY_SLOT)) {
            DESTINATION_IS_ACTIVE => Side::Destination,
            _ => Side::Source,
        }),
        NoteKind::CommitsAhead => Note::CommitsAhead,
        NoteKind::FirstEnds => Note::FirstEnds(numbers),
        NoteKind::FailoverOffsets => Note::FailoverOffsets(numbers),
        NoteKind::Repaired => Note::Repaired(numbers),
        NoteKind::LateStart => Note::LateStart(LateStart {
            original: ShortId(take(FIRST_ID_SLOT)),
            copy: ShortId(take(SECOND_ID_SLOT)),
            first_offsets: numbers,
        }),
        NoteKind::OldEnds => Note::OldEnds(OldEnds {
            original: ShortId(take(FIRST_ID_SLOT)),
            ends: numbers,
        }),
        NoteKind::Began => Note::Began(match i64::from_be_bytes(take(ONLY_SLOT)) {
            EARLIEST => Start::Earliest,
            LATEST => Start::Latest,
            time => Start::Time(time),
        }),
        NoteKind::Compacted => Note::Compacted(Compaction {
            ids: BySide {
                source: ShortId(take(FIRST_ID_SLOT)),
                destination: ShortId(take(SECOND_ID_SLOT)),
            },
            ends: numbers,
        }),
        NoteKind::Quota => Note::Quota(QuotaValue(f64::from_be_bytes(take(ONLY_SLOT)))),
        NoteKind::RepairAllowed => Note::RepairAllowed(RepairPermit {
            grantor: match i64::from_be_bytes(take(GRANTOR_SLOT)) {
                GIVEN_BY_FAILOVER => Grantor::Failover,
                _ => Grantor::Operator,
            },
            log_ends: log_offsets(numbers),
        }),
        NoteKind::ActiveFrom => Note::ActiveFrom(log_offsets(numbers)),
        NoteKind::LimitRaised => Note::LimitRaised(unpack_raised_retention(numbers)),
        NoteKind::Expired => {
            let ranges = numbers.range(0..).filter_map(|(index, first)| {
                let end = numbers.get(&end_slot(*index))?;
                Some((*index, *first..*end))
            });
            Note::Expired(ranges.collect())
        }
        NoteKind::ExcessBytes => Note::ExcessBytes(i64::from_be_bytes(take(ONLY_SLOT))),
        NoteKind::FirstSeen => Note::FirstSeen(i64::from_be_bytes(take(ONLY_SLOT))),
        NoteKind::InSwitch => Note::InSwitch(i64::from_be_bytes(take(ONLY_SLOT)).try_into().ok()?),
        NoteKind::FailoverTime => Note::FailoverTime(unpack_failover_point(numbers)),
        NoteKind::Replicas => Note::Replicas(i64::from_be_bytes(take(ONLY_SLOT)).try_into().ok()?),
        NoteKind::OtherStateTopic => Note::OtherStateTopic(ShortId(take(ONLY_SLOT))),
    })
}

/// Version 0.6.0 knows only the size limit. It reads a note without one as a note about another
/// topic, and ignores it.
fn pack_raised_retention(raised: &RaisedRetention) -> Numbers {
    let mut numbers = Numbers::new();
    if let Some(limit) = &raised.size {
        numbers = with_id(&limit.log_ends.offsets, limit.log_ends.topic);
        numbers.insert(ORIGINAL_LIMIT_SLOT, limit.original);
        numbers.insert(RAISED_LIMIT_SLOT, limit.raised);
    }
    if let Some(limit) = raised.time {
        numbers.insert(SUSPENDED_LIMIT_SLOT, limit.original_ms);
        numbers.insert(SUSPENDED_ID_SLOT, i64::from_be_bytes(limit.topic.0));
    }
    numbers
}

fn unpack_raised_retention(mut numbers: Numbers) -> RaisedRetention {
    let mut take_both = |first, second| numbers.remove(&first).zip(numbers.remove(&second));
    let time = take_both(SUSPENDED_LIMIT_SLOT, SUSPENDED_ID_SLOT);
    let size = take_both(ORIGINAL_LIMIT_SLOT, RAISED_LIMIT_SLOT);

    RaisedRetention {
        size: size.map(|(original, raised)| RaisedLimit {
            original,
            raised,
            log_ends: log_offsets(numbers),
        }),
        time: time.map(|(original_ms, id)| SuspendedLimit {
            topic: ShortId(id.to_be_bytes()),
            original_ms,
        }),
    }
}

/// Version 0.6.0 reads only `ONLY_SLOT`, and approves the records up to that time. The slot stays
/// empty if the old cluster has responded, so that this version reads 1970 and asks an operator.
fn pack_failover_point(point: &FailoverPoint) -> Numbers {
    let (time_slot, mut numbers) = match &point.old_cluster {
        OldCluster::Unknown => (ONLY_SLOT, Numbers::new()),
        OldCluster::Unreachable => (ONLY_SLOT, [(OLD_CLUSTER_SLOT, WAS_UNREACHABLE)].into()),
        OldCluster::Responded(ends) => {
            let mut numbers = with_id(&shifted(&ends.offsets, 1), ends.topic);
            numbers.insert(OLD_CLUSTER_SLOT, HAS_RESPONDED);
            (RESPONDED_TIME_SLOT, numbers)
        }
    };
    numbers.extend(point.time_ms.map(|time_ms| (time_slot, time_ms)));
    numbers
}

fn unpack_failover_point(mut numbers: Numbers) -> FailoverPoint {
    let time_ms = numbers
        .remove(&ONLY_SLOT)
        .or_else(|| numbers.remove(&RESPONDED_TIME_SLOT));
    let old_cluster = match numbers.remove(&OLD_CLUSTER_SLOT) {
        Some(WAS_UNREACHABLE) => OldCluster::Unreachable,
        Some(HAS_RESPONDED) => {
            let mut ends = log_offsets(numbers);
            ends.offsets = shifted(&ends.offsets, -1);
            OldCluster::Responded(ends)
        }
        _ => OldCluster::Unknown,
    };
    FailoverPoint {
        time_ms,
        old_cluster,
    }
}

fn shifted(numbers: &Numbers, slots: i32) -> Numbers {
    numbers
        .iter()
        .map(|(slot, number)| (slot.saturating_add(slots), *number))
        .collect()
}

/// The slot for the end of the range whose start is in slot `partition`.
const fn end_slot(partition: i32) -> i32 {
    (-1_i32).saturating_sub(partition)
}

fn log_offsets(mut numbers: Numbers) -> LogOffsets {
    let topic = numbers.remove(&FIRST_ID_SLOT).unwrap_or(0);
    LogOffsets {
        topic: ShortId(topic.to_be_bytes()),
        offsets: numbers,
    }
}

fn with_id(offsets: &Numbers, id: ShortId) -> Numbers {
    let mut numbers = offsets.clone();
    numbers.insert(FIRST_ID_SLOT, i64::from_be_bytes(id.0));
    numbers
}

fn with_ids(offsets: &Numbers, first: ShortId, second: ShortId) -> Numbers {
    let mut numbers = with_id(offsets, first);
    numbers.insert(SECOND_ID_SLOT, i64::from_be_bytes(second.0));
    numbers
}

#[cfg(test)]
mod tests;
