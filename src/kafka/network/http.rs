//! A minimal HTTP/1.1 client, used for example to request tokens and cloud credentials. It opens a
//! new connection for each request, follows no redirects and uses no proxy.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use truemirror_config::{ClientTls, Location};
use truemirror_domain::error_chain::chain;
use truemirror_security::{TlsClient, TlsError};
use zeroize::Zeroizing;

use super::endpoint_guard::are_real_endpoints_allowed;
use crate::network::connect::{
    Address, BoxStream, Closing, Connect as _, ConnectError, TcpConnector,
};

/// The largest response that is accepted.
const LARGEST_RESPONSE_BYTES: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("{url:?} is not an HTTP or HTTPS URL")]
    Url { url: String },
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("no TLS connection to {endpoint}")]
    Tls {
        endpoint: String,
        #[source]
        source: TlsError,
    },
    #[error("{endpoint} is not responding: {words}")]
    Unresponsive { endpoint: String, words: String },
}

/// Makes a new connection for each request.
#[derive(Debug)]
pub struct HttpClient {
    tls: TlsClient,
    timeout: Duration,
}

/// A whole response.
pub struct HttpResponse {
    /// Host and port, for errors.
    pub endpoint: String,
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Zeroizing<Vec<u8>>,
}

impl HttpClient {
    /// A client that trusts the CAs in `ca_file`, or else those of the system. `whose` names its
    /// connections in the log. `timeout` is the time limit of a request.
    pub fn new(ca_file: Option<Location>, whose: &str, timeout: Duration) -> Self {
        let tls = ClientTls {
            ca_file,
            identity: None,
            verify_hostname: true,
            offers_tls_1_2: true,
        };
        Self {
            tls: TlsClient::new(whose, &tls, Arc::new(|_| {})),
            timeout,
        }
    }

    pub async fn get(
        &self,
        url: &str,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, HttpError> {
        self.send(Method::GET, url, headers, "").await
    }

    /// Returns the response, whatever its status is. An error quotes no header, body or query: they
    /// can hold secrets.
    pub(super) async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<HttpResponse, HttpError> {
        let uri = parse_url(url)?;
        let is_secure = uri.scheme_str() == Some("https");
        let address = Address {
            host: host_of(&uri).into(),
            port: uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 }),
        };
        if !are_real_endpoints_allowed() && &*address.host != "127.0.0.1" {
            let url = address.to_string();
            return Err(HttpError::Url { url });
        }

        let endpoint = address.to_string();
        let request = build_request(method, &uri, headers, body);
        let request = request.map_err(|error| failed(&endpoint, &error))?;
        let response = timeout(self.timeout, self.exchange(&address, is_secure, request)).await;
        response.unwrap_or_else(|_| {
            let words = format!("nothing within {:?}", self.timeout);
            Err(HttpError::Unresponsive { endpoint, words })
        })
    }

    async fn exchange(
        &self,
        address: &Address,
        is_secure: bool,
        request: Request<Full<Bytes>>,
    ) -> Result<HttpResponse, HttpError> {
        let endpoint = address.to_string();
        let tcp = TcpConnector::new(self.timeout, None)
            .connect(address, Closing::Graceful)
            .await?;
        let stream: BoxStream = if is_secure {
            let tls = self.tls.connect(&address.host, tcp).await;
            Box::new(tls.map_err(|source| HttpError::Tls {
                endpoint: endpoint.clone(),
                source,
            })?)
        } else {
            tcp
        };

        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| failed(&endpoint, &error))?;
        let exchange = async {
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| failed(&endpoint, &error))?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, LARGEST_RESPONSE_BYTES)
                .collect()
                .await
                .map_err(|error| failed(&endpoint, &*error))?;
            Ok(HttpResponse {
                endpoint: endpoint.clone(),
                status: head.status,
                headers: head.headers,
                body: Zeroizing::new(body.to_bytes().to_vec()),
            })
        };

        // This future drives the connection. The endpoint may close the connection before the whole
        // response has been read, so a normal close is not an error.
        let driven = async {
            match connection.await {
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        };

        tokio::select! {
            biased;
            result = exchange => result,
            error = driven => Err(failed(&endpoint, &error)),
        }
    }
}

/// Parses a URL with a host and the scheme http or https.
pub fn parse_url(url: &str) -> Result<Uri, HttpError> {
    let uri = url.parse::<Uri>().ok();
    uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some())
        .ok_or_else(|| HttpError::Url {
            url: url.split('?').next().unwrap_or_default().to_owned(),
        })
}

/// The host of a URL, without the brackets of an IPv6 address.
pub(super) fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn build_request(
    method: Method,
    uri: &Uri,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
    let mut request = Request::builder()
        .method(method)
        .uri(uri.path_and_query().map_or("/", PathAndQuery::as_str))
        .header(HOST, uri.authority().map_or("", Authority::as_str));
    for (name, value) in headers {
        let mut value = HeaderValue::from_str(value)?;
        value.set_sensitive(true);
        request = request.header(*name, value);
    }
    request.body(Full::new(Bytes::copy_from_slice(body.as_bytes())))
}

/// The error for an endpoint that gave no response.
pub(super) fn failed(endpoint: &str, error: &(dyn std::error::Error + 'static)) -> HttpError {
    HttpError::Unresponsive {
        endpoint: endpoint.to_owned(),
        words: chain(error).to_string(),
    }
}
