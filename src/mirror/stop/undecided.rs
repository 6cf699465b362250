//! Reads the source's undecided records when a partition is stopped. Committed records of other
//! producers may lie between the records of an open transaction, and must still be mirrored. This
//! runs only after everything before the last stable offset has been copied.
//!
//! A stop does not wait for transactions. An open transaction counts as aborted, so that the
//! destination has nothing undecided.

use std::ops::Range;

use futures::FutureExt;
use tracing::warn;
use truemirror_domain::failover::source_liveness::RECORDS;
use truemirror_domain::partition::{Event, GiveUpReason, Stop, Transactions, Undecided};
use truemirror_domain::side::Side;
use truemirror_kafka::records::isolation::IsolationLevel;

use crate::context::Context;
use crate::effects::Effects;
use crate::partition::{Partition, UNKNOWN};
use crate::response::PartitionResponse;

/// Reads the transactions from the last stable offset to the high watermark.
pub(crate) fn read_undecided(
    partition: &Partition,
    range: Range<i64>,
    cx: &Context,
    effects: &mut Effects,
) {
    let tag = partition.tag();
    let end_offset = range.end;
    let log = partition.log(Side::Source, cx);
    let mut reader = log.read(range, IsolationLevel::ReadUncommitted);

    let read = async move {
        let mut transactions = Transactions::default();
        while let Some(batch) = reader.next().await.ok()? {
            if batch.transactional {
                transactions.see(
                    batch.producer_id,
                    batch.base_offset,
                    batch.end_offset,
                    batch.aborts,
                );
            }
        }
        Some(Undecided {
            end_offset,
            hidden: transactions.end(),
        })
    };
    effects.send_for(tag, read.map(PartitionResponse::Undecided));
}

/// Handles the result of `read_undecided`. `undecided` is `None` if the source did not respond.
pub(crate) fn undecided_read(
    partition: &mut Partition,
    undecided: Option<Undecided>,
    cx: &Context,
    effects: &mut Effects,
) {
    let Some(Stop::AskUndecided { since, .. }) = partition.state().stop() else {
        return;
    };

    let event = match undecided {
        // The source responded earlier during this stop, so it is not dead. Keep trying until the
        // full timeout for the last records has passed.
        None if since.elapsed() < RECORDS => Event::SourceUnresponsive,
        None => Event::GiveUp(GiveUpReason::Undecided),
        Some(undecided) => {
            let name = partition.name();
            let open_producers = undecided.open();
            if !open_producers.is_empty() {
                warn!(
                    mirror = %cx.name,
                    topic = %name.topic,
                    partition = name.partition,
                    producer_ids = ?open_producers,
                    from_offset = partition.machine().acknowledged_end(),
                    to_offset = undecided.end_offset.saturating_sub(1),
                    mirrored_end_offset = undecided.end_offset,
                    missing_offsets = %UNKNOWN,
                    "stopping while transactions are open on the source; truemirror treats them as \
                     aborted and does not mirror their records"
                );
            }
            partition.note_open_transactions(open_producers.len());
            Event::Undecided(undecided)
        }
    };
    partition.on(event, cx, effects);
}
