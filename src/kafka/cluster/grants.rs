//! Formats every `kafka-acls.sh --add` command that truemirror prints (a *grant*).
//!
//! With `allow.everyone.if.no.acl.found=true`, the first ACL of a resource locks out all its other
//! clients. So a grant is a command only if its resources are proved to be *guarded*, meaning that
//! clients already need an ACL for them. Any other grant is a shell comment.
//!
//! A denial is such a proof: the resource has an ACL, or the cluster denies everything without one.

use truemirror_config::Scope;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::access::authorizer::{ALL_NAMES, Acls, CLUSTER_NAME, EVERYBODY};
use truemirror_domain::access::first_acls::is_first_acl;

use super::tools::{PREFIXED, Tools, in_prose, quoted};

/// The comment above the grants that could be the first ACL of a resource.
pub const FIRST_ACL_WARNING: [&str; 2] = [
    "# With allow.everyone.if.no.acl.found=true, the first ACL of a resource locks out all its \
     other clients.",
    "# Apply the following only if that setting is false, or together with ACLs for all those \
     clients:",
];

/// The maximum number of resources in one command, which keeps it below the size that a shell
/// accepts.
const RESOURCES_IN_COMMAND: usize = 500;

/// The types of resources on which truemirror or an application needs permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Topic,
    Group,
    TransactionalId,
    Cluster,
}

impl Kind {
    pub const ALL: [Self; 4] = [
        Self::Topic,
        Self::Group,
        Self::TransactionalId,
        Self::Cluster,
    ];

    /// The option of `kafka-acls.sh`.
    pub const fn flag(self) -> &'static str {
        match self {
            Self::Topic => "--topic",
            Self::Group => "--group",
            Self::TransactionalId => "--transactional-id",
            Self::Cluster => "--cluster",
        }
    }

    const fn resource_type(self) -> ResourceType {
        match self {
            Self::Topic => ResourceType::Topic,
            Self::Group => ResourceType::Group,
            Self::TransactionalId => ResourceType::TransactionalId,
            Self::Cluster => ResourceType::Cluster,
        }
    }
}

/// What an ACL applies to. A topic has the name that its own cluster knows, without a mirror's
/// topic prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclResource {
    pub kind: Kind,
    pub scope: Scope,
}

impl AclResource {
    pub const CLUSTER: Self = Self {
        kind: Kind::Cluster,
        scope: Scope::All,
    };

    const fn is_prefixed(&self) -> bool {
        matches!(self.scope, Scope::Prefix(_))
    }

    /// An ACL on this resource. Its principal and operation are arbitrary, because any ACL guards.
    fn any_acl(&self) -> AclRule {
        let name = match self.kind {
            Kind::Cluster => CLUSTER_NAME,
            _ => self.scope.name(),
        };
        AclRule {
            resource_type: self.kind.resource_type(),
            resource_name: name.into(),
            pattern_type: if self.is_prefixed() {
                PatternType::Prefixed
            } else {
                PatternType::Literal
            },
            principal: EVERYBODY.into(),
            host: ALL_NAMES.into(),
            operation: Operation::All,
            permission: Permission::Allow,
        }
    }

    /// A prefix ends with `*`, as in an IAM policy.
    fn in_words(&self) -> String {
        if self.kind == Kind::Cluster {
            return "the cluster".to_owned();
        }

        let ending = if self.is_prefixed() { "*" } else { "" };
        let name = in_prose(&format!("{}{ending}", self.scope.name()));
        format!("{} {name}", self.kind.flag().trim_start_matches('-'))
    }
}

/// The resources of a cluster that are proved to be guarded. By default there are none.
#[derive(Clone, Debug, Default)]
pub struct Guarded {
    is_everything: bool,
    acls: Acls,
}

impl Guarded {
    /// For a cluster that is proved to be closed, or for resources that it has just denied.
    pub fn everything() -> Self {
        Self {
            is_everything: true,
            ..Self::default()
        }
    }

    /// Adds a resource that has an ACL, or on which the cluster has denied an operation.
    pub fn add(&mut self, resource: &AclResource) {
        if !self.has(resource) {
            self.acls.insert(resource.any_acl());
        }
    }

    pub fn has(&self, resource: &AclResource) -> bool {
        self.is_everything || !is_first_acl(&resource.any_acl(), &self.acls)
    }
}

/// Who receives a grant.
#[derive(Clone, Copy, Debug)]
pub enum Recipient<'g> {
    Truemirror,
    /// The principal and the host of this ACL.
    Of(&'g AclRule),
    /// A user whose name the operator puts into this shell variable. The shell rejects the command
    /// until it is set.
    Variable(&'static str),
}

#[derive(Clone, Debug)]
pub struct Grant<'g> {
    pub recipient: Recipient<'g>,
    pub operations: Vec<&'g str>,
    pub resources: Vec<AclResource>,
}

impl<'g> Grant<'g> {
    /// A grant to truemirror.
    pub fn new(operations: &[&'g str], resources: impl IntoIterator<Item = AclResource>) -> Self {
        Self {
            recipient: Recipient::Truemirror,
            operations: operations.to_vec(),
            resources: resources.into_iter().collect(),
        }
    }
}

impl Tools {
    /// The lines of a script for these grants: commands for the `guarded` resources, followed by
    /// comments for all others. With IAM no command grants anything, so the lines are instructions
    /// in words.
    pub fn grant_lines(&self, grants: &[Grant<'_>], guarded: &Guarded) -> Vec<String> {
        let mut lines = Vec::new();
        let mut first_acls = Vec::new();
        for grant in grants {
            let is_safe = |resource: &&AclResource| self.has_iam() || guarded.has(resource);
            let (safe, unproved): (Vec<_>, Vec<_>) = grant.resources.iter().partition(is_safe);
            lines.extend(self.commands(grant, &safe));
            first_acls.extend(self.commands(grant, &unproved));
        }

        if !first_acls.is_empty() {
            lines.extend(FIRST_ACL_WARNING.map(str::to_owned));
            lines.extend(first_acls.iter().map(|command| format!("# {command}")));
        }
        lines
    }

    /// [`Self::grant_lines`] for the end of a sentence. A comment always starts its own line.
    pub fn grant_text(&self, grant: Grant<'_>, guarded: &Guarded) -> String {
        let text = self.grant_lines(&[grant], guarded).join("\n");
        if text.starts_with('#') {
            return format!("\n{text}");
        }
        text
    }

    /// The grant for resources that may have no ACL yet. `arguments` name them as for
    /// `kafka-acls.sh`: `--cluster`, or a flag such as `--topic` before each name, and then
    /// [`PREFIXED`] if the names are prefixes.
    pub fn grant(&self, operations: &[&str], arguments: &[&str]) -> String {
        let grant = Grant::new(operations, self.resources(arguments));
        self.grant_text(grant, &Guarded::default())
    }

    /// Like [`Self::grant`], with the same `flag` before each name.
    pub fn grant_each(&self, operations: &[&str], flag: &str, names: &[impl AsRef<str>]) -> String {
        self.grant(operations, &with_flag(flag, names))
    }

    /// Like [`Self::grant`], but only for resources on which the cluster has denied an operation.
    pub fn grant_denied(&self, operations: &[&str], arguments: &[&str]) -> String {
        let grant = Grant::new(operations, self.resources(arguments));
        self.grant_text(grant, &Guarded::everything())
    }

    /// The end of a message about a denied request. See [`Self::grant_denied`].
    pub fn remedy(&self, operations: &[&str], arguments: &[&str]) -> String {
        let command = self.grant_denied(operations, arguments);
        format!("grant it on {}: {command}", self.name())
    }

    /// The resource of an ACL that was read from this cluster; `None` if it has no [`Kind`].
    pub fn resource_of(&self, rule: &AclRule) -> Option<AclResource> {
        let mut kinds = Kind::ALL.into_iter();
        let kind = kinds.find(|kind| kind.resource_type() == rule.resource_type)?;
        Some(self.resource(kind, &rule.resource_name, rule.pattern_type))
    }

    /// The resources that these ACLs of the cluster guard.
    pub fn guarded_by<'r>(&self, rules: impl IntoIterator<Item = &'r AclRule>) -> Guarded {
        let mut guarded = Guarded::default();
        for resource in rules.into_iter().filter_map(|rule| self.resource_of(rule)) {
            guarded.add(&resource);
        }
        guarded
    }

    pub fn resource(&self, kind: Kind, name: &str, pattern_type: PatternType) -> AclResource {
        let name = match kind {
            Kind::Cluster => return AclResource::CLUSTER,
            Kind::Topic => self.topic(name),
            Kind::Group | Kind::TransactionalId => name,
        };
        let scope = match (pattern_type, name) {
            (PatternType::Literal, ALL_NAMES) | (PatternType::Prefixed, "") => Scope::All,
            (PatternType::Literal, _) => Scope::Name(name.to_owned()),
            (PatternType::Prefixed, _) => Scope::Prefix(name.to_owned()),
        };
        AclResource { kind, scope }
    }

    fn resources(&self, arguments: &[&str]) -> Vec<AclResource> {
        let (pairs, pattern_type) = match arguments.strip_suffix(&PREFIXED) {
            Some(pairs) => (pairs, PatternType::Prefixed),
            None => (arguments, PatternType::Literal),
        };

        let resource = |pair: &[&str]| {
            let mut kinds = Kind::ALL.into_iter();
            let kind = kinds.find(|kind| pair.first() == Some(&kind.flag()))?;
            Some(self.resource(kind, pair.last()?, pattern_type))
        };
        pairs.chunks(2).filter_map(resource).collect()
    }

    /// As few commands as possible, because Kafka's tool takes seconds to start.
    fn commands(&self, grant: &Grant<'_>, resources: &[&AclResource]) -> Vec<String> {
        let (prefixed, literal): (Vec<&AclResource>, Vec<_>) = resources
            .iter()
            .partition(|resource| resource.is_prefixed());

        let chunks = literal.chunks(RESOURCES_IN_COMMAND);
        let chunks = chunks.chain(prefixed.chunks(RESOURCES_IN_COMMAND));
        chunks.map(|chunk| self.add_command(grant, chunk)).collect()
    }

    /// `resources` all have the same pattern type.
    fn add_command(&self, grant: &Grant<'_>, resources: &[&AclResource]) -> String {
        if self.has_iam() {
            let operations = grant.operations.join(", ");
            let resources = Vec::from_iter(resources.iter().map(|resource| resource.in_words()));
            let resources = resources.join(", ");
            return format!("allow {operations} on {resources} in the IAM policy");
        }

        let from_variable = |name: &str| format!("\"User:${{{name}:?}}\"");
        let principal = match (grant.recipient, self.own_principal()) {
            (Recipient::Truemirror, Some(name)) => quoted(&name),
            // Only the brokers know the principal.
            (Recipient::Truemirror, None) => from_variable("KAFKA_USER"),
            (Recipient::Of(rule), _) => quoted(&rule.principal),
            (Recipient::Variable(name), _) => from_variable(name),
        };

        let tool = self.command("kafka-acls.sh");
        let mut words = vec![format!("{tool} --add --allow-principal {principal}")];
        for operation in &grant.operations {
            words.push(format!("--operation {operation}"));
        }
        for AclResource { kind, scope } in resources {
            words.push(kind.flag().to_owned());
            if *kind != Kind::Cluster {
                words.push(quoted(scope.name()));
            }
        }
        if resources.iter().any(|resource| resource.is_prefixed()) {
            words.push(PREFIXED.join(" "));
        }
        if let Recipient::Of(rule) = grant.recipient
            && &*rule.host != ALL_NAMES
        {
            words.push(format!("--allow-host {}", quoted(&rule.host)));
        }
        words.join(" ")
    }
}

/// The arguments of `kafka-acls.sh` for several resources of one type.
pub fn with_flag<'a>(flag: &'a str, names: &'a [impl AsRef<str>]) -> Vec<&'a str> {
    let pairs = names.iter().flat_map(|name| [flag, name.as_ref()]);
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use truemirror_config::Security;
    use truemirror_domain::access::authorizer::example_rules;
    use truemirror_domain::side::Side;

    use super::*;
    use crate::cluster::ClusterOptions;
    use crate::network::dial::Secured;

    const START: &str = "kafka-acls.sh --bootstrap-server b:9092 --add --allow-principal \
                         User:ANONYMOUS --operation Read";

    fn tools(server: &str, keys: &str) -> Tools {
        let security = Security::parse("f", keys).unwrap();
        Tools::new(&ClusterOptions {
            secured: Secured::for_command(&security, "source", Duration::from_secs(1)),
            ..ClusterOptions::new(Side::Source, vec![server.to_owned()])
        })
    }

    #[test]
    fn commands_name_our_principal() {
        assert_eq!(
            tools("b:9092", "").grant_denied(&["Read", "Write"], &["--topic", "t"]),
            "kafka-acls.sh --bootstrap-server b:9092 --add --allow-principal User:ANONYMOUS \
             --operation Read --operation Write --topic t"
        );
        let login =
            "protocol = \"SASL_PLAINTEXT\"\nusername = \"o'hara at work\"\npassword_env = \"P\"";
        assert_eq!(
            tools("b:9092", login).grant_denied(&["Alter"], &["--cluster"]),
            r"kafka-acls.sh --bootstrap-server b:9092 --command-config admin-b-9092.properties --add --allow-principal 'User:o'\''hara at work' --operation Alter --cluster"
        );
        let token = "protocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \
                     \"OAUTHBEARER\"\noauth_token_file = \"t\"";
        assert_eq!(
            tools("[::1]:9092", token).grant_denied(&["Read"], &["--group", "*"]),
            "kafka-acls.sh --bootstrap-server '[::1]:9092' --command-config \
             admin---1-9092.properties --add --allow-principal \"User:${KAFKA_USER:?}\" \
             --operation Read --group '*'"
        );
    }

    #[test]
    fn with_iam_a_grant_is_an_instruction_to_change_the_policy() {
        let iam =
            "protocol = \"SASL_SSL\"\nsasl_mechanism = \"OAUTHBEARER\"\noauth_provider = \"aws\"";
        let tools = tools("b:9098", iam);
        for (resources, wanted) in [
            (vec!["--cluster"], "the cluster"),
            (vec!["--group", "g", "--group", "h"], "group g, group h"),
            ([["--topic", "p-"], PREFIXED].concat(), "topic p-*"),
        ] {
            assert_eq!(
                tools.grant(&["Describe", "Alter"], &resources),
                format!("allow Describe, Alter on {wanted} in the IAM policy")
            );
        }
    }

    #[test]
    fn a_grant_is_a_comment_unless_an_acl_already_covers_all_its_names() {
        let tools = tools("b:9092", "");
        for (existing, new, is_command) in [
            ("", "orders", false),
            ("other Read g:orders", "orders", false),
            ("other Read orders", "orders+", false),
            ("other Read orders+", "*", false),
            ("other Read orders", "orders", true),
            ("!other Write ord+", "orders+", true),
            ("other Read *", "*", true),
        ] {
            let guarded = tools.guarded_by(&example_rules(existing));
            let resource = tools.resource_of(&example_rules(&format!("we Read {new}"))[0]);
            let lines = tools.grant_lines(&[Grant::new(&["Read"], resource)], &guarded);

            let has_command = lines.iter().any(|line| !line.starts_with("# "));
            assert_eq!(has_command, is_command, "{new} after {existing:?}");
        }
    }

    #[test]
    fn a_grant_is_split_into_a_command_and_a_comment_with_the_reason() {
        let tools = tools("b:9092", "");
        let guarded = tools.guarded_by(&example_rules("other Read a"));
        let grant = Grant::new(
            &["Read"],
            tools.resources(&["--topic", "a", "--topic", "b"]),
        );

        let [reason, when] = FIRST_ACL_WARNING;
        assert_eq!(
            tools.grant_text(grant, &guarded),
            format!("{START} --topic a\n{reason}\n{when}\n# {START} --topic b")
        );
        assert_eq!(
            tools.grant(&["Read"], &["--cluster"]),
            format!("\n{reason}\n{when}\n# {START} --cluster")
        );
    }
}
