//! Imports the settings of one cluster alias from a MirrorMaker 2 configuration: its bootstrap
//! servers, and the names of its security settings. Their values are never read, because the
//! generated configuration refers to the original file for them.

use truemirror_config::is_security_key;
use truemirror_domain::address::Address;

use super::file::{Entry, File};
use super::left_out::is_plausible_key;
use super::reasons::is_security_of_cluster;
use crate::init::arguments::Servers;

/// An entry of `clusters`.
#[derive(Debug)]
pub(in crate::init) struct Cluster {
    pub(in crate::init) alias: String,
    /// The addresses, or why the file gives none.
    pub(in crate::init) servers: Result<Vec<Address>, String>,
    /// The key that has the addresses.
    pub(in crate::init) servers_key: Option<String>,
    /// The keys for TLS and authentication. If the generated configuration does not refer to the
    /// imported file, the operator is warned that they are unused.
    pub(in crate::init) security_keys: Vec<String>,
    /// The alias with its dot, if any key begins with it.
    pub(in crate::init) prefix: Option<String>,
}

impl Cluster {
    pub(super) fn take(file: &File, alias: &str) -> Self {
        let key = format!("{alias}.bootstrap.servers");
        let servers_entry = file.take(&[key.as_str(), "bootstrap.servers"]);
        let servers = match servers_entry {
            Some(entry) => addresses(entry),
            None => Err(format!("{key} is missing")),
        };

        let prefix = format!("{alias}.");
        let mut security_keys = Vec::new();
        for Entry { key, .. } in file.entries() {
            let is_security = match key.strip_prefix(&prefix) {
                Some(name) => is_security_of_cluster(name) && is_plausible_key(name),
                None => is_security_key(key) && is_plausible_key(key),
            };
            if is_security {
                file.take(&[key]);
                security_keys.push(key.clone());
            }
        }

        let has_own_keys = file.entries().any(|entry| entry.key.starts_with(&prefix));
        Self {
            alias: alias.to_owned(),
            servers,
            servers_key: servers_entry.map(|entry| entry.key.clone()),
            security_keys,
            prefix: has_own_keys.then_some(prefix),
        }
    }

    /// True if the file sets a `security.protocol` for this cluster. Only then does the generated
    /// configuration need to refer to the file.
    pub(in crate::init) fn has_protocol(&self) -> bool {
        let mut keys = self.security_keys.iter();
        keys.any(|key| key.ends_with("security.protocol"))
    }

    /// Returns the alias as a truemirror cluster name, with forbidden characters replaced.
    pub(in crate::init) fn name(&self) -> String {
        let is_forbidden = |c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c);
        self.alias.replace(is_forbidden, "_")
    }
}

fn addresses(entry: &Entry) -> Result<Vec<Address>, String> {
    if let Some(cause) = entry.stray_text() {
        return Err(format!("{}: {cause}", entry.key));
    }

    // Kafka clients ignore a listener name before an address.
    let words = entry.text()?.split(|c: char| c == ',' || c.is_whitespace());
    let bare = words.map(|word| word.split_once("://").map_or(word, |(_, rest)| rest));
    match Servers::parse(&bare.collect::<Vec<_>>().join(",")) {
        Ok(servers) => Ok(servers.addresses),
        Err(error) => Err(format!("{}: {error}", entry.key)),
    }
}
