//! Formatting helpers for readiness findings: abridged lists of topics and groups for messages, and
//! the `truemirror` command lines that remedies suggest.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::names::abridged;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::tools::in_prose;

use crate::facts::mirror::MirrorFacts;

/// The maximum number of topics named in one message.
const TOPICS_IN_SENTENCE: usize = 5;

/// The maximum number of topics for which a remedy has commands of Kafka's tools.
pub(crate) const TOPICS_IN_COMMAND: usize = 20;

pub(crate) fn in_words(topics: &[Arc<str>]) -> String {
    let noun = if topics.len() == 1 { "topic" } else { "topics" };
    format!("{noun} {}", abridged(topics, TOPICS_IN_SENTENCE))
}

/// The first topics, as many as one command names.
pub(crate) fn for_command(topics: &[Arc<str>]) -> &[Arc<str>] {
    topics.get(..TOPICS_IN_COMMAND).unwrap_or(topics)
}

/// The line to put after commands that cover only the first of `count` topics. Empty if they cover
/// all.
pub(crate) fn rest_notice(count: usize) -> String {
    if count <= TOPICS_IN_COMMAND {
        return String::new();
    }
    format!(
        "\nthis covers {TOPICS_IN_COMMAND} of {count} topics; afterwards, the status has the \
         commands for the next ones"
    )
}

/// The value of `--topics`.
pub(crate) fn in_command(topics: &[Arc<str>]) -> String {
    topics.join(",")
}

/// The maximum number of groups named in one message.
const GROUPS_IN_SENTENCE: usize = 20;

pub(crate) fn group_list<'g>(groups: impl IntoIterator<Item = &'g Arc<str>>) -> String {
    let distinct = BTreeSet::from_iter(groups);
    let names: Vec<_> = distinct.into_iter().map(|name| in_prose(name)).collect();
    abridged(&names, GROUPS_IN_SENTENCE)
}

/// The sorted topics of these partitions.
pub(crate) fn topics_of<'p>(
    partitions: impl IntoIterator<Item = &'p TopicPartition>,
) -> Vec<Arc<str>> {
    let topics: BTreeSet<_> = partitions
        .into_iter()
        .map(|name| Arc::clone(&name.topic))
        .collect();
    Vec::from_iter(topics)
}

/// The command line that shows the partitions of the mirror. With mirrors in both directions it
/// needs no `--mirror`, because `describe` finds the active direction automatically.
pub(crate) fn describe_command(facts: &MirrorFacts<'_>) -> String {
    match facts.pairing {
        Some(_) => "truemirror describe".to_owned(),
        None => format!("truemirror describe --mirror {}", facts.mirror),
    }
}

/// The last line of the remedy for a finding that only an operator can dismiss.
pub(crate) fn dismissal(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> String {
    let command = repeatable_command(facts, "recover", topics);
    format!("then dismiss this message: {command}")
}

/// Like [`topic_command`] for the first topics, with a line about the others. A switch or failover
/// must name all of its topics instead, because an application's topics move together.
pub(crate) fn repeatable_command(
    facts: &MirrorFacts<'_>,
    verb: &str,
    topics: &[Arc<str>],
) -> String {
    topic_command(facts, verb, for_command(topics)) + &rest_notice(topics.len())
}

/// The command line that applies `verb` to these topics of the mirror.
pub(crate) fn topic_command(facts: &MirrorFacts<'_>, verb: &str, topics: &[Arc<str>]) -> String {
    let mirror = facts.mirror;
    format!(
        "truemirror {verb} --mirror {mirror} --topics {}",
        in_command(topics)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_for_only_the_first_topics_say_so() {
        assert_eq!(rest_notice(20), "");
        assert!(rest_notice(21).starts_with("\nthis covers 20 of 21 topics"));
    }
}
