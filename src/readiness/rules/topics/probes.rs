//! Brokers silently omit the topics that truemirror may not describe. To find out whether a
//! mirror's patterns match such hidden topics, the source is asked about a few representative names
//! (*probes*). This file chooses the names, and `hidden_topics` evaluates the responses.
//!
//! With `mirror.topics.prefix`, truemirror uses the prefixed names internally, even for topics on
//! the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_config::{Scope, TopicFilter};
use truemirror_domain::access::acls::{AclRule, PatternType, ResourceType};
use truemirror_domain::topics::desired::may_be_mirrored;

/// The names to ask about for one pattern of `mirror.topics.include`.
#[derive(Debug)]
pub(crate) struct PatternProbes<'f> {
    pub(crate) pattern: &'f str,
    /// The probes, each with the topic prefix, and the names on the source that each represents.
    pub(crate) names: BTreeMap<Arc<str>, Scope>,
    /// The pattern matches infinitely many names, so `names` represents them only if the ACLs are
    /// known.
    pub(crate) is_open: bool,
}

/// Returns the selected topics that `include` names literally, each with the topic prefix.
pub(crate) fn named_topics(filter: &TopicFilter) -> BTreeSet<Arc<str>> {
    let names = filter.include.texts().flat_map(Scope::spelled_names);
    names
        .filter_map(|name| probe(filter, &Scope::Name(name)))
        .collect()
}

/// Returns the selected topics that one of the source's `acls` names literally, each with the topic
/// prefix.
pub(crate) fn topics_in_acls(filter: &TopicFilter, acls: &BTreeSet<AclRule>) -> BTreeSet<Arc<str>> {
    let scopes = acls.iter().filter_map(|rule| scope_of_acl(filter, rule));
    let names = BTreeSet::from_iter(scopes.filter(|scope| matches!(scope, Scope::Name(_))));
    names
        .iter()
        .filter_map(|name| probe(filter, name))
        .collect()
}

/// Returns the probes of each pattern that can match more than the names that it spells out. `acls`
/// are those of the source, with the topic prefix added to their topic names.
///
/// An authorizer gives the same answer for all names to which the same ACLs apply. So one name for
/// the pattern, and one for each ACL within the pattern, stand for all of its matches.
pub(crate) fn pattern_probes<'f>(
    filter: &'f TopicFilter,
    acls: &BTreeSet<AclRule>,
) -> Vec<PatternProbes<'f>> {
    let guarded: BTreeSet<_> = acls
        .iter()
        .filter_map(|rule| scope_of_acl(filter, rule))
        .collect();

    let mut all_probes = Vec::new();
    for pattern in filter.include.texts() {
        let spelled = Scope::spelled_names(pattern);
        let mut scopes = Scope::of(pattern);
        scopes.retain(|scope| !matches!(scope, Scope::Name(name) if spelled.contains(name)));
        scopes.retain(|scope| probe(filter, scope).is_some());
        if scopes.is_empty() {
            continue;
        }

        let is_within = |inner: &&Scope| scopes.iter().any(|outer| outer.contains(inner));
        let names = scopes.iter().chain(guarded.iter().filter(is_within));
        let with_probe = |scope: &Scope| Some((probe(filter, scope)?, scope.clone()));
        all_probes.push(PatternProbes {
            pattern,
            names: names.filter_map(with_probe).collect(),
            is_open: scopes.iter().any(|scope| !matches!(scope, Scope::Name(_))),
        });
    }
    all_probes
}

/// Returns the topic names that an ACL applies to, without the topic prefix; `None` if the ACL is
/// not about topics.
fn scope_of_acl(filter: &TopicFilter, rule: &AclRule) -> Option<Scope> {
    if rule.resource_type != ResourceType::Topic {
        return None;
    }

    let name = filter.prefix.at_source(&rule.resource_name);
    Some(match (rule.pattern_type, name) {
        (_, "" | "*") => Scope::All,
        (PatternType::Literal, _) => Scope::Name(name.to_owned()),
        (PatternType::Prefixed, _) => Scope::Prefix(name.to_owned()),
    })
}

/// The name that represents `scope`; `None` if the mirror certainly selects no topic in it.
fn probe(filter: &TopicFilter, scope: &Scope) -> Option<Arc<str>> {
    let original = scope.example();
    let copy = filter.prefix.copy(&original);

    let may_be_selected = match scope {
        Scope::Name(_) => filter.matches(&copy),
        Scope::Prefix(start) => !excludes_all_from(filter, start),
        Scope::All => !excludes_all_from(filter, ""),
    };
    let is_possible = scope.can_have_topics() && may_be_mirrored(&original, false);
    (may_be_selected && is_possible).then_some(copy)
}

/// True if `exclude` certainly matches every name that begins with `start`. It is not enough to
/// test the probe against `exclude`, because one match says nothing about the other names.
fn excludes_all_from(filter: &TopicFilter, start: &str) -> bool {
    let patterns = filter.exclude.texts();
    let mut heads = patterns.filter_map(|pattern| pattern.strip_suffix(".*"));
    heads.any(|head| {
        let begins_with_name = || {
            let mut names = Scope::spelled_names(head).into_iter();
            names.any(|name| start.starts_with(&name))
        };
        head.is_empty() || (!head.contains('|') && begins_with_name())
    })
}

#[cfg(test)]
mod tests {
    use truemirror_domain::topics::prefix::TopicPrefix;
    use truemirror_domain::topics::read_only::rule;

    use super::*;

    fn filter(include: &[&str], prefix: &str) -> TopicFilter {
        let mut filter = TopicFilter {
            prefix: TopicPrefix::new(prefix, "__mirror_state", None),
            ..TopicFilter::default()
        };
        for pattern in include {
            filter.include.push(pattern).unwrap();
        }
        for pattern in ["old", "pay-test.*"] {
            filter.exclude.push(pattern).unwrap();
        }
        filter
    }

    fn joined(names: &BTreeSet<Arc<str>>) -> String {
        Vec::from_iter(names.iter().cloned()).join(" ")
    }

    #[test]
    fn named_topics_are_the_literal_includes_that_the_mirror_selects() {
        let include = ["a.b", "c|d-.*", "old", "e[12]", "__consumer_offsets"];
        assert_eq!(joined(&named_topics(&filter(&include, ""))), "a.b c");
        assert_eq!(
            joined(&named_topics(&filter(&include, "eu."))),
            "eu.a.b eu.c"
        );
    }

    #[test]
    fn a_pattern_is_still_probed_for_hidden_topics_if_only_its_sample_name_is_excluded() {
        for (exclude, is_probed) in [(r".*\..*", true), (".*mirror.*", true), (".*", false)] {
            let mut filter = filter(&[".*"], "");
            filter.exclude.push(exclude).unwrap();

            let probes = pattern_probes(&filter, &BTreeSet::new());
            assert_eq!(probes.len(), usize::from(is_probed), "{exclude}");
        }
    }

    #[test]
    fn a_topic_pattern_gets_one_sample_name_for_itself_and_one_for_each_acl_within_it() {
        for prefix in ["", "eu."] {
            let acl = |name: &str, pattern_type| AclRule {
                pattern_type,
                ..rule(&format!("{prefix}{name}").into())
            };
            let acls = BTreeSet::from([
                acl("p", PatternType::Prefixed),
                acl("pay-1", PatternType::Literal),
                acl("pay-secret-", PatternType::Prefixed),
                acl("pay-test-", PatternType::Prefixed),
                acl("pay-test", PatternType::Literal),
                acl("orders", PatternType::Literal),
            ]);

            let filter = filter(&["orders", "pay-.*", "pay-test-.*", "e[12]"], prefix);
            let found: Vec<_> = pattern_probes(&filter, &acls)
                .into_iter()
                .map(|probes| {
                    let names = probes.names.into_keys().collect();
                    (probes.pattern, joined(&names), probes.is_open)
                })
                .collect();

            let open = "@pay-1 @pay-secret-truemirror-probe @pay-truemirror-probe";
            let wanted = [
                ("pay-.*", open.replace('@', prefix), true),
                ("e[12]", "@e1 @e2".replace('@', prefix), false),
            ];
            assert_eq!(found, wanted);
        }
    }
}
