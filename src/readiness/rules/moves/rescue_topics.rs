//! The readiness rule for rescue topics that have not been replayed. `truemirror replay` finds out
//! which of them should be, so the finding gives no advice of its own.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Readings;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::rescue::{is_rescue_topic, rescued_topic};

use super::early_rescues::has_records_to_replay;
use crate::facts::details::RescuedRecords;
use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::repeatable_command;
use crate::verdict::Finding;
use crate::verdict::Severity::ActionNeeded;

/// The maximum number of rescue topics whose records one finding counts separately.
const LISTED_RESCUES: usize = 5;

const RESCUED_RECORDS: Check = Check {
    severity: ActionNeeded,
    subject: "whether rescued records are waiting for a replay",
};

/// Maps each rescue topic to the topic from which its records were removed.
pub(crate) type RescuedTopics = BTreeMap<Arc<str>, Arc<str>>;

/// True while a repair is still saving records in this rescue topic, according to `record`, the
/// original topic's state record. A replay must wait until that is complete.
fn is_being_written(rescue_topic: &str, record: &TopicValue) -> bool {
    record.recreating.is_some() && record.rescue_topic.as_deref() == Some(rescue_topic)
}

/// The rescue topics on the destination that no operator has dismissed.
pub(crate) fn open_rescue_topics(facts: &MirrorFacts<'_>) -> RescuedTopics {
    let records = LazyCell::new(|| facts.states.all_topics(facts.mirror));
    let acknowledged = facts
        .states
        .noted_topics(NoteKind::Acknowledged, facts.mirror);

    let listing = facts.destination.metadata().into_iter();
    let mut rescued_topics = BTreeMap::new();
    for name in listing.flat_map(|listing| listing.topics.keys()) {
        if is_rescue_topic(name)
            && let Some(topic) = rescued_topic(name, records.keys())
            && (records.contains_key(topic) || facts.situation.selector.selects_name(topic))
            && !acknowledged.contains(name)
            && !facts.states.has_old_records(name)
            && has_records_to_replay(facts, name)
            && !records
                .get(topic)
                .is_some_and(|record| is_being_written(name, record))
        {
            rescued_topics.insert(Arc::clone(name), topic.into());
        }
    }
    rescued_topics
}

pub(crate) fn rescue_findings(
    facts: &MirrorFacts<'_>,
    contents: &Readings<Arc<str>, RescuedRecords>,
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let mut rescues = BTreeMap::new();
    for name in open_rescue_topics(facts).into_keys() {
        if let Some(content) = unchecked.known(RESCUED_RECORDS, contents.require(&name))
            && !content.is_replayed
        {
            rescues.insert(name, content.count);
        }
    }
    Vec::from_iter((!rescues.is_empty()).then(|| rescue_finding(facts, &rescues)))
}

fn replay_step(facts: &MirrorFacts<'_>) -> String {
    if facts.source.listing.is_unknown() {
        let source = facts.source.name();
        return format!(
            "wait until {source} is reachable: only {source} knows whether they have been \
             replayed"
        );
    }

    let step = "replay or discard them, in a terminal: truemirror replay";
    match facts.pairing {
        Some(pairing) if pairing.names.is_one_file => step.to_owned(),
        Some(_) | None => format!("{step} --mirror {}", facts.mirror),
    }
}

/// `rescues` has the number of records in each rescue topic.
fn rescue_finding(facts: &MirrorFacts<'_>, rescues: &BTreeMap<Arc<str>, i64>) -> Finding {
    let counted = |count| format!("{count} record{}", if count == 1 { "" } else { "s" });

    let counts = rescues.values().copied();
    let mut text = format!(
        "while repairing {}, truemirror saved {} that never reached {}",
        facts.destination.name(),
        counted(counts.fold(0, i64::saturating_add)),
        facts.source.name()
    );
    for (name, records) in rescues.iter().take(LISTED_RESCUES) {
        text.push_str(&format!("\nrescue topic {name} has {}", counted(*records)));
    }
    if rescues.len() > LISTED_RESCUES {
        text.push_str(&format!(
            "\nthere are {} rescue topics in all",
            rescues.len()
        ));
    }

    let remedy = format!(
        "{}\nor keep them, and dismiss this message: {}",
        replay_step(facts),
        repeatable_command(facts, "recover", &Vec::from_iter(rescues.keys().cloned()))
    );
    Finding::new(ActionNeeded, Code::RescueTopic, text, remedy)
}
