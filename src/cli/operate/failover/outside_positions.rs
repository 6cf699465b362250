//! Warns at the end of a failover about applications that store a position outside Kafka's consumer
//! offsets: Kafka Streams state, Flink checkpoints, Kafka Connect source offsets and schema IDs.
//! Such a position may be ahead of the mirrored records.
//!
//! A warning appears only if there is a *sign* of the application, such as a typical topic or group
//! name. The search for signs never delays the failover or makes it fail.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, OnceLock};

use serde::Serialize;
use truemirror_domain::failover::outside_positions::{OutsidePosition, Signs};
use truemirror_terminal::output::abridged;
use truemirror_wire::mirror_rpc::DescribeSignsRequest;

use crate::operate::connection::server::ServerArgs;

const MANUAL: &str = "docs/reference/clients.md#positions-outside-kafka";

/// The maximum number of partitions whose end offsets are listed.
const NAMED_ENDS: usize = 20;

/// The search for signs on the destination, which a process runs during the failover.
#[derive(Debug, Default)]
pub(crate) struct SignSearch {
    found: OnceLock<Signs>,
}

impl SignSearch {
    /// Asks the process, and then never completes. The caller drops this future when the failover
    /// is done.
    pub(crate) async fn run(&self, listener: &ServerArgs, mirror: &str) -> Infallible {
        if let Some(signs) = request_signs(listener, mirror).await {
            self.found.get_or_init(|| signs);
        }
        pending().await
    }

    /// The positions indicated by the signs received so far, and by the names of the failed-over
    /// topics.
    pub(crate) fn positions(&self, topics: &[Arc<str>]) -> Positions {
        let mut signs = self.found.get().cloned().unwrap_or_default();

        // A sign from a failed-over topic replaces one from a group name, because that group may
        // consume only other topics.
        for topic in topics {
            if let Some(position) = OutsidePosition::of_topic(topic) {
                signs.insert(position, format!("topic {topic}"));
            }
        }

        let seen = signs.into_iter();
        Positions {
            seen: seen
                .map(|(position, sign)| SeenPosition::new(position, sign))
                .collect(),
            manual: MANUAL,
        }
    }
}

/// `None` after any failure. The failover itself reports a process that does not respond.
async fn request_signs(listener: &ServerArgs, mirror: &str) -> Option<Signs> {
    let request = DescribeSignsRequest {
        mirror_name: mirror.into(),
    };
    let response = listener.call("signs", &request).await.ok()?;
    Some(response.into_signs())
}

/// The positions detected in one failover, as they appear in its JSON output.
#[derive(Debug, Serialize)]
pub(crate) struct Positions {
    seen: Vec<SeenPosition>,
    /// The manual page that covers all such positions, including undetected ones.
    manual: &'static str,
}

#[derive(Debug, Serialize)]
struct SeenPosition {
    #[serde(skip)]
    position: OutsidePosition,
    code: &'static str,
    sign: String,
    text: &'static str,
    remedy: &'static str,
}

impl SeenPosition {
    const fn new(position: OutsidePosition, sign: String) -> Self {
        Self {
            position,
            code: position.name(),
            sign,
            text: harm(position),
            remedy: remedy(position),
        }
    }
}

impl Positions {
    /// Formats the warnings. `copy_ends` has one phrase for each partition whose end offset is
    /// known.
    pub(crate) fn text(&self, copy_ends: &[String]) -> String {
        let mut lines = Vec::new();
        for seen in &self.seen {
            lines.push(format!(
                "WARNING: {} (detected: {})\n  {}",
                seen.text, seen.sign, seen.remedy
            ));
            if seen.position == OutsidePosition::ConnectOffsets {
                lines.push(ends_line(copy_ends));
            }
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }
}

fn ends_line(copy_ends: &[String]) -> String {
    match copy_ends.len() {
        0 => "  To see the end offset of each partition, run this command again with --json."
            .to_owned(),
        1..=NAMED_ENDS => format!("  The mirrored partitions end at: {}", copy_ends.join(", ")),
        _ => format!(
            "  The mirrored partitions end at: {}; run the command again with --json to see all",
            abridged(copy_ends, NAMED_ENDS)
        ),
    }
}

const fn harm(position: OutsidePosition) -> &'static str {
    match position {
        OutsidePosition::StreamsState => {
            "a Kafka Streams state directory may be ahead of the mirrored changelog, which leads \
             to wrong results, even after a later switch"
        }
        OutsidePosition::FlinkCheckpoint => {
            "a Flink checkpoint may be ahead of the mirrored topics, and an exactly-once sink \
             cannot be restored on a different cluster"
        }
        OutsidePosition::ConnectOffsets => {
            "the offsets of a Kafka Connect source connector may be ahead of its mirrored topic, \
             so the records in between would never be produced"
        }
        OutsidePosition::SchemaIds => {
            "a schema registry will reuse the ids of schemas that were not mirrored"
        }
    }
}

const fn remedy(position: OutsidePosition) -> &'static str {
    match position {
        OutsidePosition::StreamsState => {
            "clear the state.dir of each instance that ran before the failover, before you restart \
             it on either cluster"
        }
        OutsidePosition::FlinkCheckpoint => {
            "give the source and the sink new uids and the sink a new transactional id prefix, \
             start the source from its committed offsets, and restore with \
             execution.state-recovery.ignore-unclaimed-state=true"
        }
        OutsidePosition::ConnectOffsets => {
            "stop the connector, rewind its offsets to the last mirrored record (PATCH \
             /connectors/NAME/offsets), and resume it"
        }
        OutsidePosition::SchemaIds => {
            "before the registry accepts new schemas, write a schema with a much higher id to its \
             topic"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(topics: &[&str], copy_ends: &[String]) -> String {
        let topics: Vec<_> = topics.iter().copied().map(Arc::from).collect();
        SignSearch::default().positions(&topics).text(copy_ends)
    }

    #[test]
    fn only_applications_that_were_detected_get_a_warning() {
        for (topics, warnings) in [
            (&["orders"][..], 0),
            (&["a-changelog", "a-repartition"], 1),
            (&["a-changelog", "_schemas"], 2),
        ] {
            let text = text(topics, &[]);

            assert_eq!(text.matches("WARNING").count(), warnings, "{text}");
            assert_eq!(text.contains("state.dir"), warnings > 0, "{text}");
            assert_eq!(text.is_empty(), warnings == 0, "{text}");
            assert!(!text.contains("Flink"), "{text}");
        }
    }

    #[test]
    fn the_kafka_connect_warning_lists_the_end_offsets_or_says_how_to_get_them() {
        for (partitions, expected) in [
            (0, "run this command again with --json."),
            (2, "end at: lines-0 offset 7, lines-1 offset 7\n"),
            (23, "and 3 more; run the command again with --json"),
        ] {
            let ends = (0..partitions).map(|index| format!("lines-{index} offset 7"));
            let text = text(&["connect-offsets"], &ends.collect::<Vec<_>>());

            assert!(text.contains(expected), "{text}");
        }
    }
}
