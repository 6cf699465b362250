//! The entry point of the `truemirror` program: parses the command line, loads the configuration,
//! calls the command's implementation, and turns the result into an exit code.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Arg;
use futures::future::LocalBoxFuture;
use tokio::runtime::Runtime;
use tracing::{error, info};
use truemirror_config::{Config, Log, LogFormat};
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::BySide;
use truemirror_kafka::record_format::hide_records;
use truemirror_preflight::check::{self, GrantFlags, GrantOptions, Sites};
use truemirror_preflight::plan::{Detail, Plan};
use truemirror_setup::init::InitArgs;
use truemirror_setup::reverse::{ReverseArgs, ReverseError};
use truemirror_setup::strimzi::{StrimziArgs, StrimziError};
use truemirror_terminal::arguments::ConfigArgs;
use truemirror_terminal::output::to_json;
use truemirror_wire::mirror_rpc::CommandResult;

use crate::call::{call, exit_code_of};
use crate::drill::{DrillArgs, DrillError};
use crate::follow::FollowArgs;
use crate::logging::journal::write_error;
use crate::logging::{start_daemon_logging, start_logging};
use crate::operate::command_report::{CommandReport, ERRORS_AND_REPORT};
use crate::replay::{ReplayArgs, ReplayCommandError};
use crate::user::UserArgs;
use crate::verify::VerifyArgs;
use crate::{CheckArgs, Command, CommandLine, MoveStatesArgs, PlanArgs, exit};

/// Runs the daemon with a configuration and its path, until a signal stops it. It is passed in as a
/// function, so that this crate and the daemon's crate can compile in parallel.
pub type Daemon = fn(Config, PathBuf) -> LocalBoxFuture<'static, Result<(), DaemonError>>;

/// Why the daemon failed to start or to shut down cleanly.
#[derive(Debug)]
pub struct DaemonError {
    pub message: String,
    pub is_bad_config: bool,
}

/// A command has failed, and has already printed its error.
struct Reported {
    exit_code: u8,
}

/// Runs the command line of this process.
pub fn main(daemon: Daemon) -> ExitCode {
    let line = CommandLine::read(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let site = line.site().map(str::to_owned);
    let site = site.as_deref();

    let result = match line.command {
        Command::Init(args) => init(&args),
        Command::Run(args) => run(&args, site, daemon),
        Command::Check(args) => check(&args, site),
        Command::Plan(args) => plan(&args, site),
        Command::Verify(args) => verify(&args, site),
        Command::Replay(args) => replay(&args, site),
        Command::Drill(args) => drill(&args, site, daemon),
        Command::Reverse(args) => reverse(&args, site),
        Command::Strimzi(args) => strimzi(&args, site),
        Command::User(args) => user(&args),
        Command::Follow(args) => follow(&args),
        Command::MoveStates(args) => move_states(&args, site),
        command => operate(command),
    };
    ExitCode::from(result.unwrap_or_else(|reported| reported.exit_code))
}

fn run(args: &ConfigArgs, site: Option<&str>, daemon: Daemon) -> Result<u8, Reported> {
    let (config, runtime) = prepare(args, site, None)?;
    require_site(&config).map_err(|reason| fail(exit::USAGE, reason))?;
    log_version();

    // Logging was not set up when the file was first loaded. Loading it again logs the settings in
    // properties files that have no effect.
    if args.config.is_file() {
        Config::load(&args.config, site).ok();
    }

    let running = daemon(config, args.config.clone());
    runtime.block_on(running).map_err(|reason| {
        error!(error = %reason.message, "truemirror is exiting because of an error");
        let exit_code = if reason.is_bad_config {
            exit::BAD_CONFIG
        } else {
            exit::FAILED
        };
        Reported { exit_code }
    })?;
    Ok(exit::DONE)
}

/// Logs which build this is, before anything that can fail. `build.rs` provides the commit.
fn log_version() {
    let commit = option_env!("TRUEMIRROR_COMMIT").filter(|commit| !commit.is_empty());
    info!(version = env!("CARGO_PKG_VERSION"), commit, "starting");
}

/// Fails if the file configures both sites and nothing says at which one this process runs. A
/// process never guesses its site, because with the wrong site it would mirror in the opposite
/// direction.
fn require_site(config: &Config) -> Result<(), String> {
    if config.other_site.is_some()
        && config.site.is_none()
        && let Some(mirror) = config.mirrors.first()
    {
        let BySide {
            source,
            destination,
        } = config.cluster_names(mirror);
        return Err(format!(
            "this configuration file describes a pair: specify this host's site with --site \
             {source} or --site {destination}, or in TRUEMIRROR_SITE; with docker run, put -e \
             TRUEMIRROR_SITE=CLUSTER before the image"
        ));
    }
    Ok(())
}

fn init(args: &InitArgs) -> Result<u8, Reported> {
    start_logging(&errors_only()).map_err(failed)?;
    let runtime = runtime()?;

    match runtime.block_on(truemirror_setup::init::init(args)) {
        Ok(None) => return Ok(exit::DONE),
        Ok(Some(_)) => {}
        Err(error) if error.is_usage() => return Err(fail(exit::USAGE, error)),
        Err(error) => return Err(failed(error)),
    }

    // `init` returns a value only if the operator wants to check the new file.
    let path = &args.config.config;
    let config = Config::load(path, None).map_err(bad_config)?;
    let sites = Sites::load(config, path).map_err(bad_config)?;
    let findings = runtime.block_on(check::check(&sites, &GrantFlags::default()));
    print(&findings.short());
    Ok(exit::from_success(!findings.failed()))
}

fn check(args: &CheckArgs, site: Option<&str>) -> Result<u8, Reported> {
    let (config, runtime) = prepare(&args.config, site, Some("error"))?;
    if args.offline {
        return check_offline(config, args);
    }

    let sites = Sites::load(config, &args.config.config).map_err(bad_config)?;
    if args.grants.only_grants {
        return print_grants(&sites, &args.grants, &runtime);
    }

    let findings = runtime.block_on(check::check(&sites, &args.grants));
    print(&findings_text(&findings, args));
    Ok(exit::from_success(!findings.failed()))
}

/// `check --offline`. If a site is given, the other site's files are not read.
fn check_offline(config: Config, args: &CheckArgs) -> Result<u8, Reported> {
    // systemd sets this variable when it reloads a service, and a service cannot run without its
    // site.
    if std::env::var_os("MAINPID").is_some() {
        require_site(&config).map_err(bad_config)?;
    }

    let file = &args.config.config;
    let other_site = match config.site {
        Some(_) => None,
        None => config
            .load_other_site(file)
            .transpose()
            .map_err(bad_config)?,
    };
    let sites = Vec::from_iter([config].into_iter().chain(other_site));
    let findings = check::check_offline(&sites, file);

    let text = findings_text(&findings, args);
    if findings.failed() {
        write_error(io::stdout(), &text);
        return Ok(exit::BAD_CONFIG);
    }
    print(&text);
    Ok(exit::DONE)
}

/// The output of `check` in the format that the arguments select.
pub fn findings_text(findings: &check::Findings, args: &CheckArgs) -> String {
    if args.json {
        to_json(findings)
    } else if args.verbose {
        findings.to_string()
    } else {
        findings.short()
    }
}

fn print_grants(sites: &Sites, flags: &GrantFlags, runtime: &Runtime) -> Result<u8, Reported> {
    let options = GrantOptions::resolve(flags, &sites.own, sites.other.as_ref())
        .map_err(|error| fail(exit::USAGE, error))?;
    let grants = runtime.block_on(check::grants(&sites.own, &options));

    for note in &grants.notes {
        writeln!(io::stderr(), "{note}").ok();
    }

    // Fail if the write fails: an incomplete script must not look like a complete one.
    let written = writeln!(io::stdout(), "{}", grants.script);
    written.map_err(|error| failed(format_args!("cannot write the commands: {error}")))?;
    Ok(exit::DONE)
}

fn plan(args: &PlanArgs, site: Option<&str>) -> Result<u8, Reported> {
    let (config, runtime) = prepare(&args.config, site, Some("error"))?;
    let planning = truemirror_preflight::plan::plan(&config, args.mirror.as_deref());
    let plan = runtime
        .block_on(planning)
        .map_err(|unknown| fail(exit::USAGE, unknown))?;

    print(&plan_text(&plan, &config, args));
    Ok(exit::from_success(!plan.failed()))
}

/// The output of `plan` in the format that the arguments select.
pub fn plan_text(plan: &Plan, config: &Config, args: &PlanArgs) -> String {
    if args.json {
        plan.json()
    } else if args.verbose {
        plan.text(config, Detail::EachRow)
    } else {
        plan.text(config, Detail::Folded)
    }
}

fn move_states(args: &MoveStatesArgs, site: Option<&str>) -> Result<u8, Reported> {
    let (config, runtime) = prepare(&args.config, site, Some(ERRORS_AND_REPORT))?;
    let moved = runtime.block_on(crate::move_states::run(&config, &args.to));

    // All processes at the site are stopped for the move, so none of them can log the command. It
    // writes the log line itself.
    let report = CommandReport {
        name: "move-states",
        mirror: None,
        dry_run: false,
        result: result_of(moved.is_ok()),
        detail: Some(format!("from {} to {}", config.state.topic, args.to)),
    };
    report.log_here(&config);

    print(&moved.map_err(|error| failed(chain(&*error)))?);
    Ok(exit::DONE)
}

fn strimzi(args: &StrimziArgs, site: Option<&str>) -> Result<u8, Reported> {
    let (config, runtime) = prepare(&args.config, site, Some("error"))?;
    let text = runtime.block_on(truemirror_setup::strimzi::strimzi(&config, args));
    let text = text.map_err(|reason| match reason {
        StrimziError::Mirror(_) => fail(exit::USAGE, reason),
        StrimziError::Destination(_) => failed(reason),
    })?;
    print(&text);
    Ok(exit::DONE)
}

fn verify(args: &VerifyArgs, site: Option<&str>) -> Result<u8, Reported> {
    let (config, runtime) = prepare(&args.config, site, Some("warn"))?;
    let are_equal = runtime
        .block_on(crate::verify::run(&config, args))
        .map_err(|error| failed(chain(&error)))?;
    Ok(exit::from_success(are_equal))
}

fn replay(args: &ReplayArgs, site: Option<&str>) -> Result<u8, Reported> {
    let (config, runtime) = prepare(&args.config, site, Some(reporting_level(args.json)))?;
    let replayed = runtime.block_on(Box::pin(crate::replay::run(&config, args)));

    let (result, detail) = match &replayed {
        Ok(summary) => (summary.result, summary.extent.clone()),
        Err(ReplayCommandError::NoConsent | ReplayCommandError::Declined) => {
            (CommandResult::NotConfirmed, None)
        }
        Err(error) => (CommandResult::Failed, Some(chain(error).to_string())),
    };
    let report = CommandReport {
        name: "replay",
        mirror: args.mirror.as_deref(),
        dry_run: args.dry_run,
        result,
        detail,
    };
    runtime.block_on(report.send_to_site(&config, &args.config.config));

    match replayed {
        Ok(summary) => Ok(summary.exit_code),
        Err(reason) if reason.is_usage() => Err(fail(exit::USAGE, reason)),
        Err(reason) => Err(failed(chain(&reason))),
    }
}

fn drill(args: &DrillArgs, site: Option<&str>, daemon: Daemon) -> Result<u8, Reported> {
    let (config, runtime) = prepare(&args.config, site, Some(reporting_level(args.json)))?;
    let drilled = crate::drill::drill(args, site, async |config, file| {
        daemon(config, file).await.map_err(|error| error.message)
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
    print(&text);

    let command = CommandReport {
        name: "drill",
        mirror: args.mirror.as_deref(),
        dry_run: false,
        result: result_of(!report.failed()),
        detail: None,
    };
    runtime.block_on(command.send_to_site(&config, &args.config.config));
    Ok(exit::from_success(!report.failed()))
}

/// `reverse` needs no cluster.
fn reverse(args: &ReverseArgs, site: Option<&str>) -> Result<u8, Reported> {
    let text = truemirror_setup::reverse::reverse(args, site).map_err(|reason| match reason {
        ReverseError::Config(_) => bad_config(reason),
        ReverseError::Mirror(_) => fail(exit::USAGE, reason),
    })?;

    // Fail if the write fails: an incomplete file must not look like a complete one.
    let written = io::stdout().write_all(text.as_bytes());
    written.map_err(|error| failed(format_args!("cannot write the configuration: {error}")))?;
    Ok(exit::DONE)
}

/// `user` needs neither a configuration nor logs.
fn user(args: &UserArgs) -> Result<u8, Reported> {
    crate::user::user(args).map_err(failed)?;
    Ok(exit::DONE)
}

/// `follow` needs no configuration.
fn follow(args: &FollowArgs) -> Result<u8, Reported> {
    let log = Log {
        level: "info".to_owned(),
        ..errors_only()
    };
    start_logging(&log).map_err(failed)?;
    log_version();

    let following = runtime()?.block_on(crate::follow::follow(args));
    following.map_err(|error| fail(error.exit_code(), chain(&error)))?;
    Ok(exit::DONE)
}

/// Runs a command that calls a running truemirror. It needs no configuration, and logs errors
/// unless RUST_LOG is set.
fn operate(command: Command) -> Result<u8, Reported> {
    start_logging(&errors_only()).map_err(failed)?;
    let name = typed_name(std::env::args_os()).unwrap_or_default();
    let ending = runtime()?.block_on(call(command, &name));
    ending.map_err(|error| fail(exit_code_of(&error), error))
}

/// The command name as it was typed. The real parser replaces an alias with its command.
fn typed_name(line: impl Iterator<Item = OsString>) -> Option<String> {
    let parser = clap::Command::new("truemirror")
        .arg(Arg::new("site").long("site"))
        .allow_external_subcommands(true);
    let matches = parser.try_get_matches_from(line).ok()?;
    matches.subcommand_name().map(str::to_owned)
}

/// The log filter for a command that may log its own report. With `--json` the report is filtered
/// out, since scripts may parse both streams as JSON.
const fn reporting_level(prints_json: bool) -> &'static str {
    if prints_json {
        "error"
    } else {
        ERRORS_AND_REPORT
    }
}

const fn result_of(has_succeeded: bool) -> CommandResult {
    if has_succeeded {
        CommandResult::Done
    } else {
        CommandResult::Failed
    }
}

/// The log of a command without a configuration.
fn errors_only() -> Log {
    Log {
        level: "error".to_owned(),
        format: LogFormat::Text,
        hide_records: true,
    }
}

/// Loads the configuration, and starts logging and the runtime. The configured log level is for the
/// daemon. Commands that print a table pass a higher `level`, so that only problems appear beside
/// the table.
fn prepare(
    args: &ConfigArgs,
    site: Option<&str>,
    level: Option<&str>,
) -> Result<(Config, Runtime), Reported> {
    let config = Config::load(&args.config, site).map_err(bad_config)?;
    let started = match level {
        None => start_daemon_logging(&config.log),
        Some(level) => start_logging(&Log {
            level: level.to_owned(),
            ..config.log.clone()
        }),
    };
    started.map_err(bad_config)?;

    hide_records(config.log.hide_records);
    Ok((config, runtime()?))
}

fn runtime() -> Result<Runtime, Reported> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    runtime.map_err(|error| failed(format_args!("cannot start the runtime: {error}")))
}

/// Prints a result. If standard output is closed, the exit code still reports it.
fn print(text: &str) {
    writeln!(io::stdout(), "{text}").ok();
}

/// Prints the reason.
fn fail(exit_code: u8, reason: impl Display) -> Reported {
    write_error(io::stderr(), &reason.to_string());
    Reported { exit_code }
}

fn failed(reason: impl Display) -> Reported {
    fail(exit::FAILED, reason)
}

fn bad_config(reason: impl Display) -> Reported {
    fail(exit::BAD_CONFIG, reason)
}
