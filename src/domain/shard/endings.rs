//! Removes all state topic records about a topic that has *ended*, so that its name is free for a
//! new topic. A topic ends when it is gone from the clusters, or when its mirroring has stopped and
//! will not start again. The caller decides that, and first writes a note of the kind `Ended` for
//! the topic.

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
    /// True if this state topic partition has a state record of the topic that the note is about.
    pub fn has_topic_of(&self, note: &NoteKey) -> bool {
        self.values.keys().any(|key| belongs_to_topic_of(key, note))
    }
}

impl Draft<'_> {
    /// Removes the state records of an ended topic from this state topic partition. Called in two
    /// cases:
    ///
    /// - The topic is [gone](crate::topics::ending) from the clusters, and the mirror has removed
    ///   the ACLs that it had created for that name.
    /// - Mirroring of the topic has stopped completely, and either `truemirror finish` has ended it
    ///   or the source cluster was rebuilt.
    pub fn forget_ended(&mut self, ended: &NoteKey) {
        // The state records of a topic are spread over several partitions. The `Ended` note is in
        // the one that has the mirror's own state record, and is removed last. If it is gone there,
        // the removal is complete, and a state record with this name belongs to a new topic.
        if self.mirror(&ended.mirror).is_some() && self.note(ended).is_none() {
            return;
        }

        for key in self.keys_where(|key| belongs_to_topic_of(key, ended)) {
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
