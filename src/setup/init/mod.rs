//! `truemirror init`: inspects two clusters and writes the configuration of a mirror between them.
//! Its input comes from arguments, from prompts, or from a MirrorMaker 2 configuration. It never
//! changes a cluster, and replaces a file only with consent.

mod arguments;
mod cluster_input;
mod copies;
mod decisions;
mod distance;
mod draft;
mod files;
mod fill;
mod interview;
mod missing;
mod mm2;
mod names;
mod negotiation;
mod next_steps;
mod notes;
mod old_copies;
mod prompt;
mod request;
mod security;
mod site_text;
mod takeover;
mod takeover_keys;
mod text;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use truemirror_config::{Config, ConfigErrors};
use truemirror_domain::address::BadAddress;
use truemirror_host::boxed;
use truemirror_preflight::check::unreadable_for_service;
use truemirror_terminal::output::counted;
use truemirror_terminal::stdin::StdinError;

pub use self::arguments::{InitArgs, Servers, TakeoverArgs};
use self::draft::{Detected, Draft};
use self::files::Files;
use self::interview::{choose_controllers, choose_prefix, detect_clusters, draft, name_clusters};
use self::next_steps::{SiteConfig, next_steps};
use self::prompt::Prompt;
use self::request::request;
use self::text::configuration;

/// The errors of `init`.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// An argument is missing, and there is no terminal.
    #[error("{flag} is missing: add it, or run the command in a terminal")]
    Missing {
        /// The argument.
        flag: &'static str,
    },
    /// Arguments contradict each other.
    #[error("{0}")]
    Usage(String),
    /// A file of MirrorMaker 2 or of a client cannot be used.
    #[error("{0}")]
    Import(String),
    /// The file exists.
    #[error(
        "{} exists: to replace it, add --force; to keep it, choose another file with --config",
        path.display()
    )]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A file cannot be written.
    #[error("cannot write {}: {source}; choose another path with --config", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A cluster cannot be reached.
    #[error("{reason}{remedy}")]
    Unreachable {
        /// The error and its causes.
        reason: String,
        /// The arguments that can help.
        remedy: String,
    },
    /// Both addresses lead to one cluster.
    #[error("both addresses belong to the same cluster, {id}: correct one of them")]
    SameCluster {
        /// Its id.
        id: Arc<str>,
    },
    /// The inputs do not make a valid configuration.
    #[error("{0}")]
    Config(#[from] ConfigErrors),
    /// An address is invalid.
    #[error("{0}")]
    Address(#[from] BadAddress),
    /// An input cannot be read.
    #[error("{0}")]
    Typed(#[from] StdinError),
    /// Writing to standard output failed.
    #[error("cannot write the result: {0}")]
    Output(#[source] io::Error),
}

impl InitError {
    /// True if the command line is wrong.
    pub const fn is_usage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Usage(_))
    }
}

/// Writes the configuration. Returns it if the operator wants to check it now.
///
/// # Errors
/// See [`InitError`].
#[boxed]
pub async fn init(args: &InitArgs) -> Result<Option<Config>, InitError> {
    let mut request = request(args)?;
    if args.pair.is_some() && request.mirrors.len() > 1 {
        return Err(InitError::Usage(
            "--pair is for two clusters, but the file has several sources".to_owned(),
        ));
    }

    let path = args.config.config.as_path();
    let prompt = Prompt::open()?;
    let prompt = prompt.as_ref();
    let refused = |source| InitError::Write {
        path: path.to_owned(),
        source,
    };
    let exists = path.symlink_metadata().is_ok();
    if exists && !args.force {
        may_replace(path, prompt)?;
    }
    let mut files = Files::beside(path).map_err(refused)?;

    if let Some((place, text)) = &request.logins {
        if files.is_foreign(place) && !args.force {
            may_replace(place, prompt)?;
        }
        files.write_password(place, text).map_err(refused)?;
    }

    if let Some(prompt) = prompt {
        name_clusters(&mut request, prompt)?;
    }
    choose_prefix(&mut request, args, prompt)?;
    // Print the notes before connecting, because an ignored setting may be why the connection
    // fails.
    print(&request.notes.text(&args.imported_files()))?;

    let (sources, mut destination) =
        Box::pin(detect_clusters(&request, prompt, &mut files)).await?;
    let mut drafts = Vec::new();
    for (mirror, source) in request.mirrors.iter().zip(sources) {
        drafts.push(draft(mirror, source, &destination, args, prompt)?);
    }
    Box::pin(choose_controllers(
        &mut drafts,
        &mut destination,
        args,
        prompt,
        &mut files,
    ))
    .await?;

    let text = configuration(&destination, &drafts);
    let config = Config::parse(&path.display().to_string(), &text, None)?;
    let sites = sites(path, &text, &drafts, &destination)?;
    files.remove_unused(&text).map_err(refused)?;
    files.write_config(&text, exists).map_err(refused)?;

    report_mirrors(path, &config, &drafts, &destination).await?;
    if let Some(from) = args.from.first() {
        let login_file = request.logins.as_ref().map_or(from, |(file, _)| file);
        report_import(login_file, &config, &drafts, &destination).await?;
    }
    print(&unreadable_for_service(&config, path))?;
    print(&next_steps(path, &sites, &drafts, &destination))?;

    let wants_check = match prompt {
        Some(prompt) => prompt.confirm("Run truemirror check now? It changes nothing.", "yes")?,
        None => false,
    };
    Ok(wants_check.then_some(config))
}

/// Parses `text` as the truemirror process at each site will. There are two sites for a pair, and
/// otherwise only the destination.
fn sites<'a>(
    path: &Path,
    text: &str,
    drafts: &'a [Draft],
    destination: &'a Detected,
) -> Result<Vec<SiteConfig<'a>>, ConfigErrors> {
    let site = |cluster, name: Option<&str>| {
        let config = Config::parse(&path.display().to_string(), text, name)?;
        Ok(SiteConfig { cluster, config })
    };

    match drafts {
        [draft] if draft.settings.is_pair => [destination, &draft.source]
            .into_iter()
            .map(|cluster| site(cluster, cluster.name.chosen.as_deref()))
            .collect(),
        _ => Ok(vec![site(destination, None)?]),
    }
}

/// Prints the mirrors in the new file, the decisions made, and anything that will slow down
/// mirroring.
async fn report_mirrors(
    path: &Path,
    config: &Config,
    drafts: &[Draft],
    destination: &Detected,
) -> Result<(), InitError> {
    for (mirror, draft) in config.mirrors.iter().zip(drafts) {
        let topics = counted(copies::copy_names(mirror, draft).len(), "topic");
        // Commands need the mirror's name only if there is no mirror in the opposite direction, so
        // it is shown only then.
        let subject = if draft.settings.is_pair {
            format!(
                "{} is active, {} is its standby",
                draft.source.name, destination.name
            )
        } else {
            format!("mirror {}", mirror.name)
        };
        let visible = if draft.source.may_have_authorizer() {
            " visible so far"
        } else {
            ""
        };
        print(&format!(
            "wrote {}: {subject}, {topics}{visible}\n",
            path.display()
        ))?;
    }
    print(&decisions::summary(drafts, destination))?;

    for (mirror, draft) in config.mirrors.iter().zip(drafts) {
        fill::report(config, mirror, &draft.source.name).await?;
        Box::pin(distance::report(config, mirror, &draft.source.name)).await?;
    }
    Ok(())
}

/// Prints what becomes of the topics that MirrorMaker 2 has replicated, and whether its
/// configuration file is still needed.
async fn report_import(
    login_file: &Path,
    config: &Config,
    drafts: &[Draft],
    destination: &Detected,
) -> Result<(), InitError> {
    copies::report_name_collisions(config, drafts)?;
    for (mirror, draft) in config.mirrors.iter().zip(drafts) {
        copies::report(config, mirror, draft, destination).await?;
    }

    let reads_file = |cluster: &Detected| cluster.keys.properties_file().is_some();
    if reads_file(destination) || drafts.iter().any(|draft| reads_file(&draft.source)) {
        let file = login_file.display();
        print(&format!(
            "keep {file}: truemirror reads TLS settings and credentials from it\n"
        ))?;
    }
    Ok(())
}

fn may_replace(path: &Path, prompt: Option<&Prompt>) -> Result<(), InitError> {
    let question = format!("{} exists. Replace it?", path.display());
    match prompt {
        Some(prompt) if prompt.confirm(&question, "no")? => Ok(()),
        _ => Err(InitError::Exists {
            path: path.to_owned(),
        }),
    }
}

fn print(text: &str) -> Result<(), InitError> {
    let mut stdout = io::stdout();
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
        .map_err(InitError::Output)
}
