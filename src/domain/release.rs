//! The one check of versions. A process or a command works with this release and the previous one,
//! because an older one would misread state records and requests.
//!
//! Callers pass only the version of a running process, or of a group member whose session has not
//! expired. A stored version would block forever.

use std::fmt::Display;

/// The major and minor version of the previous release.
const OLDEST_PARTNER: (u32, u32) = (0, 7);

/// A partner is too old to work with this version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fact}; {}", Self::REMEDY)]
pub struct OlderVersion {
    /// Which process runs which version.
    pub fact: String,
}

impl OlderVersion {
    pub const REMEDY: &str = "stop all older processes at all sites, and only then start the new \
                              version: see CHANGELOG.md";
}

/// Fails if `process`, which runs `version`, is older than the previous release. Every release has
/// announced a version that starts with two numbers, so any other text comes from a later one.
pub fn check_version(process: impl Display, version: &str) -> Result<(), OlderVersion> {
    if major_and_minor(version).is_none_or(|release| release >= OLDEST_PARTNER) {
        return Ok(());
    }

    let (major, minor) = OLDEST_PARTNER;
    let fact = format!(
        "{process} runs truemirror {version}, but this version works only with {major}.{minor} or \
         later"
    );
    Err(OlderVersion { fact })
}

/// True if a process of this version finds a state topic that has moved to its successor.
pub fn reads_successor(version: &str) -> bool {
    major_and_minor(version).is_none_or(|release| release >= (0, 8))
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_before_the_previous_release_are_rejected() {
        for (version, is_accepted) in [
            ("0.1.0", false),
            ("0.6.12", false),
            ("0.7.0", true),
            (env!("CARGO_PKG_VERSION"), true),
            ("0.10.0", true),
            ("1.0.0-rc1", true),
            ("unknown", true),
        ] {
            let outcome = check_version("process a", version);
            assert_eq!(outcome.is_ok(), is_accepted, "{version}");
        }
    }

    #[test]
    fn the_successor_of_the_state_topic_is_known_from_0_8() {
        let versions = ["0.7.0", "0.8.0", "0.10.0", "1.0.0"];
        assert_eq!(versions.map(reads_successor), [false, true, true, true]);
    }

    #[test]
    fn the_error_names_the_process_its_version_and_the_upgrade_step() {
        let error = check_version("process a at east", "0.6.0").unwrap_err();
        assert_eq!(
            error.to_string(),
            "process a at east runs truemirror 0.6.0, but this version works only with 0.7 or \
             later; stop all older processes at all sites, and only then start the new version: \
             see CHANGELOG.md"
        );
    }
}
