//! Keeps a note in the state topic for each topic whose copy can lack the output of a written
//! commit. `status` and `failover` name these topics. Must not decide which topics these are.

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
    /// The notes of these topics follow from the marks of this process.
    adopted: TopicNames,
}

impl PassedTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.possible.is_empty()
    }

    /// Takes over the notes of an earlier process or turn, except those of the `left_out` topics.
    /// Returns their topics.
    pub(super) fn adopt(&mut self, context: &MirrorContext, left_out: &TopicNames) -> TopicNames {
        // A topic that was stopped keeps its note for the operator.
        for known in [&mut self.written, &mut self.possible, &mut self.adopted] {
            known.retain(|topic| !left_out.contains(topic));
        }

        // A model that is read only in part can lack the partitions of a noted topic.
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

    /// Gives the note to exactly these topics. After an error no commit may pass their marks.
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
