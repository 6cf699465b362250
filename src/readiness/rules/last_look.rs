//! The final check that a switch runs just before its point of no return: no consumer group may
//! skip records, and no application may lose access because the ACL sync failed. Unlike in the
//! regular readiness report, differences get no grace period.

use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::differences::{DifferenceKind, NotedDifferences};

use super::access::permissions::{AclSync, permission_findings};
use super::consumers::groups::CONSUMER_OFFSETS;
use super::consumers::late_groups::late_group_findings;
use super::standby::comparison::{compare_clusters, log_differences};
use super::standby::differences::difference_findings;
use super::standby::standby_start::standby_start_findings;
use super::topics::TopicSurvey;
use super::unchecked::{Check, Unchecked};
use super::unmirrored::recreated_logs::recreated_logs_finding;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::verdict::{Finding, Severity};

const PERMISSIONS: Check = Check {
    severity: Severity::Wait,
    subject: "the applications' permissions",
};

/// Returns the findings that keep the switch from stopping the mirroring of its topics and making
/// them writable. The worst comes first.
pub(crate) fn last_look(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Vec<Finding> {
    let moving = &survey.moving;
    let mut unchecked = Unchecked::default();
    unchecked.known(CONSUMER_OFFSETS, require_both_clusters(facts));

    let of_logs = log_differences(facts, moving);
    let mut findings = standby_start_findings(facts, &of_logs, &mut unchecked);
    findings.extend(late_group_findings(facts, &mut unchecked));
    findings.extend(recreated_logs_finding(facts, &mut unchecked));

    // The switch itself has just compared the logs and synced the offsets. So only two differences
    // are left to check: a destination offset that is ahead, and groups that are hidden from the
    // sync.
    let mut comparison =
        compare_clusters(facts, survey, moving.clone(), Vec::new(), &mut unchecked);
    comparison.differences.retain(|one| {
        matches!(
            one.subject.kind,
            DifferenceKind::OffsetAhead | DifferenceKind::GroupsHidden
        )
    });
    findings.extend(difference_findings(
        facts,
        &comparison,
        &NotedDifferences::new(),
    ));

    if facts.measured.has_failed_acl_sync {
        findings.extend(unsynced_permissions(facts, moving, &mut unchecked));
    }

    findings.retain(|finding| {
        finding.topics.is_empty()
            || finding
                .topics
                .iter()
                .any(|topic| moving.contains(topic.as_str()))
    });
    findings.extend(unchecked.into_findings(&[]));
    findings.retain(Finding::blocks_switch);
    findings.sort_by_key(|finding| finding.severity);
    findings
}

/// Returns the permissions that applications would lose because the ACL sync has failed. The
/// switch's earlier readiness check assumed that this sync would work. Other missing permissions
/// were already reported then, and the operator may have waived them.
fn unsynced_permissions(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    // Only an unreachable cluster is reported here. If truemirror is not allowed to list the ACLs,
    // the earlier check has already said so.
    for cluster in [facts.source, facts.destination] {
        if let Seen::Unknown(cause @ Unread::Unreachable(_)) = &cluster.access {
            unchecked.add(PERMISSIONS, None, cause.clone());
        }
    }

    let mut findings = permission_findings(facts, moving, AclSync::Failing);
    findings.retain(|finding| finding.is(Code::SyncFailed));
    findings
}

fn require_both_clusters(facts: &MirrorFacts<'_>) -> Result<(), Unread> {
    facts.source.listing.require()?;
    facts.destination.listing.require()?;

    if facts.situation.unread.contains(&Side::Destination) {
        return Err(Unread::Incomplete(format!(
            "the state topic on {} is not read to its end",
            facts.destination.name()
        )));
    }
    Ok(())
}
