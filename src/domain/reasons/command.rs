//! Completes the command that a remedy names.

/// Adds mirror and topic to the command in a reason, so that operators can paste it. Does not
/// change a complete command.
pub fn with_command(reason: &str, mirror: &str, topic: &str) -> String {
    const COMMAND: &str = "truemirror recover";
    if reason.contains("truemirror recover --") {
        return reason.to_owned();
    }
    reason.replace(
        COMMAND,
        &format!("{COMMAND} --mirror {mirror} --topics {topic}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_in_a_reason_is_completed_once() {
        let complete = "remove it, then truemirror recover --mirror m --topics t";
        let reason = with_command("remove it, then truemirror recover", "m", "t");
        assert_eq!(reason, complete);
        assert_eq!(with_command(&reason, "m", "t"), complete);
    }
}
