//! Wraps any stream in TLS, as client and as server. Reads certificates and keys again when their
//! files change. Must not open connections or authorize users.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    AlertDescription, CertificateError as Verdict, ClientConfig, RootCertStore, ServerConfig,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use truemirror_config::{ClientTls, Identity, Location, SecretSource, ServerTls};

use super::certificate::{CertificateFacts, has_locked_key, read_certificates, read_chain};
use super::store::Chain;
use super::subject::subject;
use super::trusted::{SelfSigned, Trusted};
use super::watched::{FileError, Watched};
use crate::trusted::{Outdated, is_version_1};

/// A callback that receives the name and the expiry date of our own certificate, each time it is
/// read.
pub type CertificateCallback = Arc<dyn Fn(&CertificateFacts) + Send + Sync>;

/// Why there is no TLS connection.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// Our certificate or key files cannot be used.
    #[error("the files for TLS cannot be used: {0}")]
    Files(FileError),
    /// The host is neither a name nor an address, so no certificate can match it.
    #[error("{host:?} is neither a host name nor an address, so that no certificate can be for it")]
    Host {
        /// The host as it was given.
        host: String,
    },
    /// The other side does not answer in TLS.
    #[error("the other side does not speak TLS there")]
    NotTls,
    /// The other side closes the connection during the handshake.
    #[error(
        "the other side closed the connection during the TLS handshake: it does not speak TLS \
         there, or it refuses the connection"
    )]
    Closed,
    /// The certificate of the other side is not valid.
    #[error("its certificate {why}")]
    Certificate {
        /// The reason why the certificate is invalid.
        why: String,
    },
    /// The other side refuses the handshake with a TLS alert.
    #[error("the other side refused the TLS handshake ({alert}): {why}")]
    Refused {
        /// The name of the alert.
        alert: String,
        /// The usual cause of this alert.
        why: &'static str,
    },
    /// The handshake fails for another reason.
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    /// The network fails during the handshake.
    #[error("network error in the TLS handshake: {0}")]
    Io(Arc<io::Error>),
}

impl TlsError {
    /// `shown` is true if we have a certificate to show. Without one, a refusal may mean that the
    /// server requires it.
    fn of(error: io::Error, shown: bool) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(found) => Self::of_rustls(found, shown),
            None => match error.kind() {
                io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe => Self::Closed,
                _ => Self::Io(Arc::new(error)),
            },
        }
    }

    fn of_rustls(error: &rustls::Error, shown: bool) -> Self {
        match error {
            rustls::Error::InvalidMessage(_) => Self::NotTls,
            rustls::Error::InvalidCertificate(verdict) => Self::Certificate {
                why: certificate_message(verdict),
            },
            rustls::Error::AlertReceived(alert) => Self::Refused {
                alert: format!("{alert:?}"),
                why: alert_message(*alert, shown),
            },
            other => Self::Handshake(other.to_string()),
        }
    }
}

fn certificate_message(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Expired | Verdict::ExpiredContext { .. } => {
            "has expired: renew it there, or look at this machine's clock".to_owned()
        }
        Verdict::NotValidYet | Verdict::NotValidYetContext { .. } => {
            "is not valid yet: look at the clocks of both machines".to_owned()
        }
        Verdict::UnknownIssuer => "is from an authority that is not trusted here: ca_file or the \
                                   trust store must hold the certificate of the authority that \
                                   issued it"
            .to_owned(),
        Verdict::NotValidForName => "is for another host".to_owned(),
        Verdict::NotValidForNameContext {
            expected,
            presented,
        } => format!(
            "is for another host: {} was asked for, it is for {}; correct the address (brokers \
             name theirs in advertised.listeners) or the certificate's names",
            expected.to_str(),
            if presented.is_empty() {
                "none".to_owned()
            } else {
                presented.join(", ")
            }
        ),
        Verdict::Revoked => "has been revoked".to_owned(),
        Verdict::Other(other) if other.0.is::<SelfSigned>() || other.0.is::<Outdated>() => {
            other.to_string()
        }
        other => format!("is not valid: {other}"),
    }
}

fn alert_message(alert: AlertDescription, shown: bool) -> &'static str {
    match alert {
        // Java sends `BadCertificate` where other servers send `CertificateRequired`.
        AlertDescription::CertificateRequired | AlertDescription::BadCertificate if !shown => {
            "it requires a client certificate: set cert_file and key_file, or keystore_file (in a \
             properties file: ssl.keystore.location)"
        }
        AlertDescription::CertificateExpired => "our certificate has expired",
        AlertDescription::UnknownCA => {
            "it does not trust the authority that issued our certificate"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRequired
        | AlertDescription::AccessDenied => "it does not take our certificate",
        AlertDescription::ProtocolVersion => {
            "it has no version of TLS in common with us (1.2, 1.3)"
        }
        AlertDescription::HandshakeFailure => {
            "it has no cipher in common with us, or requires a client certificate"
        }
        _ => "its log says why",
    }
}

/// Makes TLS connections to servers.
#[derive(Clone, Debug)]
pub struct TlsClient {
    config: Arc<Watched<ClientConfig>>,
    shows_certificate: bool,
}

impl TlsClient {
    /// `whose` names the connections in the log. Reads no file before the first connection.
    pub fn new(whose: &str, tls: &ClientTls, on_read: CertificateCallback) -> Self {
        let trusted = tls.ca_file.as_deref().map(Location::of);
        let mut files: Vec<PathBuf> = trusted.iter().flat_map(Location::files).collect();
        files.extend(tls.identity.iter().flat_map(identity_files));
        let shows_certificate = tls.identity.is_some();
        let tls = tls.clone();
        let what = format!("certificates for connections to {whose}");
        Self {
            shows_certificate,
            config: Arc::new(Watched::new(&what, files, move || {
                client_config(&tls, &on_read)
            })),
        }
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
        let config = self.config.current().await.map_err(TlsError::Files)?;
        let name = ServerName::try_from(host.to_owned()).map_err(|_| TlsError::Host {
            host: host.to_owned(),
        })?;
        TlsConnector::from(config)
            .connect(name, stream)
            .await
            .map_err(|error| TlsError::of(error, self.shows_certificate))
    }

    /// The subject of our certificate as a broker names it; `None` if there is no certificate, or
    /// it cannot be read.
    #[doc(hidden)]
    pub fn subject(&self) -> Option<String> {
        let config = self.config.last().or_else(|| self.config.read().ok())?;
        let identity = config.client_auth_cert_resolver.resolve(&[], &[])?;
        subject(identity.cert.first()?)
    }

    /// Explains an error of one of our TLS streams after the handshake; `None` if TLS did not cause
    /// it. With TLS 1.3 a server refuses our certificate only after the handshake.
    pub fn later(&self, error: &io::Error) -> Option<TlsError> {
        let inner = error.get_ref()?.downcast_ref()?;
        Some(TlsError::of_rustls(inner, self.shows_certificate))
    }
}

/// Accepts TLS connections from clients.
#[derive(Clone, Debug)]
pub struct TlsServer {
    config: Arc<Watched<ServerConfig>>,
}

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
        let mut files = identity_files(&tls.identity);
        files.extend(tls.client_ca_file.iter().cloned());
        let tls = tls.clone();
        let what = format!("certificates of the {whose}");
        let config = Watched::open(&what, files, move || server_config(&tls, &on_read))?;
        Ok(Self { config })
    }

    /// Makes a TLS stream over a connection of a client. Has no deadline of its own.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub async fn accept<S>(&self, stream: S) -> Result<server::TlsStream<S>, TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.config.current().await.map_err(TlsError::Files)?;
        TlsAcceptor::from(config)
            .accept(stream)
            .await
            .map_err(|error| TlsError::of(error, true))
    }

    /// The name and the expiry date in the certificate that the client showed; `None` if it showed
    /// none.
    pub fn shown<S>(stream: &server::TlsStream<S>) -> Option<CertificateFacts> {
        let (_, connection) = stream.get_ref();
        connection
            .peer_certificates()?
            .first()
            .and_then(CertificateFacts::of)
    }
}

/// The part of a client's TLS settings that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnusablePart {
    Authorities,
    KeyPassword,
    Identity,
}

impl UnusablePart {
    /// Reads the files again, after a [`TlsError::Files`].
    pub fn of(tls: &ClientTls) -> Self {
        let has_roots = match &tls.ca_file {
            Some(path) => roots_of(path).is_ok(),
            None => system_roots().is_ok(),
        };
        match tls.identity.as_ref().filter(|_| has_roots) {
            None => Self::Authorities,
            Some(identity) if has_locked_key(identity) => Self::KeyPassword,
            Some(_) => Self::Identity,
        }
    }
}

fn identity_files(identity: &Identity) -> Vec<PathBuf> {
    let password = identity.key_password.as_ref().map(SecretSource::location);
    [&identity.cert_file, &identity.key_file]
        .into_iter()
        .map(|path| Location::of(path))
        .chain(password)
        .flat_map(|location| location.files())
        .collect()
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn client_config(
    tls: &ClientTls,
    on_read: &CertificateCallback,
) -> Result<ClientConfig, FileError> {
    let (roots, listed) = match &tls.ca_file {
        Some(path) => roots_of(path)?,
        None => (system_roots()?, Vec::new()),
    };
    let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
        .build()
        .map_err(|error| FileError::new(&error))?;
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| FileError::new(&error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Trusted {
            authorities,
            listed,
            any_host: !tls.verify_hostname,
        }));
    let Some(identity) = &tls.identity else {
        return Ok(builder.with_no_client_auth());
    };
    let (chain, key) = read_identity(identity, on_read)?;
    builder
        .with_client_auth_cert(chain, key)
        .map_err(|error| mismatch(identity, &error))
}

fn server_config(
    tls: &ServerTls,
    on_read: &CertificateCallback,
) -> Result<ServerConfig, FileError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| FileError::new(&error))?;
    let builder = match &tls.client_ca_file {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let (roots, _) = roots_of(path)?;
            let roots = Arc::new(roots);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
                .build()
                .map_err(|error| FileError::new(&error))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let (chain, key) = read_identity(&tls.identity, on_read)?;
    builder
        .with_single_cert(chain, key)
        .map_err(|error| mismatch(&tls.identity, &error))
}

fn read_identity(identity: &Identity, on_read: &CertificateCallback) -> Result<Chain, FileError> {
    let (chain, key) = read_chain(identity)?;
    if chain.first().is_some_and(is_version_1) {
        return Err(FileError::of(format!(
            "the certificate in {} {}",
            Location::of(&identity.cert_file),
            Outdated::Version1
        )));
    }
    if let Some(facts) = chain.first().and_then(CertificateFacts::of) {
        on_read(&facts);
    }
    Ok((chain, key))
}

fn mismatch(identity: &Identity, error: &rustls::Error) -> FileError {
    FileError::of(format!(
        "the certificate in {} and the key in {} do not belong together: {error}",
        Location::of(&identity.cert_file),
        Location::of(&identity.key_file)
    ))
}

/// Reads the certificates of a file, once as trusted authorities and once as they are in the file.
fn roots_of(path: &Path) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), FileError> {
    let mut roots = RootCertStore::empty();
    let listed = read_certificates(path)?;
    for certificate in &listed {
        roots.add(certificate.clone()).map_err(|error| {
            FileError::of(format!(
                "{} has a certificate that cannot be an authority's: {error}",
                Location::of(path)
            ))
        })?;
    }
    Ok((roots, listed))
}

fn system_roots() -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    let (good, _) = roots.add_parsable_certificates(found.certs);
    if good == 0 {
        return Err(FileError::of(
            "this system has no certificates of authorities: set ca_file",
        ));
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use truemirror_config::Security;

    use super::*;

    #[test]
    fn a_store_and_its_password_are_read_again_after_a_change() {
        let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/stores");
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("store");
        let file = dir.path().join("properties");
        let install = |name: &str, password: &str| {
            std::fs::copy(stores.join(name), &store).unwrap();
            let text = format!(
                "security.protocol=SSL\nssl.truststore.location={}\nssl.keystore.location={}\nssl.\
                 keystore.password={password}",
                stores.join("trust.jks").display(),
                store.display()
            );
            std::fs::write(&file, text).unwrap();
        };
        install("key.jks", "hunter2");
        let tls = Security::load(&file).unwrap().tls.unwrap();
        let names: Arc<Mutex<Vec<String>>> = Arc::default();
        let read = Arc::clone(&names);
        let on_read: CertificateCallback =
            Arc::new(move |facts| read.lock().unwrap().push(facts.common_name.clone()));
        let client = TlsClient::new("a cluster", &tls, on_read);
        let said = client.config.read().unwrap_err().to_string();
        let cause = "cannot be opened: the password is wrong, or the store is damaged";
        assert_eq!(said, format!("{} {cause}", store.display()));
        // The third is broken, so the second stays in use.
        for name in ["key.jks", "ec-384.p12", "trust.jceks"] {
            install(name, "secret");
            client.config.read().unwrap();
        }
        assert_eq!(*names.lock().unwrap(), ["mirror", "ec"]);
    }
}
