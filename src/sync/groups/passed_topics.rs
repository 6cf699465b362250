//! Offset sync normally waits until the records written before an offset are mirrored. If a topic
//! lags for too long, it is *passed*: offsets are synced without waiting for it, so a failover may
//! lose an application's output there. This file keeps a note for each such topic, so that `status`
//! and `failover` can name it. `commit_wait` decides which topics these are.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::Unavailable;
use truemirror_domain::state_topic::notes::{Note, NoteKind};

use crate::jobs::context::MirrorContext;

type TopicNames = BTreeSet<Arc<str>>;

/// The topics whose notes this process has written, or has found in the state topic.
#[derive(Debug, Default)]
pub(super) struct PassedTopics {
    /// The topics that certainly have a note.
    written: TopicNames,
    /// The topics that may have a note. They are tracked here because this process's view of the
    /// state topic can lag.
    possible: TopicNames,
    /// The topics whose notes this process is responsible for. It removes a note once it has seen
    /// the topic catch up.
    adopted: TopicNames,
}

impl PassedTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.possible.is_empty()
    }

    /// Takes responsibility for the notes that an earlier process or period of mirroring has left,
    /// except those of the `left_out` topics. Returns the topics that it has added.
    pub(super) fn adopt(&mut self, context: &MirrorContext, left_out: &TopicNames) -> TopicNames {
        // A topic that is no longer mirrored keeps its note for the operator, so stop tracking it.
        for known in [&mut self.written, &mut self.possible, &mut self.adopted] {
            known.retain(|topic| !left_out.contains(topic));
        }

        // Until the state topic has been read completely, a note may be known while the partitions
        // of its topic are not.
        let model = context.states.model();
        if !model.is_loaded() {
            return TopicNames::new();
        }

        let mut new = model.noted_topics(NoteKind::CommitsAhead, &context.mirror);
        new.retain(|topic| !left_out.contains(topic) && !self.adopted.contains(topic));

        self.possible.extend(new.iter().cloned());
        self.adopted.extend(new.iter().cloned());
        new
    }

    /// Writes and removes notes, so that exactly the `passed` topics have one. After an error, the
    /// caller must not commit offsets that have not waited for these topics.
    pub(super) async fn record(
        &mut self,
        context: &MirrorContext,
        passed: &TopicNames,
    ) -> Result<(), Unavailable> {
        let MirrorContext { mirror, states, .. } = context;

        let new = Vec::from_iter(passed - &self.written);
        if !new.is_empty() {
            self.possible.extend(new.iter().cloned());
            self.adopted.extend(new.iter().cloned());
            states.set_notes(mirror, new, Note::CommitsAhead).await?;
        }
        self.written.clone_from(passed);

        let reached = Vec::from_iter(&self.possible - passed);
        if !reached.is_empty() {
            states
                .remove_notes(mirror, reached, NoteKind::CommitsAhead)
                .await?;
        }
        self.possible.clone_from(passed);
        Ok(())
    }
}
