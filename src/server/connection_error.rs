//! The reasons why truemirror's listener closes a connection, and how they are reported. Every
//! error is counted in a metric, but repeated errors are logged only once a minute, so that a
//! misbehaving client cannot flood the log.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;
use truemirror_metrics::Metrics;
use truemirror_security::{ConnectionLimitError, TlsError};
use truemirror_wire::bounded::DecodeError;
use truemirror_wire::frame::FrameLengthError;

/// Why the listener closes a peer's connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    /// A frame length below zero.
    #[error("invalid frame length {length}")]
    NegativeLength { length: i32 },
    /// A frame length above the limit.
    #[error(transparent)]
    Oversized(#[from] FrameLengthError),
    /// A TLS handshake on a plaintext listener.
    #[error(
        "this looks like TLS, but the listener does not use TLS; set security.protocol=PLAINTEXT \
         on the client"
    )]
    Tls,
    /// An HTTP request.
    #[error(
        "this looks like HTTP, but the listener uses the Kafka protocol; metrics and status are \
         served at http.bind"
    )]
    Http,
    /// A protocol other than TLS, or a failed handshake.
    #[error("TLS connection failed: {0}; the listener requires TLS ([listener.tls])")]
    TlsHandshake(TlsError),
    /// A TLS handshake that takes too long.
    #[error(
        "the TLS handshake did not complete within {after:?}; the listener requires TLS \
         ([listener.tls])"
    )]
    SlowHandshake { after: Duration },
    /// A request before authentication.
    #[error(
        "the client sent api key {api_key} without authenticating, which [listener.sasl] requires; \
         truemirror sent no response"
    )]
    NotLoggedIn { api_key: i16 },
    /// Authentication failed.
    #[error("authentication failed: {0}")]
    Login(&'static str),
    /// Authentication timed out.
    #[error("authentication did not complete within {after:?}")]
    SlowLogin { after: Duration },
    /// A user who was removed or changed after authenticating.
    #[error("user {user:?} was removed from the users file, or its roles or password have changed")]
    UserChanged { user: String },
    /// A response of ours that the requested version cannot express.
    #[error("cannot encode a response")]
    Unwritable,
    /// A request header that cannot be read.
    #[error("cannot parse the request header: {0}")]
    Header(DecodeError),
    /// An unsupported API.
    #[error(
        "api key {api_key} version {version} is not supported; this is not a Kafka broker, so \
         connect clients to a cluster instead"
    )]
    UnknownApi { api_key: i16, version: i16 },
    /// An unsupported version.
    #[error("{api} ({api_key}) version {version} is not supported")]
    UnsupportedVersion {
        api: &'static str,
        api_key: i16,
        version: i16,
    },
    /// A request body that cannot be read.
    #[error("cannot parse the body of {api} ({api_key}) version {version}: {source}")]
    Body {
        api: &'static str,
        api_key: i16,
        version: i16,
        source: DecodeError,
    },
    /// A frame that takes too long to arrive.
    #[error(
        "the client did not send a complete request within {after:?}: only {got} bytes arrived"
    )]
    SlowSender { after: Duration, got: usize },
    /// A response that the peer does not read in time.
    #[error("the client did not read a response within {after:?}")]
    SlowReader { after: Duration },
    /// More connections than limits.connections.
    #[error(
        "there are {limit} connections already (limits.connections). A new connection replaces \
         the oldest idle connection, or is closed if none is idle"
    )]
    Connections { limit: usize },
    /// More connections than one address may have.
    #[error(
        "this address has {limit} connections already; one address can use half of \
         limits.connections. A new connection replaces the oldest idle connection, or is closed \
         if none is idle"
    )]
    ConnectionsOfAddress { limit: usize },
}

impl From<ConnectionLimitError> for ConnectionError {
    fn from(none: ConnectionLimitError) -> Self {
        match none {
            ConnectionLimitError::AllTaken { limit } => Self::Connections { limit },
            ConnectionLimitError::AllOfAddress { limit } => Self::ConnectionsOfAddress { limit },
        }
    }
}

impl ConnectionError {
    /// The value of the label `reason`.
    pub(super) const fn label(&self) -> &'static str {
        match self {
            Self::NegativeLength { .. } => "negative_length",
            Self::Oversized(_) => "oversized",
            Self::Tls => "tls",
            Self::Http => "http",
            Self::TlsHandshake(_) => "tls_handshake",
            Self::SlowHandshake { .. } => "slow_handshake",
            Self::NotLoggedIn { .. } => "not_logged_in",
            Self::Login(_) => "login",
            Self::SlowLogin { .. } => "slow_login",
            Self::UserChanged { .. } => "user_changed",
            Self::Unwritable => "unwritable",
            Self::Header(_) => "header",
            Self::UnknownApi { .. } => "unknown_api",
            Self::UnsupportedVersion { .. } => "unsupported_version",
            Self::Body { .. } => "body",
            Self::SlowSender { .. } => "slow_sender",
            Self::SlowReader { .. } => "slow_reader",
            Self::Connections { .. } => "connections",
            Self::ConnectionsOfAddress { .. } => "connections_of_address",
        }
    }

    /// The API key and version of the request, if they are known.
    const fn call(&self) -> Option<(i16, i16)> {
        match self {
            Self::UnknownApi { api_key, version }
            | Self::UnsupportedVersion {
                api_key, version, ..
            }
            | Self::Body {
                api_key, version, ..
            } => Some((*api_key, *version)),
            _ => None,
        }
    }

    /// Finds the cause of a bad length field: often the peer speaks TLS or HTTP.
    pub(super) fn from_length_error(prefix: [u8; 4], error: FrameLengthError) -> Self {
        const METHODS: [&[u8; 4]; 8] = [
            b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"CONN", b"PRI ",
        ];
        match prefix {
            // Record type handshake, major version 3 (RFC 8446, 5.1).
            [0x16, 0x03, 0..=4, _] => Self::Tls,
            _ if METHODS.contains(&&prefix) => Self::Http,
            _ if error.length < 0 => Self::NegativeLength {
                length: error.length,
            },
            _ => Self::Oversized(error),
        }
    }
}

/// Logs errors, and remembers which were logged.
#[derive(Debug)]
pub(super) struct ErrorLog {
    metrics: Metrics,
    logged: Mutex<HashMap<Kind, Logged>>,
}

/// The peer's address, the reason and the API key. Errors of the same kind look identical in the
/// log.
type Kind = (IpAddr, &'static str, Option<i16>);

#[derive(Debug)]
struct Logged {
    at: Instant,
    /// The number of errors of this kind that were suppressed since then.
    untold: u64,
}

impl ErrorLog {
    /// Errors of the same kind are logged once in this time.
    const PAUSE: Duration = Duration::from_secs(60);

    /// The maximum number of kinds logged in this time, since a peer can make up any number of API
    /// keys.
    const MAX_KINDS: usize = 256;

    pub(super) fn new(metrics: Metrics) -> Self {
        Self {
            metrics,
            logged: Mutex::default(),
        }
    }

    /// Counts an error, and logs it unless its kind was logged just before.
    pub(super) fn record(&self, peer: SocketAddr, error: &ConnectionError) {
        let reason = error.label();
        self.metrics
            .listener_rejected
            .with_label_values(&[reason])
            .inc();
        let call = error.call();
        let kind = (peer.ip(), reason, call.map(|(api_key, _)| api_key));
        let Some(before) = self.should_log(kind, Instant::now()) else {
            return;
        };
        warn!(
            peer = %peer,
            reason,
            api_key = call.map(|(api_key, _)| api_key),
            version = call.map(|(_, version)| version),
            untold = before,
            "listener closed a connection: {error}"
        );
    }

    /// `None` if this error must not be logged. Otherwise the number of its kind that were not
    /// logged since the last time.
    fn should_log(&self, kind: Kind, now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock();
        let fresh = |logged: &Logged| now.duration_since(logged.at) < Self::PAUSE;
        if let Some(last) = logged.get_mut(&kind) {
            if fresh(last) {
                last.untold = last.untold.saturating_add(1);
                return None;
            }
            last.at = now;
            return Some(std::mem::take(&mut last.untold));
        }
        if logged.len() >= Self::MAX_KINDS {
            logged.retain(|_, logged| fresh(logged));
            if logged.len() >= Self::MAX_KINDS {
                return None;
            }
        }
        logged.insert(kind, Logged { at: now, untold: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(address: u32, key: i16) -> Kind {
        (IpAddr::V4(address.into()), "unknown_api", Some(key))
    }

    #[test]
    fn a_repeated_error_is_logged_once_a_minute_and_counted() {
        let error_log = ErrorLog::new(Metrics::new("0").unwrap());
        let start = Instant::now();
        assert_eq!(error_log.should_log(kind(1, 3), start), Some(0));
        for _ in 0..5 {
            assert_eq!(error_log.should_log(kind(1, 3), start), None);
        }
        assert_eq!(error_log.should_log(kind(1, 4), start), Some(0));
        assert_eq!(error_log.should_log(kind(2, 3), start), Some(0));
        let later = start + ErrorLog::PAUSE;
        assert_eq!(error_log.should_log(kind(1, 3), later), Some(5));
        assert_eq!(error_log.should_log(kind(1, 3), later), None);
    }

    #[test]
    fn the_number_of_error_kinds_remembered_for_log_throttling_is_limited() {
        let error_log = ErrorLog::new(Metrics::new("0").unwrap());
        let start = Instant::now();
        let logged = |now| {
            let should_log = |address| error_log.should_log(kind(address, 3), now);
            (0..10_000).filter_map(should_log).count()
        };
        assert_eq!(logged(start), ErrorLog::MAX_KINDS);
        let later = start + ErrorLog::PAUSE;
        assert_eq!(logged(later), ErrorLog::MAX_KINDS);
        assert!(error_log.logged.lock().len() <= ErrorLog::MAX_KINDS);
    }

    #[test]
    fn tls_and_http_are_recognised_in_a_length_field() {
        for (prefix, label) in [
            ([0xff, 0xff, 0xff, 0xff], "negative_length"),
            ([0x7f, 0xff, 0xff, 0xff], "oversized"),
            ([0x16, 0x03, 0x01, 0x00], "tls"),
            ([0x16, 0x09, 0x01, 0x00], "oversized"),
            (*b"GET ", "http"),
            (*b"POST", "http"),
            (*b"PRI ", "http"),
        ] {
            let length = i32::from_be_bytes(prefix);
            let error = FrameLengthError { length, max: 10 };
            assert_eq!(
                ConnectionError::from_length_error(prefix, error).label(),
                label,
                "{prefix:?}"
            );
        }
    }
}
