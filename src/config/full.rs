//! The whole configuration: the released [`Config`], and the keys for which its types have no
//! field. Must not read keys: `keys` does.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::Path;

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, Deserializer};
use truemirror_domain::state_topic::late_start::Start;

use super::document::Document;
use super::{
    BROKER_ID, Changes, Config, ConfigErrors, Mirror, NamePatterns, keys, read_document, read_file,
    sites,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullConfig {
    pub released: Config,
    /// In the file of a pair: the name of the source.
    pub other_site: Option<String>,
    /// In the file of a pair: the name of the cluster that clients use at the first start. The file
    /// calls it the source.
    pub first_active: Option<String>,
    /// By the name of the mirror.
    pub(crate) added: BTreeMap<String, AddedMirrorKeys>,
}

/// The keys of a `[[mirror]]` table that are not in [`Mirror`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddedMirrorKeys {
    /// `topics.join_exclude`: the topics whose batches are not joined.
    pub join_exclude: NamePatterns,
    /// `source.name` and `destination.name`.
    pub names: [Option<String>; 2],
    /// `policy.fence_standby`
    pub fence_standby: bool,
    /// `acls.ignore_principals`: their rights are not compared.
    pub ignore_principals: NamePatterns,
    /// `topics.start`
    pub start: Start,
}

impl FullConfig {
    /// Reads and checks the file at `path`. The error has all faults of the file.
    /// `TRUEMIRROR_BROKER_ID` wins over `destination.broker_id`.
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
        Self::parse_site(file, text, sites::chosen_site())
    }

    /// The same for this site of a pair.
    pub fn parse_site(file: &str, text: &str, site: Option<&str>) -> Result<Self, ConfigErrors> {
        let (document, mut root) = Document::parse(file, text)?;
        let source_in_file = sites::source_name(root.get_mut());
        let other_site = resolve(file, &mut root, site)?;
        Ok(Self {
            first_active: other_site.as_ref().and(source_in_file),
            other_site,
            ..read_document(document, &root, keys::read)?
        })
    }

    /// The configuration of the other site, if the file at `path` is that of a pair.
    pub fn load_other_site(&self, path: &Path) -> Option<Result<Self, ConfigErrors>> {
        let site = self.other_site.as_deref()?;
        Some(read_file(path).and_then(|(file, text)| Self::parse_site(&file, &text, Some(site))))
    }

    /// The names of the source and of the destination. A cluster without a name has its first
    /// bootstrap server.
    pub fn cluster_names(&self, mirror: &Mirror) -> [String; 2] {
        let [source, destination] = self.added_keys(&mirror.name).names;
        [
            (source, &mirror.source.bootstrap_servers),
            (destination, &self.destination.bootstrap_servers),
        ]
        .map(|(name, servers)| {
            name.or_else(|| servers.first().map(ToString::to_string))
                .unwrap_or_default()
        })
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
        self.released.mirrors = new.released.mirrors;
        self.added = new.added;
    }
}

impl From<Config> for FullConfig {
    fn from(released: Config) -> Self {
        let added = BTreeMap::new();
        Self {
            released,
            added,
            other_site: None,
            first_active: None,
        }
    }
}

impl Deref for FullConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.released
    }
}

fn resolve(
    file: &str,
    root: &mut Spanned<DeTable<'_>>,
    site: Option<&str>,
) -> Result<Option<String>, ConfigErrors> {
    sites::resolve(root.get_mut(), site)
        .map_err(|message| ConfigErrors::whole_file(file, format!("site: {message}")))
}

/// The tables of a valid file for this site, or those of the way back of its only mirror.
pub fn tables_of(file: &str, text: &str, is_reversed: bool) -> Result<toml::Table, ConfigErrors> {
    let (_, mut root) = Document::parse(file, text)?;
    resolve(file, &mut root, sites::chosen_site())?;
    if is_reversed {
        sites::reverse(root.get_mut());
    }
    toml::Table::deserialize(Deserializer::from(root))
        .map_err(|error| ConfigErrors::whole_file(file, error.message().to_owned()))
}
