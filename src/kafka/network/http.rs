//! Sends HTTP requests with reqwest, for tokens, cloud credentials and `follow`. It adds our TLS
//! configuration and its explanations, and decides which requests may pass through a proxy.

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::HeaderMap;
use reqwest::{Client, Method, StatusCode, Url, redirect, retry};
use rustls::{ClientConfig, RootCertStore};
use truemirror_config::{ClientTls, Location};
use truemirror_host::boxed;
use truemirror_security::{TlsClient, TlsError};
use zeroize::Zeroizing;

use super::endpoint_guard::are_real_endpoints_allowed;

/// The largest response that is accepted.
const LARGEST_RESPONSE_BYTES: usize = 64 * 1024;

/// `endpoint` is a host and a port. No error quotes a header, a body or a query, which can hold
/// secrets.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("{url:?} is not an HTTP or HTTPS URL")]
    Url { url: String },
    #[error("no TLS connection to {endpoint}")]
    Tls { endpoint: String, source: TlsError },
    #[error("{endpoint} is not responding")]
    Unresponsive {
        endpoint: String,
        source: reqwest::Error,
    },
    #[error("the response of {endpoint} has more than {LARGEST_RESPONSE_BYTES} bytes")]
    TooLarge { endpoint: String },
}

/// The requests that use the proxy in `HTTPS_PROXY`, `HTTP_PROXY` or `ALL_PROXY`, unless `NO_PROXY`
/// names their host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxied {
    All,
    /// For a cloud, whose only endpoints without TLS are its metadata services. These give their
    /// credentials to whichever host asks, so a proxy would get its own.
    OnlyHttps,
    Nothing,
}

impl Proxied {
    fn includes(self, url: &Url) -> bool {
        match self {
            Self::All => !is_local(url),
            Self::OnlyHttps => url.scheme() == "https" && !is_local(url),
            Self::Nothing => false,
        }
    }
}

/// Makes a new connection for each request, and follows no redirect.
#[derive(Debug)]
pub struct HttpClient {
    tls: TlsClient,
    timeout: Duration,
    proxied: Proxied,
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
    pub fn new(
        ca_file: Option<Location>,
        whose: &str,
        timeout: Duration,
        proxied: Proxied,
    ) -> Self {
        let tls = ClientTls {
            ca_file,
            identity: None,
            verify_hostname: true,
            offers_tls_1_2: true,
        };
        Self {
            tls: TlsClient::new(whose, &tls, Arc::new(|_| {})),
            timeout,
            proxied,
        }
    }

    pub async fn get(
        &self,
        url: &str,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, HttpError> {
        self.send(Method::GET, url, headers, "").await
    }

    /// Returns the response, whatever its status is.
    #[boxed]
    pub(super) async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<HttpResponse, HttpError> {
        let url = parse_url(url)?;
        let endpoint = endpoint_of(&url);
        if !are_real_endpoints_allowed() && url.host_str() != Some("127.0.0.1") {
            return Err(HttpError::Url { url: endpoint });
        }

        let mut request = self.client_for(&url).await?.request(method, url);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let failed = |error| self.explain(endpoint.clone(), error);
        let mut response = request.body(body.to_owned()).send().await.map_err(failed)?;

        let mut body = Zeroizing::new(Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > LARGEST_RESPONSE_BYTES {
                return Err(HttpError::TooLarge { endpoint });
            }
        }
        Ok(HttpResponse {
            endpoint,
            status: response.status(),
            headers: response.headers().clone(),
            body,
        })
    }

    /// Each request gets its own client, so that it uses the current CAs.
    async fn client_for(&self, url: &Url) -> Result<Client, HttpError> {
        let tls = if url.scheme() == "https" {
            let config = self.tls.config().await.map_err(|source| HttpError::Tls {
                endpoint: endpoint_of(url),
                source,
            });
            ClientConfig::clone(&*config?)
        } else {
            // A plain request must also work on a host without CAs.
            let config = ClientConfig::builder().with_root_certificates(RootCertStore::empty());
            config.with_no_client_auth()
        };

        let mut client = Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .timeout(self.timeout);
        if !self.proxied.includes(url) {
            client = client.no_proxy();
        }
        let client = client.build();
        client.map_err(|error| self.explain(endpoint_of(url), error))
    }

    fn explain(&self, endpoint: String, error: reqwest::Error) -> HttpError {
        let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
        match causes.find_map(|cause| self.tls.explain(cause.downcast_ref()?)) {
            Some(source) => HttpError::Tls { endpoint, source },
            None => HttpError::Unresponsive {
                endpoint,
                source: error.without_url(),
            },
        }
    }
}

/// Parses a URL with the scheme http or https.
pub fn parse_url(text: &str) -> Result<Url, HttpError> {
    let url = Url::parse(text).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| HttpError::Url {
            url: text.split('?').next().unwrap_or_default().to_owned(),
        })
}

pub(super) fn endpoint_of(url: &Url) -> String {
    let port = url.port_or_known_default().unwrap_or_default();
    format!("{}:{port}", url.host_str().unwrap_or_default())
}

/// True for loopback and for metadata services, where a proxy would reach its own instead of ours.
fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    match host.parse() {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback() || host.starts_with("fd00:ec2:"),
        Err(_) => matches!(host, "localhost" | "metadata.google.internal"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_gets_a_request_for_loopback_or_a_metadata_service() {
        let includes = |proxied: Proxied, url| proxied.includes(&parse_url(url).unwrap());

        for url in [
            "http://127.0.0.2:80",
            "https://[::1]",
            "http://LOCALHOST",
            "http://169.254.170.2/credentials",
            "http://[fd00:ec2::254]",
            "http://metadata.google.internal",
        ] {
            assert!(!includes(Proxied::All, url), "{url}");
        }
        assert!(includes(Proxied::All, "http://idp.example"));
        assert!(includes(Proxied::OnlyHttps, "https://sts.example"));
        assert!(!includes(Proxied::OnlyHttps, "http://metadata.example"));
        assert!(!includes(Proxied::Nothing, "https://west.example"));
    }
}
