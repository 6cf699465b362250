//! Sets `TRUEMIRROR_COMMIT` for the first line of the log, unless the environment already has it.
//!
//! Only release builds ask Git. In a debug build, each commit would rebuild this crate and every
//! test program.

use std::env;
use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "TRUEMIRROR_COMMIT";

/// The workspace, as seen from this crate.
const ROOT: &str = "../..";

/// A change in these paths makes the program differ from its commit.
const SOURCES: [&str; 3] = ["src", "Cargo.toml", "Cargo.lock"];

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");

    let is_given = env::var(VARIABLE).is_ok_and(|commit| !commit.is_empty());
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    // Otherwise Git could find an unrelated repository in a parent directory.
    let is_checkout = Path::new(ROOT).join(".git").exists();
    if is_given || !is_release || !is_checkout {
        return;
    }

    // The reflog grows whenever HEAD moves. If there is none, Cargo runs this script for each
    // build.
    let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"]);
    for path in SOURCES.into_iter().chain(reflog.as_deref()) {
        let path = Path::new(ROOT).join(path);
        println!("cargo::rerun-if-changed={}", path.display());
    }

    if let Some(commit) = commit() {
        println!("cargo::rustc-env={VARIABLE}={commit}");
    }
}

fn commit() -> Option<String> {
    let head = git(&["rev-parse", "HEAD"])?;
    let changes = git(&[&["status", "--porcelain", "--"][..], &SOURCES].concat())?;
    let suffix = if changes.is_empty() { "" } else { "-dirty" };
    Some(head + suffix)
}

/// `None` if Git is missing or fails, which must not fail the build.
fn git(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.args(["--no-optional-locks", "-C", ROOT]);
    let output = command.args(arguments).output().ok()?;

    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
