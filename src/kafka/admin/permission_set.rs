//! A set of permissions on one cluster. It can be rendered as `kafka-acls.sh` commands, as the ACLs
//! of a Strimzi `KafkaUser`, or as prose.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use truemirror_config::Scope;

use super::permissions::{OPERATIONS, Operation, operation_names};
use crate::cluster::grants::{AclResource, FIRST_ACL_WARNING, Grant, Guarded, Kind};
use crate::cluster::tools::{Tools, in_prose};

/// The operations on each resource, with one bit for each operation code.
#[derive(Clone, Debug, Default)]
pub struct Permissions(BTreeMap<AclResource, i32>);

impl Permissions {
    pub fn add(&mut self, kind: Kind, scopes: &[Scope], operations: &[Operation]) {
        // The pattern `[*]` matches no topic, but an ACL for the name `*` applies to all topics.
        let is_possible = |scope: &&Scope| kind != Kind::Topic || scope.can_have_topics();
        for scope in scopes.iter().filter(is_possible).cloned() {
            self.add_resource(&AclResource { kind, scope }, operations);
        }
    }

    pub fn add_resource(&mut self, resource: &AclResource, operations: &[Operation]) {
        for operation in operations {
            *self.0.entry(resource.clone()).or_default() |= operation.bit();
        }
    }

    pub fn resources(&self) -> impl Iterator<Item = &AclResource> {
        self.0.keys()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The resources of one type, with their operations.
    pub fn of(&self, kind: Kind) -> Vec<(&AclResource, Vec<Operation>)> {
        let of_kind = self.0.iter().filter(|(resource, _)| resource.kind == kind);
        of_kind
            .map(|(resource, bits)| (resource, operations(*bits)))
            .collect()
    }

    /// The permissions on the guarded resources, and those on all others.
    pub fn split(&self, guarded: &Guarded) -> (Self, Self) {
        let all = self.0.clone().into_iter();
        let (safe, unproved) = all.partition(|(resource, _)| guarded.has(resource));
        (Self(safe), Self(unproved))
    }

    /// The operations that wider scopes already allow on all names of `resource`.
    pub fn inherited(&self, resource: &AclResource) -> Vec<Operation> {
        let kind = resource.kind;
        let wider = resource.scope.wider().into_iter();
        let bits = wider.filter_map(|scope| self.0.get(&AclResource { kind, scope }));
        operations(bits.fold(0, |union, bits| union | bits))
    }

    /// Leaves out a resource if wider scopes have all of its operations.
    fn essential(&self) -> impl Iterator<Item = (&AclResource, &i32)> {
        self.0.iter().filter(|(resource, bits)| {
            let inherited = self.inherited(resource);
            !operations(**bits).iter().all(|one| inherited.contains(one))
        })
    }

    /// A text for each resource, such as `Read/Write on topic payments-*`.
    pub fn in_words(&self) -> Vec<String> {
        let mut texts = Vec::new();
        for (AclResource { kind, scope }, bits) in self.essential() {
            let noun = type_name(*kind);
            let resource = match (kind, scope) {
                (Kind::Cluster, _) => "the cluster".to_owned(),
                (_, Scope::All) => format!("every {noun}"),
                (_, Scope::Prefix(prefix)) => format!("{noun} {}*", in_prose(prefix)),
                (_, Scope::Name(name)) => format!("{noun} {}", in_prose(name)),
            };
            texts.push(format!("{} on {resource}", names(*bits).join("/")));
        }
        texts
    }

    /// A short description: the permissions themselves if they are few, otherwise their resource
    /// types.
    pub fn summary(&self) -> String {
        const LONGEST_LIST: usize = 80;
        let list = self.in_words().join(" and ");
        if list.len() <= LONGEST_LIST {
            return list;
        }

        let kinds = self.0.keys().map(|resource| match resource.kind {
            Kind::Topic => "topics",
            Kind::Group => "consumer groups",
            Kind::TransactionalId => "transactions",
            Kind::Cluster => "the cluster",
        });
        let mut kinds: Vec<&str> = kinds.collect();
        kinds.dedup();
        format!("permissions on {}", kinds.join(", on "))
    }

    /// The part of a `KafkaUser` that grants these permissions, as YAML. The ACLs on resources that
    /// are not `guarded` are comments.
    pub fn strimzi_spec(&self, guarded: &Guarded) -> String {
        let (safe, unproved) = self.split(guarded);
        let mut lines = vec!["spec:\n  authorization:\n    type: simple\n    acls:".to_owned()];
        lines.extend(safe.strimzi_acls());
        if !unproved.is_empty() {
            lines.extend(FIRST_ACL_WARNING.map(str::to_owned));
            lines.extend(
                unproved
                    .strimzi_acls()
                    .iter()
                    .map(|line| format!("#{line}")),
            );
        }
        lines.join("\n")
    }

    fn strimzi_acls(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (AclResource { kind, scope }, bits) in self.essential() {
            // JSON strings are valid in YAML.
            let name = serde_json::Value::from(scope.name());
            let fields = match (kind, scope) {
                (Kind::Cluster, _) => String::new(),
                (_, Scope::Prefix(_)) => format!(", name: {name}, patternType: prefix"),
                (_, Scope::Name(_) | Scope::All) => format!(", name: {name}"),
            };
            lines.push(format!(
                "      - resource: {{type: {}{fields}}}",
                type_name(*kind)
            ));
            lines.push(format!("        operations: [{}]", names(*bits).join(", ")));
        }
        lines
    }

    /// The lines of the script. A wider scope that is only a comment does not replace a narrower
    /// one that can be granted.
    pub fn commands(&self, tools: &Tools, guarded: &Guarded) -> Vec<String> {
        let (safe, unproved) = self.split(guarded);
        let mut by_command: BTreeMap<_, Vec<AclResource>> = BTreeMap::new();
        for (resource, bits) in safe.essential().chain(unproved.essential()) {
            let resources = by_command.entry((resource.kind, Reverse(*bits)));
            resources.or_default().push(resource.clone());
        }

        let grants = by_command.into_iter();
        let grants =
            grants.map(|((_, Reverse(bits)), resources)| Grant::new(&names(bits), resources));
        tools.grant_lines(&Vec::from_iter(grants), guarded)
    }
}

/// The name in a `KafkaUser`.
const fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Topic => "topic",
        Kind::Group => "group",
        Kind::TransactionalId => "transactionalId",
        Kind::Cluster => "cluster",
    }
}

fn operations(bits: i32) -> Vec<Operation> {
    let is_set = |operation: &Operation| bits & operation.bit() != 0;
    OPERATIONS.into_iter().filter(is_set).collect()
}

fn names(bits: i32) -> Vec<&'static str> {
    operation_names(&operations(bits))
}
