//! The findings that last until an operator has dealt with them: lost and late records, and fences
//! that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::Pairing;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::write_fence::KEEP_FENCE;

use crate::Finding;
use crate::Severity::Task;
use crate::view::MirrorView;
use crate::words::in_words;

/// The most ranges of offsets that a sentence names.
const RANGES_IN_SENTENCE: usize = 10;

type TopicRecords = BTreeMap<Arc<str>, TopicValue>;

impl MirrorView<'_> {
    pub(crate) async fn task_findings(&self) -> Vec<Finding> {
        let records = self.states.topics(self.mirror);
        let acknowledged = self
            .states
            .noted_topics(NoteKind::Acknowledged, self.mirror);

        let incomplete = self.incomplete_copies(&records, &acknowledged);
        let incomplete_topics = incomplete.as_ref().map(|finding| finding.topics.as_slice());

        let mut findings = Vec::new();
        findings.extend(self.running_stop());
        findings.extend(self.shortfall(incomplete_topics.unwrap_or_default()));
        findings.extend(incomplete);
        findings.extend(self.unconfirmed_offsets());
        findings.extend(self.commits_ahead());
        findings.extend(self.late_records_finding(&records));
        findings.extend(self.missing_records());
        findings.extend(self.expired_records());
        findings.extend(self.removed_fences());
        findings.extend(self.early_rescue_findings());
        findings.extend(self.rescue_topics(&records, &acknowledged).await);
        findings.extend(Box::pin(self.rescued_late_records()).await);
        findings
    }

    /// One task for all these topics, with the text of the first. `recover` acknowledges it.
    fn task(&self, code: Code, texts: BTreeMap<Arc<str>, String>, remedy: &str) -> Option<Finding> {
        let first_text = texts.values().next()?;
        let topics: Vec<_> = texts.keys().cloned().collect();

        let text = format!("{}: {first_text}", in_words(&topics));
        let remedy = format!("{remedy}\n{}", self.dismissal(&topics));
        Some(Finding::new(Task, code, text, remedy).about(topics))
    }

    fn incomplete_copies(
        &self,
        records: &TopicRecords,
        acknowledged: &BTreeSet<Arc<str>>,
    ) -> Option<Finding> {
        let pair_records = self.pairing.map(Pairing::their_topics).unwrap_or_default();

        let mut texts = BTreeMap::new();
        for (name, record) in records {
            if record.is_unfinished() || acknowledged.contains(name) {
                continue;
            }
            let missing = self.states.never_copied(self.mirror, name);
            texts.extend(
                incomplete_copy_text(name, missing, pair_records.get(name))
                    .map(|text| (Arc::clone(name), text)),
            );
        }

        let source = self.source.name();
        let remedy = format!(
            "keep the original topic on {source}, and decide which cluster its clients should use"
        );
        self.task(Code::IncompleteCopy, texts, &remedy)
    }

    fn missing_records(&self) -> Option<Finding> {
        let partitions = self.states.partitions_of(self.mirror).into_iter();
        let texts = partitions.filter_map(|(key, value)| {
            Some((key.partition.topic, value.doubts.facts(self.source.name())?))
        });
        let remedy = "notify the topic owners";
        self.task(Code::RecordsMissing, texts.collect(), remedy)
    }

    fn expired_records(&self) -> Option<Finding> {
        let notes = self
            .states
            .note_values(NoteKind::Expired, self.mirror, Note::expired);
        let texts = notes.into_iter().map(|(name, lost)| {
            let ranges = lost.iter().map(|(index, offsets)| {
                format!(
                    "{} to {} of {name}-{index}",
                    offsets.start,
                    offsets.end.saturating_sub(1)
                )
            });
            let text = format!(
                "{} deleted offsets {} before they were mirrored or rescued, so these records are \
                 lost",
                self.destination.name(),
                abridged(&Vec::from_iter(ranges), RANGES_IN_SENTENCE)
            );
            (name, text)
        });
        self.task(
            Code::RecordsExpired,
            texts.collect(),
            "notify the topic owners",
        )
    }

    fn removed_fences(&self) -> Option<Finding> {
        let topics = self
            .states
            .noted_topics(NoteKind::FenceRemoved, self.mirror);
        let text = "the write fence on the standby was removed outside truemirror";
        let texts = topics.into_iter().map(|name| (name, text.to_owned()));
        self.task(Code::FenceRemoved, texts.collect(), KEEP_FENCE)
    }
}

/// The task for a stopped topic whose first copy lacks `missing` offsets. There is none once the
/// pair copies the topic back over its original.
fn incomplete_copy_text(
    topic: &str,
    missing: i64,
    pair_record: Option<&TopicValue>,
) -> Option<String> {
    let pair_copies_it = pair_record.is_some_and(|record| !record.was_with_clients());
    (missing > 0 && !pair_copies_it).then(|| {
        format!(
            "the failover happened during the initial sync, so {missing} offsets of {topic} are \
             missing"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_copy_is_a_task_until_the_pair_holds_the_original() {
        let not_held = TopicValue::default();
        let held = TopicValue {
            restored_configs: vec![("retention.bytes".into(), None)],
            ..TopicValue::default()
        };
        let text =
            "the failover happened during the initial sync, so 4 offsets of orders are missing";

        let cases = [
            (0, None, None),
            (4, None, Some(text)),
            (4, Some(&not_held), Some(text)),
            (4, Some(&held), None),
        ];
        for (missing, pair_record, expected) in cases {
            let task = incomplete_copy_text("orders", missing, pair_record);
            assert_eq!(task.as_deref(), expected, "{missing} {pair_record:?}");
        }
    }
}
