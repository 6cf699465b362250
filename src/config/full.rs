//! The whole configuration: the released [`Config`], and the keys for which its types have no field. Must not read keys: `keys` does.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::Path;

use super::{BROKER_ID, Changes, Config, ConfigErrors, NamePatterns, keys, parse, read_file};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullConfig {
    pub released: Config,
    /// By the name of the mirror.
    pub(crate) added: BTreeMap<String, AddedMirrorKeys>,
}

/// The keys of a `[[mirror]]` table that are not in [`Mirror`](super::Mirror).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddedMirrorKeys {
    /// `topics.join_exclude`: the topics whose batches are not joined.
    pub join_exclude: NamePatterns,
}

impl FullConfig {
    /// Reads and checks the file at `path`. The error has all faults of the file. `TRUEMIRROR_BROKER_ID` wins over `destination.broker_id`.
    pub fn load(path: &Path) -> Result<Self, ConfigErrors> {
        let mut config = read_file(path).and_then(|(file, text)| Self::parse(&file, &text))?;
        if let Some(text) = std::env::var_os(BROKER_ID) {
            let text = text.to_string_lossy();
            let found = text.parse().ok().filter(|id| *id >= 0);
            config.released.destination.broker_id = Some(found.ok_or_else(|| {
                let allowed = "allowed: the node.id of a broker, a whole number from 0";
                ConfigErrors::whole_file(BROKER_ID, format!("found {text:?}, {allowed}"))
            })?);
        }
        Ok(config)
    }

    /// Checks `text`; `file` is its name in messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigErrors> {
        parse(file, text, keys::read)
    }

    pub fn added_keys(&self, mirror: &str) -> AddedMirrorKeys {
        self.added.get(mirror).cloned().unwrap_or_default()
    }

    /// The difference from this configuration to `new`.
    pub fn changes_to(&self, new: &Self) -> Changes {
        self.released
            .changes_with(new, |name| self.added_keys(name) != new.added_keys(name))
    }

    /// Takes the `[[mirror]]` tables of `new`, and keeps all other tables.
    pub fn take_mirrors(&mut self, new: Self) {
        (self.released.mirrors, self.added) = (new.released.mirrors, new.added);
    }
}

impl From<Config> for FullConfig {
    fn from(released: Config) -> Self {
        let added = BTreeMap::new();
        Self { released, added }
    }
}

impl Deref for FullConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.released
    }
}
