//! The readiness rule for rescue topics that have not been replayed. The finding tells the operator
//! to replay them, or warns if that would probably create duplicates.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::replay::choice::LeftOut;
use truemirror_domain::seen::Readings;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::applications::{Application, application_of};
use truemirror_domain::topics::rescue::{is_rescue_topic, rescued_topic};

use super::early_rescues::has_records_to_replay;
use crate::facts::details::{ReplayState, RescuedRecords};
use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{in_command, in_words, topic_command};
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

struct RescueTopic {
    name: Arc<str>,
    /// The topic that had the records.
    topic: Arc<str>,
    records: i64,
    objection: Option<Objection>,
}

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
    let mut rescues = Vec::new();
    for (name, topic) in open_rescue_topics(facts) {
        if let Some(content) = unchecked.known(RESCUED_RECORDS, contents.require(&name))
            && content.replay != ReplayState::Complete
        {
            rescues.push(RescueTopic {
                objection: Objection::of(&topic, content.replay),
                name,
                topic,
                records: content.count,
            });
        }
    }

    // The records to replay come first, because applications are missing them.
    rescues.sort_by_key(|rescue| rescue.objection);
    let alike = rescues.chunk_by(|one, other| one.objection == other.objection);
    alike
        .map(|rescues| rescue_finding(facts, rescues, &advice(facts, rescues)))
        .collect()
}

/// Why a replay of a rescue topic would probably do harm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Objection {
    ProgressLost,
    ProducedAgain,
    Internal(Application),
}

impl Objection {
    fn of(topic: &str, replay: ReplayState) -> Option<Self> {
        let of_replay = match replay {
            ReplayState::Complete | ReplayState::Open => None,
            ReplayState::ProgressLost => Some(Self::ProgressLost),
            ReplayState::ProducedAgain => Some(Self::ProducedAgain),
        };
        application_of(topic).map(Self::Internal).or(of_replay)
    }
}

/// What to do with `rescues`, which all have the same objection.
fn advice(facts: &MirrorFacts<'_>, rescues: &[RescueTopic]) -> String {
    let names = Vec::from_iter(rescues.iter().map(|rescue| Arc::clone(&rescue.name)));
    let mut topics = Vec::from_iter(rescues.iter().map(|rescue| Arc::clone(&rescue.topic)));
    topics.sort();
    topics.dedup();
    let words = in_words(&topics);

    match rescues.first().and_then(|rescue| rescue.objection) {
        None => replay_step(facts, &topics),
        Some(Objection::Internal(application)) => format!(
            "do not replay them: {}\nfor an ordinary topic with such a name, run: {}",
            LeftOut::Internal(application),
            replay_command(facts, &topics)
        ),
        Some(Objection::ProgressLost) => format!(
            "compare them with {words}: {}\nto replay all of them anyway, run: {}",
            LeftOut::ProgressLost,
            replay_command(facts, &names)
        ),
        Some(Objection::ProducedAgain) => format!(
            "do not replay them: {} already has most of the sampled records in {words}, so an \
             application has probably produced them again. Compare the rest manually",
            facts.source.name()
        ),
    }
}

fn replay_step(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> String {
    if facts.source.listing.is_unknown() {
        let source = facts.source.name();
        return format!(
            "wait until {source} is reachable: only {source} knows whether they have been \
             replayed"
        );
    }

    format!(
        "replay them to the active cluster: {}\n\
         skip the output topics of stream processors, because the processors will regenerate \
         the lost records",
        replay_command(facts, topics)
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
    for RescueTopic { name, records, .. } in rescues.iter().take(LISTED_RESCUES) {
        text.push_str(&format!("\nrescue topic {name} has {}", counted(*records)));
    }
    if rescues.len() > LISTED_RESCUES {
        text.push_str(&format!(
            "\nthere are {} rescue topics in all",
            rescues.len()
        ));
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
