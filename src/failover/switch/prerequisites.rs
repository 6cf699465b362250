//! The slow work of a switch, which it does while the clients still run: it checks that both
//! clusters will allow each step, and syncs everything once, so that little is left to do later. It
//! creates no fence, and does not stop mirroring.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::status::JobName;
use truemirror_kafka::admin::effective;
use truemirror_kafka::cluster::Lane;
use truemirror_readiness::Measured;
use truemirror_sync::configs::final_changes::FinalChanges;
use truemirror_sync::jobs::Jobs;

use super::context::Switcher;
use super::ends::ask_source;
use super::last_rounds::check_failures;
use super::preparations::Prepared;
use crate::epochs::missing_election_permission;

/// After this time, the source's retention is read again before the stop. If a raise were missed,
/// the destination would delete records that their owner wants to keep.
const RETENTION_LIFETIME: Duration = Duration::from_secs(10);

impl Switcher {
    /// Checks the permissions for the write fence and for leader elections. Changes nothing.
    pub(super) async fn check_permissions(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<(), Event> {
        if options.fence
            && let Err(error) = self.fence.check(topics).await
        {
            return Err(Event::Blocker(chain(&error).to_string().into()));
        }

        if options.raise_epochs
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
        self.check_permissions(topics, options).await?;

        // The last sync of the configs can change the values to restore, so it precedes their
        // validation.
        let configs = async {
            let retentions = self.read_retentions(topics).await?;
            let topic_set = topics.iter().cloned().collect();
            self.configs.clone().last_round(&topic_set).await;
            self.validate_final_configs(topics, options).await?;
            Ok(retentions)
        };
        // While clients run, some offsets always wait for the next round. Only an error counts.
        let offsets = async {
            self.sync_offsets(topics).await?;
            self.check_before_stop(topics, &Measured::default()).await
        };
        let (retentions, ()) = tokio::try_join!(Box::pin(configs), Box::pin(offsets))?;

        let (mut warnings, mut failed_jobs) = tokio::join!(
            Box::pin(self.losses(topics)),
            self.context().jobs.last_rounds(&Jobs::OF_SETTINGS)
        );
        // The ACLs are synced again before the stop, and a failure is judged then.
        failed_jobs.remove(&JobName::Acls);
        check_failures(failed_jobs, &mut warnings)?;
        warnings.extend(self.unfenced_warning(topics, options).await);

        Ok(Prepared {
            at: Instant::now(),
            topics: topics.to_vec(),
            retentions,
            warnings,
        })
    }

    /// True if the retention of a source topic has changed since the preparation.
    pub(super) async fn has_retention_changed(&self, prepared: &Prepared) -> Result<bool, Event> {
        if prepared.at.elapsed() < RETENTION_LIFETIME {
            return Ok(false);
        }

        let topics: Vec<_> = prepared.retentions.keys().cloned().collect();
        Ok(self.read_retentions(&topics).await? != prepared.retentions)
    }

    async fn read_retentions(
        &self,
        topics: &[Arc<str>],
    ) -> Result<BTreeMap<Arc<str>, Retention>, Event> {
        let context = self.context();
        let connecting = async {
            let connection = context.source.any(Lane::Control).await;
            connection.map_err(|error| chain(&error).to_string())
        };
        let requests = FinalChanges {
            connection: ask_source(&context.source, connecting).await?,
            timeout: context.request_timeout,
        };

        let described = requests.describe(topics, &BTreeSet::new()).await;
        let described =
            described.map_err(|error| Event::Unresponsive(chain(&error).to_string()))?;
        let retentions = described
            .into_iter()
            .map(|(topic, configs)| (topic, Retention::of(&effective(&configs))));
        Ok(retentions.collect())
    }
}
