//! Syncs committed offsets of consumer groups: reads them at the source and commits them at the
//! destination, so that a consumer that moves there continues where it was. Must not touch record
//! data. Must not decide which offset to commit: `domain::groups` does.
//!
//! One loop for each mirror runs on the mirror's coordinator. A round reads, at both clusters, the
//! committed offsets of the source's groups, fifty groups in a request. If they differ, the
//! source's offset waits for the records that were written before it (`commit_wait`). It is then
//! cut to the range of the destination's log and committed from outside the group. A group with
//! members refuses such a commit. The state topic says which commits there are truemirror's
//! (`domain/groups/own_commits.rs`). Groups that commit often get rounds in between (`busy`).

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
mod invalid_commits;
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
mod waiting;

use tokio::sync::mpsc;
use tokio::time::Instant;
use truemirror_config::Groups;
use truemirror_coordinator::Upstream;

pub use self::last_round::LastRound;
use self::last_round::{LastRoundRequest, gather_requests};
use self::round::OffsetCopy;
use self::scope::Scope;
pub use self::switch_rounds::{SwitchRoundRequest, SwitchRounds};
use crate::jobs::context::MirrorContext;

/// Syncs the selected groups until the mirror stops. If `settings` turn the sync off, only moves
/// groups back after a truncation.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    upstream: Upstream,
    settings: Groups,
    mut last_rounds: mpsc::Receiver<LastRoundRequest>,
    mut switch_rounds: mpsc::Receiver<SwitchRoundRequest>,
) {
    let stop = context.stop.clone();
    let interval = settings.interval;
    let mut job = OffsetCopy::new(context, upstream, settings);

    // This loop does not use `jobs::periodic::repeat`, because the end of the mirror must not
    // cancel a last round: the stop of the topic would take that for the end of the round.
    let mut next_round_at = Instant::now();
    loop {
        let round = async {
            let scope = job.wait(next_round_at).await;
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
                // The switch may have given up.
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
