//! Detects a *release*: an operator has made a mirrored topic writable without truemirror, using
//! the runbook's last-resort procedure.
//!
//! That procedure removes all the config overrides that truemirror sets on a mirrored topic. In a
//! pair, truemirror therefore sets three overrides explicitly, even if the broker default has the
//! same value. These are the *signs*: an administrator who changes a single config does not remove
//! all three.

use std::sync::Arc;

use crate::topics::desired::{ConfigChange, Values};

/// The three config overrides whose removal indicates a release.
const SIGNS: [(&str, &str); 3] = [
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
];

/// The only configs that [`is_released`] reads.
pub fn sign_keys() -> [&'static str; 3] {
    SIGNS.map(|(key, _)| key)
}

fn has(own: &Values, key: &str, value: &str) -> bool {
    own.get(key).is_some_and(|set_value| **set_value == *value)
}

/// The configs to add to a topic that has the configs `own`, so that a release can be detected.
pub fn missing_signs(own: &Values) -> impl Iterator<Item = (Arc<str>, Arc<str>)> {
    let missing = SIGNS
        .into_iter()
        .filter(|(key, value)| !has(own, key, value));
    missing.map(|(key, value)| (key.into(), value.into()))
}

/// True if a topic that had the signs has lost them. `restored` has the values that a switch or
/// failover would set. The manual procedure sets them too, so a sign with such a value is ignored.
pub fn is_released(own: &Values, restored: &[ConfigChange]) -> bool {
    let is_restored = |key: &str, value: &str| {
        restored.iter().any(|(restored_key, restored_value)| {
            **restored_key == *key && restored_value.as_deref() == Some(value)
        })
    };
    let mut telling_signs = SIGNS
        .into_iter()
        .filter(|(key, value)| !is_restored(key, value))
        .peekable();

    telling_signs.peek().is_some() && telling_signs.all(|(key, value)| !has(own, key, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_counts_as_made_writable_by_hand_only_if_all_three_overrides_are_removed() {
        let [compression, timestamps, bytes] = SIGNS;
        let rows: [(&[_], &[_], bool); 6] = [
            (&SIGNS, &[], false),
            (&[compression, timestamps], &[], false),
            (&[("retention.ms", "-1")], &[], true),
            (
                &[("compression.type", "lz4")],
                &[("compression.type", "lz4")],
                true,
            ),
            (&[bytes], &[bytes], true),
            (&SIGNS, &SIGNS, false),
        ];
        for (own, restored, wanted) in rows {
            let own: Values = own
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into()))
                .collect();
            let restored: Vec<ConfigChange> = restored
                .iter()
                .map(|(key, value)| ((*key).into(), Some((*value).into())))
                .collect();
            assert_eq!(is_released(&own, &restored), wanted, "{own:?}");
        }
    }
}
