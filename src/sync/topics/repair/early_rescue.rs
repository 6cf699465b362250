//! Runs early rescues. A repair may wait a long time for approval, and retention could meanwhile
//! delete the records that exist only on the destination. So they are saved during the wait, in
//! repeated passes and up to a size limit. An early rescue never changes the topic itself, because
//! its clients may still be using it legitimately.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{StreamExt, stream};
use tracing::{info, warn};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::early_rescue::{
    EarlyRescue, MIRROR_LIMIT_GIB, TOPIC_LIMIT_GIB, room_for,
};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::types::TopicId;
use truemirror_removal::{Subject, rescue_starts_of};
use truemirror_rescue::Rescue;
use truemirror_verify::PARTITIONS_AT_ONCE;

use super::rescue::{
    continued_early_rescue, interrupted_rescue_topic, name_rescue_topic, open_rescue,
    record_failover_offsets, rescue_error,
};
use crate::topics::context::Context;
use crate::topics::describe::{at_destination, at_source, count};
use crate::topics::safeguards::expired::note_lost;
use crate::topics::step_error::StepError;

/// Saves the records that these partitions have received since the last pass.
pub(crate) async fn rescue_early(
    context: &Context,
    topic: &Arc<str>,
    source_topic_id: TopicId,
    partitions: &[i32],
) -> Result<(), StepError> {
    let record = context.read_record(topic).await?.unwrap_or_default();
    let Some(copy) = at_destination(context, topic).await? else {
        return Ok(());
    };
    let original = at_source(context, topic, source_topic_id).await?;

    let topics = BySide {
        source: &original,
        destination: &copy,
    };
    let recorded = context.recorded(topic, topics, &[], &record);
    let subject = context.subject(topic, topics, &recorded);

    let mut pass = RescuePass::begin(context, subject, &record).await?;
    let outcome = Box::pin(pass.save_new_records(partitions)).await;
    pass.end(outcome).await
}

struct RescuePass<'p> {
    context: &'p Context,
    subject: Subject<'p>,
    rescue_topic: Arc<str>,
    progress: EarlyRescue,
    /// The bytes that may still be written.
    room: u64,
}

impl<'p> RescuePass<'p> {
    async fn begin(
        context: &'p Context,
        subject: Subject<'p>,
        record: &TopicValue,
    ) -> Result<Self, StepError> {
        let copy = subject.topics.destination;
        let mut rescues = context.states.early_rescues(&context.mirror).await?;
        let running = continued_early_rescue(&subject, &rescues);
        let mut rescue_topic = running.map(|(name, _)| Arc::clone(name));

        // Reuse the rescue topic of an interrupted repair only if repairs recreate the topic. An
        // interrupted truncation may already have removed some of the records that it rescued.
        let are_records_in_topic =
            record.rescue_is_open && context.settings.on_divergence == OnDivergence::Recreate;
        if rescue_topic.is_none() && are_records_in_topic {
            let interrupted = interrupted_rescue_topic(context, &subject, record).await?;
            rescue_topic = interrupted.filter(|name| !rescues.contains_key(name));
        }
        let rescue_topic =
            name_rescue_topic(context, subject.name, rescue_topic, rescues.keys()).await?;

        // If somebody has deleted the rescue topic, the rescue starts over.
        let has_records = rescues
            .get(&rescue_topic)
            .is_some_and(|rescue| rescue.bytes > 0);
        if has_records && at_destination(context, &rescue_topic).await?.is_none() {
            rescues.remove(&rescue_topic);
        }

        let room = room_for(subject.name, &rescues);
        let new = || EarlyRescue::new(Arc::clone(subject.name), copy.topic_id, count(copy));
        let progress = rescues.remove(&rescue_topic).unwrap_or_else(new);
        Ok(Self {
            context,
            subject,
            rescue_topic,
            progress,
            room,
        })
    }

    async fn save_new_records(&mut self, partitions: &[i32]) -> Result<(), StepError> {
        let unsaved = self.find_unsaved_offsets(partitions).await?;
        if unsaved.is_empty() {
            return Ok(());
        }

        // Store the progress before the rescue topic is created. Without that state record,
        // `truemirror replay` would assume that the repair is complete.
        self.record_progress().await?;
        let rescue = open_rescue(self.context, &self.subject, &self.rescue_topic).await?;
        let outcome = self.save(&rescue, unsaved).await;
        rescue.close().await;
        outcome
    }

    /// Returns the offsets that remain to be saved in each partition. The ranges end at the last
    /// stable offsets, because a live producer may still abort the rest.
    async fn find_unsaved_offsets(
        &mut self,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, Range<i64>>, StepError> {
        let logs = self.subject.ends(Side::Destination).await?;
        let is_new =
            |index: &i32| logs.contains_key(index) && !self.progress.saved.contains_key(index);
        let new_partitions = partitions.iter().copied().filter(is_new).collect();
        let starts = self.starts_of_repair(new_partitions).await?;

        let mut unsaved = BTreeMap::new();
        let mut expired = BTreeMap::new();
        for (index, log) in logs {
            if let Some(start) = starts.get(&index).map(|start| log.log_start.max(*start)) {
                self.progress.saved.insert(index, start..start);
            }
            if let Some(saved) = self.progress.saved.get(&index) {
                expired.insert(index, saved.end..log.log_start);
                unsaved.insert(index, saved.end..log.last_stable);
            }
        }
        note_lost(self.context, self.subject.name, expired).await?;

        unsaved.retain(|_, offsets| !offsets.is_empty());
        Ok(unsaved)
    }

    /// Returns, for each of these partitions, the offset from which the repair would rescue
    /// records.
    async fn starts_of_repair(
        &self,
        partitions: Vec<i32>,
    ) -> Result<BTreeMap<i32, i64>, StepError> {
        let starts = if self.context.settings.on_divergence == OnDivergence::Truncate {
            rescue_starts_of(&self.subject.surpluses(partitions).await?)
        } else {
            self.subject.rescue_starts_in(partitions).await?
        };
        Ok(starts.into_iter().collect())
    }

    async fn save(
        &mut self,
        rescue: &Rescue,
        unsaved: BTreeMap<i32, Range<i64>>,
    ) -> Result<(), StepError> {
        let (context, topic) = (self.context, self.subject.name);

        let room = &AtomicU64::new(self.room);
        let saves = stream::iter(unsaved).map(|(index, offsets)| async move {
            let end = offsets.end;
            let saved_end = Box::pin(rescue.save_within(index, offsets, room)).await;
            (index, end, saved_end)
        });
        let saves: Vec<_> = saves.buffer_unordered(PARTITIONS_AT_ONCE).collect().await;

        // Keep the progress of each partition, even if another one has failed.
        let mut outcome = Ok(());
        for (index, end, saved_end) in saves {
            let saved = saved_end
                .map_err(|error| rescue_error(context, &self.rescue_topic, error))
                .and_then(|saved_end| self.note_saved(index, saved_end, end));
            outcome = outcome.and(saved);
        }

        let bytes = self.room - room.load(Ordering::Relaxed);
        if self.progress.bytes == 0 && bytes > 0 {
            info!(
                mirror = %context.mirror, %topic, rescue_topic = %self.rescue_topic,
                "rescuing the records that exist only on {} while the repair waits for approval",
                context.destination.name()
            );
            record_failover_offsets(context, &self.subject, Arc::clone(&self.rescue_topic)).await?;
        }
        self.progress.bytes = self.progress.bytes.saturating_add(bytes);
        outcome
    }

    /// Notes that a partition is saved up to `saved_end`. Fails if that is before its `end`, which
    /// means that the size limit is reached.
    fn note_saved(&mut self, index: i32, saved_end: i64, end: i64) -> Result<(), StepError> {
        self.progress
            .saved
            .entry(index)
            .and_modify(|saved| saved.end = saved_end);

        if saved_end < end {
            return Err(StepError::refusal(format!(
                "without approval, truemirror rescues at most {TOPIC_LIMIT_GIB} GiB per topic and \
                 {MIRROR_LIMIT_GIB} GiB per mirror"
            )));
        }
        Ok(())
    }

    async fn end(mut self, outcome: Result<(), StepError>) -> Result<(), StepError> {
        let blocker: Option<Arc<str>> = outcome.err().map(|error| error.text().into());
        if let (None, Some(reason)) = (&self.progress.blocker, &blocker) {
            warn!(
                mirror = %self.context.mirror, topic = %self.subject.name, %reason,
                "some records that exist only on {} are not rescued, so retention can delete them; \
                 truemirror status shows how to proceed",
                self.context.destination.name()
            );
        }

        self.progress.blocker = blocker;
        self.record_progress().await
    }

    async fn record_progress(&self) -> Result<(), StepError> {
        let (states, mirror) = (&self.context.states, &self.context.mirror);
        let rescue_topic = Arc::clone(&self.rescue_topic);
        let progress = self.progress.clone();
        let noting = states.decide(mirror, move |draft, mirror| {
            draft.note_early_rescue(mirror, &rescue_topic, progress)
        });
        if !noting.await? {
            return Err(StepError::Unreached("the repair no longer waits".into()));
        }
        Ok(())
    }
}
