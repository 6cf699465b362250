//! Checks that the methods of a type that are spread over several files do not call each other in a
//! cycle. An `impl` block needs no import, so the check for import cycles does not see these.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use super::circles::{Graph, keep_cycles};
use super::source::{code_text, files, module_path, report, take_item};

/// Types that only route between parts, and the file that has all of their methods.
const IN_ONE_FILE: [(&str, &str); 2] = [
    ("Mirror", "src/mirror/lib.rs"),
    ("TopicReconciler", "src/sync/topics/mod.rs"),
];

/// The name and the product code of a file.
type File = (String, String);

/// An `impl` block.
struct Block<'f> {
    file: &'f File,
    text: String,
    is_inherent: bool,
}

/// The files that a build without tests compiles.
fn product() -> Vec<File> {
    let mut files = files("src", ".rs");
    files.sort_by_key(|(name, _)| module_path(name).len());
    let mut product: Vec<File> = Vec::new();
    for (name, text) in &files {
        let path = module_path(name);
        let (module, parent) = path.split_last().unwrap();
        let declares = |(name, code): &File| {
            module_path(name) == parent && code.contains(&format!("mod {module};"))
        };
        if parent.is_empty() || product.iter().any(declares) {
            product.push((name.clone(), code_text(text)));
        }
    }
    product
}

/// The first group of each match.
fn names<'t>(pattern: &Regex, text: &'t str) -> BTreeSet<&'t str> {
    let found = pattern.captures_iter(text);
    found.map(|found| found.get(1).unwrap().as_str()).collect()
}

/// The blocks of each type, by the type's name and the file that defines it. If several types have
/// the same name, the nearest one is used.
fn blocks(files: &[File]) -> BTreeMap<(String, &str), Vec<Block<'_>>> {
    let definition = Regex::new(r"(?:struct|enum) ([A-Z]\w*)").unwrap();
    let header = Regex::new(r"^impl(?:<[^{]*?>)?\s+(?:([^{]*?)\sfor\s+)?(?:\w+::)*(\w*)").unwrap();
    let defined: Vec<_> = files
        .iter()
        .map(|(name, code)| (name, names(&definition, code)))
        .collect();
    let mut blocks: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in files {
        let here = module_path(&file.0);
        let nearness = |name: &&String| {
            let there = module_path(name);
            let shared = here.iter().zip(&there).take_while(|(a, b)| a == b).count();
            (shared, shared == there.len())
        };
        let mut lines = file.1.lines().peekable();
        while let Some(line) = lines.peek() {
            if !line.starts_with("impl ") && !line.starts_with("impl<") {
                lines.next();
                continue;
            }
            let text = take_item(lines.by_ref()).join("\n");
            let found = header.captures(&text).unwrap();
            let name = found[2].to_owned();
            let is_inherent = found.get(1).is_none();
            let homes = defined.iter().filter(|(_, types)| types.contains(&*name));
            let home = homes.map(|(home, _)| *home).max_by_key(nearness);
            let blocks = blocks
                .entry((name, home.map_or("", String::as_str)))
                .or_default();
            blocks.push(Block {
                file,
                text,
                is_inherent,
            });
        }
    }
    blocks
}

/// Describes the calls that are part of a cycle. A call counts if its receiver is `self`, or a name
/// that the file declares with this type.
fn call_cycles(files: &[File]) -> Vec<String> {
    let method = Regex::new(r"(?m)^    (?:\S+ )*fn (\w+)").unwrap();
    let mut faults = Vec::new();
    let on_self = Regex::new(r"\b(?:self\s*\.|Self::)(\w+)").unwrap();
    for ((name, _), blocks) in blocks(files) {
        if blocks.iter().all(|block| block.file.0 == blocks[0].file.0) {
            continue;
        }
        let mut homes = BTreeMap::new();
        for block in blocks.iter().filter(|block| block.is_inherent) {
            homes.extend(
                names(&method, &block.text)
                    .into_iter()
                    .map(|method| (method, &block.file.0)),
            );
        }
        let declaration = Regex::new(&format!(
            r"(\w+): &?(?:'\w+ )?(?:mut )?(?:Arc<)?(?:{name}|Self)\b[^:]"
        ))
        .unwrap();
        let mut calls: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for block in &blocks {
            let (file, code) = block.file;
            let receivers = names(&declaration, code)
                .into_iter()
                .map(|receiver| format!(r"|{receiver}\s*\."));
            let on_others = Regex::new(&format!(
                r"\b(?:{name}::{})(\w+)",
                receivers.collect::<String>()
            ))
            .unwrap();
            for (pattern, text) in [(&on_self, &block.text), (&on_others, code)] {
                for found in pattern.captures_iter(text) {
                    let (whole, [called]) = found.extract();
                    let rest = &text[found.get(0).unwrap().end()..];
                    let is_field =
                        whole.contains('.') && !rest.starts_with('(') && !rest.starts_with("::<");
                    if let Some(home) = homes.get(called).filter(|home| !is_field && **home != file)
                    {
                        calls.entry((file, *home)).or_default().insert(called);
                    }
                }
            }
        }
        let mut graph = Graph::new();
        for (caller, callee) in calls.keys() {
            graph
                .entry(String::clone(caller))
                .or_default()
                .insert(String::clone(callee));
        }
        keep_cycles(&mut graph);
        for ((caller, callee), methods) in calls {
            if graph
                .get(caller)
                .is_some_and(|callees| callees.contains(callee))
            {
                faults.push(format!(
                    "{name}: circle: {caller} calls {methods:?} of {callee}"
                ));
            }
        }
    }
    faults
}

#[test]
fn methods_in_several_files_do_not_call_each_other_in_a_cycle() {
    report(&call_cycles(&product()));
}

#[test]
fn top_level_routing_types_have_all_their_methods_in_one_file() {
    let files = product();
    let blocks = blocks(&files);
    let mut faults = Vec::new();
    for (name, home) in IN_ONE_FILE {
        let Some(blocks) = blocks.get(&(name.to_owned(), home)) else {
            faults.push(format!("{home}: defines no type {name} with methods"));
            continue;
        };
        for block in blocks
            .iter()
            .filter(|block| block.is_inherent && block.file.0 != home)
        {
            faults.push(format!("{}: `impl {name}` belongs in {home}", block.file.0));
        }
    }
    report(&faults);
}

#[test]
fn call_cycles_between_files_are_detected() {
    let first =
        "struct A;\nimpl A {\n    fn one(&self) {\n        self\n            .two();\n    }\n}";
    for (more, body, faults) in [
        ("", "self.one()", 2),
        ("", "all.map(Self::one)", 2),
        ("fn free(a: &mut A) { a.one() }", "", 2),
        ("", "self.one", 0),
        ("", "other.one()", 0),
        ("struct A;", "self.one()", 0),
    ] {
        let second = format!("{more}\nimpl A {{\n    pub(super) fn two(&self) {{ {body} }}\n}}");
        let files = [("src/a/mod.rs", first), ("src/a/b.rs", &second)];
        let files = files.map(|(name, code)| (name.to_owned(), code.to_owned()));
        assert_eq!(call_cycles(&files).len(), faults, "{second}");
    }
}
