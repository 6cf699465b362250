//! Quotes and escapes strings as TOML keys and values, for generated configuration files.

use toml_writer::{ToTomlKey as _, TomlKeyBuilder};

/// A name as a key: bare where that is allowed.
pub fn key(name: &str) -> String {
    name.to_toml_key()
}

/// A text in quotes. It is quoted like a key, which always fits on one line and so also into a
/// comment. A regular expression becomes a literal string, whose backslashes need no escape.
pub fn value(text: &str) -> String {
    let quoted = TomlKeyBuilder::new(text);
    let unescaped = quoted.as_basic_pretty().or_else(|| quoted.as_literal());
    unescaped.unwrap_or_else(|| quoted.as_basic()).to_toml_key()
}

/// A list of texts.
pub fn list(entries: &[impl ToString]) -> String {
    let quoted = entries.iter().map(|entry| value(&entry.to_string()));
    format!("[{}]", quoted.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn toml_keys_are_quoted_only_when_necessary() {
        for (name, wanted) in [
            ("alice", "alice"),
            ("A-1_z", "A-1_z"),
            ("broker-1.example.org", "\"broker-1.example.org\""),
            ("", "\"\""),
            ("a\\.b", "'a\\.b'"),
            ("say \"a'\\b\"", "\"say \\\"a'\\\\b\\\"\""),
            ("a\nb\u{7f}", "\"a\\nb\\u007F\""),
            ("a\\\nb", "\"a\\\\\\nb\""),
            ("zo\u{eb}", "\"zo\u{eb}\""),
        ] {
            let found = key(name);
            assert_eq!(found, wanted);
            let table: toml::Table = toml::from_str(&format!("[{found}]\n")).unwrap();
            assert!(table.contains_key(name), "{table:?}");
            let line = format!("text = {}\n", value(name));
            let table: toml::Table = toml::from_str(&line).unwrap();
            assert_eq!(table.get("text").and_then(|text| text.as_str()), Some(name));
        }
    }
}
