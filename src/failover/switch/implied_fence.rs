//! Chooses the write fence of a switch whose command has no `--fence`. Without a fence, the source
//! could acknowledge a record that is never mirrored, so a switch fences wherever Kafka can.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::state_topic::switch::{Fencing, SwitchOptions};

use super::Switcher;
use crate::write_fence::WriteFenceError;

/// Another process may have forwarded the command, so this and the timeout of a dry run together are
/// shorter than the timeout with which that process waits for the response.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Switcher {
    /// A missing permission is no reason to go without a fence: it blocks the switch later.
    pub async fn implied_fence(&self, topics: &[Arc<str>]) -> Fencing {
        // A repeated command has no topics left, and must not wait for a source that may be gone.
        if topics.is_empty() {
            return Fencing::Off;
        }

        match timeout(CHECK_TIMEOUT, Box::pin(self.fence.check_support(topics))).await {
            Ok(Ok(())) => Fencing::All,
            Ok(Err(WriteFenceError::NoAuthorizer | WriteFenceError::Iam)) => Fencing::Off,
            Ok(Err(WriteFenceError::FirstAcl { topics: open, .. })) if open == topics => {
                Fencing::Off
            }
            Ok(Err(_)) | Err(_) => Fencing::WherePossible,
        }
    }

    /// Returns the warning for a switch that leaves topics without a fence.
    pub(super) async fn unfenced_warning(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Option<String> {
        if options.fence == Fencing::All {
            return None;
        }

        let support = timeout(CHECK_TIMEOUT, Box::pin(self.fence.check_support(topics))).await;
        let cause = support.ok()?.err()?.lasting_cause()?;
        Some(format!(
            "keep the producers stopped, or their records stay on {}. It cannot be fenced: {cause}",
            self.source_name()
        ))
    }
}
