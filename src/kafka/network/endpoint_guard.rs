//! Keeps the tests of every crate away from real token endpoints, cloud addresses and credentials.
//! Must not change the program.
//!
//! Each crate that links this crate enables its feature `testing` for tests.
//! `tests/repository/workspace.rs` checks that.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_ALLOWED: AtomicBool = AtomicBool::new(!cfg!(any(test, feature = "testing")));

/// Only `main` calls this. A program that Cargo has built together with tests has their features,
/// and must still log in.
pub fn allow_real_endpoints() {
    IS_ALLOWED.store(true, Ordering::Relaxed);
}

pub(super) fn are_real_endpoints_allowed() -> bool {
    IS_ALLOWED.load(Ordering::Relaxed)
}
