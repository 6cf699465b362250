//! Tells whether somebody has made a copy writable without truemirror, by the last resort of the
//! runbook. Must not read configs.
//!
//! That procedure removes all held configs. A mirror of a pair therefore sets three of them on the
//! topic itself, also where the default of the brokers has the same value. An administrator who
//! changes a single config does not remove all three.

use std::sync::Arc;

use crate::topics::desired::{ConfigChange, Values};

/// The three configs whose loss is the sign of a release, with their held values.
const SIGNS: [(&str, &str); 3] = [
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
];

fn has(own: &Values, key: &str, value: &str) -> bool {
    own.get(key).is_some_and(|set_value| **set_value == *value)
}

/// The configs to set on a copy with these `own` configs, so that a release shows.
pub fn missing_signs(own: &Values) -> impl Iterator<Item = (Arc<str>, Arc<str>)> {
    let missing = SIGNS
        .into_iter()
        .filter(|(key, value)| !has(own, key, value));
    missing.map(|(key, value)| (key.into(), value.into()))
}

/// True if a copy that had the signs has lost them. `restored` are the values that a stop would
/// give it. The procedure sets these values too, so a sign with such a value says nothing.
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
    fn only_the_loss_of_all_signs_is_a_release() {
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
