//! Runs a command that calls a running truemirror: finds the process and the mirror, and hands both
//! to the command. Must not do the work of a command.

use truemirror_host::boxed;

use crate::operate::route::find_listener;
use crate::operate::target::{Choice, find_target};
use crate::operate::{self, OperateError, StopArgs, SwitchArgs};
use crate::{Command, exit};

/// Returns the exit code. A command that calls no process is a wrong usage.
#[boxed(?Send)]
pub async fn call(command: Command) -> Result<u8, OperateError> {
    let has_succeeded = match command {
        Command::Status(args) => return operate::status::status(&args).await,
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
            operate::start(&target, &args.change, &args.exclude, args.removal).await?
        }
        Command::Pause(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::pause(&target, &args.change).await?
        }
        Command::Resume(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::resume(&target, &args.change, args.removal).await?
        }
        Command::Recover(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Active).await?;
            operate::recover(&target, &args.change, args.removal).await?
        }
        Command::Delete(args) => {
            let target = find_target(&args.mirror, &args.route, Choice::Named).await?;
            operate::delete(&target, args.dry_run).await?
        }
        Command::Stop(args) => return stop(args).await,
        Command::Switch(args) => switch(args).await?,
        _ => return Ok(exit::USAGE),
    };

    Ok(exit::of_success(has_succeeded))
}

async fn stop(args: StopArgs) -> Result<u8, OperateError> {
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
    operate::stop(&target, &flags).await
}

async fn switch(args: SwitchArgs) -> Result<bool, OperateError> {
    let to = args.direction.to.as_deref();
    let mut flags = args.flags;
    if to.is_some() {
        flags.topics.select_all_unless_named();
    }

    let choice = Choice::Move { verb: "switch", to };
    let target = find_target(&args.mirror, &args.route, choice).await?;
    operate::switch(&target, &flags).await
}
