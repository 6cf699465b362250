//! The released rule for retrying the rejected configs of a stopped topic.

use std::sync::Arc;

use truemirror_domain::topics::desired::{ConfigChange, Values, held_configs};

/// The refused configs of a stopped topic to retry. Leaves out excluded configs, and configs that
/// do not have the held value at the `destination`: an operator has changed them.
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
