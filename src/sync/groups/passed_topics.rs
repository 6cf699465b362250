//! Offset sync normally waits until the records written before an offset are mirrored. If a topic
//! lags for too long, it is *passed*: offsets are synced without waiting for it, so a failover may
//! lose an application's output there. This file keeps a note in the state topic for each such
//! topic, so that `status` and `failover` can name it. `commit_wait` decides which topics these
//! are.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::Unavailable;
use truemirror_domain::state_topic::notes::{Note, NoteKind};

use crate::jobs::context::MirrorContext;

type TopicNames = BTreeSet<Arc<str>>;

/// The notes that this process has written or taken over.
#[derive(Debug, Default)]
pub(super) struct PassedTopics {
    /// The state topic surely has these notes.
    written: TopicNames,
    /// The state topic may have these notes. The read model can be behind.
    possible: TopicNames,
    /// The topics whose notes this process now maintains from its own marks.
    adopted: TopicNames,
}

impl PassedTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.possible.is_empty()
    }

    /// Takes over the notes of an earlier process or period of mirroring, except those of the
    /// `left_out` topics. Returns their topics.
    pub(super) fn adopt(&mut self, context: &MirrorContext, left_out: &TopicNames) -> TopicNames {
        // A topic that was stopped keeps its note for the operator.
        for known in [&mut self.written, &mut self.possible, &mut self.adopted] {
            known.retain(|topic| !left_out.contains(topic));
        }

        // A partially loaded model may be missing the partitions of a noted topic.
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

    /// Makes exactly these topics have the note. After an error, no offset that passes them may be
    /// committed.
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
