//! Names the keys of MirrorMaker 2 that have no equivalent, with the reason. Must not see values:
//! they can be secrets.

use std::collections::BTreeMap;

/// Keys of a flow that the import takes, or has a note of its own for.
const HANDLED: [&str; 19] = [
    "enabled",
    "topics",
    "topics.exclude",
    "topics.blacklist",
    "groups",
    "groups.exclude",
    "groups.blacklist",
    "config.properties.exclude",
    "config.properties.blacklist",
    "replication.factor",
    "replication.policy.class",
    "replication.policy.separator",
    "refresh.topics.enabled",
    "refresh.topics.interval.seconds",
    "refresh.groups.enabled",
    "sync.group.offsets.enabled",
    "sync.group.offsets.interval.seconds",
    "sync.topic.acls.enabled",
    "sync.topic.configs.enabled",
];

const CLIENTS: [&str; 3] = ["producer.", "consumer.", "admin."];

/// Parts of keys, and why truemirror does not take such a key. The first match counts.
const REASONS: [(&[&str], &str); 8] = [
    (
        &["transforms", "predicates", "converter"],
        "truemirror never changes or drops a record",
    ),
    (
        &["filter.class"],
        "truemirror runs no Java class; check include and exclude",
    ),
    (
        &["checkpoints", "offset-syncs", "offset.lag.max"],
        "offsets are identical, so nothing translates them",
    ),
    (
        &["heartbeats"],
        "truemirror describe and the metrics show the lag",
    ),
    (
        &["auto.offset.reset"],
        "for latest, set mirror.topics.start",
    ),
    (
        &["exactly.once", "isolation.level", "idempotence"],
        "truemirror always copies committed records, exactly once",
    ),
    (
        &[
            "tasks.max",
            "task.",
            "worker.",
            ".storage.",
            "offset.flush",
            "dedicated.mode",
            "rest.",
            "listeners",
            "plugin.",
        ],
        "truemirror needs no Kafka Connect",
    ),
    (
        &CLIENTS,
        "truemirror has its own client; [mirror.fetch] and [mirror.append] tune it",
    ),
];

/// The longest word between the dots of a key. The parts of a token are longer.
const LONGEST_WORD: usize = 30;

const OTHER: &str = "no equivalent";
const UNREAD_SECURITY: &str = "truemirror reads the security of a cluster only from keys with its \
                               alias in front, such as ALIAS.security.protocol";

/// A line for each reason, with its keys. Keys of other flows and clusters than `sources` and
/// `target` are left out.
pub(super) fn notes<'k>(
    keys: impl Iterator<Item = &'k str>,
    aliases: &[&str],
    sources: &[&str],
    target: &str,
    line_of: &dyn Fn(&str) -> Option<usize>,
) -> Vec<String> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut damaged = Vec::new();
    for key in keys {
        let Some((scope, name)) = scoped(key, aliases, sources, target) else {
            continue;
        };
        if !is_plausible_key(name) {
            damaged.push(line_of(key).unwrap_or(0));
        } else if let Some(reason) = reason(scope, name) {
            by_reason.entry(reason).or_default().push(key);
        }
    }

    let lines = by_reason.iter();
    let mut lines: Vec<String> = lines
        .map(|(reason, keys)| format!("{}: {reason}", keys.join(", ")))
        .collect();

    damaged.sort_unstable();
    // The text of a damaged key can be part of a secret, so only its line is named.
    lines.extend(damaged.iter().map(|line| {
        format!(
            "line {line} has no key of Kafka: correct it, or end the line before with a backslash"
        )
    }));
    lines
}

/// A line of a secret also reads as a key, if the line before it lacks its backslash.
fn is_plausible_key(name: &str) -> bool {
    let known_words = ["clusters", "listeners", "transforms", "predicates"];
    if known_words.contains(&name) || HANDLED.contains(&name) {
        return true;
    }

    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._->".contains(c);
    name.contains('.')
        && name.chars().all(is_plain)
        && name.split('.').all(|word| word.len() <= LONGEST_WORD)
}

/// The prefix of a key: none, the alias of a cluster, or a flow.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Cluster,
    Flow,
}

/// The key without its flow or alias; `None` if it belongs to a flow or a cluster that is not
/// imported.
fn scoped<'k>(
    key: &'k str,
    aliases: &[&str],
    sources: &[&str],
    target: &str,
) -> Option<(Scope, &'k str)> {
    // An alias can begin with another alias.
    let behind_alias = |text: &'k str, mark: &str| {
        let rests = aliases
            .iter()
            .filter_map(|alias| Some((*alias, text.strip_prefix(*alias)?.strip_prefix(mark)?)));
        rests.max_by_key(|(alias, _)| alias.len())
    };

    if let Some((from, rest)) = behind_alias(key, "->")
        && let Some((to, name)) = behind_alias(rest, ".")
    {
        return (sources.contains(&from) && to == target).then_some((Scope::Flow, name));
    }
    match behind_alias(key, ".") {
        Some((alias, name)) => {
            (alias == target || sources.contains(&alias)).then_some((Scope::Cluster, name))
        }
        None => Some((Scope::All, key)),
    }
}

/// Why truemirror does not take the key; `None` if it does.
fn reason(scope: Scope, name: &str) -> Option<&'static str> {
    const SECURITY: [&str; 3] = ["security.protocol", "sasl.", "ssl."];
    if SECURITY.iter().any(|part| name.contains(part)) {
        let without_client = CLIENTS.iter().find_map(|client| name.strip_prefix(client));
        let own = match without_client {
            Some(rest) if scope == Scope::Cluster => rest,
            _ => name,
        };
        let is_read = scope != Scope::Flow && SECURITY.iter().any(|start| own.starts_with(start));
        return (!is_read).then_some(UNREAD_SECURITY);
    }

    let is_taken = name.starts_with("config.providers")
        || (scope != Scope::Cluster && HANDLED.contains(&name))
        || (scope != Scope::Flow && ["clusters", "bootstrap.servers"].contains(&name));
    if is_taken {
        return None;
    }

    let mut reasons = REASONS.iter();
    let known = reasons.find(|(parts, _)| parts.iter().any(|part| name.contains(part)));
    Some(known.map_or(OTHER, |(_, reason)| *reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_without_an_equivalent_is_named_with_its_reason() {
        for (key, wanted) in [
            ("clusters", ""),
            ("eu.bootstrap.servers", ""),
            ("eu.sasl.jaas.config", ""),
            ("ssl.truststore.location", ""),
            ("config.providers.env.class", ""),
            ("eu->us.topics", ""),
            ("us->eu.tasks.max", ""),
            ("eu.west.producer.acks", ""),
            ("tasks.max", "tasks.max: truemirror needs no Kafka Connect"),
            (
                "offset.storage.replication.factor",
                "needs no Kafka Connect",
            ),
            (
                "eu->us.transforms",
                "eu->us.transforms: truemirror never changes",
            ),
            (
                "checkpoints.topic.replication.factor",
                "offsets are identical",
            ),
            ("us.producer.linger.ms", "its own client"),
            ("eu.consumer.auto.offset.reset", "mirror.topics.start"),
            (
                "eu->us.consumer.sasl.jaas.config",
                "only from keys with its alias",
            ),
            ("eu.admin.security.protocol", ""),
            ("consumer.security.protocol", "only from keys"),
            ("source.cluster.security.protocol", "only from keys"),
            ("us.producer.override.sasl.mechanism", "only from keys"),
            ("eu->usa.enabled", "eu->usa.enabled: no equivalent"),
            ("MIIEvQIBADANBgkq", "line 1 has no key of Kafka"),
        ] {
            let found = notes(
                [key].into_iter(),
                &["eu", "eu.west", "us"],
                &["eu"],
                "us",
                &|_| Some(1),
            )
            .concat();
            assert_eq!(found.is_empty(), wanted.is_empty(), "{key}: {found}");
            assert!(
                found.contains(wanted) && !found.contains("MIIE"),
                "{key}: {found}"
            );
        }
    }
}
