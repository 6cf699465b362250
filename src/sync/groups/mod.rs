//! Syncs consumer offsets: reads them on the source and commits them on the destination, so that a
//! consumer that moves there resumes where it left off. `domain::groups` decides which offset to
//! commit. No record data is changed here. One loop per mirror runs in the process that coordinates
//! the mirror.
//!
//! ```text
//! source groups --> round --> marks --> wait for the copies --> choice --> record, commit
//! ```
//!
//! 1. A round (`round`) reads the committed offsets on both clusters, fifty groups per request. It
//!    reads all groups every 10 s by default, and those that commit often in between (`busy`).
//! 2. A new offset waits until the destination has reached its marks (`commit_wait`,
//!    `domain::groups::marks`). If a topic lags for too long, a note records this before the offset
//!    is committed.
//! 3. `choice` clamps the offset to the mirrored log.
//! 4. The state topic lists the offset as truemirror's (`domain/groups/own_offsets.rs`). It is then
//!    committed from outside the group, which brokers reject if the group has members.
//!
//! Log start offsets advance with a delay (`mirror/partition/trim.rs`), so that input is not purged
//! while its offset is waiting. `carry` syncs offsets in the other direction, from a copy back to
//! its original.

mod busy;
mod carry;
mod choice;
mod commit;
mod commit_wait;
pub mod configs;
mod confirmed_ends;
mod copy_ends;
mod deleted;
mod idle;
mod inherited;
mod invalid_offsets;
mod kept_offsets;
mod last_round;
pub mod late_groups;
mod offsets;
mod passed_topics;
mod read;
pub(crate) mod records;
mod round;
mod running_stop;
mod same_logs;
mod scope;
mod source_wait;
mod stats;
mod stop_round;
mod switch_rounds;
mod switch_starts;
mod waiting;

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;
use truemirror_config::Groups;

pub use self::last_round::LastRound;
use self::last_round::{LastRoundRequest, gather_requests};
use self::round::OffsetCopy;
use self::scope::Scope;
pub use self::switch_rounds::{SwitchRound, SwitchRoundRequest, SwitchRounds};
use crate::jobs::context::MirrorContext;

/// Syncs the selected groups until the mirror stops. If `settings` turn the sync off, it only
/// rewinds groups after a truncation.
///
/// `last_rounds` requests the final sync of a topic whose mirroring is being stopped.
/// `switch_rounds` requests an immediate sync for a planned switch to the destination.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    settings: Groups,
    mut last_rounds: mpsc::Receiver<LastRoundRequest>,
    mut switch_rounds: mpsc::Receiver<SwitchRoundRequest>,
) {
    let stop = context.stop.clone();
    let (states, mirror) = (context.states.clone(), Arc::clone(&context.mirror));
    let interval = settings.interval;
    let mut job = OffsetCopy::new(context, settings);

    // This loop does not use `jobs::periodic::repeat`, because shutting down the mirror must not
    // cancel a topic's final sync. The task that requested it would mistake the cancellation for
    // completion.
    let mut next_round_at = Instant::now();
    loop {
        let round = async {
            let scope = job.wait(next_round_at).await;
            states.model().give_way_to_move(&mirror).await;
            job.round(&scope).await;
            scope
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // A request cancels the periodic round. The next round does what is left.
            Some(first) = last_rounds.recv() => {
                let requests = gather_requests(first, &mut last_rounds).await;
                job.serve_last_rounds(requests).await;
            }
            Some(SwitchRoundRequest { topics, mut done }) = switch_rounds.recv() => {
                let outcome = tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = done.closed() => continue,
                    outcome = Box::pin(job.switch_round(topics)) => outcome,
                };
                // The switch may have stopped waiting for the result.
                done.send(outcome).ok();
            }
            scope = round => {
                if matches!(scope, Scope::All) {
                    next_round_at = Instant::now() + interval;
                }
            }
        }
    }
}
