//! Carries out `truemirror finish`.
//!
//! In a pair, each site has its own state topic. This job copies the other site's list of finished
//! topics into the local one, and stops mirroring a topic once both sites list it. It also handles
//! finished topics that an operator resumes. It writes only to the state topic, and changes no
//! topics or ACLs.

use std::time::Duration;

use tracing::info;
use truemirror_coordinator::{Pairing, Unavailable};
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::topics::write_fence::may_take_over;

use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

/// The pause between two runs of the job while a `finish` command is still being carried out.
const STEP_PAUSE: Duration = Duration::from_millis(250);
/// The time between two checks of the in-memory views of both state topics.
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
        if follow_resumptions(self.0, pairing.as_deref())
            .await
            .is_err()
        {
            return Pause::For(STEP_PAUSE);
        }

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

        // Wait until the other site lists the topic as finished too. Before that, it could mistake
        // the end of mirroring here for a failover.
        let awaits_pair = pairing
            .is_some_and(|pairing| matches!(pairing.link(), Link::Mutual | Link::Unreadable));
        let mut due = model.winding_down(mirror);
        due.retain(|topic| !awaits_pair || theirs.has(topic));
        if due.is_empty() {
            return Pause::For(IDLE_PAUSE);
        }

        // After an error, the next run of the job repeats this step.
        let winding_down = states.decide(mirror, move |draft, mirror| {
            for topic in due {
                draft.wind_down(mirror, &topic);
            }
        });
        winding_down.await.ok();
        Pause::For(STEP_PAUSE)
    }
}

/// Handles finished topics whose mirroring an operator has resumed, at either site.
///
/// The site that resumes a topic keeps a `Resumed` state record until the other site no longer
/// lists the topic as finished. Without that record, it would copy the other site's entry, and
/// finish the topic again.
async fn follow_resumptions(
    context: &MirrorContext,
    pairing: Option<&Pairing>,
) -> Result<(), Unavailable> {
    let MirrorContext { mirror, states, .. } = context;
    let model = states.model();
    let own = |kind| model.noted_topics(kind, mirror);
    let theirs = |kind| {
        pairing
            .map(|pairing| pairing.records().noted_by_pair(kind))
            .unwrap_or_default()
    };

    let resumed_there = theirs(NoteKind::Resumed);
    if !resumed_there.is_empty() {
        let finished_here = &resumed_there & &own(NoteKind::Finished);
        let following = states.decide(mirror, move |draft, mirror| {
            for topic in finished_here {
                draft.follow_resumption(mirror, &topic);
            }
        });
        following.await?;
    }

    let resumed_here = own(NoteKind::Resumed);
    if !resumed_here.is_empty() && pairing.is_none_or(|pairing| pairing.link() != Link::Unreadable)
    {
        let settled = &resumed_here - &theirs(NoteKind::Finished);
        states
            .remove_notes(mirror, Vec::from_iter(settled), NoteKind::Resumed)
            .await?;
    }

    let mut fenced = own(NoteKind::LeftFence);
    fenced.retain(|topic| {
        model
            .topic(mirror, topic)
            .is_some_and(|record| may_take_over(&record))
    });
    if !fenced.is_empty() {
        let taking = states.decide(mirror, move |draft, mirror| {
            for topic in fenced {
                draft.take_left_fence(mirror, &topic);
            }
        });
        taking.await?;
    }
    Ok(())
}
