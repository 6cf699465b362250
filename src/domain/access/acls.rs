//! Kafka ACLs as values, and the changes that bring the destination's ACLs in line with the
//! source's. The caller selects the ACLs to mirror, and sends the requests.
//!
//! truemirror removes only the ACLs that it created. It records each of them in the state topic
//! before creating it, unless the ACL already exists, and deletes the record only after removing
//! the ACL.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

/// An enumeration with Kafka's numbers and names, without UNKNOWN (0) and the numbers for filters
/// (ANY, MATCH).
macro_rules! kafka_enum {
    ($(#[$meta:meta])* $name:ident { $($number:literal $variant:ident $words:literal,)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum $name {
            $( #[doc = concat!("`", $words, "`.")] $variant, )+
        }

        impl $name {
            /// All of them.
            pub const ALL: &[Self] = &[$( Self::$variant, )+];

            /// Kafka's number.
            pub fn number(self) -> i8 {
                match self {
                    $( Self::$variant => $number, )+
                }
            }

            /// The value with this number; `None` for numbers of later versions and of filters.
            pub fn from_number(number: i8) -> Option<Self> {
                match number {
                    $( $number => Some(Self::$variant), )+
                    _ => None,
                }
            }

            /// Kafka's name.
            pub fn name(self) -> &'static str {
                match self {
                    $( Self::$variant => $words, )+
                }
            }

            /// The value with this name, in any case.
            pub fn from_name(name: &str) -> Option<Self> {
                let mut values = Self::ALL.iter().copied();
                values.find(|value| value.name().eq_ignore_ascii_case(name))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

kafka_enum! {
    /// The kind of resource (`ResourceType`). KIP-1279's `CLUSTER_MIRROR` is left out, because it
    /// applies to the mirrors of another program.
    ResourceType {
        2 Topic "TOPIC",
        3 Group "GROUP",
        4 Cluster "CLUSTER",
        5 TransactionalId "TRANSACTIONAL_ID",
        6 DelegationToken "DELEGATION_TOKEN",
        7 User "USER",
    }
}

kafka_enum! {
    /// The meaning of a resource name (`PatternType`).
    PatternType {
        3 Literal "LITERAL",
        4 Prefixed "PREFIXED",
    }
}

kafka_enum! {
    /// The operation (`AclOperation`).
    Operation {
        2 All "ALL",
        3 Read "READ",
        4 Write "WRITE",
        5 Create "CREATE",
        6 Delete "DELETE",
        7 Alter "ALTER",
        8 Describe "DESCRIBE",
        9 ClusterAction "CLUSTER_ACTION",
        10 DescribeConfigs "DESCRIBE_CONFIGS",
        11 AlterConfigs "ALTER_CONFIGS",
        12 IdempotentWrite "IDEMPOTENT_WRITE",
        13 CreateTokens "CREATE_TOKENS",
        14 DescribeTokens "DESCRIBE_TOKENS",
        15 TwoPhaseCommit "TWO_PHASE_COMMIT",
    }
}

kafka_enum! {
    /// Allow or deny (`AclPermissionType`).
    Permission {
        2 Deny "DENY",
        3 Allow "ALLOW",
    }
}

/// One ACL. Two ACLs are equal only if all fields are equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AclRule {
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// A name or a prefix; a literal `*` means all names.
    pub resource_name: Arc<str>,
    /// Literal name or prefix.
    pub pattern_type: PatternType,
    /// The principal, such as `User:alice`; `User:*` means all users.
    pub principal: Arc<str>,
    /// The host of the client; `*` means all hosts.
    pub host: Arc<str>,
    /// The operation.
    pub operation: Operation,
    /// Allow or deny.
    pub permission: Permission,
}

impl AclRule {
    /// True if the ACL applies to the topic of this name.
    pub fn is_about_topic(&self, topic: &str) -> bool {
        self.is_about(ResourceType::Topic, topic)
    }

    /// False for a prefixed ACL, and for `*`.
    pub(crate) fn names_one_resource(&self) -> bool {
        self.pattern_type == PatternType::Literal && &*self.resource_name != "*"
    }

    /// The same ACL for exactly this topic.
    pub(crate) fn literal(&self, topic: &Arc<str>) -> Self {
        Self {
            resource_name: Arc::clone(topic),
            pattern_type: PatternType::Literal,
            ..self.clone()
        }
    }

    /// Those of `topics` that the ACL applies to.
    pub fn covered_topics<'t>(
        &self,
        topics: &'t BTreeSet<Arc<str>>,
    ) -> impl Iterator<Item = &'t Arc<str>> {
        let first_candidate = match (self.pattern_type, &*self.resource_name) {
            (PatternType::Literal, "*") => "",
            (_, name) => name,
        };
        topics
            .range::<str, _>((Bound::Included(first_candidate), Bound::Unbounded))
            .take_while(|topic| self.is_about_topic(topic))
    }

    /// True if the ACL applies to the resource of this type and name.
    pub(crate) fn is_about(&self, kind: ResourceType, name: &str) -> bool {
        let pattern = &*self.resource_name;
        self.resource_type == kind
            && match self.pattern_type {
                PatternType::Literal => pattern == name || pattern == "*",
                PatternType::Prefixed => name.starts_with(pattern),
            }
    }
}

impl fmt::Display for AclRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission,
        } = self;
        write!(
            f,
            "{permission} {operation} on {resource_type} {resource_name} ({pattern_type}) for \
             {principal} from {host}"
        )
    }
}

/// The changes at the destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclChanges {
    /// ACLs to create.
    pub create: BTreeSet<AclRule>,
    /// The ACLs in `create` that the state topic does not list as truemirror's yet. Record them
    /// there before creating them.
    pub own: BTreeSet<AclRule>,
    /// ACLs that truemirror has created and must now remove. Delete their state records afterwards.
    pub remove: BTreeSet<AclRule>,
    /// ACLs that are no longer wanted and no longer exist. Only their state records must be
    /// deleted.
    pub forget: BTreeSet<AclRule>,
}

impl AclChanges {
    /// The changes that mirror the source ACLs selected by `is_selected`: create the missing ACLs,
    /// and remove mirrored ACLs that the source no longer has. `owned` has the ACLs that truemirror
    /// created. No other ACL is ever removed, or recorded as truemirror's.
    pub fn between(
        source: &BTreeSet<AclRule>,
        destination: &BTreeSet<AclRule>,
        owned: &BTreeSet<AclRule>,
        is_selected: impl Fn(&AclRule) -> bool,
    ) -> Self {
        let selected: BTreeSet<&AclRule> = source.iter().filter(|rule| is_selected(rule)).collect();
        let missing = selected.iter().filter(|rule| !destination.contains(**rule));
        let create: BTreeSet<AclRule> = missing.map(|rule| (*rule).clone()).collect();
        let own = create.difference(owned).cloned().collect();

        // Only an ACL that the mirror has recorded as its own can be removed.
        let obsolete = owned.iter().filter(|rule| !selected.contains(*rule));
        let (remove, forget) = obsolete
            .cloned()
            .partition(|rule: &AclRule| destination.contains(rule));

        Self {
            create,
            own,
            remove,
            forget,
        }
    }

    /// Neither creates nor records these ACLs.
    pub fn withhold(&mut self, rules: &BTreeSet<AclRule>) {
        self.create.retain(|rule| !rules.contains(rule));
        self.own.retain(|rule| !rules.contains(rule));
    }

    /// True if there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.create.is_empty() && self.remove.is_empty() && self.forget.is_empty()
    }
}

/// ALLOW READ on the literal topic for `User:u`.
#[cfg(any(test, feature = "testing"))]
pub fn example_rule(topic: &str) -> AclRule {
    AclRule {
        resource_type: ResourceType::Topic,
        resource_name: topic.into(),
        pattern_type: PatternType::Literal,
        principal: "User:u".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{example_rule as rule, *};

    /// A rule per character.
    fn rules(topics: &str) -> BTreeSet<AclRule> {
        let each = topics.chars();
        each.map(|topic| rule(topic.encode_utf8(&mut [0; 4])))
            .collect()
    }

    #[test]
    fn missing_acls_are_created_and_only_those_that_truemirror_created_are_removed() {
        // Columns: source, destination, owned; then create, own, remove, forget. The configuration
        // does not select ACLs on X.
        for (source, destination, owned, create, own, remove, forget) in [
            ("", "", "", "", "", "", ""),
            ("ab", "", "", "ab", "ab", "", ""),
            ("ab", "a", "", "b", "b", "", ""),
            ("ab", "ab", "ab", "", "", "", ""),
            // Created by someone else, whether or not the source has the same ACL.
            ("a", "ab", "", "", "", "", ""),
            ("", "ab", "", "", "", "", ""),
            // Gone from the source.
            ("a", "abc", "ab", "", "", "b", ""),
            // Recorded, but either never created or removed by someone else.
            ("a", "", "a", "a", "", "", ""),
            ("", "", "a", "", "", "", "a"),
            ("X", "", "", "", "", "", ""),
            // X was mirrored earlier, but the configuration no longer selects it.
            ("aX", "aX", "aX", "", "", "X", ""),
            ("X", "X", "", "", "", "", ""),
        ] {
            let found =
                AclChanges::between(&rules(source), &rules(destination), &rules(owned), |rule| {
                    &*rule.resource_name != "X"
                });
            let wanted = AclChanges {
                create: rules(create),
                own: rules(own),
                remove: rules(remove),
                forget: rules(forget),
            };
            assert_eq!(found, wanted, "{source} {destination} {owned}");
            let nothing = [create, remove, forget]
                .iter()
                .all(|rules| rules.is_empty());
            assert_eq!(found.is_empty(), nothing);
        }
    }

    #[test]
    fn acls_that_differ_in_any_field_are_distinct() {
        let one = rule("t");
        let others = [
            AclRule {
                resource_type: ResourceType::Group,
                ..one.clone()
            },
            AclRule {
                pattern_type: PatternType::Prefixed,
                ..one.clone()
            },
            AclRule {
                principal: "User:*".into(),
                ..one.clone()
            },
            AclRule {
                host: "10.0.0.1".into(),
                ..one.clone()
            },
            AclRule {
                operation: Operation::All,
                ..one.clone()
            },
            AclRule {
                permission: Permission::Deny,
                ..one.clone()
            },
            rule("*"),
        ];
        let there = BTreeSet::from([one]);
        for other in others {
            let source = BTreeSet::from([other.clone()]);
            let changes = AclChanges::between(&source, &there, &there, |_| true);
            assert_eq!(
                (changes.create, changes.remove),
                (source, there.clone()),
                "{other}"
            );
        }
    }

    #[test]
    fn an_acl_matches_topics_by_literal_name_prefix_or_wildcard() {
        use PatternType::{Literal, Prefixed};
        for (name, pattern_type, about) in [
            ("pay", Literal, false),
            ("payments", Literal, true),
            ("*", Literal, true),
            ("pay", Prefixed, true),
            ("payments", Prefixed, true),
            ("payments-", Prefixed, false),
            ("*", Prefixed, false),
        ] {
            let rule = AclRule {
                pattern_type,
                ..rule(name)
            };
            assert_eq!(rule.is_about_topic("payments"), about, "{rule}");
            let of_group = AclRule {
                resource_type: ResourceType::Group,
                ..rule
            };
            assert!(!of_group.is_about_topic("payments"));
        }
    }

    #[test]
    fn enum_codes_and_names_match_those_of_kafka() {
        fn both_ways<T: Copy + PartialEq + fmt::Debug>(
            all: &[T],
            number: impl Fn(T) -> i8,
            from_number: impl Fn(i8) -> Option<T>,
            name: impl Fn(T) -> &'static str,
            from_name: impl Fn(&str) -> Option<T>,
        ) {
            for one in all.iter().copied() {
                assert_eq!(from_number(number(one)), Some(one));
                assert_eq!(from_name(&name(one).to_ascii_lowercase()), Some(one));
            }
            for none in [-1, 0, 1, 100] {
                assert_eq!(from_number(none), None);
            }
            assert_eq!(from_name("ANY"), None);
        }
        macro_rules! check {
            ($($name:ident)+) => {
                $( both_ways($name::ALL, $name::number, $name::from_number, $name::name, $name::from_name); )+
            };
        }
        check!(ResourceType PatternType Operation Permission);
        // A filter's MATCH, and KIP-1279's CLUSTER_MIRROR.
        assert_eq!(PatternType::from_number(2), None);
        assert_eq!(ResourceType::from_number(8), None);
        assert_eq!(
            rule("t").to_string(),
            "ALLOW READ on TOPIC t (LITERAL) for User:u from *"
        );
    }

    /// What can happen between sync rounds: changes by an admin, and crashes.
    #[derive(Clone, Debug)]
    enum Event {
        Source(char),
        Admin(char),
        /// A sync round that crashes after this number of steps.
        Round(usize),
        Filter(String),
    }

    fn step() -> impl Strategy<Value = Event> {
        prop_oneof![
            "[a-f]".prop_map(|topic| Event::Source(topic.chars().next().unwrap())),
            "[a-f]".prop_map(|topic| Event::Admin(topic.chars().next().unwrap())),
            (0..20_usize).prop_map(Event::Round),
            "[a-f]{0,6}".prop_map(Event::Filter),
        ]
    }

    /// Adds the rule, or removes it if it is there.
    fn turn(rules: &mut BTreeSet<AclRule>, topic: char) -> bool {
        let rule = rule(topic.encode_utf8(&mut [0; 4]));
        let was = rules.remove(&rule);
        if !was {
            rules.insert(rule);
        }
        !was
    }

    proptest! {
        #[test]
        fn sync_rounds_converge_and_keep_acls_created_by_others(steps in prop::collection::vec(step(), 0..40)) {
            let mut source = BTreeSet::new();
            let mut destination = BTreeSet::new();
            let mut owned = BTreeSet::new();
            // ACLs that an admin has created while there was no record of them.
            let mut admins: BTreeSet<AclRule> = BTreeSet::new();
            let mut filter = "abcdef".to_owned();
            for step in steps.into_iter().chain([Event::Round(100)]) {
                let most = match step {
                    Event::Source(topic) => {
                        turn(&mut source, topic);
                        continue;
                    }
                    Event::Admin(topic) => {
                        let made = turn(&mut destination, topic);
                        let rule = rule(topic.encode_utf8(&mut [0; 4]));
                        if made && !owned.contains(&rule) {
                            admins.insert(rule);
                        } else {
                            admins.remove(&rule);
                        }
                        continue;
                    }
                    Event::Filter(topics) => {
                        filter = topics;
                        continue;
                    }
                    Event::Round(most) => most,
                };
                let meant = |rule: &AclRule| filter.contains(&*rule.resource_name);
                let changes = AclChanges::between(&source, &destination, &owned, meant);
                prop_assert!(changes.own.is_subset(&changes.create));
                prop_assert!(changes.own.is_disjoint(&destination));
                prop_assert!(changes.remove.is_subset(&owned));
                let mut left = most;
                let mut go_on = || {
                    left = left.saturating_sub(1);
                    left > 0
                };
                // The steps in the order of the job, which can crash at any of them.
                for rule in &changes.own {
                    if go_on() {
                        owned.insert(rule.clone());
                    }
                }
                for rule in &changes.create {
                    if go_on() {
                        prop_assert!(owned.contains(rule));
                        destination.insert(rule.clone());
                    }
                }
                for rule in &changes.remove {
                    if go_on() {
                        destination.remove(rule);
                    }
                }
                for rule in changes.remove.iter().chain(&changes.forget) {
                    if go_on() {
                        owned.remove(rule);
                    }
                }
                prop_assert!(admins.is_subset(&destination));
                if most == 100 {
                    let again = AclChanges::between(&source, &destination, &owned, meant);
                    prop_assert!(again.is_empty(), "{again:?}");
                    for rule in source.iter().filter(|rule| meant(rule)) {
                        prop_assert!(destination.contains(rule));
                    }
                }
            }
        }
    }
}
