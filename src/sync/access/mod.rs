//! Syncs ACLs and client quotas to the destination, and manages the deny ACLs that keep
//! applications from writing to or reading from the standby. Nothing here changes topics.

pub mod acl_error;
pub mod acls;
pub mod denials;
pub mod fences;
pub mod left_fences;
mod lockout_guard;
pub mod quotas;
mod scope;
mod super_user;
