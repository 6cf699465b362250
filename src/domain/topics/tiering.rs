//! Decides which tiered storage configs (KIP-405) to sync, so that the copy of a tiered topic is
//! tiered too. The caller checks whether the destination supports tiered storage.
//!
//! Tiering is only ever turned on, because turning it off deletes the uploaded records of the copy.

use std::sync::Arc;

use super::desired::{SourceConfigs, Values};

pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";

/// The patterns that an operator puts into `mirror.topics.config_exclude` so that no tiering config
/// is synced.
pub const TIERING_PATTERNS: [&str; 2] = ["remote.*", "local.retention.*"];

const KEYS_THAT_END_TIERING: [&str; 2] =
    ["remote.log.copy.disable", "remote.log.delete.on.disable"];

/// How a topic uses tiered storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tiering {
    /// All records are local.
    Off,
    /// The leaders upload closed segments.
    Uploading,
    /// Uploads are switched off, and earlier ones are kept.
    ReadOnly,
    /// A vendor's own tiered storage, about which Kafka's standard requests report nothing.
    Proprietary,
}

impl Tiering {
    /// The configs that [`Tiering::of`] reads.
    pub const KEYS: [&str; 3] = [
        "confluent.tier.enable",
        REMOTE_STORAGE_ENABLE,
        "remote.log.copy.disable",
    ];

    /// Reads the effective configs of a topic.
    pub fn of(configs: &Values) -> Self {
        let is_on = |key| {
            let value = configs.get(key);
            value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        };
        let [is_proprietary, is_enabled, is_read_only] = Self::KEYS.map(is_on);
        if is_proprietary {
            Self::Proprietary
        } else if !is_enabled {
            Self::Off
        } else if is_read_only {
            Self::ReadOnly
        } else {
            Self::Uploading
        }
    }
}

pub fn is_tiered(effective: &Values) -> bool {
    matches!(
        Tiering::of(effective),
        Tiering::Uploading | Tiering::ReadOnly
    )
}

/// Returns the tiering configs to set on the destination topic, whose effective values are `copy`.
/// A value that the source topic only inherits from its brokers is set too, but only if the
/// destination topic is known to have another value.
pub fn missing_tiering(
    source: &SourceConfigs,
    copy: &Values,
    config_exclude: impl Fn(&str) -> bool,
) -> Values {
    let stays_local = config_exclude(REMOTE_STORAGE_ENABLE) && !is_tiered(copy);
    if !is_tiered(&source.effective) || stays_local {
        return Values::new();
    }

    let is_copied = |key: &str| {
        (key.starts_with("remote.") || key.starts_with("local.retention."))
            && !KEYS_THAT_END_TIERING.contains(&key)
            && !config_exclude(key)
    };
    let differs = |key: &Arc<str>, value: &Arc<str>| match copy.get(key) {
        Some(current) => current != value,
        None => source.own.contains_key(key),
    };

    let mut missing = source.effective.clone();
    missing.retain(|key, value| is_copied(key) && differs(key, value));
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Values {
        let text = text
            .replace("tiered", REMOTE_STORAGE_ENABLE)
            .replace("local", "local.retention.ms");
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    #[test]
    fn tiered_storage_is_turned_on_at_the_destination_but_never_off() {
        for (source, copy, excluded, expected) in [
            (
                "tiered=true local=5 segment.ms=1",
                "",
                "",
                "tiered=true local=5",
            ),
            ("tiered=true local=5", "tiered=true local=9", "", "local=5"),
            (
                "tiered=true local=5",
                "",
                "local.retention.ms",
                "tiered=true",
            ),
            ("tiered=true local=5", "", REMOTE_STORAGE_ENABLE, ""),
            (
                "tiered=true remote.log.copy.disable=true",
                "",
                "",
                "tiered=true",
            ),
            (
                "tiered=true remote.log.delete.on.disable=true",
                "tiered=true",
                "",
                "",
            ),
            ("tiered=false local=5", "tiered=true local=9", "", ""),
        ] {
            let configs = SourceConfigs {
                own: values(source),
                effective: values(source),
            };
            let missing = missing_tiering(&configs, &values(copy), |key| key == excluded);
            assert_eq!(missing, values(expected), "{source} to {copy}");
        }
    }
}
