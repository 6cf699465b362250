//! Provides the programs of earlier releases.

use tokio::process::Command;

use super::operate::text;

/// The commit of the release that must be able to run beside this version.
pub const PREVIOUS_RELEASE: &str = "2dbdd421";

/// The path of the program of a commit. The first call builds it, which takes minutes.
pub async fn released_program(commit: &str) -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
    let output = Command::new(script).arg(commit).output().await.unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).trim().to_owned()
}
