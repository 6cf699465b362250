//! Checks that truemirror can copy ACLs and client quotas, if a mirror is configured to. Must not
//! change them.

use truemirror_config::Mirror;
use truemirror_domain::side::Side;

use super::permissions::{ALTER, ALTER_CONFIGS, Operation, lacks};
use super::report::CheckReport;
use crate::survey::{Connected, MirrorClusters, Remedy, SurveyError};

/// ACLs or quotas.
struct Kind {
    check: &'static str,
    /// The right that changes need at the destination.
    right: Operation,
    /// The change that needs this right.
    change: &'static str,
    /// Why a cluster cannot have any.
    unsupported: &'static str,
    /// The remedy for this.
    remedy: &'static str,
}

const ACLS: Kind = Kind {
    check: "acls",
    right: ALTER,
    change: "create ACLs",
    unsupported: "the cluster has no authorizer, so ACLs are not synced",
    remedy: "set authorizer.class.name on its brokers, or clear mirror.acls.include",
};

const QUOTAS: Kind = Kind {
    check: "quotas",
    right: ALTER_CONFIGS,
    change: "set quotas",
    unsupported: "older than Kafka 2.6, so quotas are not synced",
    remedy: "upgrade its brokers, or set mirror.quotas.sync = false",
};

/// Checks that truemirror can read the ACLs of the source and change those of the destination.
pub(super) async fn acls(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    let mirror = clusters.mirror;
    let source = clusters.source;
    let destination = clusters.destination;
    if mirror.acls.filter.is_empty() {
        return;
    }

    let at_source = source.acls().await.map(|rules| {
        let rules = rules?;
        let matching = rules
            .iter()
            .filter(|rule| mirror.acls.filter.matches(rule))
            .count();
        let total = rules.len();
        Some(format!(
            "{matching} of {total} ACLs match mirror.acls.include"
        ))
    });
    let at_destination = destination.acls().await;
    let at_destination =
        at_destination.map(|rules| rules.map(|_| "truemirror can change ACLs".to_owned()));

    ACLS.row(mirror, source, at_source, report).await;
    ACLS.row(mirror, destination, at_destination, report).await;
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
        let found = connected.quotas().await.map(|quotas| {
            let count = quotas?.len();
            Some(format!("{count} users and clients have quotas{more}"))
        });
        QUOTAS.row(mirror, connected, found, report).await;
    }
}

impl Kind {
    /// The row of one cluster. `found` is what it has, `None` if it cannot have any.
    async fn row(
        &self,
        mirror: &Mirror,
        connected: &Connected,
        found: Result<Option<String>, SurveyError>,
        report: &mut CheckReport,
    ) {
        let check = self.check;
        let label = &mirror.name;
        let name = connected.name();
        let found = match found {
            Ok(Some(found)) => format!("{name}: {found}"),
            Ok(None) => {
                let found = format!("{name}: {}", self.unsupported);
                return report.warn(check, label, found, self.remedy);
            }
            Err(error) => return report.refused(check, label, connected, error),
        };

        if connected.cluster.side() == Side::Destination {
            match connected.rights().await {
                Ok(rights) if lacks(rights, self.right) => {
                    let right = self.right.name;
                    let found = format!(
                        "{name}: {right} on the cluster is missing, so truemirror cannot {}",
                        self.change
                    );
                    let remedy = Remedy::grant(&connected.tools, &[right], &["--cluster"]);
                    return report.fail(check, label, found, remedy);
                }
                Ok(_) => {}
                Err(error) => return report.refused(check, label, connected, error),
            }
        }

        report.ok(check, label, found);
    }
}
