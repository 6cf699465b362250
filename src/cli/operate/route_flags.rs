//! The flags by which a command finds its mirror and its process. Must not send requests: `route`
//! does.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, value_parser};
use truemirror_terminal::arguments::DEFAULT_CONFIG;

/// These flags stand apart from the arguments of the commands, whose types are released.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteFlags {
    pub(super) config: Option<PathBuf>,
    /// The command line names the file, so it must be valid.
    pub(super) has_config: bool,
    /// `--server` is not the default.
    pub(super) has_server: bool,
    pub(super) to: Option<String>,
}

impl RouteFlags {
    /// Adds the flags to a command that calls a process.
    pub(crate) fn add_to(mut command: Command) -> Command {
        if !command.get_arguments().any(|arg| arg.get_id() == "server") {
            return command;
        }
        if command
            .get_arguments()
            .any(|arg| arg.get_id() == "mirror" && arg.is_required_set())
        {
            command = command.mut_arg("mirror", |arg| {
                arg.required(false)
                    .default_value("")
                    .hide_default_value(true)
                    .help("Name of the mirror, if there is a choice")
            });
        }
        if ["switch", "stop"].contains(&command.get_name()) {
            let to = Arg::new("to")
                .long("to")
                .value_name("CLUSTER")
                .required_unless_present_any(["topics", "all"]);
            command = command
                .arg(to.help(
                    "The cluster that the clients move to; without --topics, all topics move",
                ))
                .mut_group("TopicArgs", |group| group.required(false));
        }
        let config = Arg::new("config")
            .long("config")
            .short('c')
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf));
        let help = "The configuration, for the listener and the login of [peers.security]";
        command.arg(
            config
                .env("TRUEMIRROR_CONFIG")
                .default_value(DEFAULT_CONFIG)
                .help(help),
        )
    }

    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        let Some((_, flags)) = matches.subcommand() else {
            return Self::default();
        };
        let source = |name: &str| {
            flags
                .ids()
                .any(|id| id == name)
                .then(|| flags.value_source(name))
                .flatten()
        };
        Self {
            config: flags.try_get_one("config").ok().flatten().cloned(),
            has_config: source("config") == Some(ValueSource::CommandLine),
            has_server: source("server") != Some(ValueSource::DefaultValue),
            to: flags.try_get_one("to").ok().flatten().cloned(),
        }
    }
}
