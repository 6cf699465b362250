//! The part of `truemirror check` that finds missing permissions on the actual topics, groups and
//! clusters. It compares the authorized operations that the brokers report with the required ones,
//! which `grants::table` defines.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;

use truemirror_domain::access::authorizer::Decision;
use truemirror_domain::reasons::Code;
use truemirror_kafka::admin::permissions::{
    ALTER, CREATE, DESCRIBE_CONFIGS, Operation, WRITE, operation_names,
};
use truemirror_kafka::cluster::grants::{Kind, with_flag};
use truemirror_readiness::Finding;

use super::grants::{Resource, When, required};
use super::report::CheckResult::{Fail, Warn};
use super::report::{CheckReport, some};
use crate::survey::topics::{MirrorTopics, TopicPlan};
use crate::survey::{Connected, MirrorClusters, blocker, unread};

/// The operations that truemirror needs on some resources of a cluster.
struct Requirement<'r> {
    check: &'static str,
    cluster: &'r Connected,
    on: Resource,
    kind: Kind,
    names: &'r [Arc<str>],
    operations: Vec<Operation>,
    /// Mirroring still works if only these operations are missing.
    optional: &'r [Operation],
}

impl<'r> Requirement<'r> {
    /// The operations that every mirror needs, except Create, which is tested by validating the
    /// topic's creation.
    fn new(
        check: &'static str,
        cluster: &'r Connected,
        on: Resource,
        names: &'r [Arc<str>],
    ) -> Self {
        let mut operations = required(When::Always, on, cluster.cluster.side());
        operations.retain(|operation| *operation != CREATE);

        Self {
            check,
            cluster,
            on,
            kind: if on == Resource::Groups {
                Kind::Group
            } else {
                Kind::Topic
            },
            names,
            operations,
            optional: &[],
        }
    }

    /// Checks the requirement and reports the result. Resources with the same missing operations
    /// share a row.
    async fn add_rows(&self, report: &mut CheckReport) {
        let Self { check, cluster, .. } = *self;
        if self.names.is_empty() {
            return;
        }
        let answers = match cluster.permissions.on(self.kind, self.names).await {
            Ok(answers) => answers,
            Err(cause) => {
                report.add(check, Fail, unread(&cause));
                return;
            }
        };

        let mut by_missing: BTreeMap<Vec<&str>, Vec<&Arc<str>>> = BTreeMap::new();
        let mut unshown = Vec::new();
        for (name, authorized) in self.names.iter().zip(answers) {
            let missing = authorized.with(Decision::Denied, &self.operations);
            if !missing.is_empty() {
                by_missing
                    .entry(operation_names(&missing))
                    .or_default()
                    .push(name);
            }
            if !authorized
                .with(Decision::Unknown, &self.operations)
                .is_empty()
            {
                unshown.push(name);
            }
        }

        let operations = operation_names(&self.operations).join(", ");
        // A cluster has no group coordinators until its first group is used, so this is no fault.
        if !unshown.is_empty() && self.kind == Kind::Group {
            let found = format!("{operations} is not reported yet for {}", some(&unshown));
            report.ok(check, found);
        } else if !unshown.is_empty() {
            let found = format!(
                "{} does not report the permissions on {}",
                cluster.name(),
                some(&unshown)
            );
            let remedy = format!("make sure that truemirror has {operations}");
            report.warn(check, found, remedy);
        } else if by_missing.is_empty() {
            let noun = if self.kind == Kind::Group {
                "groups"
            } else {
                "topics"
            };
            report.ok(check, format!("{operations}; {noun}: {}", self.names.len()));
        }

        let optional = operation_names(self.optional);
        for (missing, names) in by_missing {
            let text = format!(
                "{} is missing for {} on {}",
                missing.join(", "),
                some(&names),
                cluster.name()
            );
            let is_optional = missing.iter().all(|operation| optional.contains(operation));
            let finding = cluster.denied(text, &missing, &with_flag(self.kind.flag(), &names));
            let row = report.add(check, if is_optional { Warn } else { Fail }, finding);
            if self.on == Resource::Topics {
                row.brief.subject = names.first().map(ToString::to_string);
            }
        }
    }
}

pub(super) async fn state_topic(
    name: &Arc<str>,
    destination: &Connected,
    report: &mut CheckReport,
) {
    const CHECK: &str = "state topic permissions";

    let requirement = Requirement {
        optional: &[DESCRIBE_CONFIGS],
        ..Requirement::new(CHECK, destination, Resource::StateTopic, from_ref(name))
    };
    requirement.add_rows(report).await;
}

pub(super) async fn groups(
    clusters: &MirrorClusters<'_>,
    names: &[Arc<str>],
    report: &mut CheckReport,
) {
    Requirement::new(
        "group permissions",
        clusters.destination,
        Resource::Groups,
        names,
    )
    .add_rows(report)
    .await;
}

/// Checks the permissions on both clusters for `names`, the topics that the mirror selects.
pub(super) async fn topics(
    clusters: &MirrorClusters<'_>,
    names: &[Arc<str>],
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    const ON_DESTINATION: &str = "destination permissions";

    Requirement::new(
        "source permissions",
        clusters.source,
        Resource::Topics,
        names,
    )
    .add_rows(report)
    .await;

    let mut by_use: BTreeMap<CopyUse, Vec<Arc<str>>> = BTreeMap::new();
    for (name, topic) in names
        .iter()
        .filter_map(|name| Some((name, planned.get(name)?)))
    {
        let copy_use = CopyUse {
            grows: matches!(topic.plan, TopicPlan::Keep { partitions, .. } if partitions < topic.partitions),
            is_fenced: topic.has_write_fence,
        };
        if topic.has_write_fence {
            let found = format!(
                "{name} has the write fence of a switch, which hides whether truemirror has Write; \
                 truemirror run takes over the fence"
            );
            report.ok(ON_DESTINATION, found);
        }

        // Skip topics that the destination refuses to create. They have their own row, whose remedy
        // already grants all operations.
        if !matches!(topic.plan, TopicPlan::Uncreatable(_)) {
            by_use.entry(copy_use).or_default().push(Arc::clone(name));
        }
    }
    for (copy_use, names) in &by_use {
        let mut requirement = Requirement::new(
            ON_DESTINATION,
            clusters.destination,
            Resource::Topics,
            names,
        );
        requirement
            .operations
            .retain(|operation| copy_use.shows_need_for(*operation));
        requirement.add_rows(report).await;
    }
}

/// The facts about a destination topic that determine which operations are checked on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CopyUse {
    /// The destination topic has fewer partitions than its source, so partitions must be added.
    grows: bool,
    /// A Deny ACL keeps producers from writing to the destination topic.
    is_fenced: bool,
}

impl CopyUse {
    fn shows_need_for(self, operation: Operation) -> bool {
        match operation {
            ALTER => self.grows,
            // While a write fence is in place, brokers never report Write, whatever is granted.
            WRITE => !self.is_fenced,
            _ => true,
        }
    }
}

/// Fails if truemirror lacks an operation on the cluster that `work` needs for this `change`.
pub(super) async fn may_alter(
    cluster: &Connected,
    work: When,
    change: &str,
) -> Result<(), Finding> {
    let name = cluster.name();
    let needed = required(work, Resource::Cluster, cluster.cluster.side());
    let authorized = cluster.permissions.on_cluster().await;
    let authorized = authorized.map_err(|cause| unread(&cause))?;

    if !authorized.with(Decision::Unknown, &needed).is_empty() {
        let text = format!("{name} does not report the permissions on the cluster");
        let remedy = format!(
            "make sure that truemirror has {}",
            operation_names(&needed).join(", ")
        );
        return Err(blocker(Code::NotChecked, text, remedy));
    }

    let missing = operation_names(&authorized.with(Decision::Denied, &needed));
    if missing.is_empty() {
        return Ok(());
    }
    let text = format!(
        "{} on the cluster is missing on {name}, so truemirror cannot {change}",
        missing.join(", ")
    );
    Err(cluster.denied(text, &missing, &["--cluster"]))
}
