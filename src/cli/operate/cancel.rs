//! The first step of `switch` and `failover`: if the command names the cluster that a running switch
//! is leaving, it cancels that switch.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::side::BySide;
use truemirror_terminal::output::counted;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{CancelSwitchRequest, CancelSwitchResponse};

use super::connection::server::OperateError;
use super::output::consent::Consent;
use super::output::console::{Output, eprint};
use super::routing::target::Target;
use super::topics::TopicArgs;

/// The timeout for asking about the switch. It is short, because the switch's cluster may be down,
/// and the clients then wait for a failover.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for the abort, which includes the removal of the write fence.
const ABORT_TIMEOUT: Duration = Duration::from_secs(30);

/// A switch whose cancellation has made the named cluster writable, or would in a dry run.
pub(crate) struct Cancelled {
    pub(crate) mirror: String,
    pub(crate) topics: Vec<Arc<str>>,
}

pub(crate) struct Cancellation<'c> {
    pub(crate) topics: &'c TopicArgs,
    pub(crate) dry_run: bool,
    pub(crate) yes: bool,
    pub(crate) json: bool,
}

impl Cancellation<'_> {
    /// Cancels the switch of `target`. Returns `None` if the command has more to do.
    pub(crate) async fn run(&self, target: &Target) -> Result<Option<Cancelled>, OperateError> {
        let clusters = &target.clusters;
        let prefix = clusters.prefix();
        let BySide {
            source: old,
            destination: new,
        } = clusters.names();
        let output = Output::from_json_flag(self.json);

        let Some(mut switch) = self.send(target, None).await? else {
            return Ok(None);
        };
        let topics = counted(switch.topics.len(), "topic");
        if self.dry_run {
            output.say(&format!(
                "{prefix}ready to cancel the switch of {topics} to {new} (dry run, nothing was \
                 changed)\n"
            ))?;
        } else {
            eprint(&format!(
                "A switch of {topics} to {new} is in progress. This command cancels it, so that \
                 {old} stays active.\n"
            ))?;
            Consent::unless(self.yes)
                .obtain("cancel the switch")
                .await?;
            let Some(cancelled) = self.send(target, Some(switch.switch_id)).await? else {
                return Ok(None);
            };
            switch = cancelled;
            output.say(&format!(
                "{prefix}the switch to {new} was cancelled, and has left no write fence on {old}. \
                 Mirroring continues.\n"
            ))?;
        }

        match switch.moved_topics.first() {
            None => Ok(Some(Cancelled {
                mirror: target.mirror.clone(),
                topics: switch.topics,
            })),
            Some(_) if clusters.is_pair() => Ok(None),
            Some(topic) => Err(OperateError::Elsewhere(format!(
                "topics that had moved earlier, such as {topic}, stay on {new}. To bring them back, \
                 follow docs/runbook/way-back.md"
            ))),
        }
    }

    /// Cancels the switch `id`. Without one, it only looks for the running switch. Returns `None` if
    /// there is no such switch, or if the other site of a pair has to decide.
    async fn send(
        &self,
        target: &Target,
        id: Option<i32>,
    ) -> Result<Option<CancelSwitchResponse>, OperateError> {
        let selection = self.topics.selection();
        let request = CancelSwitchRequest {
            mirror_name: target.mirror.as_str().into(),
            patterns: selection.patterns.texts().map(Arc::from).collect(),
            names: selection.names,
            switch_id: id.unwrap_or(0),
            dry_run: id.is_none(),
            is_forwarded: false,
        };
        let timeout = id.map_or(PREVIEW_TIMEOUT, |_| ABORT_TIMEOUT);
        let listener = target.server.with_timeout(timeout);
        let what = format!("mirror {}", target.mirror);

        let error = match listener.call(&what, &request).await {
            Ok(response) => return Ok((response.switch_id != 0).then_some(response)),
            Err(
                error @ OperateError::Refused {
                    code: ErrorCode::POLICY_VIOLATION,
                    ..
                },
            ) => return Err(error),
            Err(OperateError::NotOurs { server, .. }) => OperateError::Elsewhere(format!(
                "truemirror at {server} is too old to cancel a switch. To abort it, pause and then \
                 resume the topics of mirror {}",
                target.mirror
            )),
            Err(error) => error,
        };
        if !target.clusters.is_pair() {
            return Err(error);
        }
        eprint(&format!("{}\n", error.first_line()))?;
        Ok(None)
    }
}
