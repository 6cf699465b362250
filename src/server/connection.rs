//! Serves one connection to truemirror's listener, which speaks the Kafka protocol. It processes
//! several requests at a time, sends the responses in request order, and has a deadline for every
//! wait. `dispatch` interprets the requests.
//!
//! A single task does all of this. A peer's memory use is bounded: the requests in flight are
//! limited by number and by bytes, plus one frame that is still arriving. At the limit, nothing
//! more is read, so the peer has to wait.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use truemirror_security::ConnectionPermit;
use truemirror_wire::frame::SegmentedFrame;

use super::ListenerOptions;
use super::access::Access;
use super::connection_error::{ConnectionError, ErrorLog};
use super::dispatch::{Dispatch, ResponseFrame};
use super::frames::{FrameReader, ReadEnd};
use super::login::{Login, LoginAction};
use super::service::Service;

/// The settings and handlers of one connection.
pub(super) struct Connection<S> {
    pub(super) peer: SocketAddr,
    pub(super) permit: ConnectionPermit,
    pub(super) dispatch: Dispatch<S>,
    pub(super) options: Arc<ListenerOptions>,
    pub(super) error_log: Arc<ErrorLog>,
    pub(super) stop: CancellationToken,
}

/// Why a connection accepts no more requests.
#[derive(Debug)]
enum CloseReason {
    /// The stream has ended or is broken.
    Gone,
    /// The peer has sent nothing for the idle timeout.
    Idle,
    /// The listener is shutting down.
    Stopped,
    /// A response cannot be encoded.
    Unanswerable,
    /// The peer has violated the protocol or missed a deadline.
    Rejected(ConnectionError),
}

/// The response to a request.
struct Answer {
    frame: ResponseFrame,
    /// The size of the request, which counts against the peer's limit until the response is ready.
    request_bytes: usize,
}

impl<S: Service> Connection<S> {
    /// Serves `stream` until the peer disconnects, violates the protocol or times out, or until
    /// `stop`. With a `login`, the peer must authenticate first.
    pub(super) async fn serve(
        mut self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send,
        login: Option<Login>,
    ) {
        let (mut read, mut write) = split(stream);
        let mut frames = FrameReader::new(&mut read, LOGIN_FRAME_BYTES);

        if let Some(login) = login {
            let limit = self.options.login_timeout;
            let outcome = tokio::select! {
                outcome = timeout(limit, log_in(login, &mut frames, &mut write)) => outcome,
                () = self.stop.cancelled() => return,
            };

            let too_slow = ConnectionError::SlowLogin { after: limit };
            self.dispatch.access = match outcome.unwrap_or_else(|_| Err(too_slow.into())) {
                Ok(access) => access,
                Err(ReadEnd::Gone) => return,
                Err(ReadEnd::Rejected(error)) => return self.error_log.record(self.peer, &error),
            };
            debug!(peer = %self.peer, user = self.dispatch.access.name(), "logged in");
        }

        frames.allow(self.options.request_max_bytes);
        let mut exchange = Exchange {
            frames,
            write,
            in_progress: FuturesOrdered::new(),
            unsent: VecDeque::new(),
            held_bytes: 0,
            requests: 0,
            idle_since: Instant::now(),
            sending_since: Instant::now(),
            was_reading: true,
        };
        let end = exchange.run(&self).await;
        debug!(
            peer = %self.peer,
            end = ?end,
            requests = exchange.requests,
            "listener connection ends"
        );
        if let CloseReason::Rejected(error) = &end {
            self.error_log.record(self.peer, error);
        }

        // A peer that is gone, or does not read, would not get the last responses anyway.
        let is_peer_reading = !matches!(
            end,
            CloseReason::Gone | CloseReason::Rejected(ConnectionError::SlowReader { .. })
        );
        if is_peer_reading {
            exchange.close(&self.options).await;
        }
    }
}

/// The largest frame allowed before authentication. It has room for a SCRAM message.
const LOGIN_FRAME_BYTES: usize = 64 * 1024;

/// The response to a failed authentication is delayed this long, which slows down password guessing
/// (like Kafka's `connection.failed.authentication.delay.ms`).
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// Runs the SASL exchange until it succeeds or fails.
async fn log_in(
    mut login: Login,
    frames: &mut FrameReader<impl AsyncRead + Unpin>,
    write: &mut (impl AsyncWrite + Unpin),
) -> Result<Access, ReadEnd> {
    loop {
        let frame = frames.next().await?;
        match login.step(frame).await? {
            LoginAction::Respond(frame) => send(write, frame).await?,
            LoginAction::Accept(frame, access) => {
                send(write, frame).await?;
                return Ok(access);
            }
            LoginAction::Refuse(frame, error) => {
                sleep(REFUSAL_PAUSE).await;
                send(write, frame).await?;
                return Err(error.into());
            }
        }
    }
}

async fn send(
    write: &mut (impl AsyncWrite + Unpin),
    mut frame: SegmentedFrame,
) -> Result<(), ReadEnd> {
    let gone = |_| ReadEnd::Gone;
    write.write_all_buf(&mut frame).await.map_err(gone)?;
    write.flush().await.map_err(gone)
}

/// The requests and responses of an authenticated connection.
struct Exchange<R, W> {
    frames: FrameReader<R>,
    write: W,
    in_progress: FuturesOrdered<BoxFuture<'static, Answer>>,
    unsent: VecDeque<SegmentedFrame>,
    /// The size of the requests in progress.
    held_bytes: usize,
    /// The number of requests so far.
    requests: u64,
    /// When the connection became idle.
    idle_since: Instant,
    /// When sending of the first frame in `unsent` began.
    sending_since: Instant,
    /// Whether the last wait for an event included reading from the peer.
    was_reading: bool,
}

/// The progress of one write.
enum Sent {
    /// This many bytes of the first frame were written.
    Bytes(usize),
    /// The whole first frame was written and flushed.
    Frame,
}

/// The next event of a connection.
enum Event {
    Stop,
    Wrote(std::io::Result<Sent>),
    Responded(Answer),
    Frame(Result<bytes::Bytes, ReadEnd>),
    WriteDeadline,
    ReadDeadline,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Exchange<R, W> {
    async fn run<S: Service>(&mut self, connection: &Connection<S>) -> CloseReason {
        let options = &*connection.options;
        let mut end = None;
        loop {
            let in_flight = self.in_progress.len().saturating_add(self.unsent.len());
            connection.permit.set_idle(in_flight == 0);
            if in_flight == 0
                && let Some(end) = end.take()
            {
                return end;
            }

            // Reading pauses at the limits. That time must not count against the peer's deadline
            // for completing a frame.
            let is_reading = end.is_none()
                && in_flight < options.max_in_flight
                && self.held_bytes < options.request_max_bytes;
            if is_reading && !self.was_reading {
                self.frames.restart_clock();
            }
            self.was_reading = is_reading;

            match self.event(connection, is_reading, end.is_none()).await {
                Event::Stop => end = Some(CloseReason::Stopped),
                Event::Wrote(Ok(Sent::Bytes(1..))) => {}
                Event::Wrote(Ok(Sent::Frame)) => self.sent(),
                Event::Wrote(_) => return CloseReason::Gone,
                Event::Responded(answer) => {
                    // Responses go out in order, so no later response can be sent without this one.
                    let Some(frame) = answer.frame else {
                        return CloseReason::Unanswerable;
                    };
                    self.held_bytes = self.held_bytes.saturating_sub(answer.request_bytes);
                    if self.unsent.is_empty() {
                        self.sending_since = Instant::now();
                    }
                    self.unsent.push_back(frame);
                }
                Event::WriteDeadline => {
                    let after = options.write_timeout;
                    return CloseReason::Rejected(ConnectionError::SlowReader { after });
                }
                Event::ReadDeadline => end = Some(self.read_timeout_reason(options)),
                // The peer cannot read the remaining responses.
                Event::Frame(Err(ReadEnd::Gone)) => return CloseReason::Gone,
                Event::Frame(Err(ReadEnd::Rejected(error))) => {
                    end = Some(CloseReason::Rejected(error))
                }
                Event::Frame(Ok(frame)) => {
                    end = self
                        .take(connection, frame)
                        .await
                        .err()
                        .map(CloseReason::Rejected)
                }
            }
        }
    }

    async fn event<S: Service>(
        &mut self,
        connection: &Connection<S>,
        is_reading: bool,
        is_open: bool,
    ) -> Event {
        let options = &*connection.options;
        let sending = !self.unsent.is_empty();
        let read_deadline = self.read_deadline(options);

        let write_deadline = self.sending_since + options.write_timeout;
        let awaits_request = is_reading && read_deadline.is_some();
        let read_deadline = read_deadline.unwrap_or(self.idle_since);

        tokio::select! {
            biased;
            () = connection.stop.cancelled(), if is_open => Event::Stop,
            wrote = write_front(&mut self.write, &mut self.unsent), if sending => {
                Event::Wrote(wrote)
            }
            Some(response) = self.in_progress.next() => Event::Responded(response),
            frame = self.frames.next(), if is_reading => Event::Frame(frame),
            () = sleep_until(write_deadline), if sending => Event::WriteDeadline,
            () = sleep_until(read_deadline), if awaits_request => Event::ReadDeadline,
        }
    }

    /// The time by which the peer must send something; `None` while the peer waits for us.
    fn read_deadline(&self, options: &ListenerOptions) -> Option<Instant> {
        if let Some(begun) = self.frames.begun() {
            return Some(begun + options.frame_timeout);
        }
        if !self.in_progress.is_empty() || !self.unsent.is_empty() {
            return None;
        }
        // A new connection must send a request soon: it takes a slot that another client may need.
        let allowed_idle_time = if self.requests == 0 {
            options.frame_timeout
        } else {
            options.idle_timeout
        };
        Some(self.idle_since + allowed_idle_time)
    }

    fn read_timeout_reason(&self, options: &ListenerOptions) -> CloseReason {
        if self.frames.begun().is_none() && self.requests > 0 {
            return CloseReason::Idle;
        }
        CloseReason::Rejected(ConnectionError::SlowSender {
            after: options.frame_timeout,
            got: self.frames.got(),
        })
    }

    async fn take<S: Service>(
        &mut self,
        connection: &Connection<S>,
        frame: bytes::Bytes,
    ) -> Result<(), ConnectionError> {
        let request_bytes = frame.len();
        let response = connection.dispatch.handle(frame).await?;

        self.requests = self.requests.saturating_add(1);
        self.held_bytes = self.held_bytes.saturating_add(request_bytes);
        self.in_progress.push_back(Box::pin(async move {
            Answer {
                frame: response.await,
                request_bytes,
            }
        }));

        Ok(())
    }

    /// Removes the first frame from the queue, because it was sent.
    fn sent(&mut self) {
        self.unsent.pop_front();
        self.sending_since = Instant::now();
        self.idle_since = self.sending_since;
    }

    /// Closes the connection without losing the last responses. Closing a socket with unread bytes
    /// resets the connection, which would discard them.
    async fn close(self, options: &ListenerOptions) {
        const MAX_DISCARDED_BYTES: u64 = 64 * 1024;
        let Self {
            frames, mut write, ..
        } = self;
        let closing = async {
            if write.shutdown().await.is_ok() {
                let mut rest = frames.into_inner().take(MAX_DISCARDED_BYTES);
                // Read the remaining bytes, and drop them.
                tokio::io::copy(&mut rest, &mut tokio::io::sink())
                    .await
                    .ok();
            }
        };
        timeout(options.linger, closing).await.ok();
    }
}

/// Writes part of the first unsent frame, or flushes it once all is written. Cancel safe: what was
/// written is taken off the frame.
async fn write_front(
    write: &mut (impl AsyncWrite + Unpin),
    unsent: &mut VecDeque<SegmentedFrame>,
) -> std::io::Result<Sent> {
    match unsent.front_mut().filter(|frame| frame.has_remaining()) {
        Some(frame) => Ok(Sent::Bytes(write.write_buf(frame).await?)),
        // TLS can buffer bytes until a flush.
        None => {
            write.flush().await?;
            Ok(Sent::Frame)
        }
    }
}
