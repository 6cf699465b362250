//! Shortens long lists of names for messages, as in "a, b and 3 more".

/// The first `most` names, and the number of the other names.
pub fn abridged(names: &[impl AsRef<str>], most: usize) -> String {
    let first: Vec<&str> = names.iter().take(most).map(AsRef::as_ref).collect();
    match names.len().saturating_sub(most) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
