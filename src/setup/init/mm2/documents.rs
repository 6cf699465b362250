//! Turns the JSON of Kafka Connect and the resources of Strimzi into the keys of an
//! `mm2.properties`. Must not read files.

use serde_json::Value;

use super::converted::{Converted, entries_at, text_at};
use super::strimzi;

/// `None` if the text is neither JSON nor a resource of Kubernetes.
pub(in crate::init) fn convert(text: &str) -> Option<Result<Converted, String>> {
    let documents: Result<Vec<Value>, _> = if text.trim_start().starts_with(['{', '[']) {
        let all = serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>();
        all.map_err(|error| format!("it is no valid JSON: {error}"))
    } else if text.lines().any(|line| line.starts_with("apiVersion:")) {
        // The parser's message quotes lines, which can have secrets.
        let place = |error: serde_saphyr::Error| {
            error
                .location()
                .map(|at| format!(" at line {}", at.line()))
                .unwrap_or_default()
        };
        serde_saphyr::from_multiple(text)
            .map_err(|error| format!("it is no valid YAML{}", place(error)))
    } else {
        return None;
    };
    Some(documents.and_then(|documents| {
        let mut converted = Converted::default();
        converted.search(&Value::Array(documents))?;
        match converted.is_empty() {
            true => Err("it has no MirrorSourceConnector and no KafkaMirrorMaker2".to_owned()),
            false => Ok(converted),
        }
    }))
}

impl Converted {
    /// Connectors and resources can stand in lists, and in the responses of Connect's API. Both
    /// parsers limit the depth.
    fn search(&mut self, value: &Value) -> Result<(), String> {
        if let Some(class) = text_at(value, "/connector.class") {
            return self.add_connector(&class, value);
        }
        match (text_at(value, "/kind").as_deref(), value.get("spec"), value) {
            (Some("KafkaMirrorMaker2"), Some(spec), _) => strimzi::add(self, spec),
            (Some("KafkaConnector"), Some(spec), _) => self.add_connector(
                &text_at(spec, "/class").unwrap_or_default(),
                spec.get("config").unwrap_or(spec),
            ),
            (_, _, Value::Array(all)) => all.iter().try_for_each(|one| self.search(one)),
            (_, _, Value::Object(all)) => all.values().try_for_each(|one| self.search(one)),
            _ => Ok(()),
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
        for (key, value) in entries_at(config, "")
            .into_iter()
            .filter(|(key, _)| copies_records || key.contains("group"))
        {
            match key
                .split_once('.')
                .map(|(side, rest)| (side, rest.strip_prefix("cluster.").unwrap_or(rest)))
            {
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
