//! Converts MirrorMaker 2 connectors into one equivalent `mm2.properties`, so that the rest of the
//! import handles a single format. Every connector setting becomes either a property or a note for
//! the operator. A setting is *disputed* if the connectors give it different values.

use std::collections::{BTreeMap, BTreeSet};

use super::connector::{Connector, Role};
use super::reasons::{is_security_of_cluster, reason};
use crate::init::notes::{Importance, Notes};

const BOTH_CONNECTORS: &str = "add it with another --from, or put both in one JSON or YAML file";

/// The properties that are equivalent to the connectors.
#[derive(Default)]
pub(super) struct Converted {
    keys: BTreeMap<String, String>,
    /// The keys on whose values the connectors do not agree.
    pub(super) disputed: BTreeSet<String>,
}

/// The merged value of a setting that several connectors have.
struct Joined {
    value: String,
    is_disputed: bool,
}

impl Converted {
    pub(super) fn new(connectors: &[Connector], notes: &mut Notes) -> Result<Self, String> {
        let mut by_flow: BTreeMap<String, Vec<&Connector>> = BTreeMap::new();
        for connector in connectors {
            by_flow.entry(connector.flow()).or_default().push(connector);
        }

        let no_source = format!(
            "it has a MirrorCheckpointConnector, but the MirrorSourceConnector with the same \
             aliases is missing: {BOTH_CONNECTORS}"
        );
        let mut converted = Self::default();
        for (flow, connectors) in by_flow {
            let (sources, checkpoints): (Vec<_>, Vec<_>) = connectors
                .into_iter()
                .partition(|connector| connector.role == Role::Records);
            let Some(first) = sources.first() else {
                notes.warn(&flow, &no_source);
                continue;
            };

            let mut keys = joined(&sources, "topics");
            if checkpoints.is_empty() && !keys.contains_key("groups") {
                let reason = format!(
                    "without a MirrorCheckpointConnector, the mirror selects all groups. If you \
                     have one, {BOTH_CONNECTORS}"
                );
                notes.warn(&flow, &reason);
            }
            add_group_keys(&mut keys, joined(&checkpoints, "groups"), notes);
            converted.add_flow(first, keys, notes)?;
        }

        if connectors.is_empty() {
            Err(
                "it has no MirrorSourceConnector, and no KafkaMirrorMaker2 with a sourceConnector"
                    .to_owned(),
            )
        } else if converted.keys.is_empty() {
            Err(no_source)
        } else {
            Ok(converted)
        }
    }

    /// Enables the flow of `connector`, with these keys.
    fn add_flow(
        &mut self,
        connector: &Connector,
        keys: BTreeMap<String, Joined>,
        notes: &mut Notes,
    ) -> Result<(), String> {
        let source = connector.aliases.source.as_str();
        let target = connector.aliases.destination.as_str();
        if source == target {
            return Err(format!(
                "the source and the target both have the alias {source}: give each its own"
            ));
        }
        let clusters = self.keys.entry("clusters".to_owned()).or_default();
        clusters.extend([source, ",", target, ","]);

        let flow = connector.flow();
        for (name, Joined { value, is_disputed }) in keys {
            if name.contains("->") {
                notes.warn(
                    &name,
                    "ignored, because only mm2.properties supports settings with a flow prefix; a \
                     connector ignores them too",
                );
                continue;
            }

            // source.cluster.KEY and source.KEY are both keys of the source.
            let (side, rest) = name.split_once('.').unwrap_or_default();
            let rest = rest.strip_prefix("cluster.").unwrap_or(rest);
            let is_security = is_security_of_cluster(rest);
            let is_of_cluster = is_security || rest == "bootstrap.servers";
            let key = match side {
                "source" if is_of_cluster => format!("{source}.{rest}"),
                "target" if is_of_cluster => format!("{target}.{rest}"),
                _ if name.starts_with("config.providers") => name.clone(),
                _ => format!("{flow}.{name}"),
            };

            let differs = is_disputed || self.keys.get(&key).is_some_and(|old| *old != value);
            if differs && is_security {
                notes.warn(
                    &key,
                    "the connectors have different values, and a cluster can have only one",
                );
            } else if differs {
                self.disputed.insert(key.clone());
            }
            self.keys.insert(key, value);
        }

        let enabled = format!("{flow}.enabled");
        let own_value = self.keys.insert(enabled.clone(), "true".to_owned());
        let is_disputed = self.disputed.remove(&enabled);
        if is_disputed || own_value.is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
            notes.warn(
                &enabled,
                "truemirror run also mirrors for a disabled connector",
            );
        }
        Ok(())
    }

    /// The text of the properties file.
    pub(super) fn properties(&self) -> String {
        let mut text = String::new();
        for (key, value) in &self.keys {
            let key = escaped(key, " \t\x0c=:#!");
            text.push_str(&format!("{key} = {}\n", escaped(value, "")));
        }
        text
    }
}

/// Escapes the `special` characters with a backslash, and keeps the text on one line.
fn escaped(text: &str, special: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str(r"\n"),
            '\r' => escaped.push_str(r"\r"),
            '\0' => escaped.push_str(r"\u0000"),
            c if c == '\\' || special.contains(c) => escaped.extend(['\\', c]),
            c => escaped.push(c),
        }
    }
    escaped
}

/// Merges the settings of connectors that have the same role and flow. For the key `selection`
/// (`topics` or `groups`), the result has the patterns of all of them.
fn joined(connectors: &[&Connector], selection: &str) -> BTreeMap<String, Joined> {
    let mut values: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (key, value) in connectors.iter().flat_map(|connector| &connector.config) {
        values.entry(key).or_default().push(value);
    }

    let keys = values.into_iter().map(|(key, mut values)| {
        let one_has_default = values.len() < connectors.len();
        values.dedup();
        let joined = if key == selection {
            values.extend(one_has_default.then_some(".*"));
            Joined {
                value: values.join(","),
                is_disputed: false,
            }
        } else {
            Joined {
                is_disputed: one_has_default || values.len() > 1,
                value: values.pop().unwrap_or_default().to_owned(),
            }
        };
        (key.to_owned(), joined)
    });
    keys.collect()
}

/// Adds to the keys of a source connector those of its checkpoint connector that concern groups.
fn add_group_keys(
    keys: &mut BTreeMap<String, Joined>,
    of_checkpoints: BTreeMap<String, Joined>,
    notes: &mut Notes,
) {
    for (name, joined) in of_checkpoints {
        let is_equal = keys.get(&name).map(|own| own.value == joined.value);
        if name.contains("group") {
            if is_equal == Some(false) {
                notes.mention(
                    &name,
                    "the value of the MirrorCheckpointConnector takes precedence",
                );
            }
            keys.insert(name, joined);
        } else if is_equal != Some(true) || joined.is_disputed {
            let reason = reason(&name, Some(&joined.value));
            match reason.weight {
                Importance::Harmless => notes.mention(&name, reason.text),
                Importance::Warning => notes.warn(
                    &name,
                    "the MirrorCheckpointConnector has its own value, but that of the \
                     MirrorSourceConnector is used",
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connector_setting_with_a_flow_prefix_is_ignored_and_reported() {
        let mut notes = Notes::default();
        let config = BTreeMap::from([("eu->us.topics".to_owned(), ".*".to_owned())]);
        let connector = Connector::new("MirrorSource", config, &mut notes).unwrap();

        let converted = Converted::new(connector.as_slice(), &mut notes).unwrap();

        assert!(!converted.properties().contains("topics"));
        assert!(notes.text("file").contains(" eu->us.topics"));
    }
}
