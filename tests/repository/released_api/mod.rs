//! Checks that the released Rust API neither shrinks nor grows. `caller.rs.in` uses all of it as of
//! commit a15f72d. It stops compiling when an item loses its path, a signature changes, or an
//! exhaustive type gets a variant or a field.

mod adapters;
mod arguments;
mod configuration;

use std::collections::BTreeSet;

use regex::Regex;
use truemirror::domain::align::first_difference;

use crate::tidy::source::{code_text, files, module, report};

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
fn first_difference_returns_the_index_at_which_two_lists_diverge() {
    for (source, destination, at) in [
        (vec![1, 2, 3], vec![1, 2, 3], None),
        (vec![1, 2, 3], vec![1, 9, 3], Some(1)),
        (vec![1, 2, 3], vec![1, 2], Some(2)),
        (vec![], vec![1], Some(0)),
    ] {
        assert_eq!(first_difference(&source, &destination, |a, b| a == b), at);
    }
}

const CALLER: &str = include_str!("caller.rs.in");

#[test]
fn the_crate_root_exports_no_name_beyond_the_released_api() {
    let name = Regex::new(r"(\w+|\*)[,;}]").unwrap();
    let exports = files("src/api", ".rs")
        .into_iter()
        .filter(|(file, _)| !file.ends_with("/mod.rs"));
    let count: usize = exports
        .map(|(_, text)| name.find_iter(&code_text(&text)).count())
        .sum();
    assert_eq!(count, CALLER.matches("\nuse ").count());
}

/// True if `src/api` exports a frozen copy under this name, so that the workspace crate's type may
/// grow.
fn is_frozen(module: &str, name: &str) -> bool {
    let export = Regex::new(&format!(r"pub use crate::legacy::[^;]*\b{name}\b")).unwrap();
    let path = format!("src/api/{module}.rs");
    let modules = files("src/api", ".rs");
    modules
        .iter()
        .any(|(file, text)| *file == path && export.is_match(text))
}

#[test]
fn methods_added_to_a_released_type_are_marked_doc_hidden() {
    let block = Regex::new(r"(?ms)^impl(?:<[^\n]*?>)? (\w+)\S* \{$.*?^\}").unwrap();
    let method = Regex::new(r"(?m)^(.*)\n    pub (?:async |const )?fn (\w+)").unwrap();
    let call = Regex::new(r"= <(\w+)::(?:\w+::)*(\w+)[^=]*?>::(\w+)").unwrap();
    let released: BTreeSet<[&str; 3]> = call
        .captures_iter(CALLER)
        .map(|found| found.extract().1)
        .collect();
    let mut faults = Vec::new();
    for (file, text) in files("src", ".rs") {
        for found in block.captures_iter(&code_text(&text)) {
            let owner = [module(&file), &found[1]];
            for (_, [above, name]) in method.captures_iter(&found[0]).map(|one| one.extract()) {
                let is_new = released.iter().any(|one| one.starts_with(&owner))
                    && !released.contains(&[owner[0], owner[1], name]);
                if is_new && above.trim() != "#[doc(hidden)]" && !is_frozen(owner[0], owner[1]) {
                    faults.push(format!(
                        "{file}: {}::{name} needs #[doc(hidden)]",
                        &found[1]
                    ));
                }
            }
        }
    }
    report(&faults);
}
