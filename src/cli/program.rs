//! Runs a command line: loads the configuration, calls the command and chooses the exit code. Must not do the work of a command.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::runtime::Runtime;
use tracing::error;
use truemirror_config::{Config, FullConfig, Log, LogFormat};
use truemirror_domain::error_chain::chain;
use truemirror_kafka::record_format::hide_records;

use crate::check::GrantFlags;
use crate::drill::{DrillArgs, DrillError};
use crate::init::{InitArgs, InitFlags};
use crate::logging::start_logging;
use crate::mirrors::UnknownMirror;
use crate::operate::{self, OperateError};
use crate::plan::{Plan, PlanArgs};
use crate::reverse::{ReverseArgs, ReverseError};
use crate::strimzi::{StrimziArgs, StrimziError};
use crate::user::UserArgs;
use crate::verify::VerifyArgs;
use crate::{AnyCommand, CheckArgs, Command, CommandLine, ConfigArgs, Flags, MoveStatesArgs, exit};

/// Runs the daemon with the configuration of a file, until a signal ends it. It is an argument, so this crate builds beside the daemon's.
pub type Daemon = fn(FullConfig, PathBuf) -> LocalBoxFuture<'static, Result<(), DaemonError>>;

/// Why the daemon did not start, or did not end in order.
#[derive(Debug)]
pub struct DaemonError {
    pub message: String,
    pub is_bad_config: bool,
}

/// Runs the command line of this process.
pub fn main(daemon: Daemon) -> ExitCode {
    let (command, flags) =
        CommandLine::read(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let done = match &command {
        AnyCommand::Released(command) => match command {
            Command::Init(args) => init(args, &flags.init),
            Command::Run(args) => run(args, daemon),
            Command::Check(args) => check(args, &flags.grants),
            Command::Plan(args) => plan(args),
            Command::Verify(args) => verify(args),
            Command::Drill(args) => drill(args, daemon),
            Command::Reverse(args) => reverse(args),
            Command::Strimzi(args) => strimzi(args),
            Command::User(args) => user(args),
            _ => call(command, &flags).map_or(Err(exit::USAGE), operate),
        },
        AnyCommand::MoveStates(args) => move_states(args),
    };
    ExitCode::from(done.unwrap_or_else(|code| code))
}

/// The work of a command that calls a running truemirror; `None` for another command.
pub fn call<'a>(
    command: &'a Command,
    flags: &Flags,
) -> Option<LocalBoxFuture<'a, Result<bool, OperateError>>> {
    Some(match command {
        Command::List(args) => operate::list(args).boxed_local(),
        Command::Describe(args) => operate::describe(args).boxed_local(),
        Command::Start(args) => operate::start(args, flags.removal).boxed_local(),
        Command::Pause(args) => operate::pause(args).boxed_local(),
        Command::Resume(args) => operate::resume(args, flags.removal).boxed_local(),
        Command::Stop(args) => operate::stop(args).boxed_local(),
        Command::Switch(args) => operate::switch(args).boxed_local(),
        Command::Recover(args) => operate::recover(args, flags.removal).boxed_local(),
        Command::Delete(args) => operate::delete(args).boxed_local(),
        _ => return None,
    })
}

fn run(args: &ConfigArgs, daemon: Daemon) -> Result<u8, u8> {
    let (config, runtime) = prepare(args, None)?;
    // The first reading had no log yet. This one logs the keys of properties files that have no effect.
    if args.config.is_file() {
        Config::load(&args.config).ok();
    }
    let running = daemon(config, args.config.clone());
    runtime.block_on(running).map_err(|reason| {
        error!(error = %reason.message, "truemirror exits because of an error");
        if reason.is_bad_config {
            exit::BAD_CONFIG
        } else {
            exit::FAILED
        }
    })?;
    Ok(exit::DONE)
}

fn init(args: &InitArgs, flags: &InitFlags) -> Result<u8, u8> {
    start_logging(&errors_only()).map_err(failed)?;
    let runtime = runtime()?;
    match runtime.block_on(crate::init::init(args, flags)) {
        Ok(None) => Ok(exit::DONE),
        Ok(Some(config)) => report(&config, &runtime, &GrantFlags::default(), false),
        Err(reason) if reason.is_usage() => Err(fail(exit::USAGE, reason)),
        Err(reason) => Err(failed(reason)),
    }
}

fn check(args: &CheckArgs, flags: &GrantFlags) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    if !flags.only_grants {
        return report(&config, &runtime, flags, args.json);
    }
    let grants = runtime.block_on(crate::check::grants(&config, flags));
    for note in &grants.notes {
        writeln!(io::stderr(), "{note}").ok();
    }
    // An incomplete script must not look like a good one.
    let written = writeln!(io::stdout(), "{}", grants.script);
    written.map_err(|error| failed(format_args!("cannot write the commands: {error}")))?;
    Ok(exit::DONE)
}

/// Prints the findings of `check`.
fn report(config: &Config, runtime: &Runtime, flags: &GrantFlags, json: bool) -> Result<u8, u8> {
    let findings = runtime.block_on(crate::check::check(config, flags));
    let text = if json {
        serde_json::to_string_pretty(&findings).unwrap_or_else(|error| error.to_string())
    } else {
        findings.to_string()
    };
    Ok(print(&text, findings.report.failed()))
}

/// The work of `plan`, compiled once for the program and the journeys.
pub fn planning<'a>(
    config: &'a Config,
    mirror: Option<&'a str>,
) -> LocalBoxFuture<'a, Result<Plan, UnknownMirror>> {
    crate::plan::plan(config, mirror).boxed_local()
}

fn plan(args: &PlanArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    let planned = runtime.block_on(planning(&config, args.mirror.as_deref()));
    let plan = planned.map_err(|unknown| fail(exit::USAGE, unknown))?;
    let text = if args.json {
        plan.json()
    } else {
        plan.to_string()
    };
    Ok(print(&text, plan.failed()))
}

fn move_states(args: &MoveStatesArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    let text = runtime
        .block_on(crate::move_states::run(&config, &args.to))
        .map_err(|error| failed(chain(&*error)))?;
    Ok(print(&text, false))
}

fn strimzi(args: &StrimziArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    let text = runtime.block_on(crate::strimzi::strimzi(&config, args));
    let text = text.map_err(|reason| match reason {
        StrimziError::Mirror(_) => fail(exit::USAGE, reason),
        StrimziError::Destination(_) => failed(reason),
    })?;
    Ok(print(&text, false))
}

fn verify(args: &VerifyArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("warn"))?;
    match runtime.block_on(crate::verify::run(&config, args)) {
        Ok(true) => Ok(exit::DONE),
        Ok(false) => Ok(exit::FAILED),
        Err(reason) => Err(failed(chain(&reason))),
    }
}

fn drill(args: &DrillArgs, daemon: Daemon) -> Result<u8, u8> {
    let (_, runtime) = prepare(&args.config, Some("error"))?;
    let drilled = crate::drill::drill(
        args,
        truemirror_host::wall_clock_ms,
        async |config, file| {
            daemon(config.into(), file)
                .await
                .map_err(|error| error.message)
        },
    );
    let report = runtime.block_on(drilled).map_err(|reason| match reason {
        DrillError::Prepare(_) => failed(reason),
        DrillError::Config(_) | DrillError::Address(_) => bad_config(reason),
        DrillError::Mirror(_) => fail(exit::USAGE, reason),
    })?;
    let text = if args.json {
        report.json()
    } else {
        report.to_string()
    };
    Ok(print(&text, report.failed()))
}

/// `reverse` needs no cluster.
fn reverse(args: &ReverseArgs) -> Result<u8, u8> {
    let text = crate::reverse::reverse(args).map_err(|reason| match reason {
        ReverseError::Config(_) => bad_config(reason),
        ReverseError::Mirror(_) => fail(exit::USAGE, reason),
    })?;
    // An incomplete file must not look like a good one.
    let written = io::stdout().write_all(text.as_bytes());
    written.map_err(|error| failed(format_args!("cannot write the configuration: {error}")))?;
    Ok(exit::DONE)
}

/// `user` needs neither a configuration nor logs.
fn user(args: &UserArgs) -> Result<u8, u8> {
    crate::user::user(args).map_err(failed)?;
    Ok(exit::DONE)
}

/// Runs a command that calls a running truemirror. It needs no configuration, and logs errors unless RUST_LOG is set.
fn operate(command: impl Future<Output = Result<bool, OperateError>>) -> Result<u8, u8> {
    start_logging(&errors_only()).map_err(failed)?;
    match runtime()?.block_on(command) {
        Ok(true) => Ok(exit::DONE),
        Ok(false) => Err(exit::FAILED),
        Err(reason) if reason.is_usage() => Err(fail(exit::USAGE, reason)),
        Err(reason) if reason.is_bad_config() => Err(bad_config(reason)),
        Err(reason) if reason.is_above_limit() => Err(fail(exit::ABOVE_LIMIT, reason)),
        Err(reason) => Err(failed(reason)),
    }
}

/// The log of a command without a configuration.
fn errors_only() -> Log {
    Log {
        level: "error".to_owned(),
        format: LogFormat::Text,
        hide_records: false,
    }
}

/// Loads the configuration, and starts logging and the runtime. The configured log level is for the daemon. Commands that print a table
/// pass a higher `level`, so that only problems appear beside the table.
fn prepare(args: &ConfigArgs, level: Option<&str>) -> Result<(FullConfig, Runtime), u8> {
    let config = FullConfig::load(&args.config).map_err(bad_config)?;
    let mut log = config.log.clone();
    if let Some(level) = level {
        log.level = level.to_owned();
    }
    start_logging(&log).map_err(bad_config)?;
    hide_records(log.hide_records);
    Ok((config, runtime()?))
}

fn runtime() -> Result<Runtime, u8> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    runtime.map_err(|error| failed(format_args!("cannot start the runtime: {error}")))
}

/// Prints a result. If standard output is closed, the exit code still has it.
fn print(text: &str, failed: bool) -> u8 {
    writeln!(io::stdout(), "{text}").ok();
    if failed { exit::FAILED } else { exit::DONE }
}

/// Prints the reason and returns `code`. If standard error is closed, the exit code still has the result.
fn fail(code: u8, reason: impl Display) -> u8 {
    writeln!(io::stderr(), "{reason}").ok();
    code
}

fn failed(reason: impl Display) -> u8 {
    fail(exit::FAILED, reason)
}

fn bad_config(reason: impl Display) -> u8 {
    fail(exit::BAD_CONFIG, reason)
}
