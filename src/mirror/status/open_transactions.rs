//! Identifies the open transaction that holds back a partition's last stable offset on the source,
//! and with it mirroring. Its producer and age are shown in the status and the metrics, so that an
//! operator can abort it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::partition::{Event, HeldBack, State};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::OpenTransaction;
use truemirror_domain::types::{BrokerId, ProducerId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::describe_producers;
use truemirror_kafka::records::log::Log;

use crate::context::Context;
use crate::effects::Effects;
use crate::keys::{PartitionKey, Tag};
use crate::offsets::READ_TIMEOUT;
use crate::partition::{Partition, Partitions};
use crate::response::{PartitionResponse, Response};

/// If the last stable offset does not advance for this long although there are later records,
/// truemirror asks the source which transaction is open.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The minimum time between two such requests for a partition.
const READ_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct OpenTransactions {
    /// Partitions whose open transaction has a series in the metrics.
    shown: BTreeSet<TopicPartition>,
}

/// A partition whose open transaction is to be looked up on the source.
struct Query {
    tag: Tag,
    log: Log,
    last_stable_offset: i64,
}

/// Returns what is known about the wait for an open transaction, if the partition is copying and
/// has been blocked at this last stable offset.
fn held_back_at(partition: &Partition, offset: i64) -> Option<HeldBack<Instant>> {
    match partition.state() {
        State::Copying { held_back, .. } => held_back
            .clone()
            .filter(|held| held.last_stable_offset == offset),
        _ => None,
    }
}

/// Returns since when a MIRRORING partition has been blocked by an open transaction, or `None` if
/// it is not blocked. The time starts again when the last stable offset advances.
fn held_back_now(partition: &Partition, now: Instant) -> Option<HeldBack<Instant>> {
    let logs = &partition.logs;
    let has_open_transaction = partition.shown_state() == PartitionState::Mirroring
        && matches!(partition.state(), State::Copying { .. })
        && logs.undecided() > Some(0);
    if !has_open_transaction {
        return None;
    }

    let last_stable_offset = logs.source_ends?.last_stable_offset;
    let new_wait = HeldBack {
        last_stable_offset,
        since: now,
        asked_at: None,
        by: None,
    };
    Some(held_back_at(partition, last_stable_offset).unwrap_or(new_wait))
}

impl OpenTransactions {
    pub(crate) fn check(
        &mut self,
        partitions: &mut Partitions,
        keys: &[PartitionKey],
        now: Instant,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let mut by_broker: BTreeMap<BrokerId, Vec<Query>> = BTreeMap::new();
        let shown_before = std::mem::take(&mut self.shown);

        partitions.each(keys, |partition| {
            let Some(mut held) = held_back_now(partition, now) else {
                return partition.on(Event::HeldBack(None), cx, effects);
            };
            let waited = now.saturating_duration_since(held.since);
            if held.by.is_some() {
                self.show(partition.name(), waited, cx);
            }

            let is_due =
                waited >= STALLED_AFTER && held.asked_at.is_none_or(|at| at + READ_EVERY <= now);
            if is_due && let Some(broker) = partition.source.broker() {
                held.asked_at = Some(now);
                by_broker.entry(broker).or_default().push(Query {
                    tag: partition.tag(),
                    log: partition.log(Side::Source, cx),
                    last_stable_offset: held.last_stable_offset,
                });
            }
            partition.on(Event::HeldBack(Some(held)), cx, effects);
        });

        for name in shown_before.difference(&self.shown) {
            cx.parts.metrics.no_open_transaction(&cx.name, name);
        }
        for (broker, queries) in by_broker {
            effects.send(read(cx.parts.source.clone(), broker, queries));
        }
    }

    fn show(&mut self, name: &TopicPartition, waited: Duration, cx: &Context) {
        let labels = [&*cx.name, &name.topic, &name.partition.to_string()];
        let gauges = &cx.parts.metrics.open_transaction_seconds;
        gauges.with_label_values(&labels).set(waited.as_secs_f64());
        self.shown.insert(name.clone());
    }
}

pub(crate) fn open_transaction_read(
    partition: &mut Partition,
    by: OpenTransaction,
    cx: &Context,
    effects: &mut Effects,
) {
    if let Some(held) = held_back_at(partition, by.start_offset) {
        let held = HeldBack {
            by: Some(by),
            ..held
        };
        partition.on(Event::HeldBack(Some(held)), cx, effects);
    }
}

/// Looks up the open transactions with DescribeProducers. If the source does not report a
/// transaction, or rejects the request, it is asked again later.
async fn read(cluster: Cluster, broker: BrokerId, queries: Vec<Query>) -> Response {
    let partitions: Vec<_> = queries
        .iter()
        .map(|query| query.log.partition.clone())
        .collect();
    let producers = match cluster.broker(broker, Lane::Control).await {
        Ok(connection) => describe_producers(&connection, &partitions, READ_TIMEOUT)
            .await
            .ok(),
        Err(_) => None,
    };

    let mut responses = Vec::new();
    for (query, (_, producers)) in queries.into_iter().zip(producers.unwrap_or_default()) {
        let tag = query.tag;
        let start_offset = query.last_stable_offset;
        let mut producers = producers.unwrap_or_default().into_iter();
        if let Some(holder) =
            producers.find(|producer| producer.current_txn_start_offset == start_offset)
        {
            let transaction = OpenTransaction {
                producer_id: ProducerId(holder.producer_id.0),
                producer_epoch: holder.producer_epoch,
                start_offset,
                started_at_ms: first_timestamp(query).await.filter(|ms| *ms >= 0),
                last_write_at_ms: Some(holder.last_timestamp).filter(|ms| *ms >= 0),
            };
            responses.push((tag, PartitionResponse::OpenTransaction(transaction)));
        }
    }
    Response::Partitions(responses)
}

/// The time of the transaction's first record.
async fn first_timestamp(query: Query) -> Option<i64> {
    let batch = query.log.batch_at(query.last_stable_offset).await.ok()??;
    Some(batch.records.first()?.timestamp)
}
