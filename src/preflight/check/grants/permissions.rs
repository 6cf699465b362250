//! A set of permissions on one cluster. It can be rendered as `kafka-acls.sh` commands, as the ACLs
//! of a Strimzi `KafkaUser`, or as prose.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use truemirror_config::Scope;
use truemirror_kafka::admin::permissions::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS, Operation,
    READ, WRITE,
};
use truemirror_kafka::cluster::tools::{PREFIXED, Tools, in_prose};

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

impl Kind {
    /// The name in a `KafkaUser`.
    const fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::TransactionalId => "transactionalId",
            Self::Cluster => "cluster",
        }
    }
}

/// The operations on each resource. Bit N stands for the operation with Kafka's code N.
#[derive(Clone, Debug, Default)]
pub(in crate::check) struct Permissions(BTreeMap<(Kind, Scope), u32>);

impl Permissions {
    pub(in crate::check) fn add(&mut self, kind: Kind, scopes: &[Scope], operations: &[Operation]) {
        // The pattern `[*]` matches no topic, but an ACL for the name `*` applies to all topics.
        let is_possible = |scope: &&Scope| kind != Kind::Topic || scope.can_have_topics();
        for scope in scopes.iter().filter(is_possible) {
            for operation in operations {
                *self.0.entry((kind, scope.clone())).or_default() |= 1_u32 << operation.code;
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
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

    /// Leaves out a resource if wider scopes have all of its operations.
    fn essential(&self) -> impl Iterator<Item = (&(Kind, Scope), &u32)> {
        let all = self.0.iter();
        all.filter(|((kind, scope), bits)| **bits & !self.inherited_bits(*kind, scope) != 0)
    }

    /// A text for each resource, such as `Read/Write on topic payments-*`.
    pub(in crate::check) fn in_words(&self) -> Vec<String> {
        let mut texts = Vec::new();
        for ((kind, scope), bits) in self.essential() {
            let resource = match (kind, scope) {
                (Kind::Cluster, _) => "the cluster".to_owned(),
                (_, Scope::All) => format!("every {}", kind.name()),
                (_, Scope::Prefix(prefix)) => format!("{} {}*", kind.name(), in_prose(prefix)),
                (_, Scope::Name(name)) => format!("{} {}", kind.name(), in_prose(name)),
            };
            texts.push(format!("{} on {resource}", names(*bits).join("/")));
        }
        texts
    }

    /// A short description: the permissions themselves if they are few, otherwise their resource
    /// types.
    pub(in crate::check) fn summary(&self) -> String {
        const LONGEST_LIST: usize = 80;
        let list = self.in_words().join(" and ");
        if list.len() <= LONGEST_LIST {
            return list;
        }

        let kinds = self.0.keys().map(|(kind, _)| match kind {
            Kind::Topic => "topics",
            Kind::Group => "consumer groups",
            Kind::TransactionalId => "transactions",
            Kind::Cluster => "the cluster",
        });
        let mut kinds: Vec<&str> = kinds.collect();
        kinds.dedup();
        format!("permissions on {}", kinds.join(", on "))
    }

    /// The part of a `KafkaUser` that grants these permissions, as YAML.
    pub(super) fn strimzi_spec(&self) -> String {
        let mut yaml = "spec:\n  authorization:\n    type: simple\n    acls:".to_owned();
        for ((kind, scope), bits) in self.essential() {
            // JSON strings are valid in YAML.
            let name = serde_json::Value::from(scope.name());
            let fields = match (kind, scope) {
                (Kind::Cluster, _) => String::new(),
                (_, Scope::Prefix(_)) => format!(", name: {name}, patternType: prefix"),
                (_, Scope::Name(_) | Scope::All) => format!(", name: {name}"),
            };
            yaml += &format!("\n      - resource: {{type: {}{fields}}}", kind.name());
            yaml += &format!("\n        operations: [{}]", names(*bits).join(", "));
        }
        yaml
    }

    /// One command for all resources with the same type, pattern type and operations, because
    /// Kafka's tool takes seconds to start.
    pub(in crate::check) fn commands(&self, tools: &Tools) -> Vec<String> {
        let mut resources_by_command: BTreeMap<Command, Vec<&str>> = BTreeMap::new();
        for ((kind, scope), bits) in self.essential() {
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
            commands.push(tools.grant(&names(bits), &resources));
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

fn names(bits: u32) -> Vec<&'static str> {
    let operations = operations(bits).into_iter();
    operations.map(|operation| operation.name).collect()
}
