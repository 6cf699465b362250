//! Refuses a failover if a switch would start. Beside a healthy source, a failover leaves both
//! clusters writable and loses what the source acknowledges afterwards, and a switch loses nothing.
//! The refusal needs proof, because clients may be down: in any doubt the failover runs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_readiness::Finding;
use truemirror_wire::mirror_rpc::BeginSwitchRequest;
use truemirror_wire::switch_record::SwitchOptionsFields;

use crate::operate::change::TopicCommand;
use crate::operate::connection::findings::request_switch_verdict;
use crate::operate::connection::server::OperateError;
use crate::operate::topics::TopicArgs;

/// How long the proof may delay a failover.
const PROOF_TIMEOUT: Duration = Duration::from_secs(3);

impl TopicCommand<'_> {
    pub(super) async fn refuse_if_switchable(
        &self,
        topics: &TopicArgs,
    ) -> Result<(), OperateError> {
        let proof = timeout(PROOF_TIMEOUT, Box::pin(self.would_switch_start())).await;
        if !matches!(proof, Ok(Ok(true))) {
            return Ok(());
        }

        let BySide {
            source,
            destination,
        } = self.clusters.names();
        Err(OperateError::Elsewhere(format!(
            "{}{source} is healthy, so a failover would lose the records that it still accepts. \
             Nothing was changed.\n\
             A failover is allowed after an aborted switch, or with --abandon-source. To suspend \
             mirroring, use truemirror pause.\n\
             To make {destination} active without a loss, run: {}",
            self.clusters.prefix(),
            self.clusters.command("switch", topics)
        )))
    }

    async fn would_switch_start(&self) -> Result<bool, OperateError> {
        let options = SwitchOptions {
            names: self.selection.names.clone(),
            patterns: self.selection.patterns.texts().map(Arc::from).collect(),
            timeout: PROOF_TIMEOUT,
            ..SwitchOptions::default()
        };
        let request = BeginSwitchRequest {
            mirror_name: self.mirror.into(),
            options: SwitchOptionsFields::of(&options),
            dry_run: true,
            ..BeginSwitchRequest::default()
        };
        let dry_run = self.server.call("switch", &request);
        let verdict = request_switch_verdict(self.server, self.mirror, &self.selection);
        let (response, verdict) = tokio::try_join!(dry_run, verdict)?;

        let switch = &response.switch;
        let is_new = !switch.was_running && !switch.topics.is_empty();
        let is_blocked =
            switch.obstacle.is_some() || verdict.findings.iter().any(Finding::blocks_switch);
        Ok(is_new && !is_blocked && response.is_untried)
    }
}
