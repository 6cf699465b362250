//! Handles a switch or failover that names the source of a running switch, and so cancels it.
//!
//! The command asks the site that runs the switch, because only its coordinator can decide between
//! the abort and the stop. The other site acts only if that site has no process or no cluster. It
//! then records its command, which the switch looks for before its stop.

use std::sync::Arc;

use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::shard::Refusal;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};

use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{CancelSwitchRequest, CancelSwitchResponse};

use super::call_error::CallError;
use super::changes::selection;
use super::mirror_service::MirrorService;

/// The error with which the command repeats its request until its timeout.
fn not_yet(message: String) -> CallError {
    CallError::new(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, message)
}

/// Fails if the switch to the cluster `new` can no longer be cancelled.
fn check_in_time(switch: &SwitchValue, new: &str) -> Result<(), CallError> {
    if !switch.step.has_stopped_topics() {
        return Ok(());
    }

    let message = format!(
        "the switch to {new} has passed its point of no return, so it cannot be cancelled. Nothing \
         was changed. Wait until it has completed, and then switch back if you need to. A failover \
         does not wait if {new} is down. To see the progress, run: truemirror status"
    );
    Err(CallError::new(ErrorCode::POLICY_VIOLATION, message))
}

impl MirrorService {
    /// Cancels this mirror's switch.
    pub(super) async fn cancel(
        &self,
        request: CancelSwitchRequest,
    ) -> Result<CancelSwitchResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_mirror_exists(mirror)?;
        let is_selected = selection(&request.names, &request.patterns)?;

        let forwarded = CancelSwitchRequest {
            is_forwarded: true,
            ..request.clone()
        };
        if !request.is_forwarded
            && let Some(response) = self.states.forward(mirror, &forwarded).await
        {
            return Ok(response?);
        }
        let running = self.running(mirror).ok_or(Refusal::UnknownMirror)?;
        let context = &running.lister.context;

        // This fails if the destination is down, in which case a failover must not be refused.
        self.catch_up().await?;

        if !request.dry_run {
            let id = request.switch_id;
            let reason = format!("a later command has chosen {}", context.source.name());
            let now_ms = (context.wall_clock_ms)();
            let cancelling = self.states.decide(mirror, move |draft, mirror| {
                draft.cancel_switch(mirror, id, reason.into(), now_ms);
            });
            cancelling.await?;
        }

        let is_meant = |switch: &SwitchValue| match request.switch_id {
            0 => !switch.step.is_over() && switch.topics.iter().any(&is_selected),
            id => switch.id == id,
        };
        let Some(switch) = self.states.switch_here(mirror).await?.filter(is_meant) else {
            return Ok(CancelSwitchResponse::default());
        };
        check_in_time(&switch, context.destination.name())?;
        if !request.dry_run {
            check_source_writable(context, &switch).await?;
        }

        let plan = self.states.pairing(mirror).map(|pairing| pairing.plan());
        let mut moved = running.inspector.directions(mirror, plan.as_ref());
        moved.retain(|topic, direction| {
            is_selected(topic) && matches!(direction, Direction::Destination | Direction::Conflict)
        });
        Ok(CancelSwitchResponse {
            switch_id: switch.id,
            topics: switch.topics,
            moved_topics: moved.into_keys().collect(),
            ..CancelSwitchResponse::default()
        })
    }

    /// Fails while the opposite mirror switches one of the selected topics away from this
    /// destination, unless no process runs that switch and it can still be aborted.
    pub(super) async fn check_opposite_switch(
        &self,
        mirror: &Arc<str>,
        is_selected: impl Fn(&Arc<str>) -> bool + Send + Sync,
    ) -> Result<(), CallError> {
        let Some(pairing) = self.states.pairing(mirror) else {
            return Ok(());
        };
        let running_switch = || {
            let switch = pairing.records().their_running_switch();
            switch.filter(|switch| switch.topics.iter().any(&is_selected))
        };
        if running_switch().is_none() {
            return Ok(());
        }

        let new = &pairing.names.source;
        if !pairing.read_to_end().await {
            return Err(not_yet(format!(
                "a switch to {new} was in progress, and {new} is not responding. Nothing was \
                 changed. If {new} stays down, use truemirror failover"
            )));
        }
        let Some(switch) = running_switch() else {
            return Ok(());
        };
        check_in_time(&switch, new)?;

        if pairing.has_no_process_there(&self.group_id).await {
            return Ok(());
        }
        Err(not_yet(format!(
            "a switch to {new} is in progress. Nothing was changed. To cancel it, run this command \
             again on a host that reaches truemirror at {new}"
        )))
    }
}

/// Fails until the cancelled switch has ended, and its write fence is gone.
async fn check_source_writable(
    context: &MirrorContext,
    switch: &SwitchValue,
) -> Result<(), CallError> {
    let (_, records) = context.states.records_here(&context.mirror).await?;
    let is_fenced = |topic: &Arc<str>| {
        records.get(topic).is_some_and(|record| {
            record.desired != DesiredState::Stopped && record.write_fences.at_source.is_some()
        })
    };
    if switch.step == SwitchStep::GivenUp && !switch.topics.iter().any(is_fenced) {
        return Ok(());
    }

    Err(not_yet(format!(
        "the switch is cancelled, but {} may still deny writes; truemirror keeps trying to remove \
         the write fence. To see what you can do, run: truemirror describe --mirror {}",
        context.source.name(),
        context.mirror
    )))
}
