//! The format of the note about the failover of one topic. It is stored in the state topic and sent
//! in DescribeStops responses. For each partition, it says where the mirrored log ends, why
//! mirroring ended there, and how many records were left on the source.

use std::time::Duration;

use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;
use truemirror_domain::state_topic::failover::{
    Ending, FailoverNote, FailoverResult, SourceAtEnd, StoppedPartition,
};

use crate::optional::{known, known_duration};
use crate::schema::wire_struct;

/// The number for a value that is not known.
const UNKNOWN: i64 = -1;

/// The reasons why mirroring ended, by their stored numbers.
const ENDINGS: [(i8, Ending); 6] = [
    (0, Ending::CaughtUp),
    (1, Ending::SourceUnresponsive),
    (2, Ending::GivenUp),
    (3, Ending::Halted),
    (4, Ending::Unreported),
    (5, Ending::Uncopied),
];

wire_struct! {
    /// Value of type 70.
    pub struct StopFields {
        /// The source has responded during the stop.
        source_has_answered: bool [0..],
        /// An operator has told the stop not to wait for the source any longer.
        is_abandoned: bool [0..],
        /// The mirror had not begun to copy the topic.
        is_uncopied: bool [0..],
        /// When all partitions had stopped, the source responded with the list of its topics.
        source_has_listed: bool [0..],
        /// A source broker was up then, but an authentication failure, a quota or a network problem
        /// kept it from listing its topics.
        source_is_hindered: bool [0..],
        /// `partitions` has only the worst partitions, and some that were left out may be missing
        /// records too.
        omits_incomplete_partitions: bool [0..],
        /// The mirror's `metadata_refresh_interval` at the time of the stop.
        refresh_interval_ms: i64 [0..],
        /// Null until the stop has a result.
        partitions: Option<Vec<StoppedPartitionFields>> [0..],
    }
}

wire_struct! {
    /// The result for one partition. An unknown number is -1.
    pub struct StoppedPartitionFields {
        partition_index: i32 [0..],
        /// Why mirroring ended, as a number from `ENDINGS`.
        ending: i8 [0..],
        /// The next offset after the last mirrored record.
        end_offset: i64 [0..],
        /// The source's high watermark when it was last read.
        source_end_offset: i64 [0..],
        /// The source's last stable offset before the stop.
        decided_end: i64 [0..],
        /// The lower bound of the number of records that were left on the source.
        least_records: i64 [0..],
        /// The upper bound of that number.
        most_records: i64 [0..],
        /// The upper bound of those records that are below `decided_end`.
        decided_records: i64 [0..],
        open_transactions: i32 [0..],
        /// How long before the stop the copy last had every offset of the source.
        age_ms: i64 [0..],
    }
    tagged {
        0 => unconfirmed: UnconfirmedFields [0..],
        /// When the partition's owner began the stop, in milliseconds since 1970.
        1 => began_at_ms: i64 [0..] = UNKNOWN,
    }
}

wire_struct! {
    /// The offsets at the end of the mirrored log at which a record may be missing or shifted. An
    /// empty range means none.
    pub struct UnconfirmedFields {
        first_offset: i64 [0..],
        end_offset: i64 [0..],
    }
}

impl UnconfirmedFields {
    pub(crate) fn of(offsets: Option<UnconfirmedOffsets>) -> Self {
        offsets.map_or_else(Self::default, |offsets| Self {
            first_offset: offsets.first_offset,
            end_offset: offsets.end_offset,
        })
    }

    pub(crate) fn offsets(&self) -> Option<UnconfirmedOffsets> {
        (self.first_offset < self.end_offset).then_some(UnconfirmedOffsets {
            first_offset: self.first_offset,
            end_offset: self.end_offset,
        })
    }
}

/// Converts an age to milliseconds. Rounds up, so that the age stays an upper bound.
pub(crate) fn age_to_millis(age: Option<Duration>) -> i64 {
    age.map_or(UNKNOWN, |age| {
        i64::try_from(age.as_micros().div_ceil(1_000)).unwrap_or(i64::MAX)
    })
}

impl StopFields {
    pub fn of(note: &FailoverNote) -> Self {
        let result = note.result.as_ref();
        let source = result.map(|result| result.source);
        let partitions = result.map(|result| {
            let partitions = result.partitions.iter();
            partitions
                .map(|(index, partition)| StoppedPartitionFields::of(*index, partition))
                .collect()
        });

        Self {
            source_has_answered: note.source_has_answered,
            is_abandoned: note.is_abandoned,
            is_uncopied: note.is_uncopied,
            source_has_listed: source == Some(SourceAtEnd::Listed),
            source_is_hindered: source == Some(SourceAtEnd::Blocked),
            omits_incomplete_partitions: result
                .is_some_and(|result| result.omits_incomplete_partitions),
            refresh_interval_ms: age_to_millis(result.map(|result| result.refresh_interval)),
            partitions,
        }
    }

    pub fn into_note(self) -> FailoverNote {
        let source = if self.source_has_listed {
            SourceAtEnd::Listed
        } else if self.source_is_hindered {
            SourceAtEnd::Blocked
        } else {
            SourceAtEnd::Unreachable
        };
        let result = self.partitions.map(|partitions| FailoverResult {
            source,
            omits_incomplete_partitions: self.omits_incomplete_partitions,
            refresh_interval: known_duration(self.refresh_interval_ms).unwrap_or_default(),
            partitions: partitions
                .iter()
                .map(|fields| (fields.partition_index, fields.to_partition()))
                .collect(),
        });

        FailoverNote {
            source_has_answered: self.source_has_answered,
            is_abandoned: self.is_abandoned,
            is_uncopied: self.is_uncopied,
            result,
        }
    }
}

impl StoppedPartitionFields {
    pub(crate) fn of(partition_index: i32, partition: &StoppedPartition) -> Self {
        let numbered = ENDINGS
            .iter()
            .find(|(_, ending)| *ending == partition.ending);
        Self {
            partition_index,
            ending: numbered.map_or(-1, |(number, _)| *number),
            end_offset: partition.end_offset,
            source_end_offset: partition.source_end_offset.unwrap_or(UNKNOWN),
            decided_end: partition.decided_end.unwrap_or(UNKNOWN),
            least_records: partition.least_records,
            most_records: partition.most_records.unwrap_or(UNKNOWN),
            decided_records: partition.decided_records,
            open_transactions: partition.open_transactions,
            age_ms: age_to_millis(partition.age),
            began_at_ms: partition.began_at_ms.unwrap_or(UNKNOWN),
            unconfirmed: UnconfirmedFields::of(partition.unconfirmed),
        }
    }

    /// A reason for the end of mirroring that only a later version knows is read as `GivenUp`, so
    /// that the records left on the source still count as missing.
    pub(crate) fn to_partition(&self) -> StoppedPartition {
        let numbered = ENDINGS.iter().find(|(number, _)| *number == self.ending);
        StoppedPartition {
            ending: numbered.map_or(Ending::GivenUp, |(_, ending)| *ending),
            end_offset: self.end_offset,
            source_end_offset: known(self.source_end_offset),
            decided_end: known(self.decided_end),
            least_records: self.least_records,
            most_records: known(self.most_records),
            decided_records: self.decided_records,
            open_transactions: self.open_transactions,
            age: known_duration(self.age_ms),
            began_at_ms: known(self.began_at_ms),
            unconfirmed: self.unconfirmed.offsets(),
        }
    }
}
