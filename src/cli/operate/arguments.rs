//! The command-line arguments of the commands that talk to a running truemirror process.
//!
//! Each command has an `...Args` struct for its whole command line. Within it, `MirrorArgs` or
//! `ServerArgs` and `RouteArgs` say how to reach the process, and a `...Flags` struct says what to
//! do there. The help lists the arguments in field order.

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use truemirror_terminal::arguments::DEFAULT_CONFIG;
use truemirror_terminal::selection::topic_list;

use super::connection::server::{ServerArgs, duration};
use super::topics::TopicArgs;

/// Arguments of `status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub server: ServerArgs,
    /// Only this mirror and its pair
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Refresh every two seconds until interrupted
    #[arg(long, conflicts_with = "json")]
    pub watch: bool,
    /// Print JSON, with all findings
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub server: ServerArgs,
    /// Print a JSON array instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `describe`.
#[derive(Debug, Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub server: ServerArgs,
    #[command(flatten)]
    pub flags: DescribeFlags,
}

/// What `describe` shows.
#[derive(Debug, Args)]
pub struct DescribeFlags {
    /// Only this mirror
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Only these topics: names, or regular expressions for whole names, separated by commas;
    /// repeatable
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    pub topics: Vec<String>,
    /// Only FAILED partitions, with their errors and retries
    #[arg(long)]
    pub failed: bool,

    /// Show the consumer groups, the active cluster of each topic, and what should move together
    #[arg(long, conflicts_with_all = ["failed", "verbose"])]
    pub groups: bool,
    /// Refresh every two seconds until interrupted
    #[arg(long, conflicts_with = "json")]
    pub watch: bool,
    /// Print a JSON array instead of a table
    #[arg(long)]
    pub json: bool,
    /// Also show the configs that a switch or failover restores
    #[arg(long, short)]
    pub verbose: bool,
}

/// Arguments of `start`, `resume` and `recover`.
#[derive(Debug, Args)]
pub struct StartArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub mirror: MirrorArgs,
    #[command(flatten)]
    pub change: ChangeFlags,
    #[command(flatten)]
    pub removal: RemovalFlags,
}

/// Arguments of `pause`.
#[derive(Debug, Args)]
pub struct PauseArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub mirror: MirrorArgs,
    #[command(flatten)]
    pub change: ChangeFlags,
}

const FAILOVER_TIMEOUT_HELP: &str =
    "Timeout for a response, and until the topics are writable [default: 35s and 4m]";

/// Limits on the loss of a failover, for schedulers.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct LimitArgs {
    /// Change nothing and exit with 3 if a failover would lose more records than this, or an
    /// unknown number; 0 also rules out open transactions. This many records may be left behind
    #[arg(long, value_name = "RECORDS")]
    pub max_loss: Option<u64>,
    /// Change nothing and exit with 3 if a failover would lose records older than this, or if their
    /// age is unknown
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub max_lag: Option<Duration>,
}

impl LimitArgs {
    pub(super) const fn has_limit(&self) -> bool {
        self.max_loss.is_some() || self.max_lag.is_some()
    }
}

/// Arguments of `failover` and `stop`.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |arg| arg.hide_default_value(true).help(FAILOVER_TIMEOUT_HELP)))]
pub struct FailoverArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub mirror: MirrorArgs,
    #[command(flatten)]
    pub flags: FailoverFlags,
    #[command(flatten)]
    pub direction: DirectionArgs,
}

/// Which topics a failover stops, and how.
#[derive(Debug, Args)]
pub struct FailoverFlags {
    #[command(flatten)]
    pub change: ChangeFlags,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    /// Let the elections that raise the leader epochs take the whole --timeout instead of 15 s. With
    /// false, do not raise them; running consumers may then skip records
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub raise_epochs: Option<bool>,
    /// With false, return before the topics are writable, and without the result
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", conflicts_with = "dry_run")]
    pub wait: Option<bool>,
    /// The time limit of the wait, if it is not that of `--timeout`.
    #[arg(skip)]
    pub wait_limit: Option<Duration>,
    /// Do not wait for the other cluster, even if a switch is possible, and leave its unmirrored
    /// records behind. Also applies to a failover that is in progress
    #[arg(long, conflicts_with = "dry_run")]
    pub abandon_source: bool,
    /// Print the result as JSON, with the end offset of each partition
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub limits: LimitArgs,
}

impl FailoverFlags {
    pub(super) fn waits(&self) -> bool {
        self.json || self.wait != Some(false)
    }
}

const SWITCH_TIMEOUT_HELP: &str =
    "Abort the switch if the standby has not caught up within this time; mirroring then continues";

/// Arguments of `switch`.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |arg| arg.default_value("90s").help(SWITCH_TIMEOUT_HELP)))]
pub struct SwitchArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub mirror: MirrorArgs,
    #[command(flatten)]
    pub flags: SwitchFlags,
    #[command(flatten)]
    pub direction: DirectionArgs,
}

/// Which topics `switch` moves, and how.
#[derive(Debug, Args)]
pub struct SwitchFlags {
    #[command(flatten)]
    pub topics: TopicArgs,
    /// Only check, and list the producers and consumer groups that are still running
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    /// Require the write fence on the active cluster, which is otherwise set wherever an ACL can do
    /// that. With false, only wait for the producers to stop
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub fence: Option<bool>,
    /// Let the elections that raise the leader epochs take the whole --timeout instead of 15 s. With
    /// false, do not raise them; running consumers may then skip records
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub raise_epochs: Option<bool>,
    /// Switch even if applications are missing ACLs or SCRAM users on the standby
    #[arg(long)]
    pub ignore_rights: bool,
    /// Print the result as JSON, with the time of each phase; text goes to standard error
    #[arg(long)]
    pub json: bool,
}

const FINISH_TIMEOUT_HELP: &str = "Timeout for a response, and for both sites to complete";

/// Arguments of `finish`.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |arg| arg.default_value("2m").help(FINISH_TIMEOUT_HELP)))]
pub struct FinishArgs {
    #[command(flatten)]
    pub route: RouteArgs,

    #[command(flatten)]
    pub mirror: MirrorArgs,

    #[command(flatten)]
    pub flags: FinishFlags,
}

/// Which topics `finish` ends.
#[derive(Debug, Args)]
pub struct FinishFlags {
    /// Only these topics: names, or regular expressions for whole names, separated by commas;
    /// repeatable
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    pub topics: Vec<String>,

    /// The whole mirror, including topics that are created later; this is the default
    #[arg(long, conflicts_with = "topics")]
    pub all: bool,

    /// Show the effect and change nothing
    #[arg(long)]
    pub dry_run: bool,

    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,

    /// Print the result as JSON, with the time of each phase; text goes to standard error
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    pub route: RouteArgs,
    #[command(flatten)]
    pub mirror: MirrorArgs,
    /// Show the effect and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// The mirror to change, as the command line gives it.
#[derive(Debug, Args)]
pub struct MirrorArgs {
    #[command(flatten)]
    pub server: ServerArgs,
    /// Name of the mirror, if there is more than one
    // An unset variable of a script must not select the only mirror.
    #[arg(long, short, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    mirror: Option<String>,
}

impl MirrorArgs {
    pub(super) fn name(&self) -> Option<&str> {
        self.mirror.as_deref()
    }
}

/// The topics that a command changes.
#[derive(Debug, Args)]
pub struct ChangeFlags {
    /// Show the effect and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub topics: TopicArgs,
}

/// The flags of commands that can lead to a deletion or a truncation.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct RemovalFlags {
    /// Do not ask for confirmation if records will be removed from the standby
    #[arg(long, short)]
    pub yes: bool,
    /// Print a JSON array instead of text
    #[arg(long)]
    pub json: bool,
}

/// Where the clients move. With `--to`, the command needs neither `--topics` nor `--all`.
#[derive(Debug, Args)]
#[command(mut_group("TopicArgs", |group| group.required(false)))]
pub struct DirectionArgs {
    /// The cluster that becomes active; without --topics, all topics move
    #[arg(long, value_name = "CLUSTER", required_unless_present_any = ["topics", "all"])]
    pub to: Option<String>,
}

/// `--config` as an alternative to `--server` for finding a process's listener. Both flags have
/// defaults, and the one that the operator has set wins. clap's derive cannot tell a default from
/// an explicit value, so the traits are implemented by hand.
///
/// It must be the first field of a command: the derived parser of `ServerArgs` removes `--server`
/// from the matches.
#[derive(Debug)]
pub struct RouteArgs {
    pub(super) config: PathBuf,
    /// Whether the operator has named the file, in which case it must be valid. `--server`
    /// overrides a file that only the environment names.
    pub(super) is_config_given: bool,
    /// Whether the command line or the environment sets `--server`.
    pub(super) is_server_given: bool,
}

impl Args for RouteArgs {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .short('c')
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .env("TRUEMIRROR_CONFIG")
            .default_value(DEFAULT_CONFIG)
            // After the command's own flags, and before --site.
            .display_order(800)
            .help(
                "The configuration file, which provides the listener address and the credentials \
                 in [peers.security]",
            );
        command.arg(config)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RouteArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let config = matches.get_one::<PathBuf>("config");
        let is_server_given = matches.value_source("server") != Some(ValueSource::DefaultValue);
        let is_config_given = match matches.value_source("config") {
            Some(ValueSource::CommandLine) => true,
            Some(ValueSource::EnvVariable) => !is_server_given,
            _ => false,
        };
        Ok(Self {
            config: config.cloned().unwrap_or_default(),
            is_config_given,
            is_server_given,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Command, CommandLine};

    #[test]
    fn route_args_record_whether_server_and_config_were_given() {
        for command in [
            "status",
            "list",
            "describe",
            "start --all",
            "pause --all",
            "resume --all",
            "stop --all",
            "switch --all",
            "delete",
        ] {
            // The environment variables are not set in tests.
            for (flags, is_server_given, is_config_given) in [
                ("", false, false),
                ("--server a:1", true, false),
                ("--config f", false, true),
            ] {
                let line = format!("truemirror {command} {flags}");
                let route = match CommandLine::read(line.split_whitespace()).unwrap().command {
                    Command::Status(args) => args.route,
                    Command::List(args) => args.route,
                    Command::Describe(args) => args.route,
                    Command::Start(args) | Command::Resume(args) => args.route,
                    Command::Pause(args) => args.route,
                    Command::Stop(args) => args.route,
                    Command::Switch(args) => args.route,
                    Command::Delete(args) => args.route,
                    other => panic!("{other:?}"),
                };
                assert_eq!(route.is_server_given, is_server_given, "{line}");
                assert_eq!(route.is_config_given, is_config_given, "{line}");
            }
        }
    }
}
