//! Combines the admin requests of many topics into one. Each topic is prepared by its own task,
//! which adds its item to an open batch and awaits the shared response. The mechanism is generic;
//! `requests` defines the actual requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, WeakShared};
use parking_lot::Mutex;

/// A request waits this long for further topics.
const GATHER: Duration = Duration::from_millis(2);

/// A request also waits for the response to the previous one, at most this long. So a busy cluster
/// gets fewer and larger requests.
const MAX_WAIT_FOR_PREVIOUS: Duration = Duration::from_secs(1);

/// The maximum number of metadata records that one request may cause. A controller rejects a
/// request that writes more than 10,000 records to its metadata log.
const MAX_METADATA_RECORDS: usize = 5_000;

struct OpenBatch<T, R> {
    /// `None` once the request is sent.
    items: Arc<Mutex<Option<Vec<T>>>>,
    metadata_records: usize,
    response: WeakShared<BoxFuture<'static, Arc<R>>>,
}

/// The open batches of one request type, by receiver. A request is sent after all its items were
/// added, so its response is as fresh as that of an individual request.
pub(super) struct RequestBatches<T, R>(Mutex<BTreeMap<String, OpenBatch<T, R>>>);

impl<T, R> Default for RequestBatches<T, R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Send + 'static, R: Send + Sync + 'static> RequestBatches<T, R> {
    /// Adds `item` to a request for `receiver`, and returns the future response. `metadata_records`
    /// is how many records the item makes the controller write. Only the `send` of a request's
    /// first item is used.
    pub(super) fn join<F: Future<Output = R> + Send>(
        &self,
        receiver: &str,
        item: T,
        metadata_records: usize,
        send: impl FnOnce(Vec<T>) -> F + Send + 'static,
    ) -> futures::future::Shared<BoxFuture<'static, Arc<R>>> {
        let mut batches = self.0.lock();
        if let Some(batch) = batches.get_mut(receiver).filter(|batch| {
            batch.metadata_records.saturating_add(metadata_records) <= MAX_METADATA_RECORDS
        }) && let Some(response) = batch.response.upgrade()
            && let Some(items) = &mut *batch.items.lock()
        {
            items.push(item);
            batch.metadata_records += metadata_records;
            return response;
        }

        let items = Arc::new(Mutex::new(Some(vec![item])));
        let gathered = Arc::clone(&items);
        let previous = batches
            .get(receiver)
            .and_then(|batch| batch.response.upgrade());
        let response = async move {
            if let Some(previous) = previous {
                tokio::time::timeout(MAX_WAIT_FOR_PREVIOUS, previous)
                    .await
                    .ok();
            }
            tokio::time::sleep(GATHER).await;
            let items = gathered.lock().take();
            Arc::new(send(items.unwrap_or_default()).await)
        }
        .boxed()
        .shared();

        if let Some(response) = response.downgrade() {
            let batch = OpenBatch {
                items,
                metadata_records,
                response,
            };
            batches.insert(receiver.to_owned(), batch);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn items_are_batched_into_one_request_until_it_is_full_or_sent() {
        let batches = RequestBatches::default();
        let join = |receiver, item: u8, metadata_records| {
            batches.join(receiver, item, metadata_records, std::future::ready)
        };
        let dropped = join("a", 1, 1);
        let shared = join("a", 2, 1);
        let other = join("b", 3, 1);
        let large = join("a", 4, MAX_METADATA_RECORDS - 1);
        drop(dropped);
        assert_eq!(
            [
                &shared.await[..],
                &other.await[..],
                &large.clone().await[..]
            ],
            [&[1, 2][..], &[3], &[4]]
        );
        assert_eq!(*join("a", 5, 1).await, [5]);
    }
}
