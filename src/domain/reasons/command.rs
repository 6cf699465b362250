//! Adds the mirror and topic arguments to the `truemirror recover` command that an error message
//! suggests, so that operators can paste it.

/// Adds `--mirror` and `--topics` to the `truemirror recover` command in a message. Does not change
/// a command that already has arguments.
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
    fn the_suggested_recover_command_gets_its_arguments_only_once() {
        let complete = "remove it, then truemirror recover --mirror m --topics t";
        let reason = with_command("remove it, then truemirror recover", "m", "t");
        assert_eq!(reason, complete);
        assert_eq!(with_command(&reason, "m", "t"), complete);
    }
}
