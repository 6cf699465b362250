//! `truemirror finish` ends the mirroring of a topic permanently. This file detects that the source
//! later has a new topic of the same name, and has it mirrored if the destination has no topic of
//! that name. An existing destination topic may be in production, so only an operator can start
//! mirroring into it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::info;
use truemirror_domain::shard::UnmirroredChange;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::unmirrored::{Unmirrored, UnmirroredCause};
use truemirror_domain::topics::unmirrored::is_new_topic;
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::Metadata;

use crate::topics::context::Context;
use crate::topics::discovery::selection::Selection;
use crate::topics::events::{Effect, Effects, Event};
use crate::topics::step_error::StepError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Stores the IDs of the topics that both clusters have under the name when `truemirror finish`
    /// takes effect. A different ID later reveals a new topic.
    Note(BySide<TopicId>),
    /// Lets the mirror treat the new source topic like any other new topic.
    Resume,
}

/// The steps that were due according to the previous metadata. A lagging broker can return stale
/// metadata, so a step is taken only if it is due twice in a row.
#[derive(Debug, Default)]
pub(crate) struct FinishedNames(BTreeMap<Arc<str>, Step>);

impl FinishedNames {
    /// Handles fresh metadata for all topics of both clusters. Only the process that coordinates
    /// the mirror may call this.
    pub(crate) fn review(
        &mut self,
        context: &Arc<Context>,
        selection: &Selection,
        listings: BySide<&Metadata>,
        effects: &mut Effects,
    ) {
        let mut steps = due_steps(context, selection, listings);
        let before = std::mem::replace(&mut self.0, steps.clone());
        if !steps.is_empty() {
            effects.push(Effect::Retry);
        }

        steps.retain(|name, step| before.get(name) == Some(step));
        if !steps.is_empty() {
            let context = Arc::clone(context);
            effects.push(Effect::run(async move {
                Event::Written {
                    succeeded: take_steps(&context, steps).await.is_ok(),
                }
            }));
        }
    }
}

fn due_steps(
    context: &Context,
    selection: &Selection,
    listings: BySide<&Metadata>,
) -> BTreeMap<Arc<str>, Step> {
    let model = context.states.model();
    let finished = model.finished(&context.mirror);
    if finished.is_whole_mirror || finished.is_empty() {
        return BTreeMap::new();
    }

    let notes = model.unmirrored(&context.mirror);
    let winding_down = model.winding_down(&context.mirror);
    let step_of = |name: &Arc<str>| {
        let ids = listings.map(|listing| listing.id_of(name));
        let Some(note) = notes.get(name) else {
            return Some(Step::Note(ids.map(Option::unwrap_or_default)));
        };

        let is_due = is_new_topic(note.ids.source, ids.source)
            && ids.destination.is_none()
            && selection.filter().matches(name);
        is_due.then_some(Step::Resume)
    };

    let names = finished
        .topics
        .into_keys()
        .filter(|name| !winding_down.contains(name));
    names
        .filter_map(|name| step_of(&name).map(|step| (name, step)))
        .collect()
}

async fn take_steps(context: &Context, steps: BTreeMap<Arc<str>, Step>) -> Result<(), StepError> {
    let (states, mirror) = (&context.states, &context.mirror);
    let mut notes = Vec::new();
    let mut new_topics = Vec::new();
    for (topic, step) in steps {
        match step {
            Step::Note(ids) => {
                let note = Unmirrored {
                    cause: UnmirroredCause::Finished,
                    since_ms: (context.wall_clock_ms)(),
                    ids,
                };
                notes.push(UnmirroredChange {
                    topic,
                    state_epoch: None,
                    note: Some(note),
                });
            }
            Step::Resume => new_topics.push(topic),
        }
    }

    states.change_unmirrored(mirror, notes).await?;
    for topic in states.resume_finished(mirror, new_topics).await? {
        info!(
            %mirror, %topic,
            "{} has a new topic with the name of a finished one; it is treated like any new topic",
            context.source.name()
        );
    }
    Ok(())
}
