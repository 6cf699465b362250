//! Handles the request for a switch: records it, or checks it for a dry run. Must not run the switch: `sync::switch` does.

use std::sync::Arc;

use super::changes::{Failure, matcher};
use super::mirror_service::MirrorService;
use crate::coordinator::messages::{refused, unavailable};
use crate::domain::shard::Refusal;
use crate::wire::error_code::ErrorCode;
use crate::wire::mirror_rpc::StopMirrorTopicsRequest;
use crate::wire::switch_record::SwitchResult;

impl MirrorService {
    pub(super) async fn switch(
        &self,
        request: StopMirrorTopicsRequest,
    ) -> Result<SwitchResult, Failure> {
        let (mirror, dry_run) = (request.mirror_name, request.dry_run);
        let mut options = request.switch.into_options();
        options.names.sort();
        options.names.dedup();
        let (names, patterns) = (options.names.clone(), matcher(&options.patterns)?);
        self.known(&mirror)?;
        if options.timeout.is_zero() || !request.topics.is_empty() || !request.patterns.is_empty() {
            let message = "a switch needs a time limit, and has its topics in its own field";
            return Err((ErrorCode::INVALID_REQUEST, Some(message.into())));
        }
        // Only a process that has the mirror in its configuration can run the switch.
        let sources = self.configured(&mirror).and(self.sources.as_ref());
        let sources = sources.ok_or_else(|| refused(&Refusal::UnknownMirror))?;
        let is_meant =
            move |name: &Arc<str>| names.binary_search(name).is_ok() || patterns.matches(name);
        let begun = (self.states).begin_switch(&mirror, options.clone(), is_meant, dry_run);
        let selected = begun.await.map_err(unavailable)?;
        let selected = selected.map_err(|reason| refused(&Refusal::Elsewhere(reason.into())))?;
        let result = SwitchResult {
            id: selected.id,
            was_running: selected.was_running,
            topics: selected.topics,
            stopped: selected.stopped,
            ..SwitchResult::default()
        };
        if !dry_run || result.was_running || result.topics.is_empty() {
            return Ok(result);
        }
        let checked = sources.check_switch(&mirror, options, result);
        Ok(checked
            .ok_or_else(|| refused(&Refusal::UnknownMirror))?
            .await)
    }
}
