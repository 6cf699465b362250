//! Checks that the modules of each folder in `src` do not import each other in a cycle. It parses
//! the `crate::`, `self::` and `super::` paths from the source text.

use std::collections::{BTreeMap, BTreeSet};

use super::circles::{Graph, keep_cycles};
use super::source::{code_text, files, module_path, report};

/// How long the name at the start of `text` is.
fn name_length(text: &str) -> usize {
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(text.len())
}

/// Parses the path at the start of `text` into `found`, one path for each name in braces, each
/// prefixed with `before`. Returns the rest.
fn read_path<'t>(mut text: &'t str, before: &[&'t str], found: &mut Vec<Vec<&'t str>>) -> &'t str {
    let mut path = before.to_vec();
    loop {
        text = text.trim_start();
        if let Some(list) = text.strip_prefix('{') {
            text = list;
            while !text.trim_start().starts_with('}') {
                text = read_path(text, &path, found);
                // The alias after `as` is no part of the path.
                text = &text[text.find([',', '}']).unwrap()..];
                text = text.strip_prefix(',').unwrap_or(text);
            }
            return &text.trim_start()[1..];
        }
        let (name, rest) = text.split_at(name_length(text));
        path.push(name);
        match rest.strip_prefix("::") {
            Some(rest) => text = rest,
            None => {
                found.push(path);
                return rest;
            }
        }
    }
}

/// The paths in `code` that begin in this crate, as seen from `src`. `module` is the path of the
/// file.
fn paths<'t>(code: &'t str, module: &[&'t str]) -> Vec<Vec<&'t str>> {
    let mut found = Vec::new();
    for start in ["crate::", "self::", "super::"] {
        for (at, _) in code.match_indices(start) {
            let inside = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':' | '$');
            if !code[..at].ends_with(inside) {
                read_path(&code[at..], &[], &mut found);
            }
        }
    }
    for path in &mut found {
        let ups = path.iter().take_while(|name| **name == "super").count();
        let above = match path.first() {
            Some(&"crate") => &module[..1],
            _ => module.get(..module.len() - ups).unwrap(),
        };
        path.splice(..ups.max(1), above.iter().copied());
    }
    found
}

#[test]
fn files_of_a_folder_do_not_import_each_other_in_a_cycle() {
    let files = files("src", ".rs");
    let modules: Vec<_> = files.iter().map(|(name, _)| module_path(name)).collect();
    let mut folders: BTreeMap<String, Graph> = BTreeMap::new();
    for ((_, text), module) in files.iter().zip(&modules) {
        for path in paths(&code_text(text), module) {
            let shared = module.iter().zip(&path).take_while(|(a, b)| a == b).count();
            let (Some(importer), Some(imported)) = (module.get(shared), path.get(shared)) else {
                continue;
            };
            if modules
                .iter()
                .any(|known| known.starts_with(&path[..=shared]))
            {
                let folder = [&["src"], &module[..shared]].concat().join("/");
                let imports = folders.entry(folder).or_default();
                let imports = imports.entry((*importer).to_owned()).or_default();
                imports.insert((*imported).to_owned());
            }
        }
    }
    let mut faults = Vec::new();
    for (folder, mut imports) in folders {
        keep_cycles(&mut imports);
        for (importer, imported) in imports {
            faults.push(format!("{folder}: circle: {importer} imports {imported:?}"));
        }
    }
    report(&faults);
}

#[test]
fn the_import_parser_resolves_nested_and_relative_paths() {
    let code = "use super::{a, b::{C, D as E,}, f};\nuse crate::g::h;\nself::i::j::<K>();\nuse super::super::l;\n$crate::m!();";
    let found: BTreeSet<_> = paths(code, &["x", "y"])
        .into_iter()
        .map(|path| path.join("::"))
        .collect();
    let wanted = [
        "x::a",
        "x::b::C",
        "x::b::D",
        "x::f",
        "x::g::h",
        "x::y::i::j::",
        "l",
    ];
    assert_eq!(found, wanted.map(str::to_owned).into());
}
