//! Keeps the released Rust API working: `truemirror check` and `truemirror plan` with their
//! released arguments. Each wrapper converts the released `Config` type and calls the current
//! command.

use clap::Args;
use truemirror_preflight::check::{Findings, GrantFlags, GrantOptions, Grants, Sites, Table};
use truemirror_preflight::mirrors::UnknownMirror;
use truemirror_preflight::plan::Plan;
use truemirror_terminal::arguments::ConfigArgs;

use crate::legacy::config::tables::Config;

/// Arguments of `check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The configuration to check.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `plan`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Only this mirror of the configuration
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

/// `check_with` without flags and scripts.
pub async fn check(config: &Config) -> Table {
    check_with(config, &GrantFlags::default()).await.report
}

/// Checks everything that the daemon needs. For each cluster on which a permission is missing, also
/// builds a script that grants it.
pub async fn check_with(config: &Config, flags: &GrantFlags) -> Findings {
    let sites = Sites {
        own: config.clone().into(),
        other: None,
        file: None,
    };
    truemirror_preflight::check::check(&sites, flags).await
}

/// The scripts that grant all permissions that the configuration needs.
pub async fn grants(config: &Config, flags: &GrantFlags) -> Grants {
    truemirror_preflight::check::grants(&config.clone().into(), &GrantOptions::new(flags, None))
        .await
}

/// Plans the mirror of this name, or all mirrors.
///
/// # Errors
/// [`UnknownMirror`]. An unreachable cluster gets a row instead.
pub async fn plan(config: &Config, mirror: Option<&str>) -> Result<Plan, UnknownMirror> {
    truemirror_preflight::plan::plan(&config.clone().into(), mirror).await
}
