//! Checks at the start of a planned switch that both clusters will allow each of its steps, so that
//! a missing permission aborts it before any client is affected. It does not set a write fence or
//! stop a topic.

use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::switch::SwitchOptions;

use super::context::Switcher;
use crate::epochs::missing_right;

impl Switcher {
    /// Checks the permissions for the write fence, the leader elections, the final topic configs
    /// and the consumer offsets. The offsets are checked by running a normal round of offset sync.
    /// `config_sync` can change the final configs, so it completes before they are validated.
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

        // A retriable error from offset sync does not mean that a permission is missing. The final
        // offset sync retries it.
        match tokio::try_join!(configs, commits) {
            Err(obstacle) | Ok(((), Err(obstacle @ Event::Obstacle(_)))) => obstacle,
            Ok(_) => Event::Allowed,
        }
    }
}
