//! Reads the state record of a switch. The `failover` crate runs the steps of the switch.

use std::sync::Arc;

use truemirror_domain::state_topic::switch::SwitchValue;

use super::model::ReadModel;

impl ReadModel {
    /// The running or the last switch of a mirror.
    pub fn switch(&self, mirror: &Arc<str>) -> Option<Arc<SwitchValue>> {
        self.mirror(mirror)?.switch
    }
}
