//! Derives TLS and SASL settings from a Kafka client's properties file. It accepts the setting
//! names of both the Java client and librdkafka, and rejects security settings that truemirror does
//! not support.
//!
//! The result holds no secrets, only their locations, so that a rotated secret can be reread.

mod sasl;
mod tls;

use std::path::Path;

use tracing::info;

use self::sasl::read_sasl;
use self::tls::read_tls;
use super::client_settings::{OPTION, Settings, is_name, is_security_key};
use super::document::ConfigErrors;
use super::properties::Properties;
use super::security::{Login, Protocol, Sasl, Security};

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

    let others = properties.iter();
    let others = others.filter(|(key, _)| !key.ends_with("sasl.jaas.config"));
    let mut words = others.flat_map(<[&str; 2]>::from);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_settings::HOSTNAME_VERIFICATION;
    use crate::cloud::{AwsLogin, CloudProvider};
    use crate::location::Location;
    use crate::security::{Oauth, TokenOrigin};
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
        let properties = Properties::parse(text).unwrap();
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
            let properties = Properties::parse(&text).unwrap();
            let found = read(Path::new("f"), &properties, "", None).unwrap().sasl;
            let token = TokenOrigin::Cloud(wanted);
            let extensions = Vec::new();
            assert_eq!(found, Some(Sasl::OauthBearer(Oauth { token, extensions })));
        }
    }

    #[test]
    fn a_key_prefix_selects_the_settings_of_one_cluster_as_in_mirrormaker() {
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
    fn lines_that_are_not_settings_are_counted_but_not_logged() {
        let text =
            "acks=all\nclient.id=x\nMIGHAgEAMBMG==\nhunter2\n\"hunter.2\";\n-----END KEY-----";
        let properties = Properties::parse(text).unwrap();
        let keys: Vec<_> = properties.iter().map(|(key, _)| key.to_owned()).collect();
        let wanted = "acks, client.id, lines without a setting: 4";
        assert_eq!(listing(&keys, &properties), wanted);
    }

    #[test]
    fn the_oauth_audience_is_part_of_the_token_request() {
        let properties = Properties::parse(include_str!(
            "../../../tests/data/imports/client-audience.properties"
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
