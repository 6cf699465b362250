//! The tasks for the records that a stop leaves at the source. Must not count them: the result of
//! the stop has them.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::failover::loss::Loss;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::stop::StopResult;

use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::in_words;

impl MirrorView<'_> {
    pub(crate) fn running_stop(&self) -> Option<Finding> {
        let topics: Vec<_> = self.states.running_stops(self.mirror).into_keys().collect();
        if topics.is_empty() {
            return None;
        }

        let text = format!(
            "the stop of {} has not ended, so it is unknown which records stay at {}",
            in_words(&topics),
            self.source.name
        );
        let destination = self.destination.name;
        let remedy = format!("wait for its end, and start no client at {destination} before");
        Some(Finding::new(Severity::Task, Code::StopRuns, text, remedy).about(topics))
    }

    /// `covered` has the topics whose missing records another task names.
    pub(crate) fn shortfall(&self, covered: &[String]) -> Option<Finding> {
        let mut results = self.unsettled_results();
        for topic in covered {
            results.remove(topic.as_str());
        }
        if results.is_empty() {
            return None;
        }

        let loss: Loss = results.values().map(StopResult::loss).sum();
        let counts = results.values().map(StopResult::open_transactions);
        let left = match (loss == Loss::NONE, counts.fold(0, i32::saturating_add)) {
            (_, 0) => loss.to_string(),
            (true, _) => "the records of open transactions".to_owned(),
            (false, _) => format!("{loss} and the records of open transactions"),
        };

        let topics: Vec<_> = results.into_keys().collect();
        let source = self.source.name;
        let text = format!(
            "the stop of {} has left {left} at {source}",
            in_words(&topics)
        );
        let remedy = format!(
            "keep the records at {source} until the owners of the topics know of them; then run {}",
            self.command("recover", &topics)
        );
        Some(Finding::new(Severity::Task, Code::Shortfall, text, remedy).about(topics))
    }

    pub(crate) fn unsettled_results(&self) -> BTreeMap<Arc<str>, StopResult> {
        let notes = self.states.stop_notes(self.mirror).into_iter();
        let mut results: BTreeMap<_, _> = notes
            .filter_map(|(topic, note)| Some((topic, note.result?)))
            .filter(|(_, result)| result.falls_short())
            .collect();

        if let Some((pairing, pair_states)) = self.pairing.zip(self.pair_states)
            && !results.is_empty()
        {
            let pair_records = pairing.their_topics();
            let repaired = pair_states.noted_topics(NoteKind::Repaired, &pairing.names.pair);
            results.retain(|topic, result| {
                let record = self.states.topic(self.mirror, topic).unwrap_or_default();
                pair_records.get(topic).is_none_or(|pair_record| {
                    !result.is_settled_by(&record, pair_record, repaired.contains(topic))
                })
            });
        }
        results
    }
}
