//! The released Rust API neither shrinks nor grows. `caller.rs.in` uses all of it as of commit a15f72d. It stops compiling when an item loses
//! its path, a signature changes, or an exhaustive type gets a variant or a field.

#[allow(
    warnings,
    unused,
    deprecated,
    clippy::all,
    rust_2018_idioms,
    reason = "generated code"
)]
mod caller {
    use std::fmt::Debug;
    use std::panic::{RefUnwindSafe, UnwindSafe};
    use std::sync::Arc;

    use truemirror::*;

    include!("caller.rs.in");
}
