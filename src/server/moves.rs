//! Handles the requests that move topics to the destination: a failover (StopMirrorTopics), a
//! planned switch, `--abandon-source`, and the query for the progress and results of stops.

use truemirror_domain::failover::stop_stage::StopStage;
use truemirror_wire::configs_record::MismatchesFields;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::failover_record::StopFields;
use truemirror_wire::mirror_rpc::{
    AbandonSourceRequest, AbandonSourceResponse, BeginSwitchRequest, BeginSwitchResponse,
    DescribeStopsRequest, DescribeStopsResponse, DescribedStop, StopKind, StopMirrorTopicsRequest,
    StopMirrorTopicsResponse,
};

use super::call_error::{CallError, topic_response};

use super::mirror_service::MirrorService;

impl MirrorService {
    /// Handles StopMirrorTopics, which the mirror's coordinator decides.
    pub(super) async fn fail_over_or_switch(
        &self,
        request: StopMirrorTopicsRequest,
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

        if !request.topics.is_empty() || !request.patterns.is_empty() {
            let message = "a switch request must list its topics in the switch field";
            return CallError::new(ErrorCode::INVALID_REQUEST, message).into_response();
        }

        // Version 0.7.0 forwards a switch this way, after it has applied --ignore-rights itself.
        let switch = BeginSwitchRequest {
            mirror_name: request.mirror_name,
            options: request.switch,
            dry_run: request.dry_run,
            ignore_rights: true,
            ..BeginSwitchRequest::default()
        };
        match Box::pin(self.switch(switch)).await {
            Ok(response) => StopMirrorTopicsResponse {
                switch: response.switch,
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

    pub(super) async fn switch_at_coordinator(
        &self,
        request: BeginSwitchRequest,
    ) -> Result<BeginSwitchResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_mirror_exists(mirror)?;
        self.check_stop_possible(mirror, request.dry_run)?;

        if !request.is_forwarded {
            if let Some(obstacle) = self.process.blocked_command(mirror) {
                return Err(CallError::new(ErrorCode::NETWORK_EXCEPTION, obstacle));
            }
            let forwarded = BeginSwitchRequest {
                is_forwarded: true,
                ..request.clone()
            };
            if let Some(response) = self.states.forward(mirror, &forwarded).await {
                return Ok(response?);
            }
        }
        self.switch(request).await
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

        // Otherwise this process might report the result of an earlier failover, and understate the
        // loss.
        self.catch_up().await?;

        let stages = match self.running(mirror) {
            Some(running) => running.lister.context.stop_stages(),
            None => self.states.model().stop_stages(mirror, |_| true),
        };
        let mut progress = DescribeStopsResponse::default();
        for (topic, stage) in stages {
            match stage {
                StopStage::Stopping(..) | StopStage::Releasing => {
                    progress.becoming_writable.push(topic)
                }
                StopStage::Restoring => progress.awaiting_restore.push(topic),
            }
        }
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
