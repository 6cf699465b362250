//! The readiness rule for a `truemirror finish` that has been saved in the state topic but is not
//! yet complete at both sites. Until it is, truemirror must keep running.

use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::reasons::Code;

use crate::facts::mirror::MirrorFacts;
use crate::verdict::{Finding, Severity};

/// Returns the sites that have not completed the command: their state topic does not mark all its
/// topics as finished yet, or still has the mirroring state of some of them.
pub(crate) fn finishing_sites(facts: &MirrorFacts<'_>) -> Vec<String> {
    let finished = facts.finished();
    let is_pending = |states: &ReadModel, mirror: &Arc<str>| {
        !states.finished(mirror).includes(&finished) || !states.winding_down(mirror).is_empty()
    };

    let mut sites = Vec::new();
    if let Some((pairing, states)) = facts.pairing.zip(facts.pair_states)
        && facts.link() == Some(Link::Mutual)
        && is_pending(states, &pairing.names.pair)
    {
        sites.push(facts.source.name().to_owned());
    }
    if is_pending(facts.states, facts.mirror) {
        sites.push(facts.destination.name().to_owned());
    }
    sites
}

/// Returns the finding for an incomplete command. It appears only once, in the report on this
/// site's mirror.
pub(crate) fn running_finish(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let sites = facts.is_local.then(|| finishing_sites(facts))?;
    let text = format!(
        "truemirror at {} is still completing the finish command",
        sites.first()?
    );
    let remedy = "keep truemirror running there, and do not delete the state topics yet";
    Some(Finding::new(
        Severity::ActionNeeded,
        Code::FinishRuns,
        text,
        remedy,
    ))
}
