//! Sends one HTTP request to an endpoint that gives tokens or credentials. Follows no redirect and
//! uses no proxy. Must not know the content of requests and responses.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use truemirror_config::{ClientTls, Location};
use truemirror_domain::error_chain::chain;
use truemirror_security::TlsClient;
use zeroize::Zeroizing;

use super::endpoint_guard::are_real_endpoints_allowed;
use crate::network::connect::{Address, BoxStream, Connect as _, TcpConnector};
use crate::network::errors::TokenError;

/// The largest response that is accepted.
const LARGEST_RESPONSE_BYTES: usize = 64 * 1024;

/// The header of a request whose body is a [`form`].
pub(super) const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// Makes a new connection for each request.
pub(super) struct HttpClient {
    tls: TlsClient,
    timeout: Duration,
}

/// A whole response.
pub(super) struct HttpResponse {
    /// Host and port, for errors.
    pub(super) endpoint: String,
    pub(super) status: StatusCode,
    pub(super) body: Zeroizing<Vec<u8>>,
}

impl HttpClient {
    /// Trusts the authorities in `ca_file`, else those of the system. `timeout` is the time limit
    /// of a request.
    pub(super) fn new(ca_file: Option<Location>, whose: &str, timeout: Duration) -> Self {
        let tls = ClientTls {
            ca_file,
            identity: None,
            verify_hostname: true,
            offers_tls_1_2: true,
        };
        let whose = format!("the token endpoint of {whose}");
        Self {
            tls: TlsClient::new(&whose, &tls, Arc::new(|_| {})),
            timeout,
        }
    }

    /// Returns the response, whatever its status is. An error quotes no header, body or query: they
    /// can hold secrets.
    pub(super) async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<HttpResponse, TokenError> {
        let uri = parse_url(url)?;
        let is_secure = uri.scheme_str() == Some("https");
        let address = Address {
            host: host_of(&uri).into(),
            port: uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 }),
        };
        assert!(
            are_real_endpoints_allowed() || &*address.host == "127.0.0.1",
            "tests use only their mocks"
        );

        let endpoint = address.to_string();
        let request = build_request(method, &uri, headers, body);
        let request = request.map_err(|error| failed(&endpoint, &error))?;
        let response = timeout(self.timeout, self.exchange(&address, is_secure, request)).await;
        response.unwrap_or_else(|_| {
            let words = format!("nothing within {:?}", self.timeout);
            Err(TokenError::Http { endpoint, words })
        })
    }

    async fn exchange(
        &self,
        address: &Address,
        is_secure: bool,
        request: Request<Full<Bytes>>,
    ) -> Result<HttpResponse, TokenError> {
        let endpoint = address.to_string();
        let tcp = TcpConnector::new(self.timeout, None)
            .connect(address)
            .await?;
        let stream: BoxStream = if is_secure {
            let tls = self.tls.connect(&address.host, tcp).await;
            Box::new(tls.map_err(|source| TokenError::Tls {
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
            let status = response.status();
            let body = Limited::new(response.into_body(), LARGEST_RESPONSE_BYTES)
                .collect()
                .await
                .map_err(|error| failed(&endpoint, &*error))?;
            Ok::<_, TokenError>((status, Zeroizing::new(body.to_bytes().to_vec())))
        };

        // This future drives the connection. The endpoint may close the connection before the whole
        // response is read, so a normal end is no error.
        let driven = async {
            match connection.await {
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        };

        let (status, body) = tokio::select! {
            biased;
            result = exchange => result?,
            error = driven => return Err(failed(&endpoint, &error)),
        };
        Ok(HttpResponse {
            endpoint,
            status,
            body,
        })
    }
}

impl HttpResponse {
    /// The body as text. Empty if it is no UTF-8.
    pub(super) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap_or_default().trim()
    }

    /// The error for a status that is no success. `words` follow the status.
    pub(super) fn refusal(&self, words: String) -> TokenError {
        TokenError::Refused {
            endpoint: self.endpoint.clone(),
            status: self.status,
            words,
        }
    }

    /// The response itself, if its status is a success.
    pub(super) fn accepted(self) -> Result<Self, TokenError> {
        if self.status.is_success() {
            return Ok(self);
        }
        Err(self.refusal(String::new()))
    }
}

/// Parses a URL with a host and the scheme http or https.
pub(super) fn parse_url(url: &str) -> Result<Uri, TokenError> {
    let uri = url.parse::<Uri>().ok();
    uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some())
        .ok_or_else(|| TokenError::Url {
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
pub(super) fn failed(endpoint: &str, error: &(dyn std::error::Error + 'static)) -> TokenError {
    TokenError::Http {
        endpoint: endpoint.to_owned(),
        words: chain(error).to_string(),
    }
}

/// Encodes names and values for a query or a form (`application/x-www-form-urlencoded`).
pub(super) fn form(fields: &[(&str, &str)]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::new());
    for (name, value) in fields {
        let separator = if text.is_empty() { "" } else { "&" };
        text.extend([separator, *name, "=", encoded(value).as_str()]);
    }
    text
}

/// Writes all but the unreserved characters of RFC 3986 with percent signs.
pub(super) fn encoded(text: &str) -> Zeroizing<String> {
    use std::fmt::Write as _;
    let mut encoded = String::with_capacity(text.len().saturating_mul(3));
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                encoded.push(char::from(byte));
            }
            // Writing to a String cannot fail.
            byte => drop(write!(encoded, "%{byte:02X}")),
        }
    }
    Zeroizing::new(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_written_as_forms_have_them() {
        assert_eq!(*encoded("a b&c=ü~"), "a%20b%26c%3D%C3%BC~");
        assert_eq!(*form(&[("a", "1/2"), ("b", "")]), "a=1%2F2&b=");
    }

    #[test]
    fn a_wrong_url_is_quoted_without_its_query() {
        let error = parse_url("ftp://idp/token?secret=1").unwrap_err();
        let wanted = "\"ftp://idp/token\" is not a token endpoint URL";
        assert_eq!(error.to_string(), wanted);
    }
}
