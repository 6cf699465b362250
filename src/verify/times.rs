//! Checks that offset lookups by timestamp give the same result on both clusters, for a few of the
//! compared records. Even with equal records, the placeholders that keep offsets identical can
//! change the result, which affects consumer groups that are reset by time.

use truemirror_kafka::offsets::times::{OffsetAndTimestamp, look_up};
use truemirror_wire::records::Record;

use super::report::{Difference, LogRange, Outcome, PartitionReport};
use super::sides::Sides;

/// The number of records of a partition whose times are looked up.
const PROBES: i64 = 4;

/// The records whose timestamps are looked up. They are chosen by splitting the compared range into
/// equal parts, and keeping the last record with a timestamp in each.
#[derive(Debug)]
pub(super) struct Probes {
    part_offsets: i64,
    part_end: i64,
    records: Vec<OffsetAndTimestamp>,
}

impl Probes {
    pub(super) fn new(range: LogRange) -> Self {
        Self {
            part_offsets: range.end.saturating_sub(range.start) / PROBES + 1,
            part_end: range.start,
            records: Vec::new(),
        }
    }

    /// Adds the next record that both logs have.
    pub(super) fn add(&mut self, record: &Record) {
        let Record {
            offset, timestamp, ..
        } = *record;
        if timestamp < 0 {
            return;
        }

        if offset < self.part_end {
            self.records.pop();
        } else {
            self.part_end = offset.saturating_add(self.part_offsets);
        }
        self.records.push(OffsetAndTimestamp { offset, timestamp });
    }

    /// Looks up the timestamps on both clusters, and adds any finding to `report`. Called only for
    /// a partition whose records are equal.
    pub(super) async fn compare(&self, sides: &Sides, report: &mut PartitionReport) {
        let partition = sides.partition();
        let timeout = sides.options.request_timeout;

        let mut note = None;
        for &OffsetAndTimestamp { offset, timestamp } in &self.records {
            // The source is asked second. Its retention can delete the record at any time, and
            // truemirror then deletes it from the copy too. In this order, a record that is gone
            // from the copy is also gone from the source.
            let copy = look_up(&sides.destination.cluster, partition, timestamp, timeout).await;
            if let Ok(Some(copy)) = &copy
                && copy.timestamp == timestamp
            {
                continue;
            }
            let source = look_up(&sides.source.cluster, partition, timestamp, timeout).await;

            match (source, copy) {
                (Err(error), _) | (_, Err(error)) => {
                    return report
                        .notes
                        .push(format!("timestamp lookups were not compared: {error}"));
                }
                (Ok(Some(source)), Ok(None)) if source.offset <= offset => {
                    report.outcome = Outcome::Different(not_found(timestamp, source.offset));
                    return;
                }
                (Ok(Some(source)), Ok(Some(copy)))
                    if copy.offset < source.offset && report.filled_offsets > 0 =>
                {
                    note = Some(format!(
                        "a lookup of timestamp {timestamp} returns offset {} on the destination \
                         and {} on the source, because control records carry the time of \
                         mirroring; a group that is reset by time reads more records",
                        copy.offset, source.offset
                    ));
                }
                _ => {}
            }
        }
        report.notes.extend(note);
    }
}

fn not_found(time: i64, offset: i64) -> Difference {
    Difference {
        offset: Some(offset),
        reason: format!(
            "the records are equal, but a lookup of timestamp {time} finds no offset on the \
             destination, so a group that is reset to this time skips to the end. A segment still \
             contains deleted fillers with newer timestamps. Reset groups by offset until \
             retention has deleted this segment, or mirror the topic again: \
             docs/runbook/failed.md#mirror-a-topic-again"
        ),
        ..Difference::default()
    }
}
