//! Keeps the released Rust API working: `truemirror init`, which writes a configuration file, with
//! its released argument types. `InitArgs` has only public fields and cannot grow, so all other
//! arguments go into `InitFlags`.

use std::path::PathBuf;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use truemirror_domain::address::Address;
use truemirror_domain::side::BySide;
use truemirror_setup::init::{self as setup, InitError, Servers, TakeoverArgs};
use truemirror_terminal::arguments::ConfigArgs;

use crate::legacy::config::tables::Config;

/// Arguments of `init`.
#[derive(Debug)]
pub struct InitArgs {
    /// The file to write.
    pub config: ConfigArgs,
    /// Brokers of the cluster to copy from.
    pub source: Vec<Address>,
    /// Brokers of the cluster to copy to.
    pub destination: Vec<Address>,
    /// Settings of `[mirror.source.security]`.
    pub source_security: Vec<(String, String)>,
    /// Settings of `[destination.security]`.
    pub destination_security: Vec<(String, String)>,
    /// Lists of topics to mirror. Without any: all that the source has now.
    pub topics: Vec<String>,
    /// Name of the mirror.
    pub mirror: Option<String>,
    /// Replace the configuration file if it exists.
    pub force: bool,
}

/// The arguments of `init` that [`InitArgs`] does not store.
#[derive(Clone, Debug, Default)]
pub struct InitFlags {
    from: Vec<PathBuf>,
    target: Option<String>,
    /// The protocol prefixes of the addresses.
    schemes: BySide<Vec<&'static str>>,
    pair: Option<BySide<String>>,
    migration: bool,
    copy_acls: bool,
    keep_prefix: bool,
    takeover: TakeoverArgs,
}

impl From<setup::InitArgs> for InitArgs {
    fn from(args: setup::InitArgs) -> Self {
        Self {
            config: args.config,
            source: Servers::join(&args.source).addresses,
            destination: Servers::join(&args.destination).addresses,
            source_security: args.source_security,
            destination_security: args.destination_security,
            topics: args.topics,
            mirror: args.mirror,
            force: args.force,
        }
    }
}

impl From<setup::InitArgs> for InitFlags {
    fn from(args: setup::InitArgs) -> Self {
        Self {
            from: args.from,
            target: args.target,
            schemes: BySide {
                source: Servers::join(&args.source).schemes,
                destination: Servers::join(&args.destination).schemes,
            },
            pair: args.pair,
            migration: args.migration,
            copy_acls: args.copy_acls,
            keep_prefix: args.keep_prefix,
            takeover: args.takeover,
        }
    }
}

impl Args for InitArgs {
    fn augment_args(command: Command) -> Command {
        setup::InitArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        setup::InitArgs::augment_args_for_update(command)
    }
}

impl FromArgMatches for InitArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        setup::InitArgs::from_arg_matches(matches).map(Self::from)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// `init_with` without flags.
pub async fn init(args: &InitArgs) -> Result<Option<Config>, InitError> {
    init_with(args, &InitFlags::default()).await
}

/// Writes the configuration. Returns it if the operator wants to check it now.
///
/// # Errors
/// See [`InitError`].
pub async fn init_with(args: &InitArgs, flags: &InitFlags) -> Result<Option<Config>, InitError> {
    let flags = flags.clone();
    let args = setup::InitArgs {
        config: ConfigArgs {
            config: args.config.config.clone(),
        },
        from: flags.from,
        target: flags.target,
        source: vec![Servers {
            addresses: args.source.clone(),
            schemes: flags.schemes.source,
        }],
        destination: vec![Servers {
            addresses: args.destination.clone(),
            schemes: flags.schemes.destination,
        }],
        source_security: args.source_security.clone(),
        destination_security: args.destination_security.clone(),
        topics: args.topics.clone(),
        mirror: args.mirror.clone(),
        force: args.force,
        pair: flags.pair,
        migration: flags.migration,
        copy_acls: flags.copy_acls,
        keep_prefix: flags.keep_prefix,
        takeover: flags.takeover,
    };

    let written = setup::init(&args).await?;
    Ok(written.map(Config::from))
}
