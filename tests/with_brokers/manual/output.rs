//! Compares the output that a page of the manual shows with the real output of its command. Times,
//! durations, whitespace and lines that the page replaces with `...` may differ.

use std::sync::LazyLock;

use regex::Regex;

/// A page has this line in place of the lines that it leaves out.
const OMISSION: &str = "...";

/// Values that differ from run to run. Counts and offsets are not among them.
static VARYING: LazyLock<Regex> = LazyLock::new(|| {
    let time = r"\d{4}-?\d\d-?\d\dT\d\d:?\d\d:?\d\dZ";
    let duration = r"\b\d[\d.]* ?(ms|s|min)\b";
    Regex::new(&format!("{time}|{duration}")).unwrap()
});

/// Ignores line breaks and column widths, because a longer value shifts them.
fn words(text: &str) -> String {
    let joined = Vec::from_iter(text.split_whitespace()).join(" ");
    VARYING.replace_all(&joined, "#").into_owned()
}

pub(super) fn is_same(shown: &str, real: &str) -> bool {
    let lines = Vec::from_iter(shown.lines());
    let parts = lines.split(|line| *line == OMISSION);
    let parts = parts.map(|part| regex::escape(&words(&part.join("\n"))));

    let pattern = format!("^{}$", Vec::from_iter(parts).join(".+"));
    Regex::new(&pattern).unwrap().is_match(&words(real))
}

#[test]
fn real_output_may_differ_from_the_manual_only_in_times_and_marked_omissions() {
    for (shown, real, expected) in [
        ("done  0.2 s", "done 12.5 s", true),
        ("at 2026-12-31T00:55:44Z", "at 2027-01-01T09:00:00Z", true),
        ("first\n...\nlast", "first\nsecond\nlast", true),
        ("...\nlast", "first\nlast", true),
        ("sent 20 records", "sent 21 records", false),
        ("first\nlast", "first\nsecond\nlast", false),
        ("done", "done\nWARNING", false),
        ("first\n...\nlast", "last\nfirst", false),
    ] {
        assert_eq!(is_same(shown, real), expected, "{shown:?} and {real:?}");
    }
}
