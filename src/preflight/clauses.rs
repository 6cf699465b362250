//! Splits a long message into one line per clause, at its semicolons. Shell commands in the message
//! are kept intact, so that they can be pasted.

/// Text of up to this many bytes is not split.
const WIDTH: usize = 100;

/// A long text gets a line for each of its clauses.
pub(crate) fn lines(text: &str) -> Vec<&str> {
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
