//! Parses the JSON files of a MirrorMaker 2 import. It warns about duplicate keys, which
//! `serde_json` would silently overwrite, and explains common syntax errors.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::init::notes::Notes;

/// The depth at which serde_json gives up.
const DEPTH_LIMIT: usize = 128;

/// The documents in `text`, which may hold several in a row.
pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Vec<Value>, String> {
    let refusal = |error| refusal(text, &error);
    for RepeatedKeys(keys) in documents(text).map_err(refusal)? {
        for key in keys {
            notes.warn(
                &key,
                "an object has this key twice, and only the last value is used",
            );
        }
    }
    documents(text).map_err(refusal)
}

fn documents<T: DeserializeOwned>(text: &str) -> serde_json::Result<Vec<T>> {
    serde_json::Deserializer::from_str(text)
        .into_iter()
        .collect()
}

fn refusal(text: &str, error: &serde_json::Error) -> String {
    // Skipping a value checks its syntax at any depth, without decoding numbers or characters.
    let is_valid = documents::<serde::de::IgnoredAny>(text).is_ok();
    let line = text.lines().nth(error.line().saturating_sub(1));
    let found = line.and_then(|line| line.as_bytes().get(error.column().saturating_sub(1)));

    match found {
        Some(b'{' | b'[') if is_valid => format!(
            "line {} reaches the limit of {DEPTH_LIMIT} nested levels: keep only the connectors",
            error.line()
        ),
        Some(b'/' | b'#') => format!("it is not valid JSON: {error}; JSON has no comments"),
        _ => format!("it is not valid JSON: {error}"),
    }
}

/// The keys that occur twice in an object, at any depth. A [`Value`] no longer shows them.
#[derive(Default)]
struct RepeatedKeys(Vec<String>);

impl<'de> Deserialize<'de> for RepeatedKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl<'de> Visitor<'de> for RepeatedKeys {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        let mut seen = BTreeSet::new();
        while let Some((key, Self(inner))) = object.next_entry::<String, Self>()? {
            self.0.extend(seen.replace(key));
            self.0.extend(inner);
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(Self(inner)) = list.next_element()? {
            self.0.extend(inner);
        }
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}
