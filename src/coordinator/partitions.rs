//! Reads and writes the states of mirrored partitions. Each state lives in one partition of the
//! state topic, whose coordinator is this process or another one. This file groups the reads and
//! writes into one request per coordinator, where they are validated and applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use tracing::debug;
use truemirror_domain::error_chain::chain;
use truemirror_domain::shard::{Draft, PartitionWrite};
use truemirror_domain::state_topic::route;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::network::connect::Address;
use truemirror_metrics::StateWrite;
use truemirror_wire::schema::Request;

use super::handle::{Handle, PEER_TIMEOUT, ReadResponse, Unavailable, WriteResponse};
use super::messages::{read_request, read_results, write_request, write_results, writer};

impl Handle {
    /// Calls `act` for each partition at the coordinator of its state, with one request per
    /// coordinator. The responses keep the order.
    async fn decide_each<A: Send + 'static, T: Clone + Send + 'static>(
        &self,
        requested: Vec<(MirrorPartition, A)>,
        act: impl Fn(&mut Draft<'_>, &MirrorPartition, &A) -> T + Clone + Send + 'static,
    ) -> Vec<Result<T, Unavailable>> {
        let count = self.model.partitions();
        let mut by_shard: BTreeMap<i32, Vec<(usize, MirrorPartition, A)>> = BTreeMap::new();
        let total = requested.len();
        for (position, (key, argument)) in requested.into_iter().enumerate() {
            let shard_index = route::of_partition(&key.mirror, &key.partition, count);
            by_shard
                .entry(shard_index)
                .or_default()
                .push((position, key, argument));
        }

        let requests = by_shard.into_iter().map(|(shard_index, requested)| {
            let act = act.clone();
            async move {
                let positions: Vec<usize> =
                    requested.iter().map(|(position, ..)| *position).collect();
                let act_on_all = move |draft: &mut Draft<'_>| -> Vec<T> {
                    requested
                        .iter()
                        .map(|(_, key, argument)| act(draft, key, argument))
                        .collect()
                };

                let outcome = self.submit(|_| shard_index, act_on_all).await;
                let results = match outcome {
                    Ok(results) => results.into_iter().map(Ok).collect(),
                    Err(unavailable) => vec![Err(unavailable); positions.len()],
                };
                positions.into_iter().zip(results).collect::<Vec<_>>()
            }
        });
        in_order(total, join_all(requests).await.into_iter().flatten())
    }

    /// Writes partition states whose coordinator is this process, each independently. Returns their
    /// new version numbers (state epochs).
    ///
    /// A process that mirrors these partitions passes the `generation` of truemirror's Kafka group
    /// in which it was assigned them. The writes are rejected in any other generation. A partition
    /// moves to another process only in a later generation, so the previous process can never write
    /// after its successor.
    pub async fn write_here(
        &self,
        generation: Option<i32>,
        writes: Vec<(MirrorPartition, PartitionWrite)>,
    ) -> Vec<WriteResponse> {
        let membership = self.membership.clone();
        let results = self.decide_each(writes, move |draft, key, write| {
            if generation.is_some_and(|theirs| theirs != membership.borrow().generation) {
                return Err(Unavailable::OtherGeneration);
            }
            Ok(draft.write_partition(key, write))
        });
        results.await.into_iter().map(Result::flatten).collect()
    }

    /// Reads partition states whose coordinator is this process, each with the offset at which
    /// mirroring of the partition last ended.
    pub async fn read_here(&self, keys: Vec<MirrorPartition>) -> Vec<ReadResponse> {
        let requested = keys.into_iter().map(|key| (key, ())).collect();
        self.decide_each(requested, |draft, key, ()| {
            (draft.partition(key).cloned(), draft.last_mirror(key))
        })
        .await
    }

    /// Writes states of a mirror's partitions at their coordinators, each independently.
    pub async fn write(
        &self,
        mirror: &Arc<str>,
        writes: Vec<(MirrorPartition, PartitionWrite)>,
    ) -> Vec<WriteResponse> {
        self.write_as(None, mirror, writes).await
    }

    /// Like [`Handle::write`], but valid only in this `generation` of the group: see
    /// [`Handle::write_here`].
    #[truemirror_host::boxed]
    pub async fn write_as(
        &self,
        generation: Option<i32>,
        mirror: &Arc<str>,
        writes: Vec<(MirrorPartition, PartitionWrite)>,
    ) -> Vec<WriteResponse> {
        let writer = writer(&self.incarnation, generation);
        let here = |writes| self.write_here(generation, writes);
        let request = |writes: &[_]| write_request(mirror, &writer, writes);
        let results = self
            .dispatch(writes, |(key, _)| key, here, request, write_results)
            .await;

        for response in &results {
            self.metrics.count_state_write(match response {
                Ok(Ok(_)) => StateWrite::Written,
                Ok(Err(_)) => StateWrite::Refused,
                Err(_) => StateWrite::Unavailable,
            });
        }
        results
    }

    /// Reads states of a mirror's partitions from their coordinators.
    #[truemirror_host::boxed]
    pub async fn read(&self, mirror: &Arc<str>, keys: Vec<MirrorPartition>) -> Vec<ReadResponse> {
        let here = |keys| self.read_here(keys);
        let request = |keys: &[_]| read_request(mirror, keys);
        self.dispatch(keys, |key| key, here, request, read_results)
            .await
    }

    /// Passes the items that this process coordinates to `here`, and sends one request to each
    /// other coordinator. The results keep the order.
    async fn dispatch<A: Send, T: Clone + Send, R: Request, F>(
        &self,
        items: Vec<A>,
        key: fn(&A) -> &MirrorPartition,
        here: impl FnOnce(Vec<A>) -> F + Send,
        request: impl Fn(&[A]) -> R + Send,
        results: fn(R::Response) -> ByPartition<T>,
    ) -> Vec<Result<T, Unavailable>>
    where
        F: Future<Output = Vec<Result<T, Unavailable>>> + Send,
    {
        let total = items.len();
        let count = self.model.partitions();
        let mut local_positions = Vec::new();
        let mut local = Vec::new();
        let mut remote: BTreeMap<Address, (Positions, Vec<A>)> = BTreeMap::new();

        for (position, item) in items.into_iter().enumerate() {
            let MirrorPartition { mirror, partition } = key(&item);
            let shard_index = route::of_partition(mirror, partition, count);
            if self.shards.borrow().contains_key(&shard_index) {
                local_positions.push(position);
                local.push(item);
            } else if let Some(address) = self.other_coordinator(shard_index) {
                let (positions, items) = remote.entry(address).or_default();
                positions.push((position, partition.clone()));
                items.push(item);
            }
        }

        let mut calls = Vec::new();
        for (address, (positions, items)) in remote {
            let request = request(&items);
            calls.push(async move {
                let response = self.peers.call(&address, &request, PEER_TIMEOUT).await;
                let mut response = response.map(results);
                if let Err(error) = &response {
                    debug!(
                        peer = %address, error = %chain(error),
                        "the coordinator is not responding"
                    );
                }

                let results = positions.into_iter().filter_map(|(position, partition)| {
                    let result = match &mut response {
                        Ok(by_partition) => by_partition.remove(&partition)?,
                        // The coordinator may have carried the request out, so the outcome is
                        // unknown.
                        Err(_) => Err(Unavailable::Loading),
                    };
                    Some((position, result))
                });
                results.collect::<Vec<_>>()
            });
        }

        let (local, remote) = futures::join!(here(local), join_all(calls));
        let local = local_positions.into_iter().zip(local);
        in_order(total, local.chain(remote.into_iter().flatten()))
    }
}

type ByPartition<T> = BTreeMap<TopicPartition, Result<T, Unavailable>>;

/// The position of each partition among the caller's items.
type Positions = Vec<(usize, TopicPartition)>;

/// Puts results at their positions. A position without a result has no known coordinator.
fn in_order<T: Clone>(
    total: usize,
    positioned: impl Iterator<Item = (usize, Result<T, Unavailable>)>,
) -> Vec<Result<T, Unavailable>> {
    let mut results = vec![Err(Unavailable::NoCoordinator); total];
    for (position, result) in positioned {
        if let Some(slot) = results.get_mut(position) {
            *slot = result;
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use truemirror_domain::state_topic::state::PartitionState;
    use truemirror_metrics::Metrics;
    use truemirror_wire::error_code::ErrorCode;

    use super::*;
    use crate::messages::{generation_of, write_result};
    use crate::{InMemory, RequestScript};

    #[tokio::test]
    async fn a_write_without_a_coordinator_is_counted_as_unavailable() {
        let handle = Handle::from_state_records(Vec::new());
        let metrics = handle.metrics.clone();
        let mirror: Arc<str> = "m".into();
        let key = |index| MirrorPartition {
            mirror: Arc::clone(&mirror),
            partition: TopicPartition::new("t", index),
        };
        let writes = [0, 1].map(|index| (key(index), PartitionWrite::default()));
        let results = handle.write(&mirror, writes.to_vec()).await;
        assert_eq!(results.len(), 2);
        assert!(results.iter().all(Result::is_err), "{results:?}");
        let text = metrics.text().unwrap();
        let counted = "truemirror_state_writes_total{outcome=\"unavailable\"} 2\n";
        assert!(text.contains(counted), "{text}");
        assert_eq!(handle.ready_partitions(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_arrives_in_a_later_group_generation_is_rejected() {
        // Columns: the writer's generation, whether the group rebalances while the write waits, and
        // whether the write succeeds.
        for (generation, moves_on, is_written) in [
            (Some(0), false, true),
            (Some(0), true, false),
            (Some(1), false, false),
            (None, true, true),
        ] {
            let topic = InMemory::default();
            let slow = || RequestScript {
                delay: Duration::from_secs(2),
                is_carried_out: true,
                is_answered: true,
            };
            let handle = topic.handle(Metrics::new("0").unwrap(), slow);
            let key = MirrorPartition::new(&"m".into(), &"t".into(), 0);
            let write = PartitionWrite {
                state: Some(PartitionState::Failed),
                ..PartitionWrite::default()
            };
            let named = generation_of(&writer(&"0a1b".into(), generation));
            let written = handle.write_here(named, vec![(key.clone(), write)]);
            let (mut results, ()) = futures::join!(written, async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                if moves_on {
                    topic.rebalance();
                }
            });
            let wanted = match is_written {
                true => ErrorCode::NONE,
                false => ErrorCode::ILLEGAL_GENERATION,
            };
            assert_eq!(write_result(0, results.remove(0)).error_code, wanted);
            assert_eq!(handle.model().partition(&key).is_some(), is_written);
        }
    }
}
