//! Commands of Kafka's own tools, printed for operators. Must not run them, nor decide which rights are needed.

use crate::config::Security;
use crate::domain::address::Address;

/// Builds commands of Kafka's tools for one cluster.
pub(super) struct Tools {
    server: String,
    principal: String,
    /// Connections need TLS or a login.
    secured: bool,
}

impl Tools {
    /// For the cluster behind `servers`. `security` gives our principal.
    pub(super) fn new(servers: &[Address], security: &Security) -> Self {
        Self {
            server: servers.first().map(Address::to_string).unwrap_or_default(),
            principal: security.principal(),
            secured: security.tls.is_some() || security.sasl.is_some(),
        }
    }

    /// The start of a command: the tool and the address of the cluster.
    pub(super) fn command(&self, tool: &str) -> String {
        // The cluster's administrator has this file, truemirror does not.
        let more = if self.secured {
            " --command-config admin.properties"
        } else {
            ""
        };
        format!("{tool} --bootstrap-server {}{more}", self.server)
    }

    /// The command that grants operations; `resources` are its arguments, `--cluster`, or `--topic` or `--group` and a name.
    pub(super) fn grant(&self, operations: &[&str], resources: &[&str]) -> String {
        let (command, principal) = (self.command("kafka-acls.sh"), quoted(&self.principal));
        let mut words = vec![&*command, "--add", "--allow-principal", &principal];
        words.extend(operations.iter().flat_map(|name| ["--operation", name]));
        words.extend(resources);
        words.join(" ")
    }

    /// The command that grants operations on several resources. `kind` is `--topic` or `--group`.
    pub(super) fn grant_each(
        &self,
        operations: &[&str],
        kind: &str,
        names: &[impl AsRef<str>],
    ) -> String {
        let resources = names.iter().flat_map(|name| [kind, name.as_ref()]);
        self.grant(operations, &resources.collect::<Vec<_>>())
    }

    /// The command that removes the ACL of `read_only = "acl"` from a topic.
    pub(super) fn allow_writes(&self, topic: &str) -> String {
        let command = self.command("kafka-acls.sh");
        format!(
            "{command} --remove --force --deny-principal 'User:*' --operation Write --topic {topic}"
        )
    }
}

/// Quotes a word for the shell.
fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.:@/".contains(c);
    if word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Login, Sasl, SecretSource};

    #[test]
    fn commands_name_our_principal() {
        let server = "b:9092".parse::<Address>().unwrap();
        let tools = |security: &Security| Tools::new(std::slice::from_ref(&server), security);
        assert_eq!(
            tools(&Security::default()).grant(&["Read", "Write"], &["--topic", "t"]),
            "kafka-acls.sh --bootstrap-server b:9092 --add --allow-principal User:ANONYMOUS --operation Read --operation \
             Write --topic t"
        );
        let login = Login {
            username: "o'hara at work".to_owned(),
            password: SecretSource::Env("PASSWORD".to_owned()),
        };
        let security = Security {
            sasl: Some(Sasl::Plain(login)),
            ..Default::default()
        };
        assert_eq!(
            tools(&security).grant(&["Alter"], &["--cluster"]),
            r"kafka-acls.sh --bootstrap-server b:9092 --command-config admin.properties --add --allow-principal 'User:o'\''hara at work' --operation Alter --cluster"
        );
    }
}
