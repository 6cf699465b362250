//! Syncs the topic configs, quotas and group configs for a switch. The first time is in its
//! preparation. It is repeated after the confirmation, and then costs little unless something has
//! changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::restoration::RecordedConfigs;
use truemirror_sync::configs::Compared;

use super::context::{Switcher, event_from_sync_error};
use super::last_rounds::check_failures;
use super::preparations::SyncedSettings;

/// The settings are synced again if the last sync began longer ago than this before the final sync
/// of the offsets. So a switch that has waited also moves what has changed meanwhile.
const LIFETIME: Duration = Duration::from_secs(2);

impl Switcher {
    /// Syncs the settings, unless that has just been done.
    #[truemirror_host::boxed]
    pub(super) async fn sync_settings(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        synced: &mut SyncedSettings,
    ) -> Result<(), Event> {
        if synced.began_at.is_some_and(|at| at.elapsed() < LIFETIME) {
            return Ok(());
        }

        let began_at = Instant::now();
        let jobs = &self.context().jobs;
        let (validated, failed_jobs) = tokio::join!(
            self.sync_configs(topics, options, &synced.validated),
            jobs.last_rounds(&[JobName::Quotas, JobName::GroupConfigs]),
        );
        synced.validated = validated?;
        synced.warnings.clear();
        check_failures(failed_jobs, &mut synced.warnings)?;

        synced.began_at = Some(began_at);
        Ok(())
    }

    /// Syncs the topic configs, and then validates the values to restore that have changed. Returns
    /// those of all topics.
    async fn sync_configs(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        validated: &BTreeMap<Arc<str>, RecordedConfigs>,
    ) -> Result<BTreeMap<Arc<str>, RecordedConfigs>, Event> {
        let compared = if validated.is_empty() {
            Compared::All
        } else {
            Compared::Changed
        };
        let round = self.configs.clone().last_round(topics, compared).await;
        round.map_err(|error| event_from_sync_error("topic configs", error))?;

        let context = self.context();
        let recorded = context
            .states
            .recorded_configs(&context.mirror, topics.to_vec());
        let recorded = recorded
            .await
            .map_err(|error| Event::Waiting(error.to_string()))?;

        // One topic is always validated, to see that the controller still accepts our changes.
        let mut due = topics.to_vec();
        due.retain(|topic| {
            recorded.get(topic) != validated.get(topic) || topics.first() == Some(topic)
        });
        self.validate_final_configs(&due, options).await?;
        Ok(recorded)
    }
}
