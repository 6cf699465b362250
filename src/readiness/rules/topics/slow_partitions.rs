//! The readiness rules for partitions whose lag is growing, or whose initial sync a group is holding
//! up. Only the owner of a partition knows this, so the input is its observation.

use truemirror_domain::names::counted;
use truemirror_domain::reasons::Code;

use crate::facts::mirror::MirrorFacts;
use crate::rules::words::topics_of;
use crate::verdict::{Finding, Severity};

/// One finding for each cause, with its first partition as an example.
pub(crate) fn slow_partitions(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let causes = [
        (
            Severity::Blocker,
            Code::GroupOnStandby,
            "a group is holding up",
        ),
        (
            Severity::ActionNeeded,
            Code::SlowTransactions,
            "the lag is growing in",
        ),
    ];

    let findings = causes.into_iter().filter_map(|(severity, code, fact)| {
        let observations = facts.measured.observations.iter();
        let slow: Vec<_> = observations
            .filter_map(|(name, observed)| Some((name, &observed.stall.as_ref()?.reason)))
            .filter(|(_, reason)| reason.is(code))
            .collect();

        let (example, reason) = slow.first()?;
        let text = format!(
            "{fact} {}, such as {example}",
            counted(slow.len(), "partition")
        );
        let topics = topics_of(slow.iter().map(|(name, _)| *name));
        Some(Finding::new(severity, code, text, reason.message()).about(topics))
    });
    findings.collect()
}
