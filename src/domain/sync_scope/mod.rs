//! Decides the scope of a mirror. Clusters are shared, so the scope follows the selected topics,
//! and leaves the access to all other topics alone.
//!
//! A *wide* ACL has a prefix or `*` as its resource name. *Other topics* are the topics of the
//! destination that the mirror does not mirror.
//!
//! Whatever `mirror.acls.include` says, the scope has the *protective* ACLs: the denials that hide a
//! mirrored topic, and the copies of its other ACLs, which must end when their originals do.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use crate::access::authorizer::{ANY_ENDING, Acls, EVERYBODY, allows};
use crate::access::own_principals::{own_principals, possibly_own};
use crate::access::privacy::{hides_topics, hits_truemirror};
use crate::access::quotas::QuotaEntity;
use crate::side::BySide;
use crate::topics::desired::may_be_mirrored;
use crate::topics::read_only::is_probe;

/// What `mirror.acls.include` says about an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Inclusion {
    Omitted,
    /// A pattern such as `TOPIC` includes the ACL, if it belongs to the selected topics.
    General,
    /// A pattern names its resource or its principal, so it is synced whatever the topics are.
    Named,
}

/// The part of a mirror's configuration that its scope depends on. Topics have their names on the
/// destination.
pub trait Selection: Sync {
    /// True if `mirror.acls.include` has no pattern.
    fn syncs_nothing(&self) -> bool;
    fn inclusion(&self, rule: &AclRule) -> Inclusion;
    fn names_principal(&self, principal: &str) -> bool;
    fn selects_topic(&self, name: &str) -> bool;
    /// True if a selected topic, which need not exist yet, can begin with `prefix`.
    fn may_select_topic_with(&self, prefix: &str) -> bool;
    /// True if the mirror selects every topic that it does not exclude.
    fn selects_all_topics(&self) -> bool;
    /// True if the ACL applies only to groups that the mirror excludes.
    fn excludes_groups_of(&self, rule: &AclRule) -> bool;
}

/// The topics that truemirror knows.
#[derive(Clone, Debug, Default)]
pub struct KnownTopics {
    /// The topics that the mirror has a state record of, including kept copies and finished topics.
    pub recorded: BTreeSet<Arc<str>>,
    /// The topics that each cluster shows to truemirror.
    pub listed: BySide<BTreeSet<Arc<str>>>,
}

pub struct ScopeFacts<'f> {
    pub selection: &'f dyn Selection,
    pub acls: BySide<&'f BTreeSet<AclRule>>,
    pub topics: KnownTopics,
    /// The ACLs that the state topics list for this mirror, or for the opposite one of its pair.
    pub copied: BTreeSet<AclRule>,
    pub is_pair: bool,
    pub state_topic: &'f str,
    /// The principals that truemirror authenticates as, unless only the brokers know them.
    pub logins: BySide<Option<&'f str>>,
}

/// A wide ACL of the source that is replaced with literal ACLs on the mirrored topics.
#[derive(Debug, PartialEq, Eq)]
pub struct Narrowed<'f> {
    pub rule: &'f AclRule,
    /// One of the other topics that it covers. Ends with `*` if only their prefix is known.
    pub other_topic: String,
}

pub struct Scope<'f> {
    selection: &'f dyn Selection,
    pub acls: BySide<&'f BTreeSet<AclRule>>,
    pub copied: BTreeSet<AclRule>,
    is_pair: bool,
    is_whole_cluster: bool,
    mirrored: BTreeSet<Arc<str>>,
    /// The mirrored topics that the source no longer has.
    kept: BTreeSet<Arc<str>>,
    /// A prefix that an ACL names is represented by a name that ends with [`ANY_ENDING`].
    other_topics: BTreeSet<Arc<str>>,
    principals: Principals<'f>,
}

#[derive(Default)]
struct Principals<'f> {
    /// truemirror's own on the source.
    own: BTreeSet<&'f str>,
    /// A denial of these on the destination could apply to truemirror.
    possibly_own: BTreeSet<&'f str>,
    /// The source allows them something on a selected topic.
    of_selected: BTreeSet<&'f str>,
    /// The source allows them something on topics that are not selected.
    of_unselected: BTreeSet<&'f str>,
    /// The destination allows them something on another topic.
    of_other_topics: BTreeSet<&'f str>,
    /// The source lets all users read or write a selected topic, so its clients need no topic ACL.
    includes_unnamed: bool,
}

impl<'f> Scope<'f> {
    pub fn new(facts: ScopeFacts<'f>) -> Self {
        let selection = facts.selection;
        let KnownTopics { recorded, listed } = &facts.topics;
        let candidates = recorded.union(&listed.source);
        let mirrored: BTreeSet<_> = candidates
            .filter(|name| selection.selects_topic(name) && may_be_mirrored(name, false))
            .cloned()
            .collect();

        let mut scope = Self {
            other_topics: other_topics(&facts, &mirrored),
            kept: &mirrored - &listed.source,
            mirrored,
            selection,
            acls: facts.acls,
            copied: facts
                .copied
                .into_iter()
                .filter(|rule| !is_probe(rule))
                .collect(),
            is_pair: facts.is_pair,
            is_whole_cluster: selection.selects_all_topics(),
            principals: Principals::default(),
        };
        scope.principals = Principals {
            own: own_principals(facts.acls.source, facts.state_topic, facts.logins.source),
            possibly_own: possibly_own(
                facts.acls.destination,
                facts.state_topic,
                facts.logins.destination,
            ),
            ..scope.find_principals()
        };
        scope
    }

    fn find_principals(&self) -> Principals<'f> {
        let mut principals = Principals::default();
        for rule in topic_grants(self.acls.source) {
            let principal = &*rule.principal;
            if covers_selected(self.selection, rule) {
                principals.of_selected.insert(principal);
                principals.includes_unnamed |= principal == EVERYBODY && allows_use(rule);
            } else {
                principals.of_unselected.insert(principal);
            }
        }

        let grants = topic_grants(self.acls.destination);
        principals.of_other_topics = grants
            .filter(|rule| self.other_topic_of(rule).is_some())
            .map(|rule| &*rule.principal)
            .collect();
        if !self.other_topics.is_empty() {
            principals.of_other_topics.insert(EVERYBODY);
        }
        principals
    }

    /// True if the mirror may create or remove this ACL on the destination. An ACL outside of the
    /// scope stays as it is, even if the mirror has copied it earlier.
    pub fn governs(&self, rule: &AclRule) -> bool {
        if self.selection.syncs_nothing() {
            return self.is_protective(rule);
        }
        if self.selection.inclusion(rule) != Inclusion::General {
            return true;
        }

        match rule.resource_type {
            ResourceType::Topic => {
                covers_selected(self.selection, rule)
                    && (rule.names_one_resource() || self.other_topic_of(rule).is_none())
            }
            ResourceType::Group if self.selection.excludes_groups_of(rule) => false,
            _ if self.is_whole_cluster => true,
            ResourceType::Group | ResourceType::TransactionalId => self.is_for_client(rule),
            ResourceType::Cluster if rule.operation == Operation::IdempotentWrite => {
                self.is_for_client(rule)
            }
            // These give power over all topics, or over other users.
            ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => false,
        }
    }

    /// True if the mirror may remove its copy of this ACL. The denials of a deleted topic stay,
    /// because its kept copy still has the records.
    pub(crate) fn may_remove(&self, rule: &AclRule) -> bool {
        self.governs(rule) && !(hides_topics(rule) && self.kept.contains(&rule.resource_name))
    }

    fn is_protective(&self, rule: &AclRule) -> bool {
        let is_own = |principal: &str| self.principals.possibly_own.contains(principal);

        rule.resource_type == ResourceType::Topic
            && rule.names_one_resource()
            && self.mirrored.contains(&rule.resource_name)
            && (self.is_copy(rule) || (hides_topics(rule) && !hits_truemirror(rule, is_own)))
    }

    fn is_copy(&self, rule: &AclRule) -> bool {
        self.copied.contains(rule) && self.acls.destination.contains(rule)
    }

    /// True if the ACL's principal is a client of the selected topics. A principal without any
    /// topic ACL stays one for its copied ACLs, so that their copies are removed with them.
    fn is_for_client(&self, rule: &AclRule) -> bool {
        let principals = &self.principals;
        let may_be_client = principals.includes_unnamed || self.copied.contains(rule);

        principals.of_selected.contains(&*rule.principal)
            || (may_be_client && !principals.of_unselected.contains(&*rule.principal))
    }

    /// True if the ACL is included by the configuration or protective, and is for an application.
    ///
    /// Older versions also copied the ACLs of truemirror's own principal, and truemirror may depend
    /// on those copies by now. So they are kept, but not created again.
    pub fn includes(&self, rule: &AclRule) -> bool {
        (self.selection.inclusion(rule) != Inclusion::Omitted || self.is_protective(rule))
            && (!self.principals.own.contains(&*rule.principal) || self.is_copy(rule))
    }

    /// The ACLs that the destination should have: those of the source that are in the scope, and
    /// the [substitutes](Self::substitutes).
    pub fn wanted(&self) -> BTreeSet<AclRule> {
        let BySide {
            source,
            destination,
        } = self.acls;

        // The opposite mirror has made literal ACLs from wide ones that only our destination has.
        // If these came back, they would outlast the revocation of their original.
        let originals = destination.difference(source);
        let originals = Acls::new(originals.filter(|rule| !rule.names_one_resource()));
        let has_original = |rule: &AclRule| {
            let wide = originals.on(ResourceType::Topic, &rule.resource_name);
            let mut literals = wide.iter().map(|wide| wide.literal(&rule.resource_name));
            literals.any(|literal| literal == *rule)
        };
        let would_return = |rule: &AclRule| {
            self.is_pair
                && self.copied.contains(rule)
                && !destination.contains(rule)
                && has_original(rule)
        };

        let governed = source
            .iter()
            .filter(|rule| self.governs(rule) && !would_return(rule));
        let mut wanted = self.substitutes();
        wanted.extend(governed.cloned());
        wanted.retain(|rule| self.includes(rule));
        wanted
    }

    /// The literal ACLs that replace wide ones which the destination lacks: the
    /// [narrowed](Self::narrowed) ones, and the protective ones.
    pub fn substitutes(&self) -> BTreeSet<AclRule> {
        let missing = self.acls.source.difference(self.acls.destination);
        let wide = missing.filter(|rule| !rule.names_one_resource());

        let mut substitutes = BTreeSet::new();
        for rule in wide {
            let is_narrowed = self.is_too_wide(rule) && self.includes(rule);
            let literals = rule
                .covered_topics(&self.mirrored)
                .map(|topic| rule.literal(topic));
            substitutes.extend(literals.filter(|one| is_narrowed || self.is_protective(one)));
        }
        substitutes
    }

    /// The wide ACLs that cover selected topics, but are not copied because they would also open or
    /// close another topic.
    pub fn narrowed(&self) -> Vec<Narrowed<'f>> {
        let missing = self.acls.source.difference(self.acls.destination);
        missing
            .filter(|rule| self.is_too_wide(rule) && self.includes(rule))
            .filter_map(|rule| {
                let other_topic = self.other_topic_of(rule)?.replace(ANY_ENDING, "*");
                Some(Narrowed { rule, other_topic })
            })
            .collect()
    }

    /// True if the ACL covers selected topics, and is out of the scope only because it also covers
    /// another topic.
    pub(crate) fn is_too_wide(&self, rule: &AclRule) -> bool {
        rule.resource_type == ResourceType::Topic
            && covers_selected(self.selection, rule)
            && !self.governs(rule)
    }

    /// True if the ACL is synced only for the sake of the selected topics, and its principal may
    /// also need it for another topic.
    pub(crate) fn is_shared(&self, rule: &AclRule) -> bool {
        !self.is_whole_cluster
            && self.selection.inclusion(rule) == Inclusion::General
            && self.principals.of_other_topics.contains(&*rule.principal)
    }

    /// True if the mirror syncs the quotas of this entity. Those of a client ID, of an address and
    /// the defaults can apply to any application, so only a mirror of all topics syncs them.
    pub fn governs_quota(&self, entity: &QuotaEntity) -> bool {
        let is_client = |principal: String| {
            self.selection.names_principal(&principal)
                || (self.principals.of_selected.contains(&*principal)
                    && !self.principals.of_other_topics.contains(&*principal))
        };
        self.is_whole_cluster || entity.principal().is_some_and(is_client)
    }

    fn other_topic_of(&self, rule: &AclRule) -> Option<&Arc<str>> {
        rule.covered_topics(&self.other_topics).next()
    }
}

/// Finds the other topics: those that the destination shows, and those that its ACLs name.
fn other_topics(facts: &ScopeFacts<'_>, mirrored: &BTreeSet<Arc<str>>) -> BTreeSet<Arc<str>> {
    let selection = facts.selection;

    // A selected topic that only the destination has is about to be mirrored by the opposite mirror
    // of a pair. Without a pair, it belongs to somebody else.
    let listed = facts.topics.listed.destination.difference(mirrored);
    let listed = listed.filter(|name| !(facts.is_pair && selection.selects_topic(name)));

    let own = own_principals(facts.acls.destination, facts.state_topic, None);
    let named = facts.acls.destination.iter().filter(|rule| {
        rule.resource_type == ResourceType::Topic
            && !own.contains(&*rule.principal)
            && !covers_selected(selection, rule)
    });
    let named = named.map(|rule| match rule.pattern_type {
        PatternType::Literal => Arc::clone(&rule.resource_name),
        PatternType::Prefixed => format!("{}{ANY_ENDING}", rule.resource_name).into(),
    });

    let is_internal = |name: &str| {
        name.starts_with("__") || name == facts.state_topic || !may_be_mirrored(name, false)
    };
    listed
        .cloned()
        .chain(named)
        .filter(|name| !is_internal(name))
        .collect()
}

/// True if a topic ACL applies to a selected topic, which need not exist yet.
fn covers_selected(selection: &dyn Selection, rule: &AclRule) -> bool {
    match rule.pattern_type {
        PatternType::Prefixed => selection.may_select_topic_with(&rule.resource_name),
        PatternType::Literal => {
            !rule.names_one_resource() || selection.selects_topic(&rule.resource_name)
        }
    }
}

/// The ACLs that allow something on topics.
pub(crate) fn topic_grants(rules: &BTreeSet<AclRule>) -> impl Iterator<Item = &AclRule> {
    rules.iter().filter(|rule| {
        rule.resource_type == ResourceType::Topic && rule.permission == Permission::Allow
    })
}

/// True if the ACL lets clients consume or produce.
pub(crate) fn allows_use(rule: &AclRule) -> bool {
    allows(rule, Operation::Read) || allows(rule, Operation::Write)
}

#[cfg(test)]
pub(crate) mod tests;
