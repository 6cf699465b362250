//! Builds the report for `truemirror finish`: which cluster keeps each topic, what blocks the
//! command, and what is left to clean up. These rules only evaluate the command; the server carries
//! it out.

mod blockers;
mod left_topics;
pub(crate) mod leftovers;
pub(crate) mod old_logs;
pub(crate) mod rescued;

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::failover::forgotten_producers::Successor;
use truemirror_domain::reasons::Code;
use truemirror_domain::reasons::rules::InFinish;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::notes::NoteKind;

use self::blockers::{finish_findings, unknown_topics};
use self::leftovers::cleanup_script;
use crate::facts::mirror::MirrorFacts;
use crate::finish::{FinishReport, FinishScope};
use crate::rules::finishing::finishing_sites;
use crate::verdict::{Finding, Severity, Verdict};

pub(crate) fn finish_report(
    facts: &MirrorFacts<'_>,
    scope: &FinishScope,
    finished: Finished,
    verdicts: Vec<Verdict>,
) -> FinishReport {
    let mut report = FinishReport {
        is_recorded: facts.states.finished(facts.mirror).includes(&finished),
        blockers: Vec::from_iter(unknown_topics(scope, &finished)),
        pending_sites: finishing_sites(facts),
        ..FinishReport::default()
    };
    for (topic, side) in &finished.topics {
        let cluster = facts.cluster(*side).name().to_owned();
        report
            .active
            .entry(cluster)
            .or_default()
            .push(topic.to_string());
    }

    if !report.is_recorded {
        sort_findings(facts, verdicts, scope, &mut report);

        // If a verdict has already reported a blocker with the same code, keep that one, because it
        // has more details.
        let mut own = finish_findings(facts, &finished);
        own.retain(|own| {
            own.is(Code::NotChecked) || report.blockers.iter().all(|known| known.code != own.code)
        });
        let (blockers, warnings): (Vec<_>, Vec<_>) = own.into_iter().partition(Finding::is_blocker);
        report.blockers.extend(blockers);
        report.warnings.extend(warnings);
    } else if report.pending_sites.is_empty() {
        report.leftovers = cleanup_script(facts, &finished);
    }

    FinishReport { finished, ..report }
}

/// Adds the verdicts' findings about the selected topics to the report, as blockers or warnings.
fn sort_findings(
    facts: &MirrorFacts<'_>,
    mut verdicts: Vec<Verdict>,
    scope: &FinishScope,
    report: &mut FinishReport,
) {
    // If the opposite mirror does not name this one as its pair, the command does not end it, so
    // its findings are ignored.
    verdicts.retain(|verdict| verdict.is_local || facts.link() != Some(Link::NotMutual));
    let mut findings: Vec<_> = verdicts
        .into_iter()
        .flat_map(|verdict| verdict.findings)
        .collect();
    findings.retain(|finding| {
        finding.topics.is_empty() || finding.topics.iter().any(|topic| scope.has(topic))
    });

    for finding in findings {
        match effect_on_finish(facts, &finding) {
            InFinish::Blocks => report.blockers.push(finding),
            InFinish::BlocksPair if facts.pairing.is_some() => report.blockers.push(finding),
            InFinish::WarnsIfActionNeeded if finding.severity == Severity::Note => {}
            InFinish::BlocksPair | InFinish::WarnsIfActionNeeded | InFinish::Warns => {
                report.warnings.push(finding)
            }
            InFinish::Omitted => {}
        }
    }
}

/// Decides whether a finding blocks the command, is a warning or is omitted. For a pair, a log that
/// could not be checked is a blocker, because a forgotten producer may have written to it. That
/// does not apply if the operator has accepted this risk.
fn effect_on_finish(facts: &MirrorFacts<'_>, finding: &Finding) -> InFinish {
    let is_accepted = |topic: &String| {
        facts
            .states
            .note(&NoteKind::UnreadEndsAccepted.of(facts.mirror, &topic.as_str().into()))
            .is_some()
    };

    if finding.is(Code::NotChecked)
        && finding.blocks_switch()
        && !finding.topics.iter().all(is_accepted)
    {
        InFinish::BlocksPair
    } else {
        finding.rules().in_finish
    }
}

/// Returns the selected topics with their active clusters, including the topics that an earlier
/// `truemirror finish` has ended.
pub(crate) fn topics_to_finish(
    facts: &MirrorFacts<'_>,
    scope: &FinishScope,
    verdicts: &[Verdict],
) -> Finished {
    let new = verdicts
        .iter()
        .filter(|verdict| verdict.is_local)
        .flat_map(|verdict| &verdict.topics);
    let mut topics: BTreeMap<Arc<str>, _> = new
        .map(|name| (name.as_str().into(), Side::Source))
        .collect();

    if facts.link() != Some(Link::NotMutual) {
        topics.extend(
            facts
                .active_at_source
                .iter()
                .map(|name| (Arc::clone(name), Side::Source)),
        );
    }
    for name in facts.active_at_destination {
        if facts.link() != Some(Link::NotMutual) || facts.states.topic(facts.mirror, name).is_some()
        {
            topics.insert(Arc::clone(name), side_of_stopped(facts, name));
        }
    }

    topics.extend(facts.kept_topics());
    topics.extend(facts.finished().topics);
    topics.retain(|name, _| scope.has(name));
    Finished {
        topics,
        is_whole_mirror: scope.is_whole_mirror(),
    }
}

/// Returns the active side of a topic whose mirroring was stopped. That is the destination, unless
/// this is a one-way mirror and a separate reverse mirror has moved the topic back.
fn side_of_stopped(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> Side {
    let cluster_id = facts.destination.cluster_id.clone();
    let upstream = &facts.situation.upstream;
    let has_returned = facts.pairing.is_none()
        && upstream.successors(
            facts.mirror,
            facts.states,
            cluster_id.as_ref(),
            topic,
            facts.topic_ids(topic),
            1,
        ) == [Successor::HasReturned];

    if has_returned {
        Side::Source
    } else {
        Side::Destination
    }
}
