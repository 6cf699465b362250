//! The broker defaults for topic configs in the in-memory Kafka cluster, and what DescribeConfigs
//! reveals about them.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsSynonym;
use truemirror_wire::api::admin::text;

use super::State;
use crate::chance::one_of;

pub(crate) type Configs = BTreeMap<String, String>;

/// Values of Kafka's `ConfigSource`: a config that is set on the topic, and a default.
pub(super) const OWN: i8 = 1;
pub(super) const DEFAULT: i8 = 5;

/// The operation of IncrementalAlterConfigs that sets a value.
pub(super) const SET: i8 = 0;

/// The default retention, as an operator writes it in `server.properties`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LogRetention {
    Hours(i64),
    Minutes(i64),
    Ms(i64),
}

pub(super) fn configs<const N: usize>(pairs: [(&str, &str); N]) -> Configs {
    pairs.map(|(key, value)| (key.into(), value.into())).into()
}

pub(super) fn of_kafka() -> Configs {
    configs([
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        ("delete.retention.ms", "86400000"),
        ("max.message.bytes", "1048588"),
        ("message.timestamp.after.max.ms", "3600000"),
        ("message.timestamp.before.max.ms", "9223372036854775807"),
        ("message.timestamp.type", "CreateTime"),
        ("min.compaction.lag.ms", "0"),
        ("min.insync.replicas", "1"),
        ("remote.storage.enable", "false"),
        ("retention.bytes", "-1"),
        ("retention.ms", "604800000"),
    ])
}

impl State {
    pub(crate) fn set_log_retention(&mut self, retention: LogRetention) {
        let ms = match retention {
            LogRetention::Hours(hours) => hours * 3_600_000,
            LogRetention::Minutes(minutes) => minutes * 60_000,
            LogRetention::Ms(ms) => ms,
        };
        self.defaults.insert("retention.ms".into(), ms.to_string());
        self.has_log_retention_ms = matches!(retention, LogRetention::Ms(_));
    }

    /// Picks random broker defaults, because two real clusters never have the same ones.
    pub(crate) fn choose_random_defaults(&mut self) {
        self.set_log_retention(one_of(&[
            LogRetention::Hours(168),
            LogRetention::Hours(168),
            LogRetention::Hours(24),
            LogRetention::Minutes(4_320),
            LogRetention::Ms(86_400_000),
        ]));
        self.defaults.extend(configs([
            ("compression.type", one_of(&["producer", "lz4"])),
            (
                "max.message.bytes",
                one_of(&["1048588", "500000", "8388608"]),
            ),
            (
                "message.timestamp.type",
                one_of(&["CreateTime", "CreateTime", "LogAppendTime"]),
            ),
        ]));
        self.auto_created_partitions = one_of(&[None, Some(1), Some(3)]);
    }

    /// Returns the synonyms of a config, for a topic whose explicitly set configs are `own`.
    pub(super) fn synonyms(&self, key: &str, own: &Configs) -> Vec<DescribeConfigsSynonym> {
        let synonym = |name: &str, value: &str, source| {
            DescribeConfigsSynonym::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
                .with_source(source)
        };

        let of_topic = own.get(key).map(|value| synonym(key, value, OWN));
        let broker_key = self.reported_broker_key(key);
        let of_broker = broker_key.map(|name| synonym(&name, &self.defaults[key], DEFAULT));
        of_topic.into_iter().chain(of_broker).collect()
    }

    /// Returns the broker config that DescribeConfigs names as the synonym of a topic config. Kafka
    /// names none for a default in hours or minutes, including its built-in ones.
    fn reported_broker_key(&self, key: &str) -> Option<String> {
        match key {
            "retention.ms" if !self.has_log_retention_ms => None,
            "segment.ms" | "remote.storage.enable" => None,
            "compression.type" | "min.insync.replicas" => Some(key.to_owned()),
            "max.message.bytes" => Some("message.max.bytes".to_owned()),
            "min.cleanable.dirty.ratio" => Some("log.cleaner.min.cleanable.ratio".to_owned()),
            "delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms" => {
                Some(format!("log.cleaner.{key}"))
            }
            _ => Some(format!("log.{key}")),
        }
    }
}
