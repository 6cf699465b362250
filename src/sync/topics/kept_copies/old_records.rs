//! When a source topic is recreated, the records of its kept copy are saved to a rescue topic
//! before the copy is deleted. This file deletes those rescue topics once `keep_deleted` has
//! passed, unless a group is reading them or a client has written to them. No other rescue topic
//! expires.
//!
//! # Why a deletion is safe
//!
//! - The topic's note says that it has only records which the active cluster had and deleted. Those
//!   that only the copy had went to a second rescue topic, which has no such note.
//! - No group is reading the topic, and the destination is the standby of all topics. Both facts
//!   are read once per check, before the topics are.
//! - `keep_deleted` has passed, by a time that does not come from the host's wall clock.
//! - The whole topic has been read, and has no record of a client.
//! - The note is read last, which succeeds only while this process coordinates the mirror.
//! - The request names the ID that the topic had when its time began.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::{debug, info};
use truemirror_domain::gate::Destruction;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::unmirrored::{
    Contents, KeepReason, OldRecords, Outlook, SavedRecords,
};
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_wire::error_code::ErrorCode;

use super::clock::Clock;
use super::contents::continue_reading;
use super::proof::{FreshFacts, delete, surroundings};
use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// Checks these rescue topics, and deletes the expired ones. An error is only logged, and the next
/// check tries again.
pub(super) async fn check_old_records(context: &Context, source: &Metadata, clock: &Clock) {
    if let Err(error) = check(context, source, clock).await {
        debug!(mirror = %context.mirror, error = error.text(), "cannot check the rescue topics of recreated topics");
    }
}

async fn check(context: &Context, source: &Metadata, clock: &Clock) -> Result<(), StepError> {
    let model = context.states.model();
    let mut notes = model.old_records(&context.mirror);

    // A rescue topic's expiry period starts only when the old destination topic is gone, so skip
    // those that are still being written. The writer stores a rescue topic's name in `kept_copies`
    // before it adds it to `old_records`. Reading them in the opposite order therefore misses none.
    let copies = model.kept_copies(&context.mirror).into_values();
    let being_saved: BTreeSet<_> = copies
        .filter_map(|copy| Some(copy.rescue?.old_records))
        .collect();
    notes.retain(|name, _| !being_saved.contains(name));
    if notes.is_empty() {
        return Ok(());
    }

    let listing = context
        .destination
        .refresh(Topics::Named(notes.keys().cloned().collect()))
        .await?;
    let plan = context.pairing.as_ref().map(|pairing| pairing.plan());
    let listed_facts = surroundings(context, source, plan.as_ref());
    let now_ms = (context.wall_clock_ms)();
    let mut fresh = None;

    for (name, note) in notes {
        let Some(listed) = listing.topics.get(&name) else {
            continue;
        };
        if listed.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            context.remove_note(&name, NoteKind::OldRecords).await?;
        }
        // A client's records stay in the topic, so there is no need to read it again.
        if !listed.error.is_none() || note.outlook == Outlook::Kept(KeepReason::OwnRecords) {
            continue;
        }

        // The time of `keep_deleted` begins at the first check after the old copy is gone.
        let saved = note.saved.unwrap_or(SavedRecords {
            topic_id: listed.topic_id,
            since_ms: now_ms,
        });
        // The cheap facts only decide whether to look closer. `expire` decides from fresh ones.
        let mut outlook = listed_facts.expiry(saved.since_ms);
        if matches!(outlook, Outlook::Expires(at_ms) if at_ms <= now_ms) {
            if fresh.is_none() {
                fresh = Some(Box::pin(FreshFacts::read(context)).await);
            }
            let expiry = match &fresh {
                Some(Ok(fresh)) => expire(context, &name, saved, fresh, clock).await,
                Some(Err(error)) => Err(error.clone()),
                None => continue,
            };
            outlook = expiry
                .unwrap_or_else(|error| Outlook::Kept(KeepReason::Error(error.text().into())));
        }

        let new = OldRecords {
            saved: Some(saved),
            outlook,
        };
        if new != note {
            context.set_note(&name, Note::OldRecords(new)).await?;
        }
    }
    Ok(())
}

/// Deletes the rescue topic if the freshly read facts allow it. Returns when it expires, or why it
/// is kept.
async fn expire(
    context: &Context,
    name: &Arc<str>,
    saved: SavedRecords,
    fresh: &FreshFacts,
    clock: &Clock,
) -> Result<Outlook, StepError> {
    let outlook = match fresh.consumers(name).reader {
        Some(group) => Outlook::Kept(KeepReason::Reader(group)),
        None => fresh.surroundings.expiry(saved.since_ms),
    };
    let Outlook::Expires(expires_ms) = outlook else {
        return Ok(outlook);
    };

    let now_ms = clock
        .proven_time_ms(context, saved.since_ms, expires_ms)
        .await;
    if now_ms < expires_ms {
        return Ok(outlook);
    }

    let own_records = read_whole(context, name, saved).await?.own_records();
    if own_records != Some(0) {
        return Ok(Outlook::Kept(KeepReason::OwnRecords));
    }

    let expiry = Destruction::Expiry {
        own_records,
        expires_ms,
        now_ms,
    };
    if let Some((standby, clearance)) = fresh.standby().zip(expiry.clearance())
        && context
            .read_note(name, NoteKind::OldRecords)
            .await?
            .is_some()
    {
        delete(context, name, saved.topic_id, standby, clearance).await?;
        info!(
            mirror = %context.mirror, rescue_topic = %name,
            "deleted the old records of a recreated topic on {}, because keep_deleted has passed",
            context.destination.name()
        );
    }
    Ok(outlook)
}

async fn read_whole(
    context: &Context,
    name: &Arc<str>,
    saved: SavedRecords,
) -> Result<Contents, StepError> {
    let ids = BySide {
        destination: saved.topic_id,
        ..BySide::default()
    };

    // The read ends at the first record of a client, so the topic cannot grow faster than it is read.
    let mut contents = Contents::default();
    while !contents.is_complete && !contents.has_own_records() {
        continue_reading(context, name, ids, &mut contents).await?;
    }
    Ok(contents)
}
