//! Dispatches the commands that talk to a running truemirror process, such as `pause`, `switch` and
//! `failover`. It finds the process and the mirror that the command applies to, and passes both to
//! the command's implementation in `operate`.

use truemirror_host::boxed;

use crate::operate::command_report::Reporter;
use crate::operate::routing::route::find_listener;
use crate::operate::routing::target::{Choice, find_target};
use crate::operate::{self, CommandSummary, FailoverArgs, FinishArgs, OperateError, SwitchArgs};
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
pub fn exit_code_of(error: &OperateError) -> u8 {
    if error.is_usage() {
        exit::USAGE
    } else if error.is_bad_config() {
        exit::BAD_CONFIG
    } else if error.is_above_limit() {
        exit::ABOVE_LIMIT
    } else {
        exit::FAILED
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
            operate::start(&reporter.attach(target), &args.change, args.removal).await?
        }
        Command::Pause(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::pause(&reporter.attach(target), &args.change).await?
        }
        Command::Resume(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::resume(&reporter.attach(target), &args.change, args.removal).await?
        }
        Command::Recover(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::recover(&reporter.attach(target), &args.change, args.removal).await?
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
    flags.wait |= flags.json;
    if to.is_some() {
        flags.change.topics.select_all_unless_named();
        // With --to, exit code 0 means that clients can start.
        flags.wait |= !flags.change.dry_run;
    }

    let choice = Choice::Move {
        verb: "failover",
        to,
    };
    let target = find_target(&args.mirror, &args.route, choice).await?;
    operate::fail_over(&reporter.attach(target), &flags).await
}

async fn switch(args: SwitchArgs, reporter: &mut Reporter) -> Result<bool, OperateError> {
    let to = args.direction.to.as_deref();
    let mut flags = args.flags;
    if to.is_some() {
        flags.topics.select_all_unless_named();
    }

    let choice = Choice::Move { verb: "switch", to };
    let mut summary = CommandSummary::default();
    let ending = match find_target(&args.mirror, &args.route, choice).await {
        Ok(target) => operate::switch(&reporter.attach(target), &flags, &mut summary).await,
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
