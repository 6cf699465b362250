//! Authenticates a client of truemirror's listener with Kafka's SASL exchange (SCRAM-SHA-512, or
//! PLAIN over TLS) before any other request. This is a state machine without socket I/O: it takes
//! frames and returns the responses to send. It never reveals which users exist, so an unknown user
//! gets the same response as a wrong password.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use bytes::Bytes;
use kafka_protocol::messages::ApiVersionsRequest;
use tokio::sync::Semaphore;
use truemirror_metrics::Metrics;
use truemirror_security::{Users, Watched};
use truemirror_wire::api::sasl::{
    AuthBytes, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use truemirror_wire::bounded::Reader;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::{RequestHeader, SegmentedFrame, encode_response};
use truemirror_wire::sasl::{Mechanism, ScramCredential, ScramHash, ScramServer, plain};
use truemirror_wire::schema::Request;

use super::access::Access;
use super::connection_error::ConnectionError;
use super::dispatch::{answer_api_versions, decode_body};

/// The maximum number of requests in one exchange: ApiVersions, the handshake, a message or two,
/// and room for retries.
const MAX_REQUESTS: u32 = 10;

/// Limits how many passwords are hashed at once. Each takes a thread for a few milliseconds.
static HASHING: Semaphore = Semaphore::const_new(2);

/// The action after a request.
pub(super) enum LoginAction {
    /// Send this response, and wait for the next request.
    Respond(SegmentedFrame),
    /// Send this response: the peer is authenticated.
    Accept(SegmentedFrame, Access),
    /// Send this response, and close the connection.
    Refuse(SegmentedFrame, ConnectionError),
}

/// The request that is expected next.
enum State {
    /// The handshake, which chooses the mechanism.
    Mechanism,
    /// The only message of PLAIN.
    Plain,
    /// The first message of SCRAM.
    Scram,
    /// The last message of SCRAM.
    Proof {
        server: Box<ScramServer>,
        user: String,
        is_known: bool,
    },
}

/// The SASL exchange of one connection.
pub(super) struct Login {
    users: Arc<Watched<Users>>,
    metrics: Metrics,
    peer: SocketAddr,
    /// True over TLS: only then may a peer send its password in clear text.
    is_tls: bool,
    state: State,
    requests: u32,
}

impl Login {
    pub(super) fn new(
        users: Arc<Watched<Users>>,
        metrics: Metrics,
        peer: SocketAddr,
        is_tls: bool,
    ) -> Self {
        Self {
            users,
            metrics,
            peer,
            is_tls,
            state: State::Mechanism,
            requests: 0,
        }
    }

    fn mechanisms(&self) -> &'static [Mechanism] {
        if self.is_tls {
            &[Mechanism::ScramSha512, Mechanism::Plain]
        } else {
            &[Mechanism::ScramSha512]
        }
    }

    /// Handles the request in `frame`. A request that is not part of authentication gets no
    /// response.
    pub(super) async fn step(&mut self, frame: Bytes) -> Result<LoginAction, ConnectionError> {
        self.requests = self.requests.saturating_add(1);
        if self.requests > MAX_REQUESTS {
            return Err(ConnectionError::Login("the exchange has too many requests"));
        }

        let mut reader = Reader::new(frame);
        let header = RequestHeader::decode(&mut reader).map_err(ConnectionError::Header)?;
        match header.api_key {
            ApiVersionsRequest::API_KEY => {
                let frame =
                    answer_api_versions(&self.metrics, self.peer, true, &header, &mut reader)?;
                frame
                    .map(LoginAction::Respond)
                    .ok_or(ConnectionError::Unwritable)
            }
            SaslHandshakeRequest::API_KEY => {
                let request: SaslHandshakeRequest = decode_body(&header, &mut reader)?;
                self.handshake(&header, &request)
            }
            SaslAuthenticateRequest::API_KEY => {
                let request: SaslAuthenticateRequest = decode_body(&header, &mut reader)?;
                self.authenticate(&header, &request.auth_bytes.0).await
            }
            api_key => Err(ConnectionError::NotLoggedIn { api_key }),
        }
    }

    fn handshake(
        &mut self,
        header: &RequestHeader,
        request: &SaslHandshakeRequest,
    ) -> Result<LoginAction, ConnectionError> {
        let offered = self.mechanisms();
        let requested = offered
            .iter()
            .find(|offered| offered.name() == &*request.mechanism);
        self.state = match requested {
            Some(Mechanism::Plain) => State::Plain,
            Some(_) => State::Scram,
            None => State::Mechanism,
        };

        let error_code = match requested {
            // After a handshake of version 0, messages would come without Kafka's frames. No client
            // does that any more (KIP-152).
            Some(_) if header.version == 0 => ErrorCode::UNSUPPORTED_VERSION,
            Some(_) => ErrorCode::NONE,
            None => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
        };

        let response = SaslHandshakeResponse {
            error_code,
            mechanisms: offered.iter().map(|known| known.name().into()).collect(),
        };
        encode_response::<SaslHandshakeRequest>(&response, header.version, header.correlation_id)
            .map(LoginAction::Respond)
            .map_err(|_| ConnectionError::Unwritable)
    }

    async fn authenticate(
        &mut self,
        header: &RequestHeader,
        message: &[u8],
    ) -> Result<LoginAction, ConnectionError> {
        match std::mem::replace(&mut self.state, State::Mechanism) {
            State::Mechanism => Err(ConnectionError::Login("no SASL mechanism was selected")),
            State::Plain => self.plain(header, message).await,
            State::Scram => self.challenge(header, message).await,
            State::Proof {
                server,
                user,
                is_known,
            } => match server.verify(message) {
                Ok(last) if is_known => self.accept(header, &user, last),
                _ => refuse(header),
            },
        }
    }

    async fn plain(
        &self,
        header: &RequestHeader,
        message: &[u8],
    ) -> Result<LoginAction, ConnectionError> {
        let Ok(login) = plain::decode(message) else {
            return refuse(header);
        };

        let (credential, is_known) = self.credential(&login.username).await;
        let Ok(_permit) = HASHING.acquire().await else {
            return refuse(header);
        };

        let name = login.username.clone();
        let is_correct =
            tokio::task::spawn_blocking(move || credential.verify_password(&login.password))
                .await
                .unwrap_or(false);
        if is_correct && is_known {
            self.accept(header, &name, Vec::new())
        } else {
            refuse(header)
        }
    }

    async fn challenge(
        &mut self,
        header: &RequestHeader,
        message: &[u8],
    ) -> Result<LoginAction, ConnectionError> {
        let Ok((mut server, user)) = ScramServer::start(ScramHash::Sha512, message) else {
            return refuse(header);
        };

        let (credential, is_known) = self.credential(&user).await;
        let nonce = BASE64_STANDARD_NO_PAD.encode(rand::random::<[u8; 24]>());
        let Ok(challenge) = server.challenge(&credential, &nonce) else {
            return refuse(header);
        };

        self.state = State::Proof {
            server: Box::new(server),
            user,
            is_known,
        };
        challenge_response(header, challenge).map(LoginAction::Respond)
    }

    /// The credential to check a password against, and whether the user exists. An unknown user
    /// gets a credential that no password matches.
    async fn credential(&self, name: &str) -> (ScramCredential, bool) {
        // If the file cannot be read now, the previous users remain. There always are some, because
        // the listener does not start without users.
        let users = self.users.current().await.unwrap_or_default();
        let known = users
            .get(name)
            .and_then(|user| user.credential.clone())
            .filter(|credential| credential.hash() == ScramHash::Sha512);
        match known {
            Some(credential) => (credential, true),
            None => (users.credential_of_nobody(name), false),
        }
    }

    fn accept(
        &self,
        header: &RequestHeader,
        name: &str,
        last: Vec<u8>,
    ) -> Result<LoginAction, ConnectionError> {
        match Access::of(name, &self.users) {
            Some(access) => Ok(LoginAction::Accept(
                challenge_response(header, last)?,
                access,
            )),
            None => refuse(header),
        }
    }
}

fn challenge_response(
    header: &RequestHeader,
    message: Vec<u8>,
) -> Result<SegmentedFrame, ConnectionError> {
    let response = SaslAuthenticateResponse {
        auth_bytes: AuthBytes(message.into()),
        ..SaslAuthenticateResponse::default()
    };
    encode(header, &response)
}

/// Rejects the authentication, with the same message for every cause.
fn refuse(header: &RequestHeader) -> Result<LoginAction, ConnectionError> {
    let response = SaslAuthenticateResponse {
        error_code: ErrorCode::SASL_AUTHENTICATION_FAILED,
        error_message: Some("authentication failed".into()),
        ..SaslAuthenticateResponse::default()
    };
    let error = ConnectionError::Login("invalid username or password");
    Ok(LoginAction::Refuse(encode(header, &response)?, error))
}

fn encode(
    header: &RequestHeader,
    response: &SaslAuthenticateResponse,
) -> Result<SegmentedFrame, ConnectionError> {
    encode_response::<SaslAuthenticateRequest>(response, header.version, header.correlation_id)
        .map_err(|_| ConnectionError::Unwritable)
}
