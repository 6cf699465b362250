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

/// True if the ACL is about this operation, or about all operations.
fn is_about(rule: &AclRule, operation: Operation) -> bool {
    rule.operation == operation || rule.operation == Operation::All
}

impl<'r> Rights<'r> {
    pub fn new(rules: impl IntoIterator<Item = &'r AclRule>) -> Self {
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for rule in rules {
            let is_literal =
                rule.pattern_type == PatternType::Literal && &*rule.resource_name != "*";
            let name = if is_literal { &*rule.resource_name } else { "" };
            by_key
                .entry((&*rule.principal, name))
                .or_default()
                .push(rule);
        }
        Self(by_key)
    }

    /// True if an ACL allows the operation on the resource, and no ACL denies it for all hosts.
    pub fn allows(
        &self,
        principal: &str,
        kind: ResourceType,
        name: &str,
        operation: Operation,
    ) -> bool {
        let keys = [
            (principal, name),
            (principal, ""),
            (EVERYBODY, name),
            (EVERYBODY, ""),
        ];
        let candidates = keys.iter().filter_map(|key| self.0.get(key)).flatten();
        let mut rules = candidates.filter(|rule| {
            rule.resource_type == kind && covers(rule, name) && is_about(rule, operation)
        });

        let is_allowed = rules
            .clone()
            .any(|rule| rule.permission == Permission::Allow);
        is_allowed && !rules.any(|rule| rule.permission == Permission::Deny && &*rule.host == "*")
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
        let is_refused_there = |grant: &AclRule, name: &str| {
            destination.is_some_and(|rights| !rights.honours(grant, name))
        };
        let mut clients: BTreeMap<Arc<str>, Client> = BTreeMap::new();

        // A principal is a client if it may read or write one of the topics.
        let reads = self.grants(ResourceType::Topic, Operation::Read);
        let writes = self.grants(ResourceType::Topic, Operation::Write);
        for grant in reads.chain(writes) {
            // `*` sorts in front of each name of a topic.
            let granted_topics = topics
                .range(Arc::clone(&grant.resource_name)..)
                .take_while(|topic| covers(&grant, topic))
                .filter(|topic| self.honours(&grant, topic));
            for topic in granted_topics {
                let client = clients.entry(Arc::clone(&grant.principal)).or_default();
                client.topics.insert(Arc::clone(topic));
                if is_refused_there(&grant, topic) {
                    client.missing.insert(grant.clone());
                    client.refused.insert(Arc::clone(topic));
                }
            }
        }

        // A client that lacks a group or a transactional id counts as refused in all of its topics.
        let groups = self.grants(ResourceType::Group, Operation::Read);
        let transactions = self.grants(ResourceType::TransactionalId, Operation::Write);
        for grant in groups.chain(transactions) {
            let Some(client) = clients.get_mut(&grant.principal) else {
                continue;
            };
            let name = &grant.resource_name;
            if self.honours(&grant, name) && is_refused_there(&grant, name) {
                client.missing.insert(grant);
                client.refused.clone_from(&client.topics);
            }
        }

        clients
    }

    /// The ACLs that allow `operation` on this kind of resource, each narrowed to that operation.
    fn grants(&self, kind: ResourceType, operation: Operation) -> impl Iterator<Item = AclRule> {
        self.0
            .values()
            .flatten()
            .filter(move |rule| {
                rule.resource_type == kind
                    && rule.permission == Permission::Allow
                    && is_about(rule, operation)
            })
            .map(move |rule| AclRule {
                operation,
                ..AclRule::clone(rule)
            })
    }

    /// True if these rights allow the principal and operation of `grant` on the resource `name`.
    fn honours(&self, grant: &AclRule, name: &str) -> bool {
        self.allows(&grant.principal, grant.resource_type, name, grant.operation)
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
