//! Lays out terminal output in two columns: a label such as NOTE, and text that wraps beside it.
//! Shell commands in the text are never wrapped, so that they can be copied.

const LABEL_WIDTH: usize = 10;

/// With its label, a line has 120 characters.
const TEXT_WIDTH: usize = 110;

/// The subcommands that appear in advice. Any other word after "truemirror" is ordinary prose.
const VERBS: [&str; 14] = [
    "check", "delete", "describe", "failover", "finish", "plan", "recover", "replay", "resume",
    "reverse", "run", "start", "status", "switch",
];

/// Returns the text without a final line feed. Later lines are indented to align with the first.
pub(crate) fn labelled(label: &str, text: &str) -> String {
    let lines: Vec<_> = text.lines().flat_map(wrapped).collect();
    let line_break = format!("\n{:LABEL_WIDTH$}", "");
    format!("{label:LABEL_WIDTH$}{}", lines.join(&line_break))
}

/// True if any text after this line would become arguments of one of Kafka's tools.
pub(crate) fn ends_with_kafka_tool(line: &str) -> bool {
    let last_part = unbreakable_parts(line).pop().unwrap_or_default();
    last_part.starts_with("kafka-") && last_part.contains(' ')
}

fn wrapped(line: &str) -> Vec<String> {
    // The rest of a wrapped shell comment would be a command.
    if line.starts_with("# ") {
        return vec![line.to_owned()];
    }

    let mut lines: Vec<String> = Vec::new();
    for word in unbreakable_parts(line) {
        match lines.last_mut() {
            Some(last) if last.chars().count() + word.chars().count() < TEXT_WIDTH => {
                last.extend([" ", word]);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Splits a line into words. A shell command is a single part that extends to the end of the line.
fn unbreakable_parts(mut line: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    while let Some((word, rest)) = line.split_once(' ') {
        let next_word = rest.split(' ').next().unwrap_or_default();
        let is_tool = word.starts_with("kafka-") && next_word.starts_with("--");
        if is_tool || (word == "truemirror" && VERBS.contains(&next_word)) {
            break;
        }

        parts.push(word);
        line = rest;
    }

    parts.push(line);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_a_comment_stays_on_the_line_of_its_comment_sign() {
        let comment = format!("# kafka-acls.sh --add --topic {}", "t".repeat(TEXT_WIDTH));
        assert_eq!(wrapped(&comment), [comment]);
    }

    #[test]
    fn a_host_name_is_not_mistaken_for_a_kafka_tool() {
        assert!(ends_with_kafka_tool(
            "grant it: kafka-acls.sh --add --group g"
        ));
        assert!(!ends_with_kafka_tool("cannot reach kafka-east"));
    }

    #[test]
    fn prose_is_wrapped_and_a_command_is_not() {
        let long = "x".repeat(99);
        let recover = format!("truemirror recover --mirror m --topics {long}");
        let tool = format!("kafka-acls.sh --add --group '{long}  b'");

        for (text, expected) in [
            ("a\nb".to_owned(), "a|b".to_owned()),
            (
                format!("{long} truemirror is"),
                format!("{long} truemirror|is"),
            ),
            (
                format!("{long} truemirror check"),
                format!("{long}|truemirror check"),
            ),
            (format!("retry: {recover}"), format!("retry:|{recover}")),
            (format!("grant: {tool}\nb"), format!("grant:|{tool}|b")),
            (tool.clone(), tool),
        ] {
            let lines = expected.replace('|', "\n          ");
            assert_eq!(labelled("NOTE", &text), format!("NOTE      {lines}"));
        }
    }
}
