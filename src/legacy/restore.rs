//! Keeps the released Rust API working: decides which topic configs to try restoring again. While a
//! topic is mirrored, truemirror holds some of its configs. It restores them when mirroring stops,
//! and the broker may reject some of these changes.

use std::sync::Arc;

use truemirror_domain::topics::desired::{ConfigChange, Values, held_configs};

/// The rejected config changes of a stopped topic that should be retried. Omits excluded configs,
/// and configs that no longer have the held value on the `destination`, because an operator has
/// changed them.
pub fn still_to_be_restored(
    refused: Vec<ConfigChange>,
    destination: &Values,
    config_exclude: impl Fn(&str) -> bool,
) -> Vec<ConfigChange> {
    let source: Values = refused
        .iter()
        .cloned()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect();
    let held = held_configs(&source, destination);
    let has_held_value = |key: &Arc<str>| match (held.get(key), destination.get(key)) {
        (Some(rule), Some(value)) => rule.is_met_by(value),
        _ => true,
    };

    refused
        .into_iter()
        .filter(|(key, _)| !config_exclude(key) && has_held_value(key))
        .collect()
}
