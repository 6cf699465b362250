//! Logs a warning when a partition stalls, that is, has work to do but makes no progress, and
//! another line when it recovers.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};
use truemirror_domain::partition::{ProgressChange, State};

use super::reasons::{Limits, status};
use crate::context::Context;
use crate::partition::{Partition, Partitions};

/// The maximum number of partitions that the log names at the same time. A dead broker halts
/// thousands.
const NAMED_AT_ONCE: usize = 20;

/// True if the partition has work to do, which is assumed unless its copy is known to be complete.
/// False for one that is not meant to copy now, and for a FAILED one, whose failure is logged
/// separately.
fn waits(partition: &Partition, now: Instant, long_poll: Duration) -> bool {
    match partition.state() {
        State::Resting | State::Failed(_) => false,
        state @ State::Copying { .. } => {
            partition.logs.lag() != Some(0)
                || state.held_back_by().is_some()
                || partition.source.is_silent(now, long_poll)
        }
        State::Unknown
        | State::Aligning { .. }
        | State::Draining { .. }
        | State::Stopping { .. } => true,
    }
}

pub(super) fn log(
    partitions: &mut Partitions,
    limits: &Limits,
    long_poll: Duration,
    now: Instant,
    cx: &Context,
) {
    let mut halted = 0_usize;
    let mut resumed = 0_usize;

    for partition in partitions.iter_mut() {
        let waits = waits(partition, now, long_poll);
        match partition.update_progress(now, waits) {
            Some(ProgressChange::Stalled { since }) => {
                halted += 1;
                if halted <= NAMED_AT_ONCE {
                    let status = status(partition, limits, now, cx);
                    warn!(
                        mirror = %cx.name,
                        topic = %status.topic,
                        partition = status.partition,
                        state = %status.state,
                        offset = status.destination_high_watermark,
                        lag_records = status.known_lag(),
                        seconds = now.saturating_duration_since(since).as_secs(),
                        reason = status.reason.as_ref().map(ToString::to_string),
                        "partition is stalled; truemirror keeps trying"
                    );
                }
            }
            Some(ProgressChange::GoesOn) if resumed < NAMED_AT_ONCE => {
                resumed += 1;
                let name = partition.name();
                let state = partition.shown_state();
                info!(
                    mirror = %cx.name,
                    topic = %name.topic,
                    partition = name.partition,
                    %state,
                    "partition is no longer stalled"
                );
            }
            Some(ProgressChange::GoesOn) | None => {}
        }
    }

    if halted > NAMED_AT_ONCE {
        let partitions = halted - NAMED_AT_ONCE;
        warn!(
            mirror = %cx.name,
            partitions,
            "more partitions are stalled; truemirror describe shows the reason for each"
        );
    }
}
