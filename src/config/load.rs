//! The entry points that load and validate a configuration from a file or a string. The individual
//! settings are defined in `keys` and `security_keys`.
//!
//! Both sites of a pair can share one file, so the caller may choose the site to read it for.

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, Deserializer};
use zeroize::Zeroizing;

use super::document::{Document, Section};
use super::files::{read_text, refuse_pipe};
use super::properties::Properties;
use super::security_keys::read_security;
use super::takeover::{Takeover, read_takeover};
use super::{Config, ConfigErrors, Security, client_properties, keys, sites};
use crate::ConfigError;

/// The environment variable with the ID of the broker that this process runs alongside. It lets the
/// processes of several brokers share one configuration file.
const BROKER_ID: &str = "TRUEMIRROR_BROKER_ID";

/// The size limit for a file. A mistaken path, such as /dev/zero, could be endless.
const LARGEST_FILE_BYTES: usize = 1 << 20;

impl Config {
    /// Reads and validates the file at `path`. `TRUEMIRROR_BROKER_ID` overrides
    /// `destination.broker_id`. For `site` and the error, see [`Self::parse`].
    pub fn load(path: &Path, site: Option<&str>) -> Result<Self, ConfigErrors> {
        let (file, text) = read_named(path)?;
        let mut config = Self::parse(&file, &text, site)?;

        if let Some(value) = std::env::var_os(BROKER_ID) {
            config.destination.broker_id = Some(parse_broker_id(&value)?);
        }
        Ok(config)
    }

    /// Reads and checks the file at `path`, and also returns its tables for `site`. Ignores
    /// `TRUEMIRROR_BROKER_ID`.
    pub fn load_tables(
        path: &Path,
        site: Option<&str>,
    ) -> Result<(Self, toml::Table), ConfigErrors> {
        let (file, text) = read_named(path)?;
        let config = Self::parse(&file, &text, site)?;

        let tables = tables_of_site(&file, &text, site)?;
        Ok((config, without_spans(&file, tables)?))
    }

    /// The configuration of the other site, if the file at `path` is a pair configuration.
    pub fn load_other_site(&self, path: &Path) -> Option<Result<Self, ConfigErrors>> {
        let site = self.other_site.as_deref()?;
        Some(read_named(path).and_then(|(file, text)| Self::parse(&file, &text, Some(site))))
    }

    /// Parses and validates `text`. `file` is its name in messages. `site` chooses one site of a
    /// pair configuration, and defaults to the destination. The error lists all problems in the
    /// text.
    pub fn parse(file: &str, text: &str, site: Option<&str>) -> Result<Self, ConfigErrors> {
        let (document, root) = Document::parse(file, text)?;
        without_errors(Self::read(document, root, file, site)?)
    }

    /// Reads what can be read of a file that has errors, so that a command can still find the
    /// process that runs with an earlier version of it. Nothing else may rely on the result.
    pub fn salvage(path: &Path, site: Option<&str>) -> Option<Self> {
        let (file, text) = read_named(path).ok()?;
        Self::salvage_text(&file, &text, site)
    }

    fn salvage_text(file: &str, text: &str, site: Option<&str>) -> Option<Self> {
        let (root, _) = DeTable::parse_recoverable(text);
        let (config, faults) = Self::read(Document::new(file, text), root, file, site).ok()?;

        // A password must not be sent with less protection than was intended.
        let has_credentials = !faults.iter().any(|fault| fault.key.starts_with("peers"));
        (has_credentials && !config.mirrors.is_empty()).then_some(config)
    }

    fn read(
        document: Document<'_>,
        mut root: Spanned<DeTable<'_>>,
        file: &str,
        site: Option<&str>,
    ) -> Result<(Self, Vec<ConfigError>), ConfigErrors> {
        let source_in_file = sites::source_name(root.get_mut());
        let other_site = resolve_site(file, &mut root, site)?;
        let (config, faults) = read_document(document, &root, keys::read);

        let config = Self {
            site: site.map(str::to_owned),
            first_active: other_site.as_ref().and(source_in_file),
            other_site,
            ..config
        };
        Ok((config, faults))
    }
}

impl Security {
    /// Reads the credentials with which a CLI command calls a running process. The file can contain
    /// the settings of a `[....security]` table, a Kafka client's properties, or a whole
    /// configuration. In the last case, the command uses `[peers.security]`, with which the
    /// processes of `site` call each other.
    pub fn load(path: &Path, site: Option<&str>) -> Result<Self, ConfigErrors> {
        let (file, text) = read_named(path)?;

        // Try TOML first, because a line in a long TOML string can look like a Kafka setting.
        let toml_errors = match Self::parse(&file, &text) {
            Ok(security) => return Ok(security),
            Err(errors) => errors,
        };

        if let Some(config) = Config::salvage_text(&file, &text, site) {
            return Ok(config.peers);
        }

        match Properties::parse(&text) {
            Ok(properties) if client_properties::has_kafka_settings(&properties) => {
                refuse_pipe(path).map_err(|why| unreadable(&file, &why))?;
                client_properties::read(path, &properties, "", None)
            }
            Err(why) if file.ends_with(".properties") => Err(unreadable(&file, &why)),
            _ => Err(toml_errors),
        }
    }

    /// Reads the settings of a `[....security]` table from `text`. `file` is its name in messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigErrors> {
        let (document, root) = Document::parse(file, text)?;
        without_errors(read_document(document, &root, read_security))
    }
}

/// Reads the settings of `[destination.takeover]` from `text`. `file` is its name in messages.
pub fn parse_takeover(file: &str, text: &str) -> Result<Takeover, ConfigErrors> {
    let (document, root) = Document::parse(file, text)?;
    without_errors(read_document(document, &root, read_takeover))?
        .ok_or_else(|| ConfigErrors::whole_file(file, "the table is incomplete".to_owned()))
}

/// The tables for the reverse mirror of the only mirror in `text`, which must be valid.
pub fn reverse_mirror_tables(
    file: &str,
    text: &str,
    site: Option<&str>,
) -> Result<toml::Table, ConfigErrors> {
    let mut tables = tables_of_site(file, text, site)?;
    sites::reverse(tables.get_mut());
    without_spans(file, tables)
}

fn tables_of_site<'t>(
    file: &'t str,
    text: &'t str,
    site: Option<&str>,
) -> Result<Spanned<DeTable<'t>>, ConfigErrors> {
    let (_, mut root) = Document::parse(file, text)?;
    resolve_site(file, &mut root, site)?;
    Ok(root)
}

fn without_spans(file: &str, root: Spanned<DeTable<'_>>) -> Result<toml::Table, ConfigErrors> {
    toml::Table::deserialize(Deserializer::from(root))
        .map_err(|error| ConfigErrors::whole_file(file, error.message().to_owned()))
}

/// Rewrites the tables in `root` for `site`. Returns the name of the other site, if the file is a
/// pair configuration.
fn resolve_site(
    file: &str,
    root: &mut Spanned<DeTable<'_>>,
    site: Option<&str>,
) -> Result<Option<String>, ConfigErrors> {
    sites::resolve(root.get_mut(), site)
        .map_err(|error| ConfigErrors::whole_file(file, format!("site: {error}")))
}

fn parse_broker_id(value: &OsStr) -> Result<i32, ConfigErrors> {
    const ALLOWED: &str = "allowed: the node.id of a broker, a whole number from 0";

    let text = value.to_string_lossy();
    let broker_id = text.parse().ok().filter(|id| *id >= 0);
    broker_id
        .ok_or_else(|| ConfigErrors::whole_file(BROKER_ID, format!("found {text:?}, {ALLOWED}")))
}

fn read_document<T>(
    document: Document<'_>,
    table: &Spanned<DeTable<'_>>,
    read: impl FnOnce(&Section<'_>) -> T,
) -> (T, Vec<ConfigError>) {
    let root = document.root(table.get_ref());
    let value = read(&root);
    root.finish();
    (value, document.into_errors())
}

fn without_errors<T>((value, faults): (T, Vec<ConfigError>)) -> Result<T, ConfigErrors> {
    if faults.is_empty() {
        Ok(value)
    } else {
        Err(ConfigErrors { faults })
    }
}

/// The name of the file in messages, and its text.
fn read_named(path: &Path) -> Result<(String, Zeroizing<String>), ConfigErrors> {
    let file = path.display().to_string();
    let text = read_text(path, LARGEST_FILE_BYTES).map_err(|why| unreadable(&file, &why))?;
    Ok((file, text))
}

fn unreadable(file: &str, why: &dyn fmt::Display) -> ConfigErrors {
    ConfigErrors::whole_file(file, format!("cannot be read: {why}"))
}
