//! A snapshot of all that the bystander has on one cluster, and the comparison of two snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::access::acls::{AclRule, Operation, ResourceType};
use truemirror_domain::access::quotas::Quotas;
use truemirror_domain::types::{TopicId, TopicPartition};

use super::{CLERK, NAMES, OWNER, PAYROLL, Role, own_names, quota_entities};
use crate::kafka::{Authorizer, Configs, Resource, State, TRUEMIRROR};

/// Stands for all users that no ACL names.
const STRANGER: &str = "User:stranger";

const OPERATIONS: [Operation; 8] = [
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

/// An operation that a cluster allows a principal on one of the bystander's resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Grant {
    principal: Arc<str>,
    resource: Resource<'static>,
    operation: Operation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Topic {
    id: TopicId,
    configs: Configs,
    offsets: Vec<Range<i64>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Group {
    offsets: BTreeMap<TopicPartition, i64>,
    configs: Option<Configs>,
}

#[derive(Clone, Debug)]
pub(super) struct View {
    role: Role,
    topics: BTreeMap<&'static str, Option<Topic>>,
    groups: BTreeMap<&'static str, Group>,
    quotas: Quotas,
    /// All ACLs of the cluster, because the law is about their effect.
    pub(super) acls: BTreeSet<AclRule>,
    is_open: bool,
}

impl View {
    pub(super) fn of(state: &State, role: Role) -> Self {
        let topic = |name: &str| {
            let topic = state.topics.get(name)?;
            let logs = topic.partitions.iter().map(|partition| &partition.log);
            Some(Topic {
                id: topic.id,
                configs: topic.configs.clone(),
                offsets: logs.map(|log| log.start()..log.end()).collect(),
            })
        };
        let group = |name: &str| {
            let commits = state.groups.get(name).into_iter();
            let commits = commits.flat_map(|group| &group.offsets);
            Group {
                offsets: commits
                    .map(|(partition, commit)| (partition.clone(), commit.offset))
                    .collect(),
                configs: state.group_configs.get(name).cloned(),
            }
        };

        let entities = quota_entities();
        let mut quotas = state.quotas.clone();
        quotas.retain(|entity, _| entities.contains(entity));

        let names = own_names(role).iter().copied();
        Self {
            role,
            topics: names.clone().map(|name| (name, topic(name))).collect(),
            groups: names.map(|name| (name, group(name))).collect(),
            quotas,
            acls: state.acls.clone(),
            is_open: state.is_open,
        }
    }

    /// Describes each change from this view to `after` that the law forbids.
    pub(super) fn harms(&self, after: &Self, in_production: &BTreeSet<Grant>) -> Vec<String> {
        let mut harms = Vec::new();
        for (name, topic) in &self.topics {
            harms.extend(change("topic", name, topic, &after.topics[name]));
        }
        for (name, group) in &self.groups {
            harms.extend(change("group", name, group, &after.groups[name]));
        }
        harms.extend(change("quota of", PAYROLL, &self.quotas, &after.quotas));
        if self.acls == after.acls {
            return harms;
        }

        let principals = &self.principals() | &after.principals();
        let old = self.grants_of(&principals);
        let new = after.grants_of(&principals);
        let gained = new.difference(&old);
        let gained = gained.filter(|grant| !self.may_gain(grant, in_production));
        let lost = old.difference(&new).filter(|grant| !self.may_lose(grant));
        harms.extend(in_words("gains", gained));
        harms.extend(in_words("loses", lost));
        harms
    }

    /// The team's own mirror copies access from production. It must not lift its write fence.
    fn may_gain(&self, grant: &Grant, in_production: &BTreeSet<Grant>) -> bool {
        let on_topic = grant.resource.0 == ResourceType::Topic;
        if self.is_mirrored(grant) {
            let lifts_fence =
                on_topic && (&*grant.principal, grant.operation) == (OWNER, Operation::Write);
            return in_production.contains(grant) && !lifts_fence;
        }
        !on_topic && !grant.is_of_team()
    }

    fn may_lose(&self, grant: &Grant) -> bool {
        self.is_mirrored(grant) || !grant.is_of_team()
    }

    fn is_mirrored(&self, grant: &Grant) -> bool {
        !own_names(self.role).contains(&grant.resource.1)
    }

    pub(super) fn grants(&self) -> BTreeSet<Grant> {
        self.grants_of(&self.principals())
    }

    fn principals(&self) -> BTreeSet<Arc<str>> {
        let named = self.acls.iter().map(|rule| Arc::clone(&rule.principal));
        let principals = named.chain([OWNER, CLERK, STRANGER].map(Arc::from));
        principals.filter(|name| &**name != TRUEMIRROR).collect()
    }

    fn grants_of(&self, principals: &BTreeSet<Arc<str>>) -> BTreeSet<Grant> {
        let authorizer = Authorizer {
            acls: &self.acls,
            is_open: self.is_open,
        };
        let resources = [ResourceType::Topic, ResourceType::Group]
            .into_iter()
            .flat_map(|kind| NAMES.map(|name| (kind, name)))
            .chain([(ResourceType::TransactionalId, PAYROLL)]);

        let mut grants = BTreeSet::new();
        for resource in resources {
            for principal in principals {
                let allowed = OPERATIONS
                    .into_iter()
                    .filter(|operation| authorizer.allows(principal, *operation, resource));
                grants.extend(allowed.map(|operation| Grant {
                    principal: Arc::clone(principal),
                    resource,
                    operation,
                }));
            }
        }
        grants
    }
}

impl Grant {
    fn is_of_team(&self) -> bool {
        [OWNER, CLERK].contains(&&*self.principal)
    }
}

fn change<T: Debug + PartialEq>(kind: &str, name: &str, before: &T, after: &T) -> Option<String> {
    (before != after).then(|| format!("the {kind} {name} changes from {before:?} to {after:?}"))
}

/// A sentence for each principal and resource.
fn in_words<'g>(verb: &str, grants: impl Iterator<Item = &'g Grant>) -> Vec<String> {
    let mut operations = BTreeMap::<_, Vec<_>>::new();
    for grant in grants {
        let key = (&grant.principal, grant.resource);
        operations.entry(key).or_default().push(grant.operation);
    }

    let sentence = |((principal, (kind, name)), operations)| {
        format!("{principal} {verb} {operations:?} on {kind} {name}")
    };
    operations.into_iter().map(sentence).collect()
}
