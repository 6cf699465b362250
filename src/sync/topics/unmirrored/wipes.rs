//! Keeps the note that the source looks wiped up to date, along with the notes from which that is
//! decided. `domain::topics::wipe` has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::warn;
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::unmirrored::{Unmirrored, UnmirroredCause, Wipe};
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::topics::unmirrored::{Original, Survivor};
use truemirror_domain::topics::wipe::{Presence, SourceTopic, SourceTopics, WipeChange};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::Metadata;

use crate::topics::context::Context;
use crate::topics::events::{Effect, Effects, Event};

/// A topic of which the destination has a standby copy.
pub(crate) struct CopiedTopic<'r> {
    pub(crate) name: &'r Arc<str>,
    pub(crate) copied_from: TopicId,
    pub(crate) original: Original,
    pub(crate) note: Option<&'r Unmirrored>,
    /// An operator has confirmed that the topic was deleted on purpose.
    pub(crate) is_acknowledged: bool,
}

impl CopiedTopic<'_> {
    fn presence(&self) -> Presence {
        let deletion = self
            .note
            .filter(|note| note.cause == UnmirroredCause::Deleted);

        match (self.original, deletion) {
            // A name that is used again after an ordinary deletion is no loss.
            (Original::Listed(_), Some(_)) => Presence::Present,
            (Original::Listed(id), None) if is_gone(self.copied_from, Some(id)) => {
                Presence::Recreated
            }
            (Original::Listed(_), None) => Presence::Present,
            (Original::Absent, None) | (_, Some(_)) if self.is_acknowledged => {
                Presence::Acknowledged
            }
            (_, Some(note)) => Presence::Deleted(note.since_ms),
            (Original::Absent, None) => Presence::Absent,
            (Original::Unknown, None) => Presence::Unlisted,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Wipes {
    /// The last listing looked like a wipe that the state topic does not have yet. A lagging broker
    /// can show an old state, so it is noted only when two listings in a row show it.
    is_unnoted: bool,
}

impl Wipes {
    /// New topics must wait until a wipe is noted, or they would be recorded and mistaken for
    /// survivors.
    pub(crate) const fn holds_back_new_topics(&self) -> bool {
        self.is_unnoted
    }

    /// Starts writing the notes that must change. Returns the evidence that the source was not
    /// wiped.
    pub(crate) fn review(
        &mut self,
        context: &Arc<Context>,
        source: &Metadata,
        copied: &[CopiedTopic<'_>],
        effects: &mut Effects,
    ) -> Survivor {
        let model = context.states.model();
        let first_seen = model.note_values::<kinds::FirstSeen>(&context.mirror);
        if context.coordinates() {
            effects.extend(update_topic_notes(context, copied, &first_seen));
        }

        let topics = source_topics(context, source, copied, &first_seen);
        let noted = model.wipe(&context.mirror);
        let change = match &noted {
            Some(wipe) if is_back(wipe, source) => Some(WipeChange::End),
            _ => topics.wipe_change(noted.as_ref().map(|wipe| wipe.extent)),
        };

        let was_unnoted = self.is_unnoted;
        self.is_unnoted = matches!(change, Some(WipeChange::Note { .. }));
        let looks_wiped = noted.is_some() || self.is_unnoted;
        if let Some(change) = change {
            effects.push(Effect::Retry);
            let is_confirmed = was_unnoted || change == WipeChange::End;
            if is_confirmed && context.coordinates() {
                effects.push(Effect::run(write(Arc::clone(context), change)));
            }
        }

        if looks_wiped {
            Survivor::None
        } else {
            topics.survivor
        }
    }
}

fn is_back(wipe: &Wipe, source: &Metadata) -> bool {
    let mut ids = source.topics.values().map(|topic| topic.topic_id);
    ids.any(|id| !id.is_zero() && wipe.topics.contains(&id))
}

fn source_topics(
    context: &Context,
    source: &Metadata,
    copied: &[CopiedTopic<'_>],
    first_seen: &BTreeMap<Arc<str>, i64>,
) -> SourceTopics {
    let now_ms = (context.wall_clock_ms)();
    let topics = copied.iter().map(|topic| SourceTopic {
        name: Arc::clone(topic.name),
        id: topic.copied_from,
        first_seen_ms: first_seen.get(topic.name).copied().unwrap_or(now_ms),
        presence: topic.presence(),
    });

    let model = context.states.model();
    let pair = context.pairing.as_ref().map(|pairing| pairing.records());
    SourceTopics {
        topics: topics.collect(),
        survivor: model.listed_survivor(&context.mirror, pair, source),
        mirror_began_ms: first_seen.values().copied().min().unwrap_or(now_ms),
        now_ms,
    }
}

/// Notes when new topics were first seen. Also removes the acknowledgement of a topic that turns
/// out to exist, because it would hide that topic's loss in a later wipe.
fn update_topic_notes(
    context: &Arc<Context>,
    copied: &[CopiedTopic<'_>],
    first_seen: &BTreeMap<Arc<str>, i64>,
) -> Option<Effect> {
    let mut new = Vec::new();
    let mut existing = Vec::new();
    for topic in copied {
        let name = || Arc::clone(topic.name);
        if !first_seen.contains_key(topic.name) && context.record(topic.name).is_some() {
            new.push(name());
        }
        if topic.is_acknowledged && topic.original == Original::Listed(topic.copied_from) {
            existing.push(name());
        }
    }
    if new.is_empty() && existing.is_empty() {
        return None;
    }

    let context = Arc::clone(context);
    Some(Effect::run(async move {
        let (states, mirror) = (&context.states, &context.mirror);
        let now_ms = (context.wall_clock_ms)();
        let written = tokio::try_join!(
            states.decide(mirror, move |draft, mirror| draft
                .note_first_seen(mirror, new, now_ms)),
            states.remove_notes(mirror, existing, NoteKind::Acknowledged)
        );
        Event::Written {
            succeeded: written.is_ok(),
        }
    }))
}

async fn write(context: Arc<Context>, change: WipeChange) -> Event {
    let mirror = &context.mirror;
    let has_begun = change != WipeChange::End;
    let changing = context.states.decide(mirror, move |draft, mirror| {
        draft.change_wipe(mirror, change)
    });
    let succeeded = changing.await.is_ok();

    if succeeded && has_begun {
        warn!(
            %mirror,
            "{} has lost all or most of the mirrored topics, so it may have been wiped. Their \
             copies on {} do not expire; for the next step, run: truemirror status",
            context.source.name(),
            context.destination.name()
        );
    }
    Event::Written { succeeded }
}
