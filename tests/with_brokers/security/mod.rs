//! Tests TLS, authentication, permissions, ACL sync and the ACLs that block writes to a standby.

pub(crate) mod acls;
mod authorizer;
pub(crate) mod connections;
mod hidden_topics;
mod kerberos;
mod permissions;
mod properties_file;
pub(crate) mod read_only;
mod standby_fence;
mod write_fence;
