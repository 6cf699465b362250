//! Keeps the released Rust API working: frozen copies of the TLS and authentication settings, with
//! conversions to and from the current (`plain`) types.
//!
//! Newer settings have no fields here, so they are packed into existing ones. Kerberos is
//! represented as PLAIN with a packed keytab as its password, and an OAuth audience is appended to
//! the scope after a NUL character.

use std::fmt;
use std::path::{Path, PathBuf};

use truemirror_config::{self as plain, ConfigErrors, KerberosLogin, Keytab};

use super::packed::{
    Trust, is_packed, pack_keytab, pack_location, pack_property, pack_trust, unpack_keytab,
    unpack_location, unpack_secret, unpack_trust,
};

/// The TLS and authentication settings for connections to one cluster or to other processes:
/// Kafka's `security.protocol` and the settings that go with it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// TLS, with `SSL` and `SASL_SSL`.
    pub tls: Option<ClientTls>,
    /// SASL authentication, with `SASL_PLAINTEXT` and `SASL_SSL`.
    pub sasl: Option<Sasl>,
}

impl Security {
    /// Reads the settings of a `[....security]` section from a file without section headers, or
    /// from a Kafka client's properties file. Used by commands that connect to a listener.
    ///
    /// # Errors
    /// All errors in the file.
    pub fn load(path: &Path) -> Result<Self, ConfigErrors> {
        plain::Security::load(path, None).map(Self::from)
    }

    /// Reads the same settings from `text`; `file` is its name in messages.
    ///
    /// # Errors
    /// All errors in the text.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigErrors> {
        plain::Security::parse(file, text).map(Self::from)
    }

    /// Kafka's name of the protocol.
    pub const fn protocol(&self) -> &'static str {
        match (self.tls.is_some(), self.sasl.is_some()) {
            (false, false) => "PLAINTEXT",
            (true, false) => "SSL",
            (false, true) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }

    /// Our principal for printed commands, if the broker does not map principals. A placeholder in
    /// angle brackets if only the broker knows it.
    pub fn principal(&self) -> String {
        plain::Security::from(self.clone()).principal()
    }
}

impl From<plain::Security> for Security {
    fn from(security: plain::Security) -> Self {
        Self {
            tls: security.tls.map(Into::into),
            sasl: security.sasl.map(Into::into),
        }
    }
}

impl From<Security> for plain::Security {
    fn from(security: Security) -> Self {
        Self {
            tls: security.tls.map(Into::into),
            sasl: security.sasl.map(Into::into),
        }
    }
}

impl plain::ToSecurity for Security {
    fn to_security(&self) -> plain::Security {
        self.clone().into()
    }
}

/// TLS as a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// The trusted CA certificates, as PEM or a trust store. Default: the system's CAs.
    ///
    /// This path, those of [`Identity`] and that of a [`SecretSource`] are opaque if they stand for
    /// a store with a password, or for a value in a properties file. This path is also opaque if a
    /// properties file enables only TLS 1.3.
    pub ca_file: Option<PathBuf>,
    /// Our certificate, for mutual TLS.
    pub identity: Option<Identity>,
    /// The server certificate must match the host name.
    pub verify_hostname: bool,
}

impl From<plain::ClientTls> for ClientTls {
    fn from(tls: plain::ClientTls) -> Self {
        Self {
            ca_file: pack_trust(Trust {
                ca_file: tls.ca_file,
                offers_tls_1_2: tls.offers_tls_1_2,
            }),
            identity: tls.identity.map(Into::into),
            verify_hostname: tls.verify_hostname,
        }
    }
}

impl From<ClientTls> for plain::ClientTls {
    fn from(tls: ClientTls) -> Self {
        let trust = unpack_trust(tls.ca_file);
        Self {
            ca_file: trust.ca_file,
            identity: tls.identity.map(Into::into),
            verify_hostname: tls.verify_hostname,
            offers_tls_1_2: trust.offers_tls_1_2,
        }
    }
}

/// A certificate with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// PEM: the certificate, followed by its chain. Or a key store, which also has the key.
    pub cert_file: PathBuf,
    /// PEM: its key, PKCS #8 (also encrypted), PKCS #1 or SEC1.
    pub key_file: PathBuf,
    /// The password of an encrypted key.
    pub key_password: Option<SecretSource>,
}

impl From<plain::Identity> for Identity {
    fn from(identity: plain::Identity) -> Self {
        Self {
            cert_file: pack_location(identity.cert_file),
            key_file: pack_location(identity.key_file),
            key_password: identity.key_password.map(Into::into),
        }
    }
}

impl From<Identity> for plain::Identity {
    fn from(identity: Identity) -> Self {
        Self {
            cert_file: unpack_location(identity.cert_file),
            key_file: unpack_location(identity.key_file),
            key_password: identity.key_password.map(Into::into),
        }
    }
}

/// `[listener.tls]` and `[http.tls]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTls {
    /// Our certificate.
    pub identity: Identity,
    /// The trusted CA certificates for clients, as PEM. If set, every client must have a
    /// certificate (mutual TLS).
    pub client_ca_file: Option<PathBuf>,
}

impl From<plain::ServerTls> for ServerTls {
    fn from(tls: plain::ServerTls) -> Self {
        Self {
            identity: tls.identity.into(),
            client_ca_file: tls.client_ca_file.map(pack_location),
        }
    }
}

impl From<ServerTls> for plain::ServerTls {
    fn from(tls: ServerTls) -> Self {
        Self {
            identity: tls.identity.into(),
            client_ca_file: tls.client_ca_file.map(unpack_location),
        }
    }
}

/// Where a secret is stored. truemirror reads it when it is needed, and again after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    /// A file. A final line break does not belong to the secret.
    File(PathBuf),
    /// An environment variable of this process.
    Env(String),
}

impl SecretSource {
    /// The file, if the secret is the whole content of one.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::File(path) if !is_packed(path) => Some(path),
            Self::File(_) | Self::Env(_) => None,
        }
    }

    pub(crate) fn keytab(&self) -> Option<Keytab> {
        match self {
            Self::File(path) => unpack_keytab(path),
            Self::Env(_) => None,
        }
    }
}

impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.keytab() {
            Some(keytab) => write!(f, "{}", keytab.file.display()),
            None => write!(f, "{}", plain::SecretSource::from(self.clone())),
        }
    }
}

impl From<plain::SecretSource> for SecretSource {
    fn from(secret: plain::SecretSource) -> Self {
        match secret {
            plain::SecretSource::File(path) => Self::File(path),
            plain::SecretSource::Env(name) => Self::Env(name),
            plain::SecretSource::Property(property) => Self::File(pack_property(property)),
        }
    }
}

impl From<SecretSource> for plain::SecretSource {
    fn from(secret: SecretSource) -> Self {
        match secret {
            SecretSource::File(path) => unpack_secret(&path),
            SecretSource::Env(name) => Self::Env(name),
        }
    }
}

/// The SASL mechanism.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sasl {
    /// PLAIN: sends the password itself.
    Plain(Login),
    /// SCRAM-SHA-256.
    ScramSha256(Login),
    /// SCRAM-SHA-512.
    ScramSha512(Login),
    /// OAUTHBEARER.
    OauthBearer(Oauth),
}

impl From<plain::Sasl> for Sasl {
    fn from(sasl: plain::Sasl) -> Self {
        match sasl {
            plain::Sasl::Plain(login) => Self::Plain(login.into()),
            plain::Sasl::ScramSha256(login) => Self::ScramSha256(login.into()),
            plain::Sasl::ScramSha512(login) => Self::ScramSha512(login.into()),
            plain::Sasl::OauthBearer(oauth) => Self::OauthBearer(oauth.into()),
            plain::Sasl::Kerberos(login) => Self::Plain(Login {
                username: login.principal,
                password: SecretSource::File(pack_keytab(login.keytab)),
            }),
        }
    }
}

impl From<Sasl> for plain::Sasl {
    fn from(sasl: Sasl) -> Self {
        // Only Kerberos has a keytab instead of a password.
        let convert =
            |login: Login, mechanism: fn(plain::Login) -> Self| match login.password.keytab() {
                Some(keytab) => Self::Kerberos(KerberosLogin {
                    principal: login.username,
                    keytab,
                }),
                None => mechanism(login.into()),
            };

        match sasl {
            Sasl::Plain(login) => convert(login, Self::Plain),
            Sasl::ScramSha256(login) => convert(login, Self::ScramSha256),
            Sasl::ScramSha512(login) => convert(login, Self::ScramSha512),
            Sasl::OauthBearer(oauth) => Self::OauthBearer(oauth.into()),
        }
    }
}

/// A name and its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user.
    pub username: String,
    /// Where the password is stored.
    pub password: SecretSource,
}

impl From<plain::Login> for Login {
    fn from(login: plain::Login) -> Self {
        Self {
            username: login.username,
            password: login.password.into(),
        }
    }
}

impl From<Login> for plain::Login {
    fn from(login: Login) -> Self {
        Self {
            username: login.username,
            password: login.password.into(),
        }
    }
}

/// A bearer token and its SASL extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oauth {
    /// Where tokens come from.
    pub token: TokenOrigin,
    /// SASL extensions (RFC 7628, 3.1): additional names and values for the broker.
    pub extensions: Vec<(String, String)>,
}

impl From<plain::Oauth> for Oauth {
    fn from(oauth: plain::Oauth) -> Self {
        Self {
            token: oauth.token.into(),
            extensions: oauth.extensions,
        }
    }
}

impl From<Oauth> for plain::Oauth {
    fn from(oauth: Oauth) -> Self {
        Self {
            token: oauth.token.into(),
            extensions: oauth.extensions,
        }
    }
}

/// Where tokens come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenOrigin {
    /// A token endpoint with client credentials (RFC 6749, 4.4).
    Endpoint(OauthClient),
    /// A file that another program updates.
    File(PathBuf),
    /// A program with its arguments, which prints a token.
    Command(Vec<String>),
    /// The identity of this process in a cloud.
    Cloud(CloudProvider),
}

impl From<plain::TokenOrigin> for TokenOrigin {
    fn from(origin: plain::TokenOrigin) -> Self {
        match origin {
            plain::TokenOrigin::Endpoint(client) => Self::Endpoint(client.into()),
            plain::TokenOrigin::File(path) => Self::File(path),
            plain::TokenOrigin::Command(words) => Self::Command(words),
            plain::TokenOrigin::Cloud(provider) => Self::Cloud(provider.into()),
        }
    }
}

impl From<TokenOrigin> for plain::TokenOrigin {
    fn from(origin: TokenOrigin) -> Self {
        match origin {
            TokenOrigin::Endpoint(client) => Self::Endpoint(client.into()),
            TokenOrigin::File(path) => Self::File(path),
            TokenOrigin::Command(words) => Self::Command(words),
            TokenOrigin::Cloud(provider) => Self::Cloud(provider.into()),
        }
    }
}

/// A client of a token endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OauthClient {
    /// The token endpoint, http or https.
    pub token_url: String,
    /// Our client id.
    pub client_id: String,
    /// Where the client secret is stored.
    pub client_secret: SecretSource,
    /// The requested scope. An audience is appended after a NUL character.
    pub scope: Option<String>,
    /// The trusted CA certificates for the endpoint, as PEM. Default: the system's CAs.
    pub ca_file: Option<PathBuf>,
}

impl From<plain::OauthClient> for OauthClient {
    fn from(client: plain::OauthClient) -> Self {
        let scope = match client.audience {
            Some(audience) => Some(format!("{}\0{audience}", client.scope.unwrap_or_default())),
            None => client.scope,
        };

        Self {
            token_url: client.token_url,
            client_id: client.client_id,
            client_secret: client.client_secret.into(),
            scope,
            ca_file: client.ca_file.map(pack_location),
        }
    }
}

impl From<OauthClient> for plain::OauthClient {
    fn from(client: OauthClient) -> Self {
        let packed = client
            .scope
            .as_deref()
            .and_then(|text| text.split_once('\0'));
        let audience = packed.map(|(_, audience)| audience.to_owned());
        let scope = match packed {
            Some(("", _)) => None,
            Some((scope, _)) => Some(scope.to_owned()),
            None => client.scope,
        };

        Self {
            audience,
            token_url: client.token_url,
            client_id: client.client_id,
            client_secret: client.client_secret.into(),
            scope,
            ca_file: client.ca_file.map(unpack_location),
        }
    }
}

/// A cloud provider whose identities can authenticate to its Kafka service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloudProvider {
    /// Amazon MSK with IAM.
    Aws(AwsLogin),
    /// Google Cloud Managed Service for Apache Kafka.
    Google,
}

impl From<plain::CloudProvider> for CloudProvider {
    fn from(provider: plain::CloudProvider) -> Self {
        match provider {
            plain::CloudProvider::Aws(login) => Self::Aws(login.into()),
            plain::CloudProvider::Google => Self::Google,
        }
    }
}

impl From<CloudProvider> for plain::CloudProvider {
    fn from(provider: CloudProvider) -> Self {
        match provider {
            CloudProvider::Aws(login) => Self::Aws(login.into()),
            CloudProvider::Google => Self::Google,
        }
    }
}

/// The authentication settings for Amazon MSK.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AwsLogin {
    /// The region of the cluster. Default: the region in the broker's host name, else that of the
    /// environment.
    pub region: Option<String>,
    /// The profile that has the credentials. Default: the first credentials that are found.
    pub profile: Option<String>,
    /// A role to assume with these credentials.
    pub role_arn: Option<String>,
    /// The name of the session of this role.
    #[doc(hidden)]
    pub role_session_name: Option<String>,
    #[doc(hidden)]
    pub role_external_id: Option<String>,
    /// The region of the Security Token Service. Default: that of the cluster.
    #[doc(hidden)]
    pub sts_region: Option<String>,
}

impl From<plain::AwsLogin> for AwsLogin {
    fn from(login: plain::AwsLogin) -> Self {
        Self {
            region: login.region,
            profile: login.profile,
            role_arn: login.role_arn,
            role_session_name: login.role_session_name,
            role_external_id: login.role_external_id,
            sts_region: login.sts_region,
        }
    }
}

impl From<AwsLogin> for plain::AwsLogin {
    fn from(login: AwsLogin) -> Self {
        Self {
            region: login.region,
            profile: login.profile,
            role_arn: login.role_arn,
            role_session_name: login.role_session_name,
            role_external_id: login.role_external_id,
            sts_region: login.sts_region,
        }
    }
}
