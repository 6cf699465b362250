//! The read-only HTTP server for Prometheus, health checks, the JSON API and the status page. This
//! file accepts connections and enforces their limits and timeouts. `endpoint` handles the
//! requests.

mod access;
mod endpoint;
mod history;
mod page;
mod peers;
mod shared_report;
mod sources;
mod status_json;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use truemirror_security::{ConnectionLimit, ConnectionPermit, TlsServer};

pub use self::access::{Access, BearerToken};
use self::endpoint::Endpoint;
use self::history::History;
pub use self::peers::PeerResponse;
pub use self::sources::{
    ActiveSource, MetricsRefresh, PeersSource, Readiness, ReadinessSource, ReportSource, Sources,
    StatusSource,
};

/// The maximum number of concurrent connections. Each costs memory, and only clients that never
/// close theirs need more. One address gets at most half of them, so that monitoring can still
/// connect. At either limit, a new connection replaces the oldest idle one.
const MAX_CONNECTIONS: usize = 64;
/// Time limit for everything before the first byte of a request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for reading the head of a request, and for the idle time between two requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest head of a request. hyper's own minimum is 8 KiB.
const MAX_HEAD_BYTES: usize = 16 << 10;
/// After this time a connection is shut down, so that a client that never reads cannot keep its
/// slot.
const MAX_AGE: Duration = Duration::from_secs(300);
/// The time that a response in progress gets when its connection is shut down.
const DRAIN: Duration = Duration::from_secs(2);

/// Serves the clients that `access` allows on `listener`, until `stop` is cancelled. Responses in
/// progress then get a moment to finish.
///
/// # Cancel safety
/// Dropping the future closes the listener and all connections at once.
#[truemirror_host::boxed]
pub async fn serve(
    listener: TcpListener,
    sources: Sources,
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
    let endpoint = Arc::new(Endpoint::new(sources, history, token));

    let limit = ConnectionLimit::new(MAX_CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let (stream, peer) = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = truemirror_host::accept_tcp(&listener) => accepted,
        };
        let (permit, eviction) = match limit.take_idle(peer.ip()) {
            Ok(taken) => taken,
            Err(error) => {
                debug!(%peer, none = ?error, "http connection closed");
                continue;
            }
        };

        let serving = serve_client(
            stream,
            tls.clone(),
            permit,
            Arc::clone(&endpoint),
            stop.clone(),
        );
        connections.spawn(async move {
            tokio::select! {
                biased;
                Ok(reached) = eviction => {
                    debug!(%peer, ?reached, "idle http connection closed for a new one");
                }
                () = serving => {}
            }
        });
    }

    drop(listener);
    drain(connections).await;
}

/// Gives the connections a moment to end, and then closes the rest.
async fn drain(mut connections: JoinSet<()>) {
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

/// Performs the TLS handshake if the endpoint has TLS, and serves the connection.
async fn serve_client(
    stream: TcpStream,
    tls: Option<TlsServer>,
    permit: ConnectionPermit,
    endpoint: Arc<Endpoint>,
    stop: CancellationToken,
) {
    let Some(tls) = tls else {
        return serve_connection(stream, permit, endpoint, stop).await;
    };

    let handshake = tokio::select! {
        handshake = timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)) => handshake,
        () = stop.cancelled() => return,
    };
    match handshake {
        Ok(Ok(stream)) => serve_connection(stream, permit, endpoint, stop).await,
        // Port scanners and other clients cause this all the time, so it is not worth a warning.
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
            permit.set_idle(false);
            let response = endpoint
                .handle(method, request.uri(), request.headers())
                .await;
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::path::Path;
    use truemirror_domain::reasons::Reason;

    use hyper::header::{ACCEPT_ENCODING, HeaderMap, HeaderValue};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;
    use truemirror_config::{ClientTls, Identity, Location, SecretSource, ServerTls};
    use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
    use truemirror_domain::status::Status;
    use truemirror_domain::status::{
        ClusterStatus, GroupStatus, MemberStatus, MirrorStatus, PartitionStatus, RecordedMirror,
    };
    use truemirror_domain::types::BrokerId;
    use truemirror_metrics::Metrics;
    use truemirror_security::{CertificateFacts, TlsClient};

    use super::endpoint::accepts_gzip;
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
            state_error: tokio::sync::watch::channel(None).1,
            verdicts: Arc::new(|| Box::pin(async { br#"{"mirrors":[]}"#.to_vec() })),
            overview: Arc::new(|| Box::pin(async { b"{}".to_vec() })),
            applications: Arc::new(|| Box::pin(async { b"[]".to_vec() })),
            active: Arc::new(|poll| {
                Box::pin(async move { serde_json::to_vec(&poll.topic.as_deref()).unwrap() })
            }),
        };
        let mut task = JoinSet::new();
        task.spawn(serve(listener, sources, access, stop.clone()));
        Running { addr, stop, task }
    }

    fn status() -> Status {
        let mut partition = PartitionStatus::new(Arc::from("t\"1"), 3, PartitionState::Failed);
        partition.reason = Some(Reason::without_code("diverged at 17").into());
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

    /// Returns the response head, including the status line, and the body.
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
    async fn browsers_get_the_status_page_without_a_token_and_other_clients_a_list_of_paths() {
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
            assert_eq!(is_open, body.contains("\n/metrics "));
            let (head, _) = ask("GET /api/v1/history", BROWSER).await;
            assert_eq!(is_open, head.starts_with("HTTP/1.1 200 "), "{head}");
        }
    }

    #[test]
    fn responses_are_compressed_only_for_clients_that_accept_gzip() {
        for (accepted, wanted) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("gzip;q=0, br", false),
            ("*", false),
            ("", false),
        ] {
            let value = HeaderValue::from_static(accepted);
            let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, value)]);
            assert_eq!(accepts_gzip(&headers), wanted, "{accepted}");
        }
        assert!(!accepts_gzip(&HeaderMap::new()));
    }

    #[tokio::test]
    async fn the_active_cluster_path_accepts_only_a_single_topic_parameter() {
        let running = start(&[]).await;
        for (query, status, body) in [
            ("", "200", "null"),
            ("?topic=orders", "200", "\"orders\""),
            ("?topics=orders", "400", "the only parameter"),
            ("?topic=a&topic=b", "400", "the only parameter"),
        ] {
            let response = request(running.addr, &format!("GET /api/v1/active{query}")).await;
            assert!(response.0.contains(status), "{response:?}");
            assert!(response.1.starts_with(body), "{response:?}");
        }
    }

    #[tokio::test]
    async fn readyz_lists_the_unmet_conditions() {
        let running = start(&["destination: no broker answers"]).await;
        let (head, body) = request(running.addr, "GET /readyz").await;
        assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
        assert_eq!(body, "not ready\n- destination: no broker answers\n");
        let (head, _) = request(running.addr, "GET /livez").await;
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    }

    /// Opens as many connections as one address is allowed.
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
    async fn idle_connections_do_not_block_new_requests_from_the_same_address() {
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
    async fn shutdown_closes_idle_connections_and_stops_the_server() {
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

    /// Writes a self-signed certificate for localhost to `dir`.
    fn certificate(dir: &Path) -> ServerTls {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let cert_file = dir.join("tls.crt");
        let key_file = dir.join("tls.key");
        std::fs::write(&cert_file, made.cert.pem()).unwrap();
        std::fs::write(&key_file, made.signing_key.serialize_pem()).unwrap();
        let identity = Identity {
            cert_file: cert_file.into(),
            key_file: key_file.into(),
            key_password: None,
        };
        ServerTls {
            identity,
            client_ca_file: None,
        }
    }

    fn client(ca_file: &Location) -> TlsClient {
        let tls = ClientTls {
            ca_file: Some(ca_file.clone()),
            identity: None,
            verify_hostname: true,
            offers_tls_1_2: true,
        };
        TlsClient::new("test", &tls, Arc::new(|_| {}))
    }

    #[tokio::test]
    async fn tls_uses_the_current_certificate_and_rejects_plain_requests() {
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
            // Rotate the certificate. The next client trusts only the new one.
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
    async fn connections_without_a_tls_handshake_count_toward_the_limit_and_time_out() {
        let dir = tempfile::tempdir().unwrap();
        let tls = certificate(dir.path());
        let access = Access {
            tls: Some(TlsServer::new("http endpoint", &tls, Arc::new(|_| {})).unwrap()),
            token: None,
        };
        let running = start_with(&[], access).await;
        let mut held = hold_all(running.addr).await;
        // Pause the clock, so that their timeout expires immediately.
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
    async fn a_client_that_never_completes_its_request_head_is_disconnected() {
        let running = start(&[]).await;
        let mut silent = TcpStream::connect(running.addr).await.unwrap();
        silent.write_all(b"GET /li").await.unwrap();
        let mut rest = Vec::new();
        let read = timeout(Duration::from_secs(3600), silent.read_to_end(&mut rest)).await;
        assert!(read.is_ok(), "still open");
    }
}
