//! Writes the queued state changes of a mirror's partitions to the state topic, in batches. The
//! writes go through their coordinator. A write is retried while the coordinator is unavailable. If
//! it is rejected, the current state is read again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::debug;
use truemirror_coordinator::{Unavailable, WriteResponse};
use truemirror_domain::partition::{Event, LateRequests};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::PartitionValue;

use super::context::Context;
use super::effects::{Effects, PartitionAction, Timer};
use super::keys::PartitionKey;
use super::partition::{Partition, Partitions};
use super::response::{Response, Written};

/// The pause before a failed request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The maximum number of states in one request.
const WRITES_TOGETHER: usize = 2_000;

#[derive(Debug, Default)]
pub(crate) struct StateWriter {
    /// Partitions that may have a queued write.
    due: BTreeSet<PartitionKey>,
}

impl StateWriter {
    pub(crate) fn wake(&mut self, key: PartitionKey) {
        self.due.insert(key);
    }

    /// Sends the queued writes. They stay queued while this process's last successful group
    /// heartbeat is too old for it to be sure that it still owns its partitions.
    pub(crate) fn send(
        &mut self,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        if self.due.is_empty() || !cx.parts.group.lease().may_decide() {
            return;
        }

        // The group generation is read before the ownership is checked, so that the coordinator
        // rejects the writes if the partitions move after the check.
        let generation = cx.parts.group.membership().borrow().generation;
        let mut sent_writes = Vec::new();
        let mut writes = Vec::new();
        self.due.retain(|key| {
            let partition = partitions.get_mut(*key);
            let Some(partition) = partition.filter(|partition| !partition.recorded.is_writing())
            else {
                return false;
            };

            let must_wait = writes.len() >= WRITES_TOGETHER || !cx.ownership.owns(partition.name());
            if !must_wait && let Some(write) = partition.recorded.begin_write() {
                sent_writes.push((*key, write.clone()));
                writes.push((partition.state_key(cx), write));
            }
            must_wait
        });
        if writes.is_empty() {
            return;
        }

        let states = cx.parts.states.clone();
        let mirror = Arc::clone(&cx.name);
        effects.send(async move {
            let responses = states.write_as(Some(generation), &mirror, writes).await;
            let written = sent_writes
                .into_iter()
                .zip(responses)
                .map(|((key, write), response)| Written {
                    key,
                    write,
                    response,
                });
            Response::Written(written.collect())
        });
    }

    /// Handles the coordinator's response to a write.
    pub(crate) fn written(
        &mut self,
        partition: &mut Partition,
        write: PartitionWrite,
        response: WriteResponse,
        cx: &Context,
        effects: &mut Effects,
    ) {
        match response {
            Ok(Ok(state_epoch)) => {
                partition.recorded.accepted(&write, state_epoch);

                // Entering LOG_TRUNCATION normally means that mirroring starts afresh, so no
                // Produce request of another process can be under way. The exception is a partition
                // that still contains placeholder records for the log cleaner to remove. It
                // continues the work of the process that owned it before, whose requests may still
                // arrive.
                if write.state == Some(PartitionState::LogTruncation)
                    && !partition.fill_stage().needs_cleaner()
                {
                    partition.late_requests = LateRequests::for_first_owner();
                }

                self.wake(partition.key());
                partition.on(Event::Written, cx, effects);
            }
            Ok(Err(refusal)) => {
                debug!(
                    mirror = %cx.name,
                    partition = %partition.name(),
                    %refusal,
                    "state not written, reading it again"
                );
                partition.recorded.refused(&write);
                request_state(partition, None, cx, effects);
            }
            Err(unavailable) => {
                debug!(
                    mirror = %cx.name,
                    partition = %partition.name(),
                    %unavailable,
                    "state not written yet"
                );
                partition.recorded.postponed(write);
                effects.wake_in(RETRY_PAUSE, Timer::WriteState(partition.key()));
            }
        }
    }

    /// Handles the coordinator's current state, which was read after a rejected write.
    pub(crate) fn state_read(
        &mut self,
        partition: &mut Partition,
        state: Result<Option<PartitionValue>, Unavailable>,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let Ok(state) = state else {
            return request_state(partition, Some(RETRY_PAUSE), cx, effects);
        };

        partition.recorded.read(state.unwrap_or_default());
        self.wake(partition.key());
        partition.on(Event::Read, cx, effects);
        effects.schedule(partition.key(), PartitionAction::Reconcile);
    }
}

/// Asks the coordinator for the partition's state, after the `pause`.
fn request_state(
    partition: &Partition,
    pause: Option<Duration>,
    cx: &Context,
    effects: &mut Effects,
) {
    let states = cx.parts.states.clone();
    let key = partition.key();
    let state_key = partition.state_key(cx);
    effects.send(async move {
        if let Some(pause) = pause {
            sleep(pause).await;
        }

        let mirror = Arc::clone(&state_key.mirror);
        let response = states.read(&mirror, vec![state_key]).await.pop();
        let response = response.unwrap_or(Err(Unavailable::NoCoordinator));
        Response::StateRead(key, response.map(|(state, _)| state))
    });
}
