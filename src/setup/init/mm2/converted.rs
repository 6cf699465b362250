//! The keys of an `mm2.properties` that a JSON or YAML document stands for.

use std::collections::BTreeMap;

use serde_json::Value;

/// The keys of all documents of one file.
#[derive(Default)]
pub(in crate::init) struct Converted {
    keys: BTreeMap<String, String>,
    /// By alias: the clusters whose secrets are in Kubernetes.
    pub(in crate::init) logins: BTreeMap<String, Login>,
}

/// The scalar at this JSON pointer.
pub(super) fn text_at(value: &Value, pointer: &str) -> Option<String> {
    match value.pointer(pointer)? {
        Value::String(text) => Some(text.clone()),
        scalar @ (Value::Bool(_) | Value::Number(_)) => Some(scalar.to_string()),
        _ => None,
    }
}

/// The scalars of the object at this JSON pointer.
pub(super) fn entries_at<'v>(value: &'v Value, pointer: &str) -> Vec<(&'v str, String)> {
    let object = value.pointer(pointer).and_then(Value::as_object);
    let entries = object.into_iter().flatten();
    entries
        .filter_map(|(key, value)| Some((key.as_str(), text_at(value, "")?)))
        .collect()
}

/// The security of a cluster.
#[derive(Default)]
pub(in crate::init) struct Login {
    /// Keys of the security table.
    pub(in crate::init) keys: Vec<(String, String)>,
    pub(in crate::init) secrets: Vec<SecretReference>,
}

/// A key of the security table whose content is in a Secret of Kubernetes.
pub(in crate::init) struct SecretReference {
    pub(in crate::init) key: &'static str,
    /// The entry and its Secret, in words.
    pub(in crate::init) description: String,
}

impl Converted {
    /// Adds a flow and its two aliases. Fails if the flow exists already.
    pub(super) fn enable(&mut self, source: &str, target: &str) -> Result<(), String> {
        let clusters = self.keys.entry("clusters".to_owned()).or_default();
        clusters.extend([source, ",", target, ","]);

        let key = format!("{source}->{target}.enabled");
        match self.keys.insert(key, "true".to_owned()) {
            Some(_) => Err(format!(
                "two connectors copy from {source} to {target}: join their topics, and keep one \
                 connector"
            )),
            None => Ok(()),
        }
    }

    /// `scope` is the alias of a cluster, or a flow such as `eu->us`.
    pub(super) fn set(&mut self, scope: &str, key: &str, value: String) {
        self.keys.insert(format!("{scope}.{key}"), value);
    }

    /// The text of the properties file.
    pub(in crate::init) fn properties(&self) -> String {
        let escaped = |text: &str| {
            text.replace('\\', r"\\")
                .replace('\n', r"\n")
                .replace('\r', r"\r")
        };

        let mut text = String::new();
        for (key, value) in &self.keys {
            text.push_str(&format!("{} = {}\n", escaped(key), escaped(value)));
        }
        text
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}
