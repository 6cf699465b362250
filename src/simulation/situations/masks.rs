//! Masks the parts of a command's output that depend on the machine or on timing. A stored output
//! then changes only if a message does, and not because a command has become faster or slower.
//!
//! Durations that come from a setting, such as `30s`, stay. So do unknown values, because an
//! unknown age must not pass for a known one.

use std::sync::LazyLock;

use regex::Regex;

/// Each pattern, with its replacement.
const MASKS: [(&str, &str); 9] = [
    (r#""host_name": "[^"]*""#, r#""host_name": "HOST""#),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", "TIME"),
    // The time in the name of a rescue topic.
    (r"\d{8}T\d{6}Z", "TIME"),
    (r"\(\d[\da-z ]* ago\)", "(AGE ago)"),
    (r"\b\d+(\.\d+)? (s|min|h)\b", "DURATION"),
    (r#"(_seconds": )[\d.]+"#, "${1}DURATION"),
    (
        r#"("read_age_seconds": \{\s+"configs": )\d+"#,
        "${1}DURATION",
    ),
    (
        r#"("read_age_seconds": \{[^}]*"groups": )\d+"#,
        "${1}DURATION",
    ),
    // The column SECONDS of a table. It is aligned to the right, so the padding varies too.
    (r"(?m) {2,}\d+\.\d( {2}|$)", "  SECONDS${1}"),
];

static PATTERNS: LazyLock<[(Regex, &str); MASKS.len()]> =
    LazyLock::new(|| MASKS.map(|(pattern, mask)| (Regex::new(pattern).unwrap(), mask)));

pub(super) fn masked(output: &str) -> String {
    let mut text = output.to_owned();
    for (pattern, mask) in &*PATTERNS {
        text = pattern.replace_all(&text, *mask).into_owned();
    }
    text
}

#[test]
fn ages_and_durations_are_masked_but_counts_settings_and_unknown_values_are_not() {
    for (output, expected) in [
        ("switched in 3.29 s.", "switched in DURATION."),
        ("up to 2 min behind", "up to DURATION behind"),
        ("identical (6m 57s ago)", "identical (AGE ago)"),
        ("at 2027-01-15T08:04:00Z", "at TIME"),
        ("t.diverged.20270115T080357Z", "t.diverged.TIME"),
        ("orders  0    335.4  1", "orders  0  SECONDS  1"),
        (r#""most_seconds": 0.25,"#, r#""most_seconds": DURATION,"#),
        (r#""most_seconds": null,"#, r#""most_seconds": null,"#),
        ("no response within 5s", "no response within 5s"),
        ("2 sites at 127.0.0.1:9494", "2 sites at 127.0.0.1:9494"),
    ] {
        assert_eq!(masked(output), expected);
    }
}
