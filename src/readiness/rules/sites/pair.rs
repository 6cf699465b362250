//! The readiness rules for a pair as a whole. They report that its two sites do not cooperate, that
//! both clusters have active topics, or that `on_divergence` would leave the old cluster diverged
//! after a failover.

use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::failback::snapshot::{Direction, Link};
use truemirror_domain::reasons::Code;

use crate::facts::mirror::MirrorFacts;
use crate::verdict::Finding;
use crate::verdict::Severity::{ActionNeeded, Blocker, Note};

pub(crate) fn pair_findings(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let pairing = match facts.pairing {
        Some(pairing) if facts.is_local && facts.source.listing.is_known() => pairing,
        _ => return Vec::new(),
    };
    let mut findings = Vec::new();

    let link = pairing.link;
    // If the opposite mirror has never run, its own report already says that no process runs there,
    // with the same remedy.
    let is_not_started =
        link == Link::NeverRan && facts.source.members.value().is_none_or(Vec::is_empty);
    if !is_not_started && let Some((text, remedy)) = pairing.names.fault(link) {
        // The other site records its failovers in the state topic on the source. While that topic
        // is unreadable, a later command may have chosen the source unnoticed.
        let severity = if link == Link::Unreadable {
            Blocker
        } else {
            ActionNeeded
        };
        findings.push(Finding::new(severity, Code::PairBroken, text, remedy));
    }

    let both_have_clients =
        !facts.active_at_source.is_empty() && !facts.active_at_destination.is_empty();
    if both_have_clients {
        findings.extend(new_topics_finding(facts));
    }
    if both_have_clients && facts.plan.map(Plan::cluster_settings) == Some(Direction::Open) {
        let text = "both clusters have had clients from the start, so quotas and group configs \
                    are not synced";
        let remedy = "change them on both clusters until you switch all topics to one cluster";
        findings.push(Finding::new(Note, Code::PairBroken, text, remedy));
    }

    let policy = facts.setup.mirror.policy.on_divergence;
    if link == Link::Mutual && policy == OnDivergence::Fail {
        let site = facts.destination.name();
        let text = format!("truemirror will not repair {site} when it comes back after a failover");
        let remedy = format!(
            "set on_divergence = \"recreate\" or \"truncate\" in the mirror.policy of {site}"
        );
        findings.push(Finding::new(Note, Code::PairBroken, text, remedy));
    }
    findings
}

/// Returns the finding that says which cluster is active for new topics while both clusters have
/// active topics.
fn new_topics_finding(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let side = facts.plan?.new_topics.side()?;
    let default = facts.cluster(side).name();
    let other = facts.cluster(side.other()).name();

    let text =
        format!("both clusters have active topics; new topics are active on {default} by default");
    let remedy = format!(
        "for an application on {other}, create its topic only there, or switch the topic to \
         {other} before the application starts"
    );
    Some(Finding::new(Note, Code::NewTopics, text, remedy))
}
