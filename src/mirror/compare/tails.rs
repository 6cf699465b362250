//! Checks the end of a destination log for unconfirmed offsets, before it is compared with the
//! source or the partition is stopped.
//!
//! To go faster, some appends are sent without waiting for earlier ones to replicate. If two leader
//! elections happen while such an append is in flight, it can land at the wrong offset. This file
//! finds the offsets that may be affected. It reads only the destination, so it also works in a
//! failover.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tracing::debug;
use truemirror_domain::append::unconfirmed::{ELECTIONS, MAX_OFFSETS, UnconfirmedOffsets};
use truemirror_domain::append::{Comparison, Effect};
use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;
use truemirror_verify::misplaced::read_unconfirmed;

use crate::context::Context;
use crate::effects::Effects;
use crate::offsets::READ_TIMEOUT;
use crate::partition::Partition;
use crate::response::PartitionResponse;

/// The maximum number of concurrent reads per broker. Each holds a batch in memory.
const AT_ONCE: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Tails {
    reads: BTreeMap<BrokerId, Arc<Semaphore>>,
}

impl Tails {
    /// Starts reading the last batches of a log that ends at `end`, if they may be misplaced.
    /// Returns true in that case: the comparison must then wait for [`tail_read`].
    pub(super) fn delays_appends(
        &mut self,
        partition: &mut Partition,
        end: i64,
        cx: &Context,
        effects: &mut Effects,
    ) -> bool {
        let broker = partition.destination.broker();
        let Some(broker) = broker.filter(|_| may_be_misplaced(partition, end)) else {
            partition.tail.judge(end, None);
            return false;
        };

        let (tag, name) = partition.target();
        let topic_id = partition.destination_topic_id();
        let copy = Log::new(&cx.parts.destination, &name, topic_id).within(READ_TIMEOUT);
        let reads = self.reads.entry(broker);
        let reads = Arc::clone(reads.or_insert_with(|| Semaphore::new(AT_ONCE).into()));
        effects.send_for(tag, async move {
            let _permit = reads.acquire().await;
            let unconfirmed = read_unconfirmed(&copy, end).await.map_err(Box::new);
            PartitionResponse::Tail { end, unconfirmed }
        });
        true
    }
}

fn may_be_misplaced(partition: &Partition, end: i64) -> bool {
    let recorded = partition.recorded.value();
    let is_stopped_before_copy = recorded.state == PartitionState::Stopping
        && recorded.previous_state == PartitionState::LogTruncation;
    let has_copied = !partition.recorded.value().is_new() && !is_stopped_before_copy;
    let leader = partition.destination.leader();

    has_copied
        && leader.is_some_and(|(_, epoch)| epoch.0 >= ELECTIONS)
        && partition.machine().may_have_overlapped()
        && !partition.tail.is_known(end)
        // If stopping has already fixed the end of the mirrored records, the last request was the
        // control record that stopping writes, not an append of records.
        && !partition.has_ended_copy()
}

pub(crate) fn tail_read(
    partition: &mut Partition,
    end: i64,
    unconfirmed: Result<Option<UnconfirmedOffsets>, Box<ReadError>>,
    effects: &mut Effects,
) {
    let unconfirmed = match unconfirmed.map_err(|error| *error) {
        Ok(unconfirmed) => unconfirmed,
        Err(error @ (ReadError::Unavailable { .. } | ReadError::NotYet { .. })) => {
            debug!(partition = %partition.name(), error = %chain(&error), "cannot read the last records on the destination");
            return partition.drive(effects, |machine| machine.compared(Comparison::Unavailable));
        }
        // No retry would help, and a failover must not hang. So treat all offsets that could be
        // affected as unconfirmed. A later comparison reports the error.
        Err(_) => Some(UnconfirmedOffsets {
            first_offset: end.saturating_sub(MAX_OFFSETS).max(0),
            end_offset: end,
        }),
    };

    partition.tail.judge(end, unconfirmed);
    effects.machine(
        partition.tag(),
        Effect::Compare {
            log_end_offset: end,
        },
    );
}
