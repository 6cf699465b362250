//! Turns the JSON of Kafka Connect and the resources of Strimzi into the keys of an
//! `mm2.properties`. Must not read files.

use serde_json::Value;

use super::converted::{Converted, entries_at, text_at};
use super::strimzi;

/// `None` if the text is neither JSON nor a resource of Kubernetes.
pub(in crate::init) fn convert(text: &str) -> Option<Result<Converted, String>> {
    let documents = if text.trim_start().starts_with(['{', '[']) {
        parse_json(text)
    } else if text.lines().any(|line| line.starts_with("apiVersion:")) {
        parse_yaml(text)
    } else {
        return None;
    };
    Some(documents.and_then(convert_documents))
}

fn parse_json(text: &str) -> Result<Vec<Value>, String> {
    let documents = serde_json::Deserializer::from_str(text).into_iter();
    documents
        .collect::<Result<_, _>>()
        .map_err(|error| format!("it is no valid JSON: {error}"))
}

fn parse_yaml(text: &str) -> Result<Vec<Value>, String> {
    // The parser's message quotes lines, which can have secrets.
    serde_saphyr::from_multiple(text).map_err(|error| match error.location() {
        Some(place) => format!("it is no valid YAML at line {}", place.line()),
        None => "it is no valid YAML".to_owned(),
    })
}

fn convert_documents(documents: Vec<Value>) -> Result<Converted, String> {
    let mut converted = Converted::default();
    converted.add_all(&Value::Array(documents))?;
    if converted.is_empty() {
        return Err("it has no MirrorSourceConnector and no KafkaMirrorMaker2".to_owned());
    }
    Ok(converted)
}

impl Converted {
    /// Adds the connectors and resources at any depth, because they can stand in lists, and in the
    /// responses of Connect's API. Both parsers limit the depth, and with it this recursion.
    fn add_all(&mut self, value: &Value) -> Result<(), String> {
        if let Some(class) = text_at(value, "/connector.class") {
            return self.add_connector(&class, value);
        }

        let kind = text_at(value, "/kind");
        match (kind.as_deref(), value.get("spec")) {
            (Some("KafkaMirrorMaker2"), Some(spec)) => strimzi::add(self, spec),
            (Some("KafkaConnector"), Some(spec)) => {
                let class = text_at(spec, "/class").unwrap_or_default();
                self.add_connector(&class, spec.get("config").unwrap_or(spec))
            }
            _ => match value {
                Value::Array(items) => items.iter().try_for_each(|item| self.add_all(item)),
                Value::Object(fields) => fields.values().try_for_each(|field| self.add_all(field)),
                _ => Ok(()),
            },
        }
    }

    fn add_connector(&mut self, class: &str, config: &Value) -> Result<(), String> {
        let copies_records = class.ends_with("MirrorSourceConnector");
        if !copies_records && !class.ends_with("MirrorCheckpointConnector") {
            return Ok(());
        }

        let alias = |side: &str| {
            text_at(config, &format!("/{side}.cluster.alias"))
                .filter(|alias| !alias.is_empty())
                .unwrap_or_else(|| side.to_owned())
        };
        let source = alias("source");
        let target = alias("target");
        let flow = format!("{source}->{target}");
        if copies_records {
            self.enable(&source, &target)?;
        }

        for (key, value) in entries_at(config, "") {
            // Of a checkpoint connector, only the keys about groups count.
            if !copies_records && !key.contains("group") {
                continue;
            }

            // source.cluster.KEY and source.KEY are both keys of the source.
            let scoped_key = key
                .split_once('.')
                .map(|(side, rest)| (side, rest.strip_prefix("cluster.").unwrap_or(rest)));
            match scoped_key {
                Some(("source", "alias")) if value.is_empty() => self.set(&flow, key, value),
                Some(("source" | "target", "alias") | ("connector", "class")) => {}
                None if key == "name" => {}
                Some(("source", key)) => self.set(&source, key, value),
                Some(("target", key)) => self.set(&target, key, value),
                _ => self.set(&flow, key, value),
            }
        }
        Ok(())
    }
}
