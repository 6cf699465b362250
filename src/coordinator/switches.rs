//! Reads and updates the state record of a switch. The `failover` crate runs the steps of the
//! switch.

use std::sync::Arc;

use tokio::time::Instant;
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
