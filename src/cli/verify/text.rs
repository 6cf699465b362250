//! The text output of `truemirror verify`, which compares both clusters record by record: a table
//! of partitions, the details of each difference, and a summary line.

use comfy_table::ContentArrangement;
use indicatif::{DecimalBytes, HumanCount};
use truemirror_terminal::output::plain_table;
use truemirror_verify::{Difference, LogRange, Outcome, PartitionReport, VerifyReport};

use super::Verified;

/// Tables with more rows leave out equal partitions.
const MAX_ROWS_WITH_EQUAL: usize = 30;

/// The maximum number of partitions shown, in the table and in the details.
const MAX_ROWS: usize = 100;

/// The whole result, with a final line feed.
pub(super) fn table(verified: &Verified<'_>) -> String {
    let report = &verified.report;
    let rows = shown_partitions(report);

    let mut out = String::new();
    if !rows.is_empty() {
        out = partition_table(&rows) + "\n\n";
    }

    let missing = report.missing_topics.iter();
    let missing = missing.map(|topic| format!("{topic}: the destination does not have the topic"));
    let mut lines: Vec<String> = missing.collect();
    lines.extend(rows.into_iter().flat_map(details));
    if !report.only_at_destination.is_empty() {
        let topics = report.only_at_destination.join(", ");
        lines.push(format!("only on the destination, not compared: {topics}"));
    }
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.push(format!("mirror {}: {}\n", verified.mirror, summary(report)));
    out + &lines.join("\n")
}

/// The partitions that get a row, most severe first.
fn shown_partitions(report: &VerifyReport) -> Vec<&PartitionReport> {
    let mut rows: Vec<&PartitionReport> = report.partitions.iter().collect();
    // A stable sort keeps the order of topics within a class.
    rows.sort_by_key(|partition| class(partition));

    if rows.len() > MAX_ROWS_WITH_EQUAL {
        rows.retain(|partition| class(partition) != Class::Equal);
        rows.truncate(MAX_ROWS);
    }
    rows
}

fn partition_table(rows: &[&PartitionReport]) -> String {
    let header = [
        "TOPIC",
        "PARTITION",
        "SOURCE",
        "DESTINATION",
        "COMPARED",
        "RECORDS",
        "RESULT",
    ];
    let mut table = plain_table(&header, &[1, 5]);
    table.set_content_arrangement(ContentArrangement::Disabled);

    for partition in rows {
        table.add_row([
            partition.topic.to_string(),
            partition.partition.to_string(),
            range(partition.source),
            range(partition.destination),
            range(partition.compared),
            HumanCount(partition.records).to_string(),
            result(partition),
        ]);
    }
    table.trim_fmt()
}

/// Order of the rows: differences come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Different,
    Unreadable,
    Uncertain,
    Noted,
    Equal,
}

fn class(partition: &PartitionReport) -> Class {
    match &partition.outcome {
        Outcome::Different(_) => Class::Different,
        Outcome::Unreadable { .. } => Class::Unreadable,
        Outcome::Uncertain { .. } => Class::Uncertain,
        Outcome::Equal if partition.lag_offsets > 0 || !partition.notes.is_empty() => Class::Noted,
        Outcome::Equal => Class::Equal,
    }
}

fn range(range: Option<LogRange>) -> String {
    range.map_or_else(
        || "-".to_owned(),
        |range| format!("{}..{}", range.start, range.end),
    )
}

fn result(partition: &PartitionReport) -> String {
    match &partition.outcome {
        Outcome::Equal if partition.lag_offsets > 0 => {
            format!(
                "equal, {} behind",
                HumanCount(unsigned(partition.lag_offsets))
            )
        }
        Outcome::Equal => "equal".to_owned(),
        Outcome::Different(Difference {
            offset: Some(offset),
            ..
        }) => format!("DIFFERENT at {offset}"),
        Outcome::Different(_) => "DIFFERENT".to_owned(),
        Outcome::Unreadable { .. } => "UNREADABLE".to_owned(),
        Outcome::Uncertain { .. } => "UNCERTAIN".to_owned(),
    }
}

/// Details of a partition, below the table.
fn details(partition: &PartitionReport) -> Vec<String> {
    let name = format!("{}-{}", partition.topic, partition.partition);
    let mut lines = Vec::new();
    match &partition.outcome {
        Outcome::Equal => {}
        Outcome::Different(difference) => {
            let at = difference
                .offset
                .map_or_else(String::new, |offset| format!("offset {offset}: "));
            lines.push(format!("{name}: {at}{}", difference.reason));
            if let Some(source) = &difference.source {
                lines.push(format!("  source:      {source}"));
            }
            if let Some(destination) = &difference.destination {
                let by = difference
                    .destination_producer_id
                    .map_or_else(String::new, |id| format!(", producer id {id}"));
                lines.push(format!("  destination: {destination}{by}"));
            }
        }
        Outcome::Unreadable { reason } | Outcome::Uncertain { reason } => {
            lines.push(format!("{name}: {reason}"));
        }
    }

    let notes = partition.notes.iter();
    lines.extend(notes.map(|note| format!("{name}: note: {note}")));
    lines
}

fn summary(report: &VerifyReport) -> String {
    let count = |counted_class: Class| {
        let partitions = report.partitions.iter();
        partitions
            .filter(|partition| class(partition) == counted_class)
            .count()
    };
    let mut text = format!(
        "{}, {} ({}) in {:.1} s: ",
        counted_with_separators(report.partitions.len(), "partition"),
        counted_with_separators(report.records(), "record"),
        DecimalBytes(report.bytes()),
        report.duration.as_secs_f64()
    );

    if report.is_equal() {
        text.push_str("all records match");
    } else {
        let errors: Vec<String> = [
            (report.missing_topics.len(), "topic", "missing"),
            (count(Class::Different), "partition", "different"),
            (count(Class::Unreadable), "partition", "unreadable"),
            (count(Class::Uncertain), "partition", "uncertain"),
        ]
        .into_iter()
        .filter(|(number, ..)| *number > 0)
        .map(|(number, noun, state)| format!("{} {state}", counted_with_separators(number, noun)))
        .collect();
        text.push_str(&errors.join(", "));
    }

    let filled = report.filled_offsets();
    if filled > 0 {
        text.push_str(&format!(
            "; fillers occupy {}, where consumers of the source see no record",
            counted_with_separators(filled, "offset")
        ));
    }
    let lag = unsigned(report.lag_offsets());
    if lag > 0 {
        let lag = counted_with_separators(lag, "offset");
        text.push_str(&format!("; the destination is {lag} behind"));
    }
    text
}

fn counted_with_separators(number: impl TryInto<u64>, noun: &str) -> String {
    let number = HumanCount(number.try_into().unwrap_or(u64::MAX));
    let ending = if number.0 == 1 { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use truemirror_domain::types::ProducerId;

    use super::*;

    fn part(partition: i32, lag_offsets: i64, outcome: Outcome) -> PartitionReport {
        let range = |end| Some(LogRange { start: 0, end });
        PartitionReport {
            topic: Arc::from("orders"),
            partition,
            source: range(1_000 + lag_offsets),
            destination: range(1_000),
            compared: range(1_000),
            records: 1_000,
            filled_offsets: 0,
            bytes: 64_000,
            lag_offsets,
            outcome,
            notes: Vec::new(),
        }
    }

    fn shown(partitions: Vec<PartitionReport>) -> String {
        table(&Verified {
            mirror: "m",
            report: VerifyReport {
                partitions,
                duration: Duration::from_millis(1_500),
                ..VerifyReport::default()
            },
        })
    }

    #[test]
    fn a_few_equal_partitions_are_listed_but_many_get_only_the_summary() {
        let few = shown((0..3).map(|at| part(at, 0, Outcome::Equal)).collect());
        assert_eq!(few.lines().count(), 6, "{few}");
        assert!(
            few.ends_with(
                "\nmirror m: 3 partitions, 3,000 records (192.00 kB) in 1.5 s: all records match\n"
            ),
            "{few}"
        );
        let many = shown((0..31).map(|at| part(at, 0, Outcome::Equal)).collect());
        assert_eq!(many.lines().count(), 1, "{many}");
    }

    #[test]
    fn differing_partitions_are_listed_first_and_with_details() {
        let mut parts: Vec<_> = (0..40).map(|at| part(at, 0, Outcome::Equal)).collect();
        parts[5] = part(5, 7, Outcome::Equal);
        parts[39] = part(
            39,
            0,
            Outcome::Different(Difference {
                offset: Some(123),
                reason: "the records differ in: value".into(),
                source: Some("this".into()),
                destination: Some("that".into()),
                destination_producer_id: Some(ProducerId(9)),
                only_at_destination: false,
            }),
        );
        let text = shown(parts);
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert!(lines[1].ends_with("DIFFERENT at 123"), "{text}");
        assert!(lines[2].ends_with("equal, 7 behind"), "{text}");
        assert_eq!(
            lines[4..],
            [
                "orders-39: offset 123: the records differ in: value",
                "source:      this",
                "destination: that, producer id 9",
                "mirror m: 40 partitions, 40,000 records (2.56 MB) in 1.5 s: 1 partition \
                 different; the destination is 7 offsets behind",
            ]
        );
    }
}
