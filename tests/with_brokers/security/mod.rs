//! TLS, logins, permissions and ACLs.

pub(crate) mod acls;
pub(crate) mod connections;
mod permissions;
mod properties_file;
mod read_only;
mod write_fence;
