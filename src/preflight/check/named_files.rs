//! Lists the security sections of a configuration and the files that it refers to, such as
//! certificates and secrets, so that `truemirror check` can test them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::slice::from_ref;

use truemirror_config::{Config, Security};
use truemirror_kafka::network::login::local_faults::local_files;

use super::DESTINATION;

/// The settings of the connections to one kind of server.
pub(super) struct Client<'c> {
    pub(super) table: &'static str,
    /// The cluster or mirror name under which the report lists these settings.
    pub(super) label: &'c str,
    pub(super) security: &'c Security,
}

pub(super) fn clients(config: &Config) -> Vec<Client<'_>> {
    let destination = &config.destination;
    let label = destination.name.as_deref().unwrap_or(DESTINATION);
    let mut clients = vec![
        Client {
            table: "destination.security",
            label,
            security: &destination.security,
        },
        Client {
            table: "peers.security",
            label,
            security: &config.peers,
        },
    ];

    clients.extend(destination.takeover.iter().map(|takeover| Client {
        table: "destination.takeover.security",
        label,
        security: &takeover.security,
    }));
    clients.extend(config.mirrors.iter().map(|mirror| Client {
        table: "mirror.source.security",
        label: &mirror.name,
        security: &mirror.source.security,
    }));
    clients
}

/// `file` itself, the files that its settings refer to, and those that its properties files refer
/// to.
pub(super) fn named_files(config: &Config, file: &Path) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::from_iter(std::path::absolute(file));

    // Look at the raw settings too, because `config` keeps the path of a properties file only if
    // that file contains a secret.
    files.extend(files_in_keys(config, file, "_file"));
    for client in clients(config) {
        files.extend(local_files(client.security));
    }
    files
}

/// The files referred to by settings whose names end in `ending`.
pub(super) fn files_in_keys(config: &Config, file: &Path, ending: &str) -> BTreeSet<PathBuf> {
    let Ok((_, tables)) = Config::load_tables(file, config.site.as_deref()) else {
        return BTreeSet::new();
    };
    let texts = texts_in(&tables).into_iter();
    let files = texts.filter(|(key, _)| key.ends_with(ending));
    files.map(|(_, file)| file.into()).collect()
}

/// Each string in `table` with its dotted key. The script of a shell, after `-c`, is left out.
pub(super) fn texts_in(table: &toml::Table) -> Vec<(String, &str)> {
    let mut texts = Vec::new();

    for (key, value) in table {
        let items = value
            .as_array()
            .map_or_else(|| from_ref(value), Vec::as_slice);
        for item in items.iter().take_while(|item| item.as_str() != Some("-c")) {
            texts.extend(item.as_str().map(|text| (key.clone(), text)));
            let inner = item.as_table().into_iter().flat_map(texts_in);
            texts.extend(inner.map(|(inner, text)| (format!("{key}.{inner}"), text)));
        }
    }
    texts
}
