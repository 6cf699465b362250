//! The binary: command line, configuration, logging, exit code. Must not do anything else.

mod move_states;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::panic;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches};
use tokio::runtime::Runtime;
use tracing::error;
use tracing_subscriber::EnvFilter;
use truemirror::app;
use truemirror::cli::check::GrantFlags;
use truemirror::cli::drill::{DrillArgs, DrillError};
use truemirror::cli::init::{InitArgs, InitFlags};
use truemirror::cli::operate::{self, OperateError};
use truemirror::cli::plan::PlanArgs;
use truemirror::cli::reverse::{ReverseArgs, ReverseError};
use truemirror::cli::strimzi::{StrimziArgs, StrimziError};
use truemirror::cli::user::UserArgs;
use truemirror::cli::verify::VerifyArgs;
use truemirror::cli::{self, CheckArgs, Command, ConfigArgs, exit};
use truemirror::config::{Config, Log, LogFormat};
use truemirror::domain::error_chain::chain;
use truemirror::kafka::record_format::hide_records;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // With transparent huge pages, each partly used 2 MiB of the allocator counts in full. A refusal costs only memory.
    #[cfg(target_os = "linux")]
    rustix::thread::disable_transparent_huge_pages(true).ok();
    if let Some(matches) = cli::Cli::command()
        .get_matches()
        .subcommand_matches("move-states")
    {
        return ExitCode::from(move_states(matches).unwrap_or_else(|code| code));
    }
    let (command, flags) = cli::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let done = match command {
        Command::Init(args) => init(&args, &flags.init),
        Command::Run(args) => run(&args),
        Command::Check(args) => check(&args, &flags.grants),
        Command::Plan(args) => plan(&args),
        Command::Verify(args) => verify(&args),
        Command::Drill(args) => drill(&args),
        Command::Reverse(args) => reverse(&args),
        Command::Strimzi(args) => strimzi(&args),
        Command::List(args) => operate(operate::list(&args)),
        Command::Describe(args) => operate(operate::describe(&args)),
        Command::Start(args) => operate(operate::start_with(&args, flags.removal)),
        Command::Pause(args) => operate(operate::pause(&args)),
        Command::Resume(args) => operate(operate::resume_with(&args, flags.removal)),
        Command::Stop(args) => operate(operate::stop(&args)),
        Command::Switch(args) => operate(operate::switch(&args)),
        Command::Recover(args) => operate(operate::recover_with(&args, flags.removal)),
        Command::Delete(args) => operate(operate::delete(&args)),
        Command::User(args) => user(&args),
    };
    ExitCode::from(done.unwrap_or_else(|code| code))
}

fn run(args: &ConfigArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(args, None)?;
    // The first reading had no log yet. This one logs the keys of properties files that have no effect.
    if args.config.is_file() {
        Config::load(&args.config).ok();
    }
    let running = app::run(config, &args.config);
    runtime.block_on(running).map_err(|reason| {
        error!(error = %chain(&reason), "truemirror exits because of an error");
        if reason.is_bad_config() {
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
    match runtime.block_on(cli::init::init_with(args, flags)) {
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
    let grants = runtime.block_on(cli::check::grants(&config, flags));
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
    let findings = runtime.block_on(cli::check::check_with(config, flags));
    let text = if json {
        serde_json::to_string_pretty(&findings).unwrap_or_else(|error| error.to_string())
    } else {
        findings.to_string()
    };
    Ok(print(&text, findings.report.failed()))
}

fn plan(args: &PlanArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    let planned = runtime.block_on(cli::plan::plan(&config, args.mirror.as_deref()));
    let plan = planned.map_err(|unknown| fail(exit::USAGE, unknown))?;
    let text = if args.json {
        plan.json()
    } else {
        plan.to_string()
    };
    Ok(print(&text, plan.failed()))
}

fn move_states(matches: &ArgMatches) -> Result<u8, u8> {
    let args = ConfigArgs::from_arg_matches(matches).map_err(|error| fail(exit::USAGE, error))?;
    let to = matches.get_one::<String>("to").ok_or(exit::USAGE)?;
    let (config, runtime) = prepare(&args, Some("error"))?;
    let text = runtime
        .block_on(move_states::run(&config, to))
        .map_err(|error| failed(chain(&*error)))?;
    Ok(print(&text, false))
}

fn strimzi(args: &StrimziArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    let text = runtime.block_on(cli::strimzi::strimzi(&config, args));
    let text = text.map_err(|reason| match reason {
        StrimziError::Mirror(_) => fail(exit::USAGE, reason),
        StrimziError::Destination(_) => failed(reason),
    })?;
    Ok(print(&text, false))
}

fn verify(args: &VerifyArgs) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("warn"))?;
    match runtime.block_on(cli::verify::run(&config, args)) {
        Ok(true) => Ok(exit::DONE),
        Ok(false) => Ok(exit::FAILED),
        Err(reason) => Err(failed(chain(&reason))),
    }
}

fn drill(args: &DrillArgs) -> Result<u8, u8> {
    let (_, runtime) = prepare(&args.config, Some("error"))?;
    let drilled = cli::drill::drill(args, app::wall_clock_ms, async |config, file| {
        let ended = app::run(config, &file).await;
        ended.map_err(|reason| chain(&reason).to_string())
    });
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
    let text = cli::reverse::reverse(args).map_err(|reason| match reason {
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
    cli::user::user(args).map_err(failed)?;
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
fn prepare(args: &ConfigArgs, level: Option<&str>) -> Result<(Config, Runtime), u8> {
    let config = Config::load(&args.config).map_err(bad_config)?;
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

fn start_logging(log: &Log) -> Result<(), String> {
    let directives = std::env::var("RUST_LOG")
        .ok()
        .filter(|text| !text.is_empty());
    let filter =
        EnvFilter::try_new(directives.as_ref().unwrap_or(&log.level)).map_err(|error| {
            format!(
                "RUST_LOG: found {:?}: {error}",
                directives.unwrap_or_default()
            )
        })?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr);
    match log.format {
        LogFormat::Text => builder.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    panic::set_hook(Box::new(log_panic));
    Ok(())
}

fn log_panic(info: &panic::PanicHookInfo<'_>) {
    let message = info.payload_as_str().unwrap_or("of an unknown kind");
    let place = info.location().map(ToString::to_string).unwrap_or_default();
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        error!(message = "panic", panic = message, place, %backtrace);
    } else {
        error!(message = "panic", panic = message, place);
    }
}
