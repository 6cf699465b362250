//! The part of `truemirror check` that covers `read_only = "acl"`, where a Deny ACL keeps producers
//! from writing to the mirrored topics. truemirror must be a superuser to write despite that ACL.
//!
//! The check creates no test ACL, so it can prove that the principal is not a superuser, but not
//! that it is one.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::access::acls::{AclRule, PatternType, ResourceType};
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::topics::read_only::{ReadOnlyPolicy, probe_group, topic_of};
use truemirror_kafka::admin::acls::no_super_user;
use truemirror_kafka::cluster::grants::{Grant, Guarded, Kind, Recipient};

use super::grants::When;
use super::missing_permissions::on_cluster;
use super::report::{CheckReport, some};
use crate::survey::MirrorClusters;

const CHECK: &str = "read_only";

/// Checks the authorizer, the permission to change ACLs, truemirror's principal, and whether the
/// ACL would lock out consumers.
pub(super) async fn check(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    let mirror = clusters.mirror;
    let destination = clusters.destination;
    if mirror.read_only != ReadOnlyPolicy::Acl {
        return;
    }

    let rules = match destination.acls().await {
        Ok(Some(rules)) => rules,
        Ok(None) => {
            return report.fail(
                CHECK,
                &mirror.name,
                format!(
                    "{} has no authorizer: truemirror cannot deny Write, and can only detect other \
                     writers",
                    destination.name()
                ),
                "set authorizer.class.name on its brokers, or mirror.read_only = \"detect\"",
            );
        }
        Err(error) => return report.refused(CHECK, &mirror.name, destination, error),
    };

    match on_cluster(destination, When::Acls).await {
        Ok(Some(missing)) => report.fail(
            CHECK,
            &mirror.name,
            format!(
                "{} on the cluster is missing on {}: truemirror cannot create or remove ACLs",
                missing.operations,
                destination.name()
            ),
            missing.grant,
        ),
        Ok(None) => {}
        Err(error) => return report.refused(CHECK, &mirror.name, destination, error),
    }

    if may_be_superuser(clusters, report).await {
        warn_of_lockout(clusters, &rules, report);
    }
}

/// False if a broker proves that truemirror's principal is not a superuser.
async fn may_be_superuser(clusters: &MirrorClusters<'_>, report: &mut CheckReport) -> bool {
    let mirror = clusters.mirror;
    let destination = clusters.destination;
    let group = probe_group(rand::random());

    for (broker, connection) in &destination.brokers {
        match no_super_user(connection, &group, destination.time_limit).await {
            Ok(None) => {}
            Ok(Some(message)) => {
                let found = format!(
                    "truemirror's principal is not a superuser on broker {broker} ({message}). The \
                     ACL would also block truemirror, so truemirror does not create it"
                );
                let remedy = format!(
                    "add it to super.users on all brokers and controllers of {}, or \
                     set mirror.read_only = \"detect\"",
                    destination.name()
                );
                report.fail(CHECK, &mirror.name, found, remedy);
                return false;
            }
            Err(error) => {
                let error = destination.refused(&error, "Describe");
                report.refused(CHECK, &mirror.name, destination, error);
                return false;
            }
        }
    }

    report.ok(
        CHECK,
        &mirror.name,
        "truemirror's principal may be a superuser. Before it denies Write, truemirror tests this \
         by briefly creating an ACL on an unused group (truemirror-probe-...)",
    );
    true
}

/// Warns about topics without ACLs: the first ACL of a topic can lock out its readers.
fn warn_of_lockout(
    clusters: &MirrorClusters<'_>,
    rules: &BTreeSet<AclRule>,
    report: &mut CheckReport,
) {
    let mirror = clusters.mirror;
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
        report.warn(CHECK, &mirror.name, found, remedy);
    }
}
