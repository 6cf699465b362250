//! Tracks which settings in a Kafka client's properties file have been read. `client_properties`
//! takes each setting that it understands, so any that remain can be reported as unsupported. In a
//! MirrorMaker 2 file, only the settings of one cluster alias are selected.
//!
//! Error messages never include text that could be a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use zeroize::Zeroizing;

use super::document::ConfigError;
use super::location::{Location, Property, SecretSource};
use super::properties::Properties;

/// The prefix that marks a setting as an option of the JAAS login module.
pub(super) const OPTION: &str = "jaas:";

/// The setting that can disable host name verification.
pub(super) const HOSTNAME_VERIFICATION: &str = "ssl.endpoint.identification.algorithm";

/// The clients of MirrorMaker 2, as they appear in its keys.
const CLIENTS: [&str; 3] = ["consumer.", "producer.", "admin."];

/// A setting that is not empty.
pub(super) struct Setting {
    pub(super) text: Zeroizing<String>,
    origin: Property,
}

impl Setting {
    /// The location from which a certificate or a key can be reread.
    pub(super) fn into_location(self) -> Location {
        Location::Property(self.origin)
    }

    /// The location from which a secret can be reread.
    pub(super) fn into_secret(self) -> SecretSource {
        SecretSource::Property(self.origin)
    }
}

/// The settings that have not been taken yet, and the errors so far.
pub(super) struct Settings<'p> {
    file: &'p Path,
    properties: &'p Properties,
    prefix: &'p str,
    left: BTreeMap<String, Property>,
    /// The credentials from the TOML security table, which override those in the properties file.
    pub(crate) login: Option<crate::Login>,
    pub(super) faults: Vec<ConfigError>,
}

/// True for a setting that affects TLS or authentication.
pub fn is_security_key(key: &str) -> bool {
    const STARTS: [&str; 6] = [
        "security.",
        "ssl.",
        "sasl.",
        "https.",
        "enable.ssl.",
        "enable.sasl.",
    ];
    STARTS.iter().any(|start| key.starts_with(start))
}

/// True if `text` has only characters that occur in setting and class names. Any other text could
/// be part of a secret whose previous line lost its trailing backslash.
pub(super) fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-,>".contains(c);
    text.len() <= 200 && text.chars().all(is_allowed)
}

impl<'p> Settings<'p> {
    /// Selects all keys, or with a `prefix` such as `primary.` the security keys that MirrorMaker 2
    /// uses for that cluster.
    pub(super) fn new(file: &'p Path, properties: &'p Properties, prefix: &'p str) -> Self {
        let mut settings = Self {
            file,
            properties,
            prefix,
            left: BTreeMap::new(),
            login: None,
            faults: Vec::new(),
        };

        if prefix.is_empty() {
            for (key, _) in properties.iter() {
                settings.select(key, key);
            }
        } else {
            settings.select_cluster();
        }
        settings
    }

    fn select(&mut self, name: &str, key: &str) {
        let property = Property {
            file: self.file.to_owned(),
            key: key.to_owned(),
            option: None,
            other_files: Vec::new(),
        };
        self.left.insert(name.to_owned(), property);
    }

    /// Selects the security settings of one cluster alias. Each client of MirrorMaker 2 (consumer,
    /// producer and admin) takes `ALIAS.CLIENT.key`, else `ALIAS.key`, else `key`. truemirror acts
    /// as all three clients at once, so their values must agree.
    fn select_cluster(&mut self) {
        let properties = self.properties;
        let prefix = self.prefix;

        if !properties.iter().any(|(key, _)| key.starts_with(prefix)) {
            let message = format!(
                "no key begins with {prefix:?}, allowed as properties_prefix: an alias of the key \
                 clusters, with a dot"
            );
            self.report(String::new(), &message);
        }

        let without_prefixes = |key: &'p str| {
            let Some(key) = key.strip_prefix(prefix) else {
                return key;
            };
            let of_client = CLIENTS.iter().find_map(|client| key.strip_prefix(client));
            of_client.unwrap_or(key)
        };
        let names = properties.iter().map(|(key, _)| without_prefixes(key));
        let names: BTreeSet<&str> = names.filter(|name| is_security_key(name)).collect();

        for name in names {
            self.select_for_all_clients(name);
        }
    }

    /// Selects the key that sets `name`, and reports if the clients do not have the same value.
    fn select_for_all_clients(&mut self, name: &str) {
        let properties = self.properties;
        let prefix = self.prefix;

        let keys = CLIENTS.iter().filter_map(|client| {
            let keys = [
                format!("{prefix}{client}{name}"),
                format!("{prefix}{name}"),
                name.to_owned(),
            ];
            keys.into_iter().find(|key| properties.get(key).is_some())
        });
        let keys: Vec<String> = keys.collect();
        let Some(first) = keys.first() else { return };
        let value = properties.get(first);

        if let Some(other) = keys.iter().find(|key| properties.get(key) != value) {
            let message = format!(
                "differs from {first}, allowed: one value, because truemirror uses the same \
                 credentials for all requests to a cluster"
            );
            self.report(other.clone(), &message);
        } else if name == HOSTNAME_VERIFICATION
            && keys.len() < CLIENTS.len()
            && !value.is_some_and(|value| value.eq_ignore_ascii_case("https"))
        {
            let message = format!(
                "disables host name verification only for some clients, allowed: {prefix}{name} \
                 for all, or no such setting"
            );
            self.report(first.clone(), &message);
        }
        self.select(name, first);
    }

    /// True if the file has the setting, even with an empty value, and it has not been taken.
    pub(super) fn has(&self, name: &str) -> bool {
        self.left.contains_key(name)
    }

    /// Takes a setting that has several alternative names. An empty value counts as no value.
    pub(super) fn take(&mut self, names: &[&str]) -> Option<Setting> {
        let mut setting: Option<Setting> = None;
        for name in names {
            let Some(mut origin) = self.left.remove(*name) else {
                continue;
            };
            match (origin.value_in(self.properties), &setting) {
                (Err(cause), _) => self.report(origin.name(), &cause),
                (Ok(text), _) if text.is_empty() => {}
                (Ok(text), None) => setting = Some(Setting { text, origin }),
                (Ok(text), Some(first)) if text == first.text => {}
                (Ok(text), Some(first)) => self.refuse_both(first, &Setting { text, origin }),
            }
        }
        setting
    }

    /// Takes a required setting. If it is missing, the error uses the first name.
    pub(super) fn require(&mut self, names: &[&str], remedy: &str) -> Option<Setting> {
        let setting = self.take(names);
        // Do not report the setting as missing after an earlier error, which may be the cause.
        if setting.is_none() && self.faults.is_empty() {
            let name = names.first().copied().unwrap_or_default();
            self.report_missing(name, remedy);
        }
        setting
    }

    /// Adds each option of the login module in `jaas` as a setting.
    pub(super) fn add_options(&mut self, jaas: &Setting, options: impl Iterator<Item = String>) {
        for option in options {
            let name = format!("{OPTION}{option}");
            let property = Property {
                option: Some(option),
                ..jaas.origin.clone()
            };
            self.left.insert(name, property);
        }
    }

    /// The names of the settings that have not been taken.
    pub(super) fn left(&self) -> Vec<String> {
        self.left.keys().cloned().collect()
    }

    /// Records an error that quotes the value. The setting must not be a secret.
    pub(super) fn refuse_value(&mut self, setting: &Setting, allowed: &str) {
        let text = setting.text.as_str();
        let unquoted = text.trim_matches(['"', '\'']);
        let found = if is_name(text) {
            text.to_owned()
        } else if is_name(unquoted) {
            format!("{text} with quotes, which a properties file keeps as part of the value")
        } else {
            "another value".to_owned()
        };
        self.refuse(setting, &format!("found {found}, allowed: {allowed}"));
    }

    /// Records an error if the setting is present but empty, for example because a variable is
    /// empty.
    pub(super) fn refuse_empty(&mut self, name: &str, allowed: &str) {
        if let Some(mut origin) = self.left.get(name).cloned()
            && origin
                .value_in(self.properties)
                .is_ok_and(|text| text.is_empty())
        {
            self.report(origin.name(), &format!("is empty, allowed: {allowed}"));
        }
    }

    /// Records that two settings are mutually exclusive.
    pub(super) fn refuse_both(&mut self, first: &Setting, second: &Setting) {
        let first = first.origin.name();
        let message = format!("{first} is also set, allowed: only one of the two");
        self.refuse(second, &message);
    }

    /// Records an error for a setting.
    pub(super) fn refuse(&mut self, setting: &Setting, message: &str) {
        self.report(setting.origin.name(), message);
    }

    /// Records that the file lacks a setting.
    pub(super) fn report_missing(&mut self, name: &str, remedy: &str) {
        let key = format!("{}{name}", self.prefix);
        self.report(key, &format!("is missing; {remedy}"));
    }

    fn report(&mut self, key: String, message: &str) {
        self.faults.push(ConfigError {
            file: self.file.display().to_string(),
            place: None,
            key,
            message: message.to_owned(),
        });
    }
}
