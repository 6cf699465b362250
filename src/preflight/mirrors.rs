//! Resolves a command's `--mirror` flag to the mirrors in the configuration.

use truemirror_config::{Config, Mirror};

/// The configuration does not have the mirror.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the configuration has no mirror {name:?}, only {}", .known.join(", "))]
pub struct UnknownMirror {
    /// The name that was given.
    pub name: String,
    /// The names of the configured mirrors.
    pub known: Vec<String>,
}

/// The mirror with this name, or all mirrors if no name is given.
pub fn selected<'c>(
    config: &'c Config,
    name: Option<&str>,
) -> Result<Vec<&'c Mirror>, UnknownMirror> {
    let mirrors: Vec<&Mirror> = config
        .mirrors
        .iter()
        .filter(|mirror| name.is_none_or(|name| name == mirror.name))
        .collect();
    match name {
        Some(name) if mirrors.is_empty() => Err(UnknownMirror {
            name: name.to_owned(),
            known: config
                .mirrors
                .iter()
                .map(|mirror| mirror.name.clone())
                .collect(),
        }),
        _ => Ok(mirrors),
    }
}

/// Why a command that needs exactly one mirror cannot choose it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotOneMirror {
    /// The configuration does not have the mirror.
    #[error(transparent)]
    Unknown(#[from] UnknownMirror),
    /// There are several mirrors.
    #[error(
        "the configuration has several mirrors; add --mirror with one of these names: {}",
        .0.join(", ")
    )]
    Several(Vec<String>),
}

/// The mirror with this name, or the only mirror if no name is given.
pub fn only<'c>(config: &'c Config, name: Option<&str>) -> Result<&'c Mirror, NotOneMirror> {
    match selected(config, name)?.as_slice() {
        [mirror] => Ok(mirror),
        mirrors => {
            let names = mirrors.iter().map(|mirror| mirror.name.clone());
            Err(NotOneMirror::Several(names.collect()))
        }
    }
}
