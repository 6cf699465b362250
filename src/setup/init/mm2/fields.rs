//! Helpers for importing MirrorMaker 2 from JSON or YAML. Each field that the import uses is
//! *taken*, that is, removed from the document. Whatever is left gets a note for the operator, so
//! that nothing is silently ignored. Notes never show values, which may be secrets.

use std::collections::BTreeMap;

use serde_json::Value;

use super::reasons::{NO_CONNECT, NO_HEARTBEATS, reason};
use crate::init::notes::Notes;

/// Fields that only say where and how Kafka Connect runs.
const DEPLOYMENT: &[&str] = &[
    "alterOffsets",
    "apiVersion",
    "autoRestart",
    "clientRackInitImage",
    "configStorageTopic",
    "connectCluster",
    "externalConfiguration",
    "groupId",
    "image",
    "initial_state",
    "jmxOptions",
    "jvmOptions",
    "kind",
    "listOffsets",
    "livenessProbe",
    "logging",
    "metadata",
    "metricsConfig",
    "name",
    "offsetStorageTopic",
    "pause",
    "rack",
    "readinessProbe",
    "replicas",
    "resources",
    "state",
    "status",
    "statusStorageTopic",
    "tasks",
    "tasksMax",
    "template",
    "tracing",
    "type",
    "version",
];

/// Returns a scalar as text, trimmed as Kafka does, or a list of scalars joined with commas.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.trim_ascii().to_owned()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(items) => Some(
            items
                .iter()
                .map(text)
                .collect::<Option<Vec<_>>>()?
                .join(","),
        ),
        Value::Null | Value::Object(_) => None,
    }
}

/// Takes the text at this JSON pointer, and leaves null. A value that is not text stays.
pub(super) fn take_text(value: &mut Value, pointer: &str) -> Option<String> {
    let field = value.pointer_mut(pointer)?;
    let text = text(field)?;
    field.take();
    Some(text)
}

/// Takes the Kafka settings from the object at this JSON pointer.
pub(super) fn take_config(
    value: &mut Value,
    pointer: &str,
) -> Result<BTreeMap<String, String>, String> {
    let fields = match value.pointer_mut(pointer).map(Value::take) {
        Some(Value::Object(fields)) => fields,
        Some(Value::Null) | None => return Ok(BTreeMap::new()),
        Some(_) => {
            return Err(
                "config must be a map of keys and values, not a string or a list".to_owned(),
            );
        }
    };

    // For Kafka Connect, null is the same as no key.
    let fields = fields.into_iter().filter(|(_, field)| !field.is_null());
    fields
        .map(|(key, field)| match text(&field) {
            Some(text) => Ok((key, text)),
            None => Err(format!(
                "{key:?} has nested keys: write each key in full, with its dots"
            )),
        })
        .collect()
}

/// The items of the list at this JSON pointer.
pub(super) fn list<'v>(value: &'v mut Value, pointer: &str) -> &'v mut [Value] {
    match value.pointer_mut(pointer) {
        Some(Value::Array(items)) => items,
        _ => &mut [],
    }
}

/// Adds notes for whatever is left in `value`, which is the field `name` at `path` in its document.
pub(super) fn note_rest(value: &Value, name: &str, path: &str, notes: &mut Notes) {
    match value {
        Value::Null => {}
        _ if stops_connector(name, value) => notes.warn(
            path,
            "the connector is stopped or paused, but truemirror run starts mirroring immediately",
        ),
        _ if name == "heartbeatConnector" => notes.mention(path, NO_HEARTBEATS),
        _ if DEPLOYMENT.contains(&name) => notes.mention(path, NO_CONNECT),
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            for (name, field) in fields {
                note_rest(field, name, &format!("{path}{dot}{name}"), notes);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                note_rest(item, name, &format!("{path}[{index}]"), notes);
            }
        }
        _ if path.is_empty() => notes.warn("a value without a key", "it belongs to no connector"),
        _ => {
            let reason = reason(name, value.as_str());
            notes.add(reason.weight, path, reason.text);
        }
    }
}

fn stops_connector(name: &str, value: &Value) -> bool {
    let is = |word: &str| text(value).is_some_and(|text| text.eq_ignore_ascii_case(word));
    match name {
        "state" | "initial_state" => !is("running"),
        "pause" => !is("false"),
        "replicas" => is("0"),
        "status" => {
            let state = value.pointer("/connector/state");
            state.is_some_and(|state| stops_connector("state", state))
        }
        _ => false,
    }
}
