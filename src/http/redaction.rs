//! Removes the keys and values of Kafka records from the JSON responses, whatever
//! `log.hide_records` says.
//!
//! The reason for a divergence quotes records, in the format of `kafka::record_format`. It arrives
//! as plain text from the state topics and from other processes, which may have other settings or
//! an older version. So the data can only be removed here, where the text leaves the process.

/// The words that introduce the data of a record.
const LABELS: [&str; 2] = ["key ", ", value "];

/// Redacts each string of a JSON document, and keeps its layout.
pub(super) fn redact_json(json: &str) -> Result<String, serde_json::Error> {
    let mut redacted = String::with_capacity(json.len());
    let mut rest = json;
    while let Some((before, opened)) = rest.find('"').and_then(|at| rest.split_at_checked(at)) {
        let (literal, after) = split_quoted(opened);
        redacted.push_str(before);
        rest = after;

        if LABELS.iter().any(|label| literal.contains(label)) {
            let text: String = serde_json::from_str(literal)?;
            redacted.push_str(&serde_json::to_string(&redact(&text))?);
        } else {
            redacted.push_str(literal);
        }
    }

    redacted.push_str(rest);
    Ok(redacted)
}

fn redact(text: &str) -> String {
    let mut redacted = String::new();
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        redacted.push(character);

        let is_labelled = LABELS.iter().any(|label| redacted.ends_with(label));
        if is_labelled && let Some(after) = skip_data(rest.as_str()) {
            redacted.push_str("hidden");
            rest = after.chars();
        }
    }
    redacted
}

/// Returns the text after the key or value that `text` starts with. `None` if it starts with
/// anything else, such as `null`.
fn skip_data(text: &str) -> Option<&str> {
    let rest = if text.starts_with('"') {
        split_quoted(text).1
    } else {
        let digits = text.strip_prefix("0x")?;
        digits.trim_start_matches(|digit: char| digit.is_ascii_hexdigit())
    };
    let rest = rest.strip_prefix("...").unwrap_or(rest);

    // The length and the checksum may follow. A checksum would let a reader confirm a guess.
    let Some(details) = rest.strip_prefix(" (") else {
        return Some(rest);
    };
    Some(details.split_once(')').map_or("", |(_, after)| after))
}

/// Splits a text that starts with a quote after its closing quote, or at its end if it was
/// truncated. JSON and the text of a record both escape with a backslash.
fn split_quoted(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    for (at, character) in text.char_indices().skip(1) {
        if character == '"' && !is_escaped {
            return text.split_at(at.saturating_add(1));
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    (text, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_values_are_hidden_in_every_format() {
        for data in [
            r#""""#,
            r#""größe""#,
            r#""a \"key \", value \"b\\""#,
            r#""0123"... (41 bytes, CRC 0a1b2c3d)"#,
            "0x00ff10 (3 bytes, CRC 0a1b2c3d)",
            "0x74776f0a6c696e65... (9 bytes, CRC 0a1b2c3d)",
        ] {
            let text = format!("has key {data}, value {data}, timestamp 1; key null, value {data}");
            assert_eq!(
                redact(&text),
                "has key hidden, value hidden, timestamp 1; key null, value hidden"
            );
        }
    }

    #[test]
    fn a_truncated_reason_shows_no_data() {
        for text in [r#"key "secr"#, "key 0x74", "key 0x74 (1 bytes, CRC 0a1b"] {
            assert_eq!(redact(text), "key hidden");
        }
    }

    #[test]
    fn other_texts_and_the_layout_stay_unchanged() {
        let json = r#"{
          "key ": ["no later record of the key ", "set on_divergence = \"recreate\""],
          "reason": "key hidden (5 bytes), value null\nInvalid value \"x\""
        }"#;
        assert_eq!(redact_json(json).unwrap(), json);
    }
}
