//! Cleans up after mirrored topics that no longer exist. It finds the state records whose topics
//! are gone, removes the ACLs that the mirror created for those names, and marks the state records
//! as *ended*, which frees the name for a new topic. `domain::topics::ending` decides when a topic
//! counts as gone.
//!
//! # Why ending is safe
//!
//! - No topic is deleted here, and state records end only if the copy is gone. They are needed to
//!   resume, stop or restore that copy.
//! - The topic must be gone in two listings in a row, and again in a request by name.
//! - The state records must not have changed since, or they may be about a new topic.
//! - The ACLs are removed first. After a crash, the state records therefore still list those that
//!   are left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::info;
use truemirror_domain::state_topic::commands::{Commands, Scope};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::ending::{
    has_ended, is_gone, is_kept_copy_gone, waits_for_deleted_copy,
};
use truemirror_domain::topics::fence::FenceKind;
use truemirror_domain::topics::read_only::rule;
use truemirror_kafka::cluster::{Metadata, Topics};

use crate::topics::context::Context;
use crate::topics::discovery::selection::Selection;
use crate::topics::events::{Effect, Effects, Event};
use crate::topics::step_error::StepError;

/// The topics that were gone according to the last metadata of both clusters.
#[derive(Default)]
pub(crate) struct Endings {
    records: BTreeSet<Arc<str>>,
    /// The stored switch and failover commands whose topics were gone at that time.
    commands: BTreeMap<Arc<str>, Commands>,
}

type Records = BTreeMap<Arc<str>, TopicValue>;

/// Keeps only the `records` that must end according to this metadata. `source` is `None` if the
/// source could not be listed.
fn retain_ended(
    context: &Context,
    records: &mut Records,
    source: Option<&Metadata>,
    destination: &Metadata,
) {
    let has_pair = context.pairing.is_some();
    // A rebuilt source has a new cluster ID, and its metadata is not used until an operator accepts
    // that ID. But it cannot have any of the old topics, so they count as gone there. A wrong
    // bootstrap address looks the same. That is safe too, because a state record ends only if the
    // destination topic is gone as well, and forgetting it deletes no data.
    let is_source_rebuilt = has_pair && context.source.is_replaced();

    let notes = context.states.model().unmirrored(&context.mirror);

    records.retain(|name, record| {
        // `None` if it is unknown whether the source has the topic, and `Some(None)` if it has not.
        let original = match source {
            Some(listing) => Some(listing.id_of(name)),
            None => is_source_rebuilt.then_some(None),
        };
        let copy = destination.id_of(name);
        let first_state = context.partition(name, 0).unwrap_or_default().state;

        let kept_copy_note = notes.get(name).filter(|note| note.hides_records());

        // Each of the three cases requires that the copy is gone.
        has_ended(record, original, copy, has_pair)
            || kept_copy_note.is_some_and(|note| is_kept_copy_gone(note, copy, has_pair))
            || (has_pair && waits_for_deleted_copy(record, first_state, copy))
    });
}

impl Endings {
    /// True if the topic is gone and its cleanup is not complete, so that the mirror must not work
    /// on this name now.
    pub(crate) fn has(&self, context: &Context, name: &Arc<str>) -> bool {
        self.records.contains(name) || context.has_ended(name)
    }

    /// Handles fresh metadata for all topics of both clusters. A broker with stale metadata can
    /// omit a topic, so a topic ends only if it is missing twice in a row.
    pub(crate) fn on_listed(
        &mut self,
        context: &Arc<Context>,
        source: Option<&Metadata>,
        destination: &Metadata,
        effects: &mut Effects,
    ) {
        self.forget_commands(context, destination, effects);

        let mut records = context.states.model().all_topics(&context.mirror);
        retain_ended(context, &mut records, source, destination);
        let gone_last_time =
            std::mem::replace(&mut self.records, records.keys().cloned().collect());

        // Ask for an early round, which brings the second listing.
        if !records.is_empty() {
            effects.push(Effect::Retry);
        }
        records.retain(|name, _| gone_last_time.contains(name) && !context.has_ended(name));
        if context.coordinates() && !records.is_empty() {
            let context = Arc::clone(context);
            let has_source = source.is_some();
            effects.push(Effect::run(async move {
                Event::Written {
                    succeeded: end(&context, records, has_source).await.is_ok(),
                }
            }));
        }
    }

    /// Ends the partition states of the topics that the configuration has excluded before they were
    /// ever mirrored, usually because they have failed. The mirror has changed nothing in such a
    /// topic, and compares it again if it is selected again.
    pub(crate) fn end_excluded(
        context: &Arc<Context>,
        selection: &Selection,
        effects: &mut Effects,
    ) {
        if !context.coordinates() {
            return;
        }

        // A topic gets its state record before the mirror changes anything in it. Without one,
        // there is no config or ACL to restore.
        let model = context.states.model();
        let partitions = model.pick_partitions(&context.mirror, |_| Some(()));
        let names = partitions.into_keys().map(|key| key.partition.topic);
        let excluded: Vec<_> = BTreeSet::from_iter(names)
            .into_iter()
            .filter(|name| selection.is_outside(name) && context.record(name).is_none())
            .filter(|name| !context.has_ended(name))
            .map(|name| (name, None))
            .collect();
        if excluded.is_empty() {
            return;
        }

        let context = Arc::clone(context);
        effects.push(Effect::run(async move {
            let ended = context.states.end_topics(&context.mirror, excluded).await;
            Event::Written {
                succeeded: ended.is_ok(),
            }
        }));
    }

    /// Removes the stored switch and failover commands of topics that no longer exist. Such a
    /// command applies to the destination topic that it made writable. It therefore survives a
    /// rebuild of the other cluster, and is removed only when that topic is missing from the
    /// metadata twice in a row, and again in a request by name. The code that plans the direction
    /// of mirroring already ignores it after the first time.
    fn forget_commands(
        &mut self,
        context: &Arc<Context>,
        destination: &Metadata,
        effects: &mut Effects,
    ) {
        let mut obsolete = BTreeMap::new();
        for (scope, commands) in context.states.model().commands(&context.mirror) {
            // A topic with a state record is in use, or has yet to end.
            if let Scope::Topic(name) = scope
                && context.record(&name).is_none()
                && is_obsolete(&name, &commands, destination)
            {
                obsolete.insert(name, commands);
            }
        }

        let gone_last_time = std::mem::replace(&mut self.commands, obsolete.clone());
        obsolete.retain(|name, commands| gone_last_time.get(name) == Some(commands));
        if context.coordinates() && !obsolete.is_empty() {
            let context = Arc::clone(context);
            effects.push(Effect::run(async move {
                Event::Written {
                    succeeded: forget(&context, obsolete).await.is_ok(),
                }
            }));
        }
    }
}

/// An entry without a command of this site has not made this cluster active, so it may go even if
/// its topic exists.
fn is_obsolete(topic: &str, commands: &Commands, destination: &Metadata) -> bool {
    commands.own.is_none() || is_gone(commands.topic_id, destination.id_of(topic))
}

/// Removes the stored commands whose topics are gone, and not just hidden from truemirror.
async fn forget(
    context: &Context,
    mut obsolete: BTreeMap<Arc<str>, Commands>,
) -> Result<(), StepError> {
    let names = Topics::Named(obsolete.keys().cloned().collect());
    let destination = context.destination.refresh(names).await?;
    obsolete.retain(|name, commands| is_obsolete(name, commands, &destination));

    let states = &context.states;
    Ok(states.forget_commands(&context.mirror, obsolete).await?)
}

/// Marks the state records as ended if both clusters confirm that their topics are gone.
async fn end(context: &Context, mut records: Records, has_source: bool) -> Result<(), StepError> {
    // A Metadata response for all topics also leaves out those that truemirror is not authorized to
    // see. A request by name distinguishes them from deleted ones.
    let names = Topics::Named(records.keys().cloned().collect());
    let source = if has_source {
        Some(context.source.refresh(names.clone()).await?)
    } else {
        None
    };
    let destination = context.destination.refresh(names).await?;
    retain_ended(context, &mut records, source.as_deref(), &destination);

    // A state record that has changed meanwhile may be about a new topic of the same name, so it is
    // kept.
    let _lock = context.fences.exclusive_lock().await;
    let (_, current) = context.states.records_here(&context.mirror).await?;
    records.retain(|name, record| current.get(name) == Some(record));
    remove_denials(context, &records).await?;

    let epochs = records
        .iter()
        .map(|(name, record)| (Arc::clone(name), Some(record.state_epoch)));
    context
        .states
        .end_topics(&context.mirror, epochs.collect())
        .await?;

    for topic in records.keys() {
        info!(
            mirror = %context.mirror, %topic,
            "the mirrored topic no longer exists: truemirror will treat a topic with this name as \
             a new topic"
        );
    }
    Ok(())
}

/// Removes the deny ACLs that the mirror created for these topics. Kafka keeps the ACLs of a
/// deleted topic, and they would deny access to the next topic of the same name.
async fn remove_denials(context: &Context, records: &Records) -> Result<(), StepError> {
    let topics = Vec::from_iter(records.keys().cloned());
    for kind in FenceKind::ALL {
        context.fences.remove_acls(kind, &topics).await?;
    }

    // On the source, only the fence of a switch that the state record lists is removed. An
    // identical ACL on another topic may belong to an administrator.
    let switched = records
        .iter()
        .filter(|(_, record)| record.write_fences.at_source.is_some());
    let rules: Vec<_> = switched.map(|(name, _)| rule(name)).collect();
    Ok(context.source_denials().remove(&rules).await?)
}
