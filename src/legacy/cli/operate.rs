//! Keeps the released Rust API working: the operator's commands, such as `list`, `pause` and
//! `switch`, with frozen copies of their released arguments. Each wrapper converts the arguments
//! and calls the current command. Unlike the program, it uses exactly the given listener and
//! mirror, and searches for neither.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use truemirror_cli::exit;
use truemirror_cli::operate::{
    self, ChangeFlags, CommandSummary, DescribeFlags, LimitArgs, OperateError, RemovalFlags,
    StopFlags, SwitchFlags, Target, TopicArgs, duration, topic_pattern,
};
use truemirror_domain::address::Address;
use truemirror_terminal::selection::topic_list;

/// The listener to call.
#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    /// Address of the listener of any truemirror process of the destination
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "TRUEMIRROR_SERVER",
        default_value = "127.0.0.1:9494"
    )]
    pub server: Address,
    /// File with TLS and login settings for the listener: Kafka's client.properties, or TOML with
    /// the keys of [peers.security], such as protocol, ca_file, username and password_file, without
    /// a table header
    #[arg(long, value_name = "FILE", env = "TRUEMIRROR_COMMAND_CONFIG")]
    pub command_config: Option<PathBuf>,
    /// Time limit for an answer
    #[arg(long, value_name = "DURATION", default_value = "35s", value_parser = duration)]
    pub timeout: Duration,
}

impl ServerArgs {
    fn plain(&self) -> operate::ServerArgs {
        operate::ServerArgs {
            server: self.server.clone(),
            command_config: self.command_config.clone(),
            timeout: self.timeout,
            site: None,
            invocation: None,
        }
    }
}

/// Arguments of `list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// The listener.
    #[command(flatten)]
    pub server: ServerArgs,
    /// Print a JSON array instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `describe`.
#[derive(Debug, Args)]
pub struct DescribeArgs {
    /// The listener.
    #[command(flatten)]
    pub server: ServerArgs,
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
    /// Refresh every two seconds until interrupted
    #[arg(long, conflicts_with = "json")]
    pub watch: bool,
    /// Print a JSON array instead of a table
    #[arg(long)]
    pub json: bool,
}

/// The mirror to change.
#[derive(Debug, Args)]
pub struct MirrorArgs {
    /// The listener.
    #[command(flatten)]
    pub server: ServerArgs,
    /// Name of the mirror
    #[arg(long, short, value_name = "NAME")]
    pub mirror: String,
    /// Show the effect and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// Arguments of `pause`, `resume` and `recover`.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// The mirror.
    #[command(flatten)]
    pub of: MirrorArgs,
    /// Its topics.
    #[command(flatten)]
    pub topics: TopicArgs,
}

/// Arguments of `start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// The topics to start.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// Always refused: exclude topics with mirror.topics.exclude in the configuration
    #[arg(
        long,
        hide = true,
        value_name = "LIST",
        value_delimiter = ',',
        value_parser = topic_pattern
    )]
    pub exclude: Vec<String>,
}

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub struct StopArgs {
    /// The topics to stop.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    /// Raise the leader epochs above those of the source before the topics are writable, for
    /// consumers that keep running
    #[arg(long)]
    pub raise_epochs: bool,
    /// End when the topics are writable, or with 1 after --timeout
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
    /// Limits on the loss of a failover.
    #[command(flatten)]
    pub limits: LimitArgs,
}

/// Arguments of `delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// The mirror to delete.
    #[command(flatten)]
    pub of: MirrorArgs,
}

const TIMEOUT_HELP: &str =
    "Give the switch up if the copy is not complete after this time; mirroring then goes on";

/// Arguments of `switch`.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |arg| arg.default_value("90s").help(TIMEOUT_HELP)))]
#[non_exhaustive]
pub struct SwitchArgs {
    /// The listener, and the time limit.
    #[command(flatten)]
    pub server: ServerArgs,
    /// Name of the mirror
    #[arg(long, short, value_name = "NAME")]
    pub mirror: String,
    /// The topics to switch.
    #[command(flatten)]
    pub topics: TopicArgs,
    /// Only check, and name the producers and groups that are active at the source
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    /// Deny writes at the source by ACL, instead of waiting until its producers have ended
    #[arg(long)]
    pub fence: bool,
    /// Raise the leader epochs of the copies above those of the source, for consumers that keep
    /// running
    #[arg(long)]
    pub raise_epochs: bool,
    /// Switch although applications lack their ACLs or SCRAM users at the destination
    #[arg(long)]
    ignore_rights: bool,
}

impl MirrorArgs {
    fn target(&self) -> Target {
        Target::new(self.server.plain(), &self.mirror)
    }
}

impl ChangeArgs {
    fn flags(&self) -> ChangeFlags {
        ChangeFlags {
            dry_run: self.of.dry_run,
            topics: self.topics.clone(),
        }
    }
}

/// Prints the mirrors.
///
/// # Errors
/// See [`OperateError`].
pub async fn list(args: &ListArgs) -> Result<bool, OperateError> {
    operate::list(&args.server.plain(), args.json).await
}

/// Prints the partitions and their overridden configs. With `--watch`, repeats until interrupted.
///
/// # Errors
/// See [`OperateError`].
pub async fn describe(args: &DescribeArgs) -> Result<bool, OperateError> {
    let flags = DescribeFlags {
        mirror: args.mirror.clone(),
        topics: args.topics.clone(),
        failed: args.failed,
        groups: false,
        watch: args.watch,
        json: args.json,
        verbose: true,
    };
    operate::describe(&args.server.plain(), &flags).await
}

/// `start_with` without flags.
pub async fn start(args: &StartArgs) -> Result<bool, OperateError> {
    start_with(args, RemovalFlags::default()).await
}

/// Starts topics. Returns true if no topic was rejected.
///
/// # Errors
/// See [`OperateError`].
pub async fn start_with(args: &StartArgs, flags: RemovalFlags) -> Result<bool, OperateError> {
    let target = args.change.of.target();
    operate::start(&target, &args.change.flags(), &args.exclude, flags).await
}

/// Pauses topics. Returns true if no topic was rejected.
///
/// # Errors
/// See [`OperateError`].
pub async fn pause(args: &ChangeArgs) -> Result<bool, OperateError> {
    operate::pause(&args.of.target(), &args.flags()).await
}

/// `resume_with` without flags.
pub async fn resume(args: &ChangeArgs) -> Result<bool, OperateError> {
    resume_with(args, RemovalFlags::default()).await
}

/// Resumes paused topics. Returns true if no topic was rejected.
///
/// # Errors
/// See [`OperateError`].
pub async fn resume_with(args: &ChangeArgs, flags: RemovalFlags) -> Result<bool, OperateError> {
    operate::resume(&args.of.target(), &args.flags(), flags).await
}

/// `recover_with` without flags.
pub async fn recover(args: &ChangeArgs) -> Result<bool, OperateError> {
    recover_with(args, RemovalFlags::default()).await
}

/// Retries FAILED partitions. Returns true if no topic was rejected.
///
/// # Errors
/// See [`OperateError`].
pub async fn recover_with(args: &ChangeArgs, flags: RemovalFlags) -> Result<bool, OperateError> {
    operate::recover(&args.of.target(), &args.flags(), flags).await
}

/// Stops topics, after a confirmation. Returns true if no topic was rejected or left incomplete.
///
/// # Errors
/// See [`OperateError`].
pub async fn stop(args: &StopArgs) -> Result<bool, OperateError> {
    let flags = StopFlags {
        change: args.change.flags(),
        yes: args.yes,
        raise_epochs: args.raise_epochs,
        wait: args.wait,
        wait_limit: None,
        abandon_source: false,
        json: false,
        limits: args.limits,
    };
    let exit_code = operate::stop(&args.change.of.target(), &flags).await?;
    Ok(exit_code == exit::DONE)
}

/// Switches topics to the destination. Returns true if they are writable there, or if a dry run
/// finds no blocker.
///
/// # Errors
/// See [`OperateError`].
pub async fn switch(args: &SwitchArgs) -> Result<bool, OperateError> {
    let target = Target::new(args.server.plain(), &args.mirror);
    let flags = SwitchFlags {
        topics: args.topics.clone(),
        dry_run: args.dry_run,
        yes: args.yes,
        fence: args.fence,
        raise_epochs: args.raise_epochs,
        ignore_rights: args.ignore_rights,
        json: false,
    };
    let outcome = operate::switch(&target, &flags, &mut CommandSummary::default()).await?;
    Ok(outcome.is_success())
}

/// Deletes a mirror. True if the mirror is deleted.
///
/// # Errors
/// See [`OperateError`].
pub async fn delete(args: &DeleteArgs) -> Result<bool, OperateError> {
    operate::delete(&args.of.target(), args.of.dry_run).await
}
