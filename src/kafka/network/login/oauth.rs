//! Obtains and caches tokens for SASL/OAUTHBEARER. A token comes from an OAuth endpoint with client
//! credentials (RFC 6749, 4.4), from a cloud identity, or from a command. Tokens from an endpoint
//! or a cloud are reused for half of their lifetime, and those from a command for only two seconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use reqwest::Method;
use tokio::time::{Instant, timeout};
use truemirror_config::{CloudProvider, OauthClient, SecretSource};
use truemirror_host::random::random;
use truemirror_host::wall_clock;
use truemirror_security::{Secret, load_secret};
use zeroize::Zeroizing;

use super::cloud::Cloud;
use super::http::{FORM, encoded, form};
use super::refusals::PAUSES;
use super::token_command;
use super::token_response::read_token;
use crate::network::errors::TokenError;
use crate::network::http::{HttpClient, Proxied, endpoint_of, parse_url};

/// The pause after an endpoint did not respond, or was temporarily unable to issue a token.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

/// Connections that authenticate within this time share a command's token, so that the command does
/// not run once for each connection.
const COMMAND_TOKEN_REUSE: Duration = Duration::from_secs(2);

/// Obtains tokens and caches them.
pub(super) struct TokenSource {
    origin: TokenSupplier,
    timeout: Duration,
    kept: tokio::sync::Mutex<Kept>,
}

enum TokenSupplier {
    Endpoint(Box<Endpoint>),
    Command(Vec<String>),
    Cloud(Box<Cloud>),
}

struct Endpoint {
    client: OauthClient,
    http: HttpClient,
    /// True if a request first tries id and secret without URL encoding.
    sends_raw: AtomicBool,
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
    /// The last request failed. Until the pause is over, all callers get the same error, unless the
    /// client secret has changed.
    Failure {
        secret: Secret,
        error: Arc<TokenError>,
        /// The number of consecutive times that the endpoint has rejected this secret.
        refusals: u32,
        until: Instant,
    },
}

impl TokenSource {
    fn new(origin: TokenSupplier, timeout: Duration) -> Self {
        Self {
            origin,
            timeout,
            kept: tokio::sync::Mutex::default(),
        }
    }

    /// Gets tokens from an endpoint. `timeout` is the time limit for one token.
    pub(super) fn endpoint(client: &OauthClient, whose: &str, timeout: Duration) -> Self {
        let whose = format!("the token endpoint of {whose}");
        let endpoint = Endpoint {
            client: client.clone(),
            sends_raw: matches!(client.client_secret, SecretSource::Property(_)).into(),
            http: HttpClient::new(client.ca_file.clone(), &whose, timeout, Proxied::All),
        };
        Self::new(TokenSupplier::Endpoint(Box::new(endpoint)), timeout)
    }

    /// Gets tokens from a command. `timeout` is the time limit for one token.
    pub(super) fn command(command: &[String], timeout: Duration) -> Self {
        Self::new(TokenSupplier::Command(command.to_vec()), timeout)
    }

    /// Makes tokens with the credentials of a cloud. `timeout` is the time limit for one token.
    pub(super) fn cloud(provider: &CloudProvider, whose: &str, timeout: Duration) -> Self {
        let cloud = Cloud::new(provider, whose, timeout);
        Self::new(TokenSupplier::Cloud(Box::new(cloud)), timeout)
    }

    /// Returns a token that is still valid for a while. Concurrent callers share one request and
    /// its result. `broker` is the address of any broker of the cluster.
    pub(super) async fn token(&self, broker: &str) -> Result<Secret, Arc<TokenError>> {
        let mut kept = self.kept.lock().await;
        let requested_at = Instant::now();
        if let Kept::Token { token, until } = &*kept
            && requested_at < *until
        {
            return Ok(token.clone());
        }

        let secret = match &self.origin {
            TokenSupplier::Endpoint(endpoint) => load_secret(&endpoint.client.client_secret)
                .await
                .map_err(TokenError::from)?,
            TokenSupplier::Command(_) | TokenSupplier::Cloud(_) => String::new().into(),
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
            if requested_at < *until {
                return Err(Arc::clone(error));
            }
            refused_before = *refusals;
        }

        match self.obtain(&secret, broker, requested_at).await {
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
                    (refused_before, FAILURE_PAUSE)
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

    /// Describes where the tokens come from, without any part of a URL that could contain a secret.
    pub(super) fn describe_origin(&self) -> String {
        match &self.origin {
            TokenSupplier::Endpoint(endpoint) => {
                let url = parse_url(&endpoint.client.token_url);
                let endpoint = url.map(|url| endpoint_of(&url)).unwrap_or_default();
                format!("the token endpoint {endpoint}")
            }
            TokenSupplier::Command(command) => {
                format!("the command {}", command.first().map_or("", String::as_str))
            }
            TokenSupplier::Cloud(_) => "the credentials of the cloud".to_owned(),
        }
    }

    /// Drops the token after a broker has rejected it, so that the next call gets a new one.
    pub(super) fn forget(&self) {
        if let Ok(mut kept) = self.kept.try_lock()
            && matches!(&*kept, Kept::Token { .. })
        {
            *kept = Kept::Nothing;
        }
    }

    /// Gets a new token, and the time until which other connections may reuse it.
    async fn obtain(
        &self,
        secret: &Secret,
        broker: &str,
        requested_at: Instant,
    ) -> Result<(Secret, Instant), TokenError> {
        let timeout_message = || format!("nothing within {:?}", self.timeout);
        let (token, lifetime) = match &self.origin {
            TokenSupplier::Endpoint(endpoint) => Box::pin(endpoint.obtain(secret)).await?,
            TokenSupplier::Cloud(cloud) => {
                let made = timeout(self.timeout, Box::pin(cloud.token(broker, wall_clock()))).await;
                made.map_err(|_| TokenError::Cloud(timeout_message()).at("the cloud"))??
            }
            TokenSupplier::Command(command) => {
                let printed = timeout(self.timeout, token_command::run(command)).await;
                let token = printed.unwrap_or_else(|_| Err(timeout_message()));
                let token = token.map_err(|words| TokenError::Command {
                    command: command.first().cloned().unwrap_or_default(),
                    words,
                })?;
                return Ok((token, Instant::now() + COMMAND_TOKEN_REUSE));
            }
        };

        // A session ends with its token, so an old token causes frequent re-authentication. Only
        // the first half of the lifetime is used for new sessions.
        Ok((token, requested_at + lifetime / 2))
    }
}

impl Endpoint {
    /// RFC 6749 requires the client ID and secret to be URL-encoded, but Kafka's Java client sends
    /// them raw, and endpoints follow either. So after a rejection the other form is tried. If it
    /// succeeds, it is tried first from then on.
    async fn obtain(&self, secret: &Secret) -> Result<(Secret, Duration), TokenError> {
        let id = &self.client.client_id;
        let secret = secret.expose();
        let mut forms = [
            format!("{}:{}", *encoded(id), *encoded(secret)),
            format!("{id}:{secret}"),
        ]
        .map(Zeroizing::new);
        if self.sends_raw.load(Ordering::Relaxed) {
            forms.reverse();
        }

        let [first, second] = &forms;
        match self.request(first).await {
            Err(error) if error.is_refusal() && first != second => {
                let token = self.request(second).await.map_err(|_| error)?;
                self.sends_raw.fetch_not(Ordering::Relaxed);
                Ok(token)
            }
            outcome => outcome,
        }
    }

    async fn request(&self, basic: &str) -> Result<(Secret, Duration), TokenError> {
        let basic = Zeroizing::new(format!(
            "Basic {}",
            BASE64_STANDARD.encode(basic.as_bytes())
        ));
        let mut fields = vec![("grant_type", "client_credentials")];
        fields.extend(self.client.fields());
        let headers = [
            ("accept", "application/json"),
            FORM,
            ("authorization", basic.as_str()),
        ];

        let url = &self.client.token_url;
        let body = form(&fields);
        read_token(&self.http.send(Method::POST, url, &headers, &body).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_rejected_client_secret_is_retried_in_the_other_encoding_which_is_remembered() {
        use crate::network::login::cloud::mock::{Mock, http};
        let token = (200, r#"{"access_token":"a.b.c","expires_in":60}"#);
        let mock = Mock::start(&[(401, r#"{"error":"invalid_client"}"#), token, token]).await;
        let client = OauthClient {
            token_url: mock.url.clone(),
            client_id: "i".into(),
            client_secret: SecretSource::Env("S".into()),
            scope: None,
            audience: None,
            ca_file: None,
        };
        let endpoint = Endpoint {
            client,
            http: http(),
            sends_raw: false.into(),
        };
        for _ in 0..2 {
            endpoint.obtain(&"a+b".to_owned().into()).await.unwrap();
        }
        let [encoded, raw] = ["i:a%2Bb", "i:a+b"].map(|text| BASE64_STANDARD.encode(text));
        mock.assert_requests(&[&[&encoded], &[&raw], &[&raw]]);
    }
}
