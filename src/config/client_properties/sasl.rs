//! Converts the `sasl.*` settings of a Kafka client properties file, including the JAAS
//! configuration, into truemirror's authentication settings.

use super::take_one_of;
use super::tls::read_trust;
use crate::client_settings::{OPTION, Settings};
use crate::cloud::{AwsLogin, CloudProvider};
use crate::jaas::Jaas;
use crate::security::{Login, Oauth, OauthClient, Sasl, TokenOrigin};

/// Kafka's and Strimzi's classes that obtain a token with the OAuth client credentials grant.
const CLIENT_CREDENTIALS: &[&str] = &[
    "OAuthBearerLoginCallbackHandler",
    "JaasClientOauthLoginCallbackHandler",
    "ClientCredentialsJwtRetriever",
    "DefaultJwtRetriever",
];

/// The login module of Kerberos.
const KERBEROS: &str = "Krb5LoginModule";

/// The name of a Java class without its package. Vendors ship Kafka's classes in their own
/// packages.
fn class_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

pub(super) fn read_sasl(settings: &mut Settings<'_>) -> Option<Sasl> {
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
        // Amazon MSK also accepts the IAM signature as an OAUTHBEARER token, so that mechanism is
        // used instead.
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

/// Reads the OAuth settings. `issuer` is the token issuer that `sasl.mechanism` implies, which a
/// configured Java class can override.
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

/// Reads the SASL extensions. Java has an option `extension_NAME` for each of them, and librdkafka
/// has one list of `NAME=VALUE`.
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
