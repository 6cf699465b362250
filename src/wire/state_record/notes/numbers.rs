//! Stores the values of notes as a map from partition to number, in the format of record type 10.
//! Negative partitions are slots for further numbers. A new value type should use `fields` instead.

use std::collections::BTreeMap;
use std::ops::Range;

use truemirror_domain::access::quotas::QuotaValue;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::beginning::OldEnds;
use truemirror_domain::state_topic::compaction::Compaction;
use truemirror_domain::state_topic::failover_point::{FailoverPoint, OldCluster};
use truemirror_domain::state_topic::late_start::{LateStart, Start};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::permit::{Grantor, RepairPermit};
use truemirror_domain::state_topic::short_id::ShortId;
use truemirror_domain::state_topic::size_limit::{RaisedLimit, RaisedRetention, SuspendedLimit};

use crate::api::list_offsets::{EARLIEST, LATEST};

pub(super) type Numbers = BTreeMap<i32, i64>;

/// The slot of the number in a note that has only one.
const ONLY_SLOT: i32 = 0;
const FIRST_ID_SLOT: i32 = -1;
const SECOND_ID_SLOT: i32 = -2;
const GRANTOR_SLOT: i32 = -2;
const ORIGINAL_LIMIT_SLOT: i32 = -2;
const RAISED_LIMIT_SLOT: i32 = -3;
const SUSPENDED_LIMIT_SLOT: i32 = -4;
const SUSPENDED_ID_SLOT: i32 = -5;
const OLD_CLUSTER_SLOT: i32 = -2;
const RESPONDED_TIME_SLOT: i32 = -3;

const GIVEN_BY_FAILOVER: i64 = 1;
const DESTINATION_IS_ACTIVE: i64 = 1;
const WAS_UNREACHABLE: i64 = 1;
const HAS_RESPONDED: i64 = 2;

/// A value that is stored as numbers. An empty slot reads as 0, unless its codec says otherwise.
pub(super) trait Packed: Sized {
    fn pack(&self) -> Numbers;

    /// `None` if a number is out of range.
    fn unpack(numbers: Numbers) -> Option<Self>;
}

impl Packed for () {
    fn pack(&self) -> Numbers {
        Numbers::new()
    }

    fn unpack(_: Numbers) -> Option<Self> {
        Some(())
    }
}

impl Packed for Numbers {
    fn pack(&self) -> Numbers {
        self.clone()
    }

    fn unpack(numbers: Numbers) -> Option<Self> {
        Some(numbers)
    }
}

impl Packed for i64 {
    fn pack(&self) -> Numbers {
        [(ONLY_SLOT, *self)].into()
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        Some(numbers.remove(&ONLY_SLOT).unwrap_or(0))
    }
}

impl Packed for i32 {
    fn pack(&self) -> Numbers {
        i64::from(*self).pack()
    }

    fn unpack(numbers: Numbers) -> Option<Self> {
        i64::unpack(numbers)?.try_into().ok()
    }
}

impl Packed for i16 {
    fn pack(&self) -> Numbers {
        i64::from(*self).pack()
    }

    fn unpack(numbers: Numbers) -> Option<Self> {
        i64::unpack(numbers)?.try_into().ok()
    }
}

impl Packed for ShortId {
    fn pack(&self) -> Numbers {
        i64::from_be_bytes(self.0).pack()
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        Some(take_id(&mut numbers, ONLY_SLOT))
    }
}

impl Packed for QuotaValue {
    fn pack(&self) -> Numbers {
        i64::from_be_bytes(self.0.to_be_bytes()).pack()
    }

    fn unpack(numbers: Numbers) -> Option<Self> {
        let bits = i64::unpack(numbers)?.to_be_bytes();
        Some(Self(f64::from_be_bytes(bits)))
    }
}

impl Packed for Side {
    fn pack(&self) -> Numbers {
        match self {
            Self::Source => Numbers::new(),
            Self::Destination => DESTINATION_IS_ACTIVE.pack(),
        }
    }

    fn unpack(numbers: Numbers) -> Option<Self> {
        Some(match i64::unpack(numbers)? {
            DESTINATION_IS_ACTIVE => Self::Destination,
            _ => Self::Source,
        })
    }
}

/// Stored as a timestamp of ListOffsets.
impl Packed for Start {
    fn pack(&self) -> Numbers {
        match self {
            Self::Earliest => EARLIEST.pack(),
            Self::Latest => LATEST.pack(),
            Self::Time(time) => time.pack(),
        }
    }

    fn unpack(numbers: Numbers) -> Option<Self> {
        Some(match i64::unpack(numbers)? {
            EARLIEST => Self::Earliest,
            LATEST => Self::Latest,
            time => Self::Time(time),
        })
    }
}

impl Packed for LogOffsets {
    fn pack(&self) -> Numbers {
        with_id(&self.offsets, self.topic)
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        Some(Self {
            topic: take_id(&mut numbers, FIRST_ID_SLOT),
            offsets: numbers,
        })
    }
}

impl Packed for OldEnds {
    fn pack(&self) -> Numbers {
        with_id(&self.ends, self.original)
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        Some(Self {
            original: take_id(&mut numbers, FIRST_ID_SLOT),
            ends: numbers,
        })
    }
}

impl Packed for LateStart {
    fn pack(&self) -> Numbers {
        with_ids(&self.first_offsets, self.original, self.copy)
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        Some(Self {
            original: take_id(&mut numbers, FIRST_ID_SLOT),
            copy: take_id(&mut numbers, SECOND_ID_SLOT),
            first_offsets: numbers,
        })
    }
}

impl Packed for Compaction {
    fn pack(&self) -> Numbers {
        with_ids(&self.ends, self.ids.source, self.ids.destination)
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        Some(Self {
            ids: BySide {
                source: take_id(&mut numbers, FIRST_ID_SLOT),
                destination: take_id(&mut numbers, SECOND_ID_SLOT),
            },
            ends: numbers,
        })
    }
}

impl Packed for RepairPermit {
    fn pack(&self) -> Numbers {
        let mut numbers = self.log_ends.pack();
        if self.grantor == Grantor::Failover {
            numbers.insert(GRANTOR_SLOT, GIVEN_BY_FAILOVER);
        }
        numbers
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        let grantor = match numbers.remove(&GRANTOR_SLOT) {
            Some(GIVEN_BY_FAILOVER) => Grantor::Failover,
            _ => Grantor::Operator,
        };
        let log_ends = LogOffsets::unpack(numbers)?;
        Some(Self { grantor, log_ends })
    }
}

/// The range of partition p has its start in slot p, and its end in slot -1 - p.
impl Packed for BTreeMap<i32, Range<i64>> {
    fn pack(&self) -> Numbers {
        self.iter()
            .flat_map(|(index, range)| [(*index, range.start), (end_slot(*index), range.end)])
            .collect()
    }

    fn unpack(numbers: Numbers) -> Option<Self> {
        let ranges = numbers.range(0..).filter_map(|(index, first)| {
            let end = numbers.get(&end_slot(*index))?;
            Some((*index, *first..*end))
        });
        Some(ranges.collect())
    }
}

/// Version 0.6.0 knows only the size limit. It reads a note without one as a note about another
/// topic, and ignores it.
impl Packed for RaisedRetention {
    fn pack(&self) -> Numbers {
        let mut numbers = Numbers::new();
        if let Some(limit) = &self.size {
            numbers = limit.log_ends.pack();
            numbers.insert(ORIGINAL_LIMIT_SLOT, limit.original);
            numbers.insert(RAISED_LIMIT_SLOT, limit.raised);
        }
        if let Some(limit) = self.time {
            numbers.insert(SUSPENDED_LIMIT_SLOT, limit.original_ms);
            numbers.insert(SUSPENDED_ID_SLOT, i64::from_be_bytes(limit.topic.0));
        }
        numbers
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        let mut take_both = |first, second| numbers.remove(&first).zip(numbers.remove(&second));
        let time = take_both(SUSPENDED_LIMIT_SLOT, SUSPENDED_ID_SLOT);
        let size = take_both(ORIGINAL_LIMIT_SLOT, RAISED_LIMIT_SLOT);
        let log_ends = LogOffsets::unpack(numbers)?;

        Some(Self {
            size: size.map(|(original, raised)| RaisedLimit {
                original,
                raised,
                log_ends,
            }),
            time: time.map(|(original_ms, id)| SuspendedLimit {
                topic: ShortId(id.to_be_bytes()),
                original_ms,
            }),
        })
    }
}

/// `ONLY_SLOT` has the time, which is all that version 0.6.0 stored. It stays empty if the old
/// cluster has responded. The offset of partition p is therefore in slot p + 1.
impl Packed for FailoverPoint {
    fn pack(&self) -> Numbers {
        let (time_slot, mut numbers) = match &self.old_cluster {
            OldCluster::Unknown => (ONLY_SLOT, Numbers::new()),
            OldCluster::Unreachable => (ONLY_SLOT, [(OLD_CLUSTER_SLOT, WAS_UNREACHABLE)].into()),
            OldCluster::Responded(ends) => {
                let mut numbers = with_id(&shifted(&ends.offsets, 1), ends.topic);
                numbers.insert(OLD_CLUSTER_SLOT, HAS_RESPONDED);
                (RESPONDED_TIME_SLOT, numbers)
            }
        };
        numbers.extend(self.time_ms.map(|time_ms| (time_slot, time_ms)));
        numbers
    }

    fn unpack(mut numbers: Numbers) -> Option<Self> {
        let time_ms = numbers
            .remove(&ONLY_SLOT)
            .or_else(|| numbers.remove(&RESPONDED_TIME_SLOT));
        let old_cluster = match numbers.remove(&OLD_CLUSTER_SLOT) {
            Some(WAS_UNREACHABLE) => OldCluster::Unreachable,
            Some(HAS_RESPONDED) => {
                let mut ends = LogOffsets::unpack(numbers)?;
                ends.offsets = shifted(&ends.offsets, -1);
                OldCluster::Responded(ends)
            }
            _ => OldCluster::Unknown,
        };
        Some(Self {
            time_ms,
            old_cluster,
        })
    }
}

fn shifted(numbers: &Numbers, slots: i32) -> Numbers {
    numbers
        .iter()
        .map(|(slot, number)| (slot.saturating_add(slots), *number))
        .collect()
}

const fn end_slot(partition: i32) -> i32 {
    (-1_i32).saturating_sub(partition)
}

fn take_id(numbers: &mut Numbers, slot: i32) -> ShortId {
    ShortId(numbers.remove(&slot).unwrap_or(0).to_be_bytes())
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
