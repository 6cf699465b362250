//! Reads source files for the repository's lints, and strips comments and `#[cfg(test)]` items so
//! that only production code is left.

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use regex::{Captures, Regex};

pub(crate) fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// The files below `dir` whose names end with `suffix`, except build output, as (path from the
/// root, text).
pub(crate) fn files(dir: &str, suffix: &str) -> Vec<(String, String)> {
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

/// The module of a file in `src`, by the first part of its path.
pub(crate) fn module(name: &str) -> &str {
    let rest = name.strip_prefix("src/").unwrap();
    rest.split('/').next().unwrap().trim_end_matches(".rs")
}

pub(crate) fn report(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

/// The path of a file's module, from `src`.
pub(crate) fn module_path(name: &str) -> Vec<&str> {
    let name = name.strip_prefix("src/").unwrap();
    let name = name.trim_end_matches("/mod.rs").trim_end_matches("/lib.rs");
    name.trim_end_matches(".rs").split('/').collect()
}

/// The text without comments, and without brackets and separators in literals. Each line keeps its
/// number.
fn without_comments(text: &str) -> String {
    static COMMENT_OR_LITERAL: LazyLock<Regex> = LazyLock::new(|| {
        let patterns = [
            r"//[^\n]*",
            r"/\*.*?\*/",
            r###"\bb?r(##".*?"##|#".*?"#|"[^"]*")"###,
            r#""(\\.|[^"\\])*""#,
            r"'(\\.|[^'\\])'",
        ];
        Regex::new(&format!("(?s){}", patterns.join("|"))).unwrap()
    });
    let replace = |found: &Captures<'_>| match &found[0] {
        comment if comment.starts_with('/') => "\n".repeat(comment.matches('\n').count()),
        literal => literal.replace(['(', ')', '[', ']', '{', '}', ',', ';'], " "),
    };
    COMMENT_OR_LITERAL.replace_all(text, replace).into_owned()
}

/// Takes the lines of the next item, field or statement, in the layout of rustfmt.
pub(crate) fn take_item<'t>(lines: impl Iterator<Item = &'t str>) -> Vec<&'t str> {
    let mut item = Vec::new();
    let mut depth = 0;
    let mut has_bounds = false;
    for line in lines {
        item.push(line);
        depth += line.matches(['(', '[', '{']).count();
        depth -= line.matches([')', ']', '}']).count();
        let line = line.trim();
        has_bounds |= line == "where" || line.ends_with('<');
        if depth == 0 && (line.ends_with([';', '}']) || (line.ends_with(',') && !has_bounds)) {
            break;
        }
    }
    item
}

/// The lines of product code with their numbers.
pub(crate) fn code(text: &str) -> Vec<(usize, String)> {
    let text = without_comments(text).replace(r#"any(test, feature = "testing")"#, "test");
    let mut lines = (1..).zip(text.lines());
    let mut code = Vec::new();
    while let Some((number, line)) = lines.next() {
        match line.trim() {
            "#![cfg(test)]" if line.starts_with('#') => return Vec::new(),
            "#[cfg(test)]" => drop(take_item(lines.by_ref().map(|(_, line)| line))),
            _ => code.push((number, line.to_owned())),
        }
    }
    code
}

/// The same as one text.
pub(crate) fn code_text(text: &str) -> String {
    let lines: Vec<String> = code(text).into_iter().map(|(_, line)| line).collect();
    lines.join("\n")
}

#[test]
fn production_code_after_a_test_only_item_is_kept() {
    let text = r#"#[cfg(test)]
use a::B;
first("http://host", second); // comment
#[cfg(test)]
#[derive(Debug)]
fn f<T>(t: T)
where
    T: Copy,
{
    g("}", '}', '"'); // }
}
struct S<'a> {
    #[cfg(test)]
    hidden: u8,
    shown: &'a u8,
}"#;
    let wanted = "first(\"http://host\", second); \nstruct S<'a> {\n    shown: &'a u8,\n}";
    assert_eq!(code_text(text), wanted);
    assert_eq!(code(text)[1].0, 12);
    assert_eq!(code("//! Tests.\n#![cfg(test)]\nfn f() {}"), []);
}
