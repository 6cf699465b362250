//! Handles the request of `truemirror finish`. It checks for blockers and, if there are none, marks
//! the topics as finished in the state topic. `sync::finishing` then winds them down.

use truemirror_domain::shard::Refusal;
use truemirror_readiness::finish::FinishScope;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{FinishMirrorRequest, FinishMirrorResponse};

use super::call_error::{CallError, topic_result};
use super::changes::parse_patterns;
use super::mirror_service::MirrorService;

impl MirrorService {
    pub(super) async fn finish(
        &self,
        request: FinishMirrorRequest,
    ) -> Result<FinishMirrorResponse, CallError> {
        let mirror = &request.mirror_name;
        self.check_mirror_exists(mirror)?;

        let forwarded = FinishMirrorRequest {
            is_forwarded: true,
            ..request.clone()
        };
        if !request.is_forwarded
            && let Some(response) = self.states.forward(mirror, &forwarded).await
        {
            return Ok(response?);
        }

        let scope = FinishScope {
            names: request.names.into_iter().collect(),
            patterns: parse_patterns(&request.patterns)?,
        };
        let running = self.running(mirror).ok_or(Refusal::UnknownMirror)?;
        let report = Box::pin(running.inspector.finish_report(&scope)).await;

        if !request.dry_run {
            if let Some(blocker) = report.blockers.first() {
                let fact = blocker.text.lines().next().unwrap_or_default();
                let message = format!(
                    "nothing was finished: {fact}; run the command again to see what to do"
                );
                return Err(CallError::new(ErrorCode::POLICY_VIOLATION, message));
            }
            if !self
                .states
                .note_finished(mirror, report.finished.clone())
                .await?
            {
                return Err(Refusal::Overtaken.into());
            }
        }

        let topics = report.finished.topics.keys().cloned();
        Ok(FinishMirrorResponse {
            topics: topics.map(|topic| topic_result(topic, Ok(()))).collect(),
            report: report.to_json().into(),
            ..FinishMirrorResponse::default()
        })
    }
}
