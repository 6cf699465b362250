//! The keys of an `mm2.properties` that a JSON or YAML document stands for.

use std::collections::BTreeMap;

use serde_json::Value;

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
        found @ (Value::Bool(_) | Value::Number(_)) => Some(found.to_string()),
        _ => None,
    }
}

/// The scalars of the object at this JSON pointer.
pub(super) fn entries_at<'v>(value: &'v Value, pointer: &str) -> Vec<(&'v str, String)> {
    let all = value
        .pointer(pointer)
        .and_then(Value::as_object)
        .into_iter()
        .flatten();
    all.filter_map(|(key, value)| Some((key.as_str(), text_at(value, "")?)))
        .collect()
}

/// The security of a cluster.
#[derive(Default)]
pub(in crate::init) struct Login {
    /// Keys of the security table.
    pub(in crate::init) keys: Vec<(String, String)>,
    /// The key that needs the content of a Secret, and the name of this content.
    pub(in crate::init) secrets: Vec<(&'static str, String)>,
}

impl Converted {
    pub(super) fn enable(&mut self, source: &str, target: &str) -> Result<(), String> {
        self.keys
            .entry("clusters".to_owned())
            .or_default()
            .extend([source, ",", target, ","]);
        match self
            .keys
            .insert(format!("{source}->{target}.enabled"), "true".to_owned())
        {
            Some(_) => Err(format!(
                "two connectors copy from {source} to {target}: join their topics, and keep one \
                 connector"
            )),
            None => Ok(()),
        }
    }

    /// `scope` is an alias or a flow.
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
        self.keys
            .iter()
            .flat_map(|(key, value)| {
                [
                    escaped(key),
                    " = ".to_owned(),
                    escaped(value),
                    "\n".to_owned(),
                ]
            })
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}
