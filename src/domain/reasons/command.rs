//! The `truemirror recover` command that remedies name.

/// The command for one topic, complete so that operators can paste it.
pub fn recover_command(mirror: &str, topic: &str) -> String {
    format!("truemirror recover --mirror {mirror} --topics {topic}")
}
