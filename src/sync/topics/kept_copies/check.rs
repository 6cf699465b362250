//! Checks each kept copy: reads its contents, works out its outlook, and stores that in the state
//! topic. It deletes the copies that have expired.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt, stream};
use tracing::{info, warn};
use truemirror_coordinator::ReadModel;
use truemirror_domain::gate::Destruction;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::permit::Grantor;
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::unmirrored::{
    KeepReason, KeptCopy, Outlook, Unmirrored, UnmirroredCause,
};
use truemirror_domain::topics::kept_copy::{Consumers, CopyFacts, MirrorWideFacts, unneeded_since};
use truemirror_kafka::cluster::Metadata;

use super::Notes;
use super::clock::Clock;
use super::contents::continue_reading;
use super::proof::{FreshFacts, delete, surroundings};
use super::subscribers::{self, Search, Subscribers};
use crate::topics::context::Context;
use crate::topics::describe::at_destination;
use crate::topics::discovery::listing::unknown_topics;
use crate::topics::events::CopyCheckResult;
use crate::topics::step_error::StepError;

/// The number of copies that are checked at the same time. Their ListOffsets requests are batched.
const COPIES_AT_ONCE: usize = 32;

/// The copy of one deleted or recreated topic.
pub(super) struct CheckedCopy<'c> {
    context: &'c Context,
    pub(super) topic: Arc<str>,
    /// The state record which says that the source topic was deleted or recreated, and when.
    pub(super) note: Unmirrored,
    /// What is known about the copy, including its outlook.
    pub(super) kept: KeptCopy,
    /// The value of `kept` that the state topic currently has.
    stored: Option<KeptCopy>,
}

impl<'c> CheckedCopy<'c> {
    /// Loads what the state topic knows about a copy. Returns `None` if the destination no longer
    /// has the copy.
    pub(super) async fn load(
        context: &'c Context,
        topic: Arc<str>,
        note: Unmirrored,
    ) -> Result<Option<Self>, StepError> {
        let copy = at_destination(context, &topic).await?;
        if copy.is_none_or(|copy| copy.topic_id != note.ids.destination) {
            return Ok(None);
        }

        let stored = context.read_note(&topic, NoteKind::KeptCopy).await?;
        let stored = stored
            .as_ref()
            .and_then(Note::value::<kinds::KeptCopy>)
            .cloned();
        Ok(Some(Self {
            context,
            topic,
            note,
            kept: stored.clone().unwrap_or_default(),
            stored,
        }))
    }

    pub(super) async fn continue_reading(&mut self) -> Result<(), StepError> {
        continue_reading(
            self.context,
            &self.topic,
            self.note.ids,
            &mut self.kept.contents,
        )
        .await
    }

    /// `consumers` are the copy's groups on the destination.
    pub(super) fn outlook(&self, surroundings: MirrorWideFacts, consumers: &Consumers) -> Outlook {
        let retention = self.source_retention();
        let facts = CopyFacts {
            topic: &self.topic,
            surroundings,
            is_paused: self.context.desired(&self.topic) == DesiredState::Paused,
            kept: &self.kept,
            consumers,
            retention: retention.as_ref(),
        };

        match self.note.cause {
            // An operator's approval overrides every reason to keep the copy.
            UnmirroredCause::Recreated if self.is_approved() => Outlook::Replacing,
            UnmirroredCause::Recreated => facts.replacement(),
            _ => facts.expiry(self.note.since_ms),
        }
    }

    /// A topic that was deleted right after a switch or failover has no note of this mirror yet. The
    /// reverse mirror has noted the retention that it gave the topic in that move.
    fn source_retention(&self) -> Option<Retention> {
        let (context, topic) = (self.context, &self.topic);
        let noted = |model: &ReadModel, mirror| model.source_retention(mirror, topic);
        let own = noted(context.states.model(), &context.mirror);
        own.or_else(|| noted(context.upstream.model()?, context.pair()?))
    }

    /// True if an operator has approved the removal of the copy's records, up to end offsets that
    /// cover everything read so far.
    pub(super) fn is_approved(&self) -> bool {
        let (states, mirror) = (&self.context.states, &self.context.mirror);
        let permit = states
            .model()
            .note_value::<kinds::RepairAllowed>(mirror, &self.topic)
            .filter(|permit| permit.grantor == Grantor::Operator);
        let copy_id = self.note.ids.destination;
        let Some(ends) = permit
            .as_ref()
            .and_then(|permit| permit.log_ends.of_topic(copy_id))
        else {
            return false;
        };

        let mut partitions = self.kept.contents.partitions.iter();
        partitions.all(|(index, read)| read.records_end <= ends.get(index).copied().unwrap_or(0))
    }

    /// True if the copy has expired by the host's clock, and by the facts of earlier checks.
    fn seems_expired(&self, listed_facts: MirrorWideFacts) -> bool {
        let now_ms = (self.context.wall_clock_ms)();
        let outlook = self.outlook(listed_facts, &Consumers::default());
        matches!(outlook, Outlook::Expires(at_ms) if at_ms <= now_ms)
    }

    /// True if the copy may be removed now, or if its consumer offsets have not been looked at.
    fn needs_fresh_facts(&self, listed_facts: MirrorWideFacts) -> bool {
        let lacks_offsets = listed_facts.keep_deleted.is_some() && self.kept.consumption.is_none();
        self.note.cause == UnmirroredCause::Recreated
            || lacks_offsets
            || self.seems_expired(listed_facts)
    }

    fn update_subscribers(&mut self, subscribers: &Subscribers) {
        let current = subscribers.get(&self.topic).cloned().unwrap_or_default();
        if current.is_empty() && !self.kept.subscribers.is_empty() {
            self.kept.unsubscribed_ms = Some((self.context.wall_clock_ms)());
        }
        self.kept.subscribers = current;
    }

    /// Writes `kept` to the state topic. Fails if the topic is no longer marked as deleted or
    /// recreated there, or if this process no longer coordinates the mirror.
    pub(super) async fn store(&mut self) -> Result<(), StepError> {
        let (states, mirror) = (&self.context.states, &self.context.mirror);
        let topic = Arc::clone(&self.topic);
        let note = self.note;
        let kept = self.kept.clone();
        let noting = states.decide(mirror, move |draft, mirror| {
            draft.note_kept_copy(mirror, &topic, &note, kept)
        });
        if !noting.await? {
            return Err(StepError::Unreached(
                "the topic is mirrored or active again".into(),
            ));
        }
        self.stored = Some(self.kept.clone());
        Ok(())
    }

    /// Shows an error in `status` until a later attempt succeeds.
    pub(super) async fn store_error(&mut self, error: &StepError) {
        let error = error.text();
        let outlook = Outlook::Kept(KeepReason::Error(error.as_str().into()));
        let is_new = std::mem::replace(&mut self.kept.outlook, outlook.clone()) != outlook;
        if self.store().await.is_ok() && is_new {
            warn!(mirror = %self.context.mirror, topic = %self.topic, error, "cannot check or remove the copy of a deleted topic, retrying");
        }
    }

    /// Works out the outlook, and deletes the copy if it has expired. Otherwise stores the outlook,
    /// and returns the next step.
    async fn decide(&mut self, shared: &SharedFacts<'_>) -> Result<Next, StepError> {
        if let Some(Ok(subscribers)) = &shared.subscribers {
            self.update_subscribers(subscribers);
        }

        // This first outlook ignores the consumers, so it is only shown. A removal always depends
        // on the second one, which has fresh facts.
        let mut outlook = self.outlook(shared.surroundings, &Consumers::default());
        if let Some(fresh) = &shared.fresh
            && self.needs_fresh_facts(shared.surroundings)
        {
            let fresh = fresh.as_ref().map_err(StepError::clone)?;
            let consumers = fresh.consumers(&self.topic);
            let age_ms = (self.context.wall_clock_ms)().saturating_sub(self.note.since_ms);
            consumers.remember_in(&mut self.kept, age_ms);

            outlook = self.outlook(fresh.surroundings, &consumers);
            if let Outlook::Expires(expires_ms) = outlook
                && self.expire(shared, fresh, expires_ms).await?
            {
                return Ok(Next::EndStateRecords);
            }
        }

        // While a failed replacement is being retried, its error stays as the outlook, so that the
        // alert for it does not flap.
        let is_replacing = outlook == Outlook::Replacing;
        if !is_replacing || !matches!(self.kept.outlook, Outlook::Kept(KeepReason::Error(_))) {
            self.kept.outlook = outlook;
        }
        if self.stored.as_ref() != Some(&self.kept) {
            self.store().await?;
        }

        Ok(match (self.kept.contents.is_complete, is_replacing) {
            (false, _) => Next::ReadMore,
            (true, true) => Next::Replace,
            (true, false) => Next::Wait,
        })
    }

    /// Deletes the copy if it has expired and a final check finds nothing changed. Returns true if
    /// it was deleted.
    async fn expire(
        &mut self,
        shared: &SharedFacts<'_>,
        fresh: &FreshFacts,
        expires_ms: i64,
    ) -> Result<bool, StepError> {
        let context = self.context;
        if (context.wall_clock_ms)() < expires_ms {
            return Ok(false);
        }
        // Only a search in this check shows that no consumer is waiting for the topic.
        match &shared.subscribers {
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(error.clone()),
            None => return Ok(false),
        }

        // The wall clock may be ahead, so the gate gets a time that has certainly been reached. It
        // also requires that the whole copy has been read, and has no records of clients.
        let since_ms = unneeded_since(&self.kept, self.note.since_ms);
        let now_ms = shared.clock.proven_time_ms(context, since_ms, expires_ms);
        let expiry = Destruction::Expiry {
            own_records: self.kept.contents.own_records(),
            expires_ms,
            now_ms: now_ms.await,
        };
        let standby = fresh.standby_of_copy(&self.topic);
        let Some((standby, clearance)) = standby.zip(expiry.clearance()) else {
            return Ok(false);
        };

        // Ask the source by name, because a listing also omits topics that truemirror may not see.
        // Then read the end of the copy, in case a client has written to it since.
        let unknown = unknown_topics(&context.source, vec![Arc::clone(&self.topic)]).await?;
        let contents_before = self.kept.contents.clone();
        self.continue_reading().await?;
        let is_still_deleted = unknown == BTreeSet::from([Arc::clone(&self.topic)]);
        let is_unchanged = self.kept.contents == contents_before;
        if !is_still_deleted || !is_unchanged {
            return Ok(false);
        }

        // This write fails if a failover has removed the note, or another process has taken over.
        self.store().await?;
        let copy_id = self.note.ids.destination;
        delete(context, &self.topic, copy_id, standby, clearance).await?;
        info!(
            mirror = %context.mirror, topic = %self.topic,
            "deleted the copy of a deleted topic on {}, because keep_deleted has passed",
            context.destination.name()
        );
        Ok(true)
    }
}

/// The next step for a copy after its check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Wait,
    /// The copy has not been read to its end.
    ReadMore,
    Replace,
    /// The copy has been deleted, so its records in the state topic can be removed.
    EndStateRecords,
}

/// What one check has read for all copies. A fact is `None` if no copy needed it.
struct SharedFacts<'r> {
    /// The facts from the last listing of both clusters.
    surroundings: MirrorWideFacts,
    subscribers: Option<Result<Subscribers, StepError>>,
    fresh: Option<Result<FreshFacts, StepError>>,
    clock: &'r Clock,
}

/// Checks the copies of the topics in `notes`.
pub(super) async fn check_copies(
    context: &Context,
    source: &Metadata,
    notes: Notes,
    search: Search,
    clock: &Clock,
) -> CopyCheckResult {
    let mut checked = CopyCheckResult::default();
    let reads = stream::iter(notes.clone()).map(|(topic, note)| read_copy(context, topic, note));
    let mut copies = Vec::new();
    for copy in reads.buffered(COPIES_AT_ONCE).collect::<Vec<_>>().await {
        checked.needs_round |= copy.is_none();
        copies.extend(copy);
    }

    let plan = context.pairing.as_ref().map(|pairing| pairing.plan());
    let listed_facts = surroundings(context, source, plan.as_ref());
    let mut shared = SharedFacts {
        surroundings: listed_facts,
        subscribers: None,
        fresh: None,
        clock,
    };
    if search == Search::Now || copies.iter().any(|copy| copy.seems_expired(listed_facts)) {
        shared.subscribers = Some(subscribers::find(context, &notes).await);
    }
    if copies
        .iter()
        .any(|copy| copy.needs_fresh_facts(listed_facts))
    {
        shared.fresh = Some(Box::pin(FreshFacts::read(context)).await);
    }

    let decisions: Vec<_> = copies
        .into_iter()
        .map(|copy| decide(copy, &shared))
        .collect();
    for (topic, next) in stream::iter(decisions)
        .buffered(COPIES_AT_ONCE)
        .collect::<Vec<_>>()
        .await
    {
        match next {
            Some(Next::Wait) => {}
            Some(Next::ReadMore) => checked.has_more_to_read = true,
            Some(Next::Replace) => checked.to_replace.push(topic),
            Some(Next::EndStateRecords) | None => checked.needs_round = true,
        }
    }
    checked
}

/// Loads a copy, and reads more of its records. Returns `None` if the copy is gone, or cannot be
/// read now.
async fn read_copy(
    context: &Context,
    topic: Arc<str>,
    note: Unmirrored,
) -> Option<CheckedCopy<'_>> {
    let mut copy = CheckedCopy::load(context, topic, note).await.ok()??;
    match copy.continue_reading().await {
        Ok(()) => Some(copy),
        Err(error) => {
            copy.store_error(&error).await;
            None
        }
    }
}

/// Returns the copy's name and its next step. After an error, which is stored for `status`, the
/// step is `None`.
async fn decide(mut copy: CheckedCopy<'_>, shared: &SharedFacts<'_>) -> (Arc<str>, Option<Next>) {
    let next = Box::pin(copy.decide(shared)).await;
    if let Err(error) = &next {
        copy.store_error(error).await;
    }
    (copy.topic, next.ok())
}
