//! A fact about a cluster that is known, absent, or unknown with its cause. Must not have a
//! default: a forecast must count an unknown topic, and a removal must refuse it.

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen<T> {
    Is(T),
    /// The cluster has shown that there is no such thing.
    Absent,
    Unknown(Unread),
}

/// Why a fact is unknown. Each text includes all causes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unread {
    #[error("the cluster was not queried")]
    NotAsked,
    #[error("{0}")]
    Unreachable(String),
    /// A broker is running, but authentication, TLS, an ACL or a quota is in the way.
    #[error("{0}")]
    Blocked(String),
    /// Only a part of the fact has arrived.
    #[error("{0}")]
    Incomplete(String),
}

impl<T> Seen<T> {
    pub const NOT_ASKED: Self = Self::Unknown(Unread::NotAsked);

    /// The result of a search that is known to be complete.
    pub fn found(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Self::Is)
    }

    pub const fn value(&self) -> Option<&T> {
        match self {
            Self::Is(value) => Some(value),
            Self::Absent | Self::Unknown(_) => None,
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
