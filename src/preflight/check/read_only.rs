//! The part of `truemirror check` that covers `read_only = "acl"`. It creates no test ACL.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::access::acls::{AclRule, PatternType, ResourceType};
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::topics::read_only::{ReadOnlyPolicy, topic_of};
use truemirror_kafka::cluster::grants::{Grant, Guarded, Kind, Recipient};
use truemirror_readiness::Finding;

use super::grants::When;
use super::missing_permissions::may_alter;
use super::report::CheckResult::Fail;
use super::report::{CheckReport, some};
use crate::survey::{MirrorClusters, read_only};

const CHECK: &str = "read_only";

/// Checks the authorizer, the permission to change ACLs, truemirror's principal, and whether the
/// ACL would lock out consumers.
pub(super) async fn check(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    if clusters.mirror.read_only == ReadOnlyPolicy::Acl
        && let Err(blocker) = check_acls(clusters, report).await
    {
        report.add(CHECK, Fail, blocker);
    }
}

async fn check_acls(
    clusters: &MirrorClusters<'_>,
    report: &mut CheckReport,
) -> Result<(), Finding> {
    let destination = clusters.destination;
    let rules = read_only::acls(destination).await?;
    if let Err(blocker) = may_alter(destination, When::Acls, "create or remove ACLs").await {
        report.add(CHECK, Fail, blocker);
    }
    read_only::may_be_superuser(destination).await?;

    report.ok(
        CHECK,
        "truemirror's principal may be a superuser. Before it denies Write, truemirror tests this \
         by briefly creating an ACL on an unused group (truemirror-probe-...)",
    );
    warn_of_lockout(clusters, &rules, report);
    Ok(())
}

/// Warns about topics without ACLs: the first ACL of a topic can lock out its readers.
fn warn_of_lockout(
    clusters: &MirrorClusters<'_>,
    rules: &BTreeSet<AclRule>,
    report: &mut CheckReport,
) {
    let destination = clusters.destination;
    let others = Acls::new(rules.iter().filter(|rule| topic_of(rule).is_none()));
    let without_acls: Vec<&Arc<str>> = clusters
        .selected()
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| !others.guards(ResourceType::Topic, name))
        .collect();

    if let Some(first) = without_acls.first() {
        let found = format!(
            "topics without ACLs on {}: {}. With allow.everyone.if.no.acl.found=true, the ACL that \
             denies Write would lock out their consumers, so truemirror creates it only if the \
             cluster is known to be closed",
            destination.name(),
            some(&without_acls)
        );
        let tools = &destination.tools;
        let grant = Grant {
            recipient: Recipient::Variable("READER"),
            ..Grant::new(
                &["Read"],
                [tools.resource(Kind::Topic, first, PatternType::Literal)],
            )
        };
        let remedy = format!(
            "if that setting is present, grant access to the consumers first:{}",
            tools.grant_text(grant, &Guarded::default())
        );
        report.warn(CHECK, found, remedy);
    }
}
