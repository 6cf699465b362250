//! ACLs and client quotas. Must not send requests.

pub mod acls;
pub mod paired;
pub mod quotas;
pub mod rights;
