//! Decides whether a mirror may replicate a topic that it selects, given the other mirrors that
//! use, or have used, the same topic name on the destination. The daemon and every command ask
//! [`TopicUsage::standing`].
//!
//! Clients may be using a topic that a mirror has stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::failback::pair_words::mirror_loop;
use crate::failback::recreate::OnDivergence;
use crate::reasons::{Code, Reason};
use crate::seen::Seen;
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{StoppedTopicValue, TopicValue};
use crate::topics::desired::{belongs_to_its_owner, refused_for};
use crate::types::TopicId;

/// One mirror's state for a topic, according to its state record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorTopicState {
    /// The topic is mirrored or paused.
    Mirrored,
    Stopping,
    Stopped,
}

impl MirrorTopicState {
    pub fn of(record: &TopicValue) -> Self {
        match record.desired {
            DesiredState::Mirroring | DesiredState::Paused => Self::Mirrored,
            DesiredState::Stopped if record.is_unfinished() => Self::Stopping,
            DesiredState::Stopped => Self::Stopped,
        }
    }
}

/// The mirrors that use, or have used, one topic name on the destination.
#[derive(Clone, Debug)]
pub struct TopicUsage {
    /// The mirror that wants to replicate the topic.
    pub mirror: Arc<str>,
    /// The state of the topic in `mirror`; `None` if that has no state record of it.
    pub own: Option<MirrorTopicState>,
    /// The other mirrors into the destination, by name.
    pub others: BTreeMap<Arc<str>, MirrorTopicState>,
    /// The deleted mirrors that had stopped a topic of this name.
    pub deleted_mirrors: Vec<StoppedTopicValue>,
    /// The topic of this name on the destination.
    pub copy: Seen<TopicId>,
    /// A mirror of the source cluster that copies the topic from the destination.
    pub reverse_mirror: Option<Arc<str>>,
    /// The setting that says what the mirror does with a destination topic that differs from its
    /// source. `None` if the caller does not know it, in which case the mirror is assumed to remove
    /// the differing records.
    pub on_divergence: Option<OnDivergence>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// No mirror has the topic, so this one may start it.
    New,
    /// This mirror already has a state record of the topic.
    Recorded,
    /// This mirror has stopped the topic, and the named mirror has started it since.
    HandedOver(Arc<str>),
    Refused(TopicBlocker),
}

/// Why a mirror must leave a topic alone. Each variant names the other mirror.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicBlocker {
    /// The other mirror replicates the topic in the opposite direction.
    Loop(Arc<str>),
    /// The other mirror already replicates into this destination topic.
    CopiedBy(Arc<str>),
    /// The other mirror has stopped the topic, so clients may be using it. This mirror takes it
    /// only if an operator runs `start`.
    StoppedBy(Arc<str>),
}

impl TopicBlocker {
    pub const fn code(&self) -> Code {
        match self {
            Self::Loop(_) => Code::MirrorLoop,
            Self::CopiedBy(_) => Code::MirroredElsewhere,
            Self::StoppedBy(_) => Code::StoppedElsewhere,
        }
    }

    /// Describes the cause and the remedy for `mirror`. `topics` is the value of `--topics` in the
    /// suggested command.
    pub fn in_words(&self, mirror: &str, topics: &str) -> String {
        match self {
            Self::Loop(other) => format!(
                "mirror loop: {other} already mirrors this topic in the opposite direction; stop \
                 mirroring in that direction first"
            ),
            Self::CopiedBy(other) => format!(
                "{other} already mirrors this topic; exclude it from {mirror} \
                 (mirror.topics.exclude), or stop it in {other} before you start it in {mirror}"
            ),
            Self::StoppedBy(other) => belongs_to_its_owner(mirror, topics, other),
        }
    }

    /// The reason for a FAILED partition. It is stored in the state topic, so it keeps the wording
    /// of earlier releases.
    pub fn reason(&self, mirror: &str, topic: &str) -> Reason {
        let text = match self {
            Self::Loop(other) => mirror_loop(other),
            Self::CopiedBy(other) => refused_for(other),
            Self::StoppedBy(other) => belongs_to_its_owner(mirror, topic, other),
        };
        Reason::new(self.code(), text)
    }
}

impl TopicUsage {
    pub fn standing(&self) -> Standing {
        let blocker = (self.reverse_mirror.clone().map(TopicBlocker::Loop))
            .or_else(|| self.rival().map(TopicBlocker::CopiedBy))
            .or_else(|| self.left_to_clients_by().map(TopicBlocker::StoppedBy));
        if let Some(blocker) = blocker {
            return Standing::Refused(blocker);
        }

        match (self.own, self.first_unfinished()) {
            (None, _) => Standing::New,
            (Some(MirrorTopicState::Stopping | MirrorTopicState::Stopped), Some(other)) => {
                Standing::HandedOver(Arc::clone(other))
            }
            (Some(_), _) => Standing::Recorded,
        }
    }

    /// Returns another mirror that takes precedence for the topic. The mirror that first writes a
    /// state record for a topic gets it. If both have one, the mirror with the lower name does.
    pub fn rival(&self) -> Option<Arc<str>> {
        let other = self.first_unfinished()?;
        (self.own.is_none() || *other < self.mirror).then(|| Arc::clone(other))
    }

    /// Returns the first other mirror that still has the topic. A mirror keeps a topic until its
    /// stop is complete.
    fn first_unfinished(&self) -> Option<&Arc<str>> {
        let mut others = self.others.iter();
        others.find_map(|(name, tenure)| (*tenure != MirrorTopicState::Stopped).then_some(name))
    }

    /// Returns the mirror that stopped the destination topic, so that clients may now write to it.
    /// A deleted mirror counts too, if this mirror could truncate or recreate the topic and so
    /// remove the clients' records.
    pub fn left_to_clients_by(&self) -> Option<Arc<str>> {
        if self.copy == Seen::Absent {
            return None;
        }

        let may_remove_records = self.on_divergence != Some(OnDivergence::Fail);
        self.stopped_by()
            .or_else(|| self.stopped_by_deleted().filter(|_| may_remove_records))
    }

    /// Another mirror that has stopped the topic, unless this mirror has already started it.
    pub fn stopped_by(&self) -> Option<Arc<str>> {
        let mut others = self.others.iter();
        let (name, _) = others.find(|(_, tenure)| **tenure != MirrorTopicState::Mirrored)?;
        self.own.is_none().then(|| Arc::clone(name))
    }

    /// Like [`Self::stopped_by`], for a deleted mirror.
    pub fn stopped_by_deleted(&self) -> Option<Arc<str>> {
        // If either id is unknown, the deleted mirror may have stopped this very topic. Assume that
        // it has, so that no records of clients are deleted.
        let is_of_copy = |left: &&StoppedTopicValue| {
            let recorded_id = left.destination_topic_id;
            self.copy
                .value()
                .is_none_or(|id| recorded_id.may_have_become(*id))
        };
        let left = self.deleted_mirrors.iter().find(is_of_copy)?;
        self.own.is_none().then(|| Arc::clone(&left.mirror))
    }
}

#[cfg(test)]
mod tests {
    use MirrorTopicState::{Mirrored, Stopped, Stopping};
    use Standing::{HandedOver, New, Recorded, Refused};
    use TopicBlocker::{CopiedBy, Loop, StoppedBy};

    use super::*;

    const COPY: TopicId = TopicId([1; 16]);

    fn unused() -> TopicUsage {
        TopicUsage {
            mirror: "m".into(),
            own: None,
            others: BTreeMap::new(),
            deleted_mirrors: Vec::new(),
            copy: Seen::Is(COPY),
            reverse_mirror: None,
            on_divergence: Some(OnDivergence::Recreate),
        }
    }

    #[test]
    fn a_topic_belongs_to_one_mirror_until_that_mirror_has_stopped_it_completely() {
        let cases = [
            (None, "z", Mirrored, Refused(CopiedBy("z".into()))),
            (None, "z", Stopping, Refused(CopiedBy("z".into()))),
            (None, "z", Stopped, Refused(StoppedBy("z".into()))),
            (Some(Mirrored), "a", Mirrored, Refused(CopiedBy("a".into()))),
            (Some(Mirrored), "z", Mirrored, Recorded),
            (Some(Mirrored), "a", Stopped, Recorded),
            (Some(Stopped), "z", Mirrored, HandedOver("z".into())),
            (Some(Stopped), "z", Stopping, HandedOver("z".into())),
            (Some(Stopped), "z", Stopped, Recorded),
        ];
        for (own, other, tenure, expected) in cases {
            let usage = TopicUsage {
                own,
                others: [(other.into(), tenure)].into(),
                ..unused()
            };
            assert_eq!(usage.standing(), expected, "{usage:?}");
        }
    }

    #[test]
    fn a_topic_made_writable_by_a_deleted_mirror_is_protected_from_truncation_and_recreation() {
        let protected = || Refused(StoppedBy("old".into()));
        let cases = [
            (Seen::Is(COPY), Some(OnDivergence::Truncate), protected()),
            (Seen::NOT_ASKED, None, protected()),
            (Seen::Is(COPY), Some(OnDivergence::Fail), New),
            (Seen::Is(TopicId([2; 16])), None, New),
            (Seen::Absent, None, New),
        ];
        for (copy, on_divergence, expected) in cases {
            let left = StoppedTopicValue {
                mirror: "old".into(),
                destination_topic_id: COPY,
                histories: Vec::new(),
            };
            let usage = TopicUsage {
                deleted_mirrors: vec![left],
                copy,
                on_divergence,
                ..unused()
            };
            assert_eq!(usage.standing(), expected, "{usage:?}");
        }
    }

    #[test]
    fn a_mirror_loop_also_blocks_a_topic_that_is_already_mirrored() {
        let usage = TopicUsage {
            own: Some(Mirrored),
            reverse_mirror: Some("back".into()),
            ..unused()
        };
        assert_eq!(usage.standing(), Refused(Loop("back".into())));
    }
}
