//! Names topics in the sentences and commands of findings.

use std::sync::Arc;

use truemirror_domain::names::abridged;

/// The most topics that a sentence names.
const TOPICS_IN_SENTENCE: usize = 5;

/// The most topics that a command has. The next verdict has the command for further topics.
pub(crate) const TOPICS_IN_COMMAND: usize = 20;

pub(crate) fn in_words(topics: &[Arc<str>]) -> String {
    let noun = if topics.len() == 1 { "topic" } else { "topics" };
    format!("{noun} {}", abridged(topics, TOPICS_IN_SENTENCE))
}

/// The first topics, as many as one command names.
pub(crate) fn for_command(topics: &[Arc<str>]) -> &[Arc<str>] {
    topics.get(..TOPICS_IN_COMMAND).unwrap_or(topics)
}

/// The value of `--topics`.
pub(crate) fn in_command(topics: &[Arc<str>]) -> String {
    for_command(topics).join(",")
}
