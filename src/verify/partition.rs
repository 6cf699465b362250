//! Compares one partition of two clusters record by record, and reports the first difference. It
//! chooses the offset range from the ends of both logs, and restarts if retention deletes records
//! meanwhile. At most one response and one batch per cluster are held in memory.

use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::{BySide, Side};
use truemirror_kafka::record_format::quote;
use truemirror_kafka::records::isolation::IsolationLevel::{ReadCommitted, ReadUncommitted};
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;

use super::Progress;
use super::ends::Ends;
use super::guarantees::Guarantees;
use super::pass::{Counted, MISSING, Pass, SURPLUS};
use super::report::{Difference, LogRange, Outcome, PartitionReport};
use super::sides::{Sides, Unread};
use super::times::Probes;
use crate::comparer::Comparer;

/// How often a comparison may begin again because retention has removed the first offsets.
const RESTARTS: u32 = 5;

/// A partition to compare.
#[derive(Clone, Debug)]
pub(super) struct PartitionCheck {
    pub(super) sides: Sides,
    pub(super) progress: Arc<Progress>,
    /// Compare only these offsets.
    pub(super) sample: Option<LogRange>,
    /// The offset at which a planned switch moved the clients to the destination. Only the offsets
    /// below it are compared.
    pub(super) switched_at: Option<i64>,
    /// The records that both logs share from earlier mirroring.
    pub(super) common: CommonRecords,
    /// The topic is or was compacted below this offset.
    pub(super) compacted_below: i64,
    /// Says which records compaction cannot have removed yet.
    pub(super) guarantees: Guarantees,
    pub(super) ends: BySide<Ends>,
}

/// The range to compare, and the differences that the ends of the logs already show.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    range: LogRange,
    lag_offsets: i64,
    /// The destination lacks the source's first offsets, up to this one.
    late_start: Option<i64>,
    /// The destination's offsets beyond the source's end.
    ahead: Option<LogRange>,
}

/// Plans the comparison of the offsets that both sides have. The source counts up to its last
/// stable offset, the destination up to its high watermark.
fn plan(source: LogRange, destination: LogRange, last: Option<i64>) -> Plan {
    let end = source.end.min(destination.end);
    let first = source.start.max(destination.start);
    let start = last
        .map_or(first, |count| first.max(end.saturating_sub(count.max(0))))
        .min(end.max(first));
    // A destination log that starts later than the source's is reported only if the comparison
    // includes the beginning of the logs.
    let compares_beginning = last.is_none() || start == first;

    Plan {
        range: LogRange {
            start,
            end: end.max(start),
        },
        lag_offsets: source.end.saturating_sub(destination.end).max(0),
        late_start: (compares_beginning && destination.start > source.start)
            .then_some(destination.start),
        ahead: (destination.end > source.end).then_some(LogRange {
            start: source.end.max(destination.start),
            end: destination.end,
        }),
    }
}

impl Plan {
    /// Restricts the plan to these offsets. The source's log starts at `source_start`.
    fn only(self, sample: LogRange, source_start: i64) -> Self {
        let first = sample.start.max(source_start);
        let start = self.range.start.max(first);
        Self {
            range: LogRange {
                start,
                end: self.range.end.min(sample.end).max(start),
            },
            late_start: self.late_start.filter(|starts| *starts > first),
            ahead: None,
            ..self
        }
    }
}

impl PartitionCheck {
    fn ranges(&self) -> BySide<LogRange> {
        let source = LogRange {
            start: self.ends.source.log_start,
            end: self.ends.source.last_stable,
        };
        let destination = LogRange {
            start: self.ends.destination.log_start,
            end: self.ends.destination.high_watermark,
        };
        BySide {
            source,
            destination,
        }
    }

    fn up_to_switch(&self, offset: i64) -> i64 {
        self.switched_at.map_or(offset, |end| offset.min(end))
    }

    fn switch_note(&self) -> Option<String> {
        let offset = self.switched_at?;
        let later = self.ends.source.high_watermark.saturating_sub(offset);

        let mut note = format!("compared up to the switch at offset {offset}");
        if later > 0 {
            note += &format!("; the source has {later} later offsets, see truemirror status");
        }
        Some(note)
    }

    fn plan(&self) -> Plan {
        let BySide {
            source,
            destination,
        } = self.ranges().map(|log| LogRange {
            start: self.up_to_switch(log.start),
            end: self.up_to_switch(log.end),
        });
        let plan = plan(source, destination, self.sides.options.last);
        match self.sample {
            Some(sample) => plan.only(sample, source.start),
            None => plan,
        }
    }

    /// The number of offsets to compare.
    pub(super) fn offsets(&self) -> u64 {
        let range = self.plan().range;
        u64::try_from(range.end.saturating_sub(range.start)).unwrap_or(0)
    }

    /// Both logs, and the offset at which they are read first; `None` if nothing is compared.
    pub(super) fn first_records(&mut self) -> Option<(BySide<&mut Log>, i64)> {
        let range = self.plan().range;
        let logs = BySide {
            source: &mut self.sides.source,
            destination: &mut self.sides.destination,
        };
        (range.start < range.end).then_some((logs, range.start))
    }

    /// Compares the records of the partition. A read error is reported as the outcome. Also returns
    /// the records whose timestamps are worth a lookup.
    pub(super) async fn run(mut self) -> (PartitionReport, Probes) {
        let unreadable = |unread: &Unread| Outcome::Unreadable {
            reason: chain(unread).to_string(),
        };

        let planned = self.offsets();
        let mut restarts = 0;
        let (mut report, probes) = loop {
            let BySide {
                source,
                destination,
            } = self.ranges();
            let mut report = PartitionReport::new(self.sides.partition(), Outcome::Equal);
            report.source = Some(source);
            report.destination = Some(destination);

            let mut counted = Counted::new(&self.progress);
            match self.compare(&mut report, &mut counted).await {
                Ok(probes) => {
                    counted.keep(planned);
                    break (report, probes);
                }
                Err(unread) if is_trimmed(&unread) && restarts < RESTARTS => {
                    drop(counted);
                    restarts = restarts.saturating_add(1);
                    match self.sides.both_ends().await {
                        Ok(ends) => self.ends = ends,
                        Err(error) => {
                            let reason = error.to_string();
                            report.outcome = Outcome::Unreadable { reason };
                            break (report, Probes::default());
                        }
                    }
                }
                Err(unread) => {
                    counted.keep(planned);
                    report.outcome = unreadable(&unread);
                    break (report, Probes::default());
                }
            }
        };

        report.notes.extend(self.switch_note());
        if restarts > 0 {
            report.notes.push(
                "the comparison restarted, because the oldest offsets were deleted in the meantime"
                    .to_owned(),
            );
        }

        let undecided = self
            .ends
            .source
            .high_watermark
            .saturating_sub(self.ends.source.last_stable);
        if undecided > 0 {
            report.notes.push(format!(
                "the source has {undecided} offsets after its last stable offset, where a \
                 transaction is open"
            ));
        }
        (report, probes)
    }

    async fn compare(
        &self,
        report: &mut PartitionReport,
        counted: &mut Counted<'_>,
    ) -> Result<Probes, Unread> {
        let plan = self.plan();
        let sides = &self.sides;
        let mut comparer = Comparer::compacted_below(self.compacted_below);
        report.lag_offsets = plan.lag_offsets;

        // If the destination was once an ordinary topic, its own clients may have left aborted
        // records, which are not a difference. A committed read skips them. But it would end at an
        // open transaction, so it is used only if the range has none.
        let reads_committed = plan.range.start < self.common.written_by_clients_below()
            && self.ends.destination.last_stable >= plan.range.end;
        let isolation = if reads_committed {
            ReadCommitted
        } else {
            ReadUncommitted
        };

        let mut pass = Pass::new(sides, plan.range, isolation);
        let difference = pass.run(&mut comparer, self.guarantees, counted).await;
        report.records = pass.records;
        report.bytes = pass.source_bytes;
        report.filled_offsets = pass.control_offsets;

        let compared_end = match &difference {
            Ok(Some(Difference {
                offset: Some(offset),
                ..
            })) => *offset,
            Ok(_) => plan.range.end,
            Err(_) => pass.position,
        };
        report.compared = Some(LogRange {
            start: plan.range.start,
            end: compared_end,
        });
        let transactional = pass.transactional && !reads_committed;

        let lacking = self.first_lacking_record(&mut comparer, plan.range.end);
        let mut difference = earlier(difference?, lacking.await?);

        let is_own_retention = |log_start: &i64| *log_start <= self.common.removable_below();
        if let Some(log_start) = plan.late_start.filter(is_own_retention) {
            report.notes.push(format!(
                "the destination's log starts at {log_start}: its own retention removed the \
                 records below while it was not mirrored"
            ));
        } else if let Some(log_start) = plan.late_start {
            difference = Some(Difference {
                offset: report.source.map(|range| {
                    let requested = self.sample.map_or(range.start, |sample| sample.start);
                    range.start.max(requested)
                }),
                reason: format!("the destination's log starts at {log_start} only"),
                ..Difference::default()
            });
        }

        let ends = self.ends.destination;
        if difference.is_none() && ends.last_stable < plan.range.end.min(ends.high_watermark) {
            difference = Some(Difference {
                offset: Some(ends.last_stable),
                reason: "the destination has an open transaction here: read_committed consumers \
                         get no records from here on"
                    .to_owned(),
                ..Difference::default()
            });
        }

        if difference.is_none() && transactional {
            // truemirror never writes transactions to the destination, so another producer wrote
            // these. An aborted transaction hides its records from read_committed consumers, so the
            // range is compared again as they see it.
            let mut comparer = Comparer::compacted_below(self.compacted_below);
            let mut pass = Pass::new(sides, plan.range, ReadCommitted);
            difference = pass
                .run(&mut comparer, Guarantees::default(), counted)
                .await?;
            let lacking = self.first_lacking_record(&mut comparer, plan.range.end);
            difference = earlier(difference, lacking.await?);
            if let Some(difference) = &mut difference {
                difference.reason.push_str(" for read_committed consumers");
            }
        }

        if difference.is_none()
            && let Some(ahead) = plan.ahead
        {
            difference = self.describe_ahead(ahead, report).await?;
        }

        report.outcome = match difference {
            Some(difference) => Outcome::Different(difference),
            None if comparer.overflowed() => Outcome::Uncertain {
                reason: "so many keys of this compacted topic are on one side only that they \
                         cannot all be checked"
                    .to_owned(),
            },
            None if report.records == 0 && self.sample.is_none() && self.has_records().await? => {
                Outcome::Uncertain {
                    reason: "no record was compared: the compared offsets have no record on both \
                             sides"
                        .to_owned(),
                }
            }
            None => Outcome::Equal,
        };
        Ok(pass.probes)
    }

    /// True if consumers can read a record from at least one of the two logs.
    async fn has_records(&self) -> Result<bool, Unread> {
        for side in Side::BOTH {
            let ends = self.ends[side];
            let range = ends.log_start..self.up_to_switch(ends.last_stable).max(ends.log_start);
            if self
                .sides
                .first_records(side, range, ReadCommitted)
                .await?
                .is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// For a compacted topic, finds the first record that one side lacks although compaction cannot
    /// explain it: that side has no later record with the same key, not even after the range. Reads
    /// the record again on the other side to show its content.
    async fn first_lacking_record(
        &self,
        comparer: &mut Comparer,
        range_end: i64,
    ) -> Result<Option<Difference>, Unread> {
        for side in [Side::Source, Side::Destination] {
            if !comparer.lacks(side) {
                continue;
            }

            let Ok(ends) = self.sides.ends(side).await else {
                continue;
            };
            let (end, isolation) = match side {
                Side::Source => (ends.last_stable, ReadCommitted),
                Side::Destination => (ends.high_watermark, ReadUncommitted),
            };
            let mut reader = self.sides.log(side).read(range_end..end, isolation);
            let read = comparer.look_ahead(side, &mut reader).await;
            read.map_err(|error| Unread { side, error })?;
        }

        let Some((offset, lacks)) = comparer.lacking() else {
            return Ok(None);
        };
        let has = lacks.other();

        let batch = self.sides.log(has).batch_at(offset).await;
        let batch = batch.map_err(|error| Unread { side: has, error })?;
        let nothing = "nothing, and no later record of the key".to_owned();
        let message = batch
            .as_ref()
            .and_then(|batch| batch.records.first().map(quote));
        let producer_id = batch.as_ref().map(|batch| batch.producer_id);
        Ok(Some(match lacks {
            Side::Destination => Difference {
                offset: Some(offset),
                reason: MISSING.to_owned(),
                source: message,
                destination: Some(nothing),
                ..Difference::default()
            },
            Side::Source => Difference {
                offset: Some(offset),
                reason: SURPLUS.to_owned(),
                source: Some(nothing),
                destination: message,
                destination_producer_id: producer_id,
                only_at_destination: true,
            },
        }))
    }

    /// Checks whether consumers of the destination see any record beyond the source's end. Control
    /// batches there are not a difference: when mirroring stops, truemirror may write one with a
    /// higher producer epoch, so that brokers reject its late requests.
    async fn describe_ahead(
        &self,
        ahead: LogRange,
        report: &mut PartitionReport,
    ) -> Result<Option<Difference>, Unread> {
        let mut reader = self
            .sides
            .destination
            .read(ahead.start..ahead.end, ReadUncommitted);
        while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
            if let Some(record) = batch.records.first() {
                return Ok(Some(Difference {
                    offset: Some(record.offset),
                    reason: format!(
                        "the destination ends at {}, beyond the source's end",
                        ahead.end
                    ),
                    source: Some(format!("nothing, it ends at {}", ahead.start)),
                    destination: Some(quote(record)),
                    destination_producer_id: Some(batch.producer_id),
                    only_at_destination: true,
                }));
            }
        }

        report.notes.push(format!(
            "the destination ends at {}, {} offsets beyond the source's end; consumers get no \
             records there",
            ahead.end,
            ahead.end.saturating_sub(ahead.start)
        ));
        Ok(None)
    }
}

/// True if the log now starts above the offset that was to be read.
fn is_trimmed(unread: &Unread) -> bool {
    matches!(
        unread.error,
        ReadError::OutOfRange { position, log_start, .. } if log_start > position
    )
}

/// Returns the difference at the lower offset.
fn earlier(a: Option<Difference>, b: Option<Difference>) -> Option<Difference> {
    match (a, b) {
        (Some(a), Some(b)) => Some(if b.offset < a.offset { b } else { a }),
        (a, b) => a.or(b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compared_range_is_limited_to_the_offsets_that_both_logs_have() {
        let range = |start, end| LogRange { start, end };
        // Each case has the source's offsets, the destination's, and `last`. Then follows the
        // expected plan: range, lag, late start, ahead.
        for (source, destination, last, wanted) in [
            ((0, 10), (0, 10), None, ((0, 10), 0, None, None)),
            ((0, 10), (0, 7), None, ((0, 7), 3, None, None)),
            ((0, 10), (0, 0), None, ((0, 0), 10, None, None)),
            ((5, 10), (0, 10), None, ((5, 10), 0, None, None)),
            ((0, 10), (5, 10), None, ((5, 10), 0, Some(5), None)),
            ((0, 10), (0, 12), None, ((0, 10), 0, None, Some((10, 12)))),
            ((100, 200), (0, 0), None, ((100, 100), 200, None, None)),
            ((0, 10), (0, 10), Some(3), ((7, 10), 0, None, None)),
            ((0, 10), (0, 7), Some(3), ((4, 7), 3, None, None)),
            ((0, 10), (8, 10), Some(5), ((8, 10), 0, Some(8), None)),
            ((0, 10), (2, 10), Some(5), ((5, 10), 0, None, None)),
            ((0, 10), (0, 10), Some(-1), ((10, 10), 0, None, None)),
            ((0, 3), (5, 9), None, ((5, 5), 0, Some(5), Some((5, 9)))),
        ] {
            let found = plan(
                range(source.0, source.1),
                range(destination.0, destination.1),
                last,
            );
            let (compared, lag_offsets, late_start, ahead) = wanted;
            let wanted = Plan {
                range: range(compared.0, compared.1),
                lag_offsets,
                late_start,
                ahead: ahead.map(|(start, end)| range(start, end)),
            };
            assert_eq!(found, wanted, "{source:?} {destination:?} {last:?}");
        }
    }

    #[test]
    fn a_sampled_comparison_ignores_offsets_outside_the_sample() {
        let range = |start, end| LogRange { start, end };
        // Each case has the source's offsets, the destination's, and the sample. Then follow the
        // expected range and late start.
        for (source, destination, sample, compared, late_start) in [
            ((0, 10), (0, 10), (5, 8), (5, 8), None),
            ((0, 10), (0, 12), (5, 12), (5, 10), None),
            ((0, 10), (0, 7), (5, 8), (5, 7), None),
            // The source has removed its first records meanwhile, and the destination may have.
            ((6, 10), (6, 10), (5, 8), (6, 8), None),
            ((9, 10), (9, 10), (5, 8), (9, 9), None),
            // The copy lacks records of the sample.
            ((0, 10), (6, 10), (5, 8), (6, 8), Some(6)),
            ((0, 10), (9, 10), (5, 8), (9, 9), Some(9)),
            // The copy lacks only records outside the sample.
            ((0, 10), (3, 10), (5, 8), (5, 8), None),
        ] {
            let source = range(source.0, source.1);
            let destination = range(destination.0, destination.1);
            let plan = plan(source, destination, None);
            let found = plan.only(range(sample.0, sample.1), source.start);
            assert_eq!(found.range, range(compared.0, compared.1), "{sample:?}");
            assert_eq!((found.late_start, found.ahead), (late_start, None));
        }
    }
}
