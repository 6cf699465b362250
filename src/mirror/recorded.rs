//! A partition in the state topic: its desired state, its recorded state, and the next write. Must not send the write.

use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::state::{DesiredState, PartitionState};
use crate::domain::state_topic::values::{DataLoss, PartitionValue};
use crate::domain::types::TopicId;

/// The orders for a topic in the state topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Wish {
    /// The state that the operator wants.
    pub(super) desired: DesiredState,
    /// The id of the destination topic, while truemirror recreates this topic.
    pub(super) recreating: Option<TopicId>,
    /// An ACL denies writes to the topic.
    pub(super) write_denied: bool,
    /// The stop of the topic waits for new partitions of the source.
    pub(super) stop_waits: bool,
}

/// A partition's state in the state topic, as far as this process knows it, and the next write.
#[derive(Clone, Debug, Default)]
pub(super) struct Recorded {
    pub(super) value: PartitionValue,
    pub(super) wanted: Option<PartitionWrite>,
    pub(super) writing: bool,
}

impl Recorded {
    /// True if the state topic does not know yet that the destination's log was adopted.
    pub(super) fn adopts(&self) -> bool {
        self.value.adopted_below < 0 && self.is_settled()
    }

    /// True if no write of the partition's state is waiting or in flight.
    pub(super) fn is_settled(&self) -> bool {
        !self.writing && self.wanted.is_none()
    }

    /// The known doubts about the copy, written or not.
    pub(super) fn doubts(&self) -> DataLoss {
        let waiting = self.wanted.as_ref().and_then(|write| write.doubts);
        waiting.unwrap_or(self.value.doubts)
    }

    /// True if the state topic may lack a known gap.
    pub(super) fn may_lack_gap(&self) -> bool {
        self.doubts().gap.is_some() && !self.is_settled()
    }

    /// After a successful append: the write that resets the number of failed attempts, if there were any.
    pub(super) fn heals(&self) -> Option<PartitionWrite> {
        let heals = self.value.state == PartitionState::Mirroring
            && self.value.retry_attempt != 0
            && self.is_settled();
        heals.then(|| PartitionWrite {
            retry_attempt: Some(0),
            ..to(PartitionState::Mirroring)
        })
    }
}

/// A write of FAILED with the number of attempts; `None` if an operator has to act.
pub(super) fn failed(reason: &str, attempts: Option<u32>) -> PartitionWrite {
    let counted = |attempts| i16::try_from(attempts).unwrap_or(i16::MAX);
    PartitionWrite {
        error_message: Some(reason.into()),
        retry_attempt: Some(attempts.map_or(-1, counted)),
        ..to(PartitionState::Failed)
    }
}

/// A write that only changes the state.
pub(super) fn to(state: PartitionState) -> PartitionWrite {
    PartitionWrite {
        state: Some(state),
        ..PartitionWrite::default()
    }
}
