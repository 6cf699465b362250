//! Checks before a switch that the clusters would allow each of its steps. Must not fence or stop a
//! topic.

use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::switch::SwitchOptions;

use super::context::Switcher;
use crate::epochs::missing_right;

impl Switcher {
    /// Checks the rights for the write fence, the elections, the final configs and the commits. For
    /// the commits it runs an ordinary round of the group sync. `config_sync` can change the final
    /// configs, so it ends before their validation.
    pub(super) async fn check_rights(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        config_sync: impl Future<Output = ()>,
    ) -> Event {
        if let Some(obstacle) = self.context().states.late_appender() {
            return Event::Obstacle(obstacle);
        }

        if options.fence
            && let Err(error) = self.fence.check(topics).await
        {
            return Event::Obstacle(chain(&error).to_string());
        }

        if options.raise_epochs
            && let Some(missing) = Box::pin(missing_right(self.context())).await
        {
            return Event::Obstacle(format!("--raise-epochs: {missing}"));
        }

        let configs = async {
            config_sync.await;
            self.validate_final_configs(topics, options).await
        };
        let commits = async { Ok(self.copy_commits(topics).await) };

        // A retriable error of the commits is no missing right. The copy of the last commits waits
        // for it.
        match tokio::try_join!(configs, commits) {
            Err(obstacle) | Ok(((), Err(obstacle @ Event::Obstacle(_)))) => obstacle,
            Ok(_) => Event::Allowed,
        }
    }
}
