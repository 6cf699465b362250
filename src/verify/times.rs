//! Checks that offset lookups by timestamp give the same result on both clusters, for a few of the
//! compared records. Even with equal records, the placeholders that keep offsets identical can
//! change the result, which affects consumer groups that are reset by time.

use std::collections::BTreeMap;
use std::time::Duration;

use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::offsets::times::{OffsetAndTimestamp, look_up, look_up_all};
use truemirror_wire::records::Record;

use super::report::{Difference, LogRange, Outcome, PartitionReport};

/// The number of records of a partition whose times are looked up.
const PROBES: i64 = 4;

/// The records whose timestamps are looked up. They are chosen by splitting the compared range into
/// equal parts, and keeping the last record with a timestamp in each.
#[derive(Debug, Default)]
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

    /// Looks up the timestamps on both clusters, and adds any finding to `report`.
    async fn compare(
        &self,
        clusters: BySide<&Cluster>,
        timeout: Duration,
        report: &mut PartitionReport,
    ) {
        let partition = &name_in(report);
        let mut note = None;
        for &OffsetAndTimestamp { offset, timestamp } in &self.records {
            // The source is asked second. Its retention can delete the record at any time, and
            // truemirror then deletes it from the copy too. In this order, a record that is gone
            // from the copy is also gone from the source.
            let copy = look_up(clusters.destination, partition, timestamp, timeout).await;
            if let Ok(Some(copy)) = &copy
                && copy.timestamp == timestamp
            {
                continue;
            }
            let source = look_up(clusters.source, partition, timestamp, timeout).await;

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

/// Looks up the probes of each partition whose records are equal, and adds any finding to its
/// report. Nearly all lookups find their record in the copy, so those are sent together first.
pub(super) async fn compare_times(
    clusters: BySide<&Cluster>,
    timeout: Duration,
    compared: &mut [(PartitionReport, Probes)],
) {
    let mut equal = Vec::from_iter(compared);
    equal.retain(|(report, _)| report.outcome == Outcome::Equal);

    // A request can have only one time for a partition.
    for _ in 0..PROBES {
        let last_times: BTreeMap<_, _> = equal
            .iter()
            .filter_map(|(report, probes)| {
                Some((name_in(report), probes.records.last()?.timestamp))
            })
            .collect();
        let found = look_up_all(clusters.destination, &last_times, timeout).await;
        for (report, probes) in &mut equal {
            let found_time = found.get(&name_in(report));
            probes
                .records
                .pop_if(|probe| Some(&probe.timestamp) == found_time);
        }
    }

    for (report, probes) in equal {
        probes.compare(clusters, timeout, report).await;
    }
}

fn name_in(report: &PartitionReport) -> TopicPartition {
    TopicPartition::of(&report.topic, report.partition)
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
