//! How far one topic of a mirror is. Must not ask a cluster.

use crate::domain::topics::desired::{TopicEntry, TopicGate};

/// A topic of the mirror.
pub(super) struct Topic {
    pub(super) entry: TopicEntry,
    /// Both clusters have the topic with the same partitions, or had it when they were last asked.
    pub(super) ready: bool,
    /// The data path has asked to hold its configs.
    pub(super) hold_wanted: bool,
    /// A step of the topic waits or runs.
    pub(super) busy: bool,
    /// The mirror begins with this topic: another mirror may want it at the same time.
    pub(super) new_claim: bool,
    pub(super) missed_at_source: u32,
    pub(super) missed_at_destination: u32,
    /// The last listing of the destination had another topic of this name. A lagging broker may show an earlier one.
    pub(super) odd_at_destination: bool,
    /// The mirror's coordinator was recreating the topic at the last check.
    pub(super) recreating: bool,
    /// The topic was stopped, and was not listed since its start.
    pub(super) outdated: bool,
    /// The source's listings do not have it any more.
    pub(super) deleted: bool,
    /// The state topic has shown a FAILED partition since the topic failed for good.
    pub(super) blamed: bool,
    /// State epoch of the record by which the topic was last restored. The same record must not restore it again.
    pub(super) restored_by: Option<i32>,
    /// The last reason that was logged.
    pub(super) said: Option<String>,
}

impl Topic {
    pub(super) fn new(entry: TopicEntry) -> Self {
        Self {
            entry,
            ready: false,
            hold_wanted: false,
            busy: false,
            new_claim: false,
            missed_at_source: 0,
            missed_at_destination: 0,
            odd_at_destination: false,
            recreating: false,
            outdated: false,
            deleted: false,
            blamed: false,
            restored_by: None,
            said: None,
        }
    }

    pub(super) fn failed_for_good(&self) -> bool {
        matches!(
            self.entry.gate,
            TopicGate::Failed {
                permanent: true,
                ..
            }
        )
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.entry.gate, TopicGate::Held(_))
    }
}
