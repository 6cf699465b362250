//! Speeds up the comparison of ACLs between two clusters. It sorts the resource names of one type,
//! and splits them into *runs*: ranges of names on which a principal has the same permissions.
//!
//! The comparison checks one name per run, so its cost grows with the number of ACLs rather than
//! with principals times topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::outcome::PermissionsOnBoth;
use crate::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use crate::access::authorizer::{ALL_NAMES, ANY_ENDING, Authorizer, EVERYBODY};
use crate::access::hosts::Hosts;
use crate::side::BySide;

/// A range of indices into [`Names`].
pub(super) type Run = Range<usize>;

pub(super) struct Names<'a> {
    kind: ResourceType,
    authorizers: BySide<&'a Authorizer>,
    /// Sorted by class (see `classes`), and within a class by name.
    names: Vec<Arc<str>>,
    /// A *class* is a range of names that have equal [`WildcardPermissions`] on each cluster.
    classes: Vec<Run>,
    /// The ACLs of both clusters, by their principal.
    named_acls: BTreeMap<&'a str, Vec<&'a AclRule>>,
}

/// The ACLs of a resource that apply to all users, without their patterns.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct WildcardPermissions {
    /// The resource has at least one ACL, for any principal.
    is_guarded: bool,
    entries: BTreeSet<(Permission, Operation, Hosts)>,
}

impl WildcardPermissions {
    fn on(authorizer: &Authorizer, kind: ResourceType, name: &str) -> Self {
        let permissions = authorizer.permissions(EVERYBODY, kind, name);
        let entries = permissions.entries.iter();
        Self {
            is_guarded: permissions.is_guarded,
            entries: entries
                .map(|entry| (entry.rule.permission, entry.rule.operation, entry.hosts))
                .collect(),
        }
    }
}

impl<'a> Names<'a> {
    pub(super) fn new(
        kind: ResourceType,
        sorted_names: &BTreeSet<Arc<str>>,
        authorizers: BySide<&'a Authorizer>,
    ) -> Self {
        let mut by_class: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for name in sorted_names {
            let class =
                authorizers.map(|authorizer| WildcardPermissions::on(authorizer, kind, name));
            by_class.entry(class).or_default().push(Arc::clone(name));
        }

        let mut names = Vec::new();
        let mut classes = Vec::new();
        for members in by_class.into_values() {
            let start = names.len();
            names.extend(members);
            classes.push(start..names.len());
        }

        let mut named_acls: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for rule in acls_of_both(authorizers, kind) {
            if &*rule.principal != EVERYBODY {
                named_acls.entry(&*rule.principal).or_default().push(rule);
            }
        }

        Self {
            kind,
            authorizers,
            names,
            classes,
            named_acls,
        }
    }

    /// Builds the names for groups or transactional IDs. An application can choose any name for
    /// those, so this makes up one name for each set of resources that the ACLs distinguish.
    pub(super) fn all_possible(kind: ResourceType, authorizers: BySide<&'a Authorizer>) -> Self {
        let mut names = BTreeSet::from([Arc::from(ANY_ENDING.to_string())]);
        for rule in acls_of_both(authorizers, kind) {
            let name = &rule.resource_name;
            match rule.pattern_type {
                PatternType::Literal if &**name == ALL_NAMES => continue,
                PatternType::Literal => names.insert(Arc::clone(name)),
                PatternType::Prefixed => names.insert(format!("{name}{ANY_ENDING}").into()),
            };
        }
        Self::new(kind, &names, authorizers)
    }

    pub(super) fn all(&self) -> &[Arc<str>] {
        &self.names
    }

    /// The principals that an ACL of this type names at either cluster.
    pub(super) fn principals(&self) -> impl Iterator<Item = &'a str> {
        self.named_acls.keys().copied()
    }

    /// Splits all names into runs, so that each ACL of the principal applies to a whole run, or to
    /// no name in it.
    pub(super) fn runs(&self, principal: &str) -> Vec<Run> {
        let rules = self
            .named_acls
            .get(principal)
            .map_or(&[][..], Vec::as_slice);

        let mut borders = BTreeSet::new();
        for class in &self.classes {
            borders.extend([class.start, class.end]);
            for rule in rules {
                let matched = self.matched_by(rule, class);
                if !matched.is_empty() {
                    borders.extend([matched.start, matched.end]);
                }
            }
        }

        let ends = borders.iter().skip(1);
        let runs = borders.iter().zip(ends);
        runs.map(|(start, end)| *start..*end).collect()
    }

    /// Returns the names of `class` that the ACL matches. They are contiguous, because the names of
    /// a class are sorted.
    fn matched_by(&self, rule: &AclRule, class: &Run) -> Run {
        if rule.pattern_type == PatternType::Literal && &*rule.resource_name == ALL_NAMES {
            return class.clone();
        }

        let names = self.names.get(class.clone()).unwrap_or_default();
        let is_before = |name: &Arc<str>| *name < rule.resource_name;
        let start = names.partition_point(is_before);
        let end = names.partition_point(|name| is_before(name) || rule.is_about(self.kind, name));
        class.start + start..class.start + end
    }

    pub(super) fn permissions(&self, principal: &'a str, run: &Run) -> PermissionsOnBoth<'a> {
        let name = self.first_of(run);
        let permissions = self
            .authorizers
            .map(|authorizer| authorizer.permissions(principal, self.kind, name));
        PermissionsOnBoth::new(principal, permissions)
    }

    /// The ACL that allows the operation on the first name of the run.
    pub(super) fn needed_acl(&self, principal: &str, run: &Run, operation: Operation) -> AclRule {
        let first = self.first_of(run);
        let (pattern_type, name) = match first.strip_suffix(ANY_ENDING) {
            Some("") => (PatternType::Literal, ALL_NAMES),
            Some(prefix) => (PatternType::Prefixed, prefix),
            None => (PatternType::Literal, first),
        };

        AclRule {
            resource_type: self.kind,
            resource_name: name.into(),
            pattern_type,
            principal: principal.into(),
            host: "*".into(),
            operation,
            permission: Permission::Allow,
        }
    }

    fn first_of(&self, run: &Run) -> &str {
        self.names.get(run.start).map_or("", |name| name)
    }
}

fn acls_of_both(
    authorizers: BySide<&Authorizer>,
    kind: ResourceType,
) -> impl Iterator<Item = &AclRule> {
    let at_source = authorizers.source.acls.of_type(kind);
    at_source.chain(authorizers.destination.acls.of_type(kind))
}

/// A set of indices into [`Names`].
#[derive(Debug, Default)]
pub(super) struct IndexSet(Vec<bool>);

/// Runs split into the parts that are in an `IndexSet` (`marked`), and those that are not.
#[derive(Debug, Default)]
pub(super) struct Split {
    pub(super) marked: Vec<Run>,
    pub(super) unmarked: Vec<Run>,
}

impl IndexSet {
    pub(super) fn mark(&mut self, runs: &[Run]) {
        for run in runs {
            if self.0.len() < run.end {
                self.0.resize(run.end, false);
            }
            self.0.get_mut(run.clone()).unwrap_or_default().fill(true);
        }
    }

    pub(super) fn split(&self, runs: &[Run]) -> Split {
        let mut split = Split::default();
        for position in runs.iter().cloned().flatten() {
            let parts = if self.has(position) {
                &mut split.marked
            } else {
                &mut split.unmarked
            };
            match parts.last_mut() {
                Some(last) if last.end == position => last.end += 1,
                _ => parts.push(position..position + 1),
            }
        }
        split
    }

    pub(super) fn names_in(&self, names: &Names<'_>) -> BTreeSet<Arc<str>> {
        let numbered = names.all().iter().enumerate();
        numbered
            .filter(|(position, _)| self.has(*position))
            .map(|(_, name)| Arc::clone(name))
            .collect()
    }

    fn has(&self, position: usize) -> bool {
        self.0.get(position) == Some(&true)
    }
}
