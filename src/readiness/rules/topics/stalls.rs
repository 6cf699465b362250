//! "Wait" means that waiting helps. This rule gives a finding that asks for patience the cause for
//! which its partitions make no progress, and makes it a blocker if that needs an operator.

use std::collections::BTreeSet;

use truemirror_domain::reasons::Code;

use crate::facts::mirror::MirrorFacts;
use crate::{Finding, Severity};

pub(crate) fn explain_stalls(facts: &MirrorFacts<'_>, findings: &mut [Finding]) {
    let observations = facts.measured.observations.iter();
    let stalls: Vec<_> = observations
        .filter_map(|(name, observed)| Some((name, observed.stall.as_ref()?)))
        .filter(|(_, stall)| !stall.reason.is(Code::SlowTransactions))
        .collect();

    for finding in findings {
        let awaits_records = [Code::FirstCopy, Code::NotCopied, Code::LogDiffers];
        if finding.severity != Severity::Wait
            || !awaits_records.iter().any(|code| finding.is(*code))
        {
            continue;
        }

        let topics: BTreeSet<&str> = finding.topics.iter().map(String::as_str).collect();
        let of_topics = stalls
            .iter()
            .filter(|(name, _)| topics.contains(&*name.topic));
        let Some((name, stall)) = of_topics.min_by_key(|(_, stall)| !stall.needs_operator) else {
            continue;
        };

        finding.text += &format!("\n{name} makes no progress: {}", stall.reason.message());
        if stall.needs_operator {
            finding.severity = Severity::Blocker;
            "fix the cause; truemirror then continues automatically"
                .clone_into(&mut finding.remedy);
        }
    }
}
