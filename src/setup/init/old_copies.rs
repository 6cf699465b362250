//! When `truemirror init` replaces MirrorMaker 2 with a pair, this computes the patterns that
//! exclude MirrorMaker's prefixed topics. Both mirrors select topics with the same patterns. So the
//! reverse mirror would otherwise treat `east.orders` on the standby as a new topic, and mirror it
//! into the production cluster.

use std::collections::BTreeSet;

use truemirror_kafka::cluster::Metadata;
use truemirror_terminal::selection::literal;

use super::draft::user_topics;

/// The patterns for `mirror.topics.exclude`. `prefix` is what MirrorMaker 2 adds to each topic
/// name.
pub(super) fn patterns(prefix: &str, source: &Metadata, destination: &Metadata) -> Vec<String> {
    let originals = user_topics(source);

    // Prefer a single `prefix.*` pattern, which also covers the copies that MirrorMaker 2 makes
    // until it is stopped. But it must not exclude an original topic, such as an existing
    // `eu.sales` for the prefix `eu.`, or a future `europe` for the prefix `eu`.
    let has_separator = prefix.ends_with(['.', '_', '-']);
    if has_separator && !originals.keys().any(|name| name.starts_with(prefix)) {
        return vec![format!("{}.*", literal(prefix))];
    }

    let expected = originals.keys().map(|name| format!("{prefix}{name}"));
    let existing = user_topics(destination)
        .into_keys()
        .filter(|name| name.starts_with(prefix));
    let copies: BTreeSet<String> = expected.chain(existing.map(str::to_owned)).collect();
    copies
        .iter()
        .filter(|name| !originals.contains_key(name.as_str()))
        .map(|name| literal(name))
        .collect()
}

#[cfg(test)]
mod tests {
    use truemirror_kafka::cluster::TopicMetadata;
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    fn cluster(names: &[&str]) -> Metadata {
        let topic = TopicMetadata {
            topic_id: Default::default(),
            is_internal: false,
            error: ErrorCode::NONE,
            partitions: Default::default(),
        };
        Metadata {
            topics: names
                .iter()
                .map(|name| ((*name).into(), topic.clone()))
                .collect(),
            ..Metadata::default()
        }
    }

    #[test]
    fn mirrormaker_copies_are_excluded_but_original_topics_are_not() {
        let destination = cluster(&["eu.orders", "eu.deleted", "local"]);
        assert_eq!(
            patterns("eu.", &cluster(&["orders"]), &destination),
            [r"eu\..*"]
        );
        assert_eq!(
            patterns("eu.", &cluster(&["orders", "eu.sales"]), &destination),
            [r"eu\.deleted", r"eu\.eu\.sales", r"eu\.orders"]
        );
        assert_eq!(
            patterns("eu", &cluster(&["orders"]), &cluster(&[])),
            ["euorders"]
        );
    }
}
