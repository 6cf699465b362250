//! The result of reading a fact from a cluster: present, known to be absent, or unknown, with the
//! cause. There is deliberately no default, because callers must treat "unknown" differently. For
//! example, an estimate of data loss must still count a topic that could not be read, and an action
//! that removes records must reject it.

use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen<T> {
    Is(T),
    /// The cluster has shown that there is no such thing.
    Absent,
    Unknown(Unread),
}

/// Why a fact is unknown. Each text includes the whole chain of underlying errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unread {
    #[error("the cluster was not queried")]
    NotAsked,
    #[error("{0}")]
    Unreachable(String),
    /// A broker is running, but authentication, TLS, an ACL or a quota blocks the request.
    #[error("{0}")]
    Blocked(String),
    /// Only a part of the fact has arrived.
    #[error("{0}")]
    Incomplete(String),
}

impl<T> Seen<T> {
    pub const NOT_ASKED: Self = Self::Unknown(Unread::NotAsked);

    /// Converts the result of a search that is known to be complete, so that `None` means absent.
    pub fn found(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Self::Is)
    }

    pub const fn value(&self) -> Option<&T> {
        match self {
            Self::Is(value) => Some(value),
            Self::Absent | Self::Unknown(_) => None,
        }
    }

    /// `Ok(None)` if the thing is known to be absent.
    pub fn require(&self) -> Result<Option<&T>, Unread> {
        match self {
            Self::Is(value) => Ok(Some(value)),
            Self::Absent => Ok(None),
            Self::Unknown(cause) => Err(cause.clone()),
        }
    }

    pub fn into_value(self) -> Option<T> {
        match self {
            Self::Is(value) => Some(value),
            Self::Absent | Self::Unknown(_) => None,
        }
    }

    pub const fn is_known(&self) -> bool {
        !self.is_unknown()
    }

    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

impl<T> From<Result<T, Unread>> for Seen<T> {
    fn from(result: Result<T, Unread>) -> Self {
        result.map_or_else(Self::Unknown, Self::Is)
    }
}

/// The results of one read for many keys. Each requested key has a value, or the cause of its
/// failure, so one failure hides nothing about the other keys.
#[derive(Clone, Debug)]
pub struct Readings<K, V> {
    known: BTreeMap<K, V>,
    unknown: BTreeMap<K, Unread>,
}

impl<K: Ord, V> Readings<K, V> {
    pub const NOT_ASKED: Self = Self {
        known: BTreeMap::new(),
        unknown: BTreeMap::new(),
    };

    pub fn require(&self, key: &K) -> Result<&V, Unread> {
        self.known
            .get(key)
            .ok_or_else(|| self.unknown.get(key).cloned().unwrap_or(Unread::NotAsked))
    }

    /// Returns the values that were read. The caller must treat a missing key as unknown, not as
    /// absent.
    pub const fn known(&self) -> &BTreeMap<K, V> {
        &self.known
    }

    /// See [`Self::known`].
    pub fn into_known(self) -> BTreeMap<K, V> {
        self.known
    }

    pub const fn unknown(&self) -> &BTreeMap<K, Unread> {
        &self.unknown
    }
}

impl<K: Ord, V> FromIterator<(K, Result<V, Unread>)> for Readings<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, Result<V, Unread>)>>(results: I) -> Self {
        let mut known = Vec::new();
        let mut unknown = Vec::new();
        for (key, result) in results {
            match result {
                Ok(value) => known.push((key, value)),
                Err(cause) => unknown.push((key, cause)),
            }
        }

        Self {
            known: BTreeMap::from_iter(known),
            unknown: BTreeMap::from_iter(unknown),
        }
    }
}
