//! The operator's commands: they show and change mirrors through the listener of a running truemirror. Must not need a
//! configuration, and not decide what is allowed.

mod announced;
mod change;
mod forecast;
mod json;
mod list;
mod members;
mod removals;
mod server;
mod show;
mod stop;
mod topics;
mod words;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use tokio::time::sleep;

pub use self::announced::RemovalArgs;
use self::change::{Change, Order};
pub use self::forecast::LimitArgs;
use self::members::{find, gather, refused};
use self::server::Server;
pub use self::server::{OperateError, ServerArgs};
pub use self::topics::TopicArgs;
use crate::cli::selection::{Selection, topic_list};
use crate::config::NamePatterns;
use crate::host;
use crate::wire::mirror_rpc::{DescribeClusterMirrorsRequest, ListClusterMirrorsRequest};

/// Pause between two refreshes of `describe --watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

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
    /// Only these topics: names, or regular expressions for whole names, separated by commas; repeatable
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

/// The topics to change; all arguments of `pause`.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// The mirror.
    #[command(flatten)]
    pub of: MirrorArgs,
    /// Its topics.
    #[command(flatten)]
    pub topics: TopicArgs,
}

/// Arguments of `resume` and `recover`.
#[derive(Debug, Args)]
pub struct GoOnArgs {
    /// The topics.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// Confirmation and output.
    #[command(flatten)]
    pub removal: RemovalArgs,
}

/// Arguments of `start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// The topics to start.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// Confirmation and output.
    #[command(flatten)]
    pub removal: RemovalArgs,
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
    /// What a failover may lose.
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
    listed
        .error_code
        .ok()
        .map_err(|code| OperateError::Refused {
            what: "list".to_owned(),
            code,
            message: listed.error_message.clone(),
        })?;
    let described = server
        .call(&DescribeClusterMirrorsRequest::default())
        .await?;
    refused(&described)?;
    let mirrors = list::summaries(listed.mirrors, &described.mirrors);
    let shown = if args.json {
        json::mirrors(&mirrors).map_err(|error| OperateError::Output(error.into()))?
    } else {
        list::in_rows(&mirrors).into_bytes()
    };
    print(&shown)?;
    Ok(true)
}

/// Prints the partitions, with `--watch` until interrupted.
///
/// # Errors
/// See [`OperateError`].
pub async fn describe(args: &DescribeArgs) -> Result<bool, OperateError> {
    if !args.watch {
        let shown = picture(args).await?;
        return print(&shown).map(|()| true);
    }
    let clear = io::stdout().is_terminal();
    // Created once, so that an interrupt between two refreshes is not lost.
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        let mut shown = if clear {
            // ECMA-48: move the cursor home and erase the screen.
            b"\x1b[H\x1b[2J".to_vec()
        } else {
            Vec::new()
        };
        let looked = tokio::select! {
            looked = picture(args) => looked,
            _ = &mut interrupted => return Ok(true),
        };
        match looked {
            Ok(picture) => shown.extend(picture),
            // The server may answer again at the next refresh.
            Err(error) => shown.extend(format!("{error}\n").into_bytes()),
        }
        shown.push(b'\n');
        print(&shown)?;
        tokio::select! {
            () = sleep(WATCH_INTERVAL) => {}
            _ = &mut interrupted => return Ok(true),
        }
    }
}

async fn picture(args: &DescribeArgs) -> Result<Vec<u8>, OperateError> {
    let gathered = gather(&args.server, args.mirror.as_deref()).await?;
    if let Some(mirror) = &args.mirror {
        find(&gathered, mirror)?;
    }
    let selection = Selection::new(&args.topics, args.topics.is_empty());
    let rows = show::rows(&gathered, args.failed, |topic| selection.means(topic));
    if args.json {
        for silent in &gathered.silent {
            // Standard output has only JSON.
            writeln!(host::stderr(), "{}", show::unanswered(silent)).ok();
        }
        return json::partitions(&rows).map_err(|error| OperateError::Output(error.into()));
    }
    let shown = if args.failed {
        show::failed(&gathered, &rows)
    } else {
        show::described(&gathered, &rows)
    };
    Ok(shown.into_bytes())
}

fn print(bytes: &[u8]) -> Result<(), OperateError> {
    let mut stdout = host::stdout();
    stdout
        .write_all(bytes)
        .and_then(|()| stdout.flush())
        .map_err(OperateError::Output)
}

impl MirrorArgs {
    fn order(&self) -> Order<'_> {
        Order {
            server: &self.server,
            mirror: &self.mirror,
            dry_run: self.dry_run,
        }
    }
}

impl ChangeArgs {
    fn selection(&self) -> Selection {
        Selection::new(&self.topics.topics, self.topics.all)
    }
}

impl GoOnArgs {
    async fn go_on(&self, change: Change) -> Result<bool, OperateError> {
        let (order, selection) = (self.change.of.order(), self.change.selection());
        order.go_on(change, &selection, self.removal).await
    }
}

/// Starts topics. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn start(args: &StartArgs) -> Result<bool, OperateError> {
    let selection = args.change.selection();
    args.change
        .of
        .order()
        .start(&selection, &args.exclude, args.removal)
        .await
}

/// Pauses topics. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn pause(args: &ChangeArgs) -> Result<bool, OperateError> {
    args.of
        .order()
        .change(Change::Pause, &args.selection())
        .await
}

/// Resumes paused topics. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn resume(args: &GoOnArgs) -> Result<bool, OperateError> {
    args.go_on(Change::Resume).await
}

/// Stops topics, after a confirmation. A dry run also shows what a failover would lose if the source died now. True if no topic was
/// refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn stop(args: &StopArgs) -> Result<bool, OperateError> {
    let MirrorArgs {
        server,
        mirror,
        dry_run,
    } = &args.change.of;
    let selection = args.change.selection();
    let accepted = args.change.of.order().stop(&selection, args.yes).await?;
    if !accepted || !dry_run {
        return Ok(accepted);
    }
    let answers = forecast::ask(server, mirror).await;
    let losses = answers.as_ref().map_err(ToString::to_string);
    let losses = losses.and_then(|answers| {
        let losses = answers.losses(mirror, &selection);
        losses.map_err(|error| error.to_string())
    });
    match losses {
        Ok(losses) => {
            print(losses.text().as_bytes())?;
            losses.judge(&args.limits)?;
        }
        Err(reason) => {
            // The exit code has the result if standard error is closed.
            writeln!(host::stderr(), "no forecast of a failover: {reason}").ok();
            args.limits.unknown()?;
        }
    }
    Ok(true)
}

/// Retries FAILED partitions. True if no topic was refused.
///
/// # Errors
/// See [`OperateError`].
pub async fn recover(args: &GoOnArgs) -> Result<bool, OperateError> {
    args.go_on(Change::Recover).await
}

/// Deletes a mirror. True if the mirror is deleted.
///
/// # Errors
/// See [`OperateError`].
pub async fn delete(args: &DeleteArgs) -> Result<bool, OperateError> {
    args.of.order().delete().await
}
