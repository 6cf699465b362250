//! Keeps a replay of rescued records in order if a second failover has lost some of the records
//! that it had already sent.
//!
//! The replay's journal counts such records as sent, and they come back through a new rescue topic.
//! All records that were still waiting at that time must be sent after them.

use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::types::ProducerId;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_kafka::records::reader::VisibleBatch;

use super::error::ReplayError;
use super::journal::{Journal, Transaction};
use super::originals::Run;
use super::place::{ClusterTopic, Route};

/// The old offsets of a rescue partition at which replays had put records, each with the
/// [origin](super::journal::Sent::origin) of these records.
pub(super) struct LostAgain<'j> {
    spans: Vec<(&'j Range<i64>, &'j str)>,
}

impl<'j> LostAgain<'j> {
    /// `runs` are parts of `rescue`, and `transactions` are the journal's entries for their
    /// partition.
    pub(super) fn find(
        transactions: &[Transaction<'j>],
        rescue: &ClusterTopic,
        runs: &[Run],
    ) -> Self {
        let mut spans = Vec::new();
        for Transaction { sent, .. } in transactions.iter().filter(|one| one.may_be_in(rescue)) {
            for range in &sent.offsets {
                let overlaps = |run: &Run| {
                    range.start <= *run.old_offsets.end() && *run.old_offsets.start() < range.end
                };
                if runs.iter().any(overlaps) {
                    spans.push((range, sent.origin.as_str()));
                }
            }
        }
        Self { spans }
    }

    /// `None` for the record of a client.
    pub(super) fn origin(&self, old_offset: i64) -> Option<&'j str> {
        let mut spans = self.spans.iter();
        let span = spans.rfind(|(range, _)| range.contains(&old_offset));
        span.map(|(_, origin)| *origin)
    }
}

/// Fails if the records of a partition of `rescue` would overtake lost ones.
pub(super) async fn check_order(
    journal: &Journal,
    route: &Route,
    rescue: &ClusterTopic,
    index: i32,
) -> Result<(), ReplayError> {
    let mut transactions = journal.transactions(rescue, index);
    if is_only_at_standby(&transactions, route, index).await? {
        let standby = Arc::clone(&route.standby.name);
        return Err(ReplayError::LostAtStandby { standby });
    }

    // Only a newer rescue topic can have records of these transactions, so no two wait for each
    // other.
    transactions.retain(|transaction| !transaction.is_older_than(rescue));
    for other in route.rescue_topics.iter().rev() {
        if index >= other.partitions || !transactions.iter().any(|one| one.may_be_in(other)) {
            continue;
        }

        let bounds = other.bounds(index).await?;
        let unsent = journal.position(other, index).max(bounds.start)..bounds.end;
        let runs = Run::all(&other.log(index), unsent, |_| {}).await?;
        if !LostAgain::find(&transactions, other, &runs)
            .spans
            .is_empty()
        {
            return Err(ReplayError::LostInRescueTopic {
                rescue_topic: Arc::clone(&other.topic),
                cluster: Arc::clone(&other.site.name),
            });
        }
    }
    Ok(())
}

/// True if the last record that a replay has sent to the standby is still there, and was never
/// copied. A repair has yet to rescue it.
async fn is_only_at_standby(
    transactions: &[Transaction<'_>],
    route: &Route,
    index: i32,
) -> Result<bool, ReplayError> {
    let last = transactions
        .iter()
        .rfind(|one| one.went_to(&route.standby) && !one.sent.offsets.is_empty());
    let Some(Transaction { sent, .. }) = last else {
        return Ok(false);
    };
    let Some(range) = sent.offsets.last() else {
        return Ok(false);
    };
    let offset = range.end.saturating_sub(1);

    let standby = route.standby.describe(&route.standby_topic).await?;
    let Some(standby) = standby.filter(|standby| index < standby.partitions) else {
        return Ok(false);
    };
    let original = batch_at(&standby, index, offset).await?;
    let is_replayed = |batch: VisibleBatch| {
        batch.producer_id == ProducerId(sent.producer_id) && !batch.records.is_empty()
    };
    if !original.is_some_and(is_replayed) {
        return Ok(false);
    }

    if offset >= route.target.bounds(index).await?.end {
        return Ok(true);
    }

    // A mirrored batch is never transactional, unlike the control record of a stop. An offset
    // without a batch does not prove a loss, because retention or the cleaner may have removed the
    // copy.
    let is_copy =
        |batch: &VisibleBatch| is_of_truemirror(batch.producer_id) && !batch.transactional;
    let at_active = batch_at(&route.target, index, offset).await?;
    Ok(at_active.is_some_and(|batch| !is_copy(&batch)))
}

async fn batch_at(
    place: &ClusterTopic,
    index: i32,
    offset: i64,
) -> Result<Option<VisibleBatch>, ReplayError> {
    let bounds = place.bounds(index).await?;
    if !(bounds.start..bounds.end).contains(&offset) {
        return Ok(None);
    }

    let offsets = offset..offset.saturating_add(1);
    let mut reader = place.log(index).read(offsets, ReadCommitted).sparing();
    let batch = reader.next().await?;
    Ok(batch.filter(|batch| batch.base_offset <= offset))
}
