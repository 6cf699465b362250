//! What the concise outputs of `check` and `plan` do with a message: they print those that differ
//! only in their subject once, and split a long one into lines.

/// Text of up to this many bytes is not split.
const WIDTH: usize = 100;

/// The words of a message without the name of its `subject`, such as a topic or a server.
pub(crate) fn words_without<'t>(subject: &str, text: &'t str) -> Vec<&'t str> {
    let words = text
        .split([' ', ','])
        .map(|word| word.trim_matches(['\'', '"', ':', ';']));
    words.filter(|word| *word != subject).collect()
}

/// A long text gets a line for each of its clauses. Shell commands stay whole.
pub(crate) fn clauses(text: &str) -> Vec<&str> {
    if text.len() <= WIDTH {
        return text.lines().collect();
    }

    let mut lines = Vec::new();
    let mut rest = text;
    while let Some((clause, behind)) = first_clause(rest) {
        lines.extend(clause.lines());
        rest = behind;
    }
    lines.extend(rest.lines());
    lines
}

/// Splits at the first semicolon outside parentheses. Nothing after the first flag of a command is
/// split, because a quoted name can contain a semicolon.
fn first_clause(text: &str) -> Option<(&str, &str)> {
    let prose = text.split(" --").next()?;
    prose.match_indices("; ").find_map(|(place, separator)| {
        let (clause, behind) = text.split_at_checked(place)?;
        let is_in_brackets = clause.rfind('(') > clause.rfind(')');
        (!is_in_brackets).then_some((clause, behind.strip_prefix(separator)?))
    })
}
