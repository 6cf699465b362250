//! `truemirror init`: inspects two clusters and writes the configuration of a mirror between them.
//! Must not change a cluster, nor replace a file without consent.

mod arguments;
mod cluster_input;
mod copies;
mod distance;
mod files;
mod fill;
mod missing;
mod mm2;
mod old_copies;
mod prompt;
mod request;
mod security;
mod text;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use truemirror_config::{Config, ConfigErrors, is_topic_name};
use truemirror_domain::address::BadAddress;
use truemirror_domain::side::Side;
use truemirror_host::boxed;
use truemirror_kafka::cluster::Metadata;
use truemirror_terminal::output::counted;
use truemirror_terminal::selection::{Selection, literal, topic_list};
use truemirror_terminal::stdin::StdinError;

pub use self::arguments::{InitArgs, Servers};
use self::cluster_input::{Given, detect};
use self::files::Files;
use self::prompt::Prompt;
use self::request::{Request, request};
use self::security::Keys;
use self::text::{Detected, Draft, Settings, configuration, shortened, usual};

/// The default name of the mirror.
const USUAL_NAME: &str = "source-to-destination";

const WAY_BACK: &str = "Do you want to switch back later? truemirror then runs at both clusters.";

/// Why `init` wrote no configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
    #[error("{} exists: to replace it, add --force; to keep it, choose another file with --config", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A file cannot be written.
    #[error("cannot write {}: {source}; choose another place with --config", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The error of the system.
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
    #[error("source and destination are the same cluster, {id}: correct one of the addresses")]
    SameCluster {
        /// Its id.
        id: Arc<str>,
    },
    /// There is nothing to include.
    #[error(
        "the source shows no topics: name the topics with --topics, or include all with --topics \
         '.*'"
    )]
    NoTopics,
    /// The inputs do not make a valid configuration.
    #[error("{0}")]
    Config(#[from] ConfigErrors),
    /// An address that the client does not take.
    #[error("{0}")]
    Address(#[from] BadAddress),
    /// An input cannot be read.
    #[error("{0}")]
    Typed(#[from] StdinError),
    /// Standard output.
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
#[boxed(?Send)]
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
    choose_names(&mut request, args, prompt)?;
    // Before the first connection, because a key that is not taken can be the reason why it fails.
    if let Some(from) = args.from.as_ref().filter(|_| !request.notes.is_empty()) {
        let from = from.display();
        let notes = request.notes.join("\n  ");
        print(&format!(
            "not taken from {from}, or different:\n  {notes}\n"
        ))?;
    }
    let (destination, drafts) = Box::pin(complete(&request, args, prompt, &mut files)).await?;
    let text = configuration(&destination, &drafts);
    let config = Config::parse(&path.display().to_string(), &text, None)?;
    files.write_config(&text, exists).map_err(refused)?;

    let shown = path.display();
    for (mirror, draft) in config.mirrors.iter().zip(&drafts) {
        let topics = counted(copies::names(mirror, draft).len(), "topic");
        print(&format!(
            "wrote {shown}: mirror {}, {topics}\n",
            mirror.name
        ))?;
    }
    for mirror in &config.mirrors {
        fill::report(&config, mirror).await?;
        Box::pin(distance::report(&config, mirror)).await?;
    }
    if let Some(from) = &args.from {
        let from = request
            .logins
            .as_ref()
            .map_or(from, |(file, _)| file)
            .display();
        copies::report_rivals(&config, &drafts)?;
        for (mirror, draft) in config.mirrors.iter().zip(&drafts) {
            copies::report(&config, mirror, draft, &destination).await?;
        }
        if drafts
            .iter()
            .map(|draft| &draft.source)
            .chain([&destination])
            .any(|end| end.keys.properties_file().is_some())
        {
            print(&format!(
                "keep {from}: truemirror reads TLS and logins from it\n"
            ))?;
        }
    }
    print(&format!("next:  truemirror check --config {shown}\n"))?;
    let sites = drafts
        .first()
        .and_then(|draft| draft.settings.pair.as_ref());
    for site in sites.map_or_else(
        || vec![String::new()],
        |sites| {
            sites
                .iter()
                .map(|(_, site)| format!(" --site {site}   # beside {site}"))
                .collect()
        },
    ) {
        print(&format!("       truemirror run --config {shown}{site}\n"))?;
    }
    let wants_check = match prompt {
        Some(prompt) => prompt.confirm("Run truemirror check now? It changes nothing.", "yes")?,
        None => false,
    };
    Ok(wants_check.then_some(config))
}

/// Decides whether copies get the prefix that MirrorMaker 2 gives them.
fn choose_names(
    request: &mut Request,
    args: &InitArgs,
    prompt: Option<&Prompt>,
) -> Result<(), InitError> {
    let Some(prefix) = request
        .mirrors
        .iter()
        .find_map(|mirror| mirror.prefix.clone())
    else {
        return Ok(());
    };
    let keeps = match prompt.filter(|_| !args.keep_prefix && args.pair.is_none()) {
        Some(prompt) => prompt.confirm(
            &format!("MirrorMaker 2 calls the copy of orders {prefix}orders. Keep such names?"),
            "yes",
        )?,
        None => args.keep_prefix,
    };
    for mirror in request.mirrors.iter_mut().filter(|_| keeps) {
        mirror.settings.prefix = mirror.prefix.take();
    }
    if !keeps {
        request.notes.push(format!(
            "replication.policy.class: topics keep their names; the copy of orders is orders, not \
             {prefix}orders. See --keep-prefix"
        ));
    }
    Ok(())
}

/// Looks at the clusters, and prompts for all that the request lacks.
async fn complete(
    request: &Request,
    args: &InitArgs,
    prompt: Option<&Prompt>,
    files: &mut Files,
) -> Result<(Detected, Vec<Draft>), InitError> {
    let mut sources = Vec::new();
    let mut like = Keys::default();
    for mirror in &request.mirrors {
        let source = detect(Side::Source, &mirror.source, &like, prompt, files).await?;
        if let Some(why) = source.why_no_topics() {
            print(&format!("  {why}\n"))?;
        }
        like = source.keys.clone();
        sources.push(source);
    }
    let mut destination = detect(
        Side::Destination,
        &request.destination,
        &like,
        prompt,
        files,
    )
    .await?;
    while let Some(id) = destination.metadata.cluster_id.clone()
        && sources
            .iter()
            .any(|source| source.metadata.cluster_id.as_ref() == Some(&id))
    {
        let error = InitError::SameCluster { id };
        let Some(prompt) = prompt else {
            return Err(error);
        };
        prompt.show(&format!("  {error}"))?;
        let given = Given {
            servers: Servers::default(),
            keys: request.destination.keys.clone(),
        };
        destination = detect(Side::Destination, &given, &like, Some(prompt), files).await?;
    }
    let mut drafts = Vec::new();
    for (mirror, source) in request.mirrors.iter().zip(sources) {
        let topics = topics(&mirror.topics, &source.metadata, prompt)?;
        let mut settings = Settings {
            pair: args.pair.clone(),
            copies_acls: args.copy_acls,
            ..mirror.settings.clone()
        };
        if let Some(prompt) = prompt.filter(|_| settings.pair.is_none() && mirror.name.is_none())
            && prompt.confirm(WAY_BACK, "yes")?
        {
            settings.pair = Some(prompt.read(
                "Names of the source and the destination",
                Some("main,backup"),
                arguments::cluster_names,
            )?);
        }
        if let Some(prompt) = prompt.filter(|_| {
            !settings.copies_acls && source.may_hide_topics && destination.may_hide_topics
        }) {
            settings.copies_acls = prompt.confirm(
                "Copy the ACLs, so that applications can work at the destination?",
                "yes",
            )?;
        }
        let given = mirror.name.clone().or_else(|| {
            settings
                .pair
                .as_ref()
                .map(|names| format!("{}-to-{}", names.source, names.destination))
        });
        if settings.pair.is_some()
            && let Some(prefix) = &mirror.prefix
        {
            let patterns = old_copies::patterns(prefix, &source.metadata, &destination.metadata);
            if !patterns.is_empty() {
                print(&format!(
                    "mirror.topics.exclude gets {}: a pair would copy MirrorMaker 2's copies back \
                     to the source\n",
                    shortened(&patterns)
                ))?;
            }
            settings.exclude.extend(patterns);
        }
        drafts.push(Draft {
            topics,
            name: name(given.as_deref(), prompt)?,
            source,
            settings,
            prefix: mirror.prefix.clone(),
        });
    }
    Ok((destination, drafts))
}

fn name(given: Option<&str>, prompt: Option<&Prompt>) -> Result<String, StdinError> {
    let (None, Some(prompt)) = (given, prompt) else {
        return Ok(given.unwrap_or(USUAL_NAME).to_owned());
    };
    let question = "Name of the mirror, for commands and metrics";
    prompt.read(question, Some(USUAL_NAME), |name| {
        if is_topic_name(name) {
            Ok(name.to_owned())
        } else {
            Err("allowed: 1 to 249 of the characters a-z A-Z 0-9 . _ -".to_owned())
        }
    })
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

/// The expressions for `mirror.topics.include`.
fn topics(
    given: &[String],
    source: &Metadata,
    prompt: Option<&Prompt>,
) -> Result<Vec<String>, InitError> {
    if !given.is_empty() {
        return Ok(given.to_vec());
    }
    let all: Vec<&str> = usual(source).into_keys().collect();
    let everything = || all.iter().map(|name| literal(name)).collect();
    let Some(prompt) = prompt else {
        return if all.is_empty() {
            Err(InitError::NoTopics)
        } else {
            Ok(everything())
        };
    };
    let default = (!all.is_empty()).then(|| format!("all {}", all.len()));
    if default.is_some() {
        prompt.show(&format!("  topics of the source: {}", shortened(&all)))?;
    } else {
        prompt.show("  .* includes all topics, also those of the future")?;
    }
    let chosen = prompt.read(
        "Topics to mirror: names or regular expressions, separated by commas",
        default.as_deref(),
        |answer| {
            if Some(answer) == default.as_deref() {
                return Ok(everything());
            }
            let list = topic_list(answer)?;
            Ok(Selection::new(&[list], false).included())
        },
    )?;
    Ok(chosen)
}

fn print(text: &str) -> Result<(), InitError> {
    let mut stdout = io::stdout();
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
        .map_err(InitError::Output)
}
