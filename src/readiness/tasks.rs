//! The findings that last until an operator has dealt with them: lost, late and rescued records,
//! and fences that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use truemirror_coordinator::Pairing;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::topics::rescue::{is_rescue_topic, rescue_prefix};
use truemirror_domain::topics::write_fence::KEEP_FENCE;
use truemirror_kafka::offsets::OffsetKind;

use crate::Finding;
use crate::Severity::Task;
use crate::direction::{Direction, in_words, sum};

impl Direction<'_> {
    pub(crate) async fn of_tasks(&self) -> Vec<Finding> {
        let states = self.states;
        let mirror = self.mirror;
        let source = self.source.name;
        let records = states.topics(mirror);
        let acknowledged = states.noted_topics(NoteKind::Acknowledged, mirror);
        let mut findings = Vec::new();
        // The words are those of the first topic.
        let mut add = |code, found: BTreeMap<Arc<str>, String>, remedy: &str| {
            let topics: Vec<_> = found.keys().cloned().collect();
            let remedy = format!("{remedy}; then run {}", self.command("recover", &topics));
            findings.extend(found.values().next().map(|text| {
                Finding::new(Task, code, format!("{}: {text}", in_words(&topics)), remedy)
                    .about(&topics)
            }));
        };

        let their_topics = self.pairing.map(Pairing::their_topics).unwrap_or_default();
        let is_continued = |name: &Arc<str>| {
            their_topics
                .get(name)
                .is_some_and(|theirs| !theirs.was_with_clients())
        };
        let stopped = records
            .iter()
            .filter(|(name, record)| !record.is_unfinished() && !acknowledged.contains(*name));
        let incomplete = stopped
            .map(|(name, _)| (name, states.never_copied(mirror, name)))
            .filter(|(name, missing)| *missing > 0 && !is_continued(name));
        let incomplete = incomplete.map(|(name, missing)| {
            let cause = "the stop came before the end of the first copy";
            (
                Arc::clone(name),
                format!("{cause}, so {missing} offsets of {name} are missing"),
            )
        });
        add(
            Code::IncompleteCopy,
            incomplete.collect(),
            &format!("keep the original at {source}, and decide which cluster its clients use"),
        );

        let late = records.iter().filter_map(|(name, record)| {
            Some((Arc::clone(name), record.late_writes()?.to_string()))
        });
        add(
            Code::WritesAfterStop,
            late.collect(),
            &format!("move the producers away from {source}"),
        );

        let partitions = states.partitions_of(mirror).into_iter();
        let lost = partitions
            .filter_map(|(key, value)| Some((key.partition.topic, value.doubts.words()?)));
        add(
            Code::RecordsMissing,
            lost.collect(),
            "tell the owners of the topic",
        );

        let unfenced = states
            .noted_topics(NoteKind::FenceRemoved, mirror)
            .into_iter();
        add(
            Code::FenceRemoved,
            unfenced
                .map(|name| {
                    (
                        name,
                        "somebody has removed the write fence of the standby".to_owned(),
                    )
                })
                .collect(),
            KEEP_FENCE,
        );

        let selector = &self.inspector.selector;
        let prefixes: BTreeSet<_> = records.keys().map(|name| rescue_prefix(name)).collect();
        let is_ours = |name: &str| {
            name.rsplitn(3, '.').last().is_some_and(|topic| {
                selector.selects_name(topic) || prefixes.contains(&rescue_prefix(topic))
            })
        };
        let listed = self
            .destination
            .listing
            .iter()
            .flat_map(|all| all.topics.keys());
        let rescued: Vec<_> = listed
            .filter(|name| is_rescue_topic(name) && is_ours(name) && !acknowledged.contains(*name))
            .cloned()
            .collect();
        for (name, ends) in self
            .destination
            .ends(&rescued, OffsetKind::HighWatermark, self.patience)
            .await
        {
            let destination = self.destination.name;
            let count = sum(&ends);
            let text = format!(
                "rescue topic {name} at {destination} has {count} record{} that {source} never got",
                if count == 1 { "" } else { "s" }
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
