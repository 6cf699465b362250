//! Carries out `truemirror finish` at one site: records what the other site of a pair has finished,
//! and winds the finished topics down. Must not change a topic or an ACL.

use std::time::Duration;

use tracing::info;
use truemirror_domain::failback::snapshot::Link;

use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

/// The time between two rounds while a finish is incomplete.
const STEP_PAUSE: Duration = Duration::from_millis(250);
/// The time between two looks at both state topics in memory.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext) {
    repeat(&context, Finishing(&context)).await;
}

struct Finishing<'c>(&'c MirrorContext);

impl Periodic for Finishing<'_> {
    async fn round(&mut self) -> Pause {
        let MirrorContext { mirror, states, .. } = self.0;
        let model = states.model();
        if !states.coordinates(mirror) || !model.is_loaded() {
            return Pause::For(IDLE_PAUSE);
        }

        let pairing = states.pairing(mirror);
        let theirs = pairing
            .as_ref()
            .map(|pairing| pairing.records().finished_by_pair())
            .unwrap_or_default();
        if !model.finished(mirror).includes(&theirs) {
            if states.note_finished(mirror, theirs).await == Ok(true) {
                info!(%mirror, "recorded the finish of the other site");
            }
            return Pause::For(STEP_PAUSE);
        }

        // Until the other site has recorded the finish, it could take a stop for a failover.
        let awaits_pair = pairing
            .is_some_and(|pairing| matches!(pairing.link(), Link::Mutual | Link::Unreadable));
        let mut due = model.winding_down(mirror);
        due.retain(|topic| !awaits_pair || theirs.has(topic));
        if due.is_empty() {
            return Pause::For(IDLE_PAUSE);
        }

        // After an error the next round repeats the step.
        states.wind_down(mirror, due).await.ok();
        Pause::For(STEP_PAUSE)
    }
}
