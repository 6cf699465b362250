//! A topic that `run` truncates: which records it removes from each partition. Must not remove any.

use std::sync::Arc;

use super::existing::WHAT;
use super::rows::{Action, Row};
use crate::cli::survey::Pair;
use crate::domain::align::Shared;
use crate::domain::types::TopicPartition;
use crate::verify::{BothTopics, VerifyOptions};

/// A row for each partition that has an end to remove. `shared` has the history of each partition.
pub(super) async fn rows(
    pair: &Pair<'_>,
    both: BothTopics<'_>,
    topic: &Arc<str>,
    shared: &[Shared],
) -> Vec<Row> {
    let options = VerifyOptions {
        request_timeout: pair.destination.timeout,
        ..VerifyOptions::default()
    };
    let mut rows = Vec::new();
    for (partition, shared) in (0..).zip(shared) {
        let tp = TopicPartition {
            topic: Arc::clone(topic),
            partition,
        };
        let row = |action, words: String| {
            let words = format!("partition {partition}: {words}");
            pair.row(WHAT, &**topic, action).remark(words)
        };
        match Box::pin(both.surplus(&tp, *shared, options)).await {
            Ok(None) => {}
            Ok(Some(surplus)) => {
                let cause = match surplus.is_cleaned {
                    true => "compaction has made the whole partition differ from the source",
                    false => "the source does not have them",
                };
                let words = format!(
                    "run removes {} records from offset {} to {}, because {cause} (on_divergence = \"truncate\")",
                    surplus.records,
                    surplus.from,
                    surplus.end.saturating_sub(1)
                );
                rows.push(
                    row(Action::Truncate, words)
                        .from(surplus.end.to_string())
                        .to(surplus.from.to_string()),
                );
            }
            Err(reason) => rows.push(row(Action::Refused, reason.to_string())),
        }
    }
    rows
}
