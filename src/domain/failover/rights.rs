//! Compares the rights of applications at both clusters. Must not send requests. Hosts and super
//! users are not known here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use crate::topics::write_fence::EVERYBODY;

/// ACLs by principal and literal name. Prefixes and `*` are under the empty name.
pub struct Rights<'r>(BTreeMap<(&'r str, &'r str), Vec<&'r AclRule>>);

/// A principal that may read or write some of the topics at the source.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Client {
    pub topics: BTreeSet<Arc<str>>,
    /// The ACLs of the source whose rights the destination does not give.
    pub missing: BTreeSet<AclRule>,
    /// The topics with which it cannot work at the destination.
    pub refused: BTreeSet<Arc<str>>,
}

fn covers(rule: &AclRule, name: &str) -> bool {
    match rule.pattern_type {
        PatternType::Literal => [name, "*"].contains(&&*rule.resource_name),
        PatternType::Prefixed => name.starts_with(&*rule.resource_name),
    }
}

impl<'r> Rights<'r> {
    pub fn new(rules: impl IntoIterator<Item = &'r AclRule>) -> Self {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for rule in rules {
            let name = Some(&*rule.resource_name)
                .filter(|name| rule.pattern_type == PatternType::Literal && *name != "*");
            all.entry((&*rule.principal, name.unwrap_or_default()))
                .or_default()
                .push(rule);
        }
        Self(all)
    }

    pub fn allows(
        &self,
        principal: &str,
        (kind, name): (ResourceType, &str),
        operation: Operation,
    ) -> bool {
        let keys = [
            (principal, name),
            (principal, ""),
            (EVERYBODY, name),
            (EVERYBODY, ""),
        ];
        let rules = keys.iter().filter_map(|key| self.0.get(key)).flatten();
        let mut rules = rules.filter(|rule| {
            rule.resource_type == kind
                && covers(rule, name)
                && [operation, Operation::All].contains(&rule.operation)
        });
        rules
            .clone()
            .any(|rule| rule.permission == Permission::Allow)
            && !rules.any(|rule| rule.permission == Permission::Deny && &*rule.host == "*")
    }

    /// True if any ACL is about the resource. Otherwise `allow.everyone.if.no.acl.found` decides.
    pub fn guards(&self, kind: ResourceType, name: &str) -> bool {
        self.0
            .values()
            .flatten()
            .any(|rule| rule.resource_type == kind && covers(rule, name))
    }

    /// The principals that use `topics` by these rights. `destination` is `None` without an
    /// authorizer.
    pub fn clients(
        &self,
        destination: Option<&Self>,
        topics: &BTreeSet<Arc<str>>,
    ) -> BTreeMap<Arc<str>, Client> {
        let mut clients: BTreeMap<Arc<str>, Client> = BTreeMap::new();
        for (kind, operation) in [
            (ResourceType::Topic, Operation::Read),
            (ResourceType::Topic, Operation::Write),
            (ResourceType::Group, Operation::Read),
            (ResourceType::TransactionalId, Operation::Write),
        ] {
            let fits = |rule: &&&AclRule| {
                (rule.resource_type, rule.permission) == (kind, Permission::Allow)
                    && [operation, Operation::All].contains(&rule.operation)
            };
            for rule in self.0.values().flatten().filter(fits) {
                let principal = &rule.principal;
                let name = &rule.resource_name;
                let has = |name: &str| self.allows(principal, (kind, name), operation);
                let lacks = |name: &str| {
                    destination
                        .is_some_and(|there| !there.allows(principal, (kind, name), operation))
                };
                let missing = AclRule {
                    operation,
                    ..AclRule::clone(rule)
                };
                if kind == ResourceType::Topic {
                    // `*` sorts in front of each name of a topic.
                    for topic in topics
                        .range(Arc::clone(name)..)
                        .take_while(|topic| covers(rule, topic))
                        .filter(|topic| has(topic))
                    {
                        let client = clients.entry(Arc::clone(principal)).or_default();
                        client.topics.insert(Arc::clone(topic));
                        if lacks(topic) {
                            client.missing.insert(missing.clone());
                            client.refused.insert(Arc::clone(topic));
                        }
                    }
                } else if let Some(client) = clients
                    .get_mut(principal)
                    .filter(|_| has(name) && lacks(name))
                {
                    client.missing.insert(missing);
                    client.refused.clone_from(&client.topics);
                }
            }
        }
        clients
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acls::example_rule;

    /// `user operation name`. A name with `g:` is a group, and with `+` a prefix. `!` denies.
    fn rules(text: &str) -> Vec<AclRule> {
        let rule = |text: &str| {
            let words: Vec<_> = text.split_whitespace().collect();
            AclRule {
                principal: format!("User:{}", words[0].trim_matches('!')).into(),
                operation: Operation::from_name(words[1]).unwrap(),
                permission: if text.contains('!') {
                    Permission::Deny
                } else {
                    Permission::Allow
                },
                pattern_type: if text.contains('+') {
                    PatternType::Prefixed
                } else {
                    PatternType::Literal
                },
                resource_type: if text.contains("g:") {
                    ResourceType::Group
                } else {
                    ResourceType::Topic
                },
                ..example_rule(words[2].trim_matches('+'))
            }
        };
        text.split_terminator(',').map(rule).collect()
    }

    #[test]
    fn the_destination_must_give_each_right_that_a_client_uses() {
        for (source, destination, missing) in [
            ("a write t1", "", "a write t1"),
            ("a all t+", "a read *", "a write t+"),
            ("a read *", "a read t1, a all t2", ""),
            ("a read t1", "* read t+", ""),
            ("* read t1", "a read t1", "* read t1"),
            ("a write t1", "a all *, !a write t1", "a write t1"),
            ("a write t1, !a all *", "", ""),
            ("a read t1, a read g:x", "a read t1", "a read g:x"),
            ("a read other, a read g:x, b describe t1", "", ""),
        ] {
            let source = rules(source);
            let destination = rules(destination);
            let clients = Rights::new(&source).clients(
                Some(&Rights::new(&destination)),
                &["t1".into(), "t2".into()].into(),
            );
            let found: Vec<_> = clients
                .into_values()
                .flat_map(|client| client.missing)
                .collect();
            assert_eq!(found, rules(missing), "{source:?}");
        }
    }
}
