//! The background task of one broker connection. It writes request frames, matches responses to
//! requests by correlation ID, enforces deadlines and honours the broker's throttle time. It shares
//! the list of pending requests with the `Connection` handles through a `Link`. It does not decode
//! messages: each pending request brings its own decoder.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::{
    LENGTH_BYTES, SegmentedFrame, checked_length, response_correlation_id,
};

use crate::network::errors::{LostReason, RequestError};

/// The longest throttle time that one response can impose. After a response that far exceeds a byte
/// quota, a broker throttles for minutes, and reads nothing from the connection meanwhile. More
/// than an hour is a bug.
const MAX_THROTTLE: Duration = Duration::from_secs(3600);

/// The maximum number of bytes of frames that are combined into one write.
const JOINED_WRITE_BYTES: usize = 256 * 1024;

/// The maximum number of separate buffers in one vectored write. Each record batch takes two.
/// tokio's `write_all_buf` takes only 64, which splits a request with small batches for many
/// partitions into small writes.
const WRITE_SEGMENTS: usize = 512;

/// The free space in the buffer when a read begins.
const READ_BYTES: usize = 16 * 1024;

/// Statistics about the throttle times in a broker's responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttling {
    /// The number of responses with a throttle time.
    pub count: u64,
    /// The sum of the throttle times.
    pub total: Duration,
}

/// Passes a response or an error to the caller, after applying the response's throttle time.
pub(super) type Complete = Box<dyn FnOnce(&Link, Result<Bytes, RequestError>) + Send>;

/// A request that waits for its response.
pub(super) struct Waiter {
    pub(super) correlation_id: i32,
    pub(super) api: &'static str,
    /// The time limit that the caller gave. Throttling moves the deadline later.
    pub(super) time_limit: Duration,
    pub(super) deadline: Instant,
    pub(super) expected_bytes: usize,
    /// The largest response that is accepted.
    pub(super) max_frame_bytes: usize,
    pub(super) complete: Complete,
}

/// A request that is held back until re-authentication has finished.
pub(super) struct DeferredRequest {
    pub(super) frame: SegmentedFrame,
    pub(super) waiter: Waiter,
}

#[derive(Default)]
pub(super) struct LinkState {
    /// Why the connection is poisoned; `None` while it is usable.
    pub(super) lost: Option<Arc<LostReason>>,
    pub(super) waiters: VecDeque<Waiter>,
    /// The requests that are held back during re-authentication, when nothing else may be sent
    /// (KIP-368).
    pub(super) deferred: Option<VecDeque<DeferredRequest>>,
    pub(super) next_correlation_id: i32,
    pub(super) throttled_until: Option<Instant>,
    pub(super) throttling: Throttling,
    /// Notified whenever the broker throttles the connection.
    pub(super) on_throttle: Option<Arc<Notify>>,
}

/// The state that the handles and the task of a connection share.
#[derive(Default)]
pub(super) struct Link {
    state: Mutex<LinkState>,
    /// The earliest deadline may have changed.
    pub(super) deadlines_changed: Notify,
    /// A response has made room for another request.
    pub(super) has_room: Notify,
    /// A handle asks the task to close the connection.
    pub(super) close: Notify,
    /// The connection has ended.
    pub(super) ended: CancellationToken,
}

impl Link {
    pub(super) fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock()
    }

    /// Ends the connection with a reason, and fails all its requests.
    pub(super) fn poison(&self, reason: LostReason) {
        let timed_out = matches!(reason, LostReason::TimedOut { .. });
        let reason = Arc::new(reason);
        let (waiters, deferred) = {
            let mut state = self.state();
            if state.lost.is_some() {
                return;
            }
            state.lost = Some(Arc::clone(&reason));
            (std::mem::take(&mut state.waiters), state.deferred.take())
        };
        self.ended.cancel();

        // The deferred requests were never written, so their callers may send them again.
        for DeferredRequest { waiter, .. } in deferred.into_iter().flatten() {
            let error = RequestError::NotSent {
                api: waiter.api,
                reason: Arc::clone(&reason),
            };
            (waiter.complete)(self, Err(error));
        }

        let now = Instant::now();
        for waiter in waiters {
            let api = waiter.api;
            let error = if timed_out && waiter.deadline <= now {
                RequestError::TimedOut {
                    api,
                    after: waiter.time_limit,
                }
            } else {
                RequestError::Lost {
                    api,
                    reason: Arc::clone(&reason),
                }
            };
            (waiter.complete)(self, Err(error));
        }
    }

    /// The next deadline, if a request is pending. An error if a request has timed out.
    fn next_deadline(&self) -> Result<Option<Instant>, LostReason> {
        let now = Instant::now();
        let state = self.state();
        let next = state.waiters.iter().min_by_key(|waiter| waiter.deadline);
        match next {
            Some(waiter) if waiter.deadline <= now => Err(LostReason::TimedOut {
                api: waiter.api,
                after: waiter.time_limit,
            }),
            next => Ok(next.map(|waiter| waiter.deadline)),
        }
    }

    /// Applies a broker's throttle time. Later requests wait until it ends. Pending requests get
    /// more time, because a broker reads nothing from a connection that it throttles (KIP-219).
    pub(super) fn throttle(&self, throttle_time_ms: i32) {
        let Ok(millis @ 1..) = u64::try_from(throttle_time_ms) else {
            return;
        };
        let pause = Duration::from_millis(millis).min(MAX_THROTTLE);
        let now = Instant::now();

        let mut state = self.state();
        let before = state.throttled_until.map_or(now, |until| until.max(now));
        let until = before.max(now + pause);
        for waiter in &mut state.waiters {
            waiter.deadline += until - before;
        }

        state.throttled_until = Some(until);
        state.throttling.count += 1;
        state.throttling.total += pause;
        if let Some(on_throttle) = &state.on_throttle {
            on_throttle.notify_one();
        }
    }

    /// Waits until the throttling has ended.
    async fn unthrottled(&self) {
        loop {
            let until = self.state().throttled_until;
            match until {
                Some(until) if until > Instant::now() => sleep_until(until).await,
                _ => return,
            }
        }
    }
}

/// Poisons the connection when the task ends or is dropped, so that no caller waits forever.
pub(super) struct PoisonAtEnd(Arc<Link>);

impl Drop for PoisonAtEnd {
    fn drop(&mut self) {
        self.0.poison(LostReason::Stopped);
    }
}

/// Runs a connection until it ends.
pub(super) async fn run<S>(
    stream: S,
    mut queue: mpsc::Receiver<SegmentedFrame>,
    link: Arc<Link>,
    peer: Arc<str>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let poison = PoisonAtEnd(Arc::clone(&link));
    // Only this task uses the two halves.
    let (read, write) = tokio::io::split(stream);

    // The queue stays open until the reason is stored. Otherwise a caller would mistake the closed
    // queue for a full one.
    let reason = tokio::select! {
        Err(reason) = read_responses(read, &link) => reason,
        reason = write_frames(write, &mut queue, &link) => reason,
        reason = watch_deadlines(&link) => reason,
        () = link.close.notified() => LostReason::Closed,
    };

    let in_flight = link.state().waiters.len();
    match &reason {
        // No request is lost: we closed the connection, or the broker closed an idle one
        // (`connections.max.idle.ms`).
        LostReason::Closed => debug!(%peer, "connection closed"),
        LostReason::ClosedByPeer if in_flight == 0 => {
            debug!(%peer, "idle connection closed by the broker");
        }
        reason => info!(%peer, in_flight, %reason, "connection lost"),
    }

    link.poison(reason);
    drop(poison);
}

async fn write_frames(
    mut write: impl AsyncWrite + Unpin,
    queue: &mut mpsc::Receiver<SegmentedFrame>,
    link: &Link,
) -> LostReason {
    while let Some(mut frames) = queue.recv().await {
        link.unthrottled().await;
        while frames.len() < JOINED_WRITE_BYTES {
            let Ok(next) = queue.try_recv() else { break };
            frames.append(next);
        }
        if let Err(error) = write_all(&mut write, frames).await {
            return LostReason::Io(error);
        }
    }
    LostReason::Closed
}

async fn write_all(
    write: &mut (impl AsyncWrite + Unpin),
    mut frames: SegmentedFrame,
) -> io::Result<()> {
    while !frames.is_empty() {
        let written = poll_fn(|cx| {
            let mut slices = [IoSlice::new(&[]); WRITE_SEGMENTS];
            let count = frames.chunks_vectored(&mut slices);
            Pin::new(&mut *write).poll_write_vectored(cx, slices.get(..count).unwrap_or_default())
        })
        .await;

        match written {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(bytes) => frames.advance(bytes),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    write.flush().await
}

async fn watch_deadlines(link: &Link) -> LostReason {
    loop {
        match link.next_deadline() {
            Err(timed_out) => return timed_out,
            Ok(None) => link.deadlines_changed.notified().await,
            Ok(Some(deadline)) => tokio::select! {
                () = sleep_until(deadline) => {}
                () = link.deadlines_changed.notified() => {}
            },
        }
    }
}

async fn read_responses(
    mut read: impl AsyncRead + Unpin,
    link: &Link,
) -> Result<Infallible, LostReason> {
    let mut buffer = BytesMut::new();
    loop {
        let frame = read_frame(&mut read, &mut buffer, link).await?;
        let mut reader = Reader::new(frame);
        let answered = response_correlation_id(&mut reader).map_err(LostReason::Header)?;

        let waiter = {
            let waiters = &mut link.state().waiters;
            let expected = waiters.front().map(|waiter| waiter.correlation_id);
            let waiter = waiters.pop_front_if(|_| expected == Some(answered));
            waiter.ok_or(LostReason::Unexpected { answered, expected })?
        };
        (waiter.complete)(link, Ok(reader.rest()));
        link.has_room.notify_one();
    }
}

/// Reads the next frame, without its length, into one piece of memory. Memory grows with the bytes
/// that arrive, not with the announced length. At most the size that the request expects is
/// reserved ahead.
async fn read_frame(
    read: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    link: &Link,
) -> Result<Bytes, LostReason> {
    fill(read, buffer, LENGTH_BYTES, READ_BYTES).await?;
    let mut prefix = [0; LENGTH_BYTES];
    prefix.copy_from_slice(&buffer.split_to(LENGTH_BYTES));

    if let Some(other) = other_protocol(prefix) {
        return Err(LostReason::OtherProtocol(other));
    }

    // If no request is waiting, only a short frame is accepted. The response is unexpected anyway,
    // so a large one is not worth reading.
    let (expected_bytes, max_frame_bytes) = {
        let state = link.state();
        state.waiters.front().map_or((0, READ_BYTES), |waiter| {
            (waiter.expected_bytes, waiter.max_frame_bytes)
        })
    };
    let length = checked_length(prefix, max_frame_bytes).map_err(LostReason::Length)?;

    fill(read, buffer, length, expected_bytes.max(READ_BYTES)).await?;
    let frame = buffer.split_to(length).freeze();
    if length > READ_BYTES {
        // An idle connection must not keep the memory of its last large frame.
        *buffer = BytesMut::from(&**buffer);
    }
    Ok(frame)
}

/// Names the protocol that begins with these bytes, if they cannot begin a Kafka frame.
fn other_protocol(prefix: [u8; LENGTH_BYTES]) -> Option<&'static str> {
    match &prefix {
        // Alert or handshake, major version 3 (RFC 8446, 5.1).
        [0x15 | 0x16, 0x03, 0x00..=0x04, _] => {
            Some("TLS; set security.protocol = \"SSL\" or \"SASL_SSL\"")
        }
        b"HTTP" => Some("HTTP, which no Kafka broker does"),
        _ => None,
    }
}

/// Reads until `buffer` has `length` bytes. Reserves at most `ahead` bytes more, or as many more as
/// have already arrived, whichever is larger.
async fn fill(
    read: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    length: usize,
    ahead: usize,
) -> Result<(), LostReason> {
    while buffer.len() < length {
        let missing = length - buffer.len();
        if buffer.capacity() == buffer.len() || buffer.capacity() < length.min(ahead) {
            buffer.reserve(missing.min(ahead.max(buffer.len())).max(READ_BYTES));
        }
        if read.read_buf(buffer).await.map_err(LostReason::Io)? == 0 {
            return Err(LostReason::ClosedByPeer);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use truemirror_wire::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
    use truemirror_wire::frame::RequestFrame;
    use truemirror_wire::schema::RecordSlices;

    use super::*;

    #[tokio::test]
    async fn a_frame_with_more_segments_than_fit_into_one_write_arrives_intact() {
        let partition = |index: i32| PartitionProduceData {
            index,
            records: RecordSlices(vec![Bytes::from(index.to_be_bytes().repeat(100))]),
        };
        let request = ProduceRequest {
            topic_data: vec![TopicProduceData {
                name: "t".into(),
                partition_data: (0..600).map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let frame = RequestFrame::encode(&request, 9, "me").unwrap();
        let frame = frame.number(1).unwrap();
        let whole = frame.clone().copy_to_bytes(frame.len());
        // The small pipe takes only a part of each write.
        for room in [1000, whole.len()] {
            let (mut near, mut far) = duplex(room);
            let mut received = vec![0; whole.len()];
            let (written, read) = tokio::join!(
                write_all(&mut near, frame.clone()),
                far.read_exact(&mut received)
            );
            written.unwrap();
            read.unwrap();
            assert_eq!(received, whole);
        }
    }
}
