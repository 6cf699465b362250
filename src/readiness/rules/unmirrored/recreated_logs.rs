//! The readiness rule for topics that a source without topic IDs has recreated, and that the state
//! topic does not report yet. Once it does, `recreated` has the finding and its remedy.

use super::recreated::replacement_finding;
use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::topics_of;
use crate::verdict::{Finding, Severity};

const RECREATION: Check = Check {
    severity: Severity::Wait,
    subject: "whether topics were recreated on a cluster without topic IDs",
};

pub(crate) fn recreated_logs_finding(
    facts: &MirrorFacts<'_>,
    unchecked: &mut Unchecked,
) -> Option<Finding> {
    let compared = &facts.details.recreated_logs;
    for (name, cause) in compared.unknown() {
        unchecked.add(RECREATION, Some(&name.topic), cause.clone());
    }

    let differing = compared.known().iter().filter(|(_, differs)| **differs);
    let topics = topics_of(differing.map(|(name, _)| name));
    (!topics.is_empty()).then(|| replacement_finding(facts, &topics).about(&topics))
}
