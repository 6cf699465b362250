//! Formats `kafka-acls.sh` commands that remove a given set of ACLs. truemirror prints them for the
//! operator to run.

use std::collections::BTreeMap;

use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};

use super::tools::{PREFIXED, Tools, quoted};

/// Keeps a command well below the maximum length of a command line.
const RESOURCES_IN_COMMAND: usize = 100;

impl Tools {
    /// Returns the commands that remove exactly these ACLs. Resources of one type with the same
    /// ACLs share a command.
    pub fn remove_acls<'r>(&self, rules: impl IntoIterator<Item = &'r AclRule>) -> Vec<String> {
        let mut operations = BTreeMap::<_, String>::new();
        for rule in rules {
            let key = (
                rule.resource_type,
                holder_arguments(rule),
                self.resource_arguments(rule),
            );
            operations
                .entry(key)
                .or_default()
                .extend([" --operation ", &tool_name(rule.operation)]);
        }

        let mut resources = BTreeMap::<_, Vec<_>>::new();
        for ((kind, holder, resource), operations) in operations {
            resources
                .entry((kind, holder + &operations))
                .or_default()
                .push(resource);
        }

        let tool = self.command("kafka-acls.sh");
        let mut commands = Vec::new();
        for ((_, acls), resources) in resources {
            for some in resources.chunks(RESOURCES_IN_COMMAND) {
                commands.push(format!("{tool} --remove --force {acls} {}", some.join(" ")));
            }
        }
        commands
    }

    fn resource_arguments(&self, rule: &AclRule) -> String {
        let name = &*rule.resource_name;
        let (flag, name) = match rule.resource_type {
            ResourceType::Cluster => return "--cluster".to_owned(),
            ResourceType::Topic => ("--topic", self.topic(name)),
            ResourceType::Group => ("--group", name),
            ResourceType::TransactionalId => ("--transactional-id", name),
            ResourceType::DelegationToken => ("--delegation-token", name),
            ResourceType::User => ("--user-principal", name),
        };
        format!("{flag} {}", quoted(name))
    }
}

/// The arguments for everything in an ACL except its operation and its resource.
fn holder_arguments(rule: &AclRule) -> String {
    let permission = match rule.permission {
        Permission::Allow => "allow",
        Permission::Deny => "deny",
    };

    let mut arguments = vec![format!(
        "--{permission}-principal {}",
        quoted(&rule.principal)
    )];
    if &*rule.host != "*" {
        arguments.push(format!("--{permission}-host {}", quoted(&rule.host)));
    }
    if rule.pattern_type == PatternType::Prefixed {
        arguments.push(PREFIXED.join(" "));
    }
    arguments.join(" ")
}

/// The name of an operation as `kafka-acls.sh` writes it, such as DescribeConfigs for
/// DESCRIBE_CONFIGS.
fn tool_name(operation: Operation) -> String {
    let words = operation
        .name()
        .split('_')
        .filter_map(|word| word.split_at_checked(1));
    words
        .map(|(first, rest)| first.to_owned() + &rest.to_lowercase())
        .collect()
}

#[cfg(test)]
mod tests {
    use truemirror_domain::access::acls::example_rule;
    use truemirror_domain::side::Side;

    use super::*;

    #[test]
    fn only_resources_with_the_same_acls_share_a_command() {
        let configs = AclRule {
            operation: Operation::DescribeConfigs,
            ..example_rule("*")
        };
        let rules = [
            example_rule("a"),
            example_rule("b"),
            example_rule("*"),
            configs,
        ];
        let start = "kafka-acls.sh --bootstrap-server b:9092 --remove --force --allow-principal \
                     User:u --operation Read";

        assert_eq!(
            Tools::example(Side::Source).remove_acls(&rules),
            [
                format!("{start} --topic a --topic b"),
                format!("{start} --operation DescribeConfigs --topic '*'")
            ]
        );
    }
}
