//! Makes a connection that is ready for requests: a stream, TLS over it, the broker's versions and
//! the login. Must not keep connections or decide when to retry.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use truemirror_config::{CloudProvider, Oauth, Sasl, Security, ToSecurity, TokenOrigin};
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

/// The most bytes that rustls encrypts for one write to the socket. Its default is 64 KiB. It frees
/// them when they are written.
const TLS_WRITE_BYTES: usize = 256 * 1024;

/// How connections are secured: with TLS or not, with a login or not. Cheap to clone. Clones share
/// the certificate files and the pauses after refused logins.
#[derive(Clone, Debug, Default)]
pub struct Secured {
    tls: Option<TlsClient>,
    login: Option<Arc<Login>>,
    /// [`truemirror_config::Security::principal`]; `None` for the default.
    principal: Option<Arc<str>>,
    has_iam: bool,
    /// The view belongs to a cluster, but the released `ClusterOptions` cannot get another field.
    pub(crate) view: Arc<View>,
    /// It is here for the same reason. `None` if the configuration has no words for the cluster.
    pub(crate) label: Option<Arc<Label>>,
    /// The cluster has answered one of the handles that share these settings.
    pub(crate) had_contact: Arc<AtomicBool>,
}

impl Secured {
    /// Takes the settings of the configuration. `whose` names the connections in the log. `on_read`
    /// receives the facts of our own certificate. `limit` is the time limit of a request for a
    /// token. Reads no file before the first connection.
    pub fn new(
        security: &impl ToSecurity,
        whose: &str,
        limit: Duration,
        on_read: CertificateCallback,
    ) -> Self {
        let security = security.to_security();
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

    /// Like `new`, for a command. A command has no metrics, so nothing receives the facts of the
    /// certificate.
    pub fn for_command(security: &impl ToSecurity, whose: &str, limit: Duration) -> Self {
        Self::new(security, whose, limit, Arc::new(|_| {}))
    }

    /// The same for the source of one mirror.
    #[doc(hidden)]
    pub fn with_prefix(self, prefix: &TopicPrefix) -> Self {
        Self {
            view: Arc::new(View::new(prefix.clone())),
            ..self
        }
    }

    /// The same, and errors of the cluster have its name and the files of `security`.
    #[doc(hidden)]
    pub fn with_label(self, name: Option<&str>, security: &Security) -> Self {
        let label = Label::new(name, security);
        Self {
            label: (label != Label::default()).then(|| Arc::new(label)),
            ..self
        }
    }

    /// True if connections have neither TLS nor a login.
    pub(crate) const fn is_plaintext(&self) -> bool {
        self.tls.is_none() && self.login.is_none()
    }

    /// True if the login is that of Amazon MSK with IAM. A policy grants its rights, and ACLs have
    /// no effect.
    #[doc(hidden)]
    pub const fn has_iam(&self) -> bool {
        self.has_iam
    }

    /// Our principal, if the broker does not map principals. `None` if only the broker knows it.
    #[doc(hidden)]
    pub fn principal(&self) -> Option<String> {
        let configured = self.principal.as_deref().unwrap_or("User:ANONYMOUS");
        // `User:<...>` is a placeholder for a name that the configuration does not have.
        if !configured.starts_with("User:<") {
            return Some(configured.to_owned());
        }

        // A login decides the principal, also if we have a certificate.
        if self.login.is_some() {
            return None;
        }
        let tls = self.tls.as_ref()?;
        Some(format!("User:{}", tls.subject()?))
    }

    /// True if connections have no login.
    pub(crate) const fn has_no_login(&self) -> bool {
        self.login.is_none()
    }

    /// The last login that was held up, unless another one has succeeded since.
    pub(crate) fn held_up_login(&self) -> Option<HeldUpLogin> {
        self.login.as_ref()?.held_up.last()
    }

    /// The value in which the logins note that a broker lives; `None` without a login.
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

    /// Makes a connection over `stream` and logs in. The tasks of the connection belong to `tasks`.
    /// Each request has the time limit `limit`.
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

    /// A TLS error can show only at the first request. It is then reported in place of the lost
    /// connection.
    fn setup_error(&self, address: &Address, source: RequestError) -> ConnectError {
        if let Some(LostReason::Io(error)) = source.lost_reason()
            && let Some(source) = self.tls.as_ref().and_then(|tls| tls.later(error))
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
            .connect(address)
            .await?;
        self.establish(stream, address, options, tasks, limit).await
    }
}

/// Makes TLS streams over TCP. The handshake has the same time limit as a TCP connection.
#[derive(Debug)]
struct TlsOver {
    tcp: TcpConnector,
    tls: TlsClient,
}

impl Connect for TlsOver {
    fn connect<'a>(
        &'a self,
        address: &'a Address,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        self.connect_closing(address, Closing::Graceful)
    }

    fn connect_closing<'a>(
        &'a self,
        address: &'a Address,
        closing: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        Box::pin(async move {
            let stream = ReadAhead::new(self.tcp.connect_closing(address, closing).await?);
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
