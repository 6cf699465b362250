//! The last step of a readiness check. These rules need the verdicts of both mirrors of a pair, or
//! apply to both.

use truemirror_domain::failover::loss::Unknown;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;

use super::mirror::Inspection;
use super::topics::failover_loss::allow_for;
use crate::depth::Depth;
use crate::verdict::{Finding, Severity, Verdict};

const REMEDY: &str = "wait. If this persists, run this on the truemirror host: truemirror check";

/// Completes the verdicts of a pair. If it is uncertain in which direction a topic is mirrored, the
/// potential data loss is unknown for both mirrors, although only one verdict has the finding.
/// `unread` has the clusters whose state topic was not read to its end.
pub(crate) fn conclude(
    inspections: Vec<Inspection>,
    depth: Depth,
    unread: &[Side],
) -> Vec<Verdict> {
    let findings = inspections.iter().flat_map(|one| &one.verdict.findings);
    let left_out: Vec<_> = findings
        .filter(|finding| finding.leaves_topics_out())
        .cloned()
        .collect();

    let mut verdicts = Vec::new();
    for Inspection {
        mut verdict,
        losses,
    } in inspections
    {
        if let Some(mut losses) = losses {
            for finding in &left_out {
                allow_for(finding, &mut losses);
            }
            if !unread.is_empty() {
                losses.add_unnamed(Unknown::StatesUnread);
            }
            verdict.report_losses(losses, depth);
        }
        add_unread_states(&mut verdict, unread);
        verdicts.push(verdict);
    }

    move_ended_topics_to_leader(&mut verdicts);
    let has_offsets_left_behind = verdicts.iter().any(|one| one.has(Code::OffsetsLeftBehind));
    for verdict in &mut verdicts {
        verdict.has_offsets_left_behind = has_offsets_left_behind;
        verdict.findings.sort_by_key(|finding| finding.severity);
    }
    verdicts
}

/// Moves the findings about topics that are gone from both clusters to the verdict of the mirror
/// that a switch would use. Such a topic blocks a switch in either direction, so that mirror must
/// not look ready.
fn move_ended_topics_to_leader(verdicts: &mut [Verdict]) {
    let [first, second] = verdicts else {
        return;
    };
    let (leader, other) = match (first.leads(), second.leads()) {
        (true, false) => (first, second),
        (false, true) => (second, first),
        _ => return,
    };

    if !leader.has(Code::TopicEnded) {
        let ended = other
            .findings
            .extract_if(.., |finding| finding.is(Code::TopicEnded));
        leader.findings.extend(ended);
    }
}

/// Adds findings for the state topics that are not fully read. `unread` refers to the sides of this
/// site's mirror.
fn add_unread_states(verdict: &mut Verdict, unread: &[Side]) {
    if unread.is_empty() {
        return;
    }

    // The remedy of these findings is to choose a direction with `truemirror start`. But the unread
    // part of a state topic may already have decided it, and the command could then reverse it. So
    // the operator is told to wait instead.
    for finding in &mut verdict.findings {
        if finding.is(Code::Undecided) || finding.is(Code::Conflict) {
            REMEDY.clone_into(&mut finding.remedy);
        }
    }

    if verdict.leads() || verdict.pair.is_none() {
        for side in unread {
            verdict.findings.push(finding_about(verdict, *side));
        }
    }
}

/// Returns the finding that the state topic on `side` is not fully read. It is a blocker if that
/// topic stores the state of the verdict's own mirror.
fn finding_about(verdict: &Verdict, side: Side) -> Finding {
    let has_its_records = verdict.is_local == (side == Side::Destination);
    let (severity, cluster) = if has_its_records {
        (Severity::Blocker, &verdict.destination.name)
    } else {
        (Severity::Note, &verdict.source.name)
    };

    let text = format!("truemirror has not finished reading the state topic on {cluster}");
    Finding::new(severity, Code::StatesUnread, text, REMEDY)
}
