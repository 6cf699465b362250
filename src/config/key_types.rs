//! Lists the keys of the file with their types, for the schema of the Helm chart. Must not name a
//! key: the list is what `keys` asks for.

use std::collections::BTreeMap;

use super::document::{Document, KeyType};
use super::{ConfigErrors, keys};

/// The tables whose keys are read only if the file has them.
const OPTIONAL_TABLES: &str = "[destination.takeover]\n[[mirror]]";

/// Each key with its tables in front of it, such as `mirror.fetch.max_wait`.
pub fn key_types() -> Result<BTreeMap<String, KeyType>, ConfigErrors> {
    let (document, root) = Document::parse("", OPTIONAL_TABLES)?;
    keys::read(&document.root(root.get_ref()));
    Ok(document.into_key_types())
}
