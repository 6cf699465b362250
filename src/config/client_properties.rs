//! Derives TLS and SASL settings from a Kafka client's properties file. It accepts the setting
//! names of both the Java client and librdkafka, and rejects security settings that truemirror does
//! not support.
//!
//! The result holds no secrets, only their locations, so that a rotated secret can be reread.

use std::path::Path;

use tracing::info;

use super::client_settings::{
    HOSTNAME_VERIFICATION, OPTION, Setting, Settings, is_name, is_security_key,
};
use super::cloud::{AwsLogin, CloudProvider};
use super::document::ConfigErrors;
use super::jaas::Jaas;
use super::location::Location;
use super::properties::Properties;
use super::security::{
    ClientTls, Identity, Login, Oauth, OauthClient, Protocol, Sasl, Security, TokenOrigin,
};

const PROTOCOL: &str = "security.protocol";

/// Prefixes of security settings that have no effect here: they tune the Java client, or apply to
/// brokers or Kerberos.
const IGNORED_PREFIXES: &[&str] = &[
    "enable.sasl.oauthbearer.unsecure.jwt",
    "jaas:awsDebugCreds",
    "jaas:awsMax",
    "jaas:awsAddDefaultProviders",
    "jaas:debug",
    "jaas:serviceName",
    "jaas:ssl.protocol",
    "jaas:user_",
    "sasl.enabled.mechanisms",
    "sasl.kerberos.",
    "sasl.login.connect.",
    "sasl.login.read.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "sasl.oauthbearer.allow.unverified.",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.jwks.",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name",
    "security.inter.broker.protocol",
    "ssl.ca.certificate.stores",
    "ssl.client.auth",
    "ssl.keymanager.algorithm",
    "ssl.principal.mapping.rules",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
];

/// Kafka's and Strimzi's classes that obtain a token with the OAuth client credentials grant.
const CLIENT_CREDENTIALS: &[&str] = &[
    "OAuthBearerLoginCallbackHandler",
    "JaasClientOauthLoginCallbackHandler",
    "ClientCredentialsJwtRetriever",
    "DefaultJwtRetriever",
];

/// True if the file has a Kafka client setting. These contain a dot, unlike the settings of
/// truemirror's own security table.
pub(super) fn has_kafka_settings(properties: &Properties) -> bool {
    let mut keys = properties.iter();
    keys.any(|(key, _)| is_name(key) && key.contains('.'))
}

/// The warning about a file that has no setting of a Kafka connection, and so means PLAINTEXT.
/// `None` also for a file that cannot be read, which the configuration reports as an error.
pub fn properties_file_warning(file: &Path) -> Option<String> {
    let properties = Properties::read(file).ok()?;
    let is_known = |key: &str| key.ends_with(PROTOCOL) || key.ends_with("bootstrap.servers");
    if properties.iter().any(|(key, _)| is_known(key)) {
        return None;
    }

    let mut words = properties.iter().flat_map(<[&str; 2]>::from);
    let file = file.display();
    Some(if words.any(|word| word.contains("LoginModule")) {
        format!(
            "{file} is a JAAS file, not a properties file, so truemirror connects with PLAINTEXT. \
             Use a file with security.protocol, sasl.mechanism and sasl.jaas.config"
        )
    } else {
        format!(
            "{file} has no security.protocol, so truemirror connects with PLAINTEXT. Set it, or \
             remove properties_file"
        )
    })
}

/// Reads the TLS and SASL settings from `properties`, the content of `file`. `prefix` is empty, or
/// a MirrorMaker 2 cluster alias followed by a dot. Logs the settings that have no effect.
pub(super) fn read(
    file: &Path,
    properties: &Properties,
    prefix: &str,
    login: Option<Login>,
) -> Result<Security, ConfigErrors> {
    let mut settings = Settings::new(file, properties, prefix);
    settings.login = login;

    let Protocol { has_tls, has_sasl } = read_protocol(&mut settings);
    let security = Security {
        tls: has_tls.then(|| read_tls(&mut settings)),
        sasl: has_sasl.then(|| read_sasl(&mut settings)).flatten(),
    };
    if settings.login.is_some() && settings.faults.is_empty() {
        settings.report_missing(
            "sasl.mechanism",
            "username and a password need a SASL protocol with PLAIN or SCRAM",
        );
    }

    let ignored = refuse_unsupported(&mut settings, &security);
    if !settings.faults.is_empty() {
        let faults = settings.faults;
        return Err(ConfigErrors { faults });
    }

    if prefix.is_empty() && !ignored.is_empty() {
        let keys = listing(&ignored, properties);
        info!(
            file = %file.display(),
            %keys,
            "truemirror ignores these settings in the properties file"
        );
    }
    Ok(security)
}

/// Rejects the unread settings that would affect `security`. Returns the other unread settings.
fn refuse_unsupported(settings: &mut Settings<'_>, security: &Security) -> Vec<String> {
    const UNSUPPORTED: &str = "affects TLS or authentication, but truemirror does not support it; \
                               remove it, or use the security section instead of the file";

    let has_token = matches!(security.sasl, Some(Sasl::OauthBearer(_)));
    let matters = |name: &str| {
        let starts = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
        if starts(IGNORED_PREFIXES) {
            false
        } else if starts(&["ssl.", "enable.ssl."]) {
            security.tls.is_some()
        } else if starts(&["sasl.oauthbearer.", "https."]) {
            has_token
        } else if starts(&["sasl.username", "sasl.password"]) {
            false
        } else if starts(&["sasl.", "enable.sasl.", OPTION]) {
            security.sasl.is_some()
        } else {
            is_security_key(name)
        }
    };

    let left = settings.left().into_iter();
    let (refused, ignored): (Vec<_>, Vec<_>) = left.partition(|name| matters(name));
    for name in refused {
        if let Some(setting) = settings.take(&[name.as_str()]) {
            settings.refuse(&setting, UNSUPPORTED);
        }
    }
    ignored
}

/// The keys for the log. A line that does not look like a setting is only counted, because it can
/// be a part of a secret.
fn listing(keys: &[String], properties: &Properties) -> String {
    let mut shown = Vec::new();
    let mut hidden = 0_usize;
    for key in keys.iter().filter(|key| !key.starts_with(OPTION)) {
        let has_value = properties
            .get(key)
            .is_some_and(|value| !matches!(value, "" | "="));
        let is_word = key.bytes().all(|byte| byte.is_ascii_lowercase());
        if has_value && is_name(key) && (is_word || key.contains('.')) {
            shown.push(key.clone());
        } else {
            hidden = hidden.saturating_add(1);
        }
    }

    shown.extend((hidden > 0).then(|| format!("lines without a setting: {hidden}")));
    shown.join(", ")
}

fn read_protocol(settings: &mut Settings<'_>) -> Protocol {
    const PROTOCOLS: &str = "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
    settings.refuse_empty(PROTOCOL, PROTOCOLS);

    let Some(protocol) = settings.take(&[PROTOCOL]) else {
        if let Some(remedy) = settings.left().iter().find_map(|key| protocol_remedy(key)) {
            settings.report_missing(PROTOCOL, &remedy);
        }
        return Protocol::PLAINTEXT;
    };

    match protocol.text.to_ascii_uppercase().as_str() {
        "PLAINTEXT" => Protocol::PLAINTEXT,
        "SSL" => Protocol::SSL,
        "SASL_PLAINTEXT" => Protocol::SASL_PLAINTEXT,
        "SASL_SSL" => Protocol::SASL_SSL,
        _ => {
            settings.refuse_value(&protocol, PROTOCOLS);
            Protocol::PLAINTEXT
        }
    }
}

/// The remedy if `key` looks like a variant of `security.protocol`. Otherwise such a file would
/// silently mean PLAINTEXT.
fn protocol_remedy(key: &str) -> Option<String> {
    let dotted = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let is_alike = dotted == "protocol" || dotted.ends_with(PROTOCOL);
    (is_alike && is_name(key)).then(|| match key.strip_suffix(PROTOCOL) {
        Some(prefix) => format!(
            "the file has {key}: to use these settings, set properties_prefix = {prefix:?} in the \
             security section"
        ),
        None => format!(
            "the file has {key}, which is not a Kafka setting, allowed: only Kafka settings in a \
             properties file, and none of them in TOML"
        ),
    })
}

/// Takes a setting that must have one of the values `allowed`, in any case.
fn take_one_of(settings: &mut Settings<'_>, names: &[&str], allowed: &[&str]) -> Option<String> {
    let setting = settings.take(names)?;
    let is_allowed = allowed
        .iter()
        .any(|value| value.eq_ignore_ascii_case(&setting.text));
    if !is_allowed {
        settings.refuse_value(&setting, &allowed.join(" or "));
    }
    Some(setting.text.to_ascii_lowercase())
}

fn read_tls(settings: &mut Settings<'_>) -> ClientTls {
    let protocols = ["TLS", "SSL", "TLSv1.2", "TLSv1.3"];
    take_one_of(settings, &["ssl.protocol"], &protocols);

    let offers_tls_1_2 = enables_tls_1_2(settings);

    take_one_of(
        settings,
        &["enable.ssl.certificate.verification"],
        &["true"],
    );

    // An empty path would fall back to the system's CAs.
    settings.refuse_empty("ssl.truststore.location", "the path of a trust store");

    // Java disables host name verification with an empty value, and librdkafka with "none".
    let verify_hostname = !settings.has(HOSTNAME_VERIFICATION)
        || take_one_of(settings, &[HOSTNAME_VERIFICATION], &["https", "none"]).as_deref()
            == Some("https");
    ClientTls {
        ca_file: read_trust(settings, &[""], "ssl.ca"),
        identity: read_identity(settings),
        verify_hostname,
        offers_tls_1_2,
    }
}

/// Whether to offer TLS 1.2. TLS 1.3 is always offered, and versions before 1.2 never are.
fn enables_tls_1_2(settings: &mut Settings<'_>) -> bool {
    let Some(versions) = settings.take(&["ssl.enabled.protocols"]) else {
        return true;
    };
    let has = |wanted| versions.text.split(',').any(|item| item.trim() == wanted);

    if !has("TLSv1.2") && !has("TLSv1.3") {
        settings.refuse_value(&versions, "a list with TLSv1.2 or TLSv1.3");
    }
    has("TLSv1.2")
}

/// The location of the trusted certificates. Java's settings begin with one of `starts`, and
/// librdkafka's with `stem`.
fn read_trust(settings: &mut Settings<'_>, starts: &[&str], stem: &str) -> Option<Location> {
    let mut take = |java: &str, librdkafka: Option<&str>| {
        let names = starts
            .iter()
            .map(|start| format!("{start}ssl.truststore.{java}"));
        let names: Vec<_> = names
            .chain(librdkafka.map(|end| format!("{stem}.{end}")))
            .collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        settings.take(&names)
    };
    // "probe" tells librdkafka to use the system's CAs.
    let file = take("location", Some("location")).filter(|file| file.text.as_str() != "probe");
    let pem = take("certificates", Some("pem"));
    let password = take("password", None);
    let kind = take("type", None);
    check_store_type(settings, kind);
    file_or_pem(settings, file, password, pem)
}

/// Only validates the declared type. The actual type is detected from the store's content.
fn check_store_type(settings: &mut Settings<'_>, kind: Option<Setting>) {
    let is_known = |kind: &Setting| {
        matches!(
            kind.text.to_ascii_uppercase().as_str(),
            "JKS" | "PKCS12" | "PEM"
        )
    };
    if let Some(kind) = kind.filter(|kind| !is_known(kind)) {
        settings.refuse_value(&kind, "JKS, PKCS12 or PEM");
    }
}

/// The location of either a file with its password, or PEM text inside the properties file.
fn file_or_pem(
    settings: &mut Settings<'_>,
    file: Option<Setting>,
    password: Option<Setting>,
    pem: Option<Setting>,
) -> Option<Location> {
    let Some(file) = file else {
        return pem.map(Setting::into_location);
    };

    if let Some(pem) = &pem {
        settings.refuse_both(&file, pem);
    }

    // Later errors print the path, and a stray backslash would append the next line's secret to it.
    let has = |part: &str| file.text.contains(part);
    let has_setting = has("=") && ["ssl.", "sasl.", "password"].into_iter().any(has);
    if has_setting || has("-----BEGIN") || has("\0") {
        let message = "contains more than a file path; look for a backslash at the end of its line";
        settings.refuse(&file, message);
    }

    let password = password.map(Setting::into_secret);
    Some(Location::store(file.text.as_str().into(), password))
}

fn read_identity(settings: &mut Settings<'_>) -> Option<Identity> {
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const KEY: &str = "ssl.keystore.key";

    let kind = settings.take(&["ssl.keystore.type"]);
    check_store_type(settings, kind);
    let key_password = settings
        .take(&["ssl.key.password"])
        .map(Setting::into_secret);
    let store_password = settings.take(&["ssl.keystore.password"]);
    let store = settings.take(&["ssl.keystore.location"]);
    let cert_file = settings.take(&["ssl.certificate.location"]);
    let cert_pem = settings.take(&[CHAIN, "ssl.certificate.pem"]);
    let key_file = settings.take(&["ssl.key.location"]);
    let key_pem = settings.take(&[KEY, "ssl.key.pem"]);

    let (cert_file, key_file) = if store.is_some() {
        let other = cert_file.or(cert_pem).or(key_file).or(key_pem);
        let store = file_or_pem(settings, store, store_password, other);
        (store.clone(), store)
    } else {
        let cert_file = file_or_pem(settings, cert_file, None, cert_pem);
        (cert_file, file_or_pem(settings, key_file, None, key_pem))
    };

    match (&cert_file, &key_file) {
        (Some(_), None) => {
            settings.report_missing(KEY, "a certificate needs it, or ssl.key.location");
        }
        (None, Some(_)) => {
            settings.report_missing(CHAIN, "a key needs it, or ssl.certificate.location");
        }
        _ => {}
    }

    Some(Identity {
        cert_file: cert_file?,
        key_file: key_file?,
        key_password,
    })
}

/// The login module of Kerberos.
const KERBEROS: &str = "Krb5LoginModule";

/// The name of a Java class without its package. Vendors ship Kafka's classes in their own
/// packages.
fn class_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

fn read_sasl(settings: &mut Settings<'_>) -> Option<Sasl> {
    const ALLOWED: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, GSSAPI or AWS_MSK_IAM";

    let Some(mechanism) = settings.take(&["sasl.mechanism", "sasl.mechanisms"]) else {
        // Kerberos is Kafka's default mechanism. Assume it only if another setting points to it,
        // because the mechanism may simply have been forgotten.
        if !take_kerberos_module(settings) && !settings.has("sasl.kerberos.keytab") {
            settings.report_missing(
                "sasl.mechanism",
                &format!("Kafka's default is Kerberos, allowed: {ALLOWED}"),
            );
            return None;
        }
        return crate::kerberos::from_properties(settings).map(Sasl::Kerberos);
    };

    match mechanism.text.to_ascii_uppercase().as_str() {
        "GSSAPI" => {
            read_jaas(settings, &[KERBEROS]);
            crate::kerberos::from_properties(settings).map(Sasl::Kerberos)
        }
        "PLAIN" => read_login(settings).map(Sasl::Plain),
        "SCRAM-SHA-256" => read_login(settings).map(Sasl::ScramSha256),
        "SCRAM-SHA-512" => read_login(settings).map(Sasl::ScramSha512),
        "OAUTHBEARER" => read_oauth(settings, TokenIssuer::Endpoint).map(Sasl::OauthBearer),
        // Amazon MSK accepts the same signature as an OAUTHBEARER token.
        "AWS_MSK_IAM" => read_oauth(settings, TokenIssuer::Aws).map(Sasl::OauthBearer),
        _ => {
            settings.refuse_value(&mechanism, ALLOWED);
            None
        }
    }
}

/// Takes `sasl.jaas.config`. If it names the Kerberos login module, adds its options as settings
/// and returns true.
fn take_kerberos_module(settings: &mut Settings<'_>) -> bool {
    let Some(setting) = settings.take(&["sasl.jaas.config"]) else {
        return false;
    };

    match Jaas::parse(&setting.text) {
        Ok(jaas) if class_name(&jaas.module) == KERBEROS => {
            settings.add_options(&setting, jaas.options.into_keys());
            true
        }
        _ => false,
    }
}

/// Adds the options in `sasl.jaas.config` as settings. Its login module must be one of `modules`.
fn read_jaas(settings: &mut Settings<'_>, modules: &[&str]) {
    let Some(setting) = settings.take(&["sasl.jaas.config"]) else {
        return;
    };
    match Jaas::parse(&setting.text) {
        Ok(jaas) if modules.contains(&class_name(&jaas.module)) => {
            settings.add_options(&setting, jaas.options.into_keys());
        }
        Ok(jaas) => {
            let found = jaas.module;
            let allowed = modules.join(" or ");
            let message = format!("found {found}, allowed with this mechanism: {allowed}");
            settings.refuse(&setting, &message);
        }
        Err(message) => settings.refuse(&setting, message),
    }
}

fn read_login(settings: &mut Settings<'_>) -> Option<Login> {
    read_jaas(settings, &["PlainLoginModule", "ScramLoginModule"]);
    if let Some(login) = settings.login.take() {
        settings.take(&["jaas:username"]);
        settings.take(&["jaas:password"]);
        return Some(login);
    }

    let mut require = |name: &str| {
        let remedy = format!(
            "set it, or the option {name} in sasl.jaas.config. truemirror does not read separate \
             JAAS files: in that case, set username and password_file next to properties_file"
        );
        let key = format!("sasl.{name}");
        let option = format!("{OPTION}{name}");
        settings.require(&[key.as_str(), option.as_str()], &remedy)
    };
    let username = require("username");
    let password = require("password");
    Some(Login {
        username: username?.text.as_str().to_owned(),
        password: password?.into_secret(),
    })
}

/// Who issues a client's tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TokenIssuer {
    Endpoint,
    Google,
    Aws,
}

/// `issuer` is the one that the mechanism implies.
fn read_oauth(settings: &mut Settings<'_>, issuer: TokenIssuer) -> Option<Oauth> {
    read_jaas(settings, &["OAuthBearerLoginModule", "IAMLoginModule"]);

    let token = read_issuer(settings, issuer).and_then(|issuer| match issuer {
        TokenIssuer::Aws => Some(TokenOrigin::Cloud(CloudProvider::Aws(read_aws(settings)))),
        TokenIssuer::Google => Some(TokenOrigin::Cloud(CloudProvider::Google)),
        TokenIssuer::Endpoint => read_oauth_client(settings).map(TokenOrigin::Endpoint),
    });

    let extensions = read_extensions(settings);
    Some(Oauth {
        token: token?,
        extensions,
    })
}

/// The issuer that the configured Java classes imply. AWS takes precedence over Google. `None` if a
/// class is not supported.
fn read_issuer(settings: &mut Settings<'_>, mut issuer: TokenIssuer) -> Option<TokenIssuer> {
    const CLASS_KEYS: [&str; 3] = [
        "sasl.login.callback.handler.class",
        "sasl.client.callback.handler.class",
        "sasl.oauthbearer.jwt.retriever.class",
    ];
    const ALLOWED: &str = "Kafka's or Strimzi's class for client credentials, or that of Amazon \
                           MSK or Google; for other tokens, use oauth_token_file or \
                           oauth_token_command instead of the file";

    let mut is_supported = true;
    for key in CLASS_KEYS {
        let Some(class) = settings.take(&[key]) else {
            continue;
        };
        match class_name(&class.text) {
            "IAMClientCallbackHandler" | "IAMOAuthBearerLoginCallbackHandler" => {
                issuer = TokenIssuer::Aws
            }
            "GcpLoginCallbackHandler" if issuer == TokenIssuer::Aws => {}
            "GcpLoginCallbackHandler" => issuer = TokenIssuer::Google,
            other if CLIENT_CREDENTIALS.contains(&other) => {}
            _ => {
                settings.refuse_value(&class, ALLOWED);
                is_supported = false;
            }
        }
    }
    is_supported.then_some(issuer)
}

fn read_aws(settings: &mut Settings<'_>) -> AwsLogin {
    let mut take = |name: &str| Some(settings.take(&[name])?.text.as_str().to_owned());
    AwsLogin {
        region: None,
        profile: take("jaas:awsProfileName"),
        role_arn: take("jaas:awsRoleArn"),
        role_session_name: take("jaas:awsRoleSessionName"),
        role_external_id: take("jaas:awsRoleExternalId"),
        sts_region: take("jaas:awsStsRegion"),
    }
}

fn read_oauth_client(settings: &mut Settings<'_>) -> Option<OauthClient> {
    const REMEDY: &str = "OAUTHBEARER needs a token endpoint, a client id and a client secret";
    const URL: &[&str] = &[
        "sasl.oauthbearer.token.endpoint.url",
        "jaas:oauth.token.endpoint.uri",
    ];
    const ID: &[&str] = &[
        "sasl.oauthbearer.client.credentials.client.id",
        "sasl.oauthbearer.client.id",
        "jaas:clientId",
        "jaas:oauth.client.id",
    ];
    const SECRET: &[&str] = &[
        "sasl.oauthbearer.client.credentials.client.secret",
        "sasl.oauthbearer.client.secret",
        "jaas:clientSecret",
        "jaas:oauth.client.secret",
    ];

    take_one_of(settings, &["sasl.oauthbearer.method"], &["oidc"]);
    take_one_of(
        settings,
        &["sasl.oauthbearer.grant.type"],
        &["client_credentials"],
    );
    let fixed_token = settings
        .take(&["jaas:oauth.refresh.token"])
        .or_else(|| settings.take(&["jaas:oauth.access.token"]));
    if let Some(token) = fixed_token {
        let message = "is not supported; use oauth_token_command or oauth_token_file instead of \
                       the properties file";
        settings.refuse(&token, message);
    }

    let url = settings.require(URL, REMEDY);
    if let Some(url) = &url
        && !url.text.starts_with("http://")
        && !url.text.starts_with("https://")
    {
        let message = "is not an http or https URL; for a token in a file, use oauth_token_file \
                       instead of the properties file";
        settings.refuse(url, message);
        return None;
    }

    let id = settings.require(ID, REMEDY);
    let client_secret = settings.require(SECRET, REMEDY);
    let scope = settings.take(&["sasl.oauthbearer.scope", "jaas:scope", "jaas:oauth.scope"]);
    let audience = settings.take(&["jaas:oauth.audience"]);
    let ca_file = read_trust(settings, &[OPTION, "jaas:oauth."], "https.ca");

    Some(OauthClient {
        token_url: url?.text.as_str().to_owned(),
        client_id: id?.text.as_str().to_owned(),
        client_secret: client_secret?.into_secret(),
        scope: scope.map(|scope| scope.text.as_str().to_owned()),
        audience: audience.map(|audience| audience.text.as_str().to_owned()),
        ca_file,
    })
}

/// Java has an option `extension_NAME` for each SASL extension. librdkafka has one list of
/// `NAME=VALUE`.
fn read_extensions(settings: &mut Settings<'_>) -> Vec<(String, String)> {
    let mut extensions = Vec::new();
    for key in settings.left() {
        let name = key.strip_prefix("jaas:extension_");
        if name.is_none() && key != "sasl.oauthbearer.extensions" {
            continue;
        }
        let Some(setting) = settings.take(&[key.as_str()]) else {
            continue;
        };

        let text = setting.text.as_str();
        let pairs: Vec<Option<(&str, &str)>> = match name {
            Some(name) => vec![Some((name, text))],
            None => text
                .split(',')
                .map(|pair| pair.trim().split_once('='))
                .collect(),
        };

        for pair in pairs {
            match pair.filter(|(name, value)| Oauth::is_extension(name, value)) {
                Some((name, value)) => extensions.push((name.to_owned(), value.to_owned())),
                None => {
                    let allowed = "extensions with a name of ASCII letters that is not auth, and \
                                   a value of printable ASCII";
                    settings.refuse(&setting, &format!("is not valid, allowed: {allowed}"));
                }
            }
        }
    }
    extensions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KerberosLogin, Property, SecretSource};

    const SCRAM: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n";
    const OAUTH: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n";
    const TLS: &str = "security.protocol=SSL\n";

    /// A short summary of the parsed settings. A location is shown as a file, as `FILE+KEY` for a
    /// store with a password, or as `<KEY>`.
    fn summary(text: &str, prefix: &str) -> Result<String, String> {
        fn of_property(property: &Property) -> String {
            format!("<{}>", property.option.as_ref().unwrap_or(&property.key))
        }
        let of_secret = |source: &SecretSource| match source {
            SecretSource::Property(property) => of_property(property),
            _ => source.to_string(),
        };
        let of_path = |location: &Location| match location {
            Location::Property(property) => of_property(property),
            Location::Store { password, .. } => format!("{location}+{}", of_secret(password)),
            Location::File(_) => location.to_string(),
        };
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let security =
            read(Path::new("f"), &properties, prefix, None).map_err(|e| e.to_string())?;
        assert!(!format!("{security:?}").contains("hunter2"));
        let mut words = vec![security.protocol().to_owned()];
        if let Some(tls) = &security.tls {
            words.extend(tls.ca_file.iter().map(of_path));
            if let Some(identity) = &tls.identity {
                words.extend([&identity.cert_file, &identity.key_file].map(of_path));
                words.extend(identity.key_password.iter().map(of_secret));
            }
            words.extend((!tls.verify_hostname).then(|| "any-host".to_owned()));
        }
        let login = |mechanism: &str, login: &Login| {
            format!(
                "{mechanism} {} {}",
                login.username,
                of_secret(&login.password)
            )
        };
        match &security.sasl {
            Some(Sasl::Plain(one)) => words.push(login("plain", one)),
            Some(Sasl::ScramSha256(one)) => words.push(login("256", one)),
            Some(Sasl::ScramSha512(one)) => words.push(login("512", one)),
            Some(Sasl::Kerberos(KerberosLogin { principal, keytab })) => {
                words.push(format!("kerberos {principal} {}", keytab.file.display()));
            }
            Some(Sasl::OauthBearer(oauth)) => {
                if let TokenOrigin::Endpoint(client) = &oauth.token {
                    words.extend([client.token_url.clone(), client.client_id.clone()]);
                    words.push(of_secret(&client.client_secret));
                    words.extend(client.scope.clone());
                    words.extend(client.ca_file.iter().map(of_path));
                }
                let extensions = oauth.extensions.iter();
                words.extend(extensions.map(|(name, value)| format!("{name}={value}")));
            }
            None => {}
        }
        Ok(words.join(" "))
    }

    #[test]
    fn accepts_the_setting_names_of_java_and_librdkafka() {
        for (start, text, wanted) in [
            (
                "",
                "acks=all\nssl.cipher.suites=x\nsasl.mechanism=GSSAPI",
                "PLAINTEXT",
            ),
            (
                TLS,
                "ssl.truststore.location=t.jks\nssl.truststore.password=hunter2\nssl.keystore.type=pkcs12\n\
                 ssl.keystore.location=k.p12\nssl.keystore.password=hunter2\nssl.key.password=hunter2\n\
                 ssl.enabled.protocols=TLSv1.3, TLSv1.2\nssl.client.auth=required\nssl.cipher.suites=",
                "SSL t.jks+<ssl.truststore.password> k.p12+<ssl.keystore.password> k.p12+<ssl.keystore.password> <ssl.key.password>",
            ),
            (
                TLS,
                "ssl.truststore.certificates=x\nssl.keystore.key=hunter2\nssl.keystore.certificate.chain=x\n\
                 ssl.endpoint.identification.algorithm=",
                "SSL <ssl.truststore.certificates> <ssl.keystore.certificate.chain> <ssl.keystore.key> any-host",
            ),
            (
                "security.protocol=ssl\n",
                "ssl.ca.location=ca\nssl.certificate.location=c\nssl.key.pem=hunter2\nssl.endpoint.identification.algorithm=none",
                "SSL ca c <ssl.key.pem> any-host",
            ),
            (
                TLS,
                "ssl.ca.location=probe\nssl.endpoint.identification.algorithm=HTTPS",
                "SSL",
            ),
            (
                SCRAM,
                "sasl.jaas.config=a.ScramLoginModule required \\\n username='u' password=\"hunter2\";\nsasl.kerberos.service.name=k",
                "SASL_PLAINTEXT 256 u <password>",
            ),
            (
                "security.protocol=sasl_ssl\n",
                "sasl.mechanisms=PLAIN\nsasl.username=$ConnectionString\nsasl.password=hunter2",
                "SASL_SSL plain $ConnectionString <sasl.password>",
            ),
            (
                OAUTH,
                "sasl.oauthbearer.token.endpoint.url=https://idp\nsasl.login.callback.handler.class=a.OAuthBearerLoginCallbackHandler\n\
                 sasl.jaas.config=a.OAuthBearerLoginModule required clientId=i clientSecret=hunter2 scope=s extension_a=b \
                 ssl.truststore.location='t' ssl.truststore.password=hunter2;",
                "SASL_PLAINTEXT https://idp i <clientSecret> s t+<ssl.truststore.password> a=b",
            ),
            (
                OAUTH,
                "sasl.jaas.config=a.OAuthBearerLoginModule required oauth.client.id=i oauth.client.secret=hunter2 \
                 oauth.token.endpoint.uri='http://idp';",
                "SASL_PLAINTEXT http://idp i <oauth.client.secret>",
            ),
            (
                OAUTH,
                "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.token.endpoint.url=https://idp\nsasl.oauthbearer.client.id=i\n\
                 sasl.oauthbearer.client.secret=hunter2\nsasl.oauthbearer.extensions=a=b, c=d\nhttps.ca.location=ca",
                "SASL_PLAINTEXT https://idp i <sasl.oauthbearer.client.secret> ca a=b c=d",
            ),
        ] {
            assert_eq!(
                summary(&format!("{start}{text}"), "").as_deref(),
                Ok(wanted)
            );
        }
    }

    #[test]
    fn an_unsupported_setting_gives_one_error_that_names_it_and_shows_no_secret() {
        let sasl = "security.protocol=SASL_SSL\n";
        for (start, text, wanted) in [
            ("", "security.protocol=TLS", "security.protocol: found TLS"),
            ("", "security.protcol=SSL", "security.protcol: affects TLS"),
            ("", "security.protocol=", "security.protocol: is empty"),
            (
                "",
                "protocol = \"SSL\"",
                "has protocol, which is not a Kafka setting",
            ),
            ("", "KAFKA_SECURITY_PROTOCOL=SSL", "is not a Kafka setting"),
            (TLS, "ssl.truststore.location=", "location: is empty"),
            (TLS, "ssl.ca.location=\\u0000{}", "more than a file path"),
            (
                TLS,
                "ssl.truststore.location=a\\\nsasl.jaas.config=M required password=hunter2;",
                "more than a file path",
            ),
            ("", "a.security.protocol=SSL", "properties_prefix = \"a.\""),
            (TLS, "ssl.cipher.suites=x", "ssl.cipher.suites: affects TLS"),
            (TLS, "ssl.crl.location=x", "ssl.crl.location: affects TLS"),
            (TLS, "ssl.enabled.protocols=TLSv1.1", "found TLSv1.1"),
            (
                TLS,
                "enable.ssl.certificate.verification=false",
                "found false",
            ),
            (TLS, "ssl.keystore.type=PKCS11", "found PKCS11"),
            (TLS, "ssl.key.pem=hunter2", "certificate.chain: is missing"),
            (
                TLS,
                "ssl.ca.location=a\nssl.truststore.location=b",
                "is also set",
            ),
            (
                TLS,
                "ssl.keystore.location=a\nssl.keystore.key=hunter2",
                "is also set",
            ),
            (
                TLS,
                "ssl.keystore.location=a\\\nssl.key.password=hunter2",
                "more than a file path",
            ),
            (
                sasl,
                "",
                "sasl.mechanism: is missing; Kafka's default is Kerberos",
            ),
            (
                sasl,
                "sasl.mechanism=NTLM\nsasl.jaas.config=x",
                "found NTLM",
            ),
            (
                sasl,
                "sasl.mechanism=AWS_MSK_IAM\nsasl.jaas.config=a.IAMLoginModule required \
                 awsRoleSecretAccessKey=hunter2;",
                "(option awsRoleSecretAccessKey): affects TLS",
            ),
            (
                sasl,
                "sasl.mechanism=PLAIN\\\nsasl.password=hunter2",
                "another value",
            ),
            (SCRAM, "sasl.username=u", "sasl.password: is missing"),
            (
                SCRAM,
                "sasl.jaas.config=ScramLoginModule required p=\"hunter2",
                "cannot be parsed",
            ),
            (
                SCRAM,
                "sasl.jaas.config=a.Other required p=hunter2;",
                "found a.Other",
            ),
            (
                SCRAM,
                "sasl.jaas.config=${env:TRUEMIRROR_NO_SUCH}",
                "NO_SUCH is not set",
            ),
            (
                SCRAM,
                "sasl.jaas.config=ScramLoginModule required username=u password=hunter2 \
                 tokenauth=true;",
                "sasl.jaas.config (option tokenauth): affects TLS or authentication",
            ),
            (OAUTH, "", "sasl.oauthbearer.token.endpoint.url: is missing"),
            (
                OAUTH,
                "sasl.login.callback.handler.class=com.example.Handler",
                "sasl.login.callback.handler.class: found com.example.Handler",
            ),
        ] {
            let said = summary(&format!("{start}{text}"), "").unwrap_err();
            assert!(said.starts_with("f: ") && said.contains(wanted), "{said}");
            assert!(!said.contains('\n') && !said.contains("hunter2"), "{said}");
        }
    }

    #[test]
    fn the_aws_and_google_callback_classes_select_their_cloud_provider() {
        let with_role = CloudProvider::Aws(AwsLogin {
            region: None,
            profile: Some("eu".to_owned()),
            role_arn: Some("arn:aws:iam::1:role/r".to_owned()),
            ..AwsLogin::default()
        });
        for (text, wanted) in [
            (
                "sasl.mechanism=AWS_MSK_IAM\nsasl.client.callback.handler.class=a.\
                 IAMClientCallbackHandler\nsasl.jaas.config=a.IAMLoginModule required \
                 awsProfileName=eu awsRoleArn='arn:aws:iam::1:role/r';",
                with_role,
            ),
            (
                "sasl.login.callback.handler.class=a.IAMOAuthBearerLoginCallbackHandler",
                CloudProvider::Aws(AwsLogin::default()),
            ),
            (
                "sasl.login.callback.handler.class=a.GcpLoginCallbackHandler",
                CloudProvider::Google,
            ),
        ] {
            let text = format!("security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n{text}");
            let properties = Properties::parse(text.as_bytes()).unwrap();
            let found = read(Path::new("f"), &properties, "", None).unwrap().sasl;
            let token = TokenOrigin::Cloud(wanted);
            let extensions = Vec::new();
            assert_eq!(found, Some(Sasl::OauthBearer(Oauth { token, extensions })));
        }
    }

    #[test]
    fn a_prefix_selects_a_cluster_as_mirrormaker_does() {
        let text = "clusters=a,b,c,d\nsecurity.protocol=SSL\nssl.truststore.location=all\na->b.\
                    enabled=true\na.bootstrap.servers=a:1\nb.ssl.truststore.location=b\nb.\
                    consumer.ssl.truststore.location=b\nb.producer.ssl.keystore.location=k\nc.\
                    security.protocol=PLAINTEXT\nc.ssl.cipher.suites=x\nd.producer.ssl.truststore.\
                    location=d";
        assert_eq!(summary(text, "a.").as_deref(), Ok("SSL all"));
        assert_eq!(summary(text, "b.").as_deref(), Ok("SSL b k k"));
        assert_eq!(summary(text, "c.").as_deref(), Ok("PLAINTEXT"));
        let said = summary(text, "d.").unwrap_err();
        let wanted = "f: d.producer.ssl.truststore.location: differs from ssl.truststore.location";
        assert!(said.starts_with(wanted), "{said}");
        let said = summary(text, "e.").unwrap_err();
        assert!(said.contains("no key begins with \"e.\""), "{said}");
    }

    #[test]
    fn rejects_disabling_host_name_verification_for_only_one_mirrormaker_client() {
        let line = |client: &str| format!("a.{client}.{HOSTNAME_VERIFICATION}=\n");
        let one = format!("{TLS}{}", line("producer"));
        let said = summary(&one, "a.").unwrap_err();
        assert!(said.contains("only for some clients"), "{said}");
        let all = format!("{one}{}{}", line("consumer"), line("admin"));
        assert_eq!(summary(&all, "a.").as_deref(), Ok("SSL any-host"));
    }

    #[test]
    fn stray_lines_are_counted_but_not_logged() {
        let text =
            "acks=all\nclient.id=x\nMIGHAgEAMBMG==\nhunter2\n\"hunter.2\";\n-----END KEY-----";
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let keys: Vec<_> = properties.iter().map(|(key, _)| key.to_owned()).collect();
        let wanted = "acks, client.id, lines without a setting: 4";
        assert_eq!(listing(&keys, &properties), wanted);
    }

    #[test]
    fn the_oauth_audience_is_part_of_the_token_request() {
        let properties = Properties::parse(include_bytes!(
            "../../tests/data/imports/client-audience.properties"
        ))
        .unwrap();
        let Some(Sasl::OauthBearer(Oauth {
            token: TokenOrigin::Endpoint(client),
            ..
        })) = read(Path::new("f"), &properties, "", None).unwrap().sasl
        else {
            panic!("no endpoint")
        };
        assert_eq!(
            Vec::from_iter(client.fields()),
            [("scope", "s"), ("audience", "kafka")]
        );
    }
}
