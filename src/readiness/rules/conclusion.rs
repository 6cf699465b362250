//! The rules that need the verdicts on both mirrors of a pair.

use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;

use super::mirror::Inspection;
use crate::verdict::{Finding, Severity, Verdict};

const REMEDY: &str = "wait. If this persists, run this on the truemirror host: truemirror check";

/// Completes the verdicts on the mirrors of a pair. A doubt about the direction of a topic concerns
/// the loss of both, although only one verdict has its finding.
pub(crate) fn conclude(inspections: Vec<Inspection>, unread: &[Side]) -> Vec<Verdict> {
    let mut findings = inspections.iter().flat_map(|one| &one.verdict.findings);
    let doubt = if !unread.is_empty() {
        Loss::unknown(Unknown::StatesUnread)
    } else if findings.any(Finding::leaves_topics_out) {
        Loss::unknown(Unknown::TopicsLeftOut)
    } else {
        Loss::NONE
    };

    let mut verdicts = Vec::new();
    for Inspection { mut verdict, loss } in inspections {
        if let Some(loss) = loss {
            verdict.set_loss([loss, doubt].into_iter().sum());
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

/// An ended topic holds up a switch in either direction, so the mirror that a switch would use must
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

/// Says in a verdict that the state topics at these sides of this site's mirror are not read.
fn add_unread_states(verdict: &mut Verdict, unread: &[Side]) {
    if unread.is_empty() {
        return;
    }

    // The unread records may have decided the direction, and a start would then turn it.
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

/// An obstacle if the state topic at this side has the records of the mirror in `verdict`.
fn finding_about(verdict: &Verdict, side: Side) -> Finding {
    let has_its_records = verdict.is_local == (side == Side::Destination);
    let (severity, cluster) = if has_its_records {
        (Severity::Obstacle, &verdict.destination.name)
    } else {
        (Severity::Note, &verdict.source.name)
    };

    let text = format!("truemirror has not finished reading the state topic on {cluster}");
    Finding::new(severity, Code::StatesUnread, text, REMEDY)
}
