//! Quotes and escapes strings as TOML keys and values, for generated configuration files.

/// A name as a key: bare where that is allowed.
pub fn key(name: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !name.is_empty() && name.chars().all(is_bare) {
        return name.to_owned();
    }
    value(name)
}

/// A text in quotes. A text with backslashes, such as a regular expression, becomes a literal
/// string if TOML allows that, so that its backslashes need no escape.
pub fn value(text: &str) -> String {
    if text.contains('\\') && !text.chars().any(|c| c == '\'' || c.is_control()) {
        return format!("'{text}'");
    }

    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => quoted.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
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
            ("a\nb\u{7f}", "\"a\\u000Ab\\u007F\""),
            ("a\\\nb", "\"a\\\\\\u000Ab\""),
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
