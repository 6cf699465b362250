//! Decides whether a switch sets a write fence although `--fence` was not given. With
//! `shared_address`, the producers keep running during a switch, and without a fence the source
//! could acknowledge a record that is never mirrored.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::state_topic::switch::SwitchOptions;

use super::context::Switcher;

/// Another process may have forwarded the command, so this and the timeout of a dry run together are
/// shorter than the timeout with which that process waits for the response.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Switcher {
    /// True with `shared_address`, unless it is proven that these topics cannot be fenced. After any
    /// other error, the switch checks the fence again, and is blocked if it cannot set it.
    pub async fn implies_fence(&self, topics: &[Arc<str>]) -> bool {
        self.has_shared_address() && self.why_unfenceable(topics).await.is_none()
    }

    /// Returns the warning for a switch that has no fence although its clients share an address.
    pub(super) async fn unfenced_warning(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Option<String> {
        if options.fence || !self.has_shared_address() {
            return None;
        }

        let warning = format!(
            "this switch has no write fence, so keep the producers stopped until the address has \
             moved, or their last records stay on {}",
            self.source_name()
        );
        Some(match self.why_unfenceable(topics).await {
            Some(cause) => format!("{warning}. That cluster cannot be fenced: {cause}"),
            None => warning,
        })
    }

    fn has_shared_address(&self) -> bool {
        let context = self.context();
        let pairing = context.states.pairing(&context.mirror);
        pairing.is_some_and(|pairing| pairing.has_shared_address)
    }

    async fn why_unfenceable(&self, topics: &[Arc<str>]) -> Option<String> {
        // A repeated command has no topics left, and must not wait for a source that may be gone.
        if topics.is_empty() {
            return None;
        }

        let checked = timeout(CHECK_TIMEOUT, Box::pin(self.fence.check(topics))).await;
        checked.ok()?.err()?.lasting_cause()
    }
}
