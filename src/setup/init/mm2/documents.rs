//! Finds the MirrorMaker 2 connectors in already parsed documents, for `truemirror init --from`:
//! Kafka Connect's JSON, Strimzi's `KafkaMirrorMaker2` and `KafkaConnector` resources, and the
//! `Connector` of Confluent for Kubernetes.

use std::path::Path;

use serde_json::Value;

use super::connector::Connector;
use super::fields::{note_rest, take_config, take_text};
use super::strimzi::{self, Login};
use crate::init::notes::Notes;

/// The content of the files that were read so far.
#[derive(Default)]
pub(super) struct Found {
    pub(super) connectors: Vec<Connector>,
    pub(super) logins: Vec<Login>,
}

impl Found {
    /// Extracts the connectors from a document of `file`, and adds a note for all its other fields.
    pub(super) fn add(
        &mut self,
        mut document: Value,
        file: &Path,
        notes: &mut Notes,
    ) -> Result<(), String> {
        self.take(&mut document, file, notes)?;
        note_rest(&document, "", "", notes);
        Ok(())
    }

    /// Searches at any depth, because connectors can be nested in lists and in responses of the
    /// Connect API. Both parsers limit the depth, which bounds this recursion.
    fn take(&mut self, value: &mut Value, file: &Path, notes: &mut Notes) -> Result<(), String> {
        if let Some(class) = take_text(value, "/connector.class") {
            let config = take_config(value, "")?;
            self.connectors
                .extend(Connector::new(&class, config, notes)?);
            return Ok(());
        }

        let known = self.connectors.len();
        let kind = take_text(value, "/kind");
        match (kind.as_deref(), value.get_mut("spec")) {
            (Some("KafkaMirrorMaker2"), Some(spec)) => {
                let resource = strimzi::take(spec, file, notes)?;
                self.connectors.extend(resource.connectors);
                self.logins.extend(resource.logins);
            }
            (Some(kind @ ("KafkaConnector" | "Connector")), Some(spec)) => {
                let class = take_text(spec, "/class");
                let class = class.ok_or_else(|| format!("a {kind} has no spec.class"))?;
                let mut config = take_config(spec, "/config")?;
                config.extend(take_config(spec, "/configs")?);
                self.connectors
                    .extend(Connector::new(&class, config, notes)?);
            }
            _ => {
                let mut take = |inner: &mut Value| self.take(inner, file, notes);
                match value {
                    Value::Array(items) => items.iter_mut().try_for_each(&mut take)?,
                    Value::Object(fields) => fields.values_mut().try_for_each(&mut take)?,
                    _ => {}
                }
            }
        }

        if let Some(kind) = kind
            && self.connectors.len() == known
            && value.get("apiVersion").is_some()
        {
            let name = take_text(&mut value.take(), "/metadata/name").unwrap_or_default();
            let reason =
                "this resource is ignored, because it has no connector that truemirror replaces";
            notes.warn(format!("{kind} {name}").trim_end(), reason);
        }
        Ok(())
    }
}
