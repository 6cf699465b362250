//! Detects topics that are no longer mirrored, because the source has deleted or recreated them, or
//! the configuration no longer selects them. Their copies are kept.
//!
//! ```text
//! two listings, the selection --> note "unmirrored" --> read the copy --> outlook
//!                                   --> fresh facts --> gate --> delete --> end the state records
//! ```
//!
//! 1. `domain::topics::unmirrored` tells the three causes apart, and this file writes a note with
//!    the cause. The topic's other state records stay as they are. No topic counts as deleted while
//!    `wipes` says that the source looks wiped.
//! 2. The read model leaves such a topic out of `topics` and `partitions_of`, and the planner
//!    leaves it out of its plan. So no rule needs a case for it. `all_topics` has it, for the code
//!    that owns its configs and ACLs.
//! 3. `kept_copies` reads the copy of a deleted or recreated topic, and `domain::topics::kept_copy`
//!    decides its outlook. The comment of `kept_copies` explains why a removal is safe.
//! 4. Once the copy is gone, `endings` removes the state records, and the name is free for a new
//!    topic.

pub(super) mod endings;
pub(super) mod finished_names;
mod wipes;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::{info, warn};
use truemirror_config::OnUnselected;
use truemirror_coordinator::Pairing;
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::shard::UnmirroredChange;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::unmirrored::{Unmirrored, UnmirroredCause};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::ending::{is_gone, is_kept_copy_gone};
use truemirror_domain::topics::unmirrored::{Original, StandbyTopic, Survivor};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::Metadata;

use self::wipes::{CopiedTopic, Wipes};
use super::context::Context;
use super::discovery::selection::Selection;
use super::events::{Effect, Effects, Event};
use crate::jobs::source_topics::topic_ids;

/// The source's metadata, with the recorded topics that the source has reported as unknown when
/// asked by name (`absent`). A topic that is only missing from the metadata may still exist, if
/// truemirror is not authorized to describe it.
#[derive(Clone, Copy)]
pub(super) struct SourceTopics<'s> {
    pub(super) listing: &'s Metadata,
    pub(super) absent: &'s BTreeSet<Arc<str>>,
}

impl SourceTopics<'_> {
    fn original(self, name: &str) -> Original {
        match self.listing.id_of(name) {
            Some(id) => Original::Listed(id),
            None if self.absent.contains(name) => Original::Absent,
            None => Original::Unknown,
        }
    }
}

/// A topic whose clients use the source, so that the destination has only a standby copy.
struct StandbyCopy {
    /// The ids of the source topic and of its copy. `None` unless the state records say which topic
    /// was copied, and the destination still has that copy.
    ids: Option<BySide<TopicId>>,
    /// True if the configuration no longer selects the topic.
    is_deselected: bool,
}

/// The findings from the last listing of both clusters. A lagging broker can show an old state, so
/// a topic counts as deleted or recreated only when two listings in a row show it.
#[derive(Debug, Default)]
pub(super) struct UnmirroredTopics {
    /// The topics that are due to get a note, or a note with a different cause.
    unnoted: BTreeMap<Arc<str>, UnmirroredCause>,
    wipes: Wipes,
}

impl UnmirroredTopics {
    /// Returns the topics that must be neither mirrored nor reconciled. A recreated topic is
    /// included even before it has its note: old brokers serve fetches by topic name, and would
    /// return the new topic's records.
    pub(super) fn set_aside(&self, context: &Context) -> BTreeSet<Arc<str>> {
        let mut topics = context.states.model().hidden_topics(&context.mirror);
        let recreated = self
            .unnoted
            .iter()
            .filter(|(_, cause)| **cause == UnmirroredCause::Recreated);
        topics.extend(recreated.map(|(name, _)| Arc::clone(name)));
        topics
    }

    /// True for a topic that is about to get a note. The caller must not fail it for being missing
    /// from the source.
    pub(super) fn awaits_note(&self, name: &str) -> bool {
        self.unnoted.contains_key(name)
    }

    /// See [`Wipes::holds_back_new_topics`].
    pub(super) const fn holds_back_new_topics(&self) -> bool {
        self.wipes.holds_back_new_topics()
    }

    /// Examines new metadata of both clusters, and starts writing the notes that must change.
    pub(super) fn review(
        &mut self,
        context: &Arc<Context>,
        selection: &Selection,
        source: Option<SourceTopics<'_>>,
        destination: &Metadata,
        effects: &mut Effects,
    ) {
        let model = context.states.model();
        let records = model.all_topics(&context.mirror);
        let mut notes = model.unmirrored(&context.mirror);
        notes.retain(|_, note| note.hides_records());

        let round = Round {
            context,
            selection,
            source,
            destination,
            records: &records,
            notes: &notes,
            acknowledged: model.noted_topics(NoteKind::Acknowledged, &context.mirror),
        };
        let copies = round.standby_copies();
        let survivor = match source {
            Some(source) => {
                let copied = round.copied_topics(source, &copies);
                self.wipes.review(context, source.listing, &copied, effects)
            }
            None => Survivor::None,
        };

        let before = std::mem::take(&mut self.unnoted);
        let mut changes = Vec::new();
        for (name, copy) in copies {
            let noted = notes.get(&name).map(|note| note.cause);
            let note = copy.and_then(|copy| round.note_for(&name, &copy, survivor));
            let cause = note.map(|note| note.cause);
            if cause == noted {
                continue;
            }

            effects.push(Effect::Retry);
            self.unnoted
                .extend(cause.map(|cause| (Arc::clone(&name), cause)));
            let is_of_listing = matches!(
                cause,
                Some(UnmirroredCause::Deleted | UnmirroredCause::Recreated)
            );
            if !is_of_listing || before.get(&name).copied() == cause {
                let state_epoch = records.get(&name).map(|record| record.state_epoch);
                changes.push(UnmirroredChange {
                    topic: name,
                    state_epoch,
                    note,
                });
            }
        }

        if context.coordinates() && !changes.is_empty() {
            effects.push(Effect::run(write(
                Arc::clone(context),
                changes,
                selection.on_unselected(),
            )));
        }
    }
}

/// The inputs of one call of `review`.
struct Round<'r> {
    context: &'r Arc<Context>,
    selection: &'r Selection,
    source: Option<SourceTopics<'r>>,
    destination: &'r Metadata,
    records: &'r BTreeMap<Arc<str>, TopicValue>,
    notes: &'r BTreeMap<Arc<str>, Unmirrored>,
    acknowledged: BTreeSet<Arc<str>>,
}

impl Round<'_> {
    /// Returns the topics that have a note or may need one. The value is `None` for those that must
    /// not have one.
    fn standby_copies(&self) -> BTreeMap<Arc<str>, Option<StandbyCopy>> {
        let context = self.context;
        let pairing = context.pairing.as_deref();
        let stopped_by_pair = context.stopped_by_pair();
        let plan = LazyCell::new(|| pairing.map(Pairing::plan));

        let unstopped = self
            .records
            .iter()
            .filter(|(_, record)| record.desired != DesiredState::Stopped);
        let lost_since_stop = stopped_by_pair.iter().filter(|(name, ids)| {
            self.source
                .is_some_and(|source| is_gone(ids.source, source.listing.id_of(name)))
        });
        let names: BTreeSet<_> = unstopped
            .map(|(name, _)| name)
            .chain(lost_since_stop.map(|(name, _)| name))
            .chain(self.notes.keys())
            .collect();
        let finished = context.states.model().finished(&context.mirror);

        let mut copies = BTreeMap::new();
        for name in names.into_iter().filter(|name| !finished.has(name)) {
            let record = self.records.get(name);
            let note = self.notes.get(name);
            let is_mirrored = record.is_some_and(|record| record.desired != DesiredState::Stopped);

            // The copy that was kept on the destination is gone too. Skip the topic: `endings`
            // removes its note together with its other state records.
            let is_ending = note.is_some_and(|note| {
                is_kept_copy_gone(note, self.destination.id_of(name), pairing.is_some())
            });
            if is_ending && record.is_some() {
                continue;
            }

            // After a switch or failover, the destination is the topic's standby even before this
            // mirror has begun to copy it. Such a topic can need a note too.
            let awaits_turn = || match plan.as_ref() {
                _ if record.is_some_and(TopicValue::is_unfinished) => false,
                Some(plan) if plan.link == Link::Unreadable => note.is_some(),
                Some(plan) => plan.direction_of(name) == Direction::Source,
                None => false,
            };
            let copy = (is_mirrored || awaits_turn()).then(|| StandbyCopy {
                ids: self.ids_of(name, stopped_by_pair.get(name).copied()),
                is_deselected: if note.is_some() {
                    self.selection.is_outside(name)
                } else {
                    is_mirrored && self.selection.keeps_unselected(name)
                },
            });
            copies.insert(Arc::clone(name), copy);
        }
        copies
    }

    /// Returns those of the `copies` that are still selected, and whose original is known.
    fn copied_topics<'c>(
        &'c self,
        source: SourceTopics<'_>,
        copies: &'c BTreeMap<Arc<str>, Option<StandbyCopy>>,
    ) -> Vec<CopiedTopic<'c>> {
        let topics = copies.iter().filter_map(|(name, copy)| {
            let copy = copy.as_ref().filter(|copy| !copy.is_deselected)?;
            Some(CopiedTopic {
                name,
                copied_from: copy.ids?.source,
                original: source.original(name),
                note: self.notes.get(name),
                is_acknowledged: self.acknowledged.contains(name),
            })
        });
        topics.collect()
    }

    fn ids_of(
        &self,
        name: &Arc<str>,
        stopped_by_pair: Option<BySide<TopicId>>,
    ) -> Option<BySide<TopicId>> {
        let context = self.context;
        let noted = self
            .notes
            .get(name)
            .filter(|note| note.cause != UnmirroredCause::Deselected);
        let record = self.records.get(name);
        let recorded = record.and_then(TopicValue::current_ids);

        // The ids that the reverse mirror has recorded do not apply after an operator has started
        // the topic, which accepts whatever the source has under that name.
        let is_chosen = || {
            context
                .states
                .model()
                .note(&NoteKind::Chosen.of(&context.mirror, name))
                .is_some()
        };
        let of_pair =
            || stopped_by_pair.filter(|_| self.selection.filter().matches(name) && !is_chosen());

        // The ids of a turn are recorded with its config overrides, and never if the source deletes
        // the topic before that. The stored ids are then zero or those of an earlier turn, which is
        // enough for a deletion: the source has no topic to compare them with. Records that were
        // not mirrored keep the destination topic from expiring, as they do in any copy.
        let is_deleted = self
            .source
            .is_some_and(|source| source.original(name) == Original::Absent);
        let of_begun_turn = record
            .filter(|record| is_deleted && record.desired != DesiredState::Stopped)
            .map(topic_ids);

        let ids = noted
            .map(|note| note.ids)
            .or(recorded)
            .or_else(of_pair)
            .or(of_begun_turn)?;
        let copy = self
            .destination
            .id_of(name)
            .filter(|id| ids.destination.may_be(*id))?;
        Some(BySide {
            destination: copy,
            ..ids
        })
    }

    fn note_for(
        &self,
        name: &Arc<str>,
        copy: &StandbyCopy,
        survivor: Survivor,
    ) -> Option<Unmirrored> {
        let topic = StandbyTopic {
            is_deselected: copy.is_deselected,
            copied_from: copy.ids.map(|ids| ids.source),
            original: self
                .source
                .map_or(Original::Unknown, |source| source.original(name)),
            survivor,
            is_acknowledged: self.acknowledged.contains(name),
            noted: self.notes.get(name).map(|note| note.cause),
        };
        Some(Unmirrored {
            cause: topic.cause()?,
            since_ms: (self.context.wall_clock_ms)(),
            ids: copy.ids.unwrap_or_default(),
        })
    }
}

async fn write(
    context: Arc<Context>,
    changes: Vec<UnmirroredChange>,
    on_unselected: OnUnselected,
) -> Event {
    let mirror = &context.mirror;
    if context
        .states
        .change_unmirrored(mirror, changes.clone())
        .await
        .is_err()
    {
        return Event::Written { succeeded: false };
    }

    let source = context.source.name();
    let destination = context.destination.name();
    for UnmirroredChange { topic, note, .. } in changes {
        match note.map(|note| note.cause) {
            Some(UnmirroredCause::Deleted) => info!(
                %mirror, %topic,
                "the topic was deleted on {source}, so it is no longer mirrored; {destination} \
                 keeps its copy"
            ),
            Some(UnmirroredCause::Recreated) => info!(
                %mirror, %topic,
                "the topic was deleted and recreated on {source}; {destination} has the old records"
            ),
            Some(UnmirroredCause::Deselected) => {
                let message = format!(
                    "mirror.topics does not select the topic, so it is no longer mirrored. It \
                     stays read-only on {destination}: select it again to continue, or make it \
                     writable with truemirror failover --topics"
                );
                match on_unselected {
                    OnUnselected::Keep => warn!(%mirror, %topic, "{message}"),
                    OnUnselected::Stop => info!(%mirror, %topic, "{message}"),
                }
            }
            Some(UnmirroredCause::Finished) | None => {}
        }
    }
    Event::Written { succeeded: true }
}
