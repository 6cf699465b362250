//! Handles one HTTP request: checks its bearer token, routes it by path, and builds the response
//! (metrics, health checks, the JSON API or the status page). Connections are handled by the
//! caller.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::Full;
use hyper::header::{
    ACCEPT_ENCODING, ALLOW, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName,
    HeaderValue, WWW_AUTHENTICATE,
};
use hyper::{Method, Response, StatusCode, Uri};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;
use truemirror_config::is_topic_name;
use truemirror_domain::failback::follower::APPLIED_GENERATION_HEADER;
use truemirror_domain::failback::polls::{Applied, Poll};

use super::access::BearerToken;
use super::history::History;
use super::shared_report::SharedReport;
use super::sources::{Readiness, Sources};
use super::{page, peers, status_json};

const JSON: &str = "application/json";
const METRICS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
/// Each path with its description for `/`.
const PATHS: [(&str, &str); 11] = [
    ("/", "the status page in a browser, otherwise this list"),
    ("/metrics", "for Prometheus"),
    ("/livez", "200 while the process is alive"),
    ("/readyz", "200 when ready, otherwise 503 with the reason"),
    ("/api/v1/status", "mirrors and partitions"),
    ("/api/v1/peers", "partitions of the other processes"),
    (
        "/api/v1/history",
        "lag and throughput of the last six hours",
    ),
    ("/api/v1/readiness", "switch blockers and required actions"),
    ("/api/v1/applications", "topics and groups, by cluster"),
    ("/api/v1/overview", "the headline of the status page"),
    (
        "/api/v1/active",
        "the active cluster of a pair or a ?topic=",
    ),
];

pub(super) struct Endpoint {
    sources: Sources,
    /// The cached response of `/api/v1/readiness`.
    verdicts: SharedReport,
    applications: SharedReport,
    history: Arc<History>,
    token: Option<BearerToken>,
    /// Lets only one request at a time build a large response, because gathering 100,000 metric
    /// series takes megabytes of memory. Later requests wait.
    one_at_a_time: Arc<Mutex<()>>,
}

impl Endpoint {
    pub(super) fn new(sources: Sources, history: Arc<History>, token: Option<BearerToken>) -> Self {
        Self {
            sources,
            verdicts: SharedReport::default(),
            applications: SharedReport::default(),
            history,
            token,
            one_at_a_time: Arc::new(Mutex::new(())),
        }
    }

    pub(super) async fn handle(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Response<Full<Bytes>> {
        let path = uri.path();
        let is_page = path == "/" && page::is_wanted(headers);
        // Kubernetes probes and health checks have no token. The status page contains no data
        // itself, and prompts the user for the token.
        let is_public = is_page || matches!(path, "/livez" | "/readyz");
        if let Some(token) = &self.token
            && !is_public
            && !token.admits(headers).await
        {
            return unauthorized();
        }

        let is_known = PATHS.iter().any(|(known, _)| *known == path);
        if is_known && !matches!(*method, Method::GET | Method::HEAD) {
            let message = "only GET is supported: this endpoint is read-only\n";
            let response = text(StatusCode::METHOD_NOT_ALLOWED, message);
            return with_header(response, ALLOW, "GET, HEAD");
        }

        match path {
            "/" if is_page => {
                page::response().unwrap_or_else(|error| internal_error(&error.to_string()))
            }
            "/" => {
                let lines = PATHS.map(|(path, content)| format!("{path:21}{content}\n"));
                text(StatusCode::OK, lines.concat())
            }
            "/livez" => text(StatusCode::OK, "ok\n"),
            "/readyz" => readyz(&(self.sources.readiness)()),
            "/metrics" => self.metrics(headers).await,
            "/api/v1/status" => self.status(headers).await,
            "/api/v1/peers" => {
                let responses = (self.sources.peers)().await;
                self.large(JSON, headers, move |body| peers::write(&responses, body))
                    .await
            }
            "/api/v1/readiness" => {
                let json = self.verdicts.read(&self.sources.verdicts, headers).await;
                self.large(JSON, headers, move |body| body.write_all(json.as_ref()))
                    .await
            }
            "/api/v1/applications" => {
                let json = self
                    .applications
                    .read(&self.sources.applications, headers)
                    .await;
                self.large(JSON, headers, move |body| body.write_all(json.as_ref()))
                    .await
            }
            "/api/v1/overview" => {
                let json = (self.sources.overview)().await;
                respond(StatusCode::OK, JSON, json.into())
            }
            "/api/v1/active" => self.active(uri.query(), headers).await,
            "/api/v1/history" => {
                let history = Arc::clone(&self.history);
                self.large(JSON, headers, move |body| {
                    history.write(Instant::now(), body)
                })
                .await
            }
            _ => not_found(),
        }
    }

    async fn active(&self, query: Option<&str>, headers: &HeaderMap) -> Response<Full<Bytes>> {
        // A misspelt parameter must not return the result for all topics. Topic names never need
        // percent-encoding.
        let topic = match query.map(|query| query.strip_prefix("topic=")) {
            None => None,
            Some(Some(name)) if is_topic_name(name) => Some(name.into()),
            Some(_) => {
                let message = "the only parameter is topic, with the name of one topic\n";
                return text(StatusCode::BAD_REQUEST, message);
            }
        };

        // A header that cannot be read must not keep a follower from its answer.
        let stated = headers.get(APPLIED_GENERATION_HEADER);
        let applied = match stated.and_then(|value| value.to_str().ok()) {
            Some("none") => Applied::Nothing,
            Some(text) => text.parse().map_or(Applied::Unstated, Applied::Generation),
            None => Applied::Unstated,
        };

        let json = (self.sources.active)(Poll { topic, applied }).await;
        respond(StatusCode::OK, JSON, json.into())
    }

    async fn metrics(&self, headers: &HeaderMap) -> Response<Full<Bytes>> {
        let sources = self.sources.clone();
        self.large(METRICS_TEXT, headers, move |body| {
            (sources.refresh)();
            sources.metrics.write(body)
        })
        .await
    }

    async fn status(&self, headers: &HeaderMap) -> Response<Full<Bytes>> {
        let sources = self.sources.clone();
        let state_error = sources.state_error.borrow().clone();
        self.large(JSON, headers, move |body| {
            status_json::write(&(sources.status)(), state_error.as_deref(), body)
        })
        .await
    }

    /// Builds a response that can take megabytes, on a thread of its own. If the client accepts
    /// gzip, as browsers and Prometheus do, only the compressed body is ever in memory.
    async fn large(
        &self,
        content_type: &'static str,
        headers: &HeaderMap,
        write: impl FnOnce(&mut BufWriter<&mut dyn Write>) -> io::Result<()> + Send + 'static,
    ) -> Response<Full<Bytes>> {
        let is_gzip = accepts_gzip(headers);
        let write_to = |target: &mut dyn Write| {
            let mut body = BufWriter::new(target);
            write(&mut body)?;
            body.flush()
        };

        // Hold the guard until the work is done. Even if the client disconnects, a second job must
        // not start while the first is still running.
        let guard = Arc::clone(&self.one_at_a_time).lock_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            let mut bytes = Vec::new();
            if is_gzip {
                let mut encoder = GzEncoder::new(bytes, Compression::fast());
                write_to(&mut encoder).and_then(|()| encoder.finish())
            } else {
                write_to(&mut bytes).map(|()| bytes)
            }
        });

        let response = match task.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(bytes) => respond(StatusCode::OK, content_type, bytes.into()),
            Err(error) => return internal_error(&error.to_string()),
        };
        if is_gzip {
            return with_header(response, CONTENT_ENCODING, "gzip");
        }
        response
    }
}

fn not_found() -> Response<Full<Bytes>> {
    text(StatusCode::NOT_FOUND, "not found; / lists the paths\n")
}

fn internal_error(reason: &str) -> Response<Full<Bytes>> {
    warn!(error = %reason, "cannot build the http response");
    text(
        StatusCode::INTERNAL_SERVER_ERROR,
        "cannot build the response; see the log for the cause\n",
    )
}

/// True if the client accepts gzip by name, and not with the weight 0.
pub(super) fn accepts_gzip(headers: &HeaderMap) -> bool {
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

/// Rejects a request without the token. The response is the same for every path, so it does not
/// reveal which paths exist.
fn unauthorized() -> Response<Full<Bytes>> {
    let message =
        "needs the header Authorization: Bearer TOKEN, with the token of http.token_file\n";
    with_header(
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
    let response = with_header(response, CONTENT_TYPE, content_type);
    with_header(response, CACHE_CONTROL, "no-store")
}

fn with_header(
    mut response: Response<Full<Bytes>>,
    name: HeaderName,
    value: &'static str,
) -> Response<Full<Bytes>> {
    let value = HeaderValue::from_static(value);
    response.headers_mut().insert(name, value);
    response
}
