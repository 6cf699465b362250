//! Runs the last round of offset sync for stopped topics, before they become writable. It syncs the
//! final consumer offsets if the source responds, and then makes sure that no synced group is left
//! with an offset outside the log. It never waits for a dead source.
//!
//! A failover goes on whatever happens here, so a failure is only logged. The groups then keep the
//! offsets of an earlier sync, and reprocess records. `last_round` has the requests and the
//! timeouts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::last_round::{LAST_ROUND, LastRoundRequest, UNCHECKED, WHOLE_ROUND};
use super::round::OffsetCopy;
use super::scope::Scope;
use super::{invalid_offsets, source_wait};
use crate::jobs::RoundError;

/// The pause before a last round is repeated, for example because a group coordinator is moving or
/// loading.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The maximum number of attempts at a last round in which a broker does not respond.
const MAX_UNREACHED_ROUNDS: u32 = 4;

impl OffsetCopy {
    /// Syncs the final offsets, and returns true if all were synced. No later sync makes up for
    /// this one, so it is repeated after a retriable error. The error is stored in `last_error`, so
    /// that the caller has it even if it cancels this call.
    async fn sync_final_offsets(&mut self, scope: &Scope, last_error: &mut Option<String>) -> bool {
        let mut unreached_rounds = 0_u32;
        while unreached_rounds < MAX_UNREACHED_ROUNDS {
            match self.round(scope).await {
                // A retriable error is not counted. The caller's timeout ends these attempts.
                Some(Err(RoundError::Retriable(error))) => *last_error = Some(error),
                Some(Err(RoundError::Unreached(error))) => {
                    *last_error = Some(error);
                    unreached_rounds = unreached_rounds.saturating_add(1);
                }
                // A round that had nothing to do proves nothing if the source is unreachable.
                Some(Ok(())) | None => return self.context.source_contact.view().reachable,
                // A repetition would fail in the same way.
                Some(Err(RoundError::Failed(error) | RoundError::AlreadyLogged(error))) => {
                    *last_error = Some(error);
                    break;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        false
    }

    /// Runs one last round for the topics of all `requests`, and responds to them.
    pub(super) async fn serve_last_rounds(&mut self, mut requests: Vec<LastRoundRequest>) {
        let topics: Vec<_> = requests
            .iter()
            .map(|(topic, _)| Arc::clone(topic))
            .collect();
        let source_responds = source_wait::until_source_responds(&self.context, &topics).await;
        let scope = Scope::Stopped(topics.into_iter().collect());

        // The round must end once all requesters have stopped waiting for it. They then make the
        // topics writable, and clients may commit their own offsets.
        let abandoned = join_all(requests.iter_mut().map(|(_, done)| done.closed()));
        tokio::select! {
            biased;
            _ = abandoned => {}
            outcome = timeout(WHOLE_ROUND, self.last_round(&scope, source_responds)) => {
                if outcome.is_err() {
                    warn!(mirror = %self.context.mirror, limit = ?WHOLE_ROUND, "{UNCHECKED}");
                }
            }
        }

        self.forget_stopped();
        for (_, done) in requests {
            // The requester may have timed out.
            done.send(()).ok();
        }
    }

    /// Syncs the final offsets of stopped topics if `source_responds`, and leaves no synced group
    /// with an offset outside their logs.
    async fn last_round(&mut self, scope: &Scope, source_responds: bool) {
        let mut last_error = None;
        let (is_synced, wait_reason) = loop {
            let is_synced = source_responds
                && timeout(LAST_ROUND, self.sync_final_offsets(scope, &mut last_error)).await
                    == Ok(true);
            let wait_reason = self.commit_wait.reason_in(&scope.copies(&self.context));

            // Offsets may be waiting for their marks in another topic of this stop. While that
            // topic still mirrors its last records, another round can sync them.
            let is_worth_repeating =
                is_synced && wait_reason.is_some() && self.commit_wait.awaits_stopping_partition();
            if !is_worth_repeating {
                break (is_synced, wait_reason);
            }
        };

        let copies = scope.copies(&self.context);
        if is_synced && let Some(reason) = wait_reason {
            warn!(
                mirror = %self.context.mirror, reason,
                "the latest offsets of some groups were not synced, because records written before \
                 them were not mirrored. These groups will reprocess their input"
            );
        }
        if !is_synced && let Some(first) = copies.keys().next() {
            warn!(
                mirror = %self.context.mirror, topic = %first.topic, partitions = copies.len(),
                error = last_error.as_deref().unwrap_or("a broker did not respond in time"),
                "the final offset sync failed, so groups resume at the offsets of an earlier sync. \
                 A group that started consuming a topic after that has no offset here: start it \
                 with auto.offset.reset=earliest"
            );
        }

        // An offset outside the log would trigger `auto.offset.reset`, which can skip records.
        // Moving it to the log start offset skips none, and needs only the destination. The
        // caller's timeout ends this loop.
        loop {
            let repair = invalid_offsets::repair(&self.context, &copies, &self.shares, is_synced);
            match Box::pin(repair).await {
                Ok(()) => return,
                Err(RoundError::Retriable(_) | RoundError::Unreached(_)) => {
                    self.context.destination.request_refresh();
                    sleep(RETRY_PAUSE).await;
                }
                Err(RoundError::Failed(error) | RoundError::AlreadyLogged(error)) => {
                    return warn!(mirror = %self.context.mirror, error, "{UNCHECKED}");
                }
            }
        }
    }
}
