//! Runs the bystander of the simulations, a payroll application that no mirror selects, on both
//! clusters of a page. Its records, group, configs, ACLs and quota differ between the clusters, and
//! no step of the manual may change them. The simulations check the same law on in-memory clusters.

use std::collections::{BTreeMap, BTreeSet};

use crate::configs::quotas::{quotas, set_quota};
use crate::eventually;
use crate::security::acls::{
    ALL, ALLOW, DENY, GROUP, LITERAL, PREFIXED, READ, Rule, TOPIC, TRANSACTIONAL_ID, WRITE, all,
    create, delete, rule,
};
use crate::support::checker::read_all;
use crate::support::groups::{commit, committed};
use crate::support::kafka::{ConfigOf, KafkaCluster};
use crate::support::producer::records;
use crate::support::steps::produce;

/// The name of its topic, its group, its transactional ID and its user.
pub(super) const PAYROLL: &str = "payroll";

const RESOURCE_TYPES: [i8; 3] = [TOPIC, GROUP, TRANSACTIONAL_ID];

/// Where the bystander's access to a cluster comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// It has ACLs, as in production.
    OwnAcls,
    /// It has ACLs, and a tester has one for a prefix of its topic.
    OwnAndTesterAcls,
    /// It has no ACLs, and relies on `allow.everyone.if.no.acl.found=true`.
    OpenByDefault,
}

/// All that the bystander has on a cluster.
#[derive(Debug, PartialEq)]
struct Snapshot {
    records: Vec<String>,
    topic_configs: BTreeMap<String, String>,
    offsets: BTreeMap<(String, i32), (i64, String)>,
    group_configs: BTreeMap<String, String>,
    quotas: BTreeMap<String, f64>,
    /// The ACLs that apply to its resources, except truemirror's.
    acls: BTreeSet<Rule>,
    /// The types of its resources to which any ACL applies. Even an ACL for truemirror ends the
    /// access that an open cluster gives by default.
    guarded: BTreeSet<i8>,
}

/// The bystander on one cluster.
pub(super) struct Bystander {
    access: Access,
    /// Makes the values of each change differ from all others, also on the other cluster.
    next_value: usize,
    expected: Snapshot,
}

impl Bystander {
    pub(super) async fn move_in(cluster: &KafkaCluster, access: Access) -> Self {
        cluster.create_topic(PAYROLL, 1, 1, &[]).await;

        if access != Access::OpenByDefault {
            let owns = |kind| rule((kind, PAYROLL, LITERAL), PAYROLL, "*", ALL, ALLOW);
            create(cluster, &RESOURCE_TYPES.map(owns)).await;
        }
        if access == Access::OwnAndTesterAcls {
            let tester = rule((TOPIC, "payr", PREFIXED), "tester", "*", ALL, ALLOW);
            create(cluster, &[tester]).await;
        }

        let first_value = 100 * access as usize;
        change(cluster, access, first_value).await;
        Self {
            access,
            next_value: first_value + 1,
            expected: Snapshot::take(cluster).await,
        }
    }

    /// Fails if anything has changed since the last call. Then the application and its
    /// administrators make changes of their own.
    pub(super) async fn check_and_work(&mut self, cluster: &KafkaCluster) {
        let found = Snapshot::take(cluster).await;
        assert_eq!(found, self.expected, "the bystander is harmed");

        change(cluster, self.access, self.next_value).await;
        self.next_value += 1;
        self.expected = Snapshot::take(cluster).await;
    }
}

/// True if the ACL applies to one of the bystander's resources.
pub(super) fn concerns_bystander((kind, name, pattern, ..): &Rule) -> bool {
    let is_match = match *pattern {
        PREFIXED => PAYROLL.starts_with(name),
        _ => name == PAYROLL || name == "*",
    };
    RESOURCE_TYPES.contains(kind) && is_match
}

async fn change(cluster: &KafkaCluster, access: Access, value: usize) {
    produce(cluster, PAYROLL, 0, &records(value as u64, 2)).await;
    commit(cluster, PAYROLL, &[(PAYROLL, 0, 1)], &value.to_string()).await;

    let ms = (45_000 + value).to_string();
    let topic = ConfigOf::Topic(PAYROLL.into());
    let group = ConfigOf::Group(PAYROLL.into());
    for (resource, key) in [
        (topic, "delete.retention.ms"),
        (group, "consumer.session.timeout.ms"),
    ] {
        cluster.alter_config(&resource, &[(key, Some(&ms))]).await;
    }
    let rate = 1e8 + value as f64;
    set_quota(cluster, ("user", PAYROLL), "producer_byte_rate", Some(rate)).await;

    if access != Access::OpenByDefault {
        replace_clerk(cluster, value).await;
    }
}

/// A new clerk may read the topic, and the previous one loses that access. The clerk's denial looks
/// like a write fence of truemirror.
async fn replace_clerk(cluster: &KafkaCluster, number: usize) {
    let acls_of = |number: usize| {
        let clerk = format!("clerk-{number}");
        [(READ, ALLOW), (WRITE, DENY)].map(|(operation, permission)| {
            rule(
                (TOPIC, PAYROLL, LITERAL),
                &clerk,
                "*",
                operation,
                permission,
            )
        })
    };
    create(cluster, &acls_of(number + 1)).await;

    for revoked in acls_of(number) {
        delete(cluster, Some(&revoked)).await;
        eventually!(
            "the ACL is revoked",
            [acls = all(cluster).await],
            !acls.contains(&revoked)
        );
    }
}

impl Snapshot {
    async fn take(cluster: &KafkaCluster) -> Self {
        let mut acls = all(cluster).await;
        acls.retain(concerns_bystander);
        let guarded = acls.iter().map(|(kind, ..)| *kind).collect();
        acls.retain(|(_, _, _, principal, ..)| principal != "User:truemirror");

        let topic = ConfigOf::Topic(PAYROLL.into());
        let group = ConfigOf::Group(PAYROLL.into());
        Self {
            records: read_all(&cluster.direct_bootstrap(), PAYROLL, "read_uncommitted").await,
            topic_configs: cluster.describe_config(&topic).await,
            offsets: committed(cluster, PAYROLL).await,
            group_configs: cluster.describe_config(&group).await,
            quotas: quotas(cluster, ("user", PAYROLL)).await,
            acls,
            guarded,
        }
    }
}
