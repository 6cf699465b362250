//! Sets up logging for the process, as text or JSON on standard error, and installs a hook that
//! logs panics.

mod audit;
mod bursts;
pub(crate) mod journal;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::panic;

use tracing::error;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};
use truemirror_config::{Log, LogFormat};

use self::audit::WithAuditLines;

/// Starts the log of a command. `RUST_LOG` takes precedence over `log.level`. Fails if the
/// directives are invalid.
pub(crate) fn start_logging(log: &Log) -> Result<(), String> {
    start(log, false)
}

/// Like [`start_logging`], but writes the audit lines at any level.
pub(crate) fn start_daemon_logging(log: &Log) -> Result<(), String> {
    start(log, true)
}

fn start(log: &Log, keeps_audit_lines: bool) -> Result<(), String> {
    let rust_log = std::env::var("RUST_LOG").unwrap_or_default();
    let directives = if rust_log.is_empty() {
        &log.level
    } else {
        &rust_log
    };
    // A target is a module path such as `truemirror_kafka`. The manual writes `truemirror::kafka`.
    let filter = EnvFilter::try_new(directives.replace("truemirror::", "truemirror_"))
        .map_err(|error| format!("RUST_LOG: found {rust_log:?}: {error}"))?;

    // Bursts of repeated messages are summarized only at the info level; debug shows every line.
    let is_info = filter.max_level_hint() == Some(tracing::level_filters::LevelFilter::INFO);
    let bursts = is_info.then(bursts::Bursts::default);
    if let Some(bursts) = bursts.clone() {
        std::thread::spawn(move || bursts.report());
    }

    let lines = tracing_subscriber::fmt::layer()
        .log_internal_errors(true)
        .with_writer(journal::LogStream::new());
    let lines = match log.format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };

    let filter = if keeps_audit_lines {
        WithAuditLines(filter).boxed()
    } else {
        filter.boxed()
    };
    tracing_subscriber::registry()
        .with(lines)
        .with(filter)
        .with(bursts)
        .init();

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
