//! Serves one connection: works on several requests at a time, sends the answers in the order of the requests, and waits for nothing
//! without a deadline. Must not know what a request asks.
//!
//! One task does all of this. The memory that a peer can use is bounded: requests in flight by number and by bytes, and one frame that is
//! arriving. At the bound nothing more is read, so the peer has to wait.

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

use super::ListenerOptions;
use super::access::Access;
use super::dispatch::{Answer, Dispatch};
use super::frames::{FrameReader, ReadEnd};
use super::login::{Login, Step};
use super::rejection::{Complaints, Rejection};
use super::service::Service;
use crate::wire::frame::SegmentedFrame;

/// What a connection is served with.
#[derive(Debug)]
pub(super) struct Connection<S> {
    pub(super) peer: SocketAddr,
    pub(super) dispatch: Dispatch<S>,
    pub(super) options: Arc<ListenerOptions>,
    pub(super) complaints: Arc<Complaints>,
    pub(super) stop: CancellationToken,
}

/// Why a connection takes no further request.
#[derive(Debug)]
enum End {
    Gone,
    Idle,
    Stopped,
    Unanswerable,
    Rejected(Rejection),
}

/// The future of an answer, with the size of its request in bytes.
type Working = BoxFuture<'static, (Answer, usize)>;

impl<S: Service> Connection<S> {
    /// Serves `stream` until the peer leaves, breaks a rule or is silent for too long, or until `stop`. With a `login`, the peer must log
    /// in first.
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
            let too_slow = Rejection::SlowLogin { after: limit };
            self.dispatch.access = match outcome.unwrap_or_else(|_| Err(too_slow.into())) {
                Ok(access) => access,
                Err(ReadEnd::Gone(_)) => return,
                Err(ReadEnd::Rejected(error)) => return self.complaints.reject(self.peer, &error),
            };
            debug!(peer = %self.peer, user = self.dispatch.access.name(), "logged in");
        }
        frames.allow(self.options.request_max_bytes);
        let mut exchange = Exchange {
            frames,
            write,
            working: FuturesOrdered::new(),
            out: VecDeque::new(),
            held_bytes: 0,
            requests: 0,
            quiet_since: Instant::now(),
            out_since: Instant::now(),
            was_taking: true,
        };
        let end = exchange.run(&self).await;
        debug!(peer = %self.peer, end = ?end, requests = exchange.requests, "listener connection ends");
        if let End::Rejected(rejection) = &end {
            self.complaints.reject(self.peer, rejection);
        }
        if !matches!(end, End::Gone | End::Rejected(Rejection::SlowReader { .. })) {
            exchange.close(&self.options).await;
        }
    }
}

/// The largest frame before a login is done: the longest has a SCRAM message in it.
const LOGIN_FRAME_BYTES: usize = 64 * 1024;

/// A failed login is answered after this pause, so that nobody can try passwords fast (Kafka's
/// `connection.failed.authentication.delay.ms`).
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// Runs the login until it succeeds or fails.
async fn log_in(
    mut login: Login,
    frames: &mut FrameReader<impl AsyncRead + Unpin>,
    write: &mut (impl AsyncWrite + Unpin),
) -> Result<Access, ReadEnd> {
    loop {
        let frame = frames.next().await?;
        match login.step(frame).await? {
            Step::Say(frame) => send(write, frame).await?,
            Step::In(frame, access) => {
                send(write, frame).await?;
                return Ok(access);
            }
            Step::Out(frame, rejection) => {
                sleep(REFUSAL_PAUSE).await;
                send(write, frame).await?;
                return Err(rejection.into());
            }
        }
    }
}

async fn send(
    write: &mut (impl AsyncWrite + Unpin),
    mut frame: SegmentedFrame,
) -> Result<(), ReadEnd> {
    let gone = |error| ReadEnd::Gone(Some(error));
    write.write_all_buf(&mut frame).await.map_err(gone)?;
    write.flush().await.map_err(gone)
}

struct Exchange<R, W> {
    frames: FrameReader<R>,
    write: W,
    working: FuturesOrdered<Working>,
    out: VecDeque<SegmentedFrame>,
    held_bytes: usize,
    requests: u64,
    /// Since when there is nothing to do.
    quiet_since: Instant,
    /// Since when the first frame of `out` is being sent.
    out_since: Instant,
    was_taking: bool,
}

/// What was sent.
enum Sent {
    /// So many bytes of the first frame.
    Bytes(usize),
    /// The whole first frame.
    Frame,
}

/// What happened next.
enum Event {
    Stop,
    Wrote(std::io::Result<Sent>),
    Answered((Answer, usize)),
    Frame(Result<bytes::Bytes, ReadEnd>),
    WriteDeadline,
    ReadDeadline,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Exchange<R, W> {
    async fn run<S: Service>(&mut self, connection: &Connection<S>) -> End {
        let options = &*connection.options;
        let mut end = None;
        loop {
            let in_flight = self.working.len().saturating_add(self.out.len());
            if in_flight == 0
                && let Some(end) = end.take()
            {
                return end;
            }
            let taking = end.is_none()
                && in_flight < options.max_in_flight
                && self.held_bytes < options.request_max_bytes;
            if taking && !self.was_taking {
                self.frames.restart_clock();
            }
            self.was_taking = taking;
            match self.event(connection, taking, end.is_none()).await {
                Event::Stop => end = Some(End::Stopped),
                Event::Wrote(Ok(Sent::Bytes(1..))) => {}
                Event::Wrote(Ok(Sent::Frame)) => self.sent(),
                Event::Wrote(_) => return End::Gone,
                Event::Answered((Some(frame), bytes)) => {
                    self.held_bytes = self.held_bytes.saturating_sub(bytes);
                    if self.out.is_empty() {
                        self.out_since = Instant::now();
                    }
                    self.out.push_back(frame);
                }
                // Answers go out in order, so no later answer can be sent without this one.
                Event::Answered((None, _)) => return End::Unanswerable,
                Event::WriteDeadline => {
                    let after = options.write_timeout;
                    return End::Rejected(Rejection::SlowReader { after });
                }
                Event::ReadDeadline => end = Some(self.too_late(options)),
                Event::Frame(frame) => match self.take(connection, frame) {
                    Ok(()) => {}
                    // Nobody is left to read the remaining answers.
                    Err(End::Gone) => return End::Gone,
                    Err(reason) => end = Some(reason),
                },
            }
        }
    }

    async fn event<S: Service>(
        &mut self,
        connection: &Connection<S>,
        taking: bool,
        open: bool,
    ) -> Event {
        let options = &*connection.options;
        let sending = !self.out.is_empty();
        let read_deadline = self.read_deadline(options);
        tokio::select! {
            biased;
            () = connection.stop.cancelled(), if open => Event::Stop,
            wrote = write_front(&mut self.write, &mut self.out), if sending => Event::Wrote(wrote),
            Some(answer) = self.working.next() => Event::Answered(answer),
            frame = self.frames.next(), if taking => Event::Frame(frame),
            () = sleep_until(self.out_since + options.write_timeout), if sending => Event::WriteDeadline,
            () = sleep_until(read_deadline.unwrap_or(self.quiet_since)), if taking && read_deadline.is_some() => {
                Event::ReadDeadline
            }
        }
    }

    /// The time by which the peer must send something; `None` while the peer waits for us.
    fn read_deadline(&self, options: &ListenerOptions) -> Option<Instant> {
        if let Some(begun) = self.frames.begun() {
            return Some(begun + options.frame_timeout);
        }
        if !self.working.is_empty() || !self.out.is_empty() {
            return None;
        }
        // A new connection must send a request soon: it takes a place that another client may need.
        let silence = if self.requests == 0 {
            options.frame_timeout
        } else {
            options.idle_timeout
        };
        Some(self.quiet_since + silence)
    }

    fn too_late(&self, options: &ListenerOptions) -> End {
        if self.frames.begun().is_none() && self.requests > 0 {
            return End::Idle;
        }
        End::Rejected(Rejection::SlowSender {
            after: options.frame_timeout,
            got: self.frames.got(),
        })
    }

    fn take<S: Service>(
        &mut self,
        connection: &Connection<S>,
        frame: Result<bytes::Bytes, ReadEnd>,
    ) -> Result<(), End> {
        let frame = frame.map_err(|end| match end {
            ReadEnd::Gone(_) => End::Gone,
            ReadEnd::Rejected(rejection) => End::Rejected(rejection),
        })?;
        let bytes = frame.len();
        let answer = connection.dispatch.answer(frame).map_err(End::Rejected)?;
        self.requests = self.requests.saturating_add(1);
        self.held_bytes = self.held_bytes.saturating_add(bytes);
        self.working
            .push_back(Box::pin(async move { (answer.await, bytes) }));
        Ok(())
    }

    /// Removes the first frame from the queue, because it was sent.
    fn sent(&mut self) {
        self.out.pop_front();
        self.out_since = Instant::now();
        self.quiet_since = self.out_since;
    }

    /// Closes the connection without losing the last answers. A socket that is closed with unread bytes is reset, and the reset removes
    /// them.
    async fn close(self, options: &ListenerOptions) {
        const READ_OVER_BYTES: u64 = 64 * 1024;
        let Self {
            frames, mut write, ..
        } = self;
        let closing = async {
            if write.shutdown().await.is_ok() {
                let mut rest = frames.into_inner().take(READ_OVER_BYTES);
                // Read the remaining bytes, and drop them.
                tokio::io::copy(&mut rest, &mut tokio::io::sink())
                    .await
                    .ok();
            }
        };
        timeout(options.linger, closing).await.ok();
    }
}

/// Cancel safe: what was written is taken off the frame.
async fn write_front(
    write: &mut (impl AsyncWrite + Unpin),
    out: &mut VecDeque<SegmentedFrame>,
) -> std::io::Result<Sent> {
    match out.front_mut().filter(|frame| frame.has_remaining()) {
        Some(frame) => Ok(Sent::Bytes(write.write_buf(frame).await?)),
        // TLS may keep something back until it is told to send.
        None => {
            write.flush().await?;
            Ok(Sent::Frame)
        }
    }
}
