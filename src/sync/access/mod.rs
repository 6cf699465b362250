//! Syncs ACLs and client quotas to the destination, and manages the deny ACLs that keep
//! applications from writing to or reading from the standby. Nothing here changes topics.

pub mod acl_error;
pub mod acls;
mod denial_watch;
pub mod denials;
pub mod left_fences;
mod lockout_guard;
pub mod quotas;
pub mod read_fence;
pub mod read_only;
mod scope;
pub mod standby_fence;
mod standbys;
mod super_user;
