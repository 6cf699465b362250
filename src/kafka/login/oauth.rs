//! Gets tokens for OAUTHBEARER. An endpoint gives them for client credentials (RFC 6749, 4.4); such a token is kept for half of its
//! lifetime. A command prints them; it runs for each login. Must not know which brokers accept a token.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::refusals::PAUSES;
use super::token_command;
use crate::config::{ClientTls, OauthClient};
use crate::domain::error_chain::chain;
use crate::host::random::random;
use crate::kafka::connect::{Address, BoxStream, Connect as _, TcpConnector};
use crate::kafka::errors::TokenError;
use crate::kafka::record_format::printable;
use crate::security::{Secret, TlsClient, read_secret};

/// The largest response that is accepted.
const LARGEST_RESPONSE_BYTES: usize = 64 * 1024;

/// The most characters of the endpoint's error code that are shown.
const CODE_CHARS: usize = 80;

/// The pause after an endpoint did not answer, or could not give a token at the moment.
const FAILED_FOR: Duration = Duration::from_millis(250);

/// The assumed lifetime of a token if the endpoint does not say one.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);

/// Logins within this time share the token of a command, so that the command does not run once for each connection.
const SHARED_FOR: Duration = Duration::from_secs(2);

/// Gets tokens and keeps them for a while.
pub(super) struct TokenSource {
    origin: Origin,
    timeout: Duration,
    kept: tokio::sync::Mutex<Kept>,
}

enum Origin {
    Endpoint(Endpoint),
    Command(Vec<String>),
}

struct Endpoint {
    client: OauthClient,
    tls: TlsClient,
    timeout: Duration,
}

/// The result of the last request for a token.
#[derive(Default)]
enum Kept {
    #[default]
    Nothing,
    Token {
        token: Secret,
        until: Instant,
    },
    /// The last request failed. Until the pause is over, all callers get the same error, unless the client secret has changed.
    Failure {
        secret: Secret,
        error: Arc<TokenError>,
        /// How often the endpoint has refused this secret in a row.
        refusals: u32,
        until: Instant,
    },
}

#[derive(Deserialize)]
struct TokenResponse {
    access_token: Option<String>,
    /// The lifetime in seconds. Some endpoints write the number as text.
    #[serde(default)]
    expires_in: serde_json::Value,
    error: Option<String>,
}

impl TokenResponse {
    fn lifetime(&self) -> Option<Duration> {
        let text = self.expires_in.as_str();
        let seconds = text.and_then(|text| text.parse().ok());
        let seconds = seconds.or_else(|| self.expires_in.as_f64())?;
        Duration::try_from_secs_f64(seconds).ok()
    }
}

impl TokenSource {
    /// Gets tokens from an endpoint. `timeout` is the time limit for one token.
    pub(super) fn endpoint(client: &OauthClient, whose: &str, timeout: Duration) -> Self {
        let tls = ClientTls {
            ca_file: client.ca_file.clone(),
            identity: None,
            verify_hostname: true,
        };
        let whose = format!("the token endpoint of {whose}");
        let endpoint = Endpoint {
            client: client.clone(),
            tls: TlsClient::new(&whose, &tls, Arc::new(|_| {})),
            timeout,
        };
        Self {
            origin: Origin::Endpoint(endpoint),
            timeout,
            kept: tokio::sync::Mutex::default(),
        }
    }

    /// Gets tokens from a command. `timeout` is the time limit for one token.
    pub(super) fn command(command: &[String], timeout: Duration) -> Self {
        Self {
            origin: Origin::Command(command.to_vec()),
            timeout,
            kept: tokio::sync::Mutex::default(),
        }
    }

    /// Returns a token that is still valid for a while. Callers at the same time share one request and its result.
    pub(super) async fn token(&self) -> Result<Secret, Arc<TokenError>> {
        let mut kept = self.kept.lock().await;
        let requested = Instant::now();
        if let Kept::Token { token, until } = &*kept
            && requested < *until
        {
            return Ok(token.clone());
        }
        let secret = match &self.origin {
            Origin::Endpoint(endpoint) => endpoint.client_secret().await?,
            Origin::Command(_) => String::new().into(),
        };
        let mut refused_before = 0;
        if let Kept::Failure {
            secret: tried,
            error,
            refusals,
            until,
        } = &*kept
            && *tried == secret
        {
            if requested < *until {
                return Err(Arc::clone(error));
            }
            refused_before = *refusals;
        }
        match self.obtain(&secret, requested).await {
            Ok((token, until)) => {
                *kept = Kept::Token {
                    token: token.clone(),
                    until,
                };
                Ok(token)
            }
            Err(error) => {
                let (refusals, pause) = if error.is_refusal() {
                    let refusals = refused_before.saturating_add(1);
                    (refusals, PAUSES.pause(refusals, random()))
                } else {
                    (refused_before, FAILED_FOR)
                };
                let error = Arc::new(error);
                *kept = Kept::Failure {
                    secret,
                    error: Arc::clone(&error),
                    refusals,
                    until: Instant::now() + pause,
                };
                Err(error)
            }
        }
    }

    /// Forgets the token after a broker refused it, so that the next call gets a new one.
    pub(super) fn forget(&self) {
        if let Ok(mut kept) = self.kept.try_lock()
            && matches!(&*kept, Kept::Token { .. })
        {
            *kept = Kept::Nothing;
        }
    }

    /// Gets a new token. Returns until when other logins may share it.
    async fn obtain(
        &self,
        secret: &Secret,
        requested: Instant,
    ) -> Result<(Secret, Instant), TokenError> {
        let late = || format!("nothing within {:?}", self.timeout);
        match &self.origin {
            Origin::Endpoint(endpoint) => {
                let response = timeout(self.timeout, endpoint.obtain(secret)).await;
                let (token, lifetime) = response.unwrap_or_else(|_| {
                    Err(TokenError::Http {
                        endpoint: endpoint.client.token_url.clone(),
                        words: late(),
                    })
                })?;
                // A session ends with its token, so an old token leads to many renewals. Only the first half of the lifetime is
                // used for new logins.
                Ok((token, requested + lifetime / 2))
            }
            Origin::Command(command) => {
                let printed = timeout(self.timeout, token_command::run(command)).await;
                let token = printed.unwrap_or_else(|_| Err(late()));
                let token = token.map_err(|words| TokenError::Command {
                    command: command.first().cloned().unwrap_or_default(),
                    words,
                })?;
                Ok((token, Instant::now() + SHARED_FOR))
            }
        }
    }
}

impl Endpoint {
    async fn client_secret(&self) -> Result<Secret, TokenError> {
        let source = self.client.client_secret.clone();
        let read = tokio::task::spawn_blocking(move || read_secret(&source)).await;
        let read = read.map_err(|error| http(&self.client.token_url, &error))?;
        Ok(read?)
    }

    async fn obtain(&self, secret: &Secret) -> Result<(Secret, Duration), TokenError> {
        let bad_url = || TokenError::Url {
            url: self.client.token_url.clone(),
        };
        let uri: Uri = self.client.token_url.parse().map_err(|_| bad_url())?;
        let secure = uri.scheme_str() == Some("https");
        let host = uri.host().ok_or_else(bad_url)?;
        let address = Address {
            host: host.trim_matches(['[', ']']).into(),
            port: uri.port_u16().unwrap_or(if secure { 443 } else { 80 }),
        };
        let endpoint = address.to_string();
        let tcp = TcpConnector::new(self.timeout, None)
            .connect(&address)
            .await?;
        let stream: BoxStream = if secure {
            let tls = self.tls.connect(&address.host, tcp).await;
            Box::new(tls.map_err(|source| TokenError::Tls {
                endpoint: endpoint.clone(),
                source,
            })?)
        } else {
            tcp
        };
        let request = self.request(&uri, secret).map_err(|()| bad_url())?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| http(&endpoint, &error))?;
        let exchange = async {
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| http(&endpoint, &error))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), LARGEST_RESPONSE_BYTES)
                .collect()
                .await
                .map_err(|error| http(&endpoint, &*error))?;
            Ok::<_, TokenError>((status, Zeroizing::new(body.to_bytes().to_vec())))
        };
        // This future drives the connection. The endpoint may close the connection before the whole response is read, so a normal end
        // is no error.
        let driven = async {
            match connection.await {
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        };
        let (status, body) = tokio::select! {
            biased;
            result = exchange => result?,
            error = driven => return Err(http(&endpoint, &error)),
        };
        read_response(endpoint, status, &body)
    }

    fn request(&self, uri: &Uri, secret: &Secret) -> Result<Request<Full<Bytes>>, ()> {
        let basic = Zeroizing::new(format!(
            "{}:{}",
            form(&self.client.client_id),
            form(secret.expose())
        ));
        let basic = Zeroizing::new(format!(
            "Basic {}",
            BASE64_STANDARD.encode(basic.as_bytes())
        ));
        let mut authorization = HeaderValue::from_str(&basic).map_err(drop)?;
        authorization.set_sensitive(true);
        let mut body = "grant_type=client_credentials".to_owned();
        if let Some(scope) = &self.client.scope {
            body.push_str("&scope=");
            body.push_str(&form(scope));
        }
        let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let host = uri.authority().map_or("", Authority::as_str);
        Request::post(path)
            .header(HOST, host)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(AUTHORIZATION, authorization)
            .body(Full::new(Bytes::from(body)))
            .map_err(drop)
    }
}

fn http(endpoint: &str, error: &(dyn std::error::Error + 'static)) -> TokenError {
    TokenError::Http {
        endpoint: endpoint.to_owned(),
        words: chain(error).to_string(),
    }
}

/// Encodes a text for a form (`application/x-www-form-urlencoded`).
fn form(text: &str) -> String {
    use std::fmt::Write as _;
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                encoded.push(char::from(byte));
            }
            // Writing to a String cannot fail.
            byte => drop(write!(encoded, "%{byte:02X}")),
        }
    }
    encoded
}

fn read_response(
    endpoint: String,
    status: StatusCode,
    body: &[u8],
) -> Result<(Secret, Duration), TokenError> {
    let response: Option<TokenResponse> = serde_json::from_slice(body).ok();
    if !status.is_success() {
        let words = response
            .and_then(|response| response.error)
            .map_or_else(String::new, |code| {
                format!(" ({})", printable(&code, CODE_CHARS))
            });
        return Err(TokenError::Refused {
            endpoint,
            status,
            words,
        });
    }
    let lifetime = response
        .as_ref()
        .and_then(TokenResponse::lifetime)
        .unwrap_or(DEFAULT_LIFETIME);
    let token = response
        .and_then(|response| response.access_token)
        .filter(|token| !token.is_empty())
        .ok_or(TokenError::NoToken { endpoint })?;
    Ok((token.into(), lifetime))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_has_a_token_or_an_error() {
        let read = |status: u16, body: &str| {
            let status = StatusCode::from_u16(status).unwrap();
            read_response("idp:443".to_owned(), status, body.as_bytes())
                .map(|(token, lifetime)| (token.expose().to_owned(), lifetime.as_secs()))
                .map_err(|error| error.to_string())
        };
        let good = r#"{"access_token":"a.b.c","expires_in":300,"token_type":"bearer"}"#;
        assert_eq!(read(200, good), Ok(("a.b.c".to_owned(), 300)));
        let as_text = r#"{"access_token":"a.b.c","expires_in":"3599"}"#;
        assert_eq!(read(200, as_text), Ok(("a.b.c".to_owned(), 3_599)));
        for unsaid in ["", r#","expires_in":null"#, r#","expires_in":"soon""#] {
            let unsaid = format!(r#"{{"access_token":"a.b.c"{unsaid}}}"#);
            assert_eq!(read(200, &unsaid), Ok(("a.b.c".to_owned(), 60)));
        }
        for body in ["", "{}", r#"{"access_token":""}"#, "[1]"] {
            assert!(read(200, body).unwrap_err().ends_with("no access_token"));
        }
        let refused = read(401, r#"{"error":"invalid_client"}"#).unwrap_err();
        assert_eq!(
            refused,
            "the token endpoint idp:443 refuses with 401 Unauthorized (invalid_client)"
        );
    }

    #[test]
    fn texts_are_written_as_forms_have_them() {
        assert_eq!(form("a b&c=ü~"), "a%20b%26c%3D%C3%BC~");
    }
}
