//! The readiness rules about a whole cluster: it is unreachable, denies access to truemirror, or is
//! not the cluster that the mirror expects.

use truemirror_coordinator::copies::KEEP_PREFIX;
use truemirror_domain::failover::loss::Unknown;
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::Side;
use truemirror_domain::topics::desired::another_source;
use truemirror_inventory::ClusterFacts;

use crate::facts::mirror::MirrorFacts;
use crate::verdict::Severity::{ActionNeeded, Blocker, Note};
use crate::verdict::{Finding, Verdict};

pub(crate) fn changed_prefix(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let listing = facts.source.listing.value()?;
    let prefix = &facts.setup.mirror.topics.filter.prefix;
    let text = facts.states.other_prefix(facts.mirror, prefix, listing)?;
    let finding = Finding::new(Blocker, Code::PrefixChanged, text, KEEP_PREFIX);
    Some(finding)
}

/// If the source is not the cluster that this site's mirror expects, returns a message that says
/// so.
pub(crate) fn other_source(facts: &MirrorFacts<'_>) -> Option<String> {
    if !facts.is_local {
        return None;
    }

    let cluster_id = facts.source.listing.value()?.cluster_id.as_deref()?;
    let configured_id = facts.setup.mirror.source.cluster_id.as_deref();
    let recorded_id = facts
        .states
        .mirror(facts.mirror)
        .map(|record| record.source_cluster_id);
    let recorded_id = recorded_id.as_deref().filter(|id| !id.is_empty());
    another_source(cluster_id, configured_id, recorded_id)
}

/// Why the topics cannot be evaluated at all.
pub(crate) fn why_not_evaluated(facts: &MirrorFacts<'_>) -> Option<Unknown> {
    if changed_prefix(facts).is_some() {
        Some(Unknown::OtherPrefix)
    } else if other_source(facts).is_some() {
        Some(Unknown::OtherSource)
    } else {
        // While the destination is unreachable, what was read from the state topic there may be
        // stale.
        facts
            .destination
            .listing
            .is_unknown()
            .then_some(Unknown::DestinationSilent)
    }
}

pub(crate) fn cluster_findings(facts: &MirrorFacts<'_>, verdict: &Verdict) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(text) = other_source(facts) {
        let id = facts.source.cluster_id.clone().unwrap_or_default();
        let remedy = format!("{} = \"{id}\"", accept_new_cluster(facts.source.name()));
        findings.push(Finding::new(
            Blocker,
            Code::OtherSourceCluster,
            text,
            remedy,
        ));
    }

    let source = facts.source.name();
    let destination = facts.destination.name();
    let remedy = if facts.destination.listing.is_known() {
        format!(
            "bring {source} back online, or fail over without its most recent records: \
             truemirror failover {}",
            verdict.flags_for_all()
        )
    } else {
        format!("bring {source} back online")
    };
    findings.extend(unreachable_finding(facts, facts.source, remedy));

    let remedy = format!("bring {destination} back online; until then, {source} has no standby");
    findings.extend(unreachable_finding(facts, facts.destination, remedy));

    findings.extend(
        Side::BOTH
            .into_iter()
            .filter_map(|side| unreachable_after_move(facts, side)),
    );
    findings
}

/// Returns the finding for a cluster that has not responded. In a pair, only one of the two reports
/// gets it.
fn unreachable_finding(
    facts: &MirrorFacts<'_>,
    cluster: &ClusterFacts,
    remedy: String,
) -> Option<Finding> {
    let Seen::Unknown(error) = &cluster.contact else {
        return None;
    };
    let name = cluster.name();

    if cluster.is_replaced {
        let text = format!("the address of {name} leads to a different cluster: {error}");
        let finding = Finding::new(
            Blocker,
            Code::OtherSourceCluster,
            text,
            accept_new_cluster(name),
        );
        return facts.is_local.then_some(finding);
    }

    let (text, remedy) = if matches!(error, Unread::Blocked(_)) {
        let text = format!("{name} is up, but truemirror cannot access it\n{error}");
        (
            text,
            "fix the cause, then test the connection: truemirror check".to_owned(),
        )
    } else if cluster.is_up {
        let text = format!("{name} has not responded to this check\n{error}");
        let remedy = format!(
            "check again: {name} counts as down only when no broker has responded for {SILENT:?}"
        );
        (text, remedy)
    } else {
        (format!("{name} is unreachable\n{error}"), remedy)
    };
    let finding = Finding::new(Blocker, Code::ClusterSilent, text, remedy);
    facts.leads().then_some(finding)
}

/// Returns the finding for an unreachable cluster of a one-way mirror whose topics have all moved
/// to the destination. It is not a blocker, because there is nothing left to switch, and the source
/// may have been shut down permanently. But truemirror cannot tell whether work remains on that
/// cluster.
pub(crate) fn unreachable_after_move(facts: &MirrorFacts<'_>, side: Side) -> Option<Finding> {
    if facts.pairing.is_some() || facts.leads() || facts.cluster(side).listing.is_known() {
        return None;
    }

    let name = facts.cluster(side).name();
    let (severity, subject) = match side {
        Side::Source => (
            Note,
            "whether it has received late writes or still has consumers",
        ),
        Side::Destination => (ActionNeeded, "whether the moved topics need attention"),
    };
    let text = format!("{name} is unreachable, so truemirror cannot tell {subject}");
    let remedy = format!("if {name} still exists, make it reachable");
    Some(Finding::new(severity, Code::NotChecked, text, remedy))
}

fn accept_new_cluster(name: &str) -> String {
    format!("if {name} was rebuilt, fail over its topics first, and then update its cluster_id")
}
