//! Keeps a note about a topic's compaction. The note is *open* while the topic is compacted. When
//! compaction is turned off, it is *closed* with the offsets up to which the topic may have been
//! compacted.
//!
//! Each cluster compacts on its own, so the two logs can be missing different offsets even after
//! `cleanup.policy` has changed. The note tells later log comparisons not to count that as
//! divergence.

use std::sync::Arc;

use tracing::info;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::compaction::Compaction;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::types::TopicId;
use truemirror_kafka::offsets::OffsetKind;

use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// Opens the note of a compacted source topic. Must happen before the destination topic becomes
/// compacted too.
pub(crate) async fn note_compaction(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
) -> Result<(), StepError> {
    let note = Note::Compacted(Compaction::open(ids));
    context.set_note(topic, note).await
}

/// Closes an open note. Must happen after the leaders on both clusters have turned compaction off,
/// so that no cleaner touches later offsets.
pub(crate) async fn note_end_of_compaction(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
) -> Result<(), StepError> {
    let mirror = &context.mirror;
    let note = match context.read_note(topic, NoteKind::Compacted).await? {
        Some(Note::Compacted(note)) if note.is_open() => note,
        _ => return Ok(()),
    };

    // Both topics have been recreated since the note was written, so it applies to neither log.
    if !note.is_about(ids) {
        return context.remove_note(topic, NoteKind::Compacted).await;
    }

    // A partition without a leader must not delay mirroring of the others. If the end offsets
    // cannot be read, the note stays open until the topic's config overrides are next applied. That
    // is harmless: comparisons only tolerate more missing offsets meanwhile.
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
