//! Keeps a note in the state topic that a topic is compacted, or up to which offsets it once was.
//! Each cluster compacts on its own, so their logs can have different holes even after
//! `cleanup.policy` has changed. The note tells later log comparisons not to count those holes as
//! divergence.

use std::sync::Arc;

use tracing::info;
use truemirror_coordinator::compaction_notes;
use truemirror_domain::records::compaction::CompactionNotes;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::compaction::Compaction;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::types::TopicId;
use truemirror_kafka::offsets::OffsetKind;

use super::context::Context;
use super::step_error::StepError;

/// Opens the note of a compacted source topic. Must happen before the destination topic becomes
/// compacted too.
pub(super) async fn note_compaction(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
) -> Result<(), StepError> {
    let note = Note::Compacted(Compaction::open(ids));
    context.set_note(topic, note).await
}

/// Closes an open note. Must happen after the leaders on both clusters have turned compaction off,
/// so that no cleaner touches later offsets.
pub(super) async fn note_end_of_compaction(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
) -> Result<(), StepError> {
    let mirror = &context.mirror;
    let note = context
        .states
        .note_here(mirror, NoteKind::Compacted, Arc::clone(topic));
    let note = match note.await? {
        Some(Note::Compacted(note)) if note.is_open() => note,
        _ => return Ok(()),
    };

    // Both topics were created again since, so no log has the holes that the note explains.
    if !note.is_about(ids) {
        return context.remove_note(topic, NoteKind::Compacted).await;
    }

    // A partition without a leader must not delay mirroring of the others. The note then stays open
    // until the overrides are next applied. That is harmless: comparisons only accept more holes
    // meanwhile.
    let requests = &context.requests;
    let ends = requests.ends(&context.source, topic, OffsetKind::HighWatermark);
    let Ok(ends) = ends.await else {
        return Ok(());
    };

    let closed = Note::Compacted(Compaction::closed(ends, ids));
    context.set_note(topic, closed).await?;
    info!(
        %mirror, %topic,
        "topic is no longer compacted: holes below its current end offsets do not count as \
         differences"
    );
    Ok(())
}

/// The notes about the topics with these ids.
pub(super) fn notes(context: &Context, topic: &Arc<str>, ids: BySide<TopicId>) -> CompactionNotes {
    let here = context.states.model();
    compaction_notes(&context.mirror, here, context.upstream.model(), topic, ids)
}
