//! The readiness rules for ACLs: the permissions that applications need after a switch, and the
//! fences that keep them off the standby.

pub(crate) mod kept_acls;
pub(crate) mod narrowed_acls;
pub(crate) mod old_fences;
pub(crate) mod permissions;
pub(crate) mod privacy;
pub(crate) mod read_fence;
pub(crate) mod rescue_grant;
pub(crate) mod unfenced;
