//! Handles the request for a switch. It records the switch in the state topic, or only checks it
//! for a dry run; `failover::switch` then runs it. In a pair, it first checks that this mirror has
//! the turn.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::{Pairing, TurnError};
use truemirror_domain::failback::direction::MirrorPhase;
use truemirror_domain::failback::planner::WaitCause;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::shard::{Command, Refusal, StopOptions};
use truemirror_domain::state_topic::commands::PromotionCause;
use truemirror_domain::state_topic::switch::{EpochRaising, Fencing};
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStart};
use truemirror_sync::access::left_fences;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{BeginSwitchRequest, BeginSwitchResponse, is_for_all};
use truemirror_wire::switch_record::SwitchResult;

use super::call_error::CallError;
use super::changes::selection;
use super::mirror_service::MirrorService;

/// For this long after a switch was aborted, a failover is not refused in favour of another one.
const RECENT_ABORT: Duration = Duration::from_secs(10 * 60);

impl MirrorService {
    pub(super) async fn switch(
        &self,
        request: BeginSwitchRequest,
    ) -> Result<BeginSwitchResponse, CallError> {
        let mirror = request.mirror_name;
        let dry_run = request.dry_run;
        let mut options = SwitchOptions {
            ignore_rights: request.ignore_rights,
            ..request.options.into_options()
        };
        options.names.sort();
        options.names.dedup();
        let is_selected = selection(&options.names, &options.patterns)?;

        self.check_mirror_exists(&mirror)?;
        if options.timeout.is_zero() {
            return Err(CallError::new(
                ErrorCode::INVALID_REQUEST,
                "a switch request needs a timeout",
            ));
        }

        // Only a process that has the mirror in its configuration can run the switch.
        let running = self.running(&mirror).ok_or(Refusal::UnknownMirror)?;
        let switcher = &running.switcher;
        if request.is_declined {
            switcher.preparations.decline(request.preparation_id);
            return Ok(BeginSwitchResponse::default());
        }

        // Both choices are stored with the other options, for a process that resumes the switch.
        if options.fence == Fencing::Off && !request.declines_fence {
            let mut mirrored = Vec::from_iter(self.states.model().unstopped_topics(&mirror));
            mirrored.retain(&is_selected);
            options.fence = Box::pin(switcher.implied_fence(&mirrored)).await;
        }
        if options.epochs == EpochRaising::Off && !request.declines_epochs && running.keeps_names {
            options.epochs = EpochRaising::BestEffort;
        }
        let has_fence = options.fence == Fencing::All;

        let context = &running.lister.context;
        let result = self.select_and_begin(context, &mut options, is_selected, dry_run);
        let mut result = Box::pin(result).await?;

        if !dry_run && !result.was_running && result.topics.is_empty() {
            let warnings = Box::pin(switcher.repeat(&options)).await;
            result.active = warnings.into_iter().map(Arc::from).collect();
        }

        let needs_check = dry_run && !result.was_running && !result.topics.is_empty();
        let result = match request.preparation_id {
            _ if !needs_check => Some(result),
            0 => Some(switcher.dry_run(options, result).await),
            id => Box::pin(switcher.preparations.poll(id, options, result)).await,
        };
        let now_ms = (context.wall_clock_ms)();
        let last = self.states.model().switch(&mirror);
        Ok(BeginSwitchResponse {
            is_untried: !last.is_some_and(|last| last.was_aborted_within(RECENT_ABORT, now_ms)),
            is_unprepared: result.is_none(),
            has_fence,
            switch: result.unwrap_or_default(),
            ..BeginSwitchResponse::default()
        })
    }

    /// Records a switch of the selected topics that are still mirrored, unless this is a dry run.
    async fn select_and_begin(
        &self,
        context: &MirrorContext,
        options: &mut SwitchOptions,
        is_selected: impl Fn(&Arc<str>) -> bool + Send + Sync + 'static,
        dry_run: bool,
    ) -> Result<SwitchResult, CallError> {
        let mirror = Arc::clone(&context.mirror);
        self.check_opposite_switch(&mirror, &is_selected).await?;

        let pairing = self.states.pairing(&mirror);
        let mut already_switched = Vec::new();
        if let Some(pairing) = &pairing {
            already_switched = Box::pin(check_turn(pairing, &is_selected)).await?;
        }

        // This mirror has no state record for a topic that only the opposite mirror has ever
        // mirrored. Leave such topics out of the switch, and report them as switched.
        let model = self.states.model();
        let is_unrecorded = |name: &Arc<str>| model.topic(&mirror, name).is_none();
        let unrecorded: Vec<_> = already_switched
            .iter()
            .filter(|name| is_unrecorded(name))
            .cloned()
            .collect();
        options
            .names
            .retain(|name| unrecorded.binary_search(name).is_err());

        let their_commands = pairing
            .as_ref()
            .map(|pairing| pairing.records().their_commands());
        let start = SwitchStart::new(
            (context.wall_clock_ms)(),
            &their_commands.unwrap_or_default(),
        );
        let requested = options.clone();
        let beginning = self.states.decide(&mirror, move |draft, mirror| {
            draft.begin_switch(mirror, requested, is_selected, (!dry_run).then_some(start))
        });
        let selected = beginning
            .await?
            .map_err(|refusal| Refusal::Elsewhere(refusal.to_string().into()))?;
        let result = SwitchResult {
            id: selected.id,
            was_running: selected.was_running,
            topics: selected.topics,
            stopped: [selected.stopped, unrecorded].concat(),
            ..SwitchResult::default()
        };

        if let Some(pairing) = &pairing
            && !dry_run
            && !result.was_running
            && !already_switched.is_empty()
        {
            // A switch of all topics also sets the direction of topics that are created later.
            // Record that here only if no switch starts. One that starts records it itself, when it
            // stops mirroring its topics.
            let is_for_all = result.topics.is_empty() && is_for_all(&options.patterns);
            self.record_switch(pairing, already_switched.clone(), is_for_all)
                .await?;

            // The opposite switch may have fenced these topics before its process was lost.
            let fenced = pairing.their_fences();
            already_switched.retain(|topic| fenced.contains_key(topic));
            if !already_switched.is_empty() {
                left_fences::lift(context, already_switched).await?;
            }
        }
        Ok(result)
    }

    /// Records the switch command in the state topic for the topics that are already active on the
    /// destination.
    async fn record_switch(
        &self,
        pairing: &Pairing,
        topics: Vec<Arc<str>>,
        is_for_all: bool,
    ) -> Result<(), CallError> {
        let destination = pairing.list_destination().await;
        let command = Command {
            is_for_all,
            ..pairing.command(PromotionCause::Switch, destination.as_deref())
        };
        let options = StopOptions {
            seen_offset: None,
            dry_run: false,
            is_for_all,
            raise_epochs: false,
        };

        let mirror = Arc::clone(&pairing.names.mirror);
        let topics = topics.into_iter().map(|name| (name, None)).collect();

        // The responses can be ignored: a topic is rejected only if the destination has lost it,
        // and then it has no clients.
        self.states
            .stop_topics(mirror, topics, options, Some(command))
            .await?;
        Ok(())
    }
}

/// Reads the source cluster's state topic to its end, because a switch or failover may have made
/// the source active since the last read. If the source stays unreachable, the previous view is
/// used, because a repeated command must still learn that its switch is done.
async fn read_pair(pairing: &Pairing) -> Result<(), CallError> {
    if pairing.read_to_end_with_retries().await {
        return Ok(());
    }

    let Some(state_topic) = pairing.source_state_topic_name().await else {
        return Ok(());
    };
    match pairing.existing_at_source(vec![state_topic]).await {
        Some(listed) if !listed.is_empty() => Err(CallError::new(
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            TurnError::Unread,
        )),
        Some(_) | None => Ok(()),
    }
}

/// Returns the selected topics that are already active on the destination. Fails if a topic has a
/// conflict.
///
/// Right after a switch in the opposite direction, this mirror has not restarted its topics yet.
/// They would be mistaken for already switched, or be skipped. This case returns a retriable error,
/// so the command waits until the mirror has the turn.
async fn check_turn(
    pairing: &Pairing,
    is_selected: &(impl Fn(&Arc<str>) -> bool + Sync),
) -> Result<Vec<Arc<str>>, CallError> {
    let not_copied = || {
        let mut topics = pairing.plan().topics;
        topics.retain(|name, topic| is_selected(name) && topic.phase != MirrorPhase::Copying);
        topics
    };
    if not_copied().is_empty() {
        return Ok(Vec::new());
    }

    read_pair(pairing).await?;
    let mut already_switched = Vec::new();
    let mut awaiting_turn = Vec::new();
    for (name, topic) in not_copied() {
        match topic.next_direction() {
            Direction::Conflict => {
                let reason = pairing.reason(WaitCause::Conflict, from_ref(&name));
                let message = format!("topic {name}: {reason}");
                return Err(CallError::new(ErrorCode::INVALID_REQUEST, message));
            }
            Direction::Destination => already_switched.push(name),
            Direction::Source if pairing.selects(&name) => awaiting_turn.push(name),
            Direction::Source | Direction::Open => {}
        }
    }

    if !awaiting_turn.is_empty()
        && let Some(existing) = pairing.existing_at_source(awaiting_turn.clone()).await
    {
        awaiting_turn.retain(|name| existing.contains(name));
    }
    let Some(topic) = awaiting_turn.first() else {
        return Ok(already_switched);
    };
    let message = format!(
        "{} is active for topic {topic}, but mirroring to {} has not started. To see why, run: \
         truemirror status",
        pairing.names.source, pairing.names.destination
    );
    Err(CallError::new(
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        message,
    ))
}
