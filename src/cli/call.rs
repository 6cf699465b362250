//! Dispatches the commands that talk to a running truemirror process, such as `pause`, `switch` and
//! `failover`. It finds the process and the mirror that the command applies to, and passes both to
//! the command's implementation in `operate`.

use truemirror_host::boxed;

use crate::operate::cancel::{Cancellation, Cancelled};
use crate::operate::command_report::Reporter;
use crate::operate::routing::route::find_listener;
use crate::operate::routing::target::{Choice, Search, find_target};
use crate::operate::{
    self, Change, CommandSummary, FailoverArgs, FinishArgs, MirrorArgs, OperateError, RouteArgs,
    SwitchArgs, Target,
};
use crate::{Command, exit};

/// Runs the command and returns its exit code. A command that does not talk to a process is a usage
/// error. `name` is the command name as the operator typed it, for the log of the process.
#[boxed(?Send)]
pub async fn call(command: Command, name: &str) -> Result<u8, OperateError> {
    let mut reporter = Reporter::new(name, is_dry_run(&command));
    let ending = run(command, &mut reporter).await;
    reporter.end(&ending).await;
    ending
}

/// The exit code for a command that failed with this error.
pub const fn exit_code_of(error: &OperateError) -> u8 {
    match error {
        _ if error.is_usage() => exit::USAGE,
        OperateError::Config(_) => exit::BAD_CONFIG,
        OperateError::AboveLimit(_) => exit::ABOVE_LIMIT,
        _ => exit::FAILED,
    }
}

const fn is_dry_run(command: &Command) -> bool {
    match command {
        Command::Start(args) | Command::Resume(args) | Command::Recover(args) => {
            args.change.dry_run
        }
        Command::Pause(args) => args.change.dry_run,
        Command::Delete(args) => args.dry_run,
        Command::Failover(args) | Command::Stop(args) => args.flags.change.dry_run,
        Command::Switch(args) => args.flags.dry_run,
        Command::Finish(args) => args.flags.dry_run,
        _ => false,
    }
}

#[boxed(?Send)]
async fn run(command: Command, reporter: &mut Reporter) -> Result<u8, OperateError> {
    let has_succeeded = match command {
        Command::Status(args) => return operate::inspect::status::status(&args).await,
        Command::List(args) => {
            let server = find_listener(&args.server, None, &args.route).await?;
            operate::list(&server, args.json).await?
        }
        Command::Describe(args) => {
            let mirror = args.flags.mirror.as_deref();
            let server = find_listener(&args.server, mirror, &args.route).await?;
            operate::describe(&server, &args.flags).await?
        }
        Command::Start(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Named).await?;
            operate::change_topics(Change::Start, &reporter.attach(target), &args).await?
        }
        Command::Pause(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::pause(&reporter.attach(target), &args.change).await?
        }
        Command::Resume(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::change_topics(Change::Resume, &reporter.attach(target), &args).await?
        }
        Command::Recover(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::change_topics(Change::Recover, &reporter.attach(target), &args).await?
        }
        Command::Delete(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Named).await?;
            operate::delete(&reporter.attach(target), args.dry_run).await?
        }
        Command::Failover(args) | Command::Stop(args) => return fail_over(args, reporter).await,
        Command::Switch(args) => switch(args, reporter).await?,
        Command::Finish(args) => finish(args, reporter).await?,
        _ => return Ok(exit::USAGE),
    };

    Ok(exit::from_success(has_succeeded))
}

async fn fail_over(args: FailoverArgs, reporter: &mut Reporter) -> Result<u8, OperateError> {
    let to = args.direction.to.as_deref();
    let mut flags = args.flags;

    if to.is_some() {
        flags.change.topics.select_all_unless_named();
    }

    let cancellation = Cancellation {
        topics: &flags.change.topics,
        dry_run: flags.change.dry_run,
        yes: flags.yes,
        json: flags.json,
    };
    match cancel_or_find(&args.mirror, &args.route, to, cancellation, reporter).await? {
        Move::To(target) => operate::fail_over(&target, &flags).await,
        Move::Cancelled(cancelled) => {
            if flags.json && !flags.change.dry_run {
                operate::print_cancelled(&cancelled)?;
            }
            Ok(exit::DONE)
        }
    }
}

/// What is left to do for a `switch` or `failover`.
enum Move {
    To(Box<Target>),
    /// Nothing: the named cluster stays active, because the switch away from it was cancelled.
    Cancelled(Cancelled),
}

async fn cancel_or_find(
    mirror: &MirrorArgs,
    route: &RouteArgs,
    to: Option<&str>,
    cancellation: Cancellation<'_>,
    reporter: &mut Reporter,
) -> Result<Move, OperateError> {
    let search = Search::begin(mirror, route).await?;
    if let Some(opposite) = Box::pin(search.opposite_switch(to)).await
        && let Some(cancelled) = cancellation.run(&reporter.attach(opposite)).await?
    {
        return Ok(Move::Cancelled(cancelled));
    }

    let target = Box::pin(search.target(Choice::Move { to })).await?;
    Ok(Move::To(Box::new(reporter.attach(target))))
}

async fn switch(args: SwitchArgs, reporter: &mut Reporter) -> Result<bool, OperateError> {
    let to = args.direction.to.as_deref();
    let mut flags = args.flags;
    if to.is_some() {
        flags.topics.select_all_unless_named();
    }

    let cancellation = Cancellation {
        topics: &flags.topics,
        dry_run: flags.dry_run,
        yes: flags.yes,
        json: flags.json,
    };
    let mut summary = CommandSummary::default();
    let ending = match cancel_or_find(&args.mirror, &args.route, to, cancellation, reporter).await {
        Ok(Move::To(target)) => operate::switch(&target, &flags, &mut summary).await,
        Ok(Move::Cancelled(cancelled)) => Ok(summary.note(&cancelled, flags.dry_run)),
        Err(error) => Err(error),
    };

    if flags.json {
        summary.print(flags.dry_run, &ending)?;
    }
    Ok(ending?.is_success())
}

async fn finish(args: FinishArgs, reporter: &mut Reporter) -> Result<bool, OperateError> {
    let flags = args.flags;
    let mut summary = CommandSummary::default();
    let ending = match find_target(&args.mirror, &args.route, Choice::Nearest).await {
        Ok(target) => operate::finish::finish(&reporter.attach(target), &flags, &mut summary).await,
        Err(error) => Err(error),
    };

    if flags.json {
        summary.print(flags.dry_run, &ending)?;
    }
    Ok(ending?.is_success())
}
