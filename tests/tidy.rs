//! The rules of the house, one test per rule. Must not need a broker.

#![expect(
    clippy::unwrap_used,
    reason = "a helper of a test fails like the test itself"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use truemirror::config::Config;

/// Who may import whom, by the first part of a path under `crate::`. Everything not listed may be imported by nobody.
const MAY_IMPORT: &[(&str, &[&str])] = &[
    (
        "app",
        &[
            "cli",
            "config",
            "coordinator",
            "domain",
            "http",
            "kafka",
            "metrics",
            "mirror",
            "removal",
            "security",
            "server",
            "sync",
            "takeover",
            "verify",
            "wire",
        ],
    ),
    (
        "cli",
        &[
            "config",
            "coordinator",
            "domain",
            "kafka",
            "removal",
            "security",
            "takeover",
            "verify",
            "wire",
        ],
    ),
    ("config", &["domain"]),
    (
        "coordinator",
        &["config", "domain", "kafka", "metrics", "wire"],
    ),
    ("domain", &[]),
    ("host", &[]),
    (
        "journey",
        &["app", "cli", "config", "domain", "kafka", "metrics", "wire"],
    ),
    (
        "http",
        &["config", "domain", "metrics", "mirror", "security", "wire"],
    ),
    (
        "kafka",
        &["config", "domain", "metrics", "security", "wire"],
    ),
    ("metrics", &["domain"]),
    (
        "mirror",
        &[
            "config",
            "coordinator",
            "domain",
            "kafka",
            "metrics",
            "wire",
            "verify",
        ],
    ),
    (
        "sync",
        &[
            "config",
            "coordinator",
            "domain",
            "kafka",
            "metrics",
            "removal",
            "rescue",
            "takeover",
            "verify",
            "wire",
        ],
    ),
    (
        "removal",
        &[
            "config", "domain", "kafka", "rescue", "takeover", "verify", "wire",
        ],
    ),
    ("rescue", &["domain", "kafka", "wire"]),
    (
        "takeover",
        &["config", "domain", "kafka", "security", "wire"],
    ),
    ("security", &["config", "domain", "wire"]),
    (
        "server",
        &[
            "config",
            "coordinator",
            "domain",
            "metrics",
            "security",
            "wire",
        ],
    ),
    ("verify", &["domain", "kafka", "wire"]),
    ("wire", &["domain"]),
];

/// What the pure modules may not have: sockets, tasks, clocks, randomness, the environment.
const IMPURE: &[&str] = &[
    "tokio",
    "std::net",
    "std::fs",
    "std::env",
    "std::thread",
    "std::process",
    "Instant",
    "SystemTime",
    "rand::",
    "tracing::",
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Files below `dir` whose names end with `suffix`, build output aside, as (path from the root, text).
fn files(dir: &str, suffix: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut open = vec![root().join(dir)];
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                if path.file_name().is_none_or(|name| name != "target") {
                    open.push(path);
                }
            } else if path.to_str().unwrap().ends_with(suffix) {
                let name = path
                    .strip_prefix(root())
                    .unwrap()
                    .to_str()
                    .unwrap()
                    .to_owned();
                found.push((name, fs::read_to_string(&path).unwrap()));
            }
        }
    }
    assert!(!found.is_empty(), "no {suffix} below {dir}");
    found.sort();
    found
}

fn sources() -> Vec<(String, String)> {
    let mut all = files("src", ".rs");
    all.extend(files("tests", ".rs"));
    all
}

/// The module of a file in `src`, by the first part of its path.
fn module(name: &str) -> &str {
    let rest = name.strip_prefix("src/").unwrap();
    rest.split('/').next().unwrap().trim_end_matches(".rs")
}

/// The lines of code with their numbers, without comments and without the unit tests at the bottom; none of a file that is
/// a unit test as a whole. A line that only names a file of tests ends nothing.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let next = text.lines().skip(1).chain([""]);
    text.lines()
        .zip(next)
        .enumerate()
        .take_while(|(_, (line, next))| match line.trim() {
            "#[cfg(test)]" => next.ends_with(';'),
            line => line != "#![cfg(test)]",
        })
        .map(|(number, (line, _))| (number, line))
        .map(|(number, line)| (number + 1, line.split("//").next().unwrap_or_default()))
}

/// How long the name at the start of `text` is.
fn name_length(text: &str) -> usize {
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(text.len())
}

fn report(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

/// The modules that `line` names behind `crate::`, also inside one level of braces.
fn imports(line: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for rest in line.split("crate::").skip(1) {
        match rest.strip_prefix('{') {
            Some(list) => found.extend(
                list.split(',')
                    .map(|part| part.trim())
                    .map(|part| &part[..name_length(part)]),
            ),
            None => found.push(&rest[..name_length(rest)]),
        }
    }
    found.retain(|name| name.starts_with(|c: char| c.is_ascii_lowercase()) && *name != "self");
    found
}

#[test]
fn modules_import_only_what_the_table_allows() {
    let mut faults = Vec::new();
    for (name, text) in files("src", ".rs") {
        let importer = module(&name);
        if matches!(importer, "main" | "lib") {
            continue;
        }
        let Some((_, allowed)) = MAY_IMPORT.iter().find(|(module, _)| *module == importer) else {
            faults.push(format!(
                "{name}: module {importer} is not in the table of tests/tidy.rs"
            ));
            continue;
        };
        for (number, line) in code(&text) {
            for imported in imports(line)
                .into_iter()
                .filter(|imported| *imported != "host" || matches!(importer, "domain" | "wire"))
                .filter(|imported| *imported != importer && !allowed.contains(imported))
            {
                faults.push(format!(
                    "{name}:{number}: {importer} may not import {imported}"
                ));
            }
        }
    }
    report(&faults);
}

/// Reads the path at the start of `text` into `found`, a path for each name in braces, all behind `before`. Returns the rest.
fn read_path<'t>(mut text: &'t str, before: &[&'t str], found: &mut Vec<Vec<&'t str>>) -> &'t str {
    let mut path = before.to_vec();
    loop {
        text = text.trim_start();
        if let Some(list) = text.strip_prefix('{') {
            text = list;
            while !text.trim_start().starts_with('}') {
                text = read_path(text, &path, found);
                // What stands behind `as` is no part of the path.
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

/// The paths in `code` that begin in this crate, as seen from its root. `module` is the path of the file.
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
            Some(&"crate") => &[],
            _ => module.get(..module.len() - ups).unwrap(),
        };
        path.splice(..ups.max(1), above.iter().copied());
    }
    found
}

/// Leaves the files that import each other in a circle, and files between two circles.
fn keep_circles(imports: &mut BTreeMap<String, BTreeSet<String>>) {
    loop {
        let before = imports.len();
        let importers: BTreeSet<_> = imports.keys().cloned().collect();
        let imported: BTreeSet<_> = imports.values().flatten().cloned().collect();
        for names in imports.values_mut() {
            names.retain(|name| importers.contains(name));
        }
        imports.retain(|name, names| !names.is_empty() && imported.contains(name));
        if imports.len() == before {
            return;
        }
    }
}

#[test]
fn files_of_a_folder_do_not_import_each_other_in_a_circle() {
    let files = files("src", ".rs");
    let modules: Vec<Vec<&str>> = files
        .iter()
        .map(|(name, _)| {
            let name = name.strip_prefix("src/").unwrap();
            let name = name.strip_suffix("/mod.rs").unwrap_or(name);
            name.trim_end_matches(".rs").split('/').collect()
        })
        .collect();
    let mut folders: BTreeMap<String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for ((_, text), module) in files.iter().zip(&modules) {
        let code: Vec<&str> = code(text).map(|(_, line)| line).collect();
        for path in paths(&code.join("\n"), module) {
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
        keep_circles(&mut imports);
        for (importer, imported) in imports {
            faults.push(format!("{folder}: circle: {importer} imports {imported:?}"));
        }
    }
    report(&faults);
}

#[test]
fn domain_and_wire_are_pure() {
    let mut faults = Vec::new();
    for (name, text) in files("src", ".rs") {
        if !matches!(module(&name), "domain" | "wire") || name.ends_with("/tests.rs") {
            continue;
        }
        for (number, line) in code(&text) {
            for word in IMPURE.iter().filter(|word| line.contains(**word)) {
                faults.push(format!(
                    "{name}:{number}: {word} has no place in a pure module"
                ));
            }
            let outside = line
                .trim()
                .strip_prefix("use ")
                .and_then(|path| path.split("::").next());
            if module(&name) == "domain"
                && outside.is_some_and(|first| {
                    !matches!(
                        first,
                        "std" | "core" | "thiserror" | "crate" | "super" | "self"
                    )
                })
            {
                faults.push(format!(
                    "{name}:{number}: domain uses std and thiserror only: {line}"
                ));
            }
        }
    }
    report(&faults);
}

#[test]
fn every_source_file_opens_with_its_duty() {
    let faults: Vec<_> = sources()
        .into_iter()
        .filter(|(_, text)| !text.starts_with("//! "))
        .map(|(name, _)| format!("{name}: does not open with //!"))
        .collect();
    report(&faults);
}

#[test]
fn nothing_is_left_for_later() {
    // Built from parts, so that this file does not find itself.
    let words = [
        ["TO", "DO"],
        ["FIX", "ME"],
        ["X", "XX"],
        ["to", "do!"],
        ["unimple", "mented!"],
        ["#[ig", "nore"],
        ["(to be ", "written"],
    ];
    let mut faults = Vec::new();
    for (name, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            for word in words
                .iter()
                .map(|parts| parts.concat())
                .filter(|word| line.contains(word.as_str()))
            {
                faults.push(format!("{name}:{}: {word}", number + 1));
            }
        }
    }
    report(&faults);
}

#[test]
fn no_line_ends_with_a_space() {
    let mut all = sources();
    for (dir, suffix) in [("config", ".toml"), ("tests", ".sh")] {
        if root().join(dir).is_dir() && suffix == ".toml" {
            all.extend(files(dir, suffix));
        }
    }
    all.extend(files("docs", ".md"));
    for name in ["README.md", "Cargo.toml", ".ci/run", "tests/run"] {
        all.push((
            name.to_owned(),
            fs::read_to_string(root().join(name)).unwrap(),
        ));
    }
    let mut faults = Vec::new();
    for (name, text) in all {
        for (number, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| line.ends_with([' ', '\t']))
        {
            faults.push(format!("{name}:{}: {line:?}", number + 1));
        }
        if !text.ends_with('\n') {
            faults.push(format!("{name}: does not end with a line break"));
        }
    }
    report(&faults);
}

#[test]
fn no_source_file_has_two_duties() {
    const LONGEST: usize = 700;
    let mut faults = Vec::new();
    for (name, text) in files("src", ".rs") {
        let lines = code(&text).count();
        if lines > LONGEST {
            faults.push(format!(
                "{name}: {lines} lines without tests, more than {LONGEST}: split it"
            ));
        }
    }
    report(&faults);
}

#[test]
fn shipped_configurations_parse() {
    for (name, _) in files("config", ".toml") {
        if let Err(errors) = Config::load(&root().join(&name)) {
            panic!("{errors}");
        }
    }
}

#[test]
fn the_reader_of_imports_reads_them() {
    for (line, wanted) in [
        ("use crate::domain::types::X;", vec!["domain"]),
        ("use crate::{kafka, wire::batch};", vec!["kafka", "wire"]),
        (
            "let x = crate::http::serve(crate::config::load());",
            vec!["http", "config"],
        ),
        ("pub(crate) fn x() {}", vec![]),
        ("use std::crate_name;", vec![]),
    ] {
        assert_eq!(imports(line), wanted, "{line}");
    }
}

#[test]
fn the_reader_of_paths_reads_them() {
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
        "g::h",
        "x::y::i::j::",
        "l",
    ];
    assert_eq!(found, wanted.map(str::to_owned).into());
}

#[test]
fn circles_are_found() {
    let imports = [("a", "b"), ("b", "c"), ("c", "b"), ("c", "d"), ("d", "e")];
    let mut circles: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (importer, imported) in imports {
        let imports = circles.entry(importer.to_owned()).or_default();
        imports.insert(imported.to_owned());
    }
    keep_circles(&mut circles);
    let found: Vec<_> = circles.keys().map(String::as_str).collect();
    assert_eq!(found, ["b", "c"]);
}
