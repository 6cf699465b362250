//! Wraps any stream in TLS with rustls, as a client and as a server. Certificates and keys are
//! reloaded when their files change. The caller opens the connection and authorizes users.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use truemirror_config::{ClientTls, Identity, Location, SecretSource, ServerTls};

use super::certificate::{has_locked_key, read_certificates, read_chain};
use super::key_pair::{SUPPORTED_KEYS, has_unsupported_key};
use super::store::Chain;
use super::subject::subject;
use super::tls_error::TlsError;
use super::trusted::{Outdated, Trusted, is_version_1};
use super::watched::{FileError, Watched};
use super::x509::CertificateFacts;

/// A callback that receives the name and the expiry date of our own certificate, each time it is
/// read.
pub type CertificateCallback = Arc<dyn Fn(&CertificateFacts) + Send + Sync>;

/// Makes TLS connections to servers.
#[derive(Clone, Debug)]
pub struct TlsClient {
    config: Arc<Watched<ClientConfig>>,
    shows_certificate: bool,
}

impl TlsClient {
    /// Creates a client. `whose` names the other side in the log. Reads no file before the first
    /// connection.
    pub fn new(whose: &str, tls: &ClientTls, on_read: CertificateCallback) -> Self {
        let files = client_files(tls);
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
        let config = self.config().await?;
        let name = ServerName::try_from(host.to_owned()).map_err(|_| TlsError::Host {
            host: host.to_owned(),
        })?;

        TlsConnector::from(config)
            .connect(name, stream)
            .await
            .map_err(|error| TlsError::of(error, self.shows_certificate))
    }

    /// The configuration with the current certificates, for a library that connects by itself.
    pub async fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.config.current().await.map_err(TlsError::Files)
    }

    /// Returns why the certificate files cannot be used, if they cannot. Uses blocking file I/O.
    pub fn fault(&self) -> Option<FileError> {
        self.config.read().err()
    }

    /// The subject of our certificate as a broker names it; `None` if there is no certificate, or
    /// it cannot be read.
    pub fn subject(&self) -> Option<String> {
        let config = self.config.last().or_else(|| self.config.read().ok())?;
        let identity = config.client_auth_cert_resolver.resolve(&[], &[])?;
        subject(identity.cert.first()?)
    }

    /// Explains an error on a stream with our configuration. `None` if TLS did not cause it. With
    /// TLS 1.3, a server rejects our certificate only after the handshake.
    pub fn explain(&self, error: &io::Error) -> Option<TlsError> {
        let inner = error.get_ref()?;
        match inner.downcast_ref() {
            Some(cause) => Some(TlsError::from_rustls(cause, self.shows_certificate)),
            None => self.explain(inner.downcast_ref()?),
        }
    }
}

/// Accepts TLS connections from clients.
#[derive(Clone, Debug)]
pub struct TlsServer {
    config: Arc<Watched<ServerConfig>>,
}

impl TlsServer {
    /// Creates a server. `whose` names the port in the log.
    ///
    /// # Errors
    /// If the files cannot be used now. If a later change breaks them, the previous certificates
    /// stay in use.
    pub fn new(
        whose: &str,
        tls: &ServerTls,
        on_read: CertificateCallback,
    ) -> Result<Self, FileError> {
        let mut files = identity_files(&tls.identity);
        files.extend(tls.client_ca_file.iter().flat_map(Location::files));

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

        // A server always has a certificate.
        let shows_certificate = true;
        TlsAcceptor::from(config)
            .accept(stream)
            .await
            .map_err(|error| TlsError::of(error, shows_certificate))
    }

    /// The name and the expiry date in the certificate that the client presented, if any.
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
    Ca,
    KeyPassword,
    Identity,
}

impl UnusablePart {
    /// Finds out which part has caused a [`TlsError::Files`], by reading the files again.
    pub fn of(tls: &ClientTls) -> Self {
        let has_roots = match &tls.ca_file {
            Some(location) => roots_of(location).is_ok(),
            None => system_roots().is_ok(),
        };

        match &tls.identity {
            Some(identity) if has_roots && has_locked_key(identity) => Self::KeyPassword,
            Some(_) if has_roots => Self::Identity,
            _ => Self::Ca,
        }
    }
}

/// The files that a client with these settings reads.
pub fn client_files(tls: &ClientTls) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = tls.ca_file.iter().flat_map(Location::files).collect();
    files.extend(tls.identity.iter().flat_map(identity_files));
    files
}

fn identity_files(identity: &Identity) -> Vec<PathBuf> {
    let mut files = identity.cert_file.files();
    files.extend(identity.key_file.files());
    files.extend(identity.key_password.iter().flat_map(SecretSource::files));
    files
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn client_config(
    tls: &ClientTls,
    on_read: &CertificateCallback,
) -> Result<ClientConfig, FileError> {
    let (roots, listed) = match &tls.ca_file {
        Some(location) => roots_of(location)?,
        None => (system_roots()?, Vec::new()),
    };
    let ca_verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
        .build()
        .map_err(|error| FileError::new(&error))?;

    let versions = if tls.offers_tls_1_2 {
        rustls::DEFAULT_VERSIONS
    } else {
        &[&rustls::version::TLS13][..]
    };
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .map_err(|error| FileError::new(&error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Trusted {
            ca_verifier,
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
        Some(location) => {
            let (roots, _) = roots_of(location)?;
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
            identity.cert_file,
            Outdated::Version1
        )));
    }
    if chain.first().is_some_and(|ours| has_unsupported_key(ours)) {
        return Err(FileError::of(format!(
            "the certificate in {} has a kind of key that truemirror does not support: use \
             {SUPPORTED_KEYS}",
            identity.cert_file
        )));
    }

    if let Some(facts) = chain.first().and_then(CertificateFacts::of) {
        on_read(&facts);
    }
    Ok((chain, key))
}

fn mismatch(identity: &Identity, error: &rustls::Error) -> FileError {
    FileError::of(format!(
        "the certificate in {} and the key in {} do not match: {error}",
        identity.cert_file, identity.key_file
    ))
}

/// Reads the certificates of a file, and returns them both as trusted CAs and unchanged.
fn roots_of(
    location: &Location,
) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), FileError> {
    let listed = read_certificates(location)?;

    let mut roots = RootCertStore::empty();
    for certificate in &listed {
        roots.add(certificate.clone()).map_err(|error| {
            FileError::of(format!(
                "{location} has a certificate that is not a valid CA certificate: {error}"
            ))
        })?;
    }

    Ok((roots, listed))
}

fn system_roots() -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    let system = rustls_native_certs::load_native_certs();
    let (usable, _) = roots.add_parsable_certificates(system.certs);
    if usable == 0 {
        return Err(FileError::of(
            "this system has no CA certificates: set ca_file",
        ));
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Mutex;

    use truemirror_config::Security;

    use super::*;

    /// Makes a server of two files of `tests/data/stores`.
    fn server_of(certificate: &str, key: &str) -> Result<(), String> {
        let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/stores");
        let tls = ServerTls {
            identity: Identity {
                cert_file: stores.join(certificate).into(),
                key_file: stores.join(key).into(),
                key_password: None,
            },
            client_ca_file: None,
        };
        let server = TlsServer::new("listener", &tls, Arc::new(|_| {}));
        server.map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn an_ec_key_without_its_public_point_matches_only_its_own_certificate() {
        for key in ["ec-256.pem", "ec-256-sec1.pem"] {
            assert_eq!(server_of("ec-256.pem", key), Ok(()), "{key}");

            let said = server_of("ca.pem", key).unwrap_err();
            assert!(said.contains("do not match"), "{said}");
        }
    }

    #[test]
    fn an_unsupported_curve_is_not_reported_as_a_key_mismatch() {
        let said = server_of("ec-521.pem", "ec-521.pem").unwrap_err();
        assert!(said.ends_with(SUPPORTED_KEYS), "{said}");
    }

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
        let tls = Security::load(&file, None).unwrap().tls.unwrap();
        let names: Arc<Mutex<Vec<String>>> = Arc::default();
        let read = Arc::clone(&names);
        let on_read: CertificateCallback =
            Arc::new(move |facts| read.lock().unwrap().push(facts.common_name.clone()));
        let client = TlsClient::new("a cluster", &tls, on_read);
        let said = client.config.read().unwrap_err().to_string();
        let cause = "cannot be opened: the password is wrong, or the store is damaged";
        assert_eq!(said, format!("{} {cause}", store.display()));
        // The third store is unusable, so the second stays in use.
        for name in ["key.jks", "ec-384.p12", "trust.jceks"] {
            install(name, "secret");
            client.config.read().unwrap();
        }
        assert_eq!(*names.lock().unwrap(), ["mirror", "ec"]);
    }
}
