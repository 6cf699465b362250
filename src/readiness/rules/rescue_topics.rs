//! The readiness rule for rescue topics that have not been replayed. A rescue topic holds the
//! records that a repair removed from a diverged standby. The finding tells the operator to send
//! them to the active cluster with `truemirror replay`, or warns if that would probably create
//! duplicates.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::replay::choice::LeftOut;
use truemirror_domain::seen::Readings;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::applications::application_of;
use truemirror_domain::topics::rescue::{is_rescue_topic, rescued_topic};

use super::early_rescues::has_records_to_replay;
use super::unchecked::{Check, Unchecked};
use super::words::{TOPICS_IN_COMMAND, in_command, topic_command};
use crate::facts::details::{ReplayState, RescuedRecords};
use crate::facts::mirror::MirrorFacts;
use crate::verdict::Finding;
use crate::verdict::Severity::ActionNeeded;

const RESCUED_RECORDS: Check = Check {
    severity: ActionNeeded,
    subject: "whether rescued records are waiting for a replay",
};

/// Maps each rescue topic to the topic from which its records were removed.
pub(crate) type RescuedTopics = BTreeMap<Arc<str>, Arc<str>>;

struct RescueTopic {
    name: Arc<str>,
    /// The topic that had the records.
    topic: Arc<str>,
    records: i64,
}

/// True while a repair is still saving records in this rescue topic, according to `record`, the
/// original topic's entry in truemirror's state topic. A replay must wait until that is complete.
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
    let mut to_replay = Vec::new();
    let mut findings = Vec::new();
    for (name, topic) in open_rescue_topics(facts) {
        if let Some(content) = unchecked.known(RESCUED_RECORDS, contents.require(&name))
            && content.replay != ReplayState::Complete
        {
            let rescue = RescueTopic {
                name,
                topic,
                records: content.count,
            };
            match objection(facts, &rescue, content.replay) {
                Some(advice) => findings.push(rescue_finding(facts, &[rescue], &advice)),
                None => to_replay.push(rescue),
            }
        }
    }

    for rescues in to_replay.chunks(TOPICS_IN_COMMAND) {
        findings.push(rescue_finding(facts, rescues, &replay_step(facts, rescues)));
    }
    findings
}

/// If a replay of this rescue topic would probably do harm, returns the advice to give instead.
fn objection(facts: &MirrorFacts<'_>, rescue: &RescueTopic, replay: ReplayState) -> Option<String> {
    let RescueTopic { name, topic, .. } = rescue;
    if let Some(application) = application_of(topic) {
        return Some(format!(
            "do not replay them: {}\nif {topic} is an ordinary topic despite its name, run: {}",
            LeftOut::Internal(application),
            replay_command(facts, from_ref(topic))
        ));
    }

    match replay {
        ReplayState::Complete | ReplayState::Open => None,
        ReplayState::ProgressLost => Some(format!(
            "compare them with {topic}: {}\nto replay all of them anyway, run: {}",
            LeftOut::ProgressLost,
            replay_command(facts, from_ref(name))
        )),
        ReplayState::ProducedAgain => Some(format!(
            "do not replay them: {topic} on {} already contains most of the sampled records, \
             so an application has probably produced them again. Compare the rest manually",
            facts.source.name()
        )),
    }
}

fn replay_step(facts: &MirrorFacts<'_>, rescues: &[RescueTopic]) -> String {
    if facts.source.listing.is_unknown() {
        let source = facts.source.name();
        return format!(
            "wait until {source} is reachable: only {source} knows whether they have been \
             replayed"
        );
    }

    let mut topics: Vec<_> = rescues
        .iter()
        .map(|rescue| Arc::clone(&rescue.topic))
        .collect();
    topics.dedup();

    format!(
        "replay them to the active cluster: {}\n\
         skip the output topics of stream processors, because the processors will regenerate \
         the lost records",
        replay_command(facts, &topics)
    )
}

fn replay_command(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> String {
    match facts.pairing {
        Some(pairing) if pairing.names.is_one_file => {
            format!("truemirror replay --topics {}", in_command(topics))
        }
        Some(_) | None => topic_command(facts, "replay", topics),
    }
}

fn rescue_finding(facts: &MirrorFacts<'_>, rescues: &[RescueTopic], advice: &str) -> Finding {
    let counted = |count| format!("{count} record{}", if count == 1 { "" } else { "s" });

    let counts = rescues.iter().map(|rescue| rescue.records);
    let mut text = format!(
        "while repairing {}, truemirror saved {} that never reached {}",
        facts.destination.name(),
        counted(counts.fold(0, i64::saturating_add)),
        facts.source.name()
    );
    for RescueTopic { name, records, .. } in rescues {
        text.push_str(&format!("\nrescue topic {name} has {}", counted(*records)));
    }

    let names: Vec<_> = rescues
        .iter()
        .map(|rescue| Arc::clone(&rescue.name))
        .collect();
    let remedy = format!(
        "{advice}\n\
         if the records are not needed, delete the rescue topics or dismiss this message: {}",
        topic_command(facts, "recover", &names)
    );
    Finding::new(ActionNeeded, Code::RescueTopic, text, remedy)
}
