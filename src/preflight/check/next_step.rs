//! The closing lines of `truemirror check` when truemirror has never run. They tell the operator
//! what to do next: fix the failures, or start the daemon.

use std::env;
use std::path::Path;

use truemirror_kafka::cluster::tools::quoted;
use truemirror_terminal::arguments::DEFAULT_CONFIG;

use super::Sites;
use super::report::{CheckReport, CheckResult};

/// A command that reads `file`. It has `--config` only if this shell needs it.
pub(super) fn command_with_file(name: &str, file: &Path) -> String {
    let implied = env::var_os("TRUEMIRROR_CONFIG").unwrap_or_else(|| DEFAULT_CONFIG.into());
    if file == Path::new(&implied) {
        return format!("truemirror {name}");
    }
    format!(
        "truemirror {name} --config {}",
        quoted(&file.to_string_lossy())
    )
}

/// Returns the closing lines. `None` if the configuration did not come from a file, since no
/// command could refer to it.
pub(super) fn text(sites: &Sites, report: &CheckReport) -> Option<String> {
    if report.has(CheckResult::Fail) {
        let check = sites.command("check")?;
        return Some(format!("Fix each FAIL, then check again: {check}"));
    }

    let run = sites.command("run")?;
    let Some(other) = &sites.other else {
        return Some(format!("truemirror has not run yet. Start it: {run}"));
    };

    let mut lines = vec!["truemirror has not run yet. Start it at both sites.".to_owned()];
    for config in [&sites.own, other] {
        let site = config.destination.name.as_deref()?;
        lines.push(format!("  at {site}: {run} --site {}", quoted(site)));
    }
    Some(lines.join("\n"))
}
