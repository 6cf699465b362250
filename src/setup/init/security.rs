//! The security settings (`Keys`) that `truemirror init` collects for one cluster, and the mapping
//! from a connection error to the setting that is probably missing. It neither connects nor
//! prompts.

use truemirror_config::{ConfigErrors, Security};
use truemirror_kafka::cluster::ClusterError;
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::errors::LoginError;
use truemirror_security::{TlsError, UnusablePart};

use crate::quoting;

/// Settings whose values can be lists, which are written without quotes.
const LISTS: [&str; 2] = ["oauth_token_command", "oauth_extensions"];

/// The password-based SASL mechanisms, the most secure first.
pub(super) const MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

/// The settings of a security section, such as `[destination.security]`.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    /// The listener uses TLS.
    pub(super) tls: bool,
    /// The listener requires SASL authentication.
    pub(super) login: bool,
    /// The protocol, if it was given explicitly and must not be detected.
    given: Option<String>,
    /// Names and values in the order of the file.
    entries: Vec<(String, String)>,
}

impl Keys {
    /// Takes `KEY=VALUE` pairs. Settings for TLS or SASL imply the protocol.
    pub(super) fn new(pairs: &[(String, String)]) -> Self {
        let mut keys = Self::default();
        for (name, text) in pairs {
            let begins = |with: &[&str]| with.iter().any(|start| name.starts_with(start));
            keys.tls |= begins(&[
                "ca_",
                "cert_",
                "key_",
                "keystore_",
                "truststore_",
                "verify_",
            ]);
            keys.login |= begins(&["sasl_", "oauth_", "kerberos_", "username", "password_"]);
            if name == "protocol" {
                keys.given = Some(text.clone());
            } else {
                keys.set(name, text);
            }
        }

        if let Some(protocol) = &keys.given {
            keys.tls = protocol.ends_with("SSL");
            keys.login = protocol.starts_with("SASL_");
        }
        keys
    }

    /// These settings, with the missing ones taken from `defaults`.
    pub(super) fn with_defaults(&self, defaults: &[(String, String)]) -> Self {
        let mut pairs = [defaults, &self.entries].concat();
        if let Some(protocol) = &self.given {
            pairs.push(("protocol".to_owned(), protocol.clone()));
        }
        Self::new(&pairs)
    }

    /// Sets a value. File paths are made absolute, because the daemon may run in another directory.
    pub(super) fn set(&mut self, name: &str, text: &str) {
        let text = match std::path::absolute(text) {
            Ok(whole) if name.ends_with("_file") => whole.to_string_lossy().into_owned(),
            _ => text.to_owned(),
        };
        match self.entries.iter_mut().find(|(known, _)| known == name) {
            Some(entry) => entry.1 = text,
            None => self.entries.push((name.to_owned(), text)),
        }
    }

    /// Removes the keys that begin with one of `starts`.
    pub(super) fn remove(&mut self, starts: &[&str]) {
        self.entries
            .retain(|(name, _)| !starts.iter().any(|start| name.starts_with(start)));
    }

    /// The value of a key.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let mut entries = self.entries.iter();
        let (_, text) = entries.find(|(known, _)| known == name)?;
        Some(text)
    }

    /// True if no key was given.
    pub(super) fn is_empty(&self) -> bool {
        self.given.is_none() && self.entries.is_empty()
    }

    /// The `client.properties` that has the settings, if there is one.
    pub(super) fn properties_file(&self) -> Option<&str> {
        self.get("properties_file")
    }

    /// True if the protocol has yet to be detected.
    pub(super) fn is_protocol_unknown(&self) -> bool {
        self.given.is_none() && self.properties_file().is_none()
    }

    /// The settings for addresses with these protocol prefixes. The error names a prefix that
    /// contradicts the settings.
    pub(super) fn with_schemes(&self, schemes: &[&str]) -> Result<Self, String> {
        let mut keys = self.clone();
        let fits = |scheme: &str, tls: bool, login: bool| {
            (!tls || scheme.ends_with("SSL")) && (!login || scheme.starts_with("SASL_"))
        };

        let (protocol, contradicting) = if keys.is_protocol_unknown() {
            // SASL need not be enabled here, because the broker will ask for it.
            keys.tls |= schemes.iter().any(|scheme| scheme.ends_with("SSL"));
            let contradicting = schemes
                .iter()
                .find(|scheme| !fits(scheme, keys.tls, keys.login));
            (keys.protocol(), contradicting)
        } else {
            // The first connection attempt reports invalid settings.
            let Ok(security) = keys.security("") else {
                return Ok(keys);
            };
            let protocol = security.protocol();
            (protocol, schemes.iter().find(|scheme| **scheme != protocol))
        };

        if let Some(scheme) = contradicting {
            return Err(format!(
                "the {scheme}:// prefix of an address contradicts the protocol {protocol} in the \
                 other settings: remove {scheme}://"
            ));
        }
        Ok(keys)
    }

    /// Kafka's name of the protocol.
    fn protocol(&self) -> &str {
        match (&self.given, self.tls, self.login) {
            (Some(given), _, _) => given,
            (None, false, false) => "PLAINTEXT",
            (None, true, false) => "SSL",
            (None, false, true) => "SASL_PLAINTEXT",
            (None, true, true) => "SASL_SSL",
        }
    }

    /// Returns the settings as lines of TOML.
    pub(super) fn lines(&self) -> String {
        let mut lines = String::new();
        if self.given.is_some() || self.properties_file().is_none() {
            lines = format!("protocol = {}\n", quoting::value(self.protocol()));
        }
        lines + &self.entry_lines()
    }

    /// Like `lines`, but without the protocol.
    pub(super) fn entry_lines(&self) -> String {
        let mut lines = String::new();
        for (name, text) in &self.entries {
            let is_list = LISTS.contains(&&**name) && text.starts_with('[');
            let value = if is_list || name == "verify_hostname" {
                text.clone()
            } else {
                quoting::value(text)
            };
            lines.push_str(&format!("{} = {value}\n", quoting::key(name)));
        }
        lines
    }

    /// Parses the settings as the configuration loader would. `flag` names them in error messages.
    pub(super) fn security(&self, flag: &str) -> Result<Security, ConfigErrors> {
        Security::parse(flag, &self.lines())
    }
}

/// The setting that a connection lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingSetting {
    /// The listener does not speak plain Kafka, so probably TLS.
    Tls,
    /// A user and a password.
    Login,
    /// This SASL mechanism.
    Mechanism(&'static str),
    /// The certificate of the CA that signed the broker's certificate.
    CaChoice,
    /// A client certificate.
    Certificate,
    /// The password of the key in a store, which differs from that of the store.
    KeyPassword,
}

impl MissingSetting {
    /// The arguments that supply this setting, each preceded by `key_prefix`.
    pub(super) fn remedy(self, key_prefix: &str) -> String {
        let pairs: &[&str] = match self {
            Self::Tls => &["protocol=SSL"],
            Self::Login => &["username=NAME", "password_file=FILE"],
            Self::Mechanism(_) => &["sasl_mechanism=NAME"],
            Self::CaChoice => &["ca_file=FILE"],
            Self::Certificate => &["cert_file=FILE", "key_file=FILE"],
            Self::KeyPassword => &["key_password_file=FILE"],
        };
        let pairs: Vec<String> = pairs
            .iter()
            .map(|pair| format!("{key_prefix}{pair}"))
            .collect();
        pairs.join(" ")
    }
}

/// The missing setting behind an error; `None` if other keys would not help.
pub(super) fn missing_setting(error: &ClusterError, keys: &Keys) -> Option<MissingSetting> {
    if keys.properties_file().is_some() {
        return None;
    }

    let source = match error {
        ClusterError::ClosedAtOnce { .. } => return Some(MissingSetting::Login),
        ClusterError::Connect { source, .. } => source.decisive(),
        _ => return None,
    };

    match source {
        ConnectError::Setup { .. } if !keys.tls && keys.is_protocol_unknown() => {
            Some(MissingSetting::Tls)
        }
        ConnectError::Tls { source, .. } => match source {
            TlsError::Certificate {
                may_be_untrusted_ca: true,
                ..
            } => Some(MissingSetting::CaChoice),
            TlsError::Refused { .. } => Some(MissingSetting::Certificate),
            TlsError::Files(_) => unusable_file(keys),
            _ => None,
        },
        ConnectError::Login { source, .. } => match &**source {
            LoginError::Mechanism { offered, .. } => {
                safest_mechanism(offered).map(MissingSetting::Mechanism)
            }
            LoginError::Refused { .. } | LoginError::Secret(_) => Some(MissingSetting::Login),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the TLS setting whose file cannot be used.
fn unusable_file(keys: &Keys) -> Option<MissingSetting> {
    Some(match UnusablePart::of(&keys.security("").ok()?.tls?) {
        UnusablePart::Ca => MissingSetting::CaChoice,
        UnusablePart::KeyPassword => MissingSetting::KeyPassword,
        UnusablePart::Identity => MissingSetting::Certificate,
    })
}

/// Returns the safest password-based mechanism among those that a broker offers. They come as one
/// string, because that is how the public [`LoginError`] has them.
fn safest_mechanism(offered: &str) -> Option<&'static str> {
    let names: Vec<&str> = offered.split([',', ' ']).collect();
    MECHANISMS.into_iter().find(|name| names.contains(name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use truemirror_domain::side::Side;
    use truemirror_kafka::network::errors::{LostReason, RequestError};
    use truemirror_wire::sasl::Mechanism;

    use super::*;

    fn keys(pairs: &[(&str, &str)]) -> Keys {
        let owned = pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        Keys::new(&owned.collect::<Vec<_>>())
    }

    #[test]
    fn the_protocol_is_inferred_from_the_settings_unless_it_is_given() {
        for (pairs, protocol, text) in [
            (&[][..], "PLAINTEXT", "protocol = \"PLAINTEXT\"\n"),
            (
                &[("ca_file", "/ca.pem"), ("verify_hostname", "false")],
                "SSL",
                "protocol = \"SSL\"\nca_file = \"/ca.pem\"\nverify_hostname = false\n",
            ),
            (
                &[("username", "a\"b"), ("password_env", "P")],
                "SASL_PLAINTEXT",
                "protocol = \"SASL_PLAINTEXT\"\nusername = 'a\"b'\npassword_env = \"P\"\n",
            ),
            (
                &[
                    ("protocol", "SASL_SSL"),
                    ("sasl_mechanism", "OAUTHBEARER"),
                    ("oauth_token_command", "[\"cat\", \"token\"]"),
                ],
                "SASL_SSL",
                "protocol = \"SASL_SSL\"\nsasl_mechanism = \"OAUTHBEARER\"\noauth_token_command = \
                 [\"cat\", \"token\"]\n",
            ),
        ] {
            let keys = keys(pairs);
            assert_eq!(keys.protocol(), protocol);
            assert_eq!(keys.lines(), text);
            assert_eq!(keys.security("test").unwrap().protocol(), protocol);
        }
        let unknown = keys(&[("user", "x")]).security("--source-security");
        let message = unknown.unwrap_err().to_string();
        assert!(
            message.starts_with("--source-security:2:1: user: unknown setting"),
            "{message}"
        );
    }

    #[test]
    fn a_protocol_prefix_on_an_address_must_match_the_security_settings() {
        let login = [("username", "u"), ("password_env", "P")];
        for (pairs, schemes, wanted) in [
            (&[][..], &["SASL_SSL"][..], Ok("SSL")),
            (&login, &["SASL_SSL"], Ok("SASL_SSL")),
            (&login, &["PLAINTEXT"], Err("the PLAINTEXT://")),
            (&[], &["PLAINTEXT", "SSL"], Err("the PLAINTEXT://")),
            (&[("protocol", "PLAINTEXT")], &["SSL"], Err("the SSL://")),
            (&[("protocol", "SSL")], &["SSL"], Ok("SSL")),
        ] {
            match (keys(pairs).with_schemes(schemes), wanted) {
                (Ok(found), Ok(wanted)) => assert_eq!(found.protocol(), wanted),
                (Err(found), Err(wanted)) => assert!(found.starts_with(wanted), "{found}"),
                (found, wanted) => panic!("{found:?} for {wanted:?}"),
            }
        }
    }

    #[test]
    fn only_the_unusable_tls_file_is_prompted_for_again() {
        let with = |ca_file| {
            keys(&[
                ("ca_file", ca_file),
                ("cert_file", "/crt"),
                ("key_file", "/key"),
            ])
        };
        let good = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/subject.pem");
        for (known, wanted) in [
            (with("/ca"), MissingSetting::CaChoice),
            (with(good), MissingSetting::Certificate),
            (keys(&[("protocol", "SSL")]), MissingSetting::CaChoice),
        ] {
            assert_eq!(unusable_file(&known), Some(wanted));
        }
    }

    #[test]
    fn connection_errors_are_mapped_to_the_missing_security_setting() {
        let side = Side::Source;
        let address = || "b:9092".parse().unwrap();
        let lost = || RequestError::Lost {
            api: "ApiVersions",
            reason: Arc::new(LostReason::ClosedByPeer),
        };
        let connect = |error| ClusterError::Connect {
            side,
            source: ConnectError::Nobody {
                tried: 1,
                last: Some(Box::new(error)),
            },
        };
        let tls = |source| {
            connect(ConnectError::Tls {
                address: address(),
                source,
            })
        };
        let login = |source| {
            connect(ConnectError::Login {
                address: address(),
                source: Box::new(source),
            })
        };
        let setup = || {
            connect(ConnectError::Setup {
                address: address(),
                source: lost(),
            })
        };
        let offers = |offered: &str| LoginError::Mechanism {
            mechanism: Mechanism::ScramSha512,
            offered: offered.to_owned(),
        };
        let plain = keys(&[]);
        let over_tls = keys(&[("protocol", "SSL")]);
        let refused = TlsError::Refused {
            alert: String::new(),
            why: "",
        };
        for (error, known, wanted) in [
            (setup(), &plain, Some(MissingSetting::Tls)),
            (setup(), &over_tls, None),
            (setup(), &keys(&[("protocol", "PLAINTEXT")]), None),
            (
                ClusterError::ClosedAtOnce {
                    side,
                    source: lost(),
                },
                &plain,
                Some(MissingSetting::Login),
            ),
            (
                tls(TlsError::Certificate {
                    why: String::new(),
                    may_be_untrusted_ca: true,
                }),
                &over_tls,
                Some(MissingSetting::CaChoice),
            ),
            (tls(refused), &over_tls, Some(MissingSetting::Certificate)),
            (tls(TlsError::NotTls), &over_tls, None),
            (
                tls(TlsError::Certificate {
                    why: "is for another host".to_owned(),
                    may_be_untrusted_ca: false,
                }),
                &over_tls,
                None,
            ),
            (
                setup(),
                &keys(&[("properties_file", "/client.properties")]),
                None,
            ),
            (
                login(offers("GSSAPI, PLAIN, SCRAM-SHA-256")),
                &plain,
                Some(MissingSetting::Mechanism("SCRAM-SHA-256")),
            ),
            (login(offers("GSSAPI")), &plain, None),
            (login(LoginError::NotAsked), &plain, None),
            (connect(ConnectError::Closed), &plain, None),
        ] {
            assert_eq!(missing_setting(&error, known), wanted, "{error:?}");
        }
    }
}
