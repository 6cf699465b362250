//! Logs in at brokers with SASL over an open connection. Reads the secret anew at each login, and
//! renews the login before the session ends (KIP-368). Waits after a refusal, so that no account is
//! locked. Must not make connections.
//!
//! A new mechanism gets a branch in `Login::exchange`, its messages in [`truemirror_wire::sasl`],
//! and its keys in `config/security.rs`.

mod cloud;
pub mod endpoint_guard;
mod http;
mod kerberos;
mod oauth;
mod refusals;
mod token_command;
mod token_response;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use bytes::Bytes;
use tokio::time::{Instant, sleep};
use tracing::debug;
use truemirror_config::{
    KerberosLogin, Oauth, Sasl, SecretSource, TokenOrigin, {self as config},
};
use truemirror_domain::error_chain::chain;
use truemirror_security::{Secret, read_secret};
use truemirror_wire::api::sasl::{
    AuthBytes, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::sasl::{Mechanism, ScramClient, ScramHash, oauthbearer, plain};

use self::kerberos::Kerberos;
use self::oauth::TokenSource;
use self::refusals::Refusals;
use crate::network::connection::{Connection, LostReason, RequestError, WeakConnection};
pub use crate::network::errors::LoginError;
use crate::record_format::printable;

/// How long a login waits for another one that tries the same new secret. Only one connection at a
/// time tries a secret that no broker has accepted yet. The wait has a limit, so that a broker that
/// does not answer delays only its own logins.
const FIRST_LOGIN_LIMIT: Duration = Duration::from_secs(2);

/// Brokers refuse to renew a login within a second (`SaslServerAuthenticator`,
/// MIN_REAUTH_INTERVAL_ONE_SECOND_NANOS).
const SOONEST_RENEWAL: Duration = Duration::from_millis(1_100);

/// The part of a session between two tries to get the secret for the next login.
const RETRY_SHARE: f64 = 0.05;

/// The user name in errors if the token is from a command, a file or a cloud: we do not know its
/// subject.
const SUBJECT: &str = "the token's subject";

/// The most characters of a broker's message that are shown.
const SHOWN_CHARS: usize = 200;

/// How to log in at the brokers of one cluster. All connections to the cluster share this value.
pub struct Login {
    mechanism: Mechanism,
    user: String,
    secrets: Secrets,
    /// The SASL extensions that are sent with the token.
    extensions: Vec<(String, String)>,
    refusals: Mutex<Refusals>,
    /// The login that has this lock tries a secret that no broker has accepted yet.
    first_login: tokio::sync::Mutex<()>,
}

/// The source of the secret.
enum Secrets {
    /// A password or a token in a file or an environment variable, which another program may
    /// change. Read anew at each login.
    Stored(SecretSource),
    Token(Box<TokenSource>),
    Keytab(Box<Kerberos>),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}

impl Login {
    /// Takes the settings of the configuration. Reads no file before the first login. `timeout` is
    /// the time limit of a request for a token.
    pub fn new(sasl: &Sasl, whose: &str, timeout: Duration) -> Self {
        let password = |mechanism, login: &config::Login| {
            let secrets = Secrets::Stored(login.password.clone());
            (mechanism, login.username.clone(), secrets)
        };
        let (mechanism, user, secrets) = match sasl {
            Sasl::Plain(login) => password(Mechanism::Plain, login),
            Sasl::ScramSha256(login) => password(Mechanism::ScramSha256, login),
            Sasl::ScramSha512(login) => password(Mechanism::ScramSha512, login),
            Sasl::Kerberos(KerberosLogin { principal, keytab }) => {
                let kerberos = Kerberos::new(principal, keytab.clone(), timeout);
                // `Mechanism` has no GSSAPI. A login with a keytab takes its name from `Kerberos`.
                (
                    Mechanism::Plain,
                    principal.clone(),
                    Secrets::Keytab(Box::new(kerberos)),
                )
            }
            Sasl::OauthBearer(Oauth { token, .. }) => {
                let of_source = |source| Secrets::Token(Box::new(source));
                let (user, secrets) = match token {
                    TokenOrigin::Endpoint(client) => {
                        let source = TokenSource::endpoint(client, whose, timeout);
                        (&*client.client_id, of_source(source))
                    }
                    TokenOrigin::Command(command) => {
                        (SUBJECT, of_source(TokenSource::command(command, timeout)))
                    }
                    TokenOrigin::Cloud(provider) => (
                        SUBJECT,
                        of_source(TokenSource::cloud(provider, whose, timeout)),
                    ),
                    TokenOrigin::File(path) => {
                        (SUBJECT, Secrets::Stored(SecretSource::File(path.clone())))
                    }
                };
                (Mechanism::OauthBearer, user.to_owned(), secrets)
            }
        };
        let extensions = match sasl {
            Sasl::OauthBearer(oauth) => oauth.extensions.clone(),
            _ => Vec::new(),
        };
        Self {
            mechanism,
            user,
            secrets,
            extensions,
            refusals: Mutex::default(),
            first_login: tokio::sync::Mutex::default(),
        }
    }

    fn refusals(&self) -> MutexGuard<'_, Refusals> {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs in with this secret. Each request has the time limit `timeout`. Returns how long the
    /// session lasts, if it has an end.
    async fn log_in(
        &self,
        connection: &Connection,
        secret: Secret,
        timeout: Duration,
    ) -> Result<Option<Duration>, LoginError> {
        let broker = connection.peer();
        let tried = self.remembered(&secret);
        if let Some(paused) = self.paused(broker, &tried) {
            return Err(paused);
        }
        let mut first_login = None;
        if !self.refusals().is_good(&tried) {
            first_login = tokio::time::timeout(FIRST_LOGIN_LIMIT, self.first_login.lock())
                .await
                .ok();
            if let Some(paused) = self.paused(broker, &tried) {
                return Err(paused);
            }
            if self.refusals().is_good(&tried) {
                first_login = None;
            }
        }
        let outcome = self.exchange(connection, &secret, timeout).await;
        match &outcome {
            Ok(_) => self.refusals().taken(broker, &tried),
            Err(error) if error.is_refusal() => {
                let now = Instant::now();
                let share = rand::random();
                self.refusals().refused(broker, &tried, error, now, share);
                if let Secrets::Token(tokens) = &self.secrets {
                    tokens.forget();
                }
            }
            Err(_) => {}
        }
        drop(first_login);
        outcome
    }

    /// The key of the secret in the memory of refusals. Each request for a token gives a new token,
    /// so tokens have a common, empty key.
    fn remembered(&self, secret: &Secret) -> Secret {
        match self.secrets {
            Secrets::Stored(_) => secret.clone(),
            Secrets::Token(_) | Secrets::Keytab(_) => String::new().into(),
        }
    }

    fn paused(&self, broker: &str, tried: &Secret) -> Option<LoginError> {
        let pause = self.refusals().pause(broker, tried, Instant::now());
        pause.map(|(pause, last)| LoginError::Paused { pause, last })
    }

    async fn secret(&self, broker: &str) -> Result<Secret, LoginError> {
        let source = match &self.secrets {
            Secrets::Stored(source) => source.clone(),
            Secrets::Keytab(kerberos) => {
                return kerberos
                    .prepare(broker)
                    .await
                    .map(|()| String::new().into());
            }
            Secrets::Token(tokens) => {
                let token = tokens.token(broker).await;
                return token.map_err(LoginError::Token);
            }
        };
        tokio::task::spawn_blocking(move || read_secret(&source))
            .await
            .map_err(message)?
            .map_err(|error| LoginError::Secret(Arc::new(error)))
    }

    async fn exchange(
        &self,
        connection: &Connection,
        secret: &Secret,
        timeout: Duration,
    ) -> Result<Option<Duration>, LoginError> {
        let mechanism = self.mechanism;
        let request = SaslHandshakeRequest {
            mechanism: self
                .kerberos()
                .map_or_else(|| mechanism.name(), |_| kerberos::MECHANISM)
                .into(),
        };
        let response = match connection.call_for_login(&request, timeout).await {
            Ok(response) => response,
            // A listener of truemirror that asks for no login does not support SaslHandshake.
            Err(RequestError::UnsupportedVersion(_)) => return Err(LoginError::NotAsked),
            Err(error) => return Err(LoginError::Request(error)),
        };
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let offered = printable(&response.mechanisms.join(", "), SHOWN_CHARS);
                return Err(match self.kerberos() {
                    Some(kerberos) => kerberos.failed(&format!("the broker offers only {offered}")),
                    None => LoginError::Mechanism { mechanism, offered },
                });
            }
            ErrorCode::ILLEGAL_SASL_STATE => return Err(LoginError::NotAsked),
            code => return Err(self.refused(&format!(" with {code}"))),
        }
        let exchange = Exchange {
            login: self,
            connection,
            timeout,
        };
        let last = match mechanism {
            _ if let Some(kerberos) = self.kerberos() => kerberos.exchange(&exchange).await?,
            Mechanism::Plain => {
                let first = plain::encode(&self.user, secret.expose());
                exchange.send(&first.map_err(message)?).await?
            }
            Mechanism::ScramSha256 => exchange.scram(ScramHash::Sha256, secret).await?,
            Mechanism::ScramSha512 => exchange.scram(ScramHash::Sha512, secret).await?,
            Mechanism::OauthBearer => {
                let first = oauthbearer::first_message(secret.expose(), &self.extensions);
                let response = exchange.send(&first.map_err(message)?).await?;
                if let Some(why) = oauthbearer::refusal(&response.auth_bytes.0, secret.expose()) {
                    // The broker ends the login only after one more message from us (RFC 7628,
                    // 3.2.3).
                    exchange.send(&oauthbearer::ERROR_ANSWER).await.ok();
                    return Err(self.refused(&format!(" ({why})")));
                }
                response
            }
        };
        let millis = u64::try_from(last.session_lifetime_ms).unwrap_or(0);
        Ok((millis > 0).then(|| Duration::from_millis(millis)))
    }

    /// [`Mechanism`] is released, and has no variant for Kerberos.
    fn kerberos(&self) -> Option<&Kerberos> {
        match &self.secrets {
            Secrets::Keytab(kerberos) => Some(kerberos),
            Secrets::Stored(_) | Secrets::Token(_) => None,
        }
    }

    fn refused(&self, words: &str) -> LoginError {
        if let Some(kerberos) = self.kerberos() {
            return kerberos.failed(&format!(
                "the broker refuses the ticket{words}: check its clock, its keytab and its rules \
                 for names"
            ));
        }
        LoginError::Refused {
            mechanism: self.mechanism,
            user: self.user.clone(),
            words: words.to_owned(),
        }
    }
}

fn message(error: impl fmt::Display) -> LoginError {
    LoginError::Message(error.to_string())
}

/// A login that is in progress.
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

    async fn scram(
        &self,
        hash: ScramHash,
        secret: &Secret,
    ) -> Result<SaslAuthenticateResponse, LoginError> {
        let mechanism = self.login.mechanism;
        let distrust = |source| LoginError::Scram { mechanism, source };
        let nonce = BASE64_STANDARD_NO_PAD.encode(rand::random::<[u8; 24]>());
        let mut client =
            ScramClient::new(hash, &self.login.user, secret.expose(), &nonce).map_err(message)?;
        let challenge = self.send(&client.first_message()).await?.auth_bytes.0;
        // Thousands of hashes take long and would delay all other tasks on this thread.
        let (mut client, proof) = tokio::task::spawn_blocking(move || {
            let proof = client.answer(&challenge);
            (client, proof)
        })
        .await
        .map_err(message)?;
        let proof = proof.map_err(distrust)?;
        let last = self.send(&proof).await?;
        client.finish(&last.auth_bytes.0).map_err(distrust)?;
        Ok(last)
    }
}

/// Logs in on a new connection. Then renews the login before each session ends, as long as the
/// connection has a handle.
pub(crate) async fn log_in(
    login: &Arc<Login>,
    connection: &Connection,
    timeout: Duration,
    tasks: &tokio_util::task::TaskTracker,
) -> Result<(), LoginError> {
    let secret = login.secret(connection.peer()).await?;
    if let Some(lifetime) = login.log_in(connection, secret, timeout).await? {
        let renewal = renew(Arc::clone(login), connection.downgrade(), lifetime, timeout);
        tasks.spawn(renewal);
    }
    Ok(())
}

/// The time between a login and its renewal. `share` is a random number from 0 to 1, so that
/// connections do not renew all at once.
///
/// Kafka's own clients wait for 85 to 95 % of the session. Here the renewal begins after 50 to 70
/// %, which leaves time if a broker or a token endpoint is slow or does not answer for a moment.
fn renewal_after(lifetime: Duration, share: f64) -> Duration {
    lifetime.mul_f64(0.5 + 0.2 * share).max(SOONEST_RENEWAL)
}

async fn renew(
    login: Arc<Login>,
    connection: WeakConnection,
    mut lifetime: Duration,
    timeout: Duration,
) {
    while let Some((connection, secret)) = next_secret(&login, &connection, lifetime).await {
        let hold = connection.hold();
        match login.log_in(&connection, secret, timeout).await {
            Ok(Some(next)) => {
                debug!(peer = connection.peer(), lifetime = ?next, "login renewed");
                lifetime = next;
            }
            Ok(None) => return,
            Err(error) => {
                // The held requests are not sent: a broker that gets another request instead of a
                // login closes the connection.
                connection.poison(LostReason::Login(Arc::new(error)));
                return;
            }
        }
        drop(hold);
    }
}

/// Waits until it is time to renew a session, and gets the secret for the new login. Requests go on
/// meanwhile, so a missing token or a pause after a refusal does not delay them. Returns `None` if
/// the connection has ended.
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
            Ok(secret) => match login.paused(connection.peer(), &login.remembered(&secret)) {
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
        debug!(peer = connection.peer(), %error, "login not renewed yet, trying again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_renewed_with_time_to_spare_and_never_within_a_second() {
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
