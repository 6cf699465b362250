//! Reads and updates the state record of a switch. The `failover` crate runs the steps of the
//! switch.

use std::sync::Arc;

use tokio::time::Instant;
use truemirror_domain::release::Release;
use truemirror_domain::shard::{Command, StopOptions};
use truemirror_domain::state_topic::switch::SwitchValue;

use super::handle::{Handle, Unavailable};
use super::model::ReadModel;

impl ReadModel {
    /// The running or the last switch of a mirror.
    pub fn switch(&self, mirror: &Arc<str>) -> Option<Arc<SwitchValue>> {
        self.mirror(mirror)?.switch
    }
}

impl Handle {
    /// True if every process of this site knows the features of `release`.
    pub fn all_run(&self, release: Release) -> bool {
        let membership = self.membership.borrow();
        !membership
            .members
            .iter()
            .any(|member| release.is_newer_than(&member.version))
    }

    /// Returns why it is not yet safe to end mirroring and make topics writable, or `None` if it
    /// is. A process of version 0.1.0 can still append afterwards, unless an epoch barrier has been
    /// written.
    pub fn old_version_blocker(&self) -> Option<String> {
        let membership = self.membership.borrow();
        let old = membership
            .members
            .iter()
            .find(|member| Release::QUIET_STOP.is_newer_than(&member.version))?;
        Some(format!(
            "process {} runs version 0.1.0 and may append after a stop; upgrade or stop it",
            old.sidecar_id
        ))
    }

    /// Records that mirroring of the switch's topics ends, so that they become writable: see
    /// `Draft::stop_switch`. After the deadline `until`, it changes nothing and returns false. The
    /// caller's comparison of both logs is then too old, for example because the process was
    /// frozen, and must be repeated.
    pub async fn stop_switch(
        &self,
        mirror: &Arc<str>,
        value: SwitchValue,
        options: StopOptions,
        command: Option<Command>,
        until: Instant,
    ) -> Result<bool, Unavailable> {
        let from = value.step;
        self.decide(mirror, move |draft, mirror| {
            Instant::now() <= until
                && draft.stop_switch(mirror, from, value, options, command.as_ref())
        })
        .await
    }
}
