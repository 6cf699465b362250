//! During a takeover, the real brokers connect to truemirror to fetch. This file authenticates them
//! as they authenticate each other: with TLS, SASL, or both. It serves no fetches.
//!
//! Wrong credentials get no response. A client that connects here by mistake would treat an
//! authentication error as fatal, but retries after a closed connection.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use truemirror_config as config;
use truemirror_domain::error_chain::chain;
use truemirror_host::Stream;
use truemirror_security::{TlsError, TlsServer, read_secret};
use truemirror_wire::api::api_versions::versions_of;
use truemirror_wire::api::sasl::{
    AuthBytes, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use truemirror_wire::frame::RequestHeader;
use truemirror_wire::sasl::{
    Iterations, Mechanism, ScramCredential, ScramHash, ScramServer, plain,
};

use super::cluster_info::BrokerListener;
use super::error::TakeoverError;
use super::peer::Peer;

/// The timeout for reading the certificate and password files, and for a broker's TLS handshake and
/// authentication.
const LIMIT: Duration = Duration::from_secs(10);

/// The pause after wrong credentials, so that passwords cannot be guessed quickly.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// Limits how many passwords are hashed at the same time.
static HASHING: Semaphore = Semaphore::const_new(2);

/// Why truemirror cannot authenticate the brokers the way they authenticate each other.
#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error(
        "the brokers authenticate to each other with {mechanism} (listener {listener}), but \
         truemirror supports only PLAIN and SCRAM there: set on_divergence = \"recreate\" instead \
         of \"truncate\", and method = \"append\" instead of \"takeover\""
    )]
    UnsupportedMechanism {
        listener: Arc<str>,
        mechanism: Arc<str>,
    },
    #[error(
        "the brokers use inter-broker authentication (listener {listener}): add \
         [destination.takeover.sasl] with their username and password"
    )]
    NoLogin { listener: Arc<str> },
    #[error("[destination.takeover.sasl]: {}", chain(&**.0))]
    BadLogin(BoxedError),
    #[error(
        "the brokers use inter-broker TLS (listener {listener}): add [destination.takeover.tls] \
         with a certificate that they trust"
    )]
    NoTls { listener: Arc<str> },
    #[error("[destination.takeover.tls]: {0}")]
    BadTls(BoxedError),
}

type BoxedError = Box<dyn std::error::Error + Send + Sync>;

/// `None` if truemirror cannot verify credentials with this mechanism.
pub(super) fn supported_mechanism(name: &str) -> Option<Mechanism> {
    Mechanism::from_name(name).filter(|known| *known != Mechanism::OauthBearer)
}

/// The TLS and SASL settings of our port.
#[derive(Default)]
pub(super) struct BrokerAuthenticator {
    tls: Option<TlsServer>,
    login: Option<Login>,
    /// True once a broker has authenticated successfully.
    has_admitted: AtomicBool,
    /// A description of the first rejected certificate or credentials.
    refusal: OnceLock<String>,
}

impl BrokerAuthenticator {
    /// Reads the certificate and password files that are needed to match the security of the
    /// inter-broker `listener`.
    pub(super) async fn new(
        config: &config::Takeover,
        listener: &BrokerListener,
    ) -> Result<Self, TakeoverError> {
        const CONTEXT: &str = "cannot read the files of [destination.takeover]";
        if !listener.has_tls && listener.mechanism.is_none() {
            return Ok(Self::default());
        }

        let config = config.clone();
        let listener = listener.clone();
        let reading = spawn_blocking(move || Self::read(&config, &listener));
        timeout(LIMIT, reading)
            .await
            .map_err(|error| TakeoverError::retriable(CONTEXT, &error))?
            .map_err(|error| TakeoverError::retriable(CONTEXT, &error))?
            .map_err(|error| TakeoverError::Refused(error.to_string()))
    }

    fn read(config: &config::Takeover, listener: &BrokerListener) -> Result<Self, SetupError> {
        let mut admission = Self::default();

        if let Some(mechanism) = &listener.mechanism {
            let Some(supported) = supported_mechanism(mechanism) else {
                return Err(SetupError::UnsupportedMechanism {
                    listener: Arc::clone(&listener.name),
                    mechanism: Arc::clone(mechanism),
                });
            };
            let Some(login) = &config.sasl else {
                let listener = Arc::clone(&listener.name);
                return Err(SetupError::NoLogin { listener });
            };

            let login = Login::read(supported, login).map_err(SetupError::BadLogin)?;
            admission.login = Some(login);
        }

        if listener.has_tls {
            let Some(tls) = &config.tls else {
                let listener = Arc::clone(&listener.name);
                return Err(SetupError::NoTls { listener });
            };
            let tls = TlsServer::new("port for brokers", tls, Arc::new(|_| {}));
            admission.tls = Some(tls.map_err(|fault| SetupError::BadTls(fault.into()))?);
        }
        Ok(admission)
    }

    /// Returns the error for a wrong certificate or wrong credentials, if no broker has been able
    /// to authenticate. It is not retriable, because a retry would fail in the same way.
    pub(super) fn last_error(&self) -> Option<TakeoverError> {
        let refusal = self.refusal.get()?;
        if self.has_admitted.load(Ordering::Relaxed) {
            return None;
        }
        Some(TakeoverError::Refused(refusal.clone()))
    }

    /// Runs the TLS handshake and SASL authentication.
    pub(super) async fn admit(&self, stream: Box<dyn Stream>) -> io::Result<Peer> {
        let mut peer = match &self.tls {
            None => Peer::new(stream),
            Some(tls) => match timeout(LIMIT, Box::pin(tls.accept(stream))).await? {
                Ok(stream) => Peer::new(stream),
                Err(error @ (TlsError::Closed | TlsError::Io(_) | TlsError::NotTls)) => {
                    return Err(io::Error::other(error));
                }
                Err(error) => {
                    return Err(self.refuse(format!(
                        "TLS between the brokers and truemirror fails: {error}; correct \
                         [destination.takeover.tls]"
                    )));
                }
            },
        };

        if let Some(login) = &self.login
            && !timeout(LIMIT, login.run(&mut peer)).await??
        {
            sleep(REFUSAL_PAUSE).await;
            let message = "the brokers authenticate with a different username or password: correct \
                           [destination.takeover.sasl]";
            return Err(self.refuse(message.to_owned()));
        }

        self.has_admitted.store(true, Ordering::Relaxed);
        Ok(peer)
    }

    fn refuse(&self, message: String) -> io::Error {
        self.refusal.get_or_init(|| message.clone());
        io::Error::other(message)
    }
}

/// The credentials that the brokers must present.
struct Login {
    mechanism: Mechanism,
    username: String,
    credential: ScramCredential,
}

impl Login {
    fn read(mechanism: Mechanism, login: &config::Login) -> Result<Self, BoxedError> {
        let password = read_secret(&login.password)?;
        let hash = mechanism.scram_hash().unwrap_or(ScramHash::Sha256);
        // Use Kafka's default, the minimum. More iterations would slow down a broker's
        // authentication, and the partition's clients wait during that time.
        let iterations = Iterations::new(Iterations::MIN)?;
        Ok(Self {
            mechanism,
            username: login.username.clone(),
            credential: ScramCredential::derive(
                hash,
                password.expose(),
                rand::random(),
                iterations,
            )?,
        })
    }

    /// Responds to the requests of Kafka's `SaslClientAuthenticator`. False if the username or the
    /// password is wrong.
    async fn run(&self, peer: &mut Peer) -> io::Result<bool> {
        self.handshake(peer).await?;
        let (header, first_message) = peer.request::<SaslAuthenticateRequest>().await?;
        let Some(hash) = self.mechanism.scram_hash() else {
            if !self.is_password(&first_message.auth_bytes.0).await? {
                return Ok(false);
            }
            return respond_with(peer, &header, Vec::new()).await.map(|()| true);
        };

        let (mut server, username) =
            ScramServer::start(hash, &first_message.auth_bytes.0).map_err(io::Error::other)?;
        let nonce = BASE64_STANDARD_NO_PAD.encode(rand::random::<[u8; 24]>());
        let challenge = server.challenge(&self.credential, &nonce);
        respond_with(peer, &header, challenge.map_err(io::Error::other)?).await?;

        let (header, proof) = peer.request::<SaslAuthenticateRequest>().await?;
        match server.verify(&proof.auth_bytes.0) {
            Ok(last_message) if username == self.username => {
                respond_with(peer, &header, last_message)
                    .await
                    .map(|()| true)
            }
            _ => Ok(false),
        }
    }

    async fn handshake(&self, peer: &mut Peer) -> io::Result<()> {
        let (header, _) = peer.request::<ApiVersionsRequest>().await?;
        // Brokers use version 0 before they authenticate, so any other version is from a client. It
        // gets no response, because it would mistake the two APIs below for everything that the
        // cluster supports.
        if header.version != 0 {
            return Err(io::Error::other("the request is from a client"));
        }
        let versions = ApiVersionsResponse::default().with_api_keys(vec![
            versions_of::<SaslHandshakeRequest>(),
            versions_of::<SaslAuthenticateRequest>(),
        ]);
        peer.respond::<ApiVersionsRequest>(&header, versions)
            .await?;

        let (header, requested) = peer.request::<SaslHandshakeRequest>().await?;
        if *requested.mechanism != *self.mechanism.name() {
            return Err(io::Error::other("brokers do not use this mechanism"));
        }
        let accepted = SaslHandshakeResponse {
            mechanisms: vec![requested.mechanism],
            ..SaslHandshakeResponse::default()
        };
        peer.respond::<SaslHandshakeRequest>(&header, accepted)
            .await
    }

    async fn is_password(&self, message: &[u8]) -> io::Result<bool> {
        let plain::Login { username, password } =
            plain::decode(message).map_err(io::Error::other)?;
        let _permit = HASHING.acquire().await.map_err(io::Error::other)?;
        let credential = self.credential.clone();
        let fits = spawn_blocking(move || credential.verify_password(&password)).await?;
        Ok(fits && username == self.username)
    }
}

async fn respond_with(peer: &mut Peer, header: &RequestHeader, message: Vec<u8>) -> io::Result<()> {
    let response = SaslAuthenticateResponse {
        auth_bytes: AuthBytes(message.into()),
        ..SaslAuthenticateResponse::default()
    };
    peer.respond::<SaslAuthenticateRequest>(header, response)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_unsupported_inter_broker_security_is_rejected_with_a_remedy() {
        let text = "[destination]\nbootstrap_servers = \
                    [\"d:1\"]\n[destination.takeover]\ncontrollers = [\"c:1\"]\nbroker_id = \
                    9\nbind = \"127.0.0.1:9\"\n[[mirror]]\nname = \"m\"\nsource.bootstrap_servers \
                    = [\"s:1\"]\ntopics.include = [\"t\"]\n";
        let config = config::Config::parse("test.toml", text, None).unwrap();
        let table = config.destination.takeover.unwrap();
        for (has_tls, mechanism, remedy) in [
            (true, None, "[destination.takeover.tls]"),
            (false, Some("PLAIN"), "[destination.takeover.sasl]"),
            (true, Some("GSSAPI"), "\"recreate\""),
            (true, Some("OAUTHBEARER"), "\"recreate\""),
        ] {
            let listener = BrokerListener {
                name: "INTERNAL".into(),
                protocol: 3,
                has_tls,
                mechanism: mechanism.map(Arc::from),
                is_shared: false,
            };
            let message = BrokerAuthenticator::read(&table, &listener)
                .err()
                .unwrap()
                .to_string();
            assert!(message.contains(remedy), "{message}");
        }
    }
}
