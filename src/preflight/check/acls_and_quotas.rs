//! The part of `truemirror check` that verifies that ACLs and client quotas can be synced, if the
//! mirror is configured to sync them. Each result becomes a row of the report. Nothing is changed
//! on the clusters.

use std::collections::BTreeSet;

use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::sync_scope::Selection;
use truemirror_kafka::admin::default_access::{DefaultAccess, first_acl_advice};
use truemirror_readiness::Finding;

use super::grants::When;
use super::missing_permissions::may_alter;
use super::report::CheckReport;
use super::report::CheckResult::Warn;
use crate::survey::acls::{FirstAcls, plan_acls};
use crate::survey::{Connected, MirrorClusters, blocker};

/// The maximum number of resource names in a suggested command, which keeps it below the size that
/// a shell accepts.
const NAMES_IN_COMMAND: usize = 500;

/// What differs between the checks for ACLs and for quotas. A topic can be mirrored without either,
/// so problems are only warnings.
struct Kind {
    check: &'static str,
    work: When,
    /// The change that needs a permission on the destination.
    change: &'static str,
    /// Why a cluster does not support them.
    unsupported: &'static str,
    /// How an operator of the cluster makes it support them.
    upgrade: &'static str,
    turn_off: &'static str,
}

const ACLS: Kind = Kind {
    check: "acls",
    work: When::Acls,
    change: "create ACLs",
    unsupported: "the cluster has no authorizer, so ACLs are not synced",
    upgrade: "set authorizer.class.name on its brokers",
    turn_off: "turn the ACL sync off by removing mirror.acls.include",
};

const QUOTAS: Kind = Kind {
    check: "quotas",
    work: When::Quotas,
    change: "set quotas",
    unsupported: "older than Kafka 2.6, so quotas are not synced",
    upgrade: "upgrade its brokers",
    turn_off: "set mirror.quotas.sync = false",
};

/// Checks that truemirror can read the source's ACLs, and create them on the destination without
/// locking anyone out. Returns true if the ACL sync would fail.
pub(super) async fn acls(
    clusters: &MirrorClusters<'_>,
    pairing: Option<&Pairing>,
    report: &mut CheckReport,
) -> bool {
    let mirror = clusters.mirror;
    if mirror.acls.filter.is_empty() {
        return false;
    }

    let (source, destination) = tokio::join!(clusters.source.acls(), clusters.destination.acls());
    let count = |rules: &BTreeSet<AclRule>| {
        let matching = rules.iter().filter(|rule| mirror.acls.filter.matches(rule));
        format!(
            "{} of {} ACLs match mirror.acls.include",
            matching.count(),
            rules.len()
        )
    };
    let at_source = source.as_ref().map(|rules| rules.as_ref().map(count));
    let at_destination = destination.as_ref().map(|rules| {
        rules
            .as_ref()
            .map(|_| "truemirror can change ACLs".to_owned())
    });

    ACLS.row(clusters.source, at_source, report).await;
    let may_create = ACLS.row(clusters.destination, at_destination, report).await;

    let (Ok(Some(source)), Ok(Some(destination))) = (source, destination) else {
        return false;
    };
    if !may_create {
        return true;
    }

    let rules = BySide {
        source,
        destination,
    };
    let Some(first) = plan_acls(clusters, pairing, &rules).await.first else {
        return false;
    };
    warn_of_lockout(clusters, &first, report);
    first.access == DefaultAccess::Open
}

fn warn_of_lockout(clusters: &MirrorClusters<'_>, first: &FirstAcls, report: &mut CheckReport) {
    let tools = &clusters.destination.tools;
    let destination = tools.name();
    let count = first.rules.len();
    let advice = first_acl_advice(tools, &first.rules, NAMES_IN_COMMAND);

    let warning = format!(
        "truemirror cannot read allow.everyone.if.no.acl.found on {destination}. If it is true, \
         the first ACL of a resource locks out all other clients, and {count} of the synced ACLs \
         would be the first"
    );
    let (found, remedy) = match first.access {
        DefaultAccess::Closed => return,
        DefaultAccess::Open => (
            format!(
                "{destination} allows everyone to use a resource without ACLs, so its first ACL \
                 would lock out all other clients. truemirror holds back {count} of the ACLs"
            ),
            advice,
        ),
        DefaultAccess::OpenUnlessSuperuser => (
            format!(
                "{warning}. truemirror holds them back then, unless its principal is a superuser"
            ),
            format!("if the setting is true, {advice}"),
        ),
        DefaultAccess::Unknown => (warning, format!("if the setting is true, {advice}")),
    };
    let remedy = format!("{remedy}\nor {}", ACLS.turn_off);
    report.warn(ACLS.check, found, remedy);
}

/// Checks that truemirror can read the quotas of both clusters and change those of the destination.
pub(super) async fn quotas(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    let mirror = clusters.mirror;
    let source = clusters.source;
    let destination = clusters.destination;
    if !mirror.quotas.sync {
        return;
    }

    for (connected, more) in [(source, ""), (destination, ", truemirror can change them")] {
        let quotas = connected.quotas().await;
        let found = quotas.as_ref().map(|quotas| {
            let count = quotas.as_ref()?.len();
            Some(format!("{count} users and clients have quotas{more}"))
        });
        QUOTAS.row(connected, found, report).await;
    }

    if !mirror.acls.filter.selects_all_topics() && matches!(source.acls().await, Ok(None)) {
        let found = format!(
            "{} has no authorizer, so truemirror cannot tell which quotas belong to the selected \
             topics, and sets all of them on {}",
            source.name(),
            destination.name()
        );
        let remedy = format!(
            "if other applications use that cluster, {}",
            QUOTAS.turn_off
        );
        report.warn(QUOTAS.check, found, remedy);
    }
}

impl Kind {
    /// Adds the row for one cluster. `found` describes its ACLs or quotas, and is `None` if it does
    /// not support them. Returns true if the check passed.
    async fn row(
        &self,
        connected: &Connected,
        found: Result<Option<String>, &Finding>,
        report: &mut CheckReport,
    ) -> bool {
        let name = connected.name();
        let outcome = match found {
            Ok(Some(found)) => self.check_permission(connected).await.map(|()| found),
            Ok(None) => {
                let text = format!("{name}: {}", self.unsupported);
                Err(blocker(Code::SyncFailed, text, self.upgrade))
            }
            Err(error) => Err(error.clone()),
        };

        match outcome {
            Ok(found) => {
                report.ok(self.check, format!("{name}: {found}"));
                true
            }
            Err(error) => {
                report.add(self.check, Warn, error).or(self.turn_off);
                false
            }
        }
    }

    async fn check_permission(&self, connected: &Connected) -> Result<(), Finding> {
        if connected.cluster.side() == Side::Source {
            return Ok(());
        }

        may_alter(connected, self.work, self.change).await
    }
}
