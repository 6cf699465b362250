//! Accounts for each topic of the source that the mirror selects or has. Topics with the same cause
//! share a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failback::direction::Phase;
use truemirror_domain::failback::planner::{Act, WaitCause};
use truemirror_domain::failback::snapshot::Direction as Side;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::status::with_command;
use truemirror_domain::topics::ending::{has_ended, is_gone};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::quoted;
use truemirror_wire::reason_text;

use crate::Finding;
use crate::Severity::{Obstacle, Task, Wait};
use crate::direction::{Direction, in_command, in_words};

/// Why a topic is not ready.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// With the code of the reason.
    Failed(Option<String>),
    Undecided,
    SourceGone,
    OnlyCopy,
    OnlyAtStandby,
    Ended,
    TooManyPartitions,
    Paused,
    NotCopied,
}

type Partitions = BTreeMap<MirrorPartition, PartitionValue>;

impl Direction<'_> {
    /// Also returns the topics that would move with a switch.
    pub(crate) async fn of_topics(&self) -> (Vec<Finding>, BTreeSet<Arc<str>>) {
        let selector = &self.inspector.selector;
        let mut used = self.active.clone();
        let mut causes = BTreeMap::<Cause, (String, Vec<Arc<str>>)>::new();
        let ended = self.ended();
        let mut only_here = Vec::new();
        let mut add = |name: &Arc<str>, (cause, detail)| {
            causes
                .entry(cause)
                .or_insert((detail, Vec::new()))
                .1
                .push(Arc::clone(name))
        };
        match (
            self.source
                .listing
                .as_ref()
                .zip(self.destination.listing.as_ref()),
            self.plan,
        ) {
            (Some(_), Some(plan)) if self.is_local || self.states.is_loaded() => {
                for (name, topic) in &plan.topics {
                    let is_listed = self
                        .source
                        .listing
                        .as_ref()
                        .is_some_and(|all| all.id_of(name).is_some());
                    if ended.contains(name) || !is_listed || !selector.selects_name(name) {
                        continue;
                    }

                    let cause = match topic.act {
                        Act::Copy | Act::Claim | Act::Wait(WaitCause::OldView) => {
                            used.insert(Arc::clone(name));
                            continue;
                        }
                        // A topic that may belong to the source must not pass for ready.
                        Act::Wait(WaitCause::PairUnread | WaitCause::LogUnread) => {
                            let is_open =
                                topic.direction == Side::Open && topic.phase == Phase::New;
                            used.extend(is_open.then(|| Arc::clone(name)));
                            continue;
                        }
                        Act::Wait(WaitCause::Undecided) if self.leads() => Cause::Undecided,
                        Act::Wait(WaitCause::Deleted) => Cause::OnlyCopy,
                        Act::Wait(WaitCause::OnlyAtStandby) => Cause::OnlyAtStandby,
                        Act::Release | Act::Wait(_) => continue,
                    };

                    used.remove(name);
                    if cause == Cause::OnlyAtStandby {
                        only_here.push(Arc::clone(name));
                    }
                    add(name, (cause, String::new()));
                }
            }
            (Some((source, _)), None) if self.leads() => {
                let selected = selector.selected(source).into_iter();
                let is_new = |name: &Arc<str>| {
                    self.states
                        .mirrors()
                        .keys()
                        .all(|mirror| self.states.topic(mirror, name).is_none())
                };
                used.extend(
                    selected
                        .map(|(name, _)| Arc::clone(name))
                        .filter(|name| !self.active.contains(name) && is_new(name)),
                );
            }
            _ => {}
        }
        let partitions = self.states.partitions_of(self.mirror);
        let mut records = self.states.topics(self.mirror);
        records.retain(|name, record| {
            record.desired != DesiredState::Stopped && !self.conflicts.contains(name)
        });
        let mut without_original = Vec::new();
        for name in used.iter().chain(records.keys()).collect::<BTreeSet<_>>() {
            match self.cause(name, records.get(name), &partitions) {
                _ if ended.contains(name) => {}
                Some((Cause::SourceGone, _)) => without_original.push(Arc::clone(name)),
                Some(cause) => add(name, cause),
                None => {}
            }
        }

        // The remedy deletes the copy, and its site may have failed over since this view of its
        // records.
        let is_read = without_original.is_empty() || self.read_records_to_end().await;
        for name in &without_original {
            let now = self.states.topic(self.mirror, name);
            let now = now.filter(|record| record.desired != DesiredState::Stopped);
            match is_read && now.is_some() == records.contains_key(name) {
                true => add(name, (Cause::SourceGone, String::new())),
                false => add(
                    name,
                    (
                        Cause::NotCopied,
                        format!("the newest state of {name} is not read"),
                    ),
                ),
            }
        }

        for name in &ended {
            add(name, (Cause::Ended, String::new()));
        }
        used.extend(only_here);
        used.retain(|name| {
            self.source
                .listing
                .as_ref()
                .is_none_or(|all| all.id_of(name).is_some())
        });
        let findings = causes
            .into_iter()
            .map(|(cause, (detail, topics))| self.finding(&cause, &detail, &topics).about(topics));
        (findings.collect(), used)
    }

    /// False if the records of this mirror are at the other site, and cannot be read to their end
    /// now.
    async fn read_records_to_end(&self) -> bool {
        match &self.inspector.pairing {
            Some(pairing) if !self.is_local => pairing.read_to_end().await,
            Some(_) | None => true,
        }
    }

    /// The names whose old records are in the way.
    fn ended(&self) -> BTreeSet<Arc<str>> {
        let marked = self.states.noted_topics(NoteKind::Ended, self.mirror);
        let mut records = self.states.topics(self.mirror);
        records.retain(|name, record| {
            let [source, destination] = [self.source, self.destination]
                .map(|seen| seen.listing.as_ref().map(|all| all.id_of(name)));
            let matters = record.desired != DesiredState::Stopped
                || source.flatten().is_some()
                || destination.flatten().is_some();
            matters
                && (marked.contains(name)
                    || has_ended(
                        record,
                        source,
                        destination.flatten(),
                        self.pairing.is_some(),
                    ))
        });
        records.into_keys().collect()
    }

    /// The cause, and its words for the first partition that has it. `record` is absent unless the
    /// mirror has the topic.
    fn cause(
        &self,
        name: &Arc<str>,
        record: Option<&TopicValue>,
        partitions: &Partitions,
    ) -> Option<(Cause, String)> {
        let listing = self.source.listing.as_ref();
        let source = listing.map(|all| all.id_of(name));
        let [originals, copies] = [self.source, self.destination]
            .map(|seen| Some(seen.listing.as_ref()?.topics.get(name)?.partitions.len()));
        let key = |index| MirrorPartition::new(self.mirror, name, index);
        let failed = partitions
            .range(key(0)..=key(i32::MAX))
            .find(|(_, value)| value.state == PartitionState::Failed);
        let reason = reason_text::decode(
            failed
                .and_then(|(_, value)| value.error_message.as_deref())
                .unwrap_or("no reason is known"),
        );
        // Until its next hold or repair, a record has the ids of an earlier turn.
        let is_replaced = |record: &TopicValue| {
            (!record.was_with_clients() || record.recreating.is_some())
                && source.is_some_and(|found| is_gone(record.source_topic_id, found))
        };
        // Only a topic that a record knows may be called a copy: the remedy deletes it.
        let is_known = |theirs: TopicValue| {
            let listing = self.destination.listing.as_ref();
            listing.and_then(|all| all.id_of(name)) == Some(theirs.source_topic_id)
        };
        if record.is_none()
            && source == Some(None)
            && !self
                .other_states?
                .topic(&self.pairing?.names.pair, name)
                .is_some_and(is_known)
        {
            return None;
        }
        let cause = match (record, failed) {
            _ if source == Some(None)
                || record.is_some_and(is_replaced)
                || reason.is(Code::SourceTopicRecreated) =>
            {
                Cause::SourceGone
            }
            (Some(record), _) if record.desired == DesiredState::Paused => Cause::Paused,
            _ if originals > Some(0) && originals < copies => Cause::TooManyPartitions,
            (_, Some((key, _))) => {
                let text = with_command(&reason.message(), self.mirror, name);
                return Some((
                    Cause::Failed(reason.code_name().map(str::to_owned)),
                    format!("{} is FAILED: {text}", key.partition),
                ));
            }
            _ => {
                let mut indexes = listing?.topics.get(name)?.partitions.keys();
                let state = |index: &i32| {
                    partitions
                        .get(&key(*index))
                        .map(PartitionValue::shown_state)
                        .unwrap_or_default()
                };
                let index = indexes
                    .find(|index| record.is_none() || state(index) != PartitionState::Mirroring)?;
                return Some((
                    Cause::NotCopied,
                    format!("{name}-{index} is {}", state(index)),
                ));
            }
        };
        Some((cause, String::new()))
    }

    fn finding(&self, cause: &Cause, detail: &str, topics: &[Arc<str>]) -> Finding {
        let source = self.source.name;
        let destination = self.destination.name;
        let words = in_words(topics);
        // The tool takes a regular expression.
        let pattern = quoted(&in_command(topics).replace('.', "[.]").replace(',', "|"));
        let delete_at = |cluster: &Cluster| {
            format!(
                "{} --delete --topic {pattern}",
                cluster.tools().command("kafka-topics.sh")
            )
        };
        let (severity, code, text, remedy) = match cause {
            Cause::Failed(code) => {
                let repairs = [
                    Code::Recreating,
                    Code::Truncating,
                    Code::AwaitsRepair,
                    Code::RepairWaits,
                ]
                .map(|code| Some(code.name()));
                let remedy = match repairs.contains(&code.as_deref()) {
                    true => "truemirror repairs the topic by itself, unless the reason names an \
                             obstacle"
                        .to_owned(),
                    false => format!(
                        "remove the cause, then run {}",
                        self.command("recover", topics)
                    ),
                };
                let more = if topics.len() > 1 {
                    format!(" (this cause has {words})")
                } else {
                    String::new()
                };
                (
                    Obstacle,
                    Code::PartitionFailed,
                    format!("{detail}{more}"),
                    remedy,
                )
            }
            Cause::Undecided => {
                let reason = self.pairing.map(|pairing| {
                    pairing
                        .names
                        .reason(WaitCause::Undecided, &in_command(topics))
                });
                (
                    Obstacle,
                    Code::Undecided,
                    format!("neither mirror copies {words}"),
                    reason.unwrap_or_default(),
                )
            }
            Cause::SourceGone => (
                Obstacle,
                Code::SourceTopicDeleted,
                format!(
                    "{source} no longer shows the original of {words}, and {destination} still \
                     has the copy"
                ),
                format!(
                    "if the original was deleted and nobody needs its records, delete the copy: {}",
                    delete_at(self.destination.cluster)
                ),
            ),
            Cause::OnlyCopy | Cause::OnlyAtStandby => (
                Task,
                Code::Undecided,
                match cause {
                    Cause::OnlyCopy => {
                        format!("{source} has {words}, which somebody has deleted at {destination}")
                    }
                    _ => format!(
                        "only {source} has {words}, and no command has sent its clients there"
                    ),
                },
                format!(
                    "if clients use {source}, run {}, else {}",
                    self.command("start", topics),
                    delete_at(self.source.cluster)
                ),
            ),
            Cause::Ended => (
                Obstacle,
                Code::TopicEnded,
                format!("both clusters have lost or replaced {words}"),
                "wait for metadata_refresh_interval: truemirror then forgets the old topic"
                    .to_owned(),
            ),
            Cause::TooManyPartitions => (
                Obstacle,
                Code::TooManyPartitions,
                format!("{destination} has more partitions of {words} than {source}"),
                format!(
                    "add the partitions at {source}; or, if no client uses them at {destination}: \
                     {}",
                    delete_at(self.destination.cluster)
                ),
            ),
            Cause::Paused => (
                Obstacle,
                Code::TopicPaused,
                format!(
                    "{words} {} paused",
                    if topics.len() == 1 { "is" } else { "are" }
                ),
                format!("resume it first: {}", self.command("resume", topics)),
            ),
            Cause::NotCopied => (
                Wait,
                Code::NotCopied,
                format!("{destination} has no complete copy of {words} yet: {detail}"),
                format!(
                    "wait; truemirror describe --mirror {} says why",
                    self.mirror
                ),
            ),
        };
        Finding::new(severity, code, text, remedy)
    }
}
