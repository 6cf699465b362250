//! The operator's commands: they show and change mirrors through the listener of a running
//! truemirror. Must not need a configuration, nor check if a call is allowed.

mod change;
mod confirmation;
mod epochs;
mod findings;
mod forecast;
mod json;
mod list;
mod members;
mod messages;
mod removals;
pub(crate) mod route;
mod route_flags;
mod server;
mod show;
pub mod status;
mod stop;
mod switch;
mod topics;
mod watch;
mod writable;

use std::io::{self, IsTerminal};

use clap::Args;
use truemirror_config::NamePatterns;
use truemirror_domain::reasons::Code;
use truemirror_host as host;
use truemirror_terminal::selection::{Selection, topic_list};
use truemirror_wire::mirror_rpc::{
    DeleteClusterMirrorRequest, ListClusterMirrorsRequest, MirrorResponse,
};

use self::change::{Change, TopicCommand, write};
pub use self::confirmation::RemovalFlags;
pub use self::forecast::LimitArgs;
use self::members::{find, gather};
pub use self::route_flags::RouteFlags;
pub use self::server::{OperateError, ServerArgs};
use self::server::{Server, accepted};
pub use self::switch::{SwitchArgs, switch};
pub use self::topics::TopicArgs;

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
    #[arg(long, hide = true, value_name = "LIST", value_delimiter = ',', value_parser = one_pattern)]
    pub exclude: Vec<String>,
}

fn one_pattern(text: &str) -> Result<String, String> {
    NamePatterns::default().push(text).map(|()| text.to_owned())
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

/// Prints the mirrors.
///
/// # Errors
/// See [`OperateError`].
pub async fn list(args: &ListArgs) -> Result<bool, OperateError> {
    let server = Server::connect(&args.server).await?;
    let request = ListClusterMirrorsRequest {
        include_topic_names: args.json,
    };
    let listed = server.call(&request).await?;
    accepted("list", listed.error_code, listed.error_message())?;
    let gathered = gather(&args.server, None).await?;
    let mirrors = list::summaries(listed.mirrors, &gathered.mirrors);
    let text = match args.json {
        true => json::mirrors(&mirrors),
        false => {
            list::in_rows(&mirrors)
                + &gathered
                    .mirrors
                    .iter()
                    .filter_map(show::silent_source)
                    .collect::<String>()
        }
    };
    write(host::stdout(), &text).map(|()| true)
}

/// Prints the partitions, with `--watch` until interrupted. A `verbose` output has the held
/// configs.
pub async fn describe(args: &DescribeArgs, verbose: bool) -> Result<bool, OperateError> {
    match args.watch {
        true => watch::watch(async || description(args, verbose).await).await,
        false => write(host::stdout(), &description(args, verbose).await?).map(|()| true),
    }
}

async fn description(args: &DescribeArgs, verbose: bool) -> Result<String, OperateError> {
    let gathered = gather(&args.server, args.mirror.as_deref()).await?;
    if let Some(mirror) = &args.mirror {
        find(&gathered, mirror)?;
    }
    let selection = Selection::new(&args.topics, args.topics.is_empty());
    let rows = show::rows(&gathered, args.failed, |topic| selection.means(topic));
    if args.json {
        for unresponsive in &gathered.unresponsive {
            // Standard output has only JSON.
            write(host::stderr(), &show::unresponsive_line(unresponsive)).ok();
        }
        return Ok(json::partitions(&rows));
    }
    Ok(match args.failed {
        true => show::failed(&gathered, &rows),
        false => show::described(&gathered, &rows, verbose),
    })
}

impl ChangeArgs {
    fn prepare(&self, change: Change) -> TopicCommand<'_> {
        TopicCommand {
            server: &self.of.server,
            mirror: &self.of.mirror,
            dry_run: self.of.dry_run,
            change,
            selection: Selection::new(&self.topics.topics, self.topics.all),
            exclude: &[],
            raise_epochs: false,
        }
    }
}

/// Starts topics. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn start(args: &StartArgs, flags: RemovalFlags) -> Result<bool, OperateError> {
    let mut command = args.change.prepare(Change::Start);
    command.exclude = &args.exclude;
    command.run_confirmed(flags).await
}

/// Pauses topics. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn pause(args: &ChangeArgs) -> Result<bool, OperateError> {
    let command = args.prepare(Change::Pause);
    let (resolved, _) = command.resolve().await?;
    if resolved.topics.is_empty() {
        return command.nothing_to_do(&resolved);
    }
    command.print(&command.send(&resolved.topics, command.dry_run).await?)
}

/// Resumes paused topics. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn resume(args: &ChangeArgs, flags: RemovalFlags) -> Result<bool, OperateError> {
    args.prepare(Change::Resume).run_confirmed(flags).await
}

/// Stops topics, after a confirmation. A dry run also shows what a failover would lose if the
/// source died now. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn stop(args: &StopArgs) -> Result<bool, OperateError> {
    let mut command = args.change.prepare(Change::Stop);
    command.raise_epochs = args.raise_epochs;
    if !command.dry_run && !args.yes && !io::stdin().is_terminal() {
        return Err(OperateError::NoConsent);
    }
    let ask = || {
        Box::pin(findings::of_stop(
            command.server,
            command.mirror,
            &command.selection,
        ))
    };
    let mut losses = ask().await;
    write(host::stderr(), &findings::warnings(&losses))?;
    let all_accepted = command.stop(args.yes, args.wait).await?;
    if !command.dry_run && losses.iter().any(|one| !one.topics.is_empty()) {
        let later = "truemirror status shows the records and topics that this stop leaves behind";
        let text = match args.wait {
            true => findings::warnings(&ask().await),
            false => format!("WARNING: {later}\n"),
        };
        write(host::stderr(), &text)?;
    }
    if all_accepted && command.dry_run {
        command.check_forecast(&args.limits).await?;
        losses.retain(|one| {
            one.is(Code::Undecided)
                && (args.limits.max_loss.is_some() || args.limits.max_lag.is_some())
        });
        if let Some(loss) = losses.pop() {
            return Err(OperateError::AboveLimit(loss.text));
        }
    }
    Ok(all_accepted)
}

/// Retries FAILED partitions. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn recover(args: &ChangeArgs, flags: RemovalFlags) -> Result<bool, OperateError> {
    args.prepare(Change::Recover).run_confirmed(flags).await
}

/// Deletes a mirror. True if the mirror is deleted.
///
/// # Errors
/// See [`OperateError`].
pub async fn delete(args: &DeleteArgs) -> Result<bool, OperateError> {
    let mirror = args.of.mirror.as_str();
    let dry_run = args.of.dry_run;
    let request = DeleteClusterMirrorRequest {
        mirror_name: mirror.into(),
        state_validation_offset: -1,
        dry_run,
    };
    let server = Server::connect(&args.of.server).await?;
    let response = server.call(&request).await?;
    let what = format!("mirror {mirror}");
    accepted(&what, response.error_code, response.error_message())?;
    let would_be = if dry_run { "would be " } else { "" };
    write(host::stdout(), &format!("{what}: {would_be}deleted\n")).map(|()| true)
}
