//! truemirror overrides some topic configs, such as retention, while it mirrors a topic, and
//! restores them on a switch, when the clients move to the destination. This predicts that
//! restoration from the values that `run` would save in its state topic, so that `check` can
//! validate it in advance.

use std::sync::Arc;

use truemirror_config::NamePatterns;
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::topics::batch_limit::capped;
use truemirror_domain::topics::desired::{
    ConfigChange, Creation, SourceConfigs, held_configs, missing_holds, restored_configs,
};
use truemirror_domain::topics::restoration::{RecordedConfigs, Restoration};
use truemirror_kafka::admin::{ConfigEntry, Configs, Creatable, topic_configs};
use truemirror_sync::configs::final_changes::destination_configs;

/// The configs of a topic at both clusters, before or while it is mirrored.
pub(super) struct CopyConfigs<'c> {
    pub(super) source: &'c SourceConfigs,
    pub(super) source_retention: Retention,
    pub(super) copy: Configs,
    /// The values to restore on a switch or failover that the state topic already has.
    pub(super) to_restore: &'c [ConfigChange],
}

impl CopyConfigs<'_> {
    pub(super) fn restoration(self, defaults: &Configs, exclude: &NamePatterns) -> Restoration {
        let is_excluded = |key: &str| exclude.matches(key);
        let current = topic_configs(&self.copy);
        let former_value = |key: &str| match self.to_restore.iter().find(|(name, _)| **name == *key)
        {
            Some((_, value)) => value.clone(),
            None => current.own.get(key).cloned(),
        };

        // Assume that the destination topic gets all overrides, except that it may keep a lower
        // `max.message.bytes` than the source.
        let source = capped(self.source.clone(), 0);
        let held = held_configs(&source.effective, &current.effective);
        let mut destination = destination_configs(self.copy, defaults);
        destination
            .effective
            .extend(missing_holds(&held, &current.effective));

        let recorded = RecordedConfigs {
            restored: restored_configs(&source, &held, &is_excluded, &former_value),
            source_retention: Some(self.source_retention),
        };
        Restoration::plan(recorded, destination, is_excluded)
    }
}

/// Returns the effective configs of a topic that does not exist yet. They are all marked as
/// inherited, so that none of them counts as a value to restore.
pub(super) fn configs_of_new(creation: &Creation, creatable: &Creatable) -> Configs {
    let values = creatable.configs.iter().chain(&creation.configs);
    let entries = values.map(|(key, value)| {
        let entry = ConfigEntry {
            default: None,
            ..ConfigEntry::inherited(Arc::clone(value))
        };
        (Arc::clone(key), entry)
    });
    entries.collect()
}
