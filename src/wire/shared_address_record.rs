//! The stored format of two notes that help running clients follow a switch or failover without a
//! restart: the principals that are denied Read on the standby, and the reason why a topic's leader
//! epochs could not be raised.

use std::sync::Arc;

use crate::schema::wire_struct;

wire_struct! {
    /// Value of type 97: the principals that are denied Read on the standby.
    pub struct ReadFenceFields {
        principals: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Value of type 98: why the leader epochs could not be raised.
    pub struct EpochsNotRaisedFields {
        reason: Arc<str> [0..],
    }
}

impl ReadFenceFields {
    pub(crate) fn of(principals: &[Arc<str>]) -> Self {
        let principals = principals.to_vec();
        Self { principals }
    }

    pub(crate) fn into_note(self) -> Vec<Arc<str>> {
        self.principals
    }
}

impl EpochsNotRaisedFields {
    pub(crate) fn of(reason: &Arc<str>) -> Self {
        let reason = Arc::clone(reason);
        Self { reason }
    }

    pub(crate) fn into_note(self) -> Arc<str> {
        self.reason
    }
}
