//! The two clusters of a mirror, and values that each of them has.

use std::fmt;
use std::ops::{Index, IndexMut};

/// The role of a cluster in a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Side {
    /// The cluster that records are copied from.
    Source,
    /// The cluster that records are copied to.
    Destination,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Source, Self::Destination];

    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Source => Self::Destination,
            Self::Destination => Self::Source,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "source",
            Self::Destination => "destination",
        })
    }
}

/// One value for the source, and one for the destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BySide<T> {
    pub source: T,
    pub destination: T,
}

impl<T> BySide<T> {
    /// Computes the value of each side, that of the source first.
    pub fn from_fn(mut value_of: impl FnMut(Side) -> T) -> Self {
        Self {
            source: value_of(Side::Source),
            destination: value_of(Side::Destination),
        }
    }

    /// Converts both values, that of the source first.
    pub fn map<U>(self, mut change: impl FnMut(T) -> U) -> BySide<U> {
        BySide {
            source: change(self.source),
            destination: change(self.destination),
        }
    }

    /// The same values for a mirror in the opposite direction.
    #[must_use]
    pub fn reversed(self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
        }
    }

    pub const fn as_ref(&self) -> BySide<&T> {
        BySide {
            source: &self.source,
            destination: &self.destination,
        }
    }

    /// Iterates over both sides with their values, the source first.
    pub fn iter(&self) -> impl Iterator<Item = (Side, &T)> {
        Side::BOTH.into_iter().map(|side| (side, &self[side]))
    }
}

impl<T> Index<Side> for BySide<T> {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        }
    }
}

impl<T> IndexMut<Side> for BySide<T> {
    fn index_mut(&mut self, side: Side) -> &mut T {
        match side {
            Side::Source => &mut self.source,
            Side::Destination => &mut self.destination,
        }
    }
}
