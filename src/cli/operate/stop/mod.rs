//! The output for the stop, which a switch and a failover share: the raised epochs, the wait until
//! the topics are writable, and the shared address.

pub(super) mod epochs;
pub(super) mod shared_address;
pub(super) mod writable;
