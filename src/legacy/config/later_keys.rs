//! The settings that were added after the Rust API was released. The released configuration structs
//! have no fields for them, but must not lose them when they are converted to the current (`plain`)
//! types and back.
//!
//! So the settings are carried in private fields of a mirror's `acls` and `topics.config_exclude`.
//! Each has a copy, so that the settings survive if a caller replaces one of the two.

use std::time::Duration;

use truemirror_config as plain;
use truemirror_domain::state_topic::late_start::Start;

/// The newer settings of one mirror, and those of its configuration file.
#[derive(Clone, Debug, Default)]
pub(super) struct LaterKeys {
    pub(super) source_name: Option<String>,
    pub(super) start: Start,
    pub(super) join_exclude: plain::NamePatterns,
    pub(super) ignore_principals: plain::NamePatterns,
    pub(super) fence_standby: bool,
    pub(super) shared_address: bool,
    pub(super) standby_readers: plain::NamePatterns,
    pub(super) keep_deleted: Option<Duration>,
    pub(super) is_groups_interval_fixed: bool,
    /// `None` stands for the default.
    pub(super) groups_max_wait: Option<Duration>,
    pub(super) file: LaterFileKeys,
}

/// The newer settings outside the mirror sections.
#[derive(Clone, Debug, Default)]
pub(super) struct LaterFileKeys {
    pub(super) destination_name: Option<String>,
    pub(super) site: Option<String>,
    pub(super) other_site: Option<String>,
    pub(super) first_active: Option<String>,
}

impl LaterKeys {
    pub(super) fn of(mirror: &plain::Mirror, file: LaterFileKeys) -> Self {
        Self {
            source_name: mirror.source.name.clone(),
            start: mirror.topics.start,
            join_exclude: mirror.topics.join_exclude.clone(),
            ignore_principals: mirror.acls.ignore_principals.clone(),
            fence_standby: mirror.policy.fence_standby,
            shared_address: mirror.policy.shared_address,
            standby_readers: mirror.policy.standby_readers.clone(),
            keep_deleted: mirror.policy.keep_deleted,
            is_groups_interval_fixed: mirror.groups.is_interval_fixed,
            groups_max_wait: Some(mirror.groups.max_wait),
            file,
        }
    }
}

impl LaterFileKeys {
    pub(super) fn of(config: &plain::Config) -> Self {
        Self {
            destination_name: config.destination.name.clone(),
            site: config.site.clone(),
            other_site: config.other_site.clone(),
            first_active: config.first_active.clone(),
        }
    }
}
