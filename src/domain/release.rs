//! Compares the versions of processes, so that a process uses a feature only if its peers know it.

/// The major and minor version of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(u32, u32);

impl Release {
    /// Appends nothing after a stop, even without an epoch barrier.
    pub const QUIET_STOP: Self = Self(0, 2);
    /// Removes the state records of a topic that has the note `Ended`.
    pub const NOTES: Self = Self(0, 3);
    /// Does not mistake `finish` for a failover.
    pub const FINISH: Self = Self(0, 5);
    /// Removes a read fence in a failover, and does not sync it like any other ACL.
    pub const READ_FENCE: Self = Self(0, 6);
    /// Knows the step `Restore` of a switch, and switches whose topics are marked by notes.
    pub const SHORT_SWITCH: Self = Self(0, 7);

    /// True if a process of this `version` lacks the features of the release. Every release has
    /// announced a version that can be parsed, so any other text comes from a later one.
    pub fn is_newer_than(self, version: &str) -> bool {
        let mut numbers = version.split('.').map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Self(major, minor) < self,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        for (version, is_older) in [
            ("0.6.0", true),
            ("0.6.12", true),
            ("0.7.0", false),
            ("0.10.0", false),
            ("1.0.0-rc1", false),
        ] {
            assert_eq!(
                Release::SHORT_SWITCH.is_newer_than(version),
                is_older,
                "{version}"
            );
        }
    }
}
