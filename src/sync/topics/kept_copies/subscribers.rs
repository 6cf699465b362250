//! Finds the groups on the active cluster that still subscribe to a deleted topic. They are the
//! best sign that the deletion was a mistake.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_kafka::consumer_groups::readers::active_groups;

use super::Notes;
use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// The maximum number of groups that are stored for one deleted topic.
const NAMED_GROUPS: usize = 20;

/// The subscribing groups of each topic.
pub(super) type Subscribers = BTreeMap<Arc<str>, Vec<Arc<str>>>;

/// When a check of the copies searches for subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Search {
    Now,
    /// Only if a copy is about to expire.
    BeforeExpiry,
}

/// True if a new search is worthwhile: a deleted topic had subscribers at the last one, or was
/// deleted within the `recent` time.
pub(super) fn may_have_changed(context: &Context, notes: &Notes, recent: Duration) -> bool {
    let now_ms = (context.wall_clock_ms)();
    let is_recent = |since_ms: i64| Duration::from_millis(now_ms.abs_diff(since_ms)) < recent;
    let copies = context.states.model().kept_copies(&context.mirror);

    notes.values().any(|note| is_recent(note.since_ms))
        || copies.values().any(|copy| !copy.subscribers.is_empty())
}

/// Returns the subscribers of the deleted topics in `notes`.
pub(super) async fn find(context: &Context, notes: &Notes) -> Result<Subscribers, StepError> {
    let is_deleted = |topic: &Arc<str>| {
        notes
            .get(topic)
            .is_some_and(|note| note.cause == UnmirroredCause::Deleted)
    };
    let mut subscribers = Subscribers::new();
    if !notes.keys().any(is_deleted) {
        return Ok(subscribers);
    }

    let groups = active_groups(&context.source, &|_| true, context.request_timeout).await;
    let groups = groups.map_err(|error| {
        let source = context.source.name();
        StepError::Waiting(format!(
            "cannot search for subscribers on {source}: {error}"
        ))
    })?;

    for (group, active) in groups {
        for topic in active.subscribed.into_iter().filter(is_deleted) {
            let of_topic = subscribers.entry(topic).or_default();
            if of_topic.len() < NAMED_GROUPS {
                of_topic.push(Arc::clone(&group));
            }
        }
    }
    Ok(subscribers)
}
