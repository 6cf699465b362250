//! A set of rights on one cluster, and the commands that grant it. Must not decide which rights are
//! needed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use truemirror_kafka::admin::permissions::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS, Operation,
    READ, WRITE,
};
use truemirror_kafka::cluster::tools::{PREFIXED, Tools};

use super::scope::Scope;

/// The order of operations in a command.
const ORDER: [Operation; 9] = [
    CREATE,
    WRITE,
    READ,
    DELETE,
    DESCRIBE,
    ALTER,
    CLUSTER_ACTION,
    ALTER_CONFIGS,
    DESCRIBE_CONFIGS,
];

/// The type of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::check) enum Kind {
    Topic,
    Group,
    TransactionalId,
    /// Its scope is [`Scope::All`].
    Cluster,
}

/// The operations of each resource, one bit per code.
#[derive(Clone, Debug, Default)]
pub(in crate::check) struct Rights(BTreeMap<(Kind, Scope), u32>);

impl Rights {
    pub(in crate::check) fn add(&mut self, kind: Kind, scopes: &[Scope], operations: &[Operation]) {
        // The pattern `[*]` matches no topic, but an ACL for the name `*` applies to all topics.
        let is_possible = |scope: &&Scope| kind != Kind::Topic || scope.can_have_topics();
        for scope in scopes.iter().filter(is_possible) {
            for (_, code) in operations {
                *self.0.entry((kind, scope.clone())).or_default() |= 1_u32 << *code;
            }
        }
    }

    pub(super) fn add_on_cluster(&mut self, operations: &[Operation]) {
        self.add(Kind::Cluster, &[Scope::All], operations);
    }

    /// The resources of one type, with their operations.
    pub(super) fn of(&self, kind: Kind) -> Vec<(&Scope, Vec<Operation>)> {
        let fitting = self.0.iter().filter(|((found, _), _)| *found == kind);
        let listed = fitting.map(|((_, scope), bits)| (scope, operations(*bits)));
        listed.collect()
    }

    /// One command for all resources with the same type, pattern type and operations, because
    /// Kafka's tool takes seconds to start. Leaves out a resource if wider scopes have all of its
    /// operations.
    pub(in crate::check) fn commands(&self, tools: &Tools) -> Vec<String> {
        let mut lines: BTreeMap<(Kind, Reverse<u32>, bool), Vec<&str>> = BTreeMap::new();
        for ((kind, scope), bits) in &self.0 {
            let wider = scope.wider().into_iter();
            let wider = wider.filter_map(|wider| self.0.get(&(*kind, wider)));
            if bits & !wider.fold(0_u32, |all, more| all | more) == 0 {
                continue;
            }
            let is_prefix = matches!(scope, Scope::Prefix(_));
            let words = lines.entry((*kind, Reverse(*bits), is_prefix)).or_default();
            match kind {
                Kind::Topic => words.extend(["--topic", scope.name()]),
                Kind::Group => words.extend(["--group", scope.name()]),
                Kind::TransactionalId => words.extend(["--transactional-id", scope.name()]),
                Kind::Cluster => words.push("--cluster"),
            }
        }
        let mut commands = Vec::new();
        for ((_, Reverse(bits), is_prefix), mut words) in lines {
            if is_prefix {
                words.extend(PREFIXED);
            }
            let names: Vec<&str> = operations(bits).iter().map(|(name, _)| *name).collect();
            commands.push(tools.grant(&names, &words));
        }
        commands
    }
}

fn operations(bits: u32) -> Vec<Operation> {
    let is_set = |(_, code): &Operation| (bits >> code) & 1 == 1;
    ORDER.into_iter().filter(is_set).collect()
}
