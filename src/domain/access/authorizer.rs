//! Evaluates ACLs the way Kafka's `StandardAuthorizer` does, so that truemirror can predict whether
//! a cluster would allow an operation without trying it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use super::hosts::{Hosts, Origin};

/// The wildcard principal. When evaluating a request, it stands for a user that no ACL names.
pub const EVERYBODY: &str = "User:*";

/// The literal name that matches all resources of a type.
pub const ALL_NAMES: &str = "*";

/// A character that no real name contains. A prefix followed by it is a sample name for all names
/// with that prefix that no more specific ACL matches.
pub(crate) const ANY_ENDING: char = '\0';

/// The name of the only resource of the type CLUSTER.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The outcome of authorizing a request, ordered from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    Denied,
    /// The answer depends on a setting that the brokers hide.
    #[default]
    Unknown,
    Allowed,
}

/// The broker settings that affect authorization. By default they are unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The decision about a resource without any ACL: `allow.everyone.if.no.acl.found`.
    pub without_acl: Decision,
    /// `super.users`. If the brokers hide it, nobody is treated as a superuser.
    pub super_users: Option<BTreeSet<Arc<str>>>,
}

impl Settings {
    /// Reads the configs of a broker. A key is missing if it is not set, and has no value if the
    /// broker hides it.
    pub fn from_broker_configs(configs: &BTreeMap<&str, Option<&str>>) -> Self {
        let without_acl = match configs.get("allow.everyone.if.no.acl.found") {
            Some(None) => Decision::Unknown,
            Some(Some(value)) if value.trim().eq_ignore_ascii_case("true") => Decision::Allowed,
            Some(Some(_)) | None => Decision::Denied,
        };

        let super_users = configs.get("super.users").unwrap_or(&Some("")).map(|list| {
            let names = list.split(';').map(str::trim);
            names
                .filter(|name| !name.is_empty())
                .map(Arc::from)
                .collect()
        });

        Self {
            without_acl,
            super_users,
        }
    }
}

/// An ACL with its parsed host.
#[derive(Clone, Debug)]
pub struct Entry {
    pub rule: AclRule,
    pub hosts: Hosts,
}

/// The ACLs of one resource pattern.
type ByPrincipal = BTreeMap<Arc<str>, Vec<Entry>>;

/// The ACLs of one resource type.
#[derive(Clone, Debug, Default)]
struct Patterns {
    literal: BTreeMap<Arc<str>, ByPrincipal>,
    prefixed: BTreeMap<Arc<str>, ByPrincipal>,
    /// The lengths of the keys of `prefixed`. A name needs one look-up for each.
    prefix_lengths: BTreeSet<usize>,
}

impl Patterns {
    fn matching<'p>(&'p self, name: &str) -> Vec<&'p ByPrincipal> {
        let mut matching = Vec::from_iter(self.literal.get(name));
        if name != ALL_NAMES {
            matching.extend(self.literal.get(ALL_NAMES));
        }

        let lengths = self.prefix_lengths.range(..=name.len());
        let prefixes = lengths.filter_map(|length| name.get(..*length));
        matching.extend(prefixes.filter_map(|prefix| self.prefixed.get(prefix)));
        matching
    }
}

/// The ACLs of a cluster, by resource.
#[derive(Clone, Debug, Default)]
pub struct Acls(BTreeMap<ResourceType, Patterns>);

impl Acls {
    pub fn new<'r>(rules: impl IntoIterator<Item = &'r AclRule>) -> Self {
        let mut acls = Self::default();
        for rule in rules {
            acls.insert(rule.clone());
        }
        acls
    }

    pub fn insert(&mut self, rule: AclRule) {
        let patterns = self.0.entry(rule.resource_type).or_default();
        let by_name = match rule.pattern_type {
            PatternType::Literal => &mut patterns.literal,
            PatternType::Prefixed => {
                patterns.prefix_lengths.insert(rule.resource_name.len());
                &mut patterns.prefixed
            }
        };

        let by_principal = by_name.entry(Arc::clone(&rule.resource_name)).or_default();
        let entries = by_principal.entry(Arc::clone(&rule.principal)).or_default();
        let hosts = Hosts::parse(&rule.host);
        entries.push(Entry { rule, hosts });
    }

    /// All ACLs of a resource type.
    pub fn of_type(&self, kind: ResourceType) -> impl Iterator<Item = &AclRule> {
        let patterns = self.0.get(&kind).into_iter();
        patterns
            .flat_map(|patterns| patterns.literal.values().chain(patterns.prefixed.values()))
            .flat_map(rules)
    }

    /// The ACLs that apply to a resource, for any principal.
    pub fn on(&self, kind: ResourceType, name: &str) -> Vec<&AclRule> {
        let matching = self.matching(kind, name);
        matching.into_iter().flat_map(rules).collect()
    }

    /// True if any ACL applies to the resource. Otherwise [`Settings::without_acl`] decides.
    pub fn guards(&self, kind: ResourceType, name: &str) -> bool {
        !self.matching(kind, name).is_empty()
    }

    fn matching(&self, kind: ResourceType, name: &str) -> Vec<&ByPrincipal> {
        let patterns = self.0.get(&kind);
        patterns.map_or_else(Vec::new, |patterns| patterns.matching(name))
    }
}

fn rules(by_principal: &ByPrincipal) -> impl Iterator<Item = &AclRule> {
    by_principal.values().flatten().map(|entry| &entry.rule)
}

/// The ACLs and broker settings with which a cluster authorizes requests.
#[derive(Clone, Debug)]
pub struct Authorizer {
    pub acls: Acls,
    pub settings: Settings,
}

impl Authorizer {
    /// A cluster without superusers. Unless it `is_closed`, it allows a resource without ACLs.
    pub fn new<'r>(rules: impl IntoIterator<Item = &'r AclRule>, is_closed: bool) -> Self {
        let without_acl = if is_closed {
            Decision::Denied
        } else {
            Decision::Allowed
        };
        Self {
            acls: Acls::new(rules),
            settings: Settings {
                without_acl,
                super_users: Some(BTreeSet::new()),
            },
        }
    }

    /// A cluster without an authorizer allows everything.
    pub fn absent() -> Self {
        Self::new([], false)
    }

    pub fn permissions(
        &self,
        principal: &str,
        kind: ResourceType,
        name: &str,
    ) -> EffectivePermissions<'_> {
        let matching = self.acls.matching(kind, name);

        let mut entries = Vec::new();
        for by_principal in &matching {
            entries.extend(by_principal.get(principal).into_iter().flatten());
            if principal != EVERYBODY {
                entries.extend(by_principal.get(EVERYBODY).into_iter().flatten());
            }
        }

        let super_users = self.settings.super_users.as_ref();
        EffectivePermissions {
            entries,
            is_guarded: !matching.is_empty(),
            is_super_user: super_users.is_some_and(|users| users.contains(principal)),
            without_acl: self.settings.without_acl,
        }
    }
}

/// The permissions of one principal on one resource.
#[derive(Debug)]
pub struct EffectivePermissions<'a> {
    /// The ACLs of the resource for this principal, and for all users.
    pub entries: Vec<&'a Entry>,
    /// The resource has at least one ACL, for any principal.
    pub is_guarded: bool,
    is_super_user: bool,
    without_acl: Decision,
}

impl EffectivePermissions<'_> {
    /// The decision of Kafka's `StandardAuthorizerData.authorize`.
    pub fn authorize(&self, operation: Operation, origin: Origin) -> Decision {
        if self.is_super_user {
            return Decision::Allowed;
        }
        if !self.is_guarded {
            return self.without_acl;
        }

        let mut decision = Decision::Denied;
        for Entry { rule, hosts } in &self.entries {
            if !hosts.contains(origin) {
                continue;
            }
            if denies(rule, operation) {
                return Decision::Denied;
            }
            if allows(rule, operation) {
                decision = Decision::Allowed;
            }
        }
        decision
    }
}

/// True if the ACL allows the operation, or an operation that implies it.
pub fn allows(rule: &AclRule, operation: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};

    let is_implied = matches!(
        (rule.operation, operation),
        (All, _) | (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    rule.permission == Permission::Allow && (rule.operation == operation || is_implied)
}

/// True if the ACL denies the operation. Unlike an ALLOW, a DENY implies no other operations: a
/// user who is denied Read may still describe the resource.
pub fn denies(rule: &AclRule, operation: Operation) -> bool {
    rule.permission == Permission::Deny && [operation, Operation::All].contains(&rule.operation)
}

/// Parses ACLs for tests from a comma-separated list of `user operation name [host]`. `!` before
/// the user denies. `g:` marks a group, `x:` a transactional ID, and a trailing `+` a prefix.
#[cfg(any(test, feature = "testing"))]
pub fn example_rules(text: &str) -> Vec<AclRule> {
    let rule = |text: &str| {
        let mut words = text.split_whitespace();
        let user = words.next()?;
        let operation = Operation::from_name(words.next()?)?;
        let resource = words.next()?;

        let (resource_type, name) = match resource.split_once(':') {
            Some(("g", name)) => (ResourceType::Group, name),
            Some((_, name)) => (ResourceType::TransactionalId, name),
            None => (ResourceType::Topic, resource),
        };
        let (pattern_type, name) = match name.strip_suffix('+') {
            Some(prefix) => (PatternType::Prefixed, prefix),
            None => (PatternType::Literal, name),
        };
        let (permission, user) = match user.strip_prefix('!') {
            Some(user) => (Permission::Deny, user),
            None => (Permission::Allow, user),
        };

        Some(AclRule {
            resource_type,
            resource_name: name.into(),
            pattern_type,
            principal: format!("User:{user}").into(),
            host: words.next().unwrap_or("*").into(),
            operation,
            permission,
        })
    };
    text.split(',').filter_map(rule).collect()
}

#[cfg(test)]
mod tests {
    use super::Decision::{Allowed, Denied, Unknown};
    use super::*;

    fn decide(acls: &str, settings: Settings, operation: &str) -> Decision {
        let authorizer = Authorizer {
            acls: Acls::new(&example_rules(acls)),
            settings,
        };
        let permissions = authorizer.permissions("User:a", ResourceType::Topic, "orders");
        let origin = Origin::Address([10, 0, 0, 1].into());
        permissions.authorize(Operation::from_name(operation).unwrap(), origin)
    }

    #[test]
    fn a_request_needs_an_allow_acl_and_no_deny_acl() {
        for (acls, operation, expected) in [
            ("a read orders", "read", Allowed),
            ("a read orders", "write", Denied),
            ("* all *", "write", Allowed),
            ("a read ord+, b read o+", "read", Allowed),
            ("a read orders+", "read", Allowed),
            ("a all *, !* read o+", "read", Denied),
            ("a delete orders", "describe", Allowed),
            ("a create orders", "describe", Denied),
            ("a alter_configs orders", "describe_configs", Allowed),
            ("a all orders, !a read orders", "describe", Allowed),
            ("a read orders 10.0.0.2", "read", Denied),
            ("a read orders, !a all orders 10.0.0.2", "read", Allowed),
            ("a read orders, !a all orders 10.0.0.0/8", "read", Denied),
            // The default applies only to a resource that has no ACL at all.
            ("!b write orders", "read", Denied),
            ("a read ord, a read *+, a read g:orders", "read", Unknown),
        ] {
            let decision = decide(acls, Settings::default(), operation);
            assert_eq!(decision, expected, "{acls}: {operation}");
        }
    }

    #[test]
    fn a_hidden_setting_is_unknown_and_a_missing_setting_has_its_default() {
        let open = "allow.everyone.if.no.acl.found";
        for (acls, key, value, expected) in [
            ("", "other", None, Denied),
            ("", open, None, Unknown),
            ("", open, Some(" TRUE"), Allowed),
            ("", open, Some("false"), Denied),
            ("!a all *", "super.users", Some("User:b; User:a"), Allowed),
            ("!a all *", "super.users", None, Denied),
        ] {
            let settings = Settings::from_broker_configs(&[(key, value)].into());
            assert_eq!(decide(acls, settings, "read"), expected, "{key}={value:?}");
        }
    }
}
