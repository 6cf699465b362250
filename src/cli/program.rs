//! Runs a command line: loads the configuration, calls the command and chooses the exit code. Must
//! not do the work of a command.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::runtime::Runtime;
use tracing::error;
use truemirror_config::{Config, FullConfig, Log, LogFormat, choose_site, chosen_site};
use truemirror_domain::error_chain::chain;
use truemirror_kafka::record_format::hide_records;
use truemirror_preflight::check::Sites;
use truemirror_preflight::plan::PlanArgs;
use truemirror_setup::init::{InitArgs, InitFlags};
use truemirror_setup::reverse::{ReverseArgs, ReverseError};
use truemirror_setup::strimzi::{StrimziArgs, StrimziError};
use truemirror_terminal::arguments::ConfigArgs;
use truemirror_terminal::output::to_json;

use crate::drill::{DrillArgs, DrillError};
use crate::logging::start_logging;
use crate::operate::route::Choice;
use crate::operate::{self, OperateError, RouteFlags, TopicArgs};
use crate::user::UserArgs;
use crate::verify::VerifyArgs;
use crate::{AnyCommand, CheckArgs, Command, CommandLine, Flags, MoveStatesArgs, exit};

/// Runs the daemon with the configuration of a file, until a signal ends it. It is an argument, so
/// this crate builds beside the daemon's.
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
    if let Some(site) = flags
        .site
        .as_ref()
        .filter(|_| !matches!(command, AnyCommand::Released(Command::Init(_))))
    {
        choose_site(site);
    }
    let done = match &command {
        AnyCommand::Released(released) => match released {
            Command::Init(args) => init(args, &flags.init),
            Command::Run(args) => run(args, daemon),
            Command::Check(args) => check(args, &flags),
            Command::Plan(args) => plan(args, flags.verbose),
            Command::Verify(args) => verify(args),
            Command::Drill(args) => drill(args, daemon),
            Command::Reverse(args) => reverse(args),
            Command::Strimzi(args) => strimzi(args),
            Command::User(args) => user(args),
            _ => operate(call(command, &flags)),
        },
        AnyCommand::MoveStates(args) => move_states(args),
        AnyCommand::Status(_) => operate(call(command, &flags)),
    };
    ExitCode::from(done.unwrap_or_else(|code| code))
}

/// Runs a command that calls a running truemirror, and returns its exit code.
pub fn call(command: AnyCommand, flags: &Flags) -> LocalBoxFuture<'_, Result<u8, OperateError>> {
    async move {
        let mut command = match command {
            AnyCommand::Released(command) => command,
            AnyCommand::Status(args) => return operate::status::status(&args, &flags.route).await,
            AnyCommand::MoveStates(_) => return Ok(exit::USAGE),
        };
        Box::pin(find_process(&mut command, &flags.route)).await?;
        let work = match &command {
            Command::List(args) => operate::list(args).boxed_local(),
            Command::Describe(args) => operate::describe(args, flags.verbose).boxed_local(),
            Command::Start(args) => operate::start(args, flags.removal).boxed_local(),
            Command::Pause(args) => operate::pause(args).boxed_local(),
            Command::Resume(args) => operate::resume(args, flags.removal).boxed_local(),
            Command::Stop(args) => operate::stop(args).boxed_local(),
            Command::Switch(args) => operate::switch(args).boxed_local(),
            Command::Recover(args) => operate::recover(args, flags.removal).boxed_local(),
            Command::Delete(args) => operate::delete(args).boxed_local(),
            _ => return Ok(exit::USAGE),
        };
        Ok(if work.await? {
            exit::DONE
        } else {
            exit::FAILED
        })
    }
    .boxed_local()
}

/// Completes the arguments with the mirror, the topics and the listener.
async fn find_process(command: &mut Command, route: &RouteFlags) -> Result<(), OperateError> {
    let select =
        |topics: &mut TopicArgs| topics.all |= route.means_all() && topics.topics.is_empty();
    let (of, choice) = match command {
        Command::List(args) => return route.find_listener(&mut args.server, None).await,
        Command::Describe(args) => {
            return route
                .find_listener(&mut args.server, args.mirror.as_deref())
                .await;
        }
        Command::Switch(args) => {
            select(&mut args.topics);
            return route
                .find(&mut args.server, &mut args.mirror, Choice::Move("switch"))
                .await;
        }
        Command::Stop(args) => {
            // With --to, exit code 0 means that clients can start.
            args.wait |= route.means_all() && !args.change.of.dry_run;
            select(&mut args.change.topics);
            (&mut args.change.of, Choice::Move("failover"))
        }
        Command::Pause(args) | Command::Resume(args) | Command::Recover(args) => {
            (&mut args.of, Choice::Active)
        }
        Command::Start(args) => (&mut args.change.of, Choice::Named),
        Command::Delete(args) => (&mut args.of, Choice::Named),
        _ => return Ok(()),
    };
    route.find(&mut of.server, &mut of.mirror, choice).await
}

fn run(args: &ConfigArgs, daemon: Daemon) -> Result<u8, u8> {
    let (config, runtime) = prepare(args, None)?;
    if let Some([one, other]) = config
        .mirrors
        .first()
        .filter(|_| config.other_site.is_some() && chosen_site().is_none())
        .map(|mirror| config.cluster_names(mirror))
    {
        return Err(fail(
            exit::USAGE,
            format_args!(
                "the file is that of a pair: name the cluster beside this host with --site {one} \
                 or --site {other}, or in TRUEMIRROR_SITE"
            ),
        ));
    }
    // The first reading had no log yet. This one logs the keys of properties files that have no
    // effect.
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
    match runtime.block_on(truemirror_setup::init::init(args, flags)) {
        Ok(None) => Ok(exit::DONE),
        Ok(Some(_)) => {
            let path = &args.config.config;
            let sites = Sites::load(FullConfig::load(path).map_err(bad_config)?, path)
                .map_err(bad_config)?;
            Ok(report(&sites, &runtime, &Flags::default(), false))
        }
        Err(reason) if reason.is_usage() => Err(fail(exit::USAGE, reason)),
        Err(reason) => Err(failed(reason)),
    }
}

fn check(args: &CheckArgs, flags: &Flags) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    let sites = Sites::load(config, &args.config.config).map_err(bad_config)?;
    if !flags.grants.only_grants {
        return Ok(report(&sites, &runtime, flags, args.json));
    }
    let flags = flags
        .grants
        .for_sites(&sites.own, sites.other.as_ref())
        .map_err(|reason| fail(exit::USAGE, reason))?;
    let grants = runtime.block_on(truemirror_preflight::check::grants(&sites.own, &flags));
    for note in &grants.notes {
        writeln!(io::stderr(), "{note}").ok();
    }
    // An incomplete script must not look like a good one.
    let written = writeln!(io::stdout(), "{}", grants.script);
    written.map_err(|error| failed(format_args!("cannot write the commands: {error}")))?;
    Ok(exit::DONE)
}

/// Prints the findings of `check`.
fn report(sites: &Sites, runtime: &Runtime, flags: &Flags, json: bool) -> u8 {
    let findings = runtime.block_on(truemirror_preflight::check::check(sites, &flags.grants));
    let text = if json {
        to_json(&findings)
    } else if flags.verbose {
        findings.to_string()
    } else {
        findings.short()
    };
    print(&text, findings.report.failed())
}

fn plan(args: &PlanArgs, verbose: bool) -> Result<u8, u8> {
    let (config, runtime) = prepare(&args.config, Some("error"))?;
    let planned = runtime.block_on(truemirror_preflight::plan::plan(
        &config,
        args.mirror.as_deref(),
    ));
    let plan = planned.map_err(|unknown| fail(exit::USAGE, unknown))?;
    let text = if args.json {
        plan.json()
    } else if verbose {
        plan.to_string()
    } else {
        plan.short()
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
    let text = runtime.block_on(truemirror_setup::strimzi::strimzi(&config, args));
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
    let text = truemirror_setup::reverse::reverse(args).map_err(|reason| match reason {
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

/// Runs a command that calls a running truemirror. It needs no configuration, and logs errors
/// unless RUST_LOG is set.
fn operate(command: impl Future<Output = Result<u8, OperateError>>) -> Result<u8, u8> {
    start_logging(&errors_only()).map_err(failed)?;
    match runtime()?.block_on(command) {
        Ok(code) => Ok(code),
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

/// Loads the configuration, and starts logging and the runtime. The configured log level is for the
/// daemon. Commands that print a table pass a higher `level`, so that only problems appear beside
/// the table.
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

/// Prints the reason and returns `code`. If standard error is closed, the exit code still has the
/// result.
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
