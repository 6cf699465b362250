//! The readiness rules for early rescues. The findings say whether such a rescue is complete, going
//! by the state topic alone.

use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::early_rescue::{EarlyRescue, EarlyRescues};
use truemirror_domain::state_topic::notes::kinds;

use crate::facts::mirror::MirrorFacts;
use crate::rules::words::in_words;
use crate::verdict::{Finding, Severity};

fn is_undecided(facts: &MirrorFacts<'_>, rescue: &EarlyRescue) -> bool {
    rescue.is_undecided_in(
        facts
            .destination
            .topic_id(&rescue.topic)
            .unwrap_or_default(),
    )
}

/// True if the records of this rescue topic have to be sent to the active cluster with
/// `truemirror replay`. False for an early rescue whose records have stayed in their original
/// topic, or may yet stay there.
pub(crate) fn has_records_to_replay(facts: &MirrorFacts<'_>, rescue_topic: &Arc<str>) -> bool {
    let early = facts.states.early_rescue(rescue_topic);
    early.is_none_or(|early| !is_undecided(facts, &early) && !early.is_redundant())
}

pub(crate) fn early_rescue_findings(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let mut rescues = facts.states.note_values::<kinds::EarlyRescue>(facts.mirror);
    if rescues.is_empty() {
        return Vec::new();
    }

    let waiting = facts.states.waiting_repairs(facts.mirror);
    rescues.retain(|_, rescue| is_undecided(facts, rescue) && waiting.contains_key(&rescue.topic));
    let (incomplete, complete) = rescues
        .into_iter()
        .partition(|(_, rescue)| rescue.blocker.is_some());

    incomplete_rescues(facts, &incomplete)
        .into_iter()
        .chain(complete_rescues(facts, &complete))
        .collect()
}

fn incomplete_rescues(facts: &MirrorFacts<'_>, rescues: &EarlyRescues) -> Option<Finding> {
    let first = rescues.values().next()?;
    let topics: Vec<_> = rescues
        .values()
        .map(|rescue| Arc::clone(&rescue.topic))
        .collect();

    let text = format!(
        "some records of {} exist only on {} and are not rescued, so retention can delete them\n\
         {}: {}",
        in_words(&topics),
        facts.destination.name(),
        first.topic,
        first.blocker.as_ref()?
    );
    let remedy = "decide on the repair now, as described under [partition-failed]; an approved \
                  repair rescues all remaining records";
    Some(Finding::new(Severity::ActionNeeded, Code::RescueIncomplete, text, remedy).about(topics))
}

fn complete_rescues(facts: &MirrorFacts<'_>, rescues: &EarlyRescues) -> Option<Finding> {
    let with_records = rescues.iter().filter(|(_, rescue)| rescue.bytes > 0);
    let names: Vec<_> = with_records.map(|(name, _)| Arc::clone(name)).collect();
    if names.is_empty() {
        return None;
    }

    let text = format!(
        "while the repair waits, truemirror copies the records that exist only on {} to {}",
        facts.destination.name(),
        in_words(&names)
    );
    let remedy = "you can replay them after the repair; until then, they also stay in their topic";
    Some(Finding::new(
        Severity::Note,
        Code::RescuedEarly,
        text,
        remedy,
    ))
}
