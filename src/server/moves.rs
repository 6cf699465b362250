//! Handles the requests that move topics to the destination: a failover (StopMirrorTopics), a
//! planned switch, `--abandon-source`, and the query for failover results. A switch starts only if
//! the mirror's current verdict has no blocker. The verdict itself is computed elsewhere.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::shard::Refusal;
use truemirror_readiness::{Depth, Finding, SwitchVerdict};
use truemirror_wire::configs_record::MismatchesFields;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::failover_record::StopFields;
use truemirror_wire::mirror_rpc::{
    AbandonSourceRequest, AbandonSourceResponse, BeginSwitchRequest, BeginSwitchResponse,
    DescribeStopsRequest, DescribeStopsResponse, DescribedStop, StopKind, StopMirrorTopicsRequest,
    StopMirrorTopicsResponse,
};

use super::call_error::{CallError, topic_response};
use super::changes::parse_patterns;
use super::mirror_service::MirrorService;

/// How long a request for failover results waits to catch up with the state topic. The command
/// retries it.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

impl MirrorService {
    /// Handles StopMirrorTopics, which the mirror's coordinator decides. A switch requested this
    /// way skips the readiness check. Only another process sends one, after it has
    /// checked the switch itself.
    pub(super) async fn fail_over_or_switch(
        &self,
        mut request: StopMirrorTopicsRequest,
    ) -> StopMirrorTopicsResponse {
        if let Err(error) = self.check_stop_possible(&request.mirror_name, request.dry_run) {
            return error.into_response();
        }

        if let Some(response) = self.forward(&request).await {
            return response;
        }

        if request.kind() == StopKind::Failover {
            return topic_response(self.fail_over(request).await);
        }

        self.add_implied_fence(&mut request).await;
        match self.switch(request, None).await {
            Ok(switch) => StopMirrorTopicsResponse {
                switch: switch.unwrap_or_default(),
                ..StopMirrorTopicsResponse::default()
            },
            Err(error) => error.into_response(),
        }
    }

    /// Fails if this process knows that a stop could not complete now. The error is retriable, so
    /// the command waits until another process has taken over the work.
    fn check_stop_possible(&self, mirror: &str, dry_run: bool) -> Result<(), CallError> {
        if dry_run {
            return Ok(());
        }
        match self.process.blocked_stop(mirror) {
            Some(obstacle) => Err(CallError::new(
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
                obstacle,
            )),
            None => Ok(()),
        }
    }

    /// Prepares a switch, or confirms its preparation. Neither needs a verdict: the command has
    /// checked it right before the preparation, which expires soon.
    async fn prepared_switch(
        &self,
        request: BeginSwitchRequest,
    ) -> Result<BeginSwitchResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_stop_possible(mirror, request.dry_run)?;

        let forwarded = BeginSwitchRequest {
            is_forwarded: true,
            ..request.clone()
        };
        if !request.is_forwarded
            && let Some(response) = self.states.forward(mirror, &forwarded).await
        {
            return Ok(response?);
        }

        let mut stop = StopMirrorTopicsRequest {
            mirror_name: request.mirror_name,
            dry_run: request.dry_run,
            switch: request.options,
            ..StopMirrorTopicsRequest::default()
        };
        self.add_implied_fence(&mut stop).await;
        let has_fence = stop.switch.fence;

        let result = self.switch(stop, Some(request.preparation_id)).await?;
        Ok(BeginSwitchResponse {
            is_unprepared: result.is_none(),
            has_fence,
            switch: result.unwrap_or_default(),
            ..BeginSwitchResponse::default()
        })
    }

    /// Starts a switch only if the current verdict has no blocker.
    pub(super) async fn guarded_switch(
        &self,
        request: BeginSwitchRequest,
    ) -> Result<BeginSwitchResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_mirror_exists(mirror)?;
        if request.preparation_id != 0 {
            return Box::pin(self.prepared_switch(request)).await;
        }
        if self.configured(mirror).is_none() {
            return self.switch_at_coordinator(request).await;
        }

        let patterns = parse_patterns(&request.options.patterns)?;
        let mut names = request.options.names.clone();
        names.sort();
        let is_selected = |topic: &str| {
            names.binary_search_by(|name| (**name).cmp(topic)).is_ok() || patterns.matches(topic)
        };

        let for_verdict = Depth::Lag.request(Some(mirror), SILENT);
        let report = self.process.report(for_verdict).await;
        if !report
            .mirrors
            .iter()
            .any(|verdict| *verdict.mirror == **mirror)
        {
            return Err(Refusal::UnknownMirror.into());
        }
        let mut verdict = SwitchVerdict::of(report, mirror, is_selected);
        if request.ignore_rights {
            verdict.ignore_rights();
        }
        if let Some(obstacle) = verdict.findings.into_iter().find(Finding::is_blocker) {
            let message = format!(
                "the switch is blocked, and nothing was changed: {}",
                obstacle.in_one_line()
            );
            return Err(CallError::new(ErrorCode::POLICY_VIOLATION, message));
        }

        // While a switch is running, the verdict ignores all blockers. If that switch ends right
        // now, a real request would start a new one unchecked. So only a dry run is sent, which
        // reports the running switch.
        let response = self
            .fail_over_or_switch(StopMirrorTopicsRequest {
                mirror_name: Arc::clone(mirror),
                dry_run: request.dry_run || verdict.switch_runs,
                switch: request.options,
                ..StopMirrorTopicsRequest::default()
            })
            .await;
        let has_missed_switch = verdict.switch_runs && !response.switch.was_running;
        if response.error_code.is_none() && has_missed_switch && !request.dry_run {
            let message = "the last switch has just ended";
            return Err(CallError::new(
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                message,
            ));
        }

        Ok(BeginSwitchResponse {
            error_code: response.error_code,
            error_message: response.error_message,
            switch: response.switch,
            ..BeginSwitchResponse::default()
        })
    }

    /// Forwards the switch to the coordinator, because this process cannot check it. Only a process
    /// that has the mirror in its configuration can compute the verdict.
    async fn switch_at_coordinator(
        &self,
        request: BeginSwitchRequest,
    ) -> Result<BeginSwitchResponse, CallError> {
        if request.is_forwarded {
            return Err(Refusal::UnknownMirror.into());
        }

        let forwarded = BeginSwitchRequest {
            is_forwarded: true,
            ..request
        };
        let response = self
            .states
            .forward(&forwarded.mirror_name, &forwarded)
            .await;
        Ok(response.ok_or(Refusal::UnknownMirror)??)
    }

    pub(super) async fn abandon(
        &self,
        request: AbandonSourceRequest,
    ) -> Result<AbandonSourceResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_mirror_exists(mirror)?;

        let forwarded = AbandonSourceRequest {
            is_forwarded: true,
            ..request.clone()
        };
        if !request.is_forwarded
            && let Some(response) = self.states.forward(mirror, &forwarded).await
        {
            return Ok(response?);
        }

        self.states.abandon_source(mirror, forwarded.topics).await?;
        Ok(AbandonSourceResponse::default())
    }

    pub(super) async fn stops(
        &self,
        request: &DescribeStopsRequest,
    ) -> Result<DescribeStopsResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_mirror_exists(mirror)?;

        // Catch up with the state topic first. Otherwise this process might report the result of an
        // earlier failover, and understate the loss.
        if !self.states.read_to_end(READ_TIMEOUT).await {
            let message = "the process has not read the latest records of the state topic yet";
            return Err(CallError::new(
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                message,
            ));
        }

        let progress = DescribeStopsResponse {
            becoming_writable: self.states.model().becoming_writable(mirror),
            awaiting_restore: self.states.model().awaiting_restore(mirror),
            ..DescribeStopsResponse::default()
        };
        if request.only_progress {
            return Ok(progress);
        }

        let mut mismatches = self.states.model().config_warnings(mirror);
        let mut epochs_not_raised = self.states.model().epochs_not_raised(mirror);
        let notes = self.states.model().failover_notes(mirror).into_iter();
        let topics = notes.map(|(topic_name, note)| DescribedStop {
            config_mismatches: MismatchesFields::of(
                &mismatches.remove(&topic_name).unwrap_or_default(),
            ),
            epochs_not_raised: epochs_not_raised.remove(&topic_name),
            topic_name,
            stop: StopFields::of(&note),
        });
        Ok(DescribeStopsResponse {
            topics: topics.collect(),
            ..progress
        })
    }
}
