//! The findings about applications that could not work at the destination: their ACLs and SCRAM
//! users. Must not compare ACLs: `domain::failover::rights` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, ResourceType};
use truemirror_domain::failover::rights::{Client, Rights};
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::topics::read_only::rule;
use truemirror_kafka::cluster::tools::{PREFIXED, in_prose};
use truemirror_kafka::offsets::OffsetKind;

use crate::Finding;
use crate::Severity::{Note as Unchecked, Obstacle, Task};
use crate::clusters::Access;
use crate::direction::{Direction, IN_COMMAND, in_words};

const ON_PURPOSE: &str = "If that is on purpose, add the principal to \
                          mirror.acls.ignore_principals, or switch with --ignore-rights";

/// The ACLs at the cluster with the state topic `here` that deny Write only until a stop.
fn fences(here: Option<&ReadModel>, there: Option<&ReadModel>) -> BTreeSet<AclRule> {
    let mut rules = there.cloned().unwrap_or_default().fence_rules(here);
    let topics = here.map(ReadModel::topics_of_all).unwrap_or_default();
    rules.extend(
        topics
            .iter()
            .filter(|(_, record)| record.write_denied)
            .map(|(name, _)| rule(name)),
    );
    rules
}

impl Direction<'_> {
    pub(crate) async fn of_rights(&self, topics: &BTreeSet<Arc<str>>) -> Vec<Finding> {
        let unchecked = |why: String, remedy: String| {
            vec![Finding::new(
                Unchecked,
                Code::NotChecked,
                format!("the rights of applications are not compared: {why}"),
                remedy,
            )]
        };
        let (source, destination) =
            match [self.source, self.destination].map(|seen| (seen, &seen.access)) {
                _ if topics.is_empty() || self.source.listing.is_none() => return Vec::new(),
                [(_, Ok(source)), (_, Ok(destination))] => (source, destination),
                [(seen, Err(error)), _] | [_, (seen, Err(error))] => {
                    let grant = seen.cluster.tools().grant(&["Describe"], &["--cluster"]);
                    return unchecked(
                        format!("{} does not show its ACLs: {error}", seen.name),
                        format!("compare them yourself, or {grant}"),
                    );
                }
            };
        let Some(acls) = &source.acls else {
            let lacks_user = source
                .users
                .iter()
                .flatten()
                .any(|(user, _)| lacks_login(source, destination, user));
            let why = format!(
                "{} has no authorizer, so their principals are unknown",
                self.source.name
            );
            let remedy = format!(
                "make sure that each application has its user and its ACLs at {}",
                self.destination.name
            );
            return if destination.acls.is_some() || lacks_user {
                unchecked(why, remedy)
            } else {
                Vec::new()
            };
        };
        let at_source = fences(self.other_states, Some(self.states));
        let at_destination = fences(Some(self.states), self.other_states);
        let here = Rights::new(acls.difference(&at_source));
        // A switch first copies the selected ACLs.
        let copied = acls
            .difference(&at_source)
            .filter(|rule| self.inspector.mirror.acls.filter.matches(rule));
        let there = destination
            .acls
            .as_ref()
            .map(|all| Rights::new(all.difference(&at_destination).chain(copied)));
        let own = self.source.cluster.tools().own_principal();
        let mut clients = here.clients(there.as_ref(), topics);
        // Brokers can map the name of truemirror. Only truemirror is granted the state topic by
        // name.
        let mirrors: BTreeSet<_> = acls
            .iter()
            .filter(|rule| *rule.resource_name == *self.inspector.state_topic)
            .map(|rule| &rule.principal)
            .collect();
        clients.retain(|name, _| {
            own.as_deref() != Some(name)
                && !mirrors.contains(name)
                && !self.inspector.ignored_principals.matches(name)
        });
        let mut findings = Vec::from_iter(self.of_logins(&clients, source, destination));
        findings.extend(
            self.of_old_fences(topics, |fence| {
                acls.contains(fence) && !at_source.contains(fence)
            })
            .await,
        );
        clients.retain(|_, client| !client.missing.is_empty());
        if let (Some(there), Some(mut finding)) = (there, self.of_acls(&clients)) {
            // The record of a write fence can be lost with its cluster.
            let is_fenced = |topic: &&String| {
                let fence = rule(&topic.as_str().into());
                !at_destination.contains(&fence)
                    && destination
                        .acls
                        .as_ref()
                        .is_some_and(|all| all.contains(&fence))
            };
            let fenced: Vec<_> = finding
                .topics
                .iter()
                .filter(is_fenced)
                .take(IN_COMMAND)
                .collect();
            if !fenced.is_empty() {
                let command = self
                    .destination
                    .cluster
                    .tools()
                    .allow_writes_to_each(&fenced);
                finding.remedy = format!(
                    "no mirror knows the ACL that denies Write to all users. {ON_PURPOSE}; else \
                     remove it: {command}"
                );
            }
            let is_guarded = |client: &Client| {
                client
                    .missing
                    .iter()
                    .any(|rule| there.guards(rule.resource_type, &rule.resource_name))
                    || client.refused.iter().any(|topic| {
                        there.guards(ResourceType::Topic, topic)
                            && client.missing.iter().any(|rule| rule.is_about_topic(topic))
                    })
            };
            if !clients.values().any(is_guarded)
                && self.destination.may_allow_everyone(self.patience).await
            {
                finding.severity = Unchecked;
                finding
                    .text
                    .push_str(", unless allow.everyone.if.no.acl.found is true there");
            }
            findings.push(finding);
        }
        findings
    }

    /// A write fence whose record was lost with its cluster outlives its topic, and denies writes
    /// to the next topic of this name. A topic with records can be closed on purpose.
    async fn of_old_fences(
        &self,
        topics: &BTreeSet<Arc<str>>,
        is_unknown: impl Fn(&AclRule) -> bool,
    ) -> Option<Finding> {
        self.pairing?;
        let mut fenced: Vec<_> = topics
            .iter()
            .filter(|name| is_unknown(&rule(name)))
            .cloned()
            .collect();
        let ends = self
            .source
            .ends(&fenced, OffsetKind::HighWatermark, self.patience)
            .await;
        fenced.retain(|name| {
            ends.get(name)
                .is_some_and(|ends| ends.values().all(|end| *end == 0))
        });
        let command = self
            .source
            .cluster
            .tools()
            .allow_writes_to_each(fenced.chunks(IN_COMMAND).next()?);
        let text = format!(
            "{} denies all users Write on the empty {}, and no mirror knows this ACL",
            self.source.name,
            in_words(&fenced)
        );
        Some(
            Finding::new(
                Task,
                Code::RightsMissing,
                text,
                format!("remove it: {command}"),
            )
            .about(fenced),
        )
    }

    fn of_acls(&self, clients: &BTreeMap<Arc<str>, Client>) -> Option<Finding> {
        let first = clients.values().next()?.missing.first()?;
        let kind = match first.resource_type {
            ResourceType::Group => "--group",
            ResourceType::TransactionalId => "--transactional-id",
            _ => "--topic",
        };
        let mut resource = vec![kind, &first.resource_name];
        resource.extend(
            PREFIXED
                .iter()
                .filter(|_| first.pattern_type == PatternType::Prefixed),
        );
        let operation = if first.operation == Operation::Read {
            "Read"
        } else {
            "Write"
        };
        let grant = self
            .destination
            .cluster
            .tools()
            .with_names(Some(first.principal.to_string()), None)
            .grant(&[operation], &resource);
        let names: Vec<_> = clients.keys().map(|name| in_prose(name)).collect();
        let source = self.source.name;
        let destination = self.destination.name;
        let count = clients.values().map(|one| one.missing.len()).sum::<usize>();
        let text = format!(
            "{} cannot work at {destination}, which lacks or denies {count} of the rights at \
             {source}",
            abridged(&names, 5)
        );
        let remedy = format!(
            "copy the ACLs with include = [\"*\"] in [mirror.acls], or grant each, first: \
             {grant}; remove an ACL that denies it. {ON_PURPOSE}"
        );
        Some(
            Finding::new(Obstacle, Code::RightsMissing, text, remedy).about(
                clients
                    .values()
                    .flat_map(|one| &one.refused)
                    .collect::<BTreeSet<_>>(),
            ),
        )
    }

    fn of_logins(
        &self,
        clients: &BTreeMap<Arc<str>, Client>,
        source: &Access,
        destination: &Access,
    ) -> Option<Finding> {
        let users = clients
            .iter()
            .filter_map(|(name, client)| Some((name.strip_prefix("User:")?, client)));
        let lacking = users.filter(|(user, _)| lacks_login(source, destination, user));
        let names: Vec<_> = lacking.clone().map(|(user, _)| in_prose(user)).collect();
        let text = format!(
            "{} lacks the SCRAM credentials of {}",
            self.destination.name,
            abridged(&names, 5)
        );
        let remedy = format!("create the users; truemirror plan prints the commands. {ON_PURPOSE}");
        let topics: BTreeSet<_> = lacking.flat_map(|(_, client)| &client.topics).collect();
        (!names.is_empty())
            .then(|| Finding::new(Obstacle, Code::RightsMissing, text, remedy).about(topics))
    }
}

/// True if the user has SCRAM credentials at the source, and none of these mechanisms at the
/// destination.
fn lacks_login(source: &Access, destination: &Access, user: &str) -> bool {
    let Some((here, there)) = source
        .users
        .as_ref()
        .and_then(|all| all.get(user))
        .zip(destination.users.as_ref())
    else {
        return false;
    };
    there
        .get(user)
        .is_none_or(|there| !here.iter().any(|mechanism| there.contains(mechanism)))
}
