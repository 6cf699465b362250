//! Delays the repair of a diverged destination topic while it has open transactions. Their commit
//! or abort markers would otherwise land in the repaired log, and take the offsets of mirrored
//! records. `domain::failback::transactions` has the rules, and no transaction is ended here.
//!
//! Nothing here waits for a marker. The repair fails with the blocker as its error, and the
//! reconciler retries it.

use std::time::Duration;

use tokio::time::sleep;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::failback::transactions::{Transactions, UndecidedRecords, judge};
use truemirror_domain::side::Side;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::offsets::transactions::{
    Listing as TransactionListing, TransactionsError, describe_wait, listing, pending_markers,
    undecided_records,
};
use truemirror_kafka::records::log::Log;
use truemirror_removal::{RepairBlocker, Subject, Unknown};

use crate::topics::step_error::StepError;

/// How long the topic is watched for writes. A live producer is expected to write within this time,
/// and a slower one is noticed when the repair is retried.
const WRITE_WATCH: Duration = Duration::from_secs(1);

/// Fails unless all transactions in the destination topic are known to have ended. Must be called
/// right before each deletion: a late marker would land in the new topic and take the offset of a
/// record.
pub(crate) async fn ensure_transactions_ended(subject: &Subject<'_>) -> Result<(), StepError> {
    let blocker = Box::pin(find_blocker(subject)).await?;
    blocker.map_or(Ok(()), Err)
}

/// Like [`ensure_transactions_ended`], but for the decision to repair, which removes nothing yet.
/// Also succeeds while clients are writing records. Their transactions may never end, so the repair
/// must go on to `repair_guard`, which notices the writes and leaves the topic to an operator.
/// Markers alone do not count as client writes.
pub(crate) async fn ensure_transactions_ended_or_alive(
    subject: &Subject<'_>,
) -> Result<(), StepError> {
    let Some(blocker) = Box::pin(find_blocker(subject)).await? else {
        return Ok(());
    };

    let clients_write = Box::pin(receives_client_records(subject)).await?;
    if clients_write { Ok(()) } else { Err(blocker) }
}

/// Fails unless it is known that no transaction coordinator will write a marker into the
/// destination topic. Must be called before each truncation.
///
/// Records of an open transaction that no coordinator lists are not a blocker here. A truncation
/// leaves such records when it removes the marker of a long transaction. No marker will follow
/// them, and the next truncation removes them, after they have been saved to the rescue topic.
pub(crate) async fn ensure_no_marker_follows(subject: &Subject<'_>) -> Result<(), StepError> {
    let cluster = subject.clusters.destination;
    ensure_visible(subject).await?;

    let pending = pending_markers(cluster, subject.settings.request_timeout).await;
    let pending = pending.map_err(|cause| unknown_transactions(subject, &cause))?;
    match judge(subject.name, &pending, &[]) {
        Transactions::Open(marker) => Err(StepError::Waiting(describe_wait(cluster, &marker))),
        Transactions::Ended | Transactions::Unlisted(_) => Ok(()),
    }
}

fn unknown_transactions(subject: &Subject<'_>, cause: &TransactionsError) -> StepError {
    StepError::Waiting(format!(
        "cannot see the open transactions of topic {} at the destination: {cause}",
        subject.name
    ))
}

/// Fails if truemirror is not authorized to list transactions. Otherwise returns whether the
/// destination supports listing them.
async fn ensure_visible(subject: &Subject<'_>) -> Result<TransactionListing, StepError> {
    let listed = listing(
        subject.clusters.destination,
        subject.settings.request_timeout,
    )
    .await;
    match listed.map_err(|cause| unknown_transactions(subject, &cause))? {
        TransactionListing::Denied => {
            let blocker = RepairBlocker::hidden_transactions();
            Err(StepError::refusal(blocker.message(subject.clusters)))
        }
        // An old cluster cannot list transactions, and neither a permission nor waiting changes
        // that. Its leaders still show the transactions that have records, so the repair continues.
        listing @ (TransactionListing::Complete | TransactionListing::Unsupported) => Ok(listing),
    }
}

/// Returns the error that says why open transactions block the repair, or `None` if they do not.
/// Fails if the transactions cannot be read.
async fn find_blocker(subject: &Subject<'_>) -> Result<Option<StepError>, StepError> {
    let cluster = subject.clusters.destination;
    let timeout = subject.settings.request_timeout;
    let unknown = |cause| unknown_transactions(subject, &cause);
    let listing = ensure_visible(subject).await?;

    let indexes = subject.topics.destination.partitions.keys();
    let names: Vec<_> = indexes
        .map(|index| TopicPartition::of(subject.name, *index))
        .collect();
    let undecided_before = undecided_records(cluster, &names, timeout)
        .await
        .map_err(unknown)?;
    let pending = pending_markers(cluster, timeout).await.map_err(unknown)?;

    // A transaction can end between the request to the leaders and that to the transaction
    // coordinators. It is hanging only if the leaders show it as open both before and after the
    // coordinators respond, so ask them again.
    let mut undecided = Vec::new();
    if !undecided_before.is_empty() {
        undecided = undecided_records(cluster, &names, timeout)
            .await
            .map_err(unknown)?;
        if undecided
            .iter()
            .any(|records| !undecided_before.contains(records))
        {
            return Ok(Some(StepError::Waiting(format!(
                "clients begin new transactions in topic {} at the destination; stop them",
                subject.name
            ))));
        }
    }

    Ok(match judge(subject.name, &pending, &undecided) {
        Transactions::Ended => None,
        Transactions::Open(marker) => Some(StepError::Waiting(describe_wait(cluster, &marker))),
        Transactions::Unlisted(unlisted_records) => unlisted_records.first().map(|first| {
            StepError::refusal(describe_unlisted(
                &cluster.tools(),
                listing,
                first,
                unlisted_records.len(),
            ))
        }),
    })
}

/// Names the first of `count` transactions that no coordinator lists, and the command that aborts
/// it.
fn describe_unlisted(
    tools: &Tools,
    listing: TransactionListing,
    first: &UndecidedRecords,
    count: usize,
) -> String {
    let state = match listing {
        TransactionListing::Complete => "it is hanging: no coordinator will end it",
        TransactionListing::Denied | TransactionListing::Unsupported => {
            "it is hanging if it outlasts its transaction.timeout.ms"
        }
    };
    let others = match count {
        0 | 1 => String::new(),
        _ => format!(" (the first of {count} in this topic)"),
    };

    format!(
        "producer id {} has a transaction open in {} at the destination from offset {}{others}, \
         and {state}. No rescue topic gets aborted records, so read them first if you need them; \
         then abort it: {}",
        first.producer_id,
        first.partition,
        first.start_offset,
        tools.abort_transaction(&first.partition, first.start_offset)
    )
}

/// True if a client writes a record to the destination topic within [`WRITE_WATCH`].
async fn receives_client_records(subject: &Subject<'_>) -> Result<bool, Unknown> {
    let before = subject.ends(Side::Destination).await?;
    sleep(WRITE_WATCH).await;
    let after = subject.ends(Side::Destination).await?;

    for ((index, before), after) in before.iter().zip(after.values()) {
        let name = TopicPartition::of(subject.name, *index);
        let log = Log::new(
            subject.clusters.destination,
            &name,
            subject.topics.destination.topic_id,
        );
        let log = log.with_timeout(subject.settings.request_timeout);

        // Mirroring continues in partitions that do not differ, so the first batch can be
        // truemirror's own.
        let new_offsets = before.high_watermark..after.high_watermark;
        let writer = log.first_writer(new_offsets).await.map_err(Unknown::of)?;
        if writer.is_some_and(|id| !is_of_truemirror(id)) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::ProducerId;

    use super::*;

    #[test]
    fn a_hanging_transaction_is_named_with_the_command_that_aborts_it() {
        let tools = Tools::example(Side::Destination);
        let first = UndecidedRecords {
            partition: TopicPartition::new("orders", 2),
            producer_id: ProducerId(7),
            start_offset: 40,
        };
        let command = "kafka-transactions.sh --bootstrap-server b:9092 abort --topic orders \
                       --partition 2 --start-offset 40";

        for (listing, count, words) in [
            (
                TransactionListing::Complete,
                1,
                "offset 40, and it is hanging: no coordinator",
            ),
            (TransactionListing::Complete, 3, "the first of 3"),
            (TransactionListing::Unsupported, 1, "hanging if it outlasts"),
        ] {
            let message = describe_unlisted(&tools, listing, &first, count);
            assert!(
                message.contains(words) && message.ends_with(command),
                "{message}"
            );
        }
    }
}
