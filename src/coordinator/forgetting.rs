//! Cleans up the state topic after a mirror is deleted or a topic is no longer mirrored.
//!
//! Other code first records the deletion in the state topic: it sets `deleting` in the mirror's
//! state record, or writes an `Ended` record for the topic. After a short delay, each process
//! removes the matching state records from those partitions of the state topic that it writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::shard::Shard;
use truemirror_domain::state_topic::notes::{NoteKey, NoteKind};
use truemirror_domain::state_topic::route;

use super::Coordinators;
use super::actor::{Decision, Request};

/// The delay between the mark and the removal. All processes must see the mark first, or they would
/// write the removed state records again.
pub(super) const FORGET_PAUSE: Duration = Duration::from_secs(2);

/// A mirror or a topic that is marked for removal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Marked {
    Mirror(Arc<str>),
    Topic(NoteKey),
}

impl Marked {
    fn is_in(&self, shard: &Shard) -> bool {
        match self {
            Self::Mirror(mirror) => shard.states().any(|(key, _)| key.mirror() == Some(mirror)),
            Self::Topic(note) => shard.has_topic_of(note),
        }
    }
}

impl Coordinators {
    fn marked(&self) -> BTreeSet<Marked> {
        let mut marked = BTreeSet::new();
        for (mirror, value) in self.model.mirrors() {
            let ended = self
                .model
                .noted_topics(NoteKind::Ended, &mirror)
                .into_iter();
            marked.extend(ended.map(|topic| Marked::Topic(NoteKind::Ended.of(&mirror, &topic))));
            if value.deleting {
                marked.insert(Marked::Mirror(mirror));
            }
        }
        marked
    }

    /// Removes the records of everything that has been marked for at least [`FORGET_PAUSE`].
    /// `first_seen` tracks when this process first saw each mark. Returns true while any mark
    /// exists.
    pub(super) fn forget_marked(
        &self,
        own: &BTreeSet<i32>,
        first_seen: &mut BTreeMap<Marked, Instant>,
    ) -> bool {
        let marks = self.marked();
        first_seen.retain(|marked, _| marks.contains(marked));

        for marked in marks {
            let seen_at = first_seen
                .entry(marked.clone())
                .or_insert_with(Instant::now);
            if seen_at.elapsed() >= FORGET_PAUSE {
                self.forget(&marked, own);
            }
        }
        !first_seen.is_empty()
    }

    /// Queues the removal in our `own` partitions of the state topic. The partition that has the
    /// mark comes last. So the mark stays until all other state records are gone, and after a crash
    /// another process continues the removal. Only records of the state topic are removed, never a
    /// topic or its data.
    fn forget(&self, marked: &Marked, own: &BTreeSet<i32>) {
        let (Marked::Mirror(mirror) | Marked::Topic(NoteKey { mirror, .. })) = marked;
        let mark_partition = route::of_mirror(mirror, self.parts.topic.partitions);
        let mut due = self.model.shards_where(|shard| marked.is_in(shard));
        due.remove(&mark_partition);
        if due.is_empty() {
            due.insert(mark_partition);
        }

        let shards = self.shards.borrow();
        for shard in due.intersection(own).filter_map(|index| shards.get(index)) {
            let marked = marked.clone();
            let removal = Decision(Box::new(move |draft| {
                match &marked {
                    Marked::Mirror(mirror) => draft.forget_mirror(mirror),
                    Marked::Topic(note) => draft.forget_ended(note),
                }
                // Nobody waits for a reply.
                Box::new(|| {})
            }));
            // If the queue is full, the next call retries.
            let _sent = shard.requests.try_send(Request::Decide(removal));
        }
    }
}
