//! Finds the commands of Kafka's tools in what truemirror prints or logs, and predicts their
//! effect. A command in a shell comment has none.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;

use regex::Regex;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::access::authorizer::CLUSTER_NAME;

use crate::kafka::{TRUEMIRROR, allow};

/// The flags with which a tool other than `kafka-acls.sh` changes something.
const CHANGES: [&str; 6] = [
    "--alter",
    "--delete",
    "--delete-offsets",
    "--reset-offsets",
    "--execute",
    "--start-offset",
];

/// truemirror does not authenticate, and does not know that the simulated brokers map its name.
const PRINTED_PRINCIPAL: &str = "User:ANONYMOUS";

pub(super) struct Command {
    tool: String,
    /// Each flag with its value, which is empty if it has none.
    flags: Vec<(String, String)>,
}

pub(super) fn commands_in(text: &str) -> Vec<Command> {
    static TOOL: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"kafka-[a-z-]+\.sh").unwrap());

    // JSON and the log escape line breaks and quotes.
    let text = text.replace("\\n", "\n").replace("\\\"", "\"");
    let mut commands = Vec::new();
    for line in text.lines().filter(|line| line.contains("kafka-")) {
        let code = line.split("# ").next().unwrap();
        for tool in TOOL.find_iter(code) {
            commands.push(Command {
                tool: tool.as_str().to_owned(),
                flags: flags_at_start_of(&code[tool.end()..]),
            });
        }
    }
    commands
}

/// Applies the commands of `kafka-acls.sh` in a text to these ACLs.
pub(crate) fn change_acls_as_printed(text: &str, acls: &mut BTreeSet<AclRule>) {
    for command in commands_in(text) {
        command.change_acls(acls);
    }
}

/// Reads flags up to the first word that is neither a flag nor its value.
fn flags_at_start_of(mut text: &str) -> Vec<(String, String)> {
    // truemirror quotes each value that has other characters, or that ends with punctuation.
    static FLAG: LazyLock<Regex> = LazyLock::new(|| {
        let value = r#"['"](?<quoted>[^'"]*)['"]|(?<plain>\w(?:[\w:.@/-]*[\w@/-])?)"#;
        Regex::new(&format!("^ (?:abort )?(?<flag>--[a-z-]+)(?: (?:{value}))?")).unwrap()
    });

    let mut flags = Vec::new();
    while let Some(found) = FLAG.captures(text) {
        let value = found.name("quoted").or_else(|| found.name("plain"));
        let value = value.map_or("", |value| value.as_str());
        flags.push((found["flag"].to_owned(), value.to_owned()));
        text = &text[found[0].len()..];
    }
    flags
}

impl Command {
    fn values(&self, flag: &str) -> impl Iterator<Item = &str> {
        let flags = self.flags.iter().filter(move |(name, _)| name == flag);
        flags.map(|(_, value)| value.as_str())
    }

    fn has(&self, flag: &str) -> bool {
        self.values(flag).next().is_some()
    }

    pub(super) fn is_for(&self, servers: &[String]) -> bool {
        let mut named = self.values("--bootstrap-server");
        named.any(|named| servers.iter().any(|server| server == named))
    }

    /// True if the command changes the topic, the group or the user of this name.
    pub(super) fn changes(&self, name: &str) -> bool {
        // `kafka-topics.sh` takes a regular expression, and other tools take `TOPIC:PARTITION`.
        let is_named = |value: &str| {
            let pattern = value.split(':').next().unwrap();
            Regex::new(&format!("^(?:{pattern})$")).is_ok_and(|pattern| pattern.is_match(name))
        };
        let mut targets = ["--topic", "--group", "--entity-name"]
            .into_iter()
            .flat_map(|flag| self.values(flag));

        CHANGES.iter().any(|flag| self.has(flag))
            && (self.has("--all-groups") || targets.any(is_named))
    }

    pub(super) fn change_acls(&self, acls: &mut BTreeSet<AclRule>) {
        if self.tool != "kafka-acls.sh" {
            return;
        }

        let rules = self.rules();
        if self.has("--add") {
            assert!(!rules.is_empty(), "`{self}` is not understood");
            acls.extend(rules);
        } else if self.has("--remove") {
            assert!(!rules.is_empty(), "`{self}` is not understood");
            acls.retain(|rule| !rules.contains(rule));
        }
    }

    fn rules(&self) -> Vec<AclRule> {
        let mut resources = Vec::new();
        for (flag, kind) in [
            ("--topic", ResourceType::Topic),
            ("--group", ResourceType::Group),
            ("--transactional-id", ResourceType::TransactionalId),
        ] {
            resources.extend(self.values(flag).map(|name| (kind, name)));
        }
        if self.has("--cluster") {
            resources.push((ResourceType::Cluster, CLUSTER_NAME));
        }

        let allowed = self.values("--allow-principal");
        let denied = self.values("--deny-principal");
        let principals = allowed
            .map(|principal| (principal, Permission::Allow))
            .chain(denied.map(|principal| (principal, Permission::Deny)));
        let pattern = self.values("--resource-pattern-type").next();
        let pattern_type = PatternType::from_name(pattern.unwrap_or("literal")).unwrap();

        let mut rules = Vec::new();
        for (principal, permission) in principals {
            let principal = principal.replace(PRINTED_PRINCIPAL, TRUEMIRROR);
            for operation in self.values("--operation").map(operation_named) {
                rules.extend(resources.iter().map(|resource| AclRule {
                    pattern_type,
                    permission,
                    ..allow(&principal, operation, *resource)
                }));
            }
        }
        rules
    }
}

fn operation_named(name: &str) -> Operation {
    let mut operations = Operation::ALL.iter().copied();
    let operation = operations.find(|operation| format!("{operation:?}") == name);
    operation.unwrap_or_else(|| panic!("kafka-acls.sh has no operation {name}"))
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.tool)?;
        for (flag, value) in &self.flags {
            write!(f, " {}", format!("{flag} {value}").trim_end())?;
        }
        Ok(())
    }
}

#[test]
fn commands_are_found_in_prose_and_json_but_not_in_comments() {
    let text = r#"grant it: kafka-acls.sh --add --topic '*'; or run kafka-topics.sh --delete --topic a.
        # kafka-acls.sh --add --group commented
        "remedy": "first:\n# kafka-acls.sh --add --cluster\nkafka-acls.sh --remove --group b", "#;

    let commands = Vec::from_iter(commands_in(text).iter().map(Command::to_string));
    assert_eq!(
        commands,
        [
            "kafka-acls.sh --add --topic *",
            "kafka-topics.sh --delete --topic a",
            "kafka-acls.sh --remove --group b"
        ]
    );
}
