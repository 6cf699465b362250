//! The law of privacy: a copy is never public if its original is not, and a denial of the original
//! holds for the copy too. This file finds the ACLs that a copy needs for that, and says whether it
//! is still *exposed* with them. The caller creates the ACLs, or refuses the topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use super::authorizer::{ALL_NAMES, Authorizer, Decision, EVERYBODY, denies};
use super::hosts::{Hosts, Origin};
use super::own_principals::{own_principals, possibly_own};
use crate::seen::Unread;
use crate::side::BySide;

/// The operations that reveal a topic.
const REVEALING: [Operation; 2] = [Operation::Read, Operation::Describe];

/// Who can use a copy, but not its original.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    /// Every client that can connect.
    Public,
    /// A principal that an ACL denies access to the original.
    Denied(Arc<str>),
}

/// How one cluster controls the access to its topics.
#[derive(Clone, Debug)]
pub struct AccessControl {
    authorizer: Authorizer,
    takes_acls: bool,
    /// truemirror's principals.
    own: BTreeSet<Arc<str>>,
    possibly_own: BTreeSet<Arc<str>>,
}

/// What was read about the access control of one cluster.
pub struct AccessFacts<'f> {
    /// `None` without an authorizer.
    pub acls: Result<Option<&'f BTreeSet<AclRule>>, &'f Unread>,
    pub has_iam: bool,
    /// The cluster is known to deny access to a resource without ACLs.
    pub is_closed: bool,
    pub state_topic: &'f str,
    pub principal: Option<&'f str>,
}

impl AccessControl {
    /// Fails if the cluster has ACLs that could not be read.
    pub fn new(facts: AccessFacts<'_>) -> Result<Self, Unread> {
        let without_acls = |is_closed| Self {
            authorizer: Authorizer::new([], is_closed),
            takes_acls: false,
            own: BTreeSet::new(),
            possibly_own: BTreeSet::new(),
        };

        match facts.acls {
            Ok(None) => Ok(without_acls(false)),
            Ok(Some(rules)) => {
                let own = own_principals(rules, facts.state_topic, facts.principal);
                let possibly_own = possibly_own(rules, facts.state_topic, facts.principal);
                Ok(Self {
                    authorizer: Authorizer::new(rules, facts.is_closed),
                    takes_acls: true,
                    own: own.into_iter().map(Arc::from).collect(),
                    possibly_own: possibly_own.into_iter().map(Arc::from).collect(),
                })
            }
            // A service that has its own kind of permissions instead of ACLs denies by default.
            Err(Unread::Incomplete(_)) => Ok(without_acls(true)),
            Err(_) if facts.has_iam => Ok(without_acls(true)),
            Err(cause) => Err(cause.clone()),
        }
    }

    /// Counts these ACLs as created.
    pub fn add<'r>(&mut self, rules: impl IntoIterator<Item = &'r AclRule>) {
        for rule in rules {
            self.authorizer.acls.insert(rule.clone());
        }
    }

    /// True if no copy of this topic can be exposed.
    pub fn has_nothing_to_hide(&self, topic: &str) -> bool {
        self.is_public(topic) && !self.acls_on(topic).into_iter().any(hides_topics)
    }

    /// The ACLs that keep all others out of the topics with this prefix. Empty unless the cluster
    /// would let everybody in.
    pub fn reservation(&self, prefix: &str) -> BTreeSet<AclRule> {
        if !self.takes_acls || !self.is_unguarded(prefix) {
            return BTreeSet::new();
        }
        self.own_grants(prefix, PatternType::Prefixed)
    }

    fn own_grants(&self, name: &str, pattern_type: PatternType) -> BTreeSet<AclRule> {
        let grant = |principal| AclRule {
            resource_type: ResourceType::Topic,
            resource_name: name.into(),
            pattern_type,
            principal,
            host: ALL_NAMES.into(),
            operation: Operation::All,
            permission: Permission::Allow,
        };
        self.own.iter().cloned().map(grant).collect()
    }

    fn acls_on(&self, topic: &str) -> Vec<&AclRule> {
        self.authorizer.acls.on(ResourceType::Topic, topic)
    }

    /// True if everybody may use the topic because it has no ACL. Its first ACL ends that.
    fn is_unguarded(&self, topic: &str) -> bool {
        self.authorizer.settings.without_acl != Decision::Denied && self.acls_on(topic).is_empty()
    }

    fn allows(&self, principal: &str, operation: Operation, topic: &str, origin: Origin) -> bool {
        let permissions = self
            .authorizer
            .permissions(principal, ResourceType::Topic, topic);
        permissions.authorize(operation, origin) != Decision::Denied
    }

    fn is_public(&self, topic: &str) -> bool {
        self.allows(EVERYBODY, Operation::Read, topic, Origin::Elsewhere)
    }
}

/// True if the ACL denies reading or describing topics.
pub fn hides_topics(rule: &AclRule) -> bool {
    rule.resource_type == ResourceType::Topic
        && REVEALING.iter().any(|operation| denies(rule, *operation))
}

/// True if the ACL would deny one of the principals for which `is_own` is true. One for a single
/// host would not: it does not apply to truemirror on the source either.
pub fn hits_truemirror(rule: &AclRule, is_own: impl Fn(&str) -> bool) -> bool {
    let is_for_everybody = &*rule.principal == EVERYBODY && &*rule.host == ALL_NAMES;
    rule.permission == Permission::Deny && (is_for_everybody || is_own(&rule.principal))
}

/// The ACLs that a copy needs. All are literal, so that they cover no other topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Protection {
    /// truemirror's own access. It is never removed, so the copy never loses its last ACL.
    pub grants: BTreeSet<AclRule>,
    /// ACLs of the original.
    pub synced: BTreeSet<AclRule>,
}

impl Protection {
    pub fn rules(&self) -> impl Iterator<Item = &AclRule> {
        self.grants.iter().chain(&self.synced)
    }
}

/// A topic, and the topic that gets its records.
pub struct Privacy<'p> {
    clusters: BySide<&'p AccessControl>,
    topics: BySide<&'p Arc<str>>,
}

impl<'p> Privacy<'p> {
    pub fn of_copy(
        source: &'p AccessControl,
        destination: &'p AccessControl,
        topic: &'p Arc<str>,
    ) -> Self {
        Self {
            clusters: BySide {
                source,
                destination,
            },
            topics: BySide::from_fn(|_| topic),
        }
    }

    pub fn of_rescue_topic(
        cluster: &'p AccessControl,
        topic: &'p Arc<str>,
        rescue_topic: &'p Arc<str>,
    ) -> Self {
        Self {
            clusters: BySide::from_fn(|_| cluster),
            topics: BySide {
                source: topic,
                destination: rescue_topic,
            },
        }
    }

    /// The missing ACLs of the copy. Only a copy that `is_absent` can get its first ACL on a cluster
    /// that may be open by default, because it has no clients to lock out.
    pub fn protection(&self, is_absent: bool) -> Protection {
        let Self { clusters, topics } = self;
        let destination = clusters.destination;
        let copy = topics.destination;

        let needs_first_acls = destination.is_unguarded(copy);
        let may_guard = is_absent && !clusters.source.has_nothing_to_hide(topics.source);
        if !destination.takes_acls || (needs_first_acls && !may_guard) {
            return Protection::default();
        }

        let existing = destination.acls_on(copy);
        let mut originals = clusters.source.acls_on(topics.source);
        originals.retain(|rule| {
            (needs_first_acls || hides_topics(rule))
                && !clusters.source.own.contains(&rule.principal)
                && !hits_truemirror(rule, |name| destination.possibly_own.contains(name))
                && !existing.contains(rule)
        });

        let literals = originals.iter().map(|rule| rule.literal(copy));
        let mut grants = destination.own_grants(copy, PatternType::Literal);
        grants.retain(|_| needs_first_acls);
        Protection {
            grants,
            synced: literals.filter(|rule| !existing.contains(&rule)).collect(),
        }
    }

    pub fn exposure(&self) -> Option<Exposure> {
        let Self { clusters, topics } = self;
        if !clusters.source.is_public(topics.source)
            && clusters.destination.is_public(topics.destination)
        {
            return Some(Exposure::Public);
        }

        let originals = clusters.source.acls_on(topics.source).into_iter();
        let mut denials = originals.filter(|rule| hides_topics(rule));
        denials.find_map(|denial| self.escaping(denial).map(Exposure::Denied))
    }

    /// A principal to which this denial of the original applies, and that has access to the copy.
    fn escaping(&self, denial: &AclRule) -> Option<Arc<str>> {
        let destination = self.clusters.destination;
        let copy = self.topics.destination;
        let mut rules = destination.acls_on(copy);
        rules.push(denial);

        let denied_hosts = Hosts::parse(&denial.host);
        let borders = rules
            .iter()
            .flat_map(|rule| Hosts::parse(&rule.host).borders());
        let mut origins = Vec::from_iter(borders.chain([Origin::Elsewhere]));
        origins.retain(|origin| denied_hosts.contains(*origin));

        let has_access = |principal: &str| {
            let mut operations = REVEALING.into_iter();
            operations.any(|operation| {
                let is_allowed =
                    |origin: &Origin| destination.allows(principal, operation, copy, *origin);
                denies(denial, operation) && origins.iter().any(is_allowed)
            })
        };
        let principals = rules.iter().map(|rule| &rule.principal);
        principals
            .filter(|principal| [EVERYBODY, principal].contains(&&*denial.principal))
            .find(|principal| !destination.own.contains(*principal) && has_access(principal))
            .cloned()
    }
}

impl Exposure {
    /// The fact and the remedy. `topics` says which topics are exposed, and `waiver` is the list
    /// that would waive them too.
    pub fn in_words(&self, clusters: BySide<&str>, topics: &str, waiver: &str) -> (String, String) {
        let BySide {
            source,
            destination,
        } = clusters;
        let (fact, whom) = match self {
            Self::Public => (
                format!("{source} protects {topics}, but every client has access on {destination}"),
                "only its applications and truemirror",
            ),
            Self::Denied(principal) => (
                format!(
                    "{source} denies {principal:?} access to {topics}, but {destination} does not"
                ),
                "its applications and truemirror, but not that principal",
            ),
        };
        let remedy = format!(
            "give {destination} an authorizer and ACLs that allow {whom}\n\
             or, to accept this, set mirror.acls.public_topics = {waiver}"
        );
        (fact, remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync_scope::tests::rules;

    /// `"none"` has no authorizer, and `"iam"` no ACLs. Other texts are ACLs after `open:` or
    /// `closed:`.
    fn cluster(text: &str) -> AccessControl {
        let acls = rules(text.split_once(':').unwrap_or_default().1);
        AccessControl::new(AccessFacts {
            acls: match text {
                "none" => Ok(None),
                "iam" => Err(&Unread::NotAsked),
                _ => Ok(Some(&acls)),
            },
            has_iam: text == "iam",
            is_closed: text.starts_with("closed"),
            state_topic: "states",
            principal: Some("User:tm"),
        })
        .unwrap()
    }

    /// The ACLs that the copy of `pay` gets, and its exposure with them.
    fn protect(
        source: &str,
        destination: &str,
        is_absent: bool,
    ) -> (BTreeSet<AclRule>, Option<Exposure>) {
        let topic = "pay".into();
        let source = cluster(source);
        let mut destination = cluster(destination);

        let protection = Privacy::of_copy(&source, &destination, &topic).protection(is_absent);
        let created = &protection.grants | &protection.synced;
        destination.add(&created);
        (
            created,
            Privacy::of_copy(&source, &destination, &topic).exposure(),
        )
    }

    #[test]
    fn a_new_copy_gets_the_acls_that_keep_it_as_private_as_its_original() {
        for (source, destination, created) in [
            ("none", "none", ""),
            ("open:", "open:", ""),
            ("open: * Read pay", "open:", ""),
            ("closed: a Read pay", "closed:", ""),
            ("closed: a Read pay", "open: b Read p+", ""),
            ("closed: a Read pay", "iam", ""),
            ("closed:", "open:", "tm All pay"),
            ("iam", "open:", "tm All pay"),
            (
                "open: a Read p+, tm Read pay",
                "open:",
                "a Read pay, tm All pay",
            ),
            (
                "closed: * Read *, !a Read pay",
                "open:",
                "* Read pay, !a Read pay, tm All pay",
            ),
            (
                "closed: !a All p+, !b Write pay",
                "closed: a Read *",
                "!a All pay",
            ),
            ("closed: !a All p+", "closed: a Read *, !a All p+", ""),
            (
                "closed: !* Read pay 10.0.0.1",
                "closed: a Read *",
                "!* Read pay 10.0.0.1",
            ),
            ("closed: !* Read pay, !tm All pay", "closed: tm All *", ""),
        ] {
            let found = protect(source, destination, true);
            assert_eq!(found, (rules(created), None), "{source} to {destination}");
        }
    }

    #[test]
    fn a_copy_is_exposed_if_no_acl_can_protect_it() {
        let denied = || Exposure::Denied("User:a".into());
        for (source, destination, exposure) in [
            ("closed:", "none", Exposure::Public),
            ("iam", "none", Exposure::Public),
            ("open: a Read pay", "open:", Exposure::Public),
            ("closed: a Read pay", "closed: * Read p+", Exposure::Public),
            ("open: * Read pay, !a Describe pay", "none", denied()),
            ("open: * Read pay, !a Read pay", "open:", denied()),
            (
                "closed: !* Read pay",
                "closed: a Read pay 10.0.0.1",
                denied(),
            ),
        ] {
            let found = protect(source, destination, false);
            assert_eq!(
                found,
                (rules(""), Some(exposure)),
                "{source} to {destination}"
            );
        }
    }

    #[test]
    fn a_prefix_is_reserved_only_where_everybody_could_use_it() {
        assert_eq!(cluster("open:").reservation("own."), rules("tm All own.+"));
        for other in [
            "none",
            "iam",
            "closed:",
            "open: tm Read own.+",
            "open: a Read *",
        ] {
            assert_eq!(cluster(other).reservation("own."), rules(""), "{other}");
        }
    }
}
