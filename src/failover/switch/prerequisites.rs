//! What a switch does while the clients still run: it checks that nothing blocks it, and syncs
//! everything once, so that little is left to do later. It creates no fence, and does not stop
//! mirroring.

use std::sync::Arc;

use tokio::time::Instant;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::switch::EpochRaising;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::status::JobName;
use truemirror_readiness::{Depth, Finding, Measured, Report, SwitchVerdict};

use super::context::{Switcher, blocker_of};
use super::preparations::{Prepared, SyncedSettings};
use crate::epochs::missing_election_permission;
use crate::write_fence::{OPT_OUT, WriteFenceError};

impl Switcher {
    /// Checks that nothing blocks the switch of these sorted topics now. Every topic passes this
    /// after the confirmation, and before it is fenced. Changes nothing.
    #[truemirror_host::boxed]
    pub(super) async fn admit(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<(), Event> {
        let (permissions, blocker) = tokio::join!(
            self.check_permissions(topics, options),
            self.find_blocker(topics, options),
        );
        match blocker {
            Some(finding) if finding.is(Code::ClusterSilent) => {
                Err(Event::Unresponsive(finding.text.replace('\n', ": ")))
            }
            Some(finding) => Err(blocker_of(&finding)),
            None => permissions,
        }
    }

    /// The first blocker that `truemirror status` has for these sorted topics. Logs and groups are
    /// left out, because the switch compares them itself.
    async fn find_blocker(&self, topics: &[Arc<str>], options: &SwitchOptions) -> Option<Finding> {
        // The state topic keeps the error of a topic until the next periodic check, even if the topic
        // has recovered. This process runs the jobs, so it has their current errors.
        let measured = Measured {
            jobs: Some(self.context().job_reads(self.inspector.grace_period())),
            ..Measured::default()
        };
        let mut mirrors = self
            .inspector
            .inspect(Depth::Findings, SILENT, &measured)
            .await;

        // While a switch runs, a verdict ignores all blockers, but this is that switch.
        for verdict in &mut mirrors {
            verdict
                .findings
                .retain(|finding| !finding.is(Code::SwitchRuns));
        }
        let report = Report {
            mirrors,
            ..Report::default()
        };

        let is_selected = |topic: &str| topics.binary_search_by(|own| (**own).cmp(topic)).is_ok();
        let mut verdict = SwitchVerdict::of(report, &self.context().mirror, is_selected);
        if options.ignore_rights {
            verdict.ignore_rights();
        }
        verdict.findings.into_iter().find(Finding::is_blocker)
    }
    /// Checks the permissions for the write fence and for leader elections. Changes nothing.
    pub(super) async fn check_permissions(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<(), Event> {
        match self.fence.check(topics, options.fence).await {
            Ok(()) => {}
            Err(WriteFenceError::Rejected(cause)) => {
                let reason = format!("no write fence is possible. {OPT_OUT}, or fix this: {cause}");
                return Err(Event::Blocker(reason.into()));
            }
            Err(error) => return Err(Event::Blocker(chain(&error).to_string().into())),
        }

        if options.epochs == EpochRaising::Requested
            && let Some(missing) = Box::pin(missing_election_permission(self.context())).await
        {
            return Err(Event::Blocker(format!("--raise-epochs: {missing}").into()));
        }
        Ok(())
    }

    /// Prepares a switch of these sorted topics. After `Event::Waiting`, the caller calls it again.
    #[truemirror_host::boxed]
    pub(super) async fn prepare(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<Prepared, Event> {
        // Elections take seconds in a large cluster. Now they keep no client waiting.
        self.epochs.raise_early(topics, options).await;

        let mut settings = SyncedSettings::default();

        // While clients run, some offsets always wait for the next round. Only an error counts.
        let offsets = async {
            self.sync_offsets(topics).await?;
            self.check_before_stop(topics, &Measured::default()).await
        };
        tokio::try_join!(
            self.sync_settings(topics, options, &mut settings),
            Box::pin(offsets)
        )?;

        // The ACLs are synced again before the stop, and a failure is judged then.
        let (mut warnings, unfenced, _) = tokio::join!(
            Box::pin(self.losses(topics)),
            self.unfenced_warning(topics, options),
            self.context().jobs.last_rounds(&[JobName::Acls])
        );
        warnings.extend(unfenced);

        Ok(Prepared {
            at: Instant::now(),
            settings,
            warnings,
        })
    }
}
