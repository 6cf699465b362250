//! A topic config that does not have the source's value after a switch or failover, for example
//! because the broker rejected it. Mismatches are stored in the state topic, and shown as warnings.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigMismatch {
    pub key: Arc<str>,
    /// The source's value, which the config should have.
    pub intended: Arc<str>,
    /// The effective value right after the switch or failover.
    pub effective: Arc<str>,
    /// For example the broker's error message.
    pub cause: Arc<str>,
    /// Because of this value, the brokers delete records that the source would keep.
    pub deletes_more: bool,
}

impl fmt::Display for ConfigMismatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            intended,
            effective,
            cause,
            ..
        } = self;
        write!(
            formatter,
            "{key}={effective} instead of {intended} ({cause})"
        )
    }
}

/// The warnings of a switch or a failover that has moved these topics to `cluster`.
pub fn warnings(by_topic: &BTreeMap<Arc<str>, Vec<ConfigMismatch>>, cluster: &str) -> Vec<String> {
    const NAMED_TOPICS: usize = 5;

    let warnings = by_topic.iter().take(NAMED_TOPICS).map(|(topic, mismatches)| {
        let configs = Vec::from_iter(mismatches.iter().map(ToString::to_string)).join(", ");
        format!(
            "{topic} on {cluster} has {configs}; truemirror status shows all such topics and how \
             to correct them"
        )
    });
    warnings.collect()
}
