//! Syncs ACLs and client quotas to the destination, and manages the deny ACLs that keep
//! applications from writing to or reading from the standby. Nothing here changes topics.
//!
//! `domain::sync_scope` derives the scope from the selected topics. `domain::job_steps` has the
//! changes that a job makes and `plan` prints. The mirrors of one destination share ACLs and quotas
//! through their references. `inventory::OwnPermissions` reads truemirror's own permissions.

pub mod acl_error;
pub mod acls;
pub mod denials;
pub mod fences;
pub mod left_fences;
mod lockout_guard;
pub(crate) mod protection;
pub mod quotas;
mod scope;
mod super_user;
