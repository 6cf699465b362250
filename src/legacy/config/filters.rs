//! Keeps the released Rust API working: frozen versions of the filters that select topics, groups
//! and ACLs, which wrap the current (`plain`) types. Their private fields also carry the topic
//! prefix and the settings that were added after the release (`LaterKeys`), because the released
//! structs cannot gain public fields.

use std::fmt;
use std::sync::Arc;

use truemirror_config as plain;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::topics::prefix::TopicPrefix;

use super::later_keys::LaterKeys;

/// A list of regular expressions, each of which must match a whole name.
#[derive(Clone, Default)]
pub struct NamePatterns {
    patterns: plain::NamePatterns,
    /// The patterns match source topic names, whereas callers pass destination names, which have
    /// this prefix.
    prefix: TopicPrefix,
    /// Set only in `topics.config_exclude` of a mirror that was read from a file.
    pub(super) later_keys: Option<Arc<LaterKeys>>,
}

impl NamePatterns {
    /// Adds one pattern. The error is a one-line message.
    pub fn push(&mut self, pattern: &str) -> Result<(), String> {
        self.patterns
            .push(pattern)
            .map_err(|error| error.to_string())
    }

    /// True if one of the patterns matches the whole of `name`.
    pub fn matches(&self, name: &str) -> bool {
        let original = self.prefix.original(name);
        original.is_some_and(|original| self.patterns.matches(original))
    }

    /// The patterns as they were written.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.patterns.texts()
    }
}

impl fmt::Debug for NamePatterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.patterns.fmt(f)
    }
}

impl PartialEq for NamePatterns {
    fn eq(&self, other: &Self) -> bool {
        self.patterns == other.patterns && self.prefix == other.prefix
    }
}

impl Eq for NamePatterns {}

impl From<plain::NamePatterns> for NamePatterns {
    fn from(patterns: plain::NamePatterns) -> Self {
        Self {
            patterns,
            ..Self::default()
        }
    }
}

impl From<NamePatterns> for plain::NamePatterns {
    fn from(released: NamePatterns) -> Self {
        released.patterns
    }
}

/// The topics or groups of a mirror: names that match `include` and not `exclude`.
///
/// Callers that list topics also leave out the internal topics of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameFilter {
    /// Names to include.
    pub include: NamePatterns,
    /// Names to exclude. Takes precedence over `include`.
    pub exclude: NamePatterns,
}

impl NameFilter {
    /// True if the filter selects `name`.
    pub fn matches(&self, name: &str) -> bool {
        // A caller may replace one of the lists, which then has no prefix. So each list applies its
        // own.
        self.include.matches(name)
            && !self.exclude.matches(name)
            && !plain::TopicFilter::from(self.clone()).closes_cycle(name)
    }
}

impl From<plain::NameFilter> for NameFilter {
    fn from(filter: plain::NameFilter) -> Self {
        Self {
            include: filter.include.into(),
            exclude: filter.exclude.into(),
        }
    }
}

impl From<NameFilter> for plain::NameFilter {
    fn from(filter: NameFilter) -> Self {
        Self {
            include: filter.include.into(),
            exclude: filter.exclude.into(),
        }
    }
}

impl From<plain::TopicFilter> for NameFilter {
    fn from(filter: plain::TopicFilter) -> Self {
        let with_prefix = |patterns| NamePatterns {
            patterns,
            prefix: filter.prefix.clone(),
            later_keys: None,
        };
        Self {
            include: with_prefix(filter.include),
            exclude: with_prefix(filter.exclude),
        }
    }
}

impl From<NameFilter> for plain::TopicFilter {
    fn from(filter: NameFilter) -> Self {
        Self {
            include: filter.include.patterns,
            exclude: filter.exclude.patterns,
            prefix: filter.include.prefix,
        }
    }
}

/// Selects ACLs that match one of its patterns (KIP-1279's `mirror.acls.include`).
#[derive(Clone, Default)]
pub struct AclFilter {
    pub(super) filter: plain::AclFilter,
    pub(super) later_keys: Option<Arc<LaterKeys>>,
}

impl AclFilter {
    /// Adds one pattern.
    ///
    /// # Errors
    /// A one-line message if the pattern is invalid.
    pub fn push(&mut self, text: &str) -> Result<(), String> {
        self.filter.push(text).map_err(|error| error.to_string())
    }

    /// True if the filter selects no ACL.
    pub fn is_empty(&self) -> bool {
        self.filter.is_empty()
    }

    /// True if the filter selects this ACL. Pattern type and host do not matter.
    pub fn matches(&self, rule: &AclRule) -> bool {
        self.filter.matches(rule)
    }
}

impl fmt::Debug for AclFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.filter.fmt(f)
    }
}

impl PartialEq for AclFilter {
    fn eq(&self, other: &Self) -> bool {
        self.filter == other.filter
    }
}

impl Eq for AclFilter {}

impl From<AclFilter> for plain::AclFilter {
    fn from(released: AclFilter) -> Self {
        released.filter
    }
}
