//! Topics that exist at the destination and that `run` truncates: which records it removes from each partition. Must not remove any.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::existing::WHAT;
use super::rows::{Action, Row};
use crate::cli::survey::{self, Pair};
use crate::coordinator::Earlier;
use crate::domain::types::TopicPartition;
use crate::verify::{BothTopics, VerifyOptions};

/// A row for each of these topics, or for each of its partitions that has records to remove.
pub(super) async fn rows(pair: &Pair<'_>, topics: &BTreeSet<Arc<str>>) -> Vec<Row> {
    // Without the state topic of the source, whole logs are compared.
    let there = survey::state::read(&pair.config.state, pair.source)
        .await
        .ok();
    let here = pair.destination.metadata.cluster_id.as_ref();
    let mirror = pair.mirror.name.as_str().into();
    let earlier = Earlier {
        mirror: &mirror,
        here: pair.states,
        there: there.as_ref().zip(here),
    };
    let options = VerifyOptions {
        request_timeout: pair.destination.timeout,
        ..VerifyOptions::default()
    };
    let mut rows = Vec::new();
    for topic in topics {
        let both = BothTopics {
            source: &pair.source.cluster,
            destination: &pair.destination.cluster,
            source_id: pair.source.metadata.topic_id(topic),
            destination_id: pair.destination.metadata.topic_id(topic),
        };
        let found = pair.destination.metadata.topics.get(topic);
        let partitions = found.map_or(0, |found| found.partitions.len());
        let partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
        let shared = earlier.shared(topic, both.source_id, both.destination_id, partitions);
        let before = rows.len();
        for (partition, shared) in (0..partitions).zip(shared) {
            let tp = TopicPartition {
                topic: Arc::clone(topic),
                partition,
            };
            let row = |action, words: String| {
                let words = format!("partition {partition}: {words}");
                pair.row(WHAT, &**topic, action).remark(words)
            };
            match both.surplus(&tp, shared, options).await {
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
        if rows.len() == before {
            let words = "the source has all records of the destination".to_owned();
            rows.push(pair.row(WHAT, &**topic, Action::Continue).remark(words));
        }
    }
    rows
}
