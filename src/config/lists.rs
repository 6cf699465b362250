//! Splits a comma-separated list, the form that lists have in Kafka's properties files and
//! command-line tools.

/// The trimmed entries between the commas. An entry can be empty. Entries can be regular
/// expressions, so a comma inside braces or brackets, or after a backslash, is not a separator.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    let mut closer = None;
    let mut is_escaped = false;
    let entries = text.split(move |c: char| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        match (closer, c) {
            (_, '\\') => is_escaped = true,
            (None, '{') => closer = Some('}'),
            (None, '[') => closer = Some(']'),
            (Some(end), c) if end == c => closer = None,
            _ => {}
        }
        closer.is_none() && c == ','
    });
    entries.map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_entries_unless_they_belong_to_a_pattern() {
        for (text, wanted) in [
            ("a,b.c", &["a", "b.c"][..]),
            (" a ,\n b c,", &["a", "b c", ""]),
            ("x{1,3},y", &["x{1,3}", "y"]),
            ("[,a]+", &["[,a]+"]),
            (r"[\],]x,y", &[r"[\],]x", "y"]),
            (r"a\,b,\[,c\\,d", &[r"a\,b", r"\[", r"c\\", "d"]),
        ] {
            assert_eq!(split_list(text).collect::<Vec<_>>(), wanted, "{text}");
        }
    }
}
