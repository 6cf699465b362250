//! ACLs and client quotas. Must not send requests.

pub mod acls;
pub mod authorizer;
pub mod first_acls;
pub mod hosts;
pub mod own_principals;
pub mod quotas;
