//! The types for TLS and authentication settings, for truemirror as a client and as a server. They
//! hold only the locations of secrets, never the secrets themselves.

use std::path::PathBuf;

use super::cloud::CloudProvider;
use super::kerberos::KerberosLogin;
use super::location::{Location, SecretSource};

/// TLS and authentication for connections to one cluster or to other truemirror processes: Kafka's
/// `security.protocol` and the related settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// TLS, with `SSL` and `SASL_SSL`.
    pub tls: Option<ClientTls>,
    /// SASL authentication, with `SASL_PLAINTEXT` and `SASL_SSL`.
    pub sasl: Option<Sasl>,
}

impl Security {
    /// Kafka's name of the protocol.
    pub const fn protocol(&self) -> &'static str {
        match (self.tls.is_some(), self.sasl.is_some()) {
            (false, false) => "PLAINTEXT",
            (true, false) => "SSL",
            (false, true) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }

    /// Our principal for use in printed commands, assuming that the broker does not map principals.
    /// It is a placeholder in angle brackets if only the broker knows it.
    pub fn principal(&self) -> String {
        let identity = self.tls.as_ref().and_then(|tls| tls.identity.as_ref());
        let name = match (&self.sasl, identity) {
            // By default, brokers map a Kerberos principal to its first component.
            (Some(Sasl::Kerberos(login)), _) => {
                login.principal.split(['/', '@']).next().unwrap_or_default()
            }
            (Some(Sasl::Plain(login) | Sasl::ScramSha256(login) | Sasl::ScramSha512(login)), _) => {
                &login.username
            }
            (Some(Sasl::OauthBearer(_)), _) => "<the token's subject>",
            (None, Some(_)) => "<the certificate's subject>",
            (None, None) => "ANONYMOUS",
        };

        format!("User:{name}")
    }
}

/// The value of Kafka's `security.protocol`.
#[derive(Clone, Copy)]
pub(crate) struct Protocol {
    pub(crate) has_tls: bool,
    pub(crate) has_sasl: bool,
}

impl Protocol {
    pub(crate) const PLAINTEXT: Self = Self::new(false, false);
    pub(crate) const SSL: Self = Self::new(true, false);
    pub(crate) const SASL_PLAINTEXT: Self = Self::new(false, true);
    pub(crate) const SASL_SSL: Self = Self::new(true, true);

    const fn new(has_tls: bool, has_sasl: bool) -> Self {
        Self { has_tls, has_sasl }
    }
}

/// TLS as a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// PEM certificates of trusted CAs, or a trust store. Default: the system's CAs.
    pub ca_file: Option<Location>,
    /// Our certificate, for mutual TLS.
    pub identity: Option<Identity>,
    /// The server certificate must match the host name.
    pub verify_hostname: bool,
    /// False if only TLS 1.3 is offered.
    pub offers_tls_1_2: bool,
}

/// A certificate with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// PEM: the certificate, followed by its chain. Or a key store, which also has the key.
    pub cert_file: Location,
    /// PEM: its key, PKCS #8 (also encrypted), PKCS #1 or SEC1.
    pub key_file: Location,
    /// The password of an encrypted key.
    pub key_password: Option<SecretSource>,
}

/// The SASL mechanism.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a file has one for each cluster")]
pub enum Sasl {
    /// PLAIN: sends the password itself.
    Plain(Login),
    /// SCRAM-SHA-256.
    ScramSha256(Login),
    /// SCRAM-SHA-512.
    ScramSha512(Login),
    /// OAUTHBEARER.
    OauthBearer(Oauth),
    /// GSSAPI.
    Kerberos(KerberosLogin),
}

/// A username and its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user.
    pub username: String,
    /// The location of the password.
    pub password: SecretSource,
}

/// A bearer token and its SASL extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oauth {
    /// Where the tokens come from.
    pub token: TokenOrigin,
    /// SASL extensions (RFC 7628, 3.1): additional names and values for the broker.
    pub extensions: Vec<(String, String)>,
}

impl Oauth {
    /// True if this is a valid extension. Other characters in a name or value could end the SASL
    /// message.
    pub(super) fn is_extension(name: &str, value: &str) -> bool {
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_value = !value.is_empty() && value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        is_name && name != "auth" && is_value
    }
}

/// Where OAuth tokens come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenOrigin {
    /// A token endpoint with client credentials (RFC 6749, 4.4).
    Endpoint(OauthClient),
    /// A file that another program updates.
    File(PathBuf),
    /// A program with its arguments, which prints a token.
    Command(Vec<String>),
    /// The cloud identity of this process.
    Cloud(CloudProvider),
}

/// A client of a token endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OauthClient {
    /// The token endpoint, http or https.
    pub token_url: String,
    /// Our client id.
    pub client_id: String,
    /// The location of the client secret.
    pub client_secret: SecretSource,
    /// The requested scope.
    pub scope: Option<String>,
    /// The requested audience.
    pub audience: Option<String>,
    /// PEM certificates of the CAs to trust for the endpoint. Default: the system's CAs.
    pub ca_file: Option<Location>,
}

impl OauthClient {
    /// The scope and the audience, as fields of a request.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        [("scope", &self.scope), ("audience", &self.audience)]
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.as_deref()?)))
            .filter(|(_, value)| !value.is_empty())
    }
}

/// `[listener.tls]` and `[http.tls]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTls {
    /// Our certificate.
    pub identity: Identity,
    /// PEM certificates of the CAs to trust for clients. If set, every client must present a
    /// certificate (mutual TLS).
    pub client_ca_file: Option<Location>,
}
