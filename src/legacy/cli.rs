//! The released command line, and the commands without their later flags.

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches, Parser};
use truemirror_cli::operate::{
    ChangeArgs, OperateError, RemovalFlags, StartArgs, {self},
};
use truemirror_cli::{AFTER_HELP, Command, Flags};
use truemirror_config::Config;
use truemirror_preflight::check::{CheckReport, Findings, GrantFlags, Sites};
use truemirror_preflight::mirrors::UnknownMirror;
use truemirror_preflight::plan::Plan;
use truemirror_setup::init::{InitArgs, InitError, InitFlags};

/// Mirrors topics from one Kafka cluster to another with identical offsets
#[derive(Debug, Parser)]
#[command(name = "truemirror", version, after_help = AFTER_HELP, max_term_width = 100)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// Parses a command line. Fails if the line is wrong, or requests the help or the version.
pub fn parse<T: Into<OsString> + Clone>(
    line: impl IntoIterator<Item = T>,
) -> Result<(Command, Flags), clap::Error> {
    let matches = Cli::command().try_get_matches_from(line)?;
    Ok((
        Cli::from_arg_matches(&matches)?.command,
        Flags::from_matches(&matches),
    ))
}

/// `check_with` without flags and scripts.
pub async fn check(config: &Config) -> CheckReport {
    check_with(config, &GrantFlags::default()).await.report
}

/// Plans the mirror of this name, or all mirrors.
///
/// # Errors
/// [`UnknownMirror`]. An unreachable cluster gets a row instead.
pub async fn plan(config: &Config, mirror: Option<&str>) -> Result<Plan, UnknownMirror> {
    truemirror_preflight::plan::plan(&config.clone().into(), mirror).await
}

/// `init_with` without flags.
pub async fn init(args: &InitArgs) -> Result<Option<Config>, InitError> {
    truemirror_setup::init::init(args, &InitFlags::default()).await
}

/// `start_with` without flags.
pub async fn start(args: &StartArgs) -> Result<bool, OperateError> {
    operate::start(args, RemovalFlags::default()).await
}

/// `resume_with` without flags.
pub async fn resume(args: &ChangeArgs) -> Result<bool, OperateError> {
    operate::resume(args, RemovalFlags::default()).await
}

/// `recover_with` without flags.
pub async fn recover(args: &ChangeArgs) -> Result<bool, OperateError> {
    operate::recover(args, RemovalFlags::default()).await
}

/// Checks everything that the daemon needs, and makes a script for each cluster that lacks a right.
pub async fn check_with(config: &Config, flags: &GrantFlags) -> Findings {
    truemirror_preflight::check::check(
        &Sites {
            own: config.clone().into(),
            other: None,
        },
        flags,
    )
    .await
}

/// Prints the partitions with their held configs, with `--watch` until interrupted.
pub async fn describe(args: &operate::DescribeArgs) -> Result<bool, OperateError> {
    operate::describe(args, true).await
}
