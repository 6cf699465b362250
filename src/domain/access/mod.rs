//! ACLs and client quotas. Must not send requests.

pub mod acls;
pub mod authorizer;
pub mod hosts;
pub mod quotas;
