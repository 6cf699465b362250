//! A safety switch that keeps tests away from real token endpoints, cloud metadata addresses and
//! cloud credentials. In a test build these are disabled until `main` enables them, so the program
//! itself is unaffected.
//!
//! Each crate that links this crate enables its feature `testing` for tests.
//! `tests/repository/workspace.rs` checks that.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_ALLOWED: AtomicBool = AtomicBool::new(!cfg!(any(test, feature = "testing")));

/// Enables the real endpoints. Only `main` calls this. The call is needed because a binary that
/// Cargo has built together with the tests inherits their features, and must still be able to
/// authenticate.
pub fn allow_real_endpoints() {
    IS_ALLOWED.store(true, Ordering::Relaxed);
}

pub(super) fn are_real_endpoints_allowed() -> bool {
    IS_ALLOWED.load(Ordering::Relaxed)
}
