//! The released Rust API neither shrinks nor grows. `caller.rs.in` uses all of it as of commit a15f72d. It stops compiling when an item loses
//! its path, a signature changes, or an exhaustive type gets a variant or a field.

use truemirror::domain::align::first_difference;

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

#[test]
fn the_first_difference_is_found() {
    for (source, destination, at) in [
        (vec![1, 2, 3], vec![1, 2, 3], None),
        (vec![1, 2, 3], vec![1, 9, 3], Some(1)),
        (vec![1, 2, 3], vec![1, 2], Some(2)),
        (vec![], vec![1], Some(0)),
    ] {
        assert_eq!(first_difference(&source, &destination, |a, b| a == b), at);
    }
}
