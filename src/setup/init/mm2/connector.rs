//! One MirrorMaker 2 connector that `truemirror init --from` imports, with its role, cluster
//! aliases and config. It is the same whether it came from JSON, YAML or a properties file.

use std::collections::BTreeMap;

use truemirror_domain::side::BySide;

use super::reasons::NO_HEARTBEATS;
use crate::init::notes::Notes;

/// The kind of data that a connector copies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Records,
    Groups,
}

pub(super) struct Connector {
    pub(super) role: Role,
    pub(super) aliases: BySide<String>,
    pub(super) config: BTreeMap<String, String>,
}

impl Connector {
    /// Returns `None`, and adds a note for the operator, if the class copies neither records nor
    /// consumer offsets.
    pub(super) fn new(
        class: &str,
        mut config: BTreeMap<String, String>,
        notes: &mut Notes,
    ) -> Result<Option<Self>, String> {
        if class.contains(|c: char| c.is_whitespace() || "\"'{".contains(c)) {
            return Err(
                "connector.class must not contain quotes, comments or placeholders".to_owned(),
            );
        }

        // Kafka Connect also accepts a class name without its package, and without this suffix.
        let role = match class.trim_end_matches("Connector") {
            name if name.ends_with("MirrorSource") => Role::Records,
            name if name.ends_with("MirrorCheckpoint") => Role::Groups,
            name if name.ends_with("MirrorHeartbeat") => {
                notes.mention("MirrorHeartbeatConnector", NO_HEARTBEATS);
                return Ok(None);
            }
            _ => {
                let name = config.get("name").map_or(class, String::as_str);
                notes.warn(
                    name,
                    "truemirror replaces only the connectors of MirrorMaker 2",
                );
                return Ok(None);
            }
        };

        let mut take_alias = |side: &str| {
            let key = format!("{side}.cluster.alias");
            // An empty alias stays in the config, because it affects the names of the replicated
            // topics.
            let is_named = config.get(&key).is_some_and(|alias| !alias.is_empty());
            match is_named.then(|| config.remove(&key)).flatten() {
                Some(alias) => checked_alias(&key, alias),
                None => Ok(side.to_owned()),
            }
        };
        let aliases = BySide {
            source: take_alias("source")?,
            destination: take_alias("target")?,
        };
        remove_ineffective(&mut config, notes);
        Ok(Some(Self {
            role,
            aliases,
            config,
        }))
    }

    /// Returns the name of the replication flow, such as `east->west`.
    pub(super) fn flow(&self) -> String {
        format!("{}->{}", self.aliases.source, self.aliases.destination)
    }
}

/// Removes the settings that change nothing in a connector, so that they cause no warning.
fn remove_ineffective(config: &mut BTreeMap<String, String>, notes: &mut Notes) {
    let target = config.get("target.cluster.bootstrap.servers").cloned();
    config.retain(|key, value| {
        let reason = match key.as_str() {
            "clusters" => "only mm2.properties uses this list",
            "consumer.override.auto.offset.reset" if value.eq_ignore_ascii_case("earliest") => {
                "truemirror mirrors all records too"
            }
            "producer.override.bootstrap.servers" if Some(&*value) == target.as_ref() => {
                "these are the addresses of the target"
            }
            _ => return true,
        };
        notes.mention(key, reason);
        false
    });
}

/// Validates an alias, which becomes part of property keys and of a list. `key` is its setting.
pub(super) fn checked_alias(key: &str, alias: String) -> Result<String, String> {
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control() || ",{[\\\"'".contains(c);
    if alias.is_empty() || alias.contains(is_forbidden) {
        return Err(format!(
            "{key} must be one word, without a comma, a quote, a comment or a placeholder"
        ));
    }
    Ok(alias)
}
