//! `truemirror init`: inspects two clusters and writes the configuration of a mirror between them. Must not change a cluster, nor
//! replace a file without consent.

mod cluster_input;
mod files;
mod missing;
mod prompt;
mod security;
mod text;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;

use self::cluster_input::detect;
use self::files::Files;
use self::prompt::Prompt;
use self::security::Keys;
use self::text::{configuration, shortened, usual};
use super::ConfigArgs;
use super::output::counted;
use super::selection::{Selection, literal, topic_list};
use super::stdin::StdinError;
use crate::config::{Config, ConfigErrors};
use crate::domain::address::{Address, BadAddress};
use crate::kafka::cluster::{Metadata, Side};

/// The default name of the mirror.
const USUAL_NAME: &str = "source-to-destination";

/// Arguments of `init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The file to write.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Brokers of the cluster to copy from, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub source: Vec<Address>,
    /// Brokers of the cluster to copy to, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub destination: Vec<Address>,
    /// A key of [mirror.source.security], such as username=truemirror; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub source_security: Vec<(String, String)>,
    /// A key of [destination.security]; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub destination_security: Vec<(String, String)>,
    /// Topics to mirror: names, or regular expressions for whole names, separated by commas; repeatable. Without it: all that the
    /// source has now
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    pub topics: Vec<String>,
    /// Name of the mirror, for commands and metrics
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Replace the configuration file if it exists
    #[arg(long)]
    pub force: bool,
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() && !value.is_empty() => {
            Ok((key.to_owned(), value.to_owned()))
        }
        _ => Err("allowed: KEY=VALUE, such as username=truemirror".to_owned()),
    }
}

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
        "the source shows no topics: create a topic, grant its user Describe on topics, or name topics of the future with --topics"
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
    /// True if the command line lacks an argument.
    pub const fn is_usage(&self) -> bool {
        matches!(self, Self::Missing { .. })
    }
}

/// Writes the configuration. Returns it if the operator wants to check it now.
///
/// # Errors
/// See [`InitError`].
pub async fn init(args: &InitArgs) -> Result<Option<Config>, InitError> {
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

    let (servers, keys, like) = (&args.source, &args.source_security, &Keys::default());
    let source = detect(Side::Source, servers, keys, like, prompt, &mut files).await?;
    let (servers, keys, like) = (&args.destination, &args.destination_security, &source.keys);
    let destination = detect(Side::Destination, servers, keys, like, prompt, &mut files).await?;
    let ids = [&source, &destination].map(|end| end.metadata.cluster_id.clone());
    if let [Some(one), Some(other)] = ids
        && one == other
    {
        return Err(InitError::SameCluster { id: one });
    }

    let topics = topics(&args.topics, &source.metadata, prompt)?;
    let name = match (&args.mirror, prompt) {
        (Some(name), _) => name.clone(),
        (None, Some(prompt)) => prompt.read(
            "Name of the mirror, for commands and metrics",
            Some(USUAL_NAME),
            |name| Ok(name.to_owned()),
        )?,
        (None, None) => USUAL_NAME.to_owned(),
    };
    let text = configuration(&name, &source, &destination, &topics);
    let config = Config::parse(&path.display().to_string(), &text)?;
    files.write_config(&text, exists).map_err(refused)?;

    let filter = config.mirrors.iter().map(|mirror| &mirror.topics.filter);
    let included = filter.map(|filter| {
        let names = usual(&source.metadata).into_keys();
        names.filter(|name| filter.matches(name)).count()
    });
    let shown = path.display();
    let topics = counted(included.sum(), "topic");
    print(&format!(
        "wrote {shown}: mirror {name}, {topics}\n\
         next:  truemirror check --config {shown}\n       truemirror run --config {shown}\n"
    ))?;
    let wants_check = match prompt {
        Some(prompt) => prompt.confirm("Run truemirror check now? It changes nothing.", "yes")?,
        None => false,
    };
    Ok(wants_check.then_some(config))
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
        return Ok(Selection::new(given, false).included());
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
    }
    let chosen = prompt.read(
        "Topics to mirror: names or regular expressions, separated by commas",
        default.as_deref(),
        |answer| {
            if Some(answer) == default.as_deref() {
                return Ok(everything());
            }
            let list = topic_list(&answer.replace(", ", ","))?;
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
