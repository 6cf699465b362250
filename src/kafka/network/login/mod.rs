//! SASL authentication (a *login*) on an open broker connection, with PLAIN, SCRAM, OAUTHBEARER or
//! GSSAPI. It rereads the secret for each attempt, and re-authenticates before the session ends
//! (KIP-368). After a rejection it backs off, so that the account is not locked.
//!
//! A new mechanism gets a branch in `Exchange::prove`, its messages in [`truemirror_wire::sasl`],
//! and its keys in `config/security.rs`.

mod cloud;
pub(crate) mod held_up;
mod http;
mod kerberos;
pub mod local_faults;
mod oauth;
mod refusals;
mod token_command;
mod token_response;

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::debug;
use truemirror_config::{self as config, KerberosLogin, Oauth, Sasl, SecretSource, TokenOrigin};
use truemirror_domain::error_chain::chain;
use truemirror_security::{Secret, load_secret};
use truemirror_wire::api::sasl::{
    AuthBytes, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::sasl::{Mechanism, ScramClient, ScramHash, oauthbearer, plain};

use self::held_up::{HeldUpLogin, HeldUpLogins};
use self::kerberos::Kerberos;
use self::oauth::TokenSource;
use self::refusals::Refusals;
use crate::network::connection::{Connection, LostReason, RequestError, WeakConnection};
pub use crate::network::errors::LoginError;
use crate::record_format::printable;

/// How long an attempt waits for another one that is trying the same new secret. Only one
/// connection at a time tries a secret that no broker has accepted yet. The wait is limited, so
/// that an unresponsive broker delays only its own connections.
const FIRST_LOGIN_LIMIT: Duration = Duration::from_secs(2);

/// An attempt that waits longer than this for its secret is recorded as stuck.
const SLOW_SECRET: Duration = Duration::from_millis(250);

/// Brokers reject re-authentication within a second (`SaslServerAuthenticator`,
/// MIN_REAUTH_INTERVAL_ONE_SECOND_NANOS).
const SOONEST_RENEWAL: Duration = Duration::from_millis(1_100);

/// The fraction of a session's lifetime between two attempts to get the secret for
/// re-authentication.
const RETRY_SHARE: f64 = 0.05;

/// The user name in errors if the token is from a command, a file or a cloud: we do not know its
/// subject.
const SUBJECT: &str = "the token's subject";

/// The maximum number of characters to show of a broker's message.
const SHOWN_CHARS: usize = 200;

/// How to authenticate to the brokers of one cluster. All connections to the cluster share this
/// value.
pub struct Login {
    method: Method,
    refusals: Mutex<Refusals>,
    /// Held while trying a secret that no broker has accepted yet.
    first_login: tokio::sync::Mutex<()>,
    pub(crate) held_up: HeldUpLogins,
}

/// How we prove who we are.
enum Method {
    Secret(SecretLogin),
    Kerberos(Box<Kerberos>),
}

/// Authentication with a password or a token.
struct SecretLogin {
    mechanism: Mechanism,
    user: String,
    secrets: Secrets,
    /// The SASL extensions that are sent with the token.
    extensions: Vec<(String, String)>,
}

/// The source of the secret.
enum Secrets {
    /// A password or a token in a file or an environment variable, which another program may
    /// change. It is reread for each attempt.
    Stored(SecretSource),
    Token(Box<TokenSource>),
}

impl SecretLogin {
    fn with_password(mechanism: Mechanism, login: &config::Login) -> Self {
        Self {
            mechanism,
            user: login.username.clone(),
            secrets: Secrets::Stored(login.password.clone()),
            extensions: Vec::new(),
        }
    }

    fn with_token(oauth: &Oauth, whose: &str, timeout: Duration) -> Self {
        let user: &str = match &oauth.token {
            TokenOrigin::Endpoint(client) => &client.client_id,
            TokenOrigin::Command(_) | TokenOrigin::Cloud(_) | TokenOrigin::File(_) => SUBJECT,
        };

        let tokens = |source| Secrets::Token(Box::new(source));
        let secrets = match &oauth.token {
            TokenOrigin::Endpoint(client) => tokens(TokenSource::endpoint(client, whose, timeout)),
            TokenOrigin::Command(command) => tokens(TokenSource::command(command, timeout)),
            TokenOrigin::Cloud(provider) => tokens(TokenSource::cloud(provider, whose, timeout)),
            TokenOrigin::File(path) => Secrets::Stored(SecretSource::File(path.clone())),
        };
        Self {
            mechanism: Mechanism::OauthBearer,
            user: user.to_owned(),
            secrets,
            extensions: oauth.extensions.clone(),
        }
    }

    async fn secret(&self, broker: &str) -> Result<Secret, LoginError> {
        match &self.secrets {
            Secrets::Token(tokens) => tokens.token(broker).await.map_err(LoginError::Token),
            Secrets::Stored(source) => {
                let read = load_secret(source).await;
                read.map_err(|error| LoginError::Secret(Arc::new(error)))
            }
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("mechanism", &self.mechanism_name())
            .finish_non_exhaustive()
    }
}

impl Login {
    /// Takes the settings from the configuration. Reads no file before the first attempt. `whose`
    /// names the connections in the log. `timeout` is the time limit for a token request.
    pub fn new(sasl: &Sasl, whose: &str, timeout: Duration) -> Self {
        let password =
            |mechanism, login| Method::Secret(SecretLogin::with_password(mechanism, login));
        let method = match sasl {
            Sasl::Plain(login) => password(Mechanism::Plain, login),
            Sasl::ScramSha256(login) => password(Mechanism::ScramSha256, login),
            Sasl::ScramSha512(login) => password(Mechanism::ScramSha512, login),
            Sasl::OauthBearer(oauth) => {
                Method::Secret(SecretLogin::with_token(oauth, whose, timeout))
            }
            Sasl::Kerberos(KerberosLogin { principal, keytab }) => {
                Method::Kerberos(Box::new(Kerberos::new(principal, keytab.clone(), timeout)))
            }
        };
        Self {
            method,
            refusals: Mutex::default(),
            first_login: tokio::sync::Mutex::default(),
            held_up: HeldUpLogins::default(),
        }
    }

    fn mechanism_name(&self) -> &'static str {
        match &self.method {
            Method::Secret(login) => login.mechanism.name(),
            Method::Kerberos(_) => kerberos::MECHANISM,
        }
    }

    fn secrets(&self) -> Option<&Secrets> {
        match &self.method {
            Method::Secret(login) => Some(&login.secrets),
            Method::Kerberos(_) => None,
        }
    }

    /// Authenticates with this secret. Each request has the time limit `timeout`. Returns the
    /// session lifetime, if it is limited.
    async fn log_in(
        &self,
        connection: &Connection,
        secret: Secret,
        timeout: Duration,
    ) -> Result<Option<Duration>, LoginError> {
        let broker = connection.peer();
        let key = self.refusal_key(&secret);
        if let Some(paused) = self.paused(broker, &key) {
            return Err(paused);
        }

        // Only one connection at a time tries a secret that no broker has accepted yet, so that a
        // wrong secret causes only one rejection. Check again after waiting for the lock, because
        // the previous attempt may have shown that the secret is right or wrong.
        let mut first_login = None;
        if !self.refusals.lock().is_accepted(&key) {
            first_login = tokio::time::timeout(FIRST_LOGIN_LIMIT, self.first_login.lock())
                .await
                .ok();
            if let Some(paused) = self.paused(broker, &key) {
                return Err(paused);
            }
            if self.refusals.lock().is_accepted(&key) {
                first_login = None;
            }
        }

        let mut outcome = self.exchange(connection, &secret, timeout).await;
        if let Err(LoginError::Refused { stray_space, .. }) = &mut outcome {
            *stray_space = secret.stray_space();
        }
        match &outcome {
            Ok(_) => self.refusals.lock().note_accepted(broker, &key),
            Err(error) if error.is_refusal() => {
                let now = Instant::now();
                let jitter = rand::random();
                self.refusals
                    .lock()
                    .note_refused(broker, &key, error, now, jitter);
                if let Some(Secrets::Token(tokens)) = self.secrets() {
                    tokens.forget();
                }
            }
            Err(_) => {}
        }
        drop(first_login);
        outcome
    }

    /// The key under which rejections of this secret are tracked. Each token request yields a new
    /// token, so all tokens share the empty key, and so do Kerberos tickets.
    fn refusal_key(&self, secret: &Secret) -> Secret {
        match self.secrets() {
            Some(Secrets::Stored(_)) => secret.clone(),
            Some(Secrets::Token(_)) | None => String::new().into(),
        }
    }

    /// The error for an attempt that must back off after a rejection.
    fn paused(&self, broker: &str, key: &Secret) -> Option<LoginError> {
        let pause = self.refusals.lock().pause(broker, key, Instant::now());
        pause.map(|(pause, last)| LoginError::Paused { pause, last })
    }

    /// Gets what the next attempt on `broker` needs. Kerberos caches its ticket itself, so its
    /// secret is empty.
    async fn secret(&self, broker: &str) -> Result<Secret, LoginError> {
        match &self.method {
            Method::Secret(login) => login.secret(broker).await,
            Method::Kerberos(kerberos) => {
                kerberos.prepare(broker).await?;
                Ok(String::new().into())
            }
        }
    }

    /// Describes where the secret comes from.
    fn secret_origin(&self) -> String {
        match &self.method {
            Method::Kerberos(kerberos) => kerberos.describe_kdcs(),
            Method::Secret(login) => match &login.secrets {
                Secrets::Token(tokens) => tokens.describe_origin(),
                Secrets::Stored(_) => "the file with the secret".to_owned(),
            },
        }
    }

    /// Authenticates to a broker that has just responded to ApiVersions. A slow or failed attempt
    /// is recorded, so that the cluster is not mistaken for unreachable. Returns the session
    /// lifetime.
    async fn begin_session(
        &self,
        connection: &Connection,
        timeout: Duration,
    ) -> Result<Option<Duration>, LoginError> {
        let broker = connection.peer();
        let answered_at = Instant::now();
        let note = |cause| {
            self.held_up.note(HeldUpLogin {
                broker: broker.to_owned(),
                answered_at,
                cause,
            });
        };

        // Many callers give up before a KDC or a token endpoint times out, so record the wait while
        // it is still in progress.
        let mut getting_secret = pin!(self.secret(broker));
        let secret = match tokio::time::timeout(SLOW_SECRET, &mut getting_secret).await {
            Ok(secret) => secret,
            Err(_) => {
                note(format!("truemirror waits for {}", self.secret_origin()));
                getting_secret.await
            }
        };

        let outcome = match secret {
            Ok(secret) => self.log_in(connection, secret, timeout).await,
            Err(error) => Err(error),
        };
        match &outcome {
            Ok(_) => self.held_up.note_success(),
            Err(error) if error.is_no_response() => {}
            Err(error) => note(chain(error).to_string()),
        }
        outcome
    }

    async fn exchange(
        &self,
        connection: &Connection,
        secret: &Secret,
        timeout: Duration,
    ) -> Result<Option<Duration>, LoginError> {
        self.agree_on_mechanism(connection, timeout).await?;

        let exchange = Exchange {
            login: self,
            connection,
            timeout,
        };
        let last = match &self.method {
            Method::Secret(login) => exchange.prove(login, secret).await?,
            Method::Kerberos(kerberos) => kerberos.exchange(&exchange).await?,
        };

        let millis = u64::try_from(last.session_lifetime_ms).unwrap_or(0);
        Ok((millis > 0).then(|| Duration::from_millis(millis)))
    }

    async fn agree_on_mechanism(
        &self,
        connection: &Connection,
        timeout: Duration,
    ) -> Result<(), LoginError> {
        let request = SaslHandshakeRequest {
            mechanism: self.mechanism_name().into(),
        };
        let response = match connection.call_for_login(&request, timeout).await {
            Ok(response) => response,
            // The peer may be another truemirror process. If that requires no authentication, it
            // does not support SaslHandshake.
            Err(RequestError::UnsupportedVersion(_)) => return Err(LoginError::NotAsked),
            Err(error) => return Err(LoginError::Request(error)),
        };

        match response.error_code {
            ErrorCode::NONE => Ok(()),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let offered = printable(&response.mechanisms.join(", "), SHOWN_CHARS);
                Err(self.not_offered(offered))
            }
            ErrorCode::ILLEGAL_SASL_STATE => Err(LoginError::NotAsked),
            code => Err(self.refused(&format!(" with {code}"))),
        }
    }

    fn not_offered(&self, offered: String) -> LoginError {
        match &self.method {
            Method::Secret(login) => LoginError::Mechanism {
                mechanism: login.mechanism,
                offered,
            },
            Method::Kerberos(kerberos) => {
                kerberos.failed(&format!("the broker offers only {offered}"))
            }
        }
    }

    fn refused(&self, words: &str) -> LoginError {
        match &self.method {
            Method::Secret(login) => LoginError::Refused {
                mechanism: login.mechanism,
                user: login.user.clone(),
                words: words.to_owned(),
                stray_space: "",
            },
            Method::Kerberos(kerberos) => kerberos.failed(&format!(
                "the broker rejected the ticket{words}: check its clock, its keytab and its \
                 principal mapping rules"
            )),
        }
    }
}

fn invalid_message(error: impl fmt::Display) -> LoginError {
    LoginError::Message(error.to_string())
}

/// A SASL exchange in progress.
struct Exchange<'l> {
    login: &'l Login,
    connection: &'l Connection,
    timeout: Duration,
}

impl Exchange<'_> {
    async fn send(&self, message: &[u8]) -> Result<SaslAuthenticateResponse, LoginError> {
        let request = SaslAuthenticateRequest {
            auth_bytes: AuthBytes(Bytes::copy_from_slice(message)),
        };
        let response = self
            .connection
            .call_for_login(&request, self.timeout)
            .await
            .map_err(LoginError::Request)?;
        if response.error_code.is_none() {
            return Ok(response);
        }

        let text = match response.error_message.as_deref() {
            Some(text) if !text.is_empty() => format!(" ({})", printable(text, SHOWN_CHARS)),
            _ => format!(" with {}", response.error_code),
        };
        Err(self.login.refused(&text))
    }

    /// Sends the messages of a mechanism with a password or a token. Returns the last response.
    async fn prove(
        &self,
        login: &SecretLogin,
        secret: &Secret,
    ) -> Result<SaslAuthenticateResponse, LoginError> {
        match login.mechanism {
            Mechanism::Plain => {
                let first = plain::encode(&login.user, secret.expose());
                self.send(&first.map_err(invalid_message)?).await
            }
            Mechanism::ScramSha256 => self.scram(ScramHash::Sha256, login, secret).await,
            Mechanism::ScramSha512 => self.scram(ScramHash::Sha512, login, secret).await,
            Mechanism::OauthBearer => self.oauthbearer(login, secret).await,
        }
    }

    async fn oauthbearer(
        &self,
        login: &SecretLogin,
        token: &Secret,
    ) -> Result<SaslAuthenticateResponse, LoginError> {
        let first = oauthbearer::first_message(token.expose(), &login.extensions);
        let response = self.send(&first.map_err(invalid_message)?).await?;

        if let Some(why) = oauthbearer::refusal(&response.auth_bytes.0, token.expose()) {
            // The broker ends the exchange only after one more message from us (RFC 7628, 3.2.3).
            self.send(&oauthbearer::ERROR_ANSWER).await.ok();
            return Err(self.login.refused(&format!(" ({why})")));
        }
        Ok(response)
    }

    async fn scram(
        &self,
        hash: ScramHash,
        login: &SecretLogin,
        secret: &Secret,
    ) -> Result<SaslAuthenticateResponse, LoginError> {
        let mechanism = login.mechanism;
        let distrust = |source| LoginError::Scram { mechanism, source };
        let nonce = BASE64_STANDARD_NO_PAD.encode(rand::random::<[u8; 24]>());
        let mut client = ScramClient::new(hash, &login.user, secret.expose(), &nonce)
            .map_err(invalid_message)?;
        let challenge = self.send(&client.first_message()).await?.auth_bytes.0;

        // Thousands of hashes take long and would delay all other tasks on this thread.
        let (mut client, proof) = tokio::task::spawn_blocking(move || {
            let proof = client.answer(&challenge);
            (client, proof)
        })
        .await
        .map_err(invalid_message)?;
        let proof = proof.map_err(distrust)?;

        let last = self.send(&proof).await?;
        client.finish(&last.auth_bytes.0).map_err(distrust)?;
        Ok(last)
    }
}

/// Authenticates on a new connection. Then re-authenticates before each session ends, as long as
/// the connection has a handle.
pub(crate) async fn log_in(
    login: &Arc<Login>,
    connection: &Connection,
    timeout: Duration,
    tasks: &tokio_util::task::TaskTracker,
) -> Result<(), LoginError> {
    if let Some(lifetime) = login.begin_session(connection, timeout).await? {
        let renewal = renew(Arc::clone(login), connection.downgrade(), lifetime, timeout);
        tasks.spawn(renewal);
    }
    Ok(())
}

/// The time from an authentication to the next re-authentication. `jitter` is a random number from
/// 0 to 1, so that connections do not all renew at once.
///
/// Kafka's own clients wait for 85 to 95% of the session. Here the renewal begins after 50 to 70%,
/// which leaves time if a broker or a token endpoint is slow or briefly unresponsive.
fn renewal_after(lifetime: Duration, jitter: f64) -> Duration {
    lifetime.mul_f64(0.5 + 0.2 * jitter).max(SOONEST_RENEWAL)
}

async fn renew(
    login: Arc<Login>,
    connection: WeakConnection,
    mut lifetime: Duration,
    timeout: Duration,
) {
    while let Some((connection, secret)) = next_secret(&login, &connection, lifetime).await {
        let deferral = connection.defer_requests();
        match login.log_in(&connection, secret, timeout).await {
            Ok(Some(next)) => {
                debug!(peer = connection.peer(), lifetime = ?next, "reauthenticated");
                lifetime = next;
            }
            Ok(None) => return,
            Err(error) => {
                // The deferred requests are not sent: a broker that receives any other request
                // during re-authentication closes the connection.
                connection.poison(LostReason::Login(Arc::new(error)));
                return;
            }
        }
        drop(deferral);
    }
}

/// Waits until it is time to renew a session, and gets the secret for that. Requests continue
/// meanwhile, so a missing token or the backoff after a rejection does not delay them. Returns
/// `None` if the connection has ended.
async fn next_secret(
    login: &Login,
    connection: &WeakConnection,
    lifetime: Duration,
) -> Option<(Connection, Secret)> {
    let end = Instant::now() + lifetime;
    let mut pause = renewal_after(lifetime, rand::random());
    loop {
        tokio::select! {
            () = sleep(pause) => {}
            () = connection.ended() => return None,
        }

        let connection = connection.upgrade()?;
        let error = match login.secret(connection.peer()).await {
            Ok(secret) => match login.paused(connection.peer(), &login.refusal_key(&secret)) {
                Some(paused) => paused,
                None => return Some((connection, secret)),
            },
            Err(error) => error,
        };

        pause = lifetime.mul_f64(RETRY_SHARE);
        if Instant::now() + pause >= end {
            connection.poison(LostReason::Login(Arc::new(error)));
            return None;
        }

        let error = chain(&error);
        debug!(peer = connection.peer(), %error, "reauthentication failed, retrying");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reauthentication_starts_with_time_to_spare_and_never_within_a_second() {
        let seconds = Duration::from_secs;
        for (lifetime, first, last) in [
            (seconds(3_600), seconds(1_800), seconds(2_520)),
            (
                seconds(5),
                Duration::from_millis(2_500),
                Duration::from_millis(3_500),
            ),
            (seconds(1), SOONEST_RENEWAL, SOONEST_RENEWAL),
        ] {
            assert_eq!(renewal_after(lifetime, 0.0), first);
            assert_eq!(renewal_after(lifetime, 1.0), last);
        }
    }
}
