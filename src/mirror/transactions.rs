//! Finds open transactions of the source that hold partitions back: the producer, and since when. Must not end them.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use futures::FutureExt;
use tokio::time::Instant;

use super::partition::{Partition, PartitionKey};
use super::{Event, Mirror};
use crate::domain::partition::{HeldBack, State};
use crate::domain::state_topic::state::PartitionState;
use crate::domain::status::OpenTransaction;
use crate::domain::types::{BrokerId, TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane};
use crate::kafka::offsets::describe_producers;
use crate::kafka::reader::{ReadOptions, VisibleReader};

/// If the last stable offset stands still for this long with records behind it, the source is asked for the reason.
const STANDS_STILL: Duration = Duration::from_secs(5);

/// The pause before the source is asked again.
const ASKED_EVERY: Duration = Duration::from_secs(10);

/// How long the source may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// A partition whose open transaction is asked about.
struct Question {
    key: PartitionKey,
    generation: u64,
    partition: TopicPartition,
    topic_id: TopicId,
    last_stable_offset: i64,
}

/// The answer for one partition: the open transaction, if the source named one.
pub(super) type Answer = (PartitionKey, u64, i64, Option<OpenTransaction>);

impl Mirror {
    /// Looks for transactions that hold partitions back, and asks the source about them.
    pub(super) fn look_for_transactions(&mut self, keys: &[PartitionKey], now: Instant) {
        let mut wanted: BTreeMap<BrokerId, Vec<Question>> = BTreeMap::new();
        let shown_before = std::mem::take(&mut self.shown_held_back);
        for key in keys {
            let Some(partition) = self.partitions.get_mut(key) else {
                continue;
            };
            let open = partition.state() == PartitionState::Mirroring
                && partition
                    .logs
                    .undecided()
                    .is_some_and(|records| records > 0);
            let ends = partition.logs.source_ends;
            let at = ends.map_or(-1, |ends| ends.last_stable_offset);
            let State::Copying { held_back, .. } = &mut partition.life else {
                continue;
            };
            held_back.take_if(|held| !open || held.last_stable_offset != at);
            if !open {
                continue;
            }
            let held = held_back.get_or_insert(HeldBack {
                last_stable_offset: at,
                since: now,
                asked_at: None,
                by: None,
            });
            let still = now.saturating_duration_since(held.since);
            if held.by.is_some() {
                let labels = [
                    self.name.as_str(),
                    &partition.name.topic,
                    &partition.name.partition.to_string(),
                ];
                let seconds = self
                    .parts
                    .metrics
                    .open_transaction_seconds
                    .with_label_values(&labels);
                seconds.set(still.as_secs_f64());
                self.shown_held_back.insert(partition.name.clone());
            }
            let due = held
                .asked_at
                .is_none_or(|asked| now.saturating_duration_since(asked) >= ASKED_EVERY);
            let Some(fetcher) = partition
                .source
                .fetcher
                .filter(|_| still >= STANDS_STILL && due)
            else {
                continue;
            };
            held.asked_at = Some(now);
            wanted.entry(fetcher.source).or_default().push(Question {
                key: *key,
                generation: partition.generation,
                partition: partition.name.clone(),
                topic_id: partition.source_topic_id,
                last_stable_offset: at,
            });
        }
        for name in shown_before.difference(&self.shown_held_back) {
            self.parts.metrics.no_open_transaction(&self.name, name);
        }
        for (broker, questions) in wanted {
            let cluster = self.parts.source.clone();
            self.asked.push(
                async move { Event::OpenTransactions(ask(&cluster, broker, questions).await) }
                    .boxed(),
            );
        }
    }

    pub(super) fn open_transaction(&mut self, (key, generation, at, found): Answer) {
        if let Some(partition) = self.partitions.get_mut(&key)
            && partition.generation == generation
            && let State::Copying {
                held_back: Some(held),
                ..
            } = &mut partition.life
            && held.last_stable_offset == at
        {
            held.by = found.or_else(|| held.by.take());
        }
    }
}

async fn ask(cluster: &Cluster, broker: BrokerId, questions: Vec<Question>) -> Vec<Answer> {
    let parts: Vec<_> = questions.iter().map(|one| one.partition.clone()).collect();
    let producers = match cluster.broker(broker, Lane::Control).await {
        Ok(connection) => describe_producers(&connection, &parts, PATIENCE).await.ok(),
        Err(_) => None,
    };
    let mut answers = Vec::with_capacity(questions.len());
    // A source that does not name the transaction, or refuses to, is asked again.
    for (question, (_, producers)) in questions.into_iter().zip(producers.unwrap_or_default()) {
        let start_offset = question.last_stable_offset;
        let holder = producers
            .unwrap_or_default()
            .into_iter()
            .find(|producer| producer.current_txn_start_offset == start_offset);
        let found = match holder {
            Some(holder) => Some(OpenTransaction {
                producer_id: holder.producer_id,
                producer_epoch: holder.producer_epoch,
                start_offset,
                started_at_ms: begun_at(cluster, &question).await,
                last_write_at_ms: known(holder.last_timestamp),
            }),
            None => None,
        };
        answers.push((question.key, question.generation, start_offset, found));
    }
    answers
}

/// The time of the transaction's first record.
async fn begun_at(cluster: &Cluster, question: &Question) -> Option<i64> {
    let at = question.last_stable_offset;
    let options = ReadOptions {
        patience: PATIENCE,
        ..ReadOptions::new(Lane::Compare, false)
    };
    let mut reader = VisibleReader::new(
        cluster.clone(),
        question.partition.clone(),
        question.topic_id,
        at..at.saturating_add(1),
        options,
    );
    let batch = reader.next().await.ok()??;
    known(batch.records.first()?.timestamp)
}

fn known(time_ms: i64) -> Option<i64> {
    (time_ms >= 0).then_some(time_ms)
}

impl Partition {
    /// The reason shown when a transaction holds the partition back, with the way to end it.
    pub(super) fn waits_for_transaction(&self, source: &str) -> Option<String> {
        let open = self.life.held_back_by()?;
        let since = open.started_at_ms.map_or_else(String::new, |ms| {
            let at = UNIX_EPOCH + Duration::from_millis(u64::try_from(ms).unwrap_or(0));
            format!(" since {}", humantime::format_rfc3339_seconds(at))
        });
        Some(format!(
            "waits for a transaction that producer id {} (epoch {}) has open at the source from offset {}{since}; if nobody will \
             end it, abort it: kafka-transactions.sh --bootstrap-server {source} abort --topic {} --partition {} --start-offset {}",
            open.producer_id,
            open.producer_epoch,
            open.start_offset,
            self.name.topic,
            self.name.partition,
            open.start_offset
        ))
    }
}
