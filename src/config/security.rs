//! TLS and logins, in both directions: `[destination.security]`, `[mirror.source.security]`,
//! `[peers.security]`, `[listener.tls]`, `[listener.sasl]`, `[http.tls]`. Must not hold secrets,
//! nor read a file that these tables name, except `properties_file`.

use std::fmt;
use std::path::{Path, PathBuf};

use super::client_properties;
use super::cloud::{CloudProvider, read_provider};
use super::document::Section;
use super::location::Location;
use super::properties::Properties;

/// TLS and login of connections to one cluster or to other processes: Kafka's `security.protocol`
/// and its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// TLS, with `SSL` and `SASL_SSL`.
    pub tls: Option<ClientTls>,
    /// A login, with `SASL_PLAINTEXT` and `SASL_SSL`.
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

    /// Our principal for printed commands, if the broker does not map principals. A placeholder in
    /// angle brackets if only the broker knows it.
    pub fn principal(&self) -> String {
        let identity = self.tls.as_ref().and_then(|tls| tls.identity.as_ref());
        let name = match (&self.sasl, identity) {
            // The default rule of brokers keeps the first part of a Kerberos principal.
            (Some(Sasl::Plain(login)), _)
                if matches!(login.password.location(), Location::Keytab(_)) =>
            {
                login.username.split(['/', '@']).next().unwrap_or_default()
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

/// TLS as a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// PEM certificates of trusted authorities, or a trust store. Default: the authorities of the
    /// system.
    ///
    /// This path, those of [`Identity`] and that of a [`SecretSource`] are opaque if they stand for
    /// a store with a password, or for a value in a properties file.
    pub ca_file: Option<PathBuf>,
    /// Our certificate, for mutual TLS.
    pub identity: Option<Identity>,
    /// The server certificate must match the host name.
    pub verify_hostname: bool,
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

/// The place of a secret. truemirror reads the secret when it needs it, and again after a change.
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
            Self::File(path) if matches!(Location::of(path), Location::File(_)) => Some(path),
            Self::File(_) | Self::Env(_) => None,
        }
    }

    #[doc(hidden)]
    pub fn location(&self) -> Location {
        match self {
            Self::File(path) => Location::of(path),
            Self::Env(name) => Location::Env(name.clone()),
        }
    }
}

impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.location())
    }
}

/// The login mechanism.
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

/// A name and its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user.
    pub username: String,
    /// The place of the password.
    pub password: SecretSource,
}

/// A bearer token and its SASL extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oauth {
    /// The origin of tokens.
    pub token: TokenOrigin,
    /// SASL extensions (RFC 7628, 3.1): additional names and values for the broker.
    pub extensions: Vec<(String, String)>,
}

impl Oauth {
    /// Other characters in a name or value could end the SASL message.
    pub(super) fn is_extension(name: &str, value: &str) -> bool {
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_value = !value.is_empty() && value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        is_name && name != "auth" && is_value
    }
}

/// The origin of tokens.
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

/// A client of a token endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OauthClient {
    /// The token endpoint, http or https.
    pub token_url: String,
    /// Our client id.
    pub client_id: String,
    /// The place of the client secret.
    pub client_secret: SecretSource,
    /// The requested scope. An audience follows behind a NUL.
    pub scope: Option<String>,
    /// PEM certificates of authorities that the endpoint's certificate must come from. Default: the
    /// authorities of the system.
    pub ca_file: Option<PathBuf>,
}

impl OauthClient {
    /// This released type has no field for the audience.
    pub(crate) fn packed([scope, audience]: [Option<String>; 2]) -> Option<String> {
        match audience {
            Some(audience) => Some(format!("{}\0{audience}", scope.unwrap_or_default())),
            None => scope,
        }
    }

    /// The scope and the audience, as fields of a request.
    #[doc(hidden)]
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        ["scope", "audience"]
            .into_iter()
            .zip(self.scope.as_deref().unwrap_or_default().split('\0'))
            .filter(|(_, value)| !value.is_empty())
    }
}

/// `[listener.tls]` and `[http.tls]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTls {
    /// Our certificate.
    pub identity: Identity,
    /// PEM certificates of trusted authorities for clients. If set, every client must have a
    /// certificate (mutual TLS).
    pub client_ca_file: Option<PathBuf>,
}

/// Reads a table of client keys, `[....security]`.
pub(super) fn read_security(section: &Section<'_>) -> Security {
    const KEY: &str = "properties_file";
    let file = path(section, KEY);
    let needs_file = "has no effect without properties_file";
    let prefix = section.only_if(section.has(KEY), needs_file, || {
        section.optional_text("properties_prefix")
    });
    let Some(file) = file else {
        return read_keys(section);
    };
    let login = (section.has("username")
        && (section.has("password_file") || section.has("password_env")))
    .then(|| {
        Some(Login {
            username: section.optional_text("username")?.text,
            password: secret(section, "password_file", "password_env")?,
        })
    });
    section.refuse_others(
        "properties_file is also set, allowed: all settings in that file, or all in this table",
    );
    let alias = prefix.flatten().map(|prefix| prefix.text);
    let prefix = alias.map(|alias| format!("{}.", alias.trim_end_matches('.')));
    let faults: Vec<String> = match Properties::read(&file) {
        Ok(all) => {
            match client_properties::read(&file, &all, &prefix.unwrap_or_default(), login.flatten())
            {
                Ok(security) => return security,
                Err(errors) => errors.faults.iter().map(ToString::to_string).collect(),
            }
        }
        Err(error) => vec![error.to_string()],
    };
    for fault in faults {
        section.report_at_value(KEY, &fault);
    }
    Security::default()
}

/// Reads a table that has the settings itself.
fn read_keys(section: &Section<'_>) -> Security {
    const PROTOCOLS: [(&str, (bool, bool)); 4] = [
        ("\"PLAINTEXT\"", (false, false)),
        ("\"SSL\"", (true, false)),
        ("\"SASL_PLAINTEXT\"", (false, true)),
        ("\"SASL_SSL\"", (true, true)),
    ];
    let (tls, sasl) = section.choice("protocol", (false, false), &PROTOCOLS);
    let needs = |wanted: &str| {
        format!(
            "has no effect without protocol = {wanted}, allowed: set that protocol, or remove the \
             key"
        )
    };
    let tls = section.only_if(tls, &needs("\"SSL\" or \"SASL_SSL\""), || ClientTls {
        ca_file: read_trust(section),
        identity: read_client_identity(section),
        verify_hostname: section.flag("verify_hostname", true),
    });
    let needs_sasl = needs("\"SASL_PLAINTEXT\" or \"SASL_SSL\"");
    let sasl = section
        .only_if(sasl, &needs_sasl, || read_sasl(section, sasl))
        .flatten();
    Security { tls, sasl }
}

/// Reads the login, if the protocol has one. Reads all keys in any case, because unread keys count
/// as unknown.
fn read_sasl(section: &Section<'_>, requested: bool) -> Option<Sasl> {
    #[derive(Clone, Copy)]
    enum Secret {
        Password(fn(Login) -> Sasl),
        Token,
        Keytab,
    }
    const MECHANISMS: [(&str, Secret); 5] = [
        ("\"SCRAM-SHA-512\"", Secret::Password(Sasl::ScramSha512)),
        ("\"SCRAM-SHA-256\"", Secret::Password(Sasl::ScramSha256)),
        ("\"PLAIN\"", Secret::Password(Sasl::Plain)),
        ("\"OAUTHBEARER\"", Secret::Token),
        ("\"GSSAPI\"", Secret::Keytab),
    ];
    let mechanism = section.choice(
        "sasl_mechanism",
        Secret::Password(Sasl::ScramSha512),
        &MECHANISMS,
    );
    let has_keytab = matches!(mechanism, Secret::Keytab);
    let kerberos = crate::kerberos::from_table(section, has_keytab);
    let username = section.optional_text("username").map(|text| text.text);
    let password = secret(section, "password_file", "password_env");
    let token_url = section.optional_text("oauth_token_url");
    let client_id = section.optional_text("oauth_client_id");
    let client_secret = secret(
        section,
        "oauth_client_secret_file",
        "oauth_client_secret_env",
    );
    let scope = OauthClient::packed(
        ["oauth_scope", "oauth_audience"]
            .map(|key| section.optional_text(key).map(|text| text.text)),
    );
    let ca_file = path(section, "oauth_ca_file");
    let fetched = read_fetched_token(section);
    let extensions = read_extensions(section);
    if !requested {
        return None;
    }
    if has_keytab {
        return kerberos;
    }
    let Secret::Password(mechanism) = mechanism else {
        if let Some(token) = fetched {
            return Some(Sasl::OauthBearer(Oauth { token, extensions }));
        }
        let url = token_url.as_ref().filter(|url| {
            let good = ["http://", "https://"]
                .iter()
                .any(|scheme| url.text.len() > scheme.len() && url.text.starts_with(scheme));
            if !good {
                let message = format!(
                    "found {:?}, allowed: a URL, such as \"https://login.example.org/oauth2/token\"",
                    url.text
                );
                section.report("oauth_token_url", url.at, &message);
            }
            good
        });
        section.require(
            "oauth_token_url",
            "\"https://login.example.org/oauth2/token\"",
        );
        section.require("oauth_client_id", "\"truemirror\"");
        if client_secret.is_none() {
            section.require(
                "oauth_client_secret_file",
                "\"/etc/truemirror/client-secret\"",
            );
        }
        let client = OauthClient {
            token_url: url?.text.clone(),
            client_id: client_id?.text,
            client_secret: client_secret?,
            scope,
            ca_file,
        };
        return Some(Sasl::OauthBearer(Oauth {
            token: TokenOrigin::Endpoint(client),
            extensions,
        }));
    };
    section.require("username", "\"truemirror\"");
    if password.is_none() {
        section.require("password_file", "\"/etc/truemirror/password\"");
    }
    Some(mechanism(Login {
        username: username?,
        password: password?,
    }))
}

/// The origin of tokens from a file, a program or a cloud.
fn read_fetched_token(section: &Section<'_>) -> Option<TokenOrigin> {
    const ORIGINS: [&str; 4] = [
        "oauth_token_url",
        "oauth_token_file",
        "oauth_token_command",
        "oauth_provider",
    ];
    let file = path(section, "oauth_token_file");
    let command = section.words("oauth_token_command");
    let mut there = ORIGINS.into_iter().filter(|key| section.has(key));
    if let (Some(first), Some(second)) = (there.next(), there.next()) {
        let message = format!("{first} is also set, allowed: only one origin of tokens");
        section.report_at_value(second, &message);
    }
    if section.has("oauth_token_command") && command.first().is_none_or(|one| one.text.is_empty()) {
        let message = "has no program, allowed: a program and its arguments, such as \
                       [\"/usr/local/bin/kafka-token\", \"eu-west-1\"]";
        section.report_at_value("oauth_token_command", message);
    }
    let text = command.into_iter().map(|one| one.text).collect();
    let command = section
        .has("oauth_token_command")
        .then_some(TokenOrigin::Command(text));
    let cloud = read_provider(section).map(TokenOrigin::Cloud);
    file.map(TokenOrigin::File).or(command).or(cloud)
}

/// Reads `name=value` pairs.
fn read_extensions(section: &Section<'_>) -> Vec<(String, String)> {
    const KEY: &str = "oauth_extensions";
    let mut extensions = Vec::new();
    for one in section.texts(KEY, &[]) {
        let found = one.text.split_once('=');
        let found = found.filter(|(name, value)| Oauth::is_extension(name, value));
        match found {
            Some((name, value)) => extensions.push((name.to_owned(), value.to_owned())),
            None => {
                let message = format!(
                    "found {:?}, allowed: name=value, the name of ASCII letters and not \"auth\", \
                     such as \"logicalCluster=lkc-1234\"",
                    one.text
                );
                section.report(KEY, one.at, &message);
            }
        }
    }
    extensions
}

/// Reads `[listener.tls]` or `[http.tls]`, if the file has the table.
pub(super) fn read_server_tls(section: &Section<'_>, client_ca: bool) -> Option<ServerTls> {
    let there = section.is_there();
    let identity = read_identity(section);
    if there && !section.has("cert_file") && !section.has("key_file") {
        section.require("cert_file", "\"/etc/truemirror/tls.crt\"");
        section.require("key_file", "\"/etc/truemirror/tls.key\"");
    }
    let client_ca_file = if client_ca {
        path(section, "client_ca_file")
    } else {
        None
    };
    Some(ServerTls {
        identity: identity.filter(|_| there)?,
        client_ca_file,
    })
}

fn read_trust(section: &Section<'_>) -> Option<PathBuf> {
    let keys = [
        "truststore_file",
        "truststore_password_file",
        "truststore_password_env",
    ];
    read_store(section, keys, &["ca_file"]).or_else(|| path(section, "ca_file"))
}

fn read_client_identity(section: &Section<'_>) -> Option<Identity> {
    let keys = [
        "keystore_file",
        "keystore_password_file",
        "keystore_password_env",
    ];
    let Some(store) = read_store(section, keys, &["cert_file", "key_file"]) else {
        return read_identity(section);
    };
    Some(Identity {
        cert_file: store.clone(),
        key_file: store,
        key_password: secret(section, "key_password_file", "key_password_env"),
    })
}

/// Reads a store and the place of its password. The store takes the place of the keys `pem`.
fn read_store(
    section: &Section<'_>,
    keys: [&'static str; 3],
    pem: &[&'static str],
) -> Option<PathBuf> {
    let [key, password_file, password_env] = keys;
    let file = path(section, key);
    let needs_store = format!("has no effect without {key}");
    let password = section.only_if(section.has(key), &needs_store, || {
        secret(section, password_file, password_env)
    });
    let file = file?;
    let both = format!("{key} is also set, allowed: only one of both keys");
    for other in pem {
        if section.optional_text(other).is_some() {
            section.report_at_value(other, &both);
        }
    }
    let password = password.flatten().map(|source| source.location());
    Some(Location::store(file, password).into_path())
}

fn read_identity(section: &Section<'_>) -> Option<Identity> {
    let cert_file = path(section, "cert_file");
    let key_file = path(section, "key_file");
    let key_password = secret(section, "key_password_file", "key_password_env");
    if cert_file.is_some() != key_file.is_some() {
        section.require("cert_file", "\"/etc/truemirror/tls.crt\"");
        section.require("key_file", "\"/etc/truemirror/tls.key\"");
    }
    Some(Identity {
        cert_file: cert_file?,
        key_file: key_file?,
        key_password,
    })
}

pub(super) fn path(section: &Section<'_>, key: &'static str) -> Option<PathBuf> {
    let found = section.optional_text(key)?;
    // A NUL marks a path that stands for a `Location`.
    if found.text.contains('\0') {
        section.report(key, found.at, "has a NUL, allowed: the path of a file");
    }
    Some(found.text.into())
}

/// Reads the place of a secret. The configuration file itself never has secrets.
pub(super) fn secret(
    section: &Section<'_>,
    file: &'static str,
    env: &'static str,
) -> Option<SecretSource> {
    let path = path(section, file).map(SecretSource::File);
    let variable = section
        .optional_text(env)
        .map(|text| SecretSource::Env(text.text));
    if path.is_some() && variable.is_some() {
        let message = format!("{file} is also set, allowed: only one of both keys");
        section.report_at_value(env, &message);
    }
    path.or(variable)
}
