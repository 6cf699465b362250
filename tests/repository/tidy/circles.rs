//! Finds dependency cycles in a graph of files, for the checks of imports and of method calls.

use std::collections::{BTreeMap, BTreeSet};

/// For each file, the files that it uses.
pub(super) type Graph = BTreeMap<String, BTreeSet<String>>;

/// Keeps only the files that are part of a cycle, or lie between two cycles.
pub(super) fn keep_cycles(graph: &mut Graph) {
    loop {
        let before = graph.len();
        let users: BTreeSet<_> = graph.keys().cloned().collect();
        let used: BTreeSet<_> = graph.values().flatten().cloned().collect();
        for names in graph.values_mut() {
            names.retain(|name| users.contains(name));
        }
        graph.retain(|name, names| !names.is_empty() && used.contains(name));
        if graph.len() == before {
            return;
        }
    }
}

#[test]
fn dependency_cycles_are_detected() {
    let imports = [("a", "b"), ("b", "c"), ("c", "b"), ("c", "d"), ("d", "e")];
    let mut circles = Graph::new();
    for (importer, imported) in imports {
        let imports = circles.entry(importer.to_owned()).or_default();
        imports.insert(imported.to_owned());
    }
    keep_cycles(&mut circles);
    let found: Vec<_> = circles.keys().map(String::as_str).collect();
    assert_eq!(found, ["b", "c"]);
}
