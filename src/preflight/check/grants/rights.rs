//! A set of rights on one cluster, and the commands that grant it. Must not decide which rights are
//! needed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use truemirror_config::Scope;
use truemirror_kafka::admin::permissions::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS, Operation,
    READ, WRITE,
};
use truemirror_kafka::cluster::tools::{PREFIXED, Tools};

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

/// The operations on each resource. Bit N stands for the operation with Kafka's code N.
#[derive(Clone, Debug, Default)]
pub(in crate::check) struct Rights(BTreeMap<(Kind, Scope), u32>);

impl Rights {
    pub(in crate::check) fn add(&mut self, kind: Kind, scopes: &[Scope], operations: &[Operation]) {
        // The pattern `[*]` matches no topic, but an ACL for the name `*` applies to all topics.
        let is_possible = |scope: &&Scope| kind != Kind::Topic || scope.can_have_topics();
        for scope in scopes.iter().filter(is_possible) {
            for operation in operations {
                *self.0.entry((kind, scope.clone())).or_default() |= 1_u32 << operation.code;
            }
        }
    }

    pub(super) fn add_on_cluster(&mut self, operations: &[Operation]) {
        self.add(Kind::Cluster, &[Scope::All], operations);
    }

    /// The resources of one type, with their operations.
    pub(super) fn of(&self, kind: Kind) -> Vec<(&Scope, Vec<Operation>)> {
        self.0
            .iter()
            .filter(|((resource_kind, _), _)| *resource_kind == kind)
            .map(|((_, scope), bits)| (scope, operations(*bits)))
            .collect()
    }

    /// The operations that wider scopes already allow on all names of `scope`.
    fn inherited_bits(&self, kind: Kind, scope: &Scope) -> u32 {
        scope
            .wider()
            .into_iter()
            .filter_map(|wider| self.0.get(&(kind, wider)))
            .fold(0, |union, bits| union | bits)
    }

    /// One command for all resources with the same type, pattern type and operations, because
    /// Kafka's tool takes seconds to start. Leaves out a resource if wider scopes have all of its
    /// operations.
    pub(in crate::check) fn commands(&self, tools: &Tools) -> Vec<String> {
        let mut resources_by_command: BTreeMap<Command, Vec<&str>> = BTreeMap::new();
        for ((kind, scope), bits) in &self.0 {
            if bits & !self.inherited_bits(*kind, scope) == 0 {
                continue;
            }

            let command = Command {
                kind: *kind,
                operation_bits: Reverse(*bits),
                is_prefixed: matches!(scope, Scope::Prefix(_)),
            };
            let resources = resources_by_command.entry(command).or_default();
            match kind {
                Kind::Topic => resources.extend(["--topic", scope.name()]),
                Kind::Group => resources.extend(["--group", scope.name()]),
                Kind::TransactionalId => resources.extend(["--transactional-id", scope.name()]),
                Kind::Cluster => resources.push("--cluster"),
            }
        }

        let mut commands = Vec::new();
        for (command, mut resources) in resources_by_command {
            if command.is_prefixed {
                resources.extend(PREFIXED);
            }
            let Reverse(bits) = command.operation_bits;
            let names: Vec<&str> = operations(bits)
                .iter()
                .map(|operation| operation.name)
                .collect();
            commands.push(tools.grant(&names, &resources));
        }
        commands
    }
}

/// What the resources of one command have in common. The fields give the order of the commands.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Command {
    kind: Kind,
    operation_bits: Reverse<u32>,
    is_prefixed: bool,
}

fn operations(bits: u32) -> Vec<Operation> {
    let is_set = |operation: &Operation| (bits >> operation.code) & 1 == 1;
    ORDER.into_iter().filter(is_set).collect()
}
