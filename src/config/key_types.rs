//! Lists all settings of the configuration file with their types, for the Helm chart's schema. It
//! runs the real parser (`keys::read`) on an almost empty document and records which settings the
//! parser asks for, so the list cannot get out of date.

use std::collections::BTreeMap;

use super::document::{Document, KeyType};
use super::{ConfigErrors, keys};

/// The tables whose settings are read only if the table is present.
const OPTIONAL_TABLES: &str = "[destination.takeover]\n[[mirror]]";

/// Each setting under its full dotted key, such as `mirror.fetch.max_wait`.
pub fn key_types() -> Result<BTreeMap<String, KeyType>, ConfigErrors> {
    let (document, root) = Document::parse("", OPTIONAL_TABLES)?;
    keys::read(&document.root(root.get_ref()));
    Ok(document.into_key_types())
}
