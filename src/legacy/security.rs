//! Keeps the released Rust API working: wrappers for TLS, secrets and SASL authentication that take
//! the released configuration types and delegate to the current (`plain`) implementation.

use std::time::Duration;
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{client, server};
use truemirror_security::{
    self as plain, CertificateCallback, CertificateFacts, FileError, Secret, SecretError, TlsError,
};

use super::config::security::{ClientTls, Sasl, SecretSource, ServerTls};

/// Reads the secret at `source`, without the line break at the end of a file. Blocks while the file
/// system does.
///
/// # Errors
/// See [`SecretError`].
pub fn read_secret(source: &SecretSource) -> Result<Secret, SecretError> {
    match source.keytab() {
        Some(keytab) => Err(SecretError::NotASecret {
            path: keytab.file,
            what: "it is a keytab",
        }),
        None => plain::read_secret(&source.clone().into()),
    }
}

/// Makes TLS connections to servers.
#[derive(Clone, Debug)]
pub struct TlsClient(plain::TlsClient);

impl TlsClient {
    /// `whose` names the connections in the log. Reads no file before the first connection.
    pub fn new(whose: &str, tls: &ClientTls, on_read: CertificateCallback) -> Self {
        Self(plain::TlsClient::new(whose, &tls.clone().into(), on_read))
    }

    /// Makes a TLS stream to `host` over `stream`. The certificate must be for that host, unless
    /// the configuration switches this check off. Has no deadline of its own.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub async fn connect<S>(&self, host: &str, stream: S) -> Result<client::TlsStream<S>, TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.0.connect(host, stream).await
    }

    /// Explains an error on one of our TLS streams after the handshake; `None` if TLS did not cause
    /// it. With TLS 1.3, a server rejects our certificate only after the handshake.
    pub fn later(&self, error: &io::Error) -> Option<TlsError> {
        self.0.later(error)
    }
}

/// Accepts TLS connections from clients.
#[derive(Clone, Debug)]
pub struct TlsServer(pub(super) plain::TlsServer);

impl TlsServer {
    /// `whose` names the port in the log.
    ///
    /// # Errors
    /// If the files cannot be used now. If a later change breaks them, the old files stay in force.
    pub fn new(
        whose: &str,
        tls: &ServerTls,
        on_read: CertificateCallback,
    ) -> Result<Self, FileError> {
        plain::TlsServer::new(whose, &tls.clone().into(), on_read).map(Self)
    }

    /// Makes a TLS stream over a connection of a client. Has no deadline of its own.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub async fn accept<S>(&self, stream: S) -> Result<server::TlsStream<S>, TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.0.accept(stream).await
    }

    /// The name and expiry date of the certificate that the client presented; `None` if it
    /// presented none.
    pub fn shown<S>(stream: &server::TlsStream<S>) -> Option<CertificateFacts> {
        plain::TlsServer::shown(stream)
    }
}

/// How to authenticate to the brokers of one cluster.
pub struct Login(truemirror_kafka::network::login::Login);

impl Login {
    /// Takes the settings from the configuration. Reads no file before the first authentication.
    /// `timeout` limits a request for a token.
    pub fn new(sasl: &Sasl, whose: &str, timeout: Duration) -> Self {
        let sasl = sasl.clone().into();
        Self(truemirror_kafka::network::login::Login::new(
            &sasl, whose, timeout,
        ))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
