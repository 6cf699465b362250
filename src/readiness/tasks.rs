//! The findings that last until an operator has dealt with them: lost, late and rescued records,
//! and fences that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use truemirror_coordinator::Pairing;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::rescue::{is_rescue_topic, rescue_prefix};
use truemirror_domain::topics::write_fence::KEEP_FENCE;

use crate::Finding;
use crate::Severity::Task;
use crate::lag::sum_of_ends;
use crate::view::MirrorView;
use crate::words::in_words;

type TopicRecords = BTreeMap<Arc<str>, TopicValue>;

impl MirrorView<'_> {
    pub(crate) async fn task_findings(&self) -> Vec<Finding> {
        let records = self.states.topics(self.mirror);
        let acknowledged = self
            .states
            .noted_topics(NoteKind::Acknowledged, self.mirror);

        let mut findings = Vec::new();
        findings.extend(self.incomplete_copies(&records, &acknowledged));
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
            let pair_copies_it = pair_records
                .get(name)
                .is_some_and(|record| !record.was_with_clients());
            if missing > 0 && !pair_copies_it {
                let text = format!(
                    "the stop came before the end of the first copy, so {missing} offsets of \
                     {name} are missing"
                );
                texts.insert(Arc::clone(name), text);
            }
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
        let prefixes: BTreeSet<_> = records.keys().map(|name| rescue_prefix(name)).collect();
        let belongs_to_mirror = |rescue_topic: &str| {
            // The name of the rescued topic is in front of the last two dots.
            rescue_topic.rsplitn(3, '.').last().is_some_and(|topic| {
                self.inspector.selector.selects_name(topic)
                    || prefixes.contains(&rescue_prefix(topic))
            })
        };
        let listed = self
            .destination
            .listing
            .iter()
            .flat_map(|listing| listing.topics.keys());
        let rescue_topics: Vec<_> = listed
            .filter(|name| is_rescue_topic(name) && belongs_to_mirror(name))
            .filter(|name| !acknowledged.contains(*name))
            .cloned()
            .collect();

        let source = self.source.name;
        let destination = self.destination.name;
        let mut findings = Vec::new();
        for (name, ends) in self.destination.high_watermarks(&rescue_topics).await {
            let count = sum_of_ends(&ends);
            let noun = if count == 1 { "record" } else { "records" };
            let text = format!(
                "rescue topic {name} at {destination} has {count} {noun} that {source} never got"
            );
            let remedy = format!(
                "send them again if they are needed; then delete the topic, or run {}",
                self.command("recover", from_ref(&name))
            );
            findings.push(Finding::new(Task, Code::RescueTopic, text, remedy));
        }
        findings
    }
}
