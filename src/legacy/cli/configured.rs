//! Keeps the released Rust API working: `drill`, `reverse`, `strimzi` and `verify` with their
//! released signatures. They convert the released `Config` type and call the current commands,
//! without a `--site`.

use std::path::PathBuf;

use truemirror_cli::drill::{DrillArgs, DrillError, DrillReport};
use truemirror_cli::verify::{VerifyArgs, VerifyCommandError};
use truemirror_kafka::cluster::ClusterError;
use truemirror_setup::reverse::{ReverseArgs, ReverseError};
use truemirror_setup::strimzi::{StrimziArgs, StrimziError};
use truemirror_verify::VerifyError;

use crate::legacy::config::tables::Config;

/// Tests a failover with a temporary topic. `run` runs the daemon for that topic.
///
/// # Errors
/// See [`DrillError`]. A failed step is part of the report.
pub async fn drill<R>(
    args: &DrillArgs,
    wall_clock_ms: fn() -> i64,
    run: impl FnOnce(Config, PathBuf) -> R,
) -> Result<DrillReport, DrillError>
where
    R: Future<Output = Result<(), String>>,
{
    let run = |config: truemirror_config::Config, path| run(config.into(), path);
    truemirror_cli::drill::drill(args, None, wall_clock_ms, run).await
}

/// The configuration for failback, as TOML with comments on what must be filled in or checked.
///
/// # Errors
/// See [`ReverseError`].
pub fn reverse(args: &ReverseArgs) -> Result<String, ReverseError> {
    truemirror_setup::reverse::reverse(args, None)
}

/// The `KafkaTopic` resources as YAML documents.
///
/// # Errors
/// See [`StrimziError`].
pub async fn strimzi(config: &Config, args: &StrimziArgs) -> Result<String, StrimziError> {
    truemirror_setup::strimzi::strimzi(&config.clone().into(), args).await
}

/// Compares the mirrors. Prints the result on standard output and the progress on standard error.
/// Returns true if all records are equal.
///
/// # Errors
/// See [`VerifyCommandError`].
pub async fn verify(config: &Config, args: &VerifyArgs) -> Result<bool, VerifyCommandError> {
    let result = truemirror_cli::verify::run(&config.clone().into(), args).await;
    result.map_err(|error| match error {
        VerifyCommandError::Cluster(error) => without_label(error).into(),
        VerifyCommandError::Verify(VerifyError::Cluster(error)) => {
            VerifyError::Cluster(without_label(error)).into()
        }
        error => error,
    })
}

/// Unwraps the `Labelled` variant, because callers match on the released variants.
fn without_label(error: ClusterError) -> ClusterError {
    match error {
        ClusterError::Labelled { error, .. } => *error,
        error => error,
    }
}
