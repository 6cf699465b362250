//! The output of `truemirror verify --json`: the result of comparing both clusters record by
//! record, for each mirror and partition. Every number is taken unchanged from the report.

use std::ops::Range;

use serde::Serialize;
use truemirror_terminal::output::to_json;
use truemirror_verify::{Difference, LogRange, Outcome, PartitionReport};

use super::Verified;

/// All mirrors as one indented document, with a final line feed.
pub(super) fn encode(mirrors: &[Verified<'_>]) -> String {
    let document = Document {
        equal: mirrors.iter().all(|verified| verified.report.is_equal()),
        mirrors: mirrors.iter().map(mirror).collect(),
    };
    to_json(&document) + "\n"
}

#[derive(Serialize)]
struct Document<'r> {
    equal: bool,
    mirrors: Vec<MirrorJson<'r>>,
}

#[derive(Serialize)]
struct MirrorJson<'r> {
    name: &'r str,
    equal: bool,
    records: u64,
    bytes: u64,
    lag_offsets: i64,
    duration_seconds: f64,
    missing_topics: Vec<&'r str>,
    only_at_destination: Vec<&'r str>,
    notes: &'r [String],
    partitions: Vec<PartitionJson<'r>>,
}

#[derive(Serialize)]
struct PartitionJson<'r> {
    topic: &'r str,
    partition: i32,
    result: &'static str,
    source: Option<Range<i64>>,
    destination: Option<Range<i64>>,
    compared: Option<Range<i64>>,
    records: u64,
    filled_offsets: u64,
    bytes: u64,
    lag_offsets: i64,
    difference: Option<DifferenceJson<'r>>,
    reason: Option<&'r str>,
    notes: &'r [String],
}

#[derive(Serialize)]
struct DifferenceJson<'r> {
    offset: Option<i64>,
    reason: &'r str,
    source: Option<&'r str>,
    destination: Option<&'r str>,
    destination_producer_id: Option<i64>,
}

fn mirror<'r>(verified: &'r Verified<'_>) -> MirrorJson<'r> {
    let report = &verified.report;
    MirrorJson {
        name: verified.mirror,
        equal: report.is_equal(),
        records: report.records(),
        bytes: report.bytes(),
        lag_offsets: report.lag_offsets(),
        duration_seconds: report.duration.as_secs_f64(),
        missing_topics: report.missing_topics.iter().map(|name| &**name).collect(),
        only_at_destination: report
            .only_at_destination
            .iter()
            .map(|name| &**name)
            .collect(),
        notes: &report.notes,
        partitions: report.partitions.iter().map(partition).collect(),
    }
}

fn partition(report: &PartitionReport) -> PartitionJson<'_> {
    let result = match &report.outcome {
        Outcome::Equal => "equal",
        Outcome::Different(_) => "different",
        Outcome::Unreadable { .. } => "unreadable",
        Outcome::Uncertain { .. } => "uncertain",
    };
    let (difference, reason) = match &report.outcome {
        Outcome::Equal => (None, None),
        Outcome::Different(details) => (Some(difference(details)), None),
        Outcome::Unreadable { reason } | Outcome::Uncertain { reason } => {
            (None, Some(reason.as_str()))
        }
    };

    PartitionJson {
        topic: &report.topic,
        partition: report.partition,
        result,
        source: report.source.map(range),
        destination: report.destination.map(range),
        compared: report.compared.map(range),
        records: report.records,
        filled_offsets: report.filled_offsets,
        bytes: report.bytes,
        lag_offsets: report.lag_offsets,
        difference,
        reason,
        notes: &report.notes,
    }
}

fn range(range: LogRange) -> Range<i64> {
    range.start..range.end
}

fn difference(difference: &Difference) -> DifferenceJson<'_> {
    DifferenceJson {
        offset: difference.offset,
        reason: &difference.reason,
        source: difference.source.as_deref(),
        destination: difference.destination.as_deref(),
        destination_producer_id: difference.destination_producer_id.map(|id| id.0),
    }
}
