//! A transparent proxy between a simulated truemirror process and the destination cluster. It
//! counts the write requests that the process sends while the partition is not assigned to it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, duplex, split};
use tokio_util::task::TaskTracker;
use truemirror_domain::address::Address;
use truemirror_kafka::network::connect::{BoxStream, Closing, Connect, ConnectError};

use super::clusters::Network;

/// Sits between a process and the destination. A broker could not do this check, because it may
/// handle a request long after the process sent it.
#[derive(Clone, Debug, Default)]
pub(super) struct Witness {
    /// True from an assignment until the process itself has released the partition.
    is_owner: Arc<AtomicBool>,
    unowned_writes: Arc<AtomicUsize>,
    tasks: TaskTracker,
}

impl Witness {
    pub(super) fn set_owner(&self, is_owner: bool) {
        self.is_owner.store(is_owner, Ordering::Relaxed);
    }

    pub(super) fn unowned_writes(&self) -> usize {
        self.unowned_writes.load(Ordering::Relaxed)
    }

    async fn pass_requests(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        loop {
            let length = from.read_u32().await?;
            let api = from.read_i16().await?;
            let writes = matches!(
                ApiKey::try_from(api),
                Ok(ApiKey::Produce | ApiKey::WriteTxnMarkers | ApiKey::DeleteRecords)
            );
            if writes && !self.is_owner.load(Ordering::Relaxed) {
                self.unowned_writes.fetch_add(1, Ordering::Relaxed);
            }
            to.write_u32(length).await?;
            to.write_i16(api).await?;
            copy(&mut (&mut from).take(u64::from(length) - 2), &mut to).await?;
        }
    }
}

impl Connect for Witness {
    fn connect<'a>(
        &'a self,
        address: &'a Address,
        closing: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        async move {
            let (mut answers, to_broker) = split(Network.connect(address, closing).await?);
            let (ours, theirs) = duplex(1 << 20);
            let (requests, mut to_process) = split(theirs);
            let witness = self.clone();
            self.tasks.spawn(async move {
                tokio::select! {
                    biased;
                    _ = witness.pass_requests(requests, to_broker) => {}
                    _ = copy(&mut answers, &mut to_process) => {}
                }
            });
            let stream: BoxStream = Box::new(ours);
            Ok(stream)
        }
        .boxed()
    }
}
