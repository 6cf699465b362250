//! Keeps a replay in order if a second failover has lost some of the records that it had already
//! sent.
//!
//! The journal counts the lost records as sent. The next repair saves them in a new rescue topic.
//! The records that were still unsent in the old rescue topic must be sent after them.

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

/// Identifies the records of a rescue partition that had been replayed once and were lost again. It
/// has the offset ranges that they received in that replay, each with their
/// [origin](super::journal::Sent::origin): the first rescue topic that held them.
pub(super) struct LostAgain<'j> {
    spans: Vec<(&'j Range<i64>, &'j str)>,
}

impl<'j> LostAgain<'j> {
    /// Finds such records in `runs`, which are ranges of one partition of `rescue`. `transactions`
    /// are the journal's entries for that partition.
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

    /// Returns the first rescue topic that held the record with this original offset; `None` if a
    /// client wrote it, and not a replay.
    pub(super) fn origin(&self, old_offset: i64) -> Option<&'j str> {
        let mut spans = self.spans.iter();
        let span = spans.rfind(|(range, _)| range.contains(&old_offset));
        span.map(|(_, origin)| *origin)
    }
}

/// Fails if sending a partition of `rescue` now would put its records before earlier ones that were
/// replayed and then lost.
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

    // Only transactions since the creation of `rescue` count. Their records can only have been
    // saved again in a newer rescue topic, so two rescue topics never wait for each other.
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

/// True if the last record that a replay sent to the standby, while that cluster was active, is
/// still there and was never mirrored. A repair has yet to save it to a rescue topic.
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

    // Check whether the active cluster has a mirrored copy at this offset. A mirrored batch is
    // never transactional, unlike the control record that truemirror may write when it stops
    // mirroring. An offset without a batch does not prove a loss, because retention or the cleaner
    // may have removed the copy.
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
