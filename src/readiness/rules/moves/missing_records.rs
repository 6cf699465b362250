//! The readiness rules for records that a stop left on the source. They also report a stop that is
//! still in progress. The counts come from the result that the stop saved in the state topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::failover::FailoverResult;
use truemirror_domain::state_topic::notes::NoteKind;

use crate::facts::mirror::MirrorFacts;
use crate::rules::last_command::kind_of_move;
use crate::rules::words::{dismissal, in_words};
use crate::verdict::{Finding, Severity, last_complete_copy};

pub(crate) fn running_stop(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let mut stops = facts.states.running_failovers(facts.mirror);
    // A topic that is already writable has a finding of its own.
    for topic in facts.states.awaiting_restore(facts.mirror) {
        stops.remove(&topic);
    }

    let topics: Vec<_> = stops.into_keys().collect();
    let text = format!(
        "the {} of {} is still in progress, so it is not yet known which records will be left \
         on {}",
        kind_of_move(facts, topics.first()?).name(),
        in_words(&topics),
        facts.source.name()
    );
    let remedy = await_move(facts);
    Some(Finding::new(Severity::ActionNeeded, Code::StopRuns, text, remedy).about(topics))
}

/// The remedy while a switch or a failover runs.
pub(crate) fn await_move(facts: &MirrorFacts<'_>) -> String {
    let destination = facts.destination.name();
    format!("wait for it to complete before you start clients on {destination}")
}

/// Returns the finding for the records that stops have left on the source.
pub(crate) fn missing_records_finding(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let results = unsettled_results(facts);
    if results.is_empty() {
        return None;
    }

    let loss: Loss = results.values().map(FailoverResult::loss).sum();
    let counts = results.values().map(FailoverResult::open_transactions);
    // The source was unreachable during the stop, but may be back by now. So give only the amount,
    // without saying that the source is unreachable.
    let records = if loss.why_unknown() == Some(Unknown::SourceUnresponsive) {
        loss.amount()
    } else {
        loss.in_words(facts.names())
    };
    let left = match (loss == Loss::NONE, counts.fold(0, i32::saturating_add)) {
        (_, 0) => records,
        (true, _) => "the records of open transactions".to_owned(),
        (false, _) => format!("{records} and the records of open transactions"),
    };

    let topics: Vec<_> = results.into_keys().collect();
    let source = facts.source.name();
    let is_certain = loss.records().least > 0;
    let lacks = if is_certain {
        "is missing"
    } else {
        "may be missing"
    };
    let mut text = format!(
        "{} {lacks} records from {} that exist only on {source}\nthe {} left behind {left}",
        facts.destination.name(),
        in_words(&topics),
        kind_of_move(facts, topics.first()?).name()
    );
    text.extend(last_complete_copy(loss, facts.names()).map(|line| format!("\n{line}")));

    // In a pair, this finding clears once the reverse mirror has compared the logs and saved any
    // extra records. That does not apply if records are known to be missing.
    let remedy = if topics.iter().all(|topic| facts.conflicts.contains(topic)) {
        "resolve the conflict first; do not choose a cluster based on this message".to_owned()
    } else if facts.pairing.is_some() && !is_certain {
        format!(
            "keep the data on {source}. This message clears once truemirror has compared both \
             clusters and saved or mirrored these records\n\
             to accept the loss instead, notify the topic owners, {}",
            dismissal(facts, &topics)
        )
    } else {
        format!(
            "keep the records on {source} until you have notified the topic owners\n{}",
            dismissal(facts, &topics)
        )
    };
    Some(Finding::new(Severity::ActionNeeded, Code::Shortfall, text, remedy).about(topics))
}

/// Returns the results of the stops that may have left records on the source. A topic is left out
/// once the mirror in the opposite direction has compared its logs and saved any extra records.
pub(crate) fn unsettled_results(facts: &MirrorFacts<'_>) -> BTreeMap<Arc<str>, FailoverResult> {
    let notes = facts.states.failover_notes(facts.mirror).into_iter();
    let mut results: BTreeMap<_, _> = notes
        .filter_map(|(topic, note)| Some((topic, note.result?)))
        .filter(|(_, result)| result.may_be_missing_records())
        .collect();

    if let Some((pairing, pair_states)) = facts.pairing.zip(facts.pair_states)
        && !results.is_empty()
    {
        let pair_records = pairing.their_topics();
        let repaired = pair_states.noted_topics(NoteKind::Repaired, &pairing.names.pair);
        results.retain(|topic, result| {
            let record = facts.states.topic(facts.mirror, topic).unwrap_or_default();
            pair_records.get(topic).is_none_or(|pair_record| {
                !result.is_settled_by(&record, pair_record, repaired.contains(topic))
            })
        });
    }
    results
}
