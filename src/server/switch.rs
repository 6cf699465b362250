//! Handles the request for a switch: records it, or checks it for a dry run. Must not run the switch: `failover::switch` does.

use std::sync::Arc;

use truemirror_coordinator::messages::{refused, unavailable};
use truemirror_domain::shard::Refusal;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::StopMirrorTopicsRequest;
use truemirror_wire::switch_record::SwitchResult;

use super::changes::{Failure, matcher};
use super::mirror_service::MirrorService;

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
        self.check_turn(&mirror, &is_meant).await?;
        // The pair copies such a topic to our source, and this mirror has never had it.
        let pairing = self.states.pairing(&mirror);
        let is_here = |name: &mut Arc<str>| {
            pairing
                .as_ref()
                .map(|pairing| pairing.records(name))
                .is_some_and(|records| {
                    records.ours.is_none() && records.is_active_at_source() == Some(false)
                })
        };
        let here: Vec<_> = options.names.extract_if(.., is_here).collect();
        let begun = (self.states).begin_switch(&mirror, options.clone(), is_meant, dry_run);
        let selected = begun.await.map_err(unavailable)?;
        let selected = selected.map_err(|reason| refused(&Refusal::Elsewhere(reason.into())))?;
        let result = SwitchResult {
            id: selected.id,
            was_running: selected.was_running,
            topics: selected.topics,
            stopped: [selected.stopped, here].concat(),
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

    /// Right after a switch of its pair, the mirror still has its topics as stopped. They would pass for switched, or be left out. The
    /// error is retriable, so the command waits for the turn.
    async fn check_turn(
        &self,
        mirror: &Arc<str>,
        is_meant: &(impl Fn(&Arc<str>) -> bool + Sync),
    ) -> Result<(), Failure> {
        let (Some(pairing), Some(selector)) = (self.states.pairing(mirror), self.selector(mirror))
        else {
            return Ok(());
        };
        let is_idle = |name: &Arc<str>| {
            let ours = self.states.model().topic(mirror, name);
            ours.is_none_or(|ours| !ours.is_unfinished())
        };
        let mut idle: Vec<_> = pairing.their_topics().into_keys().collect();
        idle.retain(|name| is_meant(name) && selector.selects_name(name) && is_idle(name));
        if idle.is_empty() {
            return Ok(());
        }
        // A silent source leaves the last view.
        Box::pin(pairing.read_to_end()).await;
        idle.retain(|name| pairing.records(name).is_active_at_source() == Some(true));
        if idle.is_empty() {
            return Ok(());
        }
        if let Some(existing) = Box::pin(pairing.at_source(idle.clone())).await {
            idle.retain(|name| existing.contains(name));
        }
        idle.first().map_or(Ok(()), |topic| {
            let message = format!(
                "clients use topic {topic} at the source, and the mirror does not copy it yet; truemirror describe says why"
            );
            Err((ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, Some(message.into())))
        })
    }
}
