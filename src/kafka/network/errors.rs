//! The error types of the network layer: lost connections, failed requests, failed connection
//! attempts, failed SASL authentication (`LoginError`) and failed token requests. They are in one
//! module because they contain each other. The helpers classify them, for example as retriable or
//! as proof that a broker is alive.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use reqwest::StatusCode;
use truemirror_domain::address::Address;
use truemirror_domain::types::BrokerId;
use truemirror_security::{SecretError, TlsError};
use truemirror_wire::bounded::{DecodeError, EncodeError};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::FrameLengthError;
use truemirror_wire::sasl::{Mechanism, ScramError};

use super::http::HttpError;

/// Why a connection has ended.
#[derive(Debug, thiserror::Error)]
pub enum LostReason {
    /// We closed the connection, or its last handle was dropped.
    #[error("closed locally")]
    Closed,
    /// The broker closed the connection.
    #[error("closed by the broker")]
    ClosedByPeer,
    /// The network failed.
    #[error("network error")]
    Io(#[source] io::Error),
    /// A request timed out.
    #[error("{api} timed out after {after:?}")]
    TimedOut {
        /// The request.
        api: &'static str,
        /// Its time limit.
        after: Duration,
    },
    /// The broker sent a frame with an invalid length.
    #[error("invalid frame length")]
    Length(#[source] FrameLengthError),
    /// The peer speaks another protocol.
    #[error("the response is in {0}")]
    OtherProtocol(&'static str),
    /// A response arrived that belongs to no request, or not to the next one.
    #[error("received response {answered} while expecting {expected:?}")]
    Unexpected {
        /// The correlation id of the response.
        answered: i32,
        /// The correlation id of the next request; `None` if no request waits.
        expected: Option<i32>,
    },
    /// The frame is too short for a header.
    #[error("invalid response header")]
    Header(#[source] DecodeError),
    /// Re-authentication failed. Brokers with `connections.max.reauth.ms` end a session that is not
    /// renewed in time.
    #[error("re-authentication failed")]
    Login(#[source] Arc<LoginError>),
    /// The task of the connection was stopped.
    #[error("the process is shutting down")]
    Stopped,
}

/// The broker and truemirror support no common version of an API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{api}: truemirror supports versions {min} to {max}, the broker {}",
    .broker.map_or_else(
        || "does not support this API".to_owned(),
        |(min, max)| format!("{min} to {max}")
    )
)]
pub struct UnsupportedVersion {
    /// The API.
    pub api: &'static str,
    /// Our lowest version.
    pub min: i16,
    /// Our highest version.
    pub max: i16,
    /// The broker's range; `None` if it does not list the API.
    pub broker: Option<(i16, i16)>,
}

/// Why a request has no response.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    /// The connection was lost before the request was sent.
    #[error("{api} was not sent: the connection is closed")]
    NotSent {
        /// The request.
        api: &'static str,
        /// Why the connection was lost.
        #[source]
        reason: Arc<LostReason>,
    },
    /// The connection was lost while the request was in flight.
    #[error("the connection was lost before the response to {api}")]
    Lost {
        /// The request.
        api: &'static str,
        /// Why the connection was lost.
        #[source]
        reason: Arc<LostReason>,
    },
    /// The broker did not respond in time.
    #[error("{api} timed out after {after:?}")]
    TimedOut {
        /// The request.
        api: &'static str,
        /// Its time limit.
        after: Duration,
    },
    /// The broker and truemirror support no common version. Nothing was sent.
    #[error(transparent)]
    UnsupportedVersion(#[from] UnsupportedVersion),
    /// The response cannot be decoded.
    #[error("cannot parse the response to {api} version {version}")]
    Decode {
        /// The request.
        api: &'static str,
        /// The version of the request.
        version: i16,
        /// The decoding error.
        #[source]
        source: DecodeError,
    },
    /// The request cannot be encoded. Nothing was sent.
    #[error("{api} cannot be written")]
    Encode {
        /// The request.
        api: &'static str,
        /// The encoding error.
        #[source]
        source: EncodeError,
    },
    /// A Produce with acks = 0 gets no response, so its outcome would stay unknown. Nothing was
    /// sent.
    #[error("Produce with acks = 0 is never answered and not sent")]
    NoAnswerAsked,
    /// Too many requests wait for responses. Nothing was sent.
    #[error("{api} was not sent: {in_flight} requests are in flight on this connection")]
    QueueFull {
        /// The request.
        api: &'static str,
        /// The number of requests that wait.
        in_flight: usize,
    },
}

impl RequestError {
    /// True if the broker may have executed the request. False if it was certainly not sent.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::Lost { .. } | Self::TimedOut { .. } | Self::Decode { .. } => true,
            Self::NotSent { .. }
            | Self::UnsupportedVersion(_)
            | Self::Encode { .. }
            | Self::NoAnswerAsked
            | Self::QueueFull { .. } => false,
        }
    }

    /// Why the connection was lost, if that is why there is no response.
    pub fn lost_reason(&self) -> Option<&LostReason> {
        match self {
            Self::NotSent { reason, .. } | Self::Lost { reason, .. } => Some(reason),
            _ => None,
        }
    }

    /// True if the connection cannot be used any more.
    pub fn connection_lost(&self) -> bool {
        matches!(
            self,
            Self::NotSent { .. } | Self::Lost { .. } | Self::TimedOut { .. }
        )
    }
}

/// Why there is no connection to a broker.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The host name cannot be resolved.
    #[error("cannot resolve {host}")]
    Resolve {
        /// The name.
        host: Arc<str>,
        /// The resolver's error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The host name has no addresses.
    #[error("{host} has no addresses")]
    NoAddress {
        /// The name.
        host: Arc<str>,
    },
    /// The TCP connection failed.
    #[error("cannot connect to {address}")]
    Tcp {
        /// Name and address.
        address: String,
        /// The operating system's error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The address did not respond in time.
    #[error("{address} did not respond within {after:?}")]
    TimedOut {
        /// Name and address.
        address: String,
        /// The time limit.
        after: Duration,
    },
    /// The connection is open, but the broker did not respond to ApiVersions.
    #[error("{address} accepts connections but does not respond to Kafka requests")]
    Setup {
        /// The address of the broker.
        address: Address,
        /// The error of the first request.
        #[source]
        source: RequestError,
    },
    /// The TLS handshake failed.
    #[error("no TLS connection to {address}")]
    Tls {
        /// The address of the broker.
        address: Address,
        /// The cause.
        #[source]
        source: TlsError,
    },
    /// The broker did not respond to the first message of the TLS handshake.
    #[error(
        "{address} did not respond to the TLS handshake within {after:?}: this port probably does \
         not use TLS; set protocol to PLAINTEXT or SASL_PLAINTEXT, or use the port of its SSL \
         listener"
    )]
    NoHandshake {
        /// The address of the broker.
        address: Address,
        /// The time limit.
        after: Duration,
    },
    /// Authentication failed.
    #[error("cannot authenticate with {address}")]
    Login {
        /// The address of the broker.
        address: Address,
        /// The cause.
        #[source]
        source: Box<LoginError>,
    },
    /// The broker belongs to another cluster. No more requests are sent to it.
    #[error(
        "{address} belongs to cluster {found}, not to cluster {expected}: correct \
         advertised.listeners of the broker that has this address, or the bootstrap server, or the \
         proxy that forwards the address. If the cluster was rebuilt, set its cluster_id = \
         \"{found}\" in the configuration, and restart the processes at its site"
    )]
    AnotherCluster {
        /// The address of the broker.
        address: Address,
        /// The id of the cluster that was expected.
        expected: Arc<str>,
        /// The cluster id of the response; "none" if it has none.
        found: Arc<str>,
    },
    /// The connection may have reached another broker of the cluster.
    #[error(
        "{address} does not lead to broker {id} alone: give each broker its own address in \
         advertised.listeners, and in the proxy that forwards it"
    )]
    AnotherBroker { address: Address, id: BrokerId },
    /// Metadata does not name this broker.
    #[error("broker {id} is not in the cluster's metadata")]
    UnknownBroker {
        /// The broker.
        id: BrokerId,
    },
    /// None of the known brokers and bootstrap servers could be reached.
    #[error("no connection to any broker")]
    Nobody {
        /// The number of addresses that were tried.
        tried: usize,
        /// The first authentication error, or else the error of the last attempt.
        #[source]
        last: Option<Box<Self>>,
    },
    /// The client of the cluster was closed.
    #[error("the client of this cluster is closed")]
    Closed,
}

impl ConnectError {
    /// The error of the one address that is representative of all that were tried.
    pub fn decisive(&self) -> &Self {
        match self {
            Self::Nobody {
                last: Some(last), ..
            } => last.decisive(),
            error => error,
        }
    }
}

/// True if the host refused the connection. In contrast, an unreachable network or a lack of file
/// descriptors says nothing about the broker.
pub fn is_connection_refused(error: &ConnectError) -> bool {
    match error.decisive() {
        ConnectError::Tcp { source, .. } => source.kind() == io::ErrorKind::ConnectionRefused,
        _ => false,
    }
}

/// True if a broker responded to ApiVersions, and authentication then failed for a reason other
/// than a missing response.
pub fn is_login_failure(error: &ConnectError) -> bool {
    match error.decisive() {
        ConnectError::Login { source, .. } => !source.is_no_response(),
        _ => false,
    }
}

/// True if a server responded to the TLS handshake, and one side rejected the other. Other TLS
/// errors can come from a proxy in front of a dead cluster.
pub fn is_certificate_failure(error: &ConnectError) -> bool {
    matches!(
        error.decisive(),
        ConnectError::Tls {
            source: TlsError::Certificate { .. } | TlsError::Refused { .. },
            ..
        }
    )
}

/// True if a broker is alive, and only authentication or a certificate has failed.
pub fn is_access_failure(error: &ConnectError) -> bool {
    is_login_failure(error) || is_certificate_failure(error)
}

/// Why SASL authentication failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoginError {
    /// The password or the token file cannot be read.
    #[error("cannot read the secret for authentication")]
    Secret(#[source] Arc<SecretError>),
    /// No token could be obtained.
    #[error("cannot get a token for authentication")]
    Token(#[source] Arc<TokenError>),
    /// No KDC is responding, and no earlier ticket is still valid.
    #[error(
        "GSSAPI authentication as {principal} failed: no KDC responds over TCP ({failures}): \
         restore one, or specify another one in krb5.conf or kerberos_kdcs"
    )]
    NoKdc {
        /// Our principal.
        principal: String,
        /// Each KDC with its error.
        failures: String,
    },
    /// The listener does not use SASL.
    #[error(
        "this listener does not use SASL: set protocol to PLAINTEXT or SSL, or use the port of its \
         SASL listener"
    )]
    NotAsked,
    /// The broker does not offer the configured mechanism.
    #[error(
        "the broker does not offer {mechanism}, only {offered}: {}",
        mechanism_remedy(offered)
    )]
    Mechanism {
        /// The configured mechanism.
        mechanism: Mechanism,
        /// The mechanisms that the broker offers.
        offered: String,
    },
    /// The broker rejected the credentials.
    #[error(
        "{mechanism} authentication as {user:?} was rejected{words}: check the username and the \
         secret, and that the user has {mechanism} credentials on the cluster{stray_space}"
    )]
    Refused {
        /// The mechanism.
        mechanism: Mechanism,
        /// The user name.
        user: String,
        /// The broker's message or error code, as ` (message)` or ` with CODE`.
        words: String,
        /// See `Secret::stray_space`.
        stray_space: &'static str,
    },
    /// The last attempt was rejected a moment ago. The next one is delayed, so that the broker does
    /// not lock the account.
    #[error(
        "waiting {} s before authenticating again, because the last attempt failed: {last}",
        pause.as_secs_f64().ceil()
    )]
    Paused {
        /// The remaining delay.
        pause: Duration,
        /// Why the last attempt failed.
        last: Arc<Self>,
    },
    /// The broker does not prove that it knows the password, or its message is not valid SCRAM.
    #[error("{mechanism}: the broker cannot be trusted")]
    Scram {
        /// The mechanism.
        mechanism: Mechanism,
        /// The error in the broker's SCRAM message.
        #[source]
        source: ScramError,
    },
    /// The SASL message cannot be built, for example because of a character in the user name.
    #[error("{0}")]
    Message(String),
    /// The broker did not respond.
    #[error("no response to the authentication request")]
    Request(#[source] RequestError),
}

impl LoginError {
    /// True if the broker itself has not responded.
    pub(crate) const fn is_no_response(&self) -> bool {
        matches!(self, Self::Request(_))
    }

    /// True if another attempt on the same broker with the same secret would fail again.
    pub(crate) fn is_refusal(&self) -> bool {
        self.blames_secret() || matches!(self, Self::NotAsked | Self::Mechanism { .. })
    }

    /// True if the secret may be wrong. More attempts with it could lock the account.
    pub(crate) fn blames_secret(&self) -> bool {
        matches!(self, Self::Refused { .. } | Self::Scram { .. })
    }
}

/// The remedy for a broker that offers these mechanisms.
fn mechanism_remedy(offered: &str) -> &'static str {
    if offered.contains("AWS_MSK_IAM") {
        "set sasl_mechanism = \"OAUTHBEARER\" and oauth_provider = \"aws\""
    } else if offered == "GSSAPI" {
        "set sasl_mechanism to GSSAPI, with kerberos_principal and kerberos_keytab_file"
    } else {
        "set sasl_mechanism to one of these"
    }
}

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The client secret cannot be read.
    #[error("the client secret is missing")]
    Secret(#[from] SecretError),
    /// The endpoint did not respond to the HTTP request.
    #[error("the request for a token failed")]
    Http(#[from] HttpError),
    /// The endpoint rejected the request.
    #[error("the token endpoint {endpoint} rejected the request with {status}{words}")]
    Refused {
        /// Host and port.
        endpoint: String,
        /// The HTTP status.
        status: StatusCode,
        /// The endpoint's error code as ` (code)`, or an empty text.
        words: String,
    },
    /// The command returned no token.
    #[error("the command {command} returned no token: {words}")]
    Command {
        /// The program.
        command: String,
        /// The error message, with the command's standard error.
        words: String,
    },
    /// The endpoint accepted the request, but its response has no token.
    #[error("the response from the token endpoint {endpoint} has no access_token")]
    NoToken {
        /// Host and port.
        endpoint: String,
    },
    /// A setting, a file or a response for cloud authentication is unusable.
    #[error("{0}")]
    Cloud(String),
    /// The source of a cloud's credentials returned none.
    #[error("no credentials from {origin}")]
    Credentials {
        /// A description of the source.
        origin: String,
        /// The cause.
        #[source]
        source: Box<Self>,
    },
}

impl TokenError {
    /// Adds the source of credentials at which this error occurred.
    pub fn at(self, origin: &str) -> Self {
        Self::Credentials {
            origin: origin.to_owned(),
            source: Box::new(self),
        }
    }

    /// True if the same secret would be rejected again, and more attempts could lock the client.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::Refused { status, .. } => {
                status.is_client_error() && *status != StatusCode::TOO_MANY_REQUESTS
            }
            Self::Command { .. } => true,
            Self::Credentials { source, .. } => source.is_refusal(),
            _ => false,
        }
    }
}

/// True for a partition leader's errors that are retriable, either after a moment or on a new
/// leader.
pub fn is_retriable_leader_error(code: ErrorCode) -> bool {
    [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::LEADER_NOT_AVAILABLE,
        ErrorCode::REPLICA_NOT_AVAILABLE,
        ErrorCode::FENCED_LEADER_EPOCH,
        ErrorCode::UNKNOWN_LEADER_EPOCH,
        ErrorCode::OFFSET_NOT_AVAILABLE,
        ErrorCode::KAFKA_STORAGE_ERROR,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::UNKNOWN_TOPIC_ID,
        ErrorCode::INCONSISTENT_TOPIC_ID,
        ErrorCode::REQUEST_TIMED_OUT,
        ErrorCode::UNKNOWN_SERVER_ERROR,
    ]
    .contains(&code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_suggests_only_a_sasl_mechanism_that_truemirror_supports() {
        for (offered, wanted) in [
            (
                "GSSAPI, SCRAM-SHA-512",
                "set sasl_mechanism to one of these",
            ),
            ("GSSAPI", "kerberos_keytab_file"),
            ("OAUTHBEARER, AWS_MSK_IAM", "oauth_provider = \"aws\""),
        ] {
            let error = LoginError::Mechanism {
                mechanism: Mechanism::Plain,
                offered: offered.to_owned(),
            };
            assert!(error.to_string().contains(wanted), "{error}");
        }
    }
}
