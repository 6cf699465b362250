//! Parses the TLS and authentication settings in `[destination.security]`,
//! `[mirror.source.security]`, `[peers.security]`, `[listener.tls]` and `[http.tls]`. Of the files
//! that these tables refer to, only `properties_file` is read here. Certificates and secrets are
//! read later, when they are needed.

use std::path::{Path, PathBuf};

use super::cloud::read_provider;
use super::document::{Section, Text};
use super::location::{Location, SecretSource};
use super::properties::Properties;
use super::security::{
    ClientTls, Identity, Login, Oauth, OauthClient, Protocol, Sasl, Security, ServerTls,
    TokenOrigin,
};
use super::{client_properties, kerberos};

const PROPERTIES_FILE: &str = "properties_file";

/// Reads a client's `[....security]` table.
pub(super) fn read_security(section: &Section<'_>) -> Security {
    let file = read_path(section, PROPERTIES_FILE);
    let needs_file = "has no effect without properties_file";
    let prefix = section.only_if(section.has(PROPERTIES_FILE), needs_file, || {
        section.optional_text("properties_prefix")
    });

    match file {
        Some(file) => read_properties_file(section, &file, prefix.flatten()),
        None => read_keys(section),
    }
}

/// Reads a table that takes its settings from a Kafka client's properties file.
fn read_properties_file(section: &Section<'_>, file: &Path, prefix: Option<Text>) -> Security {
    let login = read_login_beside_file(section);
    let kdcs = kerberos::read_kdcs(section);
    section.refuse_others(
        "properties_file is also set, allowed: all settings in that file, or all in this table",
    );
    let prefix = prefix.map(|prefix| format!("{}.", prefix.text.trim_end_matches('.')));
    let prefix = prefix.unwrap_or_default();

    let faults: Vec<String> = match Properties::read(file) {
        Ok(properties) => match client_properties::read(file, &properties, &prefix, login) {
            Ok(security) => return with_kdcs(section, security, kdcs),
            Err(errors) => errors.faults.iter().map(ToString::to_string).collect(),
        },
        Err(error) => vec![error.to_string()],
    };
    for fault in faults {
        section.report_at_value(PROPERTIES_FILE, &fault);
    }
    Security::default()
}

/// Adds the KDCs from the TOML table to the settings from a properties file, which has no setting
/// for them.
fn with_kdcs(section: &Section<'_>, mut security: Security, kdcs: Vec<String>) -> Security {
    if let Some(Sasl::Kerberos(login)) = &mut security.sasl {
        login.keytab.kdcs = kdcs;
    } else if section.has(kerberos::KDCS) {
        let message = "has no effect without sasl.mechanism=GSSAPI in properties_file";
        section.report_at_value(kerberos::KDCS, message);
    }
    security
}

/// Reads the username and password that the table sets next to `properties_file`. The properties
/// file may lack them, because a Kafka client can keep them in a separate JAAS file, which
/// truemirror does not read.
fn read_login_beside_file(section: &Section<'_>) -> Option<Login> {
    let has_password = section.has("password_file") || section.has("password_env");
    if !(section.has("username") && has_password) {
        return None;
    }

    Some(Login {
        username: section.optional_text("username")?.text,
        password: read_secret_source(section, "password_file", "password_env")?,
    })
}

/// Reads a table that contains the settings directly.
fn read_keys(section: &Section<'_>) -> Security {
    let protocols = [
        ("\"PLAINTEXT\"", Protocol::PLAINTEXT),
        ("\"SSL\"", Protocol::SSL),
        ("\"SASL_PLAINTEXT\"", Protocol::SASL_PLAINTEXT),
        ("\"SASL_SSL\"", Protocol::SASL_SSL),
    ];
    let Protocol { has_tls, has_sasl } =
        section.choice("protocol", Protocol::PLAINTEXT, &protocols);

    let needs_tls = needs_protocol("\"SSL\" or \"SASL_SSL\"");
    let tls = section.only_if(has_tls, &needs_tls, || ClientTls {
        ca_file: read_trust(section),
        identity: read_client_identity(section),
        verify_hostname: section.flag("verify_hostname", true),
        offers_tls_1_2: true,
    });

    let needs_sasl = needs_protocol("\"SASL_PLAINTEXT\" or \"SASL_SSL\"");
    let sasl = section.only_if(has_sasl, &needs_sasl, || read_sasl(section, has_sasl));
    Security {
        tls,
        sasl: sasl.flatten(),
    }
}

fn needs_protocol(protocols: &str) -> String {
    format!(
        "has no effect without protocol = {protocols}; set that protocol, or remove this setting"
    )
}

/// The value of `sasl_mechanism`.
#[derive(Clone, Copy)]
enum Mechanism {
    Password(fn(Login) -> Sasl),
    OauthBearer,
    Gssapi,
}

/// Reads the SASL settings, if the protocol uses SASL. It always reads the settings of all
/// mechanisms, because unread settings are reported as unknown.
fn read_sasl(section: &Section<'_>, has_sasl: bool) -> Option<Sasl> {
    const DEFAULT: Mechanism = Mechanism::Password(Sasl::ScramSha512);
    const MECHANISMS: [(&str, Mechanism); 5] = [
        ("\"SCRAM-SHA-512\"", DEFAULT),
        ("\"SCRAM-SHA-256\"", Mechanism::Password(Sasl::ScramSha256)),
        ("\"PLAIN\"", Mechanism::Password(Sasl::Plain)),
        ("\"OAUTHBEARER\"", Mechanism::OauthBearer),
        ("\"GSSAPI\"", Mechanism::Gssapi),
    ];

    let mechanism = section.choice("sasl_mechanism", DEFAULT, &MECHANISMS);
    let kerberos = kerberos::from_table(section, matches!(mechanism, Mechanism::Gssapi));
    let username = section.optional_text("username");
    let password = read_secret_source(section, "password_file", "password_env");
    let endpoint = EndpointKeys::read(section);
    let other_origin = read_other_token_origin(section);
    let extensions = read_extensions(section);
    if !has_sasl {
        return None;
    }

    match mechanism {
        Mechanism::Gssapi => kerberos.map(Sasl::Kerberos),
        Mechanism::OauthBearer => {
            let token = match other_origin {
                Some(origin) => origin,
                None => TokenOrigin::Endpoint(endpoint.into_client(section)?),
            };
            Some(Sasl::OauthBearer(Oauth { token, extensions }))
        }
        Mechanism::Password(sasl_of) => {
            section.require("username", "\"truemirror\"");
            if password.is_none() {
                section.require("password_file", "\"/etc/truemirror/password\"");
            }
            Some(sasl_of(Login {
                username: username?.text,
                password: password?,
            }))
        }
    }
}

/// The settings of a token endpoint, read before it is known whether the mechanism needs them.
struct EndpointKeys {
    token_url: Option<Text>,
    client_id: Option<Text>,
    client_secret: Option<SecretSource>,
    scope: Option<Text>,
    audience: Option<Text>,
    ca_file: Option<PathBuf>,
}

impl EndpointKeys {
    fn read(section: &Section<'_>) -> Self {
        Self {
            token_url: section.optional_text("oauth_token_url"),
            client_id: section.optional_text("oauth_client_id"),
            client_secret: read_secret_source(
                section,
                "oauth_client_secret_file",
                "oauth_client_secret_env",
            ),
            scope: section.optional_text("oauth_scope"),
            audience: section.optional_text("oauth_audience"),
            ca_file: read_path(section, "oauth_ca_file"),
        }
    }

    /// Builds the OAuth client, and reports the settings that are missing or invalid.
    fn into_client(self, section: &Section<'_>) -> Option<OauthClient> {
        const EXAMPLE_URL: &str = "\"https://login.example.org/oauth2/token\"";

        if let Some(url) = &self.token_url
            && !is_http_url(&url.text)
        {
            let message = format!(
                "found {:?}, allowed: a URL, such as {EXAMPLE_URL}",
                url.text
            );
            section.report("oauth_token_url", url.at, &message);
        }
        section.require("oauth_token_url", EXAMPLE_URL);
        section.require("oauth_client_id", "\"truemirror\"");
        if self.client_secret.is_none() {
            section.require(
                "oauth_client_secret_file",
                "\"/etc/truemirror/client-secret\"",
            );
        }

        Some(OauthClient {
            token_url: self.token_url.filter(|url| is_http_url(&url.text))?.text,
            client_id: self.client_id?.text,
            client_secret: self.client_secret?,
            scope: self.scope.map(|scope| scope.text),
            audience: self.audience.map(|audience| audience.text),
            ca_file: self.ca_file.map(Location::File),
        })
    }
}

fn is_http_url(text: &str) -> bool {
    let rest = text
        .strip_prefix("http://")
        .or_else(|| text.strip_prefix("https://"));
    rest.is_some_and(|rest| !rest.is_empty())
}

/// The token source, if it is a file, a command or a cloud provider.
fn read_other_token_origin(section: &Section<'_>) -> Option<TokenOrigin> {
    const COMMAND: &str = "oauth_token_command";
    const ORIGINS: [&str; 4] = [
        "oauth_token_url",
        "oauth_token_file",
        COMMAND,
        "oauth_provider",
    ];

    let file = read_path(section, "oauth_token_file");
    let words = section.words(COMMAND);

    let mut origins = ORIGINS.into_iter().filter(|key| section.has(key));
    if let (Some(first), Some(second)) = (origins.next(), origins.next()) {
        let message = format!("{first} is also set, allowed: only one token source");
        section.report_at_value(second, &message);
    }
    if section.has(COMMAND) && words.first().is_none_or(|program| program.text.is_empty()) {
        let message = "has no program, allowed: a program and its arguments, such as \
                       [\"/usr/local/bin/kafka-token\", \"eu-west-1\"]";
        section.report_at_value(COMMAND, message);
    }

    let words = words.into_iter().map(|word| word.text).collect();
    let command = section.has(COMMAND).then_some(TokenOrigin::Command(words));
    let cloud = read_provider(section).map(TokenOrigin::Cloud);
    file.map(TokenOrigin::File).or(command).or(cloud)
}

/// Reads `name=value` pairs.
fn read_extensions(section: &Section<'_>) -> Vec<(String, String)> {
    const KEY: &str = "oauth_extensions";

    let mut extensions = Vec::new();
    for extension in section.texts(KEY, &[]) {
        match extension.text.split_once('=') {
            Some((name, value)) if Oauth::is_extension(name, value) => {
                extensions.push((name.to_owned(), value.to_owned()));
            }
            _ => {
                let message = format!(
                    "found {:?}, allowed: name=value, the name of ASCII letters and not \"auth\", \
                     such as \"logicalCluster=lkc-1234\"",
                    extension.text
                );
                section.report(KEY, extension.at, &message);
            }
        }
    }
    extensions
}

/// Reads the `tls` table of a port whose clients may present certificates, if the table exists.
pub(super) fn read_server_tls(section: &Section<'_>) -> Option<ServerTls> {
    let identity = read_server_identity(section);
    let client_ca_file = read_path(section, "client_ca_file").map(Location::File);
    Some(ServerTls {
        identity: identity?,
        client_ca_file,
    })
}

/// Reads the certificate in the `tls` table of a port, if the file has the table.
pub(super) fn read_server_identity(section: &Section<'_>) -> Option<Identity> {
    let identity = read_pem_identity(section);
    if !section.is_there() {
        return None;
    }

    if !section.has("cert_file") && !section.has("key_file") {
        require_pem_identity(section);
    }
    identity
}

/// The names of the settings for a trust store or a key store.
struct StoreKeys {
    file: &'static str,
    password_file: &'static str,
    password_env: &'static str,
    /// The settings for the PEM files that the store replaces.
    instead_of: &'static [&'static str],
}

const TRUST_STORE: StoreKeys = StoreKeys {
    file: "truststore_file",
    password_file: "truststore_password_file",
    password_env: "truststore_password_env",
    instead_of: &["ca_file"],
};

const KEY_STORE: StoreKeys = StoreKeys {
    file: "keystore_file",
    password_file: "keystore_password_file",
    password_env: "keystore_password_env",
    instead_of: &["cert_file", "key_file"],
};

fn read_trust(section: &Section<'_>) -> Option<Location> {
    read_store(section, &TRUST_STORE).or_else(|| read_path(section, "ca_file").map(Location::File))
}

fn read_client_identity(section: &Section<'_>) -> Option<Identity> {
    let Some(store) = read_store(section, &KEY_STORE) else {
        return read_pem_identity(section);
    };

    Some(Identity {
        cert_file: store.clone(),
        key_file: store,
        key_password: read_secret_source(section, "key_password_file", "key_password_env"),
    })
}

/// Reads the location of a store and of its password.
fn read_store(section: &Section<'_>, keys: &StoreKeys) -> Option<Location> {
    let file = read_path(section, keys.file);
    let needs_store = format!("has no effect without {}", keys.file);
    let password = section.only_if(section.has(keys.file), &needs_store, || {
        read_secret_source(section, keys.password_file, keys.password_env)
    });
    let file = file?;

    for pem_key in keys.instead_of {
        if section.optional_text(pem_key).is_some() {
            report_both(section, keys.file, pem_key);
        }
    }
    Some(Location::store(file, password.flatten()))
}

fn read_pem_identity(section: &Section<'_>) -> Option<Identity> {
    let cert_file = read_path(section, "cert_file");
    let key_file = read_path(section, "key_file");
    let key_password = read_secret_source(section, "key_password_file", "key_password_env");
    if cert_file.is_some() != key_file.is_some() {
        require_pem_identity(section);
    }

    Some(Identity {
        cert_file: Location::File(cert_file?),
        key_file: Location::File(key_file?),
        key_password,
    })
}

fn require_pem_identity(section: &Section<'_>) {
    section.require("cert_file", "\"/etc/truemirror/tls.crt\"");
    section.require("key_file", "\"/etc/truemirror/tls.key\"");
}

pub(super) fn read_path(section: &Section<'_>, key: &'static str) -> Option<PathBuf> {
    let path = section.optional_text(key)?;
    if path.text.contains('\0') {
        section.report(key, path.at, "has a NUL, allowed: the path of a file");
    }
    Some(path.text.into())
}

/// Reads the location of a secret. The configuration file itself never contains secrets.
pub(super) fn read_secret_source(
    section: &Section<'_>,
    file_key: &'static str,
    env_key: &'static str,
) -> Option<SecretSource> {
    let file = read_path(section, file_key).map(SecretSource::File);
    let variable = section
        .optional_text(env_key)
        .map(|name| SecretSource::Env(name.text));

    if file.is_some() && variable.is_some() {
        report_both(section, file_key, env_key);
    }
    file.or(variable)
}

fn report_both(section: &Section<'_>, first: &str, second: &'static str) {
    let message = format!("{first} is also set, allowed: only one of the two");
    section.report_at_value(second, &message);
}
