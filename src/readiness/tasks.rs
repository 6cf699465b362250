//! The findings that last until an operator has dealt with them: lost, late and rescued records,
//! and fences that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use tokio::time::timeout;
use truemirror_coordinator::Pairing;
use truemirror_domain::reasons::Code;
use truemirror_domain::replay::choice::LeftOut;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::applications::application_of;
use truemirror_domain::topics::rescue::{JOURNAL_TOPIC, rescued_topic};
use truemirror_domain::topics::write_fence::KEEP_FENCE;
use truemirror_rescue::replay::{Journal, Reach, Site};

use crate::Finding;
use crate::Severity::Task;
use crate::first_copy::sum_of_ends;
use crate::view::MirrorView;
use crate::words::in_words;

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
        findings.extend(self.commits_ahead());
        findings.extend(self.writes_after_stop(&records));
        findings.extend(self.missing_records());
        findings.extend(self.removed_fences());
        findings.extend(self.rescue_topics(&records, &acknowledged).await);
        findings
    }

    /// One task for all these topics, with the text of the first. `recover` acknowledges it.
    fn task(&self, code: Code, texts: BTreeMap<Arc<str>, String>, remedy: &str) -> Option<Finding> {
        let first_text = texts.values().next()?;
        let topics: Vec<_> = texts.keys().cloned().collect();

        let text = format!("{}: {first_text}", in_words(&topics));
        let remedy = format!("{remedy}; then run {}", self.command("recover", &topics));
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

        let source = self.source.name;
        let remedy =
            format!("keep the original at {source}, and decide which cluster its clients use");
        self.task(Code::IncompleteCopy, texts, &remedy)
    }

    fn writes_after_stop(&self, records: &TopicRecords) -> Option<Finding> {
        let texts = records.iter().filter_map(|(name, record)| {
            Some((Arc::clone(name), record.late_writes()?.to_string()))
        });
        let remedy = format!("move the producers away from {}", self.source.name);
        self.task(Code::WritesAfterStop, texts.collect(), &remedy)
    }

    fn missing_records(&self) -> Option<Finding> {
        let partitions = self.states.partitions_of(self.mirror).into_iter();
        let texts = partitions
            .filter_map(|(key, value)| Some((key.partition.topic, value.doubts.words()?)));
        let remedy = "tell the owners of the topic";
        self.task(Code::RecordsMissing, texts.collect(), remedy)
    }

    fn removed_fences(&self) -> Option<Finding> {
        let topics = self
            .states
            .noted_topics(NoteKind::FenceRemoved, self.mirror);
        let text = "somebody has removed the write fence of the standby";
        let texts = topics.into_iter().map(|name| (name, text.to_owned()));
        self.task(Code::FenceRemoved, texts.collect(), KEEP_FENCE)
    }

    async fn rescue_topics(
        &self,
        records: &TopicRecords,
        acknowledged: &BTreeSet<Arc<str>>,
    ) -> Vec<Finding> {
        let listing = self.destination.listing.iter();
        let mut rescued_topics = BTreeMap::new();
        for name in listing.flat_map(|listing| listing.topics.keys()) {
            if let Some(topic) = rescued_topic(name, records.keys())
                && (records.contains_key(topic) || self.inspector.selector.selects_name(topic))
                && !acknowledged.contains(name)
            {
                rescued_topics.insert(Arc::clone(name), topic);
            }
        }
        if rescued_topics.is_empty() {
            return Vec::new();
        }

        let names: Vec<_> = rescued_topics.keys().cloned().collect();
        let (all_ends, journal) =
            tokio::join!(self.destination.high_watermarks(&names), self.replays());

        let mut findings = Vec::new();
        for (name, topic) in rescued_topics {
            let topic_id = self.destination.topic_id(&name).unwrap_or_default();
            if let Some(count) = all_ends.get(&name).map(sum_of_ends)
                && !journal.is_complete(&name, topic_id, count)
            {
                findings.push(self.rescue_task(&name, topic, count));
            }
        }
        findings
    }

    /// The journals of both clusters. If one cannot be read, the tasks of its replays stay.
    async fn replays(&self) -> Journal {
        let mut journal = Journal::default();
        for facts in [self.source, self.destination] {
            if facts.topic_id(JOURNAL_TOPIC).is_some() {
                let site = Site {
                    name: facts.name.into(),
                    cluster: facts.cluster.clone(),
                };
                let reading = journal.read_at(&site, Reach::Decided);
                timeout(facts.time_limit, reading).await.ok();
            }
        }
        journal
    }

    fn rescue_task(&self, name: &Arc<str>, topic: &str, count: i64) -> Finding {
        let source = self.source.name;
        let destination = self.destination.name;
        let noun = if count == 1 { "record" } else { "records" };
        let text = format!(
            "rescue topic {name} at {destination} has {count} {noun} that {source} never got"
        );

        let dismiss = format!(
            "delete the topic, or run {}",
            self.command("recover", from_ref(name))
        );
        let remedy = match application_of(topic) {
            Some(application) => {
                let cause = LeftOut::Internal(application);
                format!("do not send them again: {cause}; {dismiss}")
            }
            None => {
                let replay = self.command("replay", &[topic.into()]);
                format!("send them again with {replay}; if they are not needed, {dismiss}")
            }
        };
        Finding::new(Task, Code::RescueTopic, text, remedy)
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
            "the stop came before the end of the first copy, so {missing} offsets of {topic} are \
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
            "the stop came before the end of the first copy, so 4 offsets of orders are missing";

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
