//! Removes all state topic records about a topic that has *ended*, so that its name is free for a
//! new topic. A topic ends when it is gone from the clusters, or when it is stopped and will not be
//! mirrored again. The caller decides that, and marks it with an `Ended` note.

use std::collections::BTreeSet;

use super::{Draft, Shard};
use crate::state_topic::notes::NoteKey;
use crate::state_topic::values::{GroupKey, StateKey};

/// True for a key of the mirror and topic that the note is about.
fn belongs_to_topic_of(key: &StateKey, note: &NoteKey) -> bool {
    let topic = match key {
        StateKey::LastMirrorEpochs(key) | StateKey::Partition(key) | StateKey::History(key) => {
            &key.partition.topic
        }
        StateKey::Topic { topic, .. }
        | StateKey::Group {
            key: GroupKey::Inherited { topic } | GroupKey::Commits { topic, .. },
            ..
        } => topic,
        _ => return false,
    };

    *topic == note.topic && key.mirror() == Some(&note.mirror)
}

impl Shard {
    /// True if the shard has a record of the topic of this note.
    #[doc(hidden)]
    pub fn has_topic_of(&self, note: &NoteKey) -> bool {
        self.values.keys().any(|key| belongs_to_topic_of(key, note))
    }
}

impl Draft<'_> {
    /// Removes the records of an ended topic from this state partition. Either the topics are
    /// [gone](crate::topics::ending) and the mirror has removed its ACLs for the name, or their
    /// stop is complete and they are finished or their source cluster was rebuilt.
    #[doc(hidden)]
    pub fn forget_ended(&mut self, ended: &NoteKey) {
        // The mirror's own state partition has the note. If the note is gone there, the removal is
        // complete, and a record of this name belongs to a new topic.
        if self.mirror(&ended.mirror).is_some() && self.note(ended).is_none() {
            return;
        }

        let keys = self.shard.values.keys().chain(self.latest.keys());
        let keys_of_topic: BTreeSet<_> = keys
            .filter(|key| belongs_to_topic_of(key, ended))
            .cloned()
            .collect();
        for key in keys_of_topic {
            self.put(key, None);
        }
        self.end_early_rescues(&ended.mirror, &ended.topic, None);
        let is_finished = self.is_finished(&ended.mirror, &ended.topic);
        self.remove_notes(|key| {
            (&key.mirror, &key.topic) == (&ended.mirror, &ended.topic)
                && !(is_finished && key.kind.lifetime().outlives_finish())
        });
    }
}
