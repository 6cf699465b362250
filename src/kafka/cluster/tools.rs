//! Formats commands for Kafka's command-line tools, such as `kafka-acls.sh`, that an operator can
//! paste into a shell. Error messages use them as remedies, and truemirror never runs them.
//! `grants` has those that grant a permission.

use std::sync::Arc;

use truemirror_domain::gate::Clearance;
use truemirror_domain::side::Side;
use truemirror_domain::types::TopicPartition;

use crate::cluster::{Cluster, ClusterOptions};
use crate::network::dial::Secured;

/// The last arguments of a grant whose names are prefixes.
pub const PREFIXED: [&str; 2] = ["--resource-pattern-type", "prefixed"];

/// Builds commands of Kafka's tools for one cluster.
#[derive(Clone, Debug)]
pub struct Tools {
    side: Side,
    /// See [`ClusterOptions::name`].
    name: String,
    server: String,
    /// The administrator's client properties file, if connections need TLS or authentication.
    admin_file: Option<String>,
    /// The credentials that determine the principal in grants.
    login: Secured,
    /// Replaces the principal of `login`.
    principal: Option<String>,
}

/// Who receives the permission that a command grants: one principal on one cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grantee {
    server: Box<str>,
    /// `None` if only the brokers know it.
    principal: Option<String>,
}

impl Cluster {
    /// The commands for this cluster and our principal.
    pub fn tools(&self) -> Tools {
        Tools::new(self.options())
    }
}

impl Tools {
    pub fn new(options: &ClusterOptions) -> Self {
        let server = options.bootstrap_servers.first();
        let server = server.cloned().unwrap_or_default();
        let label = options.secured.label.as_ref();
        let admin_file = admin_file(label.and_then(|label| label.name.as_deref()), &server);
        let is_secured = !options.secured.is_plaintext();
        Self {
            side: options.side,
            name: options.name().to_owned(),
            server,
            admin_file: is_secured.then_some(admin_file),
            login: options.secured.clone(),
            principal: None,
        }
    }

    /// For a cluster at `b:9092` without TLS or authentication.
    #[cfg(any(test, feature = "testing"))]
    pub fn example(side: Side) -> Self {
        Self::new(&ClusterOptions::new(side, vec!["b:9092".to_owned()]))
    }

    /// Uses the principal of other credentials.
    pub fn with_login(self, login: Secured) -> Self {
        Self { login, ..self }
    }

    /// Uses a principal and an admin properties file that the operator has specified.
    pub fn with_names(self, principal: Option<String>, admin_file: Option<String>) -> Self {
        Self {
            principal,
            admin_file: admin_file.or(self.admin_file),
            ..self
        }
    }

    pub const fn side(&self) -> Side {
        self.side
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn server(&self) -> &str {
        &self.server
    }

    pub fn admin_file(&self) -> Option<&str> {
        self.admin_file.as_deref()
    }

    /// Our principal as the brokers see it, assuming that they have no principal mapping rules.
    /// `None` if only they know it.
    pub fn own_principal(&self) -> Option<String> {
        self.principal.clone().or_else(|| self.login.principal())
    }

    /// Who receives the permissions of [`Self::grant`]. `None` with IAM, where no command can grant
    /// them.
    pub fn grantee(&self) -> Option<Arc<Grantee>> {
        let grantee = Grantee {
            server: self.server.as_str().into(),
            principal: self.own_principal(),
        };
        (!self.has_iam()).then(|| Arc::new(grantee))
    }

    /// True if our permissions come from an IAM policy.
    pub const fn has_iam(&self) -> bool {
        self.login.has_iam()
    }

    /// Translates the name of a mirrored topic to its name on this cluster. A mirror can add a
    /// prefix to topic names at the destination, and truemirror uses the prefixed names internally.
    /// So for a source cluster, this removes the prefix.
    pub fn topic<'n>(&self, name: &'n str) -> &'n str {
        self.login.view.prefix().at_source(name)
    }

    /// The start of a command: the tool and its connection to the cluster.
    pub fn command(&self, tool: &str) -> String {
        let start = format!("{tool} --bootstrap-server {}", quoted(&self.server));
        match &self.admin_file {
            Some(file) => format!("{start} --command-config {}", quoted(file)),
            None => start,
        }
    }

    /// The command about the configs of a topic. `action` is `--describe` or `--alter`.
    pub fn topic_configs(&self, action: &str, topic: &str) -> String {
        let command = self.command("kafka-configs.sh");
        let topic = quoted(self.topic(topic));
        format!("{command} {action} --entity-type topics --entity-name {topic}")
    }

    /// The command that deletes these topics. The tool takes a regular expression.
    pub fn delete_topics(&self, topics: &[impl AsRef<str>], _: Clearance) -> String {
        let patterns: Vec<String> = topics
            .iter()
            .map(|topic| topic.as_ref().replace('.', "[.]"))
            .collect();
        let tool = self.command("kafka-topics.sh");
        format!("{tool} --delete --topic {}", quoted(&patterns.join("|")))
    }

    /// The command that shows the partitions of a topic.
    pub fn describe_topic(&self, topic: &str) -> String {
        let command = self.command("kafka-topics.sh");
        format!("{command} --describe --topic {}", quoted(self.topic(topic)))
    }

    /// The command that aborts the transaction that begins at this offset.
    pub fn abort_transaction(&self, name: &TopicPartition, start_offset: i64) -> String {
        format!(
            "{} abort --topic {} --partition {} --start-offset {start_offset}",
            self.command("kafka-transactions.sh"),
            quoted(self.topic(&name.topic)),
            name.partition
        )
    }

    /// The command that removes the ACL that denies Write to all users from each topic.
    pub fn allow_writes_to_each(&self, topics: &[impl AsRef<str>]) -> String {
        let topics: Vec<String> = topics
            .iter()
            .map(|name| quoted(self.topic(name.as_ref())))
            .collect();
        format!(
            "{} --remove --force --deny-principal 'User:*' --operation Write --topic {}",
            self.command("kafka-acls.sh"),
            topics.join(" --topic ")
        )
    }
}

/// The name of the administrator's client properties file. It is derived from the cluster's name or
/// address, never from its role as "source" or "destination". The roles swap in a failback, so the
/// same file name would then send the password of one cluster to the other.
pub fn admin_file(cluster_name: Option<&str>, server: &str) -> String {
    match cluster_name {
        Some(name) => format!("{name}-admin.properties"),
        None => {
            let address = server.replace(['[', ']'], "").replace(':', "-");
            format!("admin-{address}.properties")
        }
    }
}

/// Formats a name for use in a message. truemirror's status page recognizes commands in messages
/// and offers them to the operator, and any client can choose the name of its group. So a name that
/// could pass for a command is put in double quotes, because the page never treats quoted text as a
/// command.
pub fn in_prose(name: &str) -> String {
    if name.chars().all(|c| c.is_ascii_graphic() && c != '"') {
        return name.to_owned();
    }
    format!("{name:?}")
}

/// Quotes a word for the shell.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.:@/".contains(c);
    // A dot or a colon at the end of a message would look like punctuation.
    if !word.is_empty() && word.chars().all(plain) && !word.ends_with(['.', ':']) {
        return word.to_owned();
    }

    // A terminal interprets a pasted control character even inside quotes, which could erase the
    // opening quote.
    if word.contains(char::is_control) {
        let escaped = word.bytes().map(|byte| match char::from(byte) {
            c if plain(c) => c.to_string(),
            _ => format!("\\{byte:03o}"),
        });
        return format!("$'{}'", escaped.collect::<String>());
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_message_cannot_pass_for_a_command() {
        for (name, wanted) in [
            ("billing.v1", "billing.v1"),
            ("truemirror stop --all", "\"truemirror stop --all\""),
            ("a\"b\n", r#""a\"b\n""#),
        ] {
            assert_eq!(in_prose(name), wanted);
        }
    }

    #[test]
    fn a_quoted_name_is_a_single_shell_word() {
        for (word, wanted) in [
            ("orders.v1", "orders.v1"),
            ("orders.diverged.", "'orders.diverged.'"),
            ("", "''"),
            ("a b;$(c)", "'a b;$(c)'"),
            ("a\u{15}b'\n", r"$'a\025b\047\012'"),
        ] {
            assert_eq!(quoted(word), wanted);
        }
    }
}
