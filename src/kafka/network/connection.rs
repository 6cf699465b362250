//! One pipelined connection to one broker. Requests are sent in the order of the calls, and
//! responses arrive in the same order. Every request has a deadline. A broken connection is
//! *poisoned*: it records the reason and is never used again, because the broker may or may not
//! have executed its pending requests. Reconnecting and retrying are up to the caller.
//!
//! Each connection has one task that reads, writes and watches the deadlines. A call puts a whole
//! frame into a bounded queue and waits for the response. If the caller gives up, the frame is
//! still sent completely, and its response is dropped.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, api_versions_response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;
use truemirror_wire::api::api_versions::versions_request;
use truemirror_wire::api::fetch::{FetchRequest, LAST_BY_NAME, LAST_FOR_CONSUMERS};
use truemirror_wire::api::produce::{LAST_WITH_ADDED_PARTITIONS, ProduceRequest};
use truemirror_wire::bounded::{DecodeError, Reader};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::{RequestFrame, SegmentedFrame, decode_response};
use truemirror_wire::schema::{Message, Request};

pub use crate::network::driver::Throttling;
use crate::network::driver::{DeferredRequest, Link, Waiter, run};
pub use crate::network::errors::{LostReason, RequestError, UnsupportedVersion};
use crate::network::view::{ResponseChange, View};

/// The settings of a connection.
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    /// Our client ID, as it appears in broker logs and quotas.
    pub client_id: Arc<str>,
    /// The largest response frame that is accepted, in bytes.
    pub max_frame_bytes: usize,
    /// The maximum memory to reserve for a response before its bytes arrive, unless the caller
    /// specifies another size.
    pub expected_bytes: usize,
    /// The maximum number of requests in flight. A further [`Connection::call`] waits for room, and
    /// a further [`Connection::enqueue`] fails with [`RequestError::QueueFull`].
    pub max_in_flight: usize,
}

impl Default for ConnectionOptions {
    fn default() -> Self {
        Self {
            client_id: Arc::from("truemirror"),
            // More than the largest Fetch that we request, because a broker may exceed that size by
            // one batch.
            max_frame_bytes: 256 * 1024 * 1024,
            expected_bytes: 1024 * 1024,
            // A Produce connection sends few requests, each for a few hundred partitions. The queue
            // is for bursts of small requests.
            max_in_flight: 256,
        }
    }
}

/// Extra room in the queue for authentication requests, of which there are never this many at once.
const LOGIN_FRAMES: usize = 4;

/// The size limit for responses during authentication, when the peer may not even be a broker. The
/// longest of these responses, the one to ApiVersions, has a few kilobytes.
const LOGIN_FRAME_BYTES: usize = 256 * 1024;

/// The response to a queued request, as a future. Dropping it does not cancel the request.
#[must_use = "the answer says whether the request succeeded"]
pub struct Pending<R: Request> {
    change: Option<ResponseChange>,
    outcome: Queued<R::Response>,
    /// Keeps the connection open until the response arrives.
    _connection: Arc<Handle>,
}

/// The channel for the response, or why the request was not queued.
type Queued<T> = Result<oneshot::Receiver<Result<T, RequestError>>, RequestError>;

impl<R: Request> Future for Pending<R> {
    type Output = Result<R::Response, RequestError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let stopped = |_| {
            Err(RequestError::Lost {
                api: R::NAME,
                reason: Arc::new(LostReason::Stopped),
            })
        };
        let mut polled = match &mut self.outcome {
            Ok(receiver) => Pin::new(receiver)
                .poll(cx)
                .map(|sent| sent.unwrap_or_else(stopped)),
            Err(error) => Poll::Ready(Err(error.clone())),
        };

        if let (Poll::Ready(Ok(response)), Some(change)) = (&mut polled, &self.change) {
            change.apply::<R>(response);
        }
        polled
    }
}

/// The lowest and the highest version that a broker supports, by API key.
type Versions = BTreeMap<i16, (i16, i16)>;

struct Handle {
    frames: mpsc::Sender<SegmentedFrame>,
    link: Arc<Link>,
    options: ConnectionOptions,
    peer: Arc<str>,
}

/// A handle on a connection. Cheap to clone. The connection closes when the last handle and the
/// last [`Pending`] are dropped.
#[derive(Clone)]
pub struct Connection {
    handle: Arc<Handle>,
    versions: Arc<Versions>,
    view: Arc<View>,
    round_trip: Duration,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("peer", &self.handle.peer)
            .field("usable", &self.is_usable())
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Takes `stream` and asks the broker for its versions. The connection is then ready for
    /// requests. `peer` is the name for the log. The task of the connection belongs to `tasks`.
    ///
    /// # Errors
    /// The error of the first request, ApiVersions. Each of its two possible attempts has the time
    /// limit `timeout`.
    pub async fn establish<S>(
        stream: S,
        peer: &str,
        options: ConnectionOptions,
        tasks: &TaskTracker,
        timeout: Duration,
    ) -> Result<Self, RequestError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        // The queue has room for all requests in flight plus those for authentication, so it is
        // never full before `max_in_flight` is reached.
        let (frames, queue) = mpsc::channel(options.max_in_flight.saturating_add(LOGIN_FRAMES));
        let link = Arc::<Link>::default();
        let peer: Arc<str> = peer.into();
        tasks.spawn(run(stream, queue, Arc::clone(&link), Arc::clone(&peer)));
        let handle = Arc::new(Handle {
            frames,
            link,
            options,
            peer,
        });

        let sent_at = Instant::now();
        let versions = negotiate(&handle, timeout).await?;
        Ok(Self {
            handle,
            versions: Arc::new(versions),
            view: Arc::default(),
            round_trip: sent_at.elapsed(),
        })
    }

    /// The version of `R` on this connection: the highest that both sides support.
    ///
    /// # Errors
    /// If there is none.
    pub fn version_of<R: Request>(&self) -> Result<i16, UnsupportedVersion> {
        let min = *R::VERSIONS.start();
        let max = *R::VERSIONS.end();
        let broker = self.versions.get(&R::API_KEY).copied();

        if let Some((broker_min, broker_max)) = broker {
            let highest = broker_max.min(max);
            if broker_min.max(min) <= highest {
                return Ok(highest);
            }
        }
        Err(UnsupportedVersion {
            api: R::NAME,
            min,
            max,
            broker,
        })
    }

    /// True if the broker supports this version of `R` or a later version, whether truemirror does
    /// or not.
    pub fn offers<R: Request>(&self, version: i16) -> bool {
        let broker = self.versions.get(&R::API_KEY);
        broker.is_some_and(|(_, highest)| *highest >= version)
    }

    /// Queues `request`. The order of the calls is the order on the wire. Never waits: the returned
    /// future reports all errors. The time limit begins now. A request that exceeds it poisons the
    /// connection.
    pub fn enqueue<R: Request>(&self, request: &R, timeout: Duration) -> Pending<R> {
        self.enqueue_expecting(request, timeout, self.handle.options.expected_bytes)
    }

    /// Like `enqueue`, for a request with a large response. Reserves up to `expected_bytes` when
    /// the response begins, and more only as it arrives.
    pub fn enqueue_expecting<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
        expected_bytes: usize,
    ) -> Pending<R> {
        let max_version = *R::VERSIONS.end();
        self.enqueue_in(request, max_version, timeout, expected_bytes)
    }

    /// Queues a Fetch. With `by_name` the request contains topic names. Otherwise it contains topic
    /// ids, if the broker supports them.
    pub fn enqueue_fetch(
        &self,
        request: &FetchRequest,
        by_name: bool,
        timeout: Duration,
    ) -> Pending<FetchRequest> {
        let max_version = if by_name {
            LAST_BY_NAME
        } else {
            LAST_FOR_CONSUMERS
        };

        // Allow twice `max_bytes` for the response. `max_bytes` counts only the records, and a
        // lagging partition uses all of it. If the surrounding fields did not fit into the buffer,
        // it would have to grow, which copies the whole frame. The margin costs nothing, because no
        // more than the frame's announced length is ever reserved.
        let record_bytes = usize::try_from(request.max_bytes).unwrap_or(0);
        let expected_bytes = record_bytes.saturating_mul(2);
        self.enqueue_in(request, max_version, timeout, expected_bytes)
    }

    fn enqueue_in<R: Request>(
        &self,
        request: &R,
        max_version: i16,
        timeout: Duration,
        expected_bytes: usize,
    ) -> Pending<R> {
        let translated = self.view.translate(request);
        let request = translated.as_ref().unwrap_or(request);

        let outcome = self
            .version_of::<R>()
            .map_err(RequestError::from)
            .and_then(|version| {
                let version = version.min(max_version);
                let decode = decode_response::<R>;
                let purpose = Purpose::Usual;
                self.handle
                    .enqueue(purpose, request, version, timeout, expected_bytes, decode)
            });

        Pending {
            change: self.view.response_change(request),
            ..self.handle.pending(outcome)
        }
    }

    /// Sends an authentication request and waits for its response. [`Self::defer_requests`] does
    /// not apply.
    pub(crate) async fn call_for_login<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let version = self.version_of::<R>()?;
        self.handle
            .enqueue_for_login(request, version, timeout, decode_response::<R>)
            .await
    }

    /// Holds back all requests except those for authentication, and sends them when the returned
    /// guard is dropped.
    pub fn defer_requests(&self) -> DeferGuard {
        let mut state = self.handle.link.state();
        if state.lost.is_none() {
            state.deferred.get_or_insert_default();
        }
        DeferGuard(self.clone())
    }

    pub(crate) fn with_view(self, view: &Arc<View>) -> Self {
        Self {
            view: Arc::clone(view),
            ..self
        }
    }

    /// Ends the connection for this reason.
    pub(crate) fn poison(&self, reason: LostReason) {
        self.handle.link.poison(reason);
        self.handle.link.close.notify_one();
    }

    /// A handle that does not keep the connection open.
    pub(crate) fn downgrade(&self) -> WeakConnection {
        WeakConnection {
            handle: Arc::downgrade(&self.handle),
            versions: Arc::clone(&self.versions),
            view: Arc::clone(&self.view),
            round_trip: self.round_trip,
            ended: self.handle.link.ended.clone(),
        }
    }

    /// Queues a Produce. The record batches go to the socket without a copy.
    pub fn enqueue_produce(
        &self,
        request: &ProduceRequest,
        timeout: Duration,
    ) -> Pending<ProduceRequest> {
        if request.acks == 0 {
            return self.handle.pending(Err(RequestError::NoAnswerAsked));
        }
        if request.transactional_id.is_none() {
            return self.enqueue(request, timeout);
        }

        let expected_bytes = self.handle.options.expected_bytes;
        self.enqueue_in(request, LAST_WITH_ADDED_PARTITIONS, timeout, expected_bytes)
    }

    /// Queues `request` and waits for its response. If the queue is full, it first waits for room,
    /// for at most `timeout`.
    ///
    /// # Errors
    /// See [`RequestError`]. [`RequestError::outcome_unknown`] tells whether the broker may have
    /// executed the request.
    pub async fn call<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let link = &self.handle.link;
        let deadline = Instant::now() + timeout;
        loop {
            let outcome = self.enqueue(request, timeout).await;
            if !matches!(outcome, Err(RequestError::QueueFull { .. })) {
                return outcome;
            }

            tokio::select! {
                biased;
                () = link.ended.cancelled() => {}
                () = sleep_until(deadline) => return outcome,
                () = link.has_room.notified() => {}
            }
        }
    }

    /// True until the connection is poisoned.
    pub fn is_usable(&self) -> bool {
        self.handle.link.state().lost.is_none()
    }

    /// Why the connection is poisoned; `None` if it is usable.
    pub fn lost_reason(&self) -> Option<Arc<LostReason>> {
        self.handle.link.state().lost.clone()
    }

    /// Closes the connection for all its handles. Requests in flight end with
    /// [`RequestError::Lost`].
    pub fn close(&self) {
        self.poison(LostReason::Closed);
    }

    /// The number of requests that wait for responses.
    pub fn in_flight(&self) -> usize {
        self.handle.link.state().waiters.len()
    }

    /// How long the oldest request has waited for its response, not counting the time for which the
    /// broker has throttled the connection.
    pub(crate) fn waited(&self) -> Duration {
        let state = self.handle.link.state();
        let oldest = state.waiters.front();
        oldest.map_or(Duration::ZERO, |waiter| {
            let time_left = waiter.deadline.saturating_duration_since(Instant::now());
            waiter.time_limit.saturating_sub(time_left)
        })
    }

    /// When the current throttling ends, if the broker is throttling this connection.
    pub fn throttled_until(&self) -> Option<Instant> {
        let until = self.handle.link.state().throttled_until;
        until.filter(|until| *until > Instant::now())
    }

    /// From now on, `notify` is notified whenever the broker throttles this connection.
    pub(crate) fn notify_of_pauses(&self, notify: &Arc<Notify>) {
        self.handle.link.state().on_throttle = Some(Arc::clone(notify));
    }

    /// How often and for how long the broker has throttled this connection.
    pub fn throttling(&self) -> Throttling {
        self.handle.link.state().throttling
    }

    /// Sends a request that needs no permission and is cheap for the broker.
    ///
    /// # Errors
    /// If the broker does not respond.
    pub async fn ping(&self, timeout: Duration) -> Result<(), RequestError> {
        self.call(&versions_request(), timeout).await.map(drop)
    }

    /// The time that the first request took.
    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// The address of the other side, for logs.
    pub fn peer(&self) -> &str {
        &self.handle.peer
    }

    /// True if both are handles on one connection.
    pub fn same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.handle, &other.handle)
    }
}

/// Refers to a connection without keeping it open.
pub(crate) struct WeakConnection {
    handle: Weak<Handle>,
    versions: Arc<Versions>,
    view: Arc<View>,
    round_trip: Duration,
    ended: CancellationToken,
}

impl WeakConnection {
    /// The connection, if it still has a handle.
    pub(crate) fn upgrade(&self) -> Option<Connection> {
        Some(Connection {
            handle: self.handle.upgrade()?,
            versions: Arc::clone(&self.versions),
            view: Arc::clone(&self.view),
            round_trip: self.round_trip,
        })
    }

    /// Waits until the connection has ended.
    pub(crate) async fn ended(&self) {
        self.ended.cancelled().await;
    }
}

/// Holds back the requests of a connection until it is dropped.
pub struct DeferGuard(Connection);

impl Drop for DeferGuard {
    fn drop(&mut self) {
        let handle = &self.0.handle;
        let mut state = handle.link.state();
        for DeferredRequest { frame, waiter } in state.deferred.take().into_iter().flatten() {
            // The queue has room: deferred requests count towards the limit of requests in flight.
            if handle.frames.try_send(frame).is_ok() {
                state.waiters.push_back(waiter);
            }
        }

        drop(state);
        handle.link.deadlines_changed.notify_one();
    }
}

/// Whether a request has to wait during re-authentication, or is part of the authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Usual,
    Login,
}

impl Handle {
    fn pending<R: Request>(self: &Arc<Self>, outcome: Queued<R::Response>) -> Pending<R> {
        Pending {
            change: None,
            outcome,
            _connection: Arc::clone(self),
        }
    }

    /// Queues a request that sets up the session. It has no topic names to translate.
    fn enqueue_for_login<R: Request>(
        self: &Arc<Self>,
        request: &R,
        version: i16,
        timeout: Duration,
        decode: fn(i16, &mut Reader) -> Result<R::Response, DecodeError>,
    ) -> Pending<R> {
        let expected_bytes = self.options.expected_bytes;
        let purpose = Purpose::Login;
        self.pending(self.enqueue(purpose, request, version, timeout, expected_bytes, decode))
    }

    fn enqueue<R: Request>(
        &self,
        purpose: Purpose,
        request: &R,
        version: i16,
        timeout: Duration,
        expected_bytes: usize,
        decode: fn(i16, &mut Reader) -> Result<R::Response, DecodeError>,
    ) -> Queued<R::Response> {
        let api = R::NAME;
        let unencodable = |source| RequestError::Encode { api, source };
        let encoded = RequestFrame::encode(request, version, &self.options.client_id);
        let frame = encoded.map_err(unencodable)?;

        let (sender, receiver) = oneshot::channel();
        let complete = Box::new(move |link: &Link, outcome: Result<Bytes, RequestError>| {
            let outcome = outcome.and_then(|body| {
                decode(version, &mut Reader::new(body)).map_err(|source| RequestError::Decode {
                    api,
                    version,
                    source,
                })
            });
            link.throttle(outcome.as_ref().map_or(0, Message::throttle_time_ms));
            // If the caller has given up, the response is dropped.
            drop(sender.send(outcome));
        });

        let mut state = self.link.state();
        if let Some(reason) = state.lost.clone() {
            return Err(RequestError::NotSent { api, reason });
        }
        let deferred = state.deferred.as_ref().map_or(0, VecDeque::len);
        let in_flight = state.waiters.len().saturating_add(deferred);
        let full = RequestError::QueueFull { api, in_flight };
        // Authentication requests are accepted even if other requests have filled the queue.
        if in_flight >= self.options.max_in_flight && purpose == Purpose::Usual {
            return Err(full);
        }

        let correlation_id = state.next_correlation_id;
        let frame = frame.number(correlation_id).map_err(unencodable)?;
        state.next_correlation_id = correlation_id.checked_add(1).unwrap_or(0);

        let now = Instant::now();
        let starts = state.throttled_until.map_or(now, |until| until.max(now));
        let deadline = starts + timeout;
        let waiter = Waiter {
            correlation_id,
            api,
            time_limit: timeout,
            deadline,
            expected_bytes,
            max_frame_bytes: match purpose {
                Purpose::Usual => self.options.max_frame_bytes,
                // Responses during authentication are short, and the peer may not be a broker.
                Purpose::Login => self.options.max_frame_bytes.min(LOGIN_FRAME_BYTES),
            },
            complete,
        };

        if purpose == Purpose::Usual
            && let Some(deferred) = &mut state.deferred
        {
            deferred.push_back(DeferredRequest { frame, waiter });
            return Ok(receiver);
        }

        if self.frames.try_send(frame).is_err() {
            return Err(full);
        }

        let has_earliest_deadline = state
            .waiters
            .iter()
            .all(|waiter| deadline < waiter.deadline);
        state.waiters.push_back(waiter);
        drop(state);
        if has_earliest_deadline {
            self.link.deadlines_changed.notify_one();
        }
        Ok(receiver)
    }
}

/// Requests the broker's API versions. A broker that does not support our version of ApiVersions
/// responds in version 0 with UNSUPPORTED_VERSION (35), usually with its range (KIP-511). The
/// request is then repeated in a version that the broker supports.
async fn negotiate(handle: &Arc<Handle>, timeout: Duration) -> Result<Versions, RequestError> {
    let request = versions_request();
    let min = *ApiVersionsRequest::VERSIONS.start();
    let max = *ApiVersionsRequest::VERSIONS.end();
    let mut version = max;

    loop {
        let pending = handle.enqueue_for_login(&request, version, timeout, read_versions);
        let response = pending.await?;
        let code = ErrorCode(response.error_code);
        if code.is_none() {
            let range = |api: &api_versions_response::ApiVersion| {
                (api.api_key, (api.min_version, api.max_version))
            };
            return Ok(response.api_keys.iter().map(range).collect());
        }

        let named = response
            .api_keys
            .iter()
            .find(|api| api.api_key == ApiVersionsRequest::API_KEY)
            .map_or(min, |api| api.max_version.clamp(min, max));
        if code != ErrorCode::UNSUPPORTED_VERSION || named >= version {
            return Err(RequestError::UnsupportedVersion(UnsupportedVersion {
                api: ApiVersionsRequest::NAME,
                min,
                max,
                broker: None,
            }));
        }

        debug!(
            asked = version,
            named, "broker does not know our version of ApiVersions"
        );
        // The version decreases with every attempt, so the loop ends.
        version = named;
    }
}

/// Reads a response to ApiVersions. A response with error 35 is always in version 0, and old
/// brokers leave out the list in it.
fn read_versions(version: i16, reader: &mut Reader) -> Result<ApiVersionsResponse, DecodeError> {
    let error_code = reader.clone().i16();
    if error_code != Ok(ErrorCode::UNSUPPORTED_VERSION.0) {
        return decode_response::<ApiVersionsRequest>(version, reader);
    }

    let without_list =
        |_| ApiVersionsResponse::default().with_error_code(ErrorCode::UNSUPPORTED_VERSION.0);
    Ok(decode_response::<ApiVersionsRequest>(0, reader).unwrap_or_else(without_list))
}
