//! The stored format of two notes about topic configs: the retention settings of a source topic,
//! and the configs that still differ from the source's after a failover or switch. This file only
//! converts between the domain types and their fields.

use std::sync::Arc;

use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_domain::state_topic::retention::Retention;

use crate::schema::wire_struct;

wire_struct! {
    /// Value of type 85: the retention of a source topic.
    pub struct RetentionFields {
        configs: Vec<EffectiveFields> [0..],
    }
}

wire_struct! {
    pub struct EffectiveFields {
        key: Arc<str> [0..],
        value: Arc<str> [0..],
    }
}

wire_struct! {
    /// Value of type 86: the configs that differ from the source's after a failover or switch.
    pub struct MismatchesFields {
        configs: Vec<MismatchFields> [0..],
    }
}

wire_struct! {
    pub struct MismatchFields {
        key: Arc<str> [0..],
        /// The source's value, which the config should have.
        intended: Arc<str> [0..],
        /// The value in effect right after the failover or switch.
        effective: Arc<str> [0..],
        /// Why they differ, for example the broker's error message.
        cause: Arc<str> [0..],
        /// Because of this value, the brokers delete records that the source would keep.
        deletes_more: bool [0..],
    }
}

impl RetentionFields {
    pub(crate) fn of(retention: &Retention) -> Self {
        let values = retention.0.clone().into_iter();
        Self {
            configs: values
                .map(|(key, value)| EffectiveFields { key, value })
                .collect(),
        }
    }

    pub(crate) fn into_note(self) -> Retention {
        let configs = self.configs.into_iter();
        Retention(configs.map(|config| (config.key, config.value)).collect())
    }
}

impl MismatchesFields {
    pub fn of(mismatches: &[ConfigMismatch]) -> Self {
        let configs = mismatches.iter().cloned().map(|mismatch| MismatchFields {
            key: mismatch.key,
            intended: mismatch.intended,
            effective: mismatch.effective,
            cause: mismatch.cause,
            deletes_more: mismatch.deletes_more,
        });
        Self {
            configs: configs.collect(),
        }
    }

    pub fn into_note(self) -> Vec<ConfigMismatch> {
        let mismatches = self.configs.into_iter().map(|fields| ConfigMismatch {
            key: fields.key,
            intended: fields.intended,
            effective: fields.effective,
            cause: fields.cause,
            deletes_more: fields.deletes_more,
        });
        mismatches.collect()
    }
}
