//! Applies `mirror.policy.keep_deleted`. This file schedules the checks of the kept copies.
//! `domain::topics::kept_copy` decides what becomes of each.
//!
//! Three modules delete a topic, all through `proof::delete`:
//!
//! - `check` deletes the copy of a deleted topic once it has expired.
//! - `replacement` saves and deletes the copy of a recreated topic.
//! - `old_records` deletes those saved records once they have expired too. It has its own argument
//!   for safety.
//!
//! # Why a removal is safe
//!
//! - A note says that the topic is no longer mirrored. So no process appends to the copy.
//! - The whole copy has been read, so any records that clients wrote only to the copy are known. A
//!   copy with such records waits for an operator, and so does one whose topic may have been
//!   deleted by mistake. A replacement first saves all records to rescue topics, unless
//!   `rescue = false` is configured and an operator has approved it.
//! - After that, truemirror reads the consumer groups, the source's topics, and which cluster is
//!   active. An expiry also needs a time that does not come from the host's wall clock.
//! - Last, it confirms that the note still exists, which succeeds only while this process
//!   coordinates the mirror. A failover would have removed the note.
//! - The DeleteTopics request names the topic ID, so it cannot hit a later topic of the same name.
//!
//! `endings` then removes the state records, and a new topic of that name is mirrored as usual.

mod check;
mod clock;
mod contents;
mod old_records;
mod proof;
mod replacement;
mod subscribers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::permit::RepairPermit;
use truemirror_domain::state_topic::unmirrored::{Unmirrored, UnmirroredCause};
use truemirror_domain::topics::kept_copy::unneeded_since;
use truemirror_kafka::cluster::Metadata;

use self::check::check_copies;
use self::clock::{Clock, Stopwatches};
use self::old_records::check_old_records;
use self::replacement::replace;
use self::subscribers::Search;
use super::context::Context;
use super::events::{CopyCheckResult, Effect, Effects, Event};
use super::schedule::RETRIES;

/// The maximum number of concurrent replacements. Each reads and writes a whole topic.
const REPLACED_AT_ONCE: usize = 4;

/// The time between two searches for groups that still subscribe to a deleted topic. A search
/// describes every group of the active cluster. A mistaken deletion is noticed soon, so later
/// searches can be rare.
const SUBSCRIBER_SEARCH: Duration = Duration::from_mins(10);

/// The pause between two checks while no recreated topic is waiting for its old copy to be
/// replaced. It delays only expiries.
const IDLE_PAUSE: Duration = Duration::from_mins(1);

/// The notes of the topics that were deleted or recreated on the source.
type Notes = BTreeMap<Arc<str>, Unmirrored>;

/// Schedules the checks. One runs at a time, and it leaves out the copies that are being replaced.
#[derive(Debug)]
pub(super) struct KeptCopies {
    refresh_interval: Duration,
    /// The source's latest metadata; `None` while it is unreachable.
    source: Option<Arc<Metadata>>,
    is_checking: bool,
    replacing: BTreeSet<Arc<str>>,
    /// The notes at the last check. `permits` has the approvals to remove their records at that
    /// time. A change in either triggers another check.
    notes: Notes,
    permits: BTreeMap<Arc<str>, RepairPermit>,
    next_check: Instant,
    next_search: Instant,
    stopwatches: Stopwatches,
}

impl KeptCopies {
    pub(super) fn new(refresh_interval: Duration) -> Self {
        Self {
            refresh_interval,
            source: None,
            is_checking: false,
            replacing: BTreeSet::new(),
            notes: Notes::new(),
            permits: BTreeMap::new(),
            next_check: Instant::now(),
            next_search: Instant::now(),
            stopwatches: Stopwatches::default(),
        }
    }

    pub(super) fn on_listed(&mut self, source: Option<Arc<Metadata>>) {
        self.source = source;
    }

    /// Starts a check after a change of the notes, and at intervals. Only the process that
    /// coordinates the mirror may call this.
    pub(super) fn check(&mut self, context: &Arc<Context>, effects: &mut Effects) {
        let Some(source) = self.source.clone().filter(|_| !self.is_checking) else {
            return;
        };

        let model = context.states.model();
        let mut notes = model.unmirrored(&context.mirror);
        notes.retain(|name, note| {
            matches!(
                note.cause,
                UnmirroredCause::Deleted | UnmirroredCause::Recreated
            ) && !context.has_ended(name)
        });
        let mut permits = model.note_values::<kinds::RepairAllowed>(&context.mirror);
        permits.retain(|name, _| notes.contains_key(name));

        let now = Instant::now();
        let is_due = notes != self.notes || permits != self.permits || now >= self.next_check;
        self.notes.clone_from(&notes);
        self.permits = permits;
        let has_work = !notes.is_empty()
            || !model
                .noted_topics(NoteKind::OldRecords, &context.mirror)
                .is_empty();
        if !is_due || !has_work {
            return;
        }

        let mut search = Search::BeforeExpiry;
        if now >= self.next_search
            || subscribers::may_have_changed(context, &notes, SUBSCRIBER_SEARCH)
        {
            search = Search::Now;
            self.next_search = now + SUBSCRIBER_SEARCH;
        }

        self.is_checking = true;
        let awaits_replacement = notes
            .values()
            .any(|note| note.cause == UnmirroredCause::Recreated);
        let pause = if awaits_replacement {
            self.refresh_interval / 2
        } else {
            IDLE_PAUSE
        };
        self.next_check = now + pause;

        self.stopwatches
            .follow(&starts_of_keep_time(context, &notes));
        let clock = Clock::new(self.stopwatches.clone());

        notes.retain(|name, _| !self.replacing.contains(name));
        let context = Arc::clone(context);
        effects.push(Effect::run(async move {
            let checked = Box::pin(check_copies(&context, &source, notes, search, &clock)).await;
            Box::pin(check_old_records(&context, &source, &clock)).await;
            Event::CopiesChecked(checked)
        }));
    }

    /// Handles the end of a check or of a replacement, and starts the replacements that are due.
    pub(super) fn on_checked(
        &mut self,
        context: &Arc<Context>,
        checked: CopyCheckResult,
        effects: &mut Effects,
    ) {
        if let Some(name) = &checked.replaced {
            self.replacing.remove(name);
        } else {
            self.is_checking = false;
        }
        if checked.needs_round {
            effects.push(Effect::Retry);
        }

        let free_slots = REPLACED_AT_ONCE.saturating_sub(self.replacing.len());
        let must_wait = checked.to_replace.len() > free_slots;
        if checked.has_more_to_read {
            self.next_check = Instant::now();
        } else if checked.needs_round || must_wait {
            self.next_check = self.next_check.min(Instant::now() + RETRIES.first);
        }
        if must_wait {
            effects.push(Effect::Retry);
        }

        for name in checked.to_replace.into_iter().take(free_slots) {
            self.replacing.insert(Arc::clone(&name));
            let context = Arc::clone(context);
            effects.push(Effect::run(async move {
                Box::pin(replace(&context, &name)).await;
                Event::CopiesChecked(CopyCheckResult {
                    replaced: Some(name),
                    needs_round: true,
                    ..CopyCheckResult::default()
                })
            }));
        }
    }
}

/// The times from which `keep_deleted` runs, for the copies and the rescue topics of old records.
fn starts_of_keep_time(context: &Context, notes: &Notes) -> BTreeSet<i64> {
    let model = context.states.model();
    let copies = model.kept_copies(&context.mirror);
    let of_copies = notes.iter().map(|(name, note)| match copies.get(name) {
        Some(copy) => unneeded_since(copy, note.since_ms),
        None => note.since_ms,
    });

    let old_records = model.old_records(&context.mirror).into_values();
    let of_old_records = old_records.filter_map(|note| Some(note.saved?.since_ms));
    of_copies.chain(of_old_records).collect()
}
