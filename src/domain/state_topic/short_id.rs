//! A shortened topic id. Records in the state topic use it to say which incarnation of a topic name
//! they are about, in half the space of a full id.

use crate::types::TopicId;

/// The last eight bytes of a topic id. They tell a topic from an earlier one of the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortId(pub [u8; 8]);

impl ShortId {
    /// False only if both ids are known and differ. See [`TopicId::may_be`].
    pub fn may_be(self, other: impl Into<Self>) -> bool {
        let (other, unknown) = (other.into(), Self::default());
        self == unknown || other == unknown || self == other
    }
}

impl From<TopicId> for ShortId {
    fn from(id: TopicId) -> Self {
        Self(id.0.last_chunk().copied().unwrap_or_default())
    }
}
