//! The findings about applications that could not work at the destination: their ACLs and SCRAM
//! users. Must not compare ACLs: `domain::failover::rights` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, ResourceType};
use truemirror_domain::failover::rights::{Client, Rights};
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::topics::read_only;
use truemirror_kafka::cluster::tools::{PREFIXED, in_prose};

use crate::Finding;
use crate::Severity::{Note, Obstacle, Task};
use crate::clusters::{Access, ClusterFacts};
use crate::view::MirrorView;
use crate::words::{TOPICS_IN_COMMAND, in_words};

const ON_PURPOSE: &str = "If that is on purpose, add the principal to \
                          mirror.acls.ignore_principals, or switch with --ignore-rights";

/// The applications, by principal.
type Clients = BTreeMap<Arc<str>, Client>;

impl MirrorView<'_> {
    pub(crate) async fn rights_findings(&self, topics: &BTreeSet<Arc<str>>) -> Vec<Finding> {
        if topics.is_empty() || self.source.listing.is_none() {
            return Vec::new();
        }

        let access = match (&self.source.access, &self.destination.access) {
            (Ok(source), Ok(destination)) => BySide {
                source,
                destination,
            },
            (Err(error), _) => return vec![hidden_acls(self.source, error)],
            (_, Err(error)) => return vec![hidden_acls(self.destination, error)],
        };
        match &access.source.acls {
            Some(source_acls) => self.compare_rights(topics, source_acls, access).await,
            None => Vec::from_iter(self.unknown_principals(access)),
        }
    }

    fn unknown_principals(&self, access: BySide<&Access>) -> Option<Finding> {
        if !may_refuse_unknown_principals(access) {
            return None;
        }

        let source = self.source.name;
        let destination = self.destination.name;
        Some(not_compared(
            &format!("{source} has no authorizer, so their principals are unknown"),
            format!("make sure that each application has its user and its ACLs at {destination}"),
        ))
    }

    async fn compare_rights(
        &self,
        topics: &BTreeSet<Arc<str>>,
        source_acls: &BTreeSet<AclRule>,
        access: BySide<&Access>,
    ) -> Vec<Finding> {
        // The fences of the mirrors say nothing about the rights of an application.
        let fences = BySide {
            source: recorded_fences(self.pair_states, Some(self.states)),
            destination: recorded_fences(Some(self.states), self.pair_states),
        };
        let filter = &self.inspector.mirror.acls.filter;
        let destination_acls = access.destination.acls.as_ref();
        let AclComparison {
            mut clients,
            destination_rights,
        } = AclComparison::of(
            source_acls,
            destination_acls,
            &fences,
            |rule| filter.matches(rule),
            topics,
        );
        self.keep_applications(&mut clients, source_acls);

        let mut findings = Vec::from_iter(self.missing_logins(&clients, access));
        let is_unrecorded =
            |fence: &AclRule| source_acls.contains(fence) && !fences.source.contains(fence);
        findings.extend(self.old_fences(topics, is_unrecorded).await);

        clients.retain(|_, client| !client.missing.is_empty());
        let (Some(destination_rights), Some(mut finding)) =
            (destination_rights, self.missing_acls(&clients))
        else {
            return findings;
        };

        // The record of a write fence can be lost with its cluster.
        let is_unrecorded = |fence: &AclRule| {
            destination_acls.is_some_and(|acls| acls.contains(fence))
                && !fences.destination.contains(fence)
        };
        if let Some(remedy) = self.fence_remedy(&finding.topics, is_unrecorded) {
            finding.remedy = remedy;
        }

        let is_surely_refused = |client: &Client| is_refused_by_an_acl(client, &destination_rights);
        if !clients.values().any(is_surely_refused) && self.destination.may_allow_everyone().await {
            finding.severity = Note;
            finding.text += ", unless allow.everyone.if.no.acl.found is true there";
        }
        findings.push(finding);
        findings
    }

    /// Drops truemirror itself, and the principals that the operator ignores.
    fn keep_applications(&self, clients: &mut Clients, source_acls: &BTreeSet<AclRule>) {
        let own_principal = self.source.cluster.tools().own_principal();
        let ignored = &self.inspector.mirror.acls.ignore_principals;

        // Brokers can map truemirror's login to another principal. An ACL that names the state
        // topic gives that principal away, because no application needs one.
        let state_topic_users: BTreeSet<_> = source_acls
            .iter()
            .filter(|rule| *rule.resource_name == *self.inspector.state_topic)
            .map(|rule| &rule.principal)
            .collect();

        clients.retain(|principal, _| {
            own_principal.as_deref() != Some(principal)
                && !state_topic_users.contains(principal)
                && !ignored.matches(principal)
        });
    }

    /// The remedy if one of these topics has a fence at the destination that no mirror knows.
    fn fence_remedy(
        &self,
        topics: &[String],
        is_unrecorded: impl Fn(&AclRule) -> bool,
    ) -> Option<String> {
        let is_fenced = |topic: &&String| is_unrecorded(&read_only::rule(&topic.as_str().into()));
        let fenced: Vec<_> = topics
            .iter()
            .filter(is_fenced)
            .take(TOPICS_IN_COMMAND)
            .collect();
        if fenced.is_empty() {
            return None;
        }

        let command = self
            .destination
            .cluster
            .tools()
            .allow_writes_to_each(&fenced);
        Some(format!(
            "no mirror knows the ACL that denies Write to all users. {ON_PURPOSE}; else remove it: \
             {command}"
        ))
    }

    /// A write fence whose record was lost with its cluster outlives its topic, and denies writes
    /// to the next topic of this name. A topic with records can be closed on purpose.
    async fn old_fences(
        &self,
        topics: &BTreeSet<Arc<str>>,
        is_unrecorded: impl Fn(&AclRule) -> bool,
    ) -> Option<Finding> {
        self.pairing?;

        let mut fenced: Vec<_> = topics
            .iter()
            .filter(|name| is_unrecorded(&read_only::rule(name)))
            .cloned()
            .collect();
        let ends = self.source.high_watermarks(&fenced).await;
        fenced.retain(|name| {
            ends.get(name)
                .is_some_and(|ends| ends.values().all(|end| *end == 0))
        });
        let first_topics = fenced.chunks(TOPICS_IN_COMMAND).next()?;

        let text = format!(
            "{} denies all users Write on the empty {}, and no mirror knows this ACL",
            self.source.name,
            in_words(&fenced)
        );
        let command = self
            .source
            .cluster
            .tools()
            .allow_writes_to_each(first_topics);
        let remedy = format!("remove it: {command}");
        Some(Finding::new(Task, Code::RightsMissing, text, remedy).about(fenced))
    }

    /// Each of these clients misses a right.
    fn missing_acls(&self, clients: &Clients) -> Option<Finding> {
        let first_missing = clients.values().next()?.missing.first()?;
        let grant = self.grant_command(first_missing);

        let source = self.source.name;
        let destination = self.destination.name;
        let names: Vec<_> = clients.keys().map(|name| in_prose(name)).collect();
        let count: usize = clients.values().map(|client| client.missing.len()).sum();
        let text = format!(
            "{} cannot work at {destination}, which lacks or denies {count} of the rights at \
             {source}",
            abridged(&names, 5)
        );
        let remedy = format!(
            "copy the ACLs with include = [\"*\"] in [mirror.acls], or grant each, first: \
             {grant}; remove an ACL that denies it. {ON_PURPOSE}"
        );

        let topics: BTreeSet<_> = clients
            .values()
            .flat_map(|client| &client.refused)
            .collect();
        Some(Finding::new(Obstacle, Code::RightsMissing, text, remedy).about(topics))
    }

    /// The command that creates this ACL at the destination.
    fn grant_command(&self, acl: &AclRule) -> String {
        let flag = match acl.resource_type {
            ResourceType::Group => "--group",
            ResourceType::TransactionalId => "--transactional-id",
            _ => "--topic",
        };
        let mut resource = vec![flag, &acl.resource_name];
        if acl.pattern_type == PatternType::Prefixed {
            resource.extend(PREFIXED);
        }
        let operation = if acl.operation == Operation::Read {
            "Read"
        } else {
            "Write"
        };

        self.destination
            .cluster
            .tools()
            .with_names(Some(acl.principal.to_string()), None)
            .grant(&[operation], &resource)
    }

    fn missing_logins(&self, clients: &Clients, access: BySide<&Access>) -> Option<Finding> {
        let mut users = Vec::new();
        let mut topics = BTreeSet::new();
        for (principal, client) in clients {
            if let Some(user) = principal.strip_prefix("User:")
                && lacks_login(access, user)
            {
                users.push(in_prose(user));
                topics.extend(&client.topics);
            }
        }
        if users.is_empty() {
            return None;
        }

        let destination = self.destination.name;
        let text = format!(
            "{destination} lacks the SCRAM credentials of {}",
            abridged(&users, 5)
        );
        let remedy = format!("create the users; truemirror plan prints the commands. {ON_PURPOSE}");
        Some(Finding::new(Obstacle, Code::RightsMissing, text, remedy).about(topics))
    }
}

/// What the applications of some topics may do at the source, and not at the destination.
struct AclComparison<'r> {
    clients: Clients,
    /// The rights after a switch; `None` if the destination has no authorizer.
    destination_rights: Option<Rights<'r>>,
}

impl<'r> AclComparison<'r> {
    /// Leaves out the `fences` of each cluster. `is_copied` selects the ACLs that the mirror
    /// copies.
    fn of(
        source_acls: &'r BTreeSet<AclRule>,
        destination_acls: Option<&'r BTreeSet<AclRule>>,
        fences: &'r BySide<BTreeSet<AclRule>>,
        is_copied: impl Fn(&AclRule) -> bool,
        topics: &BTreeSet<Arc<str>>,
    ) -> Self {
        let source_rules = || source_acls.difference(&fences.source);
        let source_rights = Rights::new(source_rules());

        // A switch first copies the selected ACLs, so they count at the destination.
        let destination_rights = destination_acls.map(|acls| {
            let copied = source_rules().filter(|rule| is_copied(rule));
            Rights::new(acls.difference(&fences.destination).chain(copied))
        });

        Self {
            clients: source_rights.clients(destination_rights.as_ref(), topics),
            destination_rights,
        }
    }
}

fn not_compared(reason: &str, remedy: String) -> Finding {
    let text = format!("the rights of applications are not compared: {reason}");
    Finding::new(Note, Code::NotChecked, text, remedy)
}

fn hidden_acls(facts: &ClusterFacts<'_>, error: &str) -> Finding {
    let tools = facts.cluster.tools();
    let grant = tools.grant(&["Describe"], &["--cluster"]);
    let finding = not_compared(
        &format!("{} does not show its ACLs: {error}", facts.name),
        format!("compare them yourself, or {grant}"),
    );
    Finding {
        grantee: tools.grantee(),
        ..finding
    }
}

/// The ACLs of a cluster that deny Write only until a stop. `own_states` is the state topic of that
/// cluster, and `other_states` that of the other one.
fn recorded_fences(
    own_states: Option<&ReadModel>,
    other_states: Option<&ReadModel>,
) -> BTreeSet<AclRule> {
    let mut rules = other_states
        .cloned()
        .unwrap_or_default()
        .fence_rules(own_states);

    let records = own_states.map(ReadModel::topics_of_all).unwrap_or_default();
    let denied = records.iter().filter(|(_, record)| record.write_denied);
    rules.extend(denied.map(|(name, _)| read_only::rule(name)));
    rules
}

/// True if a resource that the client may not use has an ACL. Brokers then refuse the client,
/// whatever `allow.everyone.if.no.acl.found` says.
fn is_refused_by_an_acl(client: &Client, rights: &Rights<'_>) -> bool {
    let is_guarded = |rule: &AclRule| rights.guards(rule.resource_type, &rule.resource_name);
    let is_guarded_topic = |topic: &Arc<str>| {
        rights.guards(ResourceType::Topic, topic)
            && client.missing.iter().any(|rule| rule.is_about_topic(topic))
    };
    client.missing.iter().any(is_guarded) || client.refused.iter().any(is_guarded_topic)
}

/// True if the destination may refuse a client of a source that has no authorizer.
fn may_refuse_unknown_principals(access: BySide<&Access>) -> bool {
    let mut users = access.source.users.iter().flat_map(BTreeMap::keys);
    access.destination.acls.is_some() || users.any(|user| lacks_login(access, user))
}

/// True if the user has SCRAM credentials at the source, and none of these mechanisms at the
/// destination. False if a cluster hides its users.
fn lacks_login(access: BySide<&Access>, user: &str) -> bool {
    let (Some(source_users), Some(destination_users)) =
        (&access.source.users, &access.destination.users)
    else {
        return false;
    };
    let Some(at_source) = source_users.get(user) else {
        return false;
    };

    let mut at_destination = destination_users.get(user).into_iter().flatten();
    !at_destination.any(|mechanism| at_source.contains(mechanism))
}

#[cfg(test)]
mod tests {
    use truemirror_domain::access::acls::Permission;

    use super::*;

    const SHA_256: &str = "SCRAM-SHA-256";
    const SHA_512: &str = "SCRAM-SHA-512";

    /// A cluster without an authorizer, at which `billing` has these mechanisms.
    fn with_user(mechanisms: &[&'static str]) -> Access {
        let user = (!mechanisms.is_empty()).then(|| ("billing".into(), mechanisms.to_vec()));
        Access {
            acls: None,
            users: Some(user.into_iter().collect()),
        }
    }

    fn hiding_users() -> Access {
        Access {
            acls: None,
            users: None,
        }
    }

    #[test]
    fn a_user_needs_one_of_its_mechanisms_at_the_destination() {
        let cases = [
            (with_user(&[SHA_256]), with_user(&[]), true),
            (with_user(&[SHA_256]), with_user(&[SHA_512]), true),
            (with_user(&[SHA_256, SHA_512]), with_user(&[SHA_512]), false),
            (with_user(&[]), with_user(&[]), false),
            (hiding_users(), with_user(&[]), false),
            (with_user(&[SHA_256]), hiding_users(), false),
        ];
        for (row, (source, destination, expected)) in cases.iter().enumerate() {
            let access = BySide {
                source,
                destination,
            };
            assert_eq!(lacks_login(access, "billing"), *expected, "row {row}");
            assert_eq!(
                may_refuse_unknown_principals(access),
                *expected,
                "row {row}"
            );
        }
    }

    #[test]
    fn a_destination_with_an_authorizer_may_refuse_the_clients_of_a_source_without_one() {
        let destination = &Access {
            acls: Some(BTreeSet::new()),
            users: None,
        };
        let source = &hiding_users();
        assert!(may_refuse_unknown_principals(BySide {
            source,
            destination
        }));
    }

    fn fence() -> AclRule {
        read_only::rule(&"orders".into())
    }

    fn may_write(user: &str) -> AclRule {
        AclRule {
            principal: format!("User:{user}").into(),
            permission: Permission::Allow,
            ..fence()
        }
    }

    /// The ACLs around the topic `orders`, to which `billing` may write at the source.
    #[derive(Debug, Default)]
    struct Acls {
        more_at_source: Vec<AclRule>,
        destination: Option<Vec<AclRule>>,
        recorded_fences: BySide<BTreeSet<AclRule>>,
        are_copied: bool,
    }

    impl Acls {
        fn at_destination(rules: &[AclRule]) -> Self {
            Self {
                destination: Some(rules.to_vec()),
                ..Self::default()
            }
        }

        fn outcome_for_billing(self) -> &'static str {
            let mut source = BTreeSet::from_iter(self.more_at_source);
            source.insert(may_write("billing"));
            let destination = self.destination.map(BTreeSet::from_iter);
            let topics = BTreeSet::from(["orders".into()]);

            let comparison = AclComparison::of(
                &source,
                destination.as_ref(),
                &self.recorded_fences,
                |_| self.are_copied,
                &topics,
            );
            match (
                comparison.clients.get("User:billing"),
                &comparison.destination_rights,
            ) {
                (None, _) => "no client",
                (Some(client), _) if client.missing.is_empty() => "works",
                (Some(client), Some(rights)) if is_refused_by_an_acl(client, rights) => "refused",
                (Some(_), _) => "depends on the brokers' default",
            }
        }
    }

    #[test]
    fn acls_are_compared_as_they_would_be_after_a_switch() {
        let billing = || may_write("billing");
        let fenced_destination = || Acls::at_destination(&[billing(), fence()]);
        let fenced_source = || Acls {
            more_at_source: vec![fence()],
            ..Acls::at_destination(&[])
        };
        let at_source = BySide {
            source: BTreeSet::from([fence()]),
            destination: BTreeSet::new(),
        };
        let at_destination = at_source.clone().reversed();

        let cases = [
            (Acls::default(), "works"),
            (Acls::at_destination(&[billing()]), "works"),
            (Acls::at_destination(&[]), "depends on the brokers' default"),
            (Acls::at_destination(&[may_write("shop")]), "refused"),
            (
                Acls {
                    are_copied: true,
                    ..Acls::at_destination(&[])
                },
                "works",
            ),
            (fenced_destination(), "refused"),
            (
                Acls {
                    recorded_fences: at_destination,
                    ..fenced_destination()
                },
                "works",
            ),
            (fenced_source(), "no client"),
            (
                Acls {
                    recorded_fences: at_source,
                    are_copied: true,
                    ..fenced_source()
                },
                "works",
            ),
        ];
        for (row, (acls, expected)) in cases.into_iter().enumerate() {
            assert_eq!(acls.outcome_for_billing(), expected, "row {row}");
        }
    }
}
