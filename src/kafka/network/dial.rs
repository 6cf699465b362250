//! Sets up a connection that is ready for requests: TCP, then TLS, then ApiVersions, then SASL
//! authentication. `Secured` holds the TLS and SASL settings for this. Pooling and retries are up
//! to the caller.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use truemirror_config::{CloudProvider, Oauth, Sasl, Security, TokenOrigin};
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_security::{CertificateCallback, TlsClient};

use crate::network::connect::{
    Address, BoxStream, ByteStream, Closing, Connect, ConnectError, TcpConnector,
};
use crate::network::connection::{Connection, ConnectionOptions, LostReason, RequestError};
use crate::network::label::Label;
use crate::network::login::held_up::HeldUpLogin;
use crate::network::login::{Login, log_in};
use crate::network::read_ahead::ReadAhead;
use crate::network::sign_of_life::SignOfLife;
use crate::network::view::View;

/// The maximum number of bytes that rustls encrypts for one write to the socket. Its default is 64
/// KiB. It frees them once they are written.
const TLS_WRITE_BYTES: usize = 256 * 1024;

/// How connections are secured: optionally with TLS, and optionally with SASL. Cheap to clone.
/// Clones share the certificate files and the backoff after failed authentication.
#[derive(Clone, Debug, Default)]
pub struct Secured {
    tls: Option<TlsClient>,
    login: Option<Arc<Login>>,
    /// [`truemirror_config::Security::principal`]; `None` for the default.
    principal: Option<Arc<str>>,
    has_iam: bool,
    /// Translates topic names in requests and responses if the mirror has a topic prefix.
    pub(crate) view: Arc<View>,
    /// The names of the cluster and its files, for error messages. `None` if the configuration
    /// provides no name or file to mention.
    pub(crate) label: Option<Arc<Label>>,
    /// True once the cluster has responded to one of the handles that share these settings.
    pub(crate) had_contact: Arc<AtomicBool>,
}

impl Secured {
    /// Takes the settings from the configuration. `whose` names the connections in the log.
    /// `on_read` receives the details of our own certificate. `limit` is the timeout for a token
    /// request. No file is read before the first connection.
    pub fn new(
        security: &Security,
        whose: &str,
        limit: Duration,
        on_read: CertificateCallback,
    ) -> Self {
        let tls = security.tls.as_ref();
        let sasl = security.sasl.as_ref();
        Self {
            principal: Some(security.principal().into()),
            view: Arc::default(),
            label: None,
            had_contact: Arc::default(),
            has_iam: matches!(
                sasl,
                Some(Sasl::OauthBearer(Oauth {
                    token: TokenOrigin::Cloud(CloudProvider::Aws(_)),
                    ..
                }))
            ),
            tls: tls.map(|tls| TlsClient::new(whose, tls, on_read)),
            login: sasl.map(|sasl| Arc::new(Login::new(sasl, whose, limit))),
        }
    }

    /// Like `new`, for a command. A command has no metrics, so nothing receives the details of the
    /// certificate.
    pub fn for_command(security: &Security, whose: &str, limit: Duration) -> Self {
        Self::new(security, whose, limit, Arc::new(|_| {}))
    }

    /// Applies the prefix that a mirror adds to topic names, for connections to its source. Callers
    /// then use the prefixed names, and the connections translate them.
    pub fn with_prefix(self, prefix: &TopicPrefix) -> Self {
        Self {
            view: Arc::new(View::new(prefix.clone())),
            ..self
        }
    }

    /// Makes the cluster's errors mention its name and the files of `security`.
    pub fn with_label(self, name: Option<&str>, security: &Security) -> Self {
        let label = Label::new(name, security);
        Self {
            label: (label != Label::default()).then(|| Arc::new(label)),
            ..self
        }
    }

    /// True if connections use neither TLS nor SASL.
    pub(crate) const fn is_plaintext(&self) -> bool {
        self.tls.is_none() && self.login.is_none()
    }

    /// True for Amazon MSK with IAM authentication. Permissions then come from an IAM policy, and
    /// ACLs have no effect.
    pub const fn has_iam(&self) -> bool {
        self.has_iam
    }

    /// Our principal, if the broker does not map principals. `None` if only the broker knows it.
    pub fn principal(&self) -> Option<String> {
        let configured = self.principal.as_deref().unwrap_or("User:ANONYMOUS");
        // `User:<...>` is a placeholder for a name that the configuration does not have.
        if !configured.starts_with("User:<") {
            return Some(configured.to_owned());
        }

        // SASL determines the principal, even if we also have a certificate.
        if self.login.is_some() {
            return None;
        }
        let tls = self.tls.as_ref()?;
        Some(format!("User:{}", tls.subject()?))
    }

    /// True if connections do not use SASL.
    pub(crate) const fn has_no_login(&self) -> bool {
        self.login.is_none()
    }

    /// The last authentication attempt that failed or is stuck, unless a later one has succeeded.
    pub(crate) fn held_up_login(&self) -> Option<HeldUpLogin> {
        self.login.as_ref()?.held_up.last()
    }

    /// Where authentication attempts record that a broker is alive. `None` without SASL.
    pub(crate) fn sign_of_life(&self) -> Option<SignOfLife> {
        Some(self.login.as_ref()?.held_up.sign_of_life.clone())
    }

    /// The connector that puts TLS over `tcp`, if TLS is configured.
    pub(crate) fn connector(&self, tcp: TcpConnector) -> Arc<dyn Connect> {
        match &self.tls {
            None => Arc::new(tcp),
            Some(tls) => Arc::new(TlsOver {
                tcp,
                tls: tls.clone(),
            }),
        }
    }

    /// Sets up a connection over `stream` and authenticates. The tasks of the connection belong to
    /// `tasks`. Each request has the time limit `limit`.
    pub(crate) async fn establish(
        &self,
        stream: impl ByteStream,
        address: &Address,
        options: ConnectionOptions,
        tasks: &TaskTracker,
        limit: Duration,
    ) -> Result<Connection, ConnectError> {
        let connection = Connection::establish(stream, &address.to_string(), options, tasks, limit)
            .await
            .map_err(|source| self.setup_error(address, source))?;

        if let Some(login) = &self.login {
            log_in(login, &connection, limit, tasks)
                .await
                .map_err(|source| {
                    connection.close();
                    ConnectError::Login {
                        address: address.clone(),
                        source: Box::new(source),
                    }
                })?;
        }
        Ok(connection.with_view(&self.view))
    }

    /// Converts the error of the first request on a connection. A TLS error may only surface at
    /// that request. It is then reported instead of the lost connection.
    fn setup_error(&self, address: &Address, source: RequestError) -> ConnectError {
        if let Some(LostReason::Io(error)) = source.lost_reason()
            && let Some(source) = self.tls.as_ref().and_then(|tls| tls.explain(error))
        {
            return ConnectError::Tls {
                address: address.clone(),
                source,
            };
        }
        ConnectError::Setup {
            address: address.clone(),
            source,
        }
    }

    /// Connects to `address`. Each step has the time limit `limit`.
    ///
    /// # Errors
    /// The reason why there is no connection.
    pub async fn dial(
        &self,
        address: &Address,
        options: ConnectionOptions,
        tasks: &TaskTracker,
        limit: Duration,
    ) -> Result<Connection, ConnectError> {
        let stream = self
            .connector(TcpConnector::new(limit, None))
            .connect(address, Closing::Graceful)
            .await?;
        self.establish(stream, address, options, tasks, limit).await
    }
}

/// Opens TLS streams over TCP. The handshake has the same time limit as the TCP connection.
struct TlsOver {
    tcp: TcpConnector,
    tls: TlsClient,
}

impl Connect for TlsOver {
    fn connect<'a>(
        &'a self,
        address: &'a Address,
        closing: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        Box::pin(async move {
            let stream = ReadAhead::new(self.tcp.connect(address, closing).await?);
            let after = self.tcp.connect_timeout;
            let secured = timeout(after, self.tls.connect(&address.host, stream)).await;
            match secured {
                Ok(Ok(mut stream)) => {
                    let (_, session) = stream.get_mut();
                    session.set_buffer_limit(Some(TLS_WRITE_BYTES));
                    let stream: BoxStream = Box::new(stream);
                    Ok(stream)
                }
                Ok(Err(source)) => Err(ConnectError::Tls {
                    address: address.clone(),
                    source,
                }),
                Err(_) => Err(ConnectError::NoHandshake {
                    address: address.clone(),
                    after,
                }),
            }
        })
    }
}
