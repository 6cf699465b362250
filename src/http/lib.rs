//! The HTTP endpoint for people and Prometheus. Must not change anything, and only
//! `/api/v1/readiness` may wait for a Kafka cluster.

mod access;
mod departed_members;
mod history;
mod page;
mod peers;
mod status_json;

use std::convert::Infallible;
use std::fmt;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT_ENCODING, ALLOW, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName,
    HeaderValue, WWW_AUTHENTICATE,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use truemirror_domain::status::Status;
use truemirror_metrics::Metrics;
use truemirror_security::{ConnectionLimit, ConnectionPermit, TlsServer};

pub use self::access::{Access, BearerToken};
use self::history::History;
pub use self::peers::PeerResponse;

/// Returns the current state of the process. Called off the async threads; should take milliseconds
/// at most.
pub type StatusSource = Arc<dyn Fn() -> Status + Send + Sync>;

/// Requests the figures of the other processes. Must end within seconds.
pub type PeersSource = Arc<dyn Fn() -> BoxFuture<'static, Vec<PeerResponse>> + Send + Sync>;

/// Returns whether the process can do its work. Must be quick.
pub type ReadinessSource = Arc<dyn Fn() -> Readiness + Send + Sync>;

/// Brings gauges that grow with time (lag, last contact) up to date before a scrape. Called off the
/// async threads.
pub type MetricsRefresh = Arc<dyn Fn() + Send + Sync>;

/// Whether the process can do its own work. An unreachable source does not matter here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// A message for each unmet condition. If this is empty, the process is ready.
    pub missing: Vec<String>,
}

/// Where the endpoint gets what it shows.
#[derive(Clone)]
pub struct Sources {
    /// The metrics.
    pub metrics: Metrics,
    /// Called before each scrape.
    pub refresh: MetricsRefresh,
    /// For `/readyz`.
    pub readiness: ReadinessSource,
    /// For `/api/v1/status`.
    pub status: StatusSource,
    /// For `/api/v1/peers`.
    pub peers: PeersSource,
}

/// The sources for which [`Sources`] has no field.
#[derive(Default)]
pub struct AddedSources {
    /// Why the state topic takes no writes.
    pub state_error: Option<watch::Receiver<Option<String>>>,
    pub verdicts: Option<VerdictsSource>,
}

/// Inspects the clusters, and returns the JSON of `/api/v1/readiness`. Must end within seconds.
pub type VerdictsSource = Arc<dyn Fn() -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources")
            .field("metrics", &self.metrics)
            .finish_non_exhaustive()
    }
}

/// Serves the clients that `access` lets in on `listener`, until `stop`. Responses in progress then
/// get a moment to finish.
///
/// # Cancel safety
/// Dropping the future closes the listener and all connections at once.
#[truemirror_host::boxed]
pub async fn serve(
    listener: TcpListener,
    sources: Sources,
    added: AddedSources,
    access: Access,
    stop: CancellationToken,
) {
    let Access { tls, token } = access;
    match listener.local_addr() {
        Ok(addr) => {
            info!(addr = %addr, tls = tls.is_some(), token = token.is_some(), "http listening");
        }
        Err(error) => warn!(%error, "http listening on an unknown address"),
    }
    let history = Arc::new(History::default());
    // The set aborts its task when this function ends.
    let mut sampler = JoinSet::new();
    sampler.spawn(Arc::clone(&history).follow(Arc::clone(&sources.status)));
    let endpoint = Arc::new(Endpoint {
        sources,
        added,
        verdicts: Mutex::default(),
        history,
        token,
        one_at_a_time: Arc::new(Mutex::new(())),
    });
    let places = ConnectionLimit::new(MAX_CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let (permit, eviction) = match places.take_idle(peer.ip()) {
                    Ok(taken) => taken,
                    Err(none) => {
                        debug!(%peer, ?none, "http connection closed");
                        continue;
                    }
                };
                let endpoint = Arc::clone(&endpoint);
                let tls = tls.clone();
                let stop = stop.clone();
                connections.spawn(async move {
                    let serving = async move {
                        match tls {
                            None => serve_connection(stream, permit, endpoint, stop).await,
                            Some(tls) => serve_tls(stream, &tls, permit, endpoint, stop).await,
                        }
                    };
                    tokio::select! {
                        biased;
                        Ok(reached) = eviction => debug!(%peer, ?reached, "idle http connection closed for a new one"),
                        () = serving => {}
                    }
                });
            }
            Err(error) => {
                // Mostly there are no file descriptors left: connections that end free some.
                warn!(%error, "http cannot accept a connection");
                tokio::select! {
                    () = stop.cancelled() => break,
                    () = sleep(ACCEPT_PAUSE) => {}
                }
            }
        }
    }
    drop(listener);
    let drained = timeout(DRAIN, async {
        while connections.join_next().await.is_some() {}
    })
    .await;
    if drained.is_err() {
        debug!(
            connections = connections.len(),
            "http connections closed without waiting longer"
        );
    }
}

/// Most connections at the same time. Each costs memory, and more are only needed by clients that
/// never close theirs. One address gets at most half of them, so that monitoring still finds a
/// slot. At either limit a new connection replaces the oldest idle connection.
const MAX_CONNECTIONS: usize = 64;
/// Time limit for everything before the first byte of a request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the head of a request, and for the silence between two requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time a connection is shut down, so that a client that never reads cannot keep its
/// slot.
const MAX_AGE: Duration = Duration::from_secs(300);
const DRAIN: Duration = Duration::from_secs(2);
const VERDICTS_AGE: Duration = Duration::from_secs(1);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const METRICS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
const PATHS: &str = "\
truemirror: paths of this endpoint

/metrics        for Prometheus
/livez          200 while the process lives
/readyz         200 when it can work, else 503 with what is missing
/api/v1/status  mirrors and partitions, as JSON
/api/v1/peers   partitions of the other processes, as JSON
/api/v1/history lag and throughput of the last six hours, as JSON
/api/v1/readiness obstacles to a switch, and tasks, as JSON
";

struct Endpoint {
    sources: Sources,
    added: AddedSources,
    /// The last verdicts with their time. All readers share one inspection.
    verdicts: Mutex<Option<(Instant, Bytes)>>,
    history: Arc<History>,
    token: Option<BearerToken>,
    /// Gathering 100,000 series takes megabytes. Only one request does it at a time, and later ones
    /// wait.
    one_at_a_time: Arc<Mutex<()>>,
}

async fn serve_tls(
    stream: TcpStream,
    tls: &TlsServer,
    permit: ConnectionPermit,
    endpoint: Arc<Endpoint>,
    stop: CancellationToken,
) {
    let shaken = tokio::select! {
        shaken = timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)) => shaken,
        () = stop.cancelled() => return,
    };
    match shaken {
        Ok(Ok(stream)) => serve_connection(stream, permit, endpoint, stop).await,
        // Port scanners and other clients cause this all the time: it is not worth a warning.
        Ok(Err(fault)) => debug!(%fault, "http connection without a TLS handshake"),
        Err(_) => debug!("http connection whose TLS handshake took too long"),
    }
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    permit: ConnectionPermit,
    endpoint: Arc<Endpoint>,
    stop: CancellationToken,
) {
    let permit = Arc::new(permit);
    let service = service_fn(move |request: Request<Incoming>| {
        let endpoint = Arc::clone(&endpoint);
        let permit = Arc::clone(&permit);
        async move {
            let method = request.method();
            let path = request.uri().path();
            permit.set_idle(false);
            let response = endpoint.handle(method, path, request.headers()).await;
            permit.set_idle(true);
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => Some(ended),
        () = stop.cancelled() => None,
        () = sleep(MAX_AGE) => None,
    };
    let ended = match ended {
        Some(ended) => ended,
        None => {
            connection.as_mut().graceful_shutdown();
            timeout(DRAIN, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        debug!(%error, "http connection ended early");
    }
}

/// hyper's own minimum is 8 KiB.
const MAX_HEAD_BYTES: usize = 16 << 10;

impl Endpoint {
    async fn handle(
        &self,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Response<Full<Bytes>> {
        let is_page = path == "/" && page::is_wanted(headers);
        // Kubernetes and health checks have no token. The page holds no data, and asks its reader
        // for the token.
        let open = is_page || matches!(path, "/livez" | "/readyz");
        if let Some(token) = &self.token
            && !open
            && !token.is_in(headers).await
        {
            return unauthorized();
        }
        let known = matches!(
            path,
            "/" | "/metrics"
                | "/livez"
                | "/readyz"
                | "/api/v1/status"
                | "/api/v1/peers"
                | "/api/v1/history"
                | "/api/v1/readiness"
        );
        if known && !matches!(*method, Method::GET | Method::HEAD) {
            let message = "only GET: nothing can be changed here\n";
            let response = text(StatusCode::METHOD_NOT_ALLOWED, message);
            return with(response, ALLOW, "GET, HEAD");
        }
        match path {
            "/" if is_page => {
                page::response().unwrap_or_else(|error| internal_error(&error.to_string()))
            }
            "/" => text(StatusCode::OK, PATHS),
            "/livez" => text(StatusCode::OK, "ok\n"),
            "/readyz" => readyz(&(self.sources.readiness)()),
            "/metrics" => {
                let sources = self.sources.clone();
                self.off_thread(METRICS_TEXT, move || {
                    (sources.refresh)();
                    Ok(sources.metrics.text()?.into_bytes())
                })
                .await
            }
            "/api/v1/status" => {
                let sources = self.sources.clone();
                let state_error = self
                    .added
                    .state_error
                    .as_ref()
                    .and_then(|error| error.borrow().clone());
                self.json(headers, move || {
                    status_json::encode(&(sources.status)(), state_error.as_deref())
                })
                .await
            }
            "/api/v1/peers" => {
                let responses = (self.sources.peers)().await;
                self.json(headers, move || peers::encode(&responses)).await
            }
            "/api/v1/readiness" => {
                respond(StatusCode::OK, "application/json", self.verdicts().await)
            }
            "/api/v1/history" => {
                let history = Arc::clone(&self.history);
                self.json(headers, move || history.encode(Instant::now()))
                    .await
            }
            _ => text(StatusCode::NOT_FOUND, "not found; / lists the paths\n"),
        }
    }

    async fn verdicts(&self) -> Bytes {
        let mut last = self.verdicts.lock().await;
        match (&*last, &self.added.verdicts) {
            (Some((at, json)), _) if at.elapsed() < VERDICTS_AGE => json.clone(),
            (_, Some(inspect)) => {
                let json = Bytes::from(inspect().await);
                *last = Some((Instant::now(), json.clone()));
                json
            }
            (_, None) => Bytes::from_static(br#"{"mirrors":[]}"#),
        }
    }

    /// Responds with JSON. Compresses it for clients that accept gzip, as browsers do: 5,000
    /// partitions are megabytes.
    async fn json<F>(&self, headers: &HeaderMap, work: F) -> Response<Full<Bytes>>
    where
        F: FnOnce() -> Result<Vec<u8>, serde_json::Error> + Send + 'static,
    {
        let is_packed = takes_gzip(headers);
        let work = move || {
            let bytes = work()?;
            if !is_packed {
                return Ok(bytes);
            }
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(&bytes)?;
            Ok(packed.finish()?)
        };
        let response = self.off_thread("application/json", work).await;
        if is_packed && response.status() == StatusCode::OK {
            return with(response, CONTENT_ENCODING, "gzip");
        }
        response
    }

    async fn off_thread<F>(&self, content_type: &'static str, work: F) -> Response<Full<Bytes>>
    where
        F: FnOnce() -> Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>> + Send + 'static,
    {
        // The guard stays until the work is done. If a client hangs up, a second gathering must not
        // start beside the first.
        let guard = Arc::clone(&self.one_at_a_time).lock_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let result = work();
            drop(guard);
            result
        });
        let reason = match done.await {
            Ok(Ok(bytes)) => return respond(StatusCode::OK, content_type, Bytes::from(bytes)),
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        internal_error(&reason)
    }
}

fn internal_error(reason: &str) -> Response<Full<Bytes>> {
    warn!(error = %reason, "http answer could not be built");
    text(
        StatusCode::INTERNAL_SERVER_ERROR,
        "the answer could not be built; the log says why\n",
    )
}

/// True if the client accepts gzip by name, and not with the weight 0.
fn takes_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT_ENCODING).map(HeaderValue::to_str);
    let Some(Ok(accepted)) = accepted else {
        return false;
    };
    accepted.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().strip_prefix("q=").map(str::parse::<f32>);
        name.trim().eq_ignore_ascii_case("gzip")
            && matches!(weight, Some(Ok(weight)) if weight > 0.0)
    })
}

/// Refuses a request without the token. The response is the same for every path, so it does not
/// show which paths exist.
fn unauthorized() -> Response<Full<Bytes>> {
    let message =
        "needs the header Authorization: Bearer TOKEN, with the token of http.token_file\n";
    with(
        text(StatusCode::UNAUTHORIZED, message),
        WWW_AUTHENTICATE,
        "Bearer",
    )
}

fn readyz(readiness: &Readiness) -> Response<Full<Bytes>> {
    if readiness.missing.is_empty() {
        return text(StatusCode::OK, "ok\n");
    }
    let body = format!("not ready\n- {}\n", readiness.missing.join("\n- "));
    text(StatusCode::SERVICE_UNAVAILABLE, body)
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    respond(status, PLAIN_TEXT, body.into())
}

fn respond(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let response = with(response, CONTENT_TYPE, content_type);
    with(response, CACHE_CONTROL, "no-store")
}

/// Adds a header to a response.
fn with(
    mut response: Response<Full<Bytes>>,
    name: HeaderName,
    value: &'static str,
) -> Response<Full<Bytes>> {
    let value = HeaderValue::from_static(value);
    response.headers_mut().insert(name, value);
    response
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::path::Path;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;
    use truemirror_config::{ClientTls, Identity, SecretSource, ServerTls};
    use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
    use truemirror_domain::status::{
        ClusterStatus, GroupStatus, MemberStatus, MirrorStatus, PartitionStatus, RecordedMirror,
    };
    use truemirror_domain::types::BrokerId;
    use truemirror_security::{CertificateFacts, TlsClient};

    use super::*;

    struct Running {
        addr: SocketAddr,
        stop: CancellationToken,
        task: JoinSet<()>,
    }

    async fn start(missing: &[&str]) -> Running {
        start_with(missing, Access::default()).await
    }

    async fn start_with(missing: &[&str], access: Access) -> Running {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let metrics = Metrics::new("9.9.9").unwrap();
        let refreshed = metrics.clone();
        let readiness = Readiness {
            missing: missing.iter().map(|text| (*text).to_owned()).collect(),
        };
        let sources = Sources {
            metrics,
            refresh: Arc::new(move || refreshed.memory_held_bytes.set(77)),
            readiness: Arc::new(move || readiness.clone()),
            status: Arc::new(status),
            peers: Arc::new(|| Box::pin(async { Vec::new() })),
        };
        let mut task = JoinSet::new();
        task.spawn(serve(
            listener,
            sources,
            AddedSources::default(),
            access,
            stop.clone(),
        ));
        Running { addr, stop, task }
    }

    fn status() -> Status {
        let mut partition = PartitionStatus::new(Arc::from("t\"1"), 3, PartitionState::Failed);
        partition.reason = Some("diverged at 17".to_owned());
        partition.lag_records = Some(5);
        let mirror = MirrorStatus {
            name: "eu".to_owned(),
            source: ClusterStatus {
                last_contact_seconds: Some(1.5),
                ..ClusterStatus::default()
            },
            partitions: vec![partition],
            ..MirrorStatus::default()
        };
        let recorded = RecordedMirror {
            deleting: false,
            topics: BTreeMap::from([(Arc::from("t\"1"), DesiredState::Paused)]),
            ..RecordedMirror::default()
        };
        let other = MemberStatus {
            sidecar: "other".to_owned(),
            broker_id: Some(BrokerId(2)),
            address: "h:9494".to_owned(),
            version: "9.9.8".to_owned(),
            config_differs: true,
        };
        Status {
            version: "9.9.9".to_owned(),
            sidecar: "this".to_owned(),
            group: GroupStatus {
                id: "g".to_owned(),
                generation: 3,
                members: vec![other],
                may_decide: true,
            },
            recorded: BTreeMap::from([("eu".to_owned(), recorded)]),
            mirrors: vec![mirror, MirrorStatus::default()],
            ..Status::default()
        }
    }

    /// Head with the status line, body.
    async fn request(addr: SocketAddr, line: &str) -> (String, String) {
        let stream = TcpStream::connect(addr).await.unwrap();
        request_over(stream, line, "").await
    }

    async fn request_over(
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        line: &str,
        headers: &str,
    ) -> (String, String) {
        let text = format!("{line} HTTP/1.1\r\nHost: x\r\n{headers}Connection: close\r\n\r\n");
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut response = String::new();
        timeout(
            Duration::from_secs(10),
            stream.read_to_string(&mut response),
        )
        .await
        .unwrap()
        .unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.to_owned(), body.to_owned())
    }

    #[tokio::test]
    async fn every_path_responds_and_is_read_only() {
        let running = start(&[]).await;
        for (line, status, part) in [
            ("GET /", 200, "/api/v1/status"),
            ("GET /livez", 200, "ok\n"),
            ("GET /livez?x=1", 200, "ok\n"),
            ("GET /readyz", 200, "ok\n"),
            ("GET /metrics", 200, "truemirror_memory_held_bytes 77\n"),
            (
                "GET /metrics",
                200,
                "truemirror_build_info{version=\"9.9.9\"} 1\n",
            ),
            ("GET /api/v1/status", 200, "\"reason\": \"diverged at 17\""),
            ("HEAD /livez", 200, ""),
            ("POST /metrics", 405, "only GET"),
            ("DELETE /api/v1/status", 405, "only GET"),
            ("GET /metrics/", 404, "not found"),
            ("POST /x", 404, "not found"),
        ] {
            let (head, body) = request(running.addr, line).await;
            assert!(
                head.starts_with(&format!("HTTP/1.1 {status} ")),
                "{line}: {head}"
            );
            assert!(body.contains(part), "{line}: {body}");
        }
        let (head, _) = request(running.addr, "GET /metrics").await;
        assert!(
            head.contains("content-type: text/plain; version=0.0.4"),
            "{head}"
        );
    }

    #[tokio::test]
    async fn the_status_is_json_with_every_field() {
        let running = start(&[]).await;
        let (_, body) = request(running.addr, "GET /api/v1/status").await;
        let json: serde_json::Value = serde_json::from_str(&body).unwrap();
        let partition = &json["mirrors"][0]["partitions"][0];
        assert_eq!(partition["topic"], "t\"1");
        assert_eq!(partition["state"], "FAILED");
        assert_eq!(partition["lag_records"], 5);
        assert_eq!(
            partition["destination_log_end_offset"],
            serde_json::Value::Null
        );
        assert_eq!(json["mirrors"][0]["source"]["last_contact_seconds"], 1.5);
        assert_eq!(json["sidecar"], "this");
        let group = serde_json::json!({
            "id": "g", "generation": 3, "may_decide": true,
            "members": [{
                "sidecar": "other", "broker_id": 2, "address": "h:9494", "version": "9.9.8", "config_differs": true,
            }],
        });
        assert_eq!(json["group"], group);
        assert_eq!(partition["desired_state"], "PAUSED");
        assert_eq!(json["mirrors"][0]["desired"], "PAUSED");
        assert_eq!(json["mirrors"][0]["deleting"], false);
        for unknown in ["desired", "deleting"] {
            assert_eq!(json["mirrors"][1][unknown], serde_json::Value::Null);
        }
    }

    #[tokio::test]
    async fn browsers_get_the_page_without_the_token_and_others_the_paths() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "t").unwrap();
        let token = BearerToken::new(&SecretSource::File(file.path().to_owned())).unwrap();
        for token in [None, Some(token)] {
            let is_open = token.is_none();
            let running = start_with(&[], Access { tls: None, token }).await;
            let ask = async |line: &str, headers: &str| {
                let stream = TcpStream::connect(running.addr).await.unwrap();
                request_over(stream, line, headers).await
            };
            const BROWSER: &str = "Accept: text/html,application/xhtml+xml,*/*;q=0.8\r\n";
            let (head, body) = ask("GET /?x=1", BROWSER).await;
            assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
            for part in [
                "content-type: text/html",
                "default-src 'none'; script-src 'sha256-",
                "frame-ancestors 'none'",
                "x-content-type-options: nosniff",
                "referrer-policy: no-referrer",
            ] {
                assert!(head.contains(part), "{part} in {head}");
            }
            assert!(body.starts_with("<!doctype html>") && !body.contains("diverged at 17"));
            let (head, _) = ask("POST /", BROWSER).await;
            assert!(head.starts_with("HTTP/1.1 405 "), "{head}");
            let (head, body) = ask("GET /", "Accept: */*\r\n").await;
            assert_eq!(is_open, head.starts_with("HTTP/1.1 200 "), "{head}");
            assert_eq!(is_open, body == PATHS);
            let (head, _) = ask("GET /api/v1/history", BROWSER).await;
            assert_eq!(is_open, head.starts_with("HTTP/1.1 200 "), "{head}");
        }
    }

    #[test]
    fn only_clients_that_accept_gzip_get_it() {
        for (accepted, wanted) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("gzip;q=0, br", false),
            ("*", false),
            ("", false),
        ] {
            let value = HeaderValue::from_static(accepted);
            let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, value)]);
            assert_eq!(takes_gzip(&headers), wanted, "{accepted}");
        }
        assert!(!takes_gzip(&HeaderMap::new()));
    }

    #[tokio::test]
    async fn not_ready_says_what_is_missing() {
        let running = start(&["destination: no broker answers"]).await;
        let (head, body) = request(running.addr, "GET /readyz").await;
        assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
        assert_eq!(body, "not ready\n- destination: no broker answers\n");
        let (head, _) = request(running.addr, "GET /livez").await;
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    }

    /// As many connections as this address gets.
    async fn hold_all(addr: SocketAddr) -> Vec<TcpStream> {
        let mut held = Vec::new();
        for _ in 0..MAX_CONNECTIONS / 2 {
            held.push(TcpStream::connect(addr).await.unwrap());
        }
        held.push(TcpStream::connect(addr).await.unwrap());
        let mut oldest = held.remove(0);
        let read = timeout(HANDSHAKE_TIMEOUT / 2, oldest.read_u8()).await;
        assert!(read.expect("the oldest is closed").is_err());
        held
    }

    #[tokio::test]
    async fn idle_connections_do_not_lock_their_address_out() {
        let running = start(&[]).await;
        let _held = hold_all(running.addr).await;
        let (head, _) = request(running.addr, "GET /livez").await;
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    }

    #[tokio::test]
    async fn one_address_leaves_half_of_the_connections_to_others() {
        let running = start(&[]).await;
        let _held = hold_all(running.addr).await;
        let other = TcpSocket::new_v4().unwrap();
        other.bind(SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
        let other = other.connect(running.addr).await.unwrap();
        let (head, _) = request_over(other, "GET /livez", "").await;
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    }

    #[tokio::test]
    async fn stopping_ends_idle_connections_and_the_server() {
        let mut running = start(&[]).await;
        let mut idle = TcpStream::connect(running.addr).await.unwrap();
        idle.write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let mut first = [0; 15];
        idle.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"HTTP/1.1 200 OK");
        running.stop.cancel();
        let ended = timeout(Duration::from_secs(1), running.task.join_next())
            .await
            .unwrap();
        ended.unwrap().unwrap();
        assert!(TcpStream::connect(running.addr).await.is_err());
    }

    #[tokio::test]
    async fn without_the_current_token_only_liveness_and_readiness_respond() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        std::fs::write(&path, "first-token\n").unwrap();
        let token = BearerToken::new(&SecretSource::File(path.clone())).unwrap();
        let access = Access {
            tls: None,
            token: Some(token),
        };
        let running = start_with(&[], access).await;
        let ask = async |line: &str, headers: &str| {
            let stream = TcpStream::connect(running.addr).await.unwrap();
            request_over(stream, line, headers).await
        };
        const FIRST: &str = "Authorization: Bearer first-token\r\n";
        const SECOND: &str = "authorization: bearer second-token\r\n";
        for (line, headers, status) in [
            ("GET /livez", "", 200),
            ("GET /readyz", "", 200),
            ("POST /livez", "", 405),
            ("GET /", "", 401),
            ("GET /metrics", "", 401),
            ("GET /api/v1/status", "", 401),
            ("HEAD /metrics", "", 401),
            ("POST /metrics", "", 401),
            ("GET /livez/", "", 401),
            ("GET /nowhere", "", 401),
            ("GET http://x/metrics", "", 401),
            ("GET /metrics", FIRST, 200),
            ("GET /api/v1/status", FIRST, 200),
            ("POST /metrics", FIRST, 405),
            ("GET /nowhere", FIRST, 404),
            ("GET /metrics", SECOND, 401),
            ("GET /metrics", "Authorization: Bearer first-toke\r\n", 401),
            (
                "GET /metrics",
                "Authorization: Bearer first-token2\r\n",
                401,
            ),
            ("GET /metrics", "Authorization: Bearer \r\n", 401),
            ("GET /metrics", "Authorization: first-token\r\n", 401),
            ("GET /metrics", "Authorization: Basic first-token\r\n", 401),
            ("GET /metrics?token=first-token", "", 401),
        ] {
            let (head, body) = ask(line, headers).await;
            let wanted = format!("HTTP/1.1 {status} ");
            assert!(head.starts_with(&wanted), "{line}, {headers}: {head}");
            assert_eq!(status == 401, head.contains("www-authenticate: Bearer"));
            if status == 401 && !line.starts_with("HEAD") {
                assert_eq!(body.lines().count(), 1, "{body}");
                assert!(body.contains("Authorization: Bearer"), "{body}");
            }
            assert!(!head.contains("first-token") && !body.contains("first-token"));
        }

        std::fs::write(&path, "second-token\n").unwrap();
        let (head, _) = ask("GET /metrics", SECOND).await;
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
        let (head, _) = ask("GET /metrics", FIRST).await;
        assert!(head.starts_with("HTTP/1.1 401 "), "{head}");
        // If the file is gone for a moment, the last token stays valid.
        std::fs::remove_file(&path).unwrap();
        for (headers, status) in [(SECOND, 200), (FIRST, 401), ("", 401)] {
            let (head, _) = ask("GET /metrics", headers).await;
            assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
        }
    }

    /// A certificate for localhost in `dir`, which is its own authority.
    fn certificate(dir: &Path) -> ServerTls {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let identity = Identity {
            cert_file: dir.join("tls.crt"),
            key_file: dir.join("tls.key"),
            key_password: None,
        };
        std::fs::write(&identity.cert_file, made.cert.pem()).unwrap();
        std::fs::write(&identity.key_file, made.signing_key.serialize_pem()).unwrap();
        ServerTls {
            identity,
            client_ca_file: None,
        }
    }

    fn client(ca_file: &Path) -> TlsClient {
        let tls = ClientTls {
            ca_file: Some(ca_file.to_owned()),
            identity: None,
            verify_hostname: true,
        };
        TlsClient::new("test", &tls, Arc::new(|_| {}))
    }

    #[tokio::test]
    async fn tls_uses_the_current_certificate_and_refuses_plain_requests() {
        let dir = tempfile::tempdir().unwrap();
        let tls = certificate(dir.path());
        let told = Arc::new(std::sync::atomic::AtomicU32::new(0));
        let hears = Arc::clone(&told);
        let hear = Arc::new(move |_: &CertificateFacts| {
            hears.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        });
        let access = Access {
            tls: Some(TlsServer::new("http endpoint", &tls, hear).unwrap()),
            token: None,
        };
        let mut running = start_with(&[], access).await;
        let cert_file = tls.identity.cert_file;
        for _ in 0..2 {
            let stream = TcpStream::connect(running.addr).await.unwrap();
            let stream = client(&cert_file).connect("localhost", stream).await;
            let (head, body) = request_over(stream.unwrap(), "GET /metrics", "").await;
            assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
            assert!(body.contains("truemirror_memory_held_bytes 77\n"));
            // The next certificate: the client trusts only this one.
            certificate(dir.path());
        }
        assert_eq!(told.load(std::sync::atomic::Ordering::Relaxed), 2);

        let mut plain = TcpStream::connect(running.addr).await.unwrap();
        plain
            .write_all(b"GET /livez HTTP/1.1\r\n\r\n")
            .await
            .unwrap();
        let mut response = Vec::new();
        plain.read_to_end(&mut response).await.ok();
        assert!(!response.starts_with(b"HTTP"), "{response:?}");

        // A client without a TLS handshake does not delay the end of the process.
        let _silent = TcpStream::connect(running.addr).await.unwrap();
        running.stop.cancel();
        let ended = timeout(Duration::from_secs(1), running.task.join_next()).await;
        ended.unwrap().unwrap().unwrap();
    }

    #[tokio::test]
    async fn connections_without_a_handshake_are_counted_and_closed_in_time() {
        let dir = tempfile::tempdir().unwrap();
        let tls = certificate(dir.path());
        let access = Access {
            tls: Some(TlsServer::new("http endpoint", &tls, Arc::new(|_| {})).unwrap()),
            token: None,
        };
        let running = start_with(&[], access).await;
        let mut held = hold_all(running.addr).await;
        // Their time passes at once.
        tokio::time::pause();
        let mut rest = Vec::new();
        held[0].read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"");
        tokio::time::resume();
        let client = client(&tls.identity.cert_file);
        let stream = TcpStream::connect(running.addr).await.unwrap();
        assert!(client.connect("localhost", stream).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_never_sends_a_head_is_closed() {
        let running = start(&[]).await;
        let mut silent = TcpStream::connect(running.addr).await.unwrap();
        silent.write_all(b"GET /li").await.unwrap();
        let mut rest = Vec::new();
        let read = timeout(Duration::from_secs(3600), silent.read_to_end(&mut rest)).await;
        assert!(read.is_ok(), "still open");
    }
}
