//! ACLs and client quotas. Must not send requests.

pub mod acls;
pub mod quotas;
