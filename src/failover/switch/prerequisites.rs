//! Checks at the start of a planned switch that both clusters will allow each of its steps, so that
//! a missing permission aborts it before any client is affected. It creates no ACL, and does not
//! stop mirroring.

use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::switch::SwitchOptions;

use super::context::Switcher;
use crate::epochs::missing_election_permission;

impl Switcher {
    /// Checks the permissions for the write fence (an ACL that denies Write on the source), for
    /// leader elections, for restoring the topic configs that are overridden during mirroring, and
    /// for consumer offsets. The offsets are checked by running a normal round of offset sync.
    ///
    /// `config_sync` is a last sync of the topic configs. It can change the values to restore, so
    /// it completes before they are validated.
    pub(super) async fn check_permissions(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        config_sync: impl Future<Output = ()>,
    ) -> Event {
        if let Some(blocker) = self.context().states.old_version_blocker() {
            return Event::Blocker(blocker);
        }

        if options.fence
            && let Err(error) = self.fence.check(topics).await
        {
            return Event::Blocker(chain(&error).to_string());
        }

        if options.raise_epochs
            && let Some(missing) = Box::pin(missing_election_permission(self.context())).await
        {
            return Event::Blocker(format!("--raise-epochs: {missing}"));
        }

        let configs = async {
            config_sync.await;
            self.validate_final_configs(topics, options).await
        };
        let consumer_offsets = async { Ok(self.sync_offsets(topics).await) };

        // A retriable error from offset sync does not mean that a permission is missing, so it is
        // ignored here. A later step of the switch syncs the offsets again.
        match tokio::try_join!(configs, consumer_offsets) {
            Err(blocker) | Ok(((), Err(blocker @ Event::Blocker(_)))) => blocker,
            Ok(_) => Event::Allowed,
        }
    }
}
