//! Accounts for each topic of the source that the mirror selects or has. Topics with the same cause
//! share a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::TopicSelector;
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::standing::{Standing, TopicClaims, TopicObstacle};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::ending::has_ended;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_kafka::cluster::Metadata;
use truemirror_kafka::cluster::tools::quoted;

use crate::Finding;
use crate::Severity::{Note, Obstacle, Task, Wait};
use crate::causes::{PlannedRole, Problem, TopicFacts, UnreadyCause};
use crate::deletions::Deletion;
use crate::view::MirrorView;
use crate::words::{for_command, in_command, in_words};

type TopicNames = BTreeSet<Arc<str>>;

/// The topics that share a cause.
struct AffectedTopics {
    /// The problem of the first topic.
    first: Problem,
    topics: Vec<Arc<str>>,
}

#[derive(Default)]
struct Problems {
    by_cause: BTreeMap<UnreadyCause, AffectedTopics>,
}

impl Problems {
    fn add(&mut self, topic: &Arc<str>, problem: Problem) {
        let affected = self
            .by_cause
            .entry(problem.cause.clone())
            .or_insert_with(|| AffectedTopics {
                first: problem,
                topics: Vec::new(),
            });
        affected.topics.push(Arc::clone(topic));
    }
}

impl MirrorView<'_> {
    /// Also returns the topics that would move with a switch.
    pub(crate) async fn topic_findings(&self) -> (Vec<Finding>, TopicNames) {
        let mut problems = Problems::default();
        let mut moving = self.active_at_source.clone();
        let ended = self.ended_topics();

        if let (Some(source), Some(_)) = (self.source.metadata(), self.destination.metadata()) {
            match self.plan {
                Some(plan) if self.is_local || self.states.is_loaded() => {
                    self.apply_plan(plan, &ended, &mut moving, &mut problems);
                }
                None if self.leads() => moving.extend(self.new_topics(source)),
                Some(_) | None => {}
            }
            self.leave_out_refused(&mut moving, &mut problems);
        }

        let excluded = self.excluded_topics();
        moving.retain(|name| excluded.binary_search(name).is_err());

        // A hidden topic looks like a deleted one, and the remedy for that would delete its copy.
        let hidden = self.hidden_topics().await;
        let explained = ended.union(&hidden.may_exist).cloned().collect();
        self.check_copies(&moving, &explained, &mut problems).await;
        for name in &ended {
            problems.add(name, UnreadyCause::Ended.into());
        }

        // Such a topic has no copy to check, but clients may use it at the source.
        if let Some(only_at_source) = problems.by_cause.get(&UnreadyCause::OnlyAtStandby) {
            moving.extend(only_at_source.topics.iter().cloned());
        }
        if self.source.listing.is_unknown() && self.leads() {
            moving.extend(self.topics_without_direction());
        }
        moving.retain(|name| !self.source.lacks_topic(name));

        let mut findings = Vec::new();
        for affected in problems.by_cause.into_values() {
            let finding = self.topic_finding(&affected.first, &affected.topics).await;
            findings.push(finding.about(affected.topics));
        }
        findings.extend(hidden.findings);
        findings.extend(self.excluded_finding(excluded));
        (findings, moving)
    }

    /// The sorted active topics of the source that this mirror of a pair will never begin with.
    fn excluded_topics(&self) -> Vec<Arc<str>> {
        let filter = match self.pairing {
            Some(_) if self.is_local => Some(self.inspector.selector.filter().clone()),
            pairing => pairing.and_then(|pairing| pairing.recorded_filter(self.mirror)),
        };
        let Some(filter) = filter else {
            return Vec::new();
        };

        let copied = self.states.unstopped_topics(self.mirror);
        let uncopied = self.active_at_source.difference(&copied);
        uncopied
            .filter(|name| !filter.matches(name) && !self.source.lacks_topic(name))
            .cloned()
            .collect()
    }

    fn excluded_finding(&self, topics: Vec<Arc<str>>) -> Option<Finding> {
        if topics.is_empty() {
            return None;
        }

        let BySide {
            source,
            destination,
        } = self.names();
        let text = format!(
            "{destination} is not a standby for {}, which mirror.topics at {destination} does not \
             select",
            in_words(&topics)
        );
        let remedy = format!(
            "change include or exclude at {destination}, unless the applications are staying on \
             {source}"
        );
        Some(Finding::new(Note, Code::NotMirrored, text, remedy).about(topics))
    }

    /// The selected topics of a pair that neither mirror copies, as after the loss of a state topic.
    /// An unreachable source may have records of any age in them, so they count for the loss.
    fn topics_without_direction(&self) -> impl Iterator<Item = Arc<str>> {
        let planned = self.plan.into_iter().flat_map(|plan| &plan.topics);
        planned
            .filter(|(_, topic)| topic.direction == Direction::Open)
            .map(|(name, _)| Arc::clone(name))
            .filter(|name| self.inspector.selector.selects_name(name))
    }

    fn apply_plan(
        &self,
        plan: &Plan,
        ended: &TopicNames,
        moving: &mut TopicNames,
        problems: &mut Problems,
    ) {
        for (name, topic) in &plan.topics {
            let is_selected = self.inspector.selector.selects_name(name);
            if !is_selected || ended.contains(name) || self.source.lacks_topic(name) {
                continue;
            }

            match PlannedRole::of(topic.act, topic.direction, topic.phase, self.leads()) {
                PlannedRole::Moves => {
                    moving.insert(Arc::clone(name));
                }
                PlannedRole::Stuck(cause) => {
                    moving.remove(name);
                    problems.add(name, cause.into());
                }
                PlannedRole::Unchanged => {}
            }
        }
    }

    /// The note about the topics of the other site's mirror that this site does not select, and
    /// whose direction no record names. Only that site knows if they would move.
    pub(crate) fn selected_only_there(&self, moving: &TopicNames) -> Option<Finding> {
        if self.is_local {
            return None;
        }
        let filter = self.pairing?.recorded_filter(self.mirror)?;
        let selected = TopicSelector::new(self.mirror, &filter).with_states(self.states);
        let selected = selected.selected(self.source.listing.value()?);

        let mut topics: Vec<_> = selected.iter().map(|(name, _)| Arc::clone(name)).collect();
        topics.retain(|name| {
            !self.inspector.selector.selects_name(name)
                && !moving.contains(name)
                && !self.active_at_destination.contains(name)
        });
        if topics.is_empty() {
            return None;
        }

        let text = format!(
            "only truemirror at {} selects {}, so this site cannot check them",
            self.destination.name(),
            in_words(&topics)
        );
        let remedy = format!(
            "run on a host at {}: truemirror status",
            self.destination.name()
        );
        Some(Finding::new(Note, Code::NotChecked, text, remedy).about(topics))
    }

    /// The selected topics of the source that the mirror has no record of.
    fn new_topics(&self, source: &Metadata) -> Vec<Arc<str>> {
        let selected = self.inspector.selector.selected(source).into_iter();
        selected
            .map(|(name, _)| Arc::clone(name))
            .filter(|name| self.states.topic(self.mirror, name).is_none())
            .collect()
    }

    /// Takes the new topics that the mirror may not begin with out of `moving`.
    fn leave_out_refused(&self, moving: &mut TopicNames, problems: &mut Problems) {
        let recorded = self.states.pick_topics(self.mirror, |_| Some(()));
        moving.retain(|name| {
            if !recorded.contains_key(name)
                && let Standing::Refused(obstacle) = self.standing(name)
            {
                problems.add(name, UnreadyCause::Refused(obstacle).into());
                return false;
            }
            true
        });
    }

    fn standing(&self, name: &Arc<str>) -> Standing {
        // In a pair, the plan says which of the two mirrors copies a topic.
        let source_states = self
            .inspector
            .upstream
            .model()
            .filter(|_| self.pairing.is_none());
        let reverse_mirror = source_states
            .zip(self.destination.cluster.cluster_id())
            .and_then(|(states, id)| states.mirrors_from(&id, name).pop());

        let claims = TopicClaims {
            copy: Seen::found(self.destination.topic_id(name)),
            reverse_mirror,
            on_divergence: Some(self.inspector.mirror.policy.on_divergence),
            ..self.states.topic_claims(self.mirror, name)
        };
        claims.standing()
    }

    /// Finds the problems of the topics that would move, and of those that the mirror copies.
    /// The `explained` topics have another finding.
    async fn check_copies(
        &self,
        moving: &TopicNames,
        explained: &TopicNames,
        problems: &mut Problems,
    ) {
        let partitions = self.states.partitions_of(self.mirror);
        let mut records = self.states.topics(self.mirror);
        records.retain(|name, record| {
            record.desired != DesiredState::Stopped && !self.conflicts.contains(name)
        });

        let names: BTreeSet<_> = moving.iter().chain(records.keys()).collect();
        let mut without_original = Vec::new();
        for name in names.into_iter().filter(|name| !explained.contains(*name)) {
            // The pair's record matters only for a topic that the source lacks.
            let pair_record = self
                .source
                .lacks_topic(name)
                .then(|| self.pair_record(name))
                .flatten();
            let facts = TopicFacts {
                mirror: self.mirror,
                name,
                record: records.get(name),
                pair_record: pair_record.as_ref(),
                partitions: &partitions,
                listings: BySide {
                    source: self.source.metadata(),
                    destination: self.destination.metadata(),
                },
            };
            match facts.problem() {
                Some(problem)
                    if matches!(
                        problem.cause,
                        UnreadyCause::SourceGone | UnreadyCause::SourceRecreated
                    ) =>
                {
                    without_original.push((name, problem));
                }
                Some(mut problem) => {
                    if problem.cause == UnreadyCause::NotCopied && facts.record.is_none() {
                        problem.detail.extend(self.unknown_origin(name));
                    }
                    problems.add(name, problem);
                }
                None => {}
            }
        }
        if !without_original.is_empty() {
            self.confirm_gone_sources(without_original, &records, problems)
                .await;
        }
    }

    /// A further line for a topic that the mirror may never copy, because it can be a copy itself.
    fn unknown_origin(&self, name: &str) -> Option<String> {
        let selection = self
            .inspector
            .selector
            .selection(name, self.source.listing.value()?);
        (selection == TopicSelection::OriginUnknown).then(|| {
            format!(
                "\ntruemirror has not read the state topic on {}, so it cannot tell whether this \
                 topic was mirrored from {}",
                self.source.name(),
                self.destination.name()
            )
        })
    }

    /// The remedy for a gone original deletes the copy, and its site may have failed over since
    /// `records` were read. So the finding needs the newest records, and they must still agree.
    async fn confirm_gone_sources(
        &self,
        without_original: Vec<(&Arc<str>, Problem)>,
        records: &BTreeMap<Arc<str>, TopicValue>,
        problems: &mut Problems,
    ) {
        let has_newest_records = self.read_records_to_end().await;
        for (name, problem) in without_original {
            let newest = self.states.topic(self.mirror, name);
            let is_mirrored = newest.is_some_and(|record| record.desired != DesiredState::Stopped);
            let problem = if has_newest_records && is_mirrored == records.contains_key(name) {
                problem
            } else {
                Problem {
                    detail: format!("the latest state of {name} has not been read yet"),
                    ..UnreadyCause::NotCopied.into()
                }
            };
            problems.add(name, problem);
        }
    }

    pub(crate) fn pair_record(&self, name: &Arc<str>) -> Option<TopicValue> {
        self.pair_states?.topic(&self.pairing?.names.pair, name)
    }

    /// False if the records of this mirror are at the other site, and cannot be read to their end
    /// now.
    async fn read_records_to_end(&self) -> bool {
        match &self.inspector.pairing {
            Some(pairing) if !self.is_local => pairing.read_to_end().await,
            Some(_) | None => true,
        }
    }

    /// The topics that both clusters have lost or replaced, and whose old records are in the way.
    fn ended_topics(&self) -> TopicNames {
        let noted = self.states.noted_topics(NoteKind::Ended, self.mirror);
        let mut records = self.states.topics(self.mirror);
        records.retain(|name, record| {
            let source_id = self.source.topic_id(name);
            let destination_id = self.destination.topic_id(name);
            let is_name_in_use = source_id.is_some() || destination_id.is_some();
            if record.desired == DesiredState::Stopped && !is_name_in_use {
                return false;
            }

            let listed_source = self.source.listing.is_known().then_some(source_id);
            let has_pair = self.pairing.is_some();
            noted.contains(name) || has_ended(record, listed_source, destination_id, has_pair)
        });
        records.into_keys().collect()
    }

    async fn gone_source_finding(&self, text: String, topics: &[Arc<str>]) -> Finding {
        let destination = self.destination.name();
        let deletion = self.deletion(Side::Destination, topics).await;
        let remedy = match &deletion {
            Deletion::Harmless { command } => {
                format!(
                    "the mirrored topic has no records of its own, so you can delete it: {command}"
                )
            }
            Deletion::Destroys { records } => format!(
                "{}. To keep using them there, run: {}\n\
                 if the source topic was deleted intentionally and its records are not needed, \
                 delete the topic on {destination} too",
                Deletion::words_of_loss(*records, destination),
                self.command("failover", topics)
            ),
        };

        let finding = Finding::new(Obstacle, Code::SourceTopicDeleted, text, remedy);
        deletion.marking(finding)
    }

    async fn topic_finding(&self, problem: &Problem, topics: &[Arc<str>]) -> Finding {
        let source = self.source.name();
        let destination = self.destination.name();
        let words = in_words(topics);
        let detail = &problem.detail;

        match &problem.cause {
            UnreadyCause::Refused(obstacle) => {
                let severity = match obstacle {
                    TopicObstacle::Loop(_) => Obstacle,
                    // The plan of a pair says that the applications use these topics on the source.
                    TopicObstacle::CopiedBy(_) | TopicObstacle::StoppedBy(_)
                        if self.pairing.is_some() =>
                    {
                        Obstacle
                    }
                    // A switch moves the other topics, and leaves these where they are.
                    TopicObstacle::CopiedBy(_) | TopicObstacle::StoppedBy(_) => Task,
                };
                let text = format!(
                    "mirror {} includes {words} on {source}, but mirroring cannot start",
                    self.mirror
                );
                let remedy = obstacle.in_words(self.mirror, &in_command(topics));
                Finding::new(severity, obstacle.code(), text, remedy)
            }
            UnreadyCause::Failed(_) => self.failure_finding(detail, &problem.reason, topics),
            UnreadyCause::Repairing => self.repair_finding(topics),
            UnreadyCause::NoActiveCluster => {
                let text = format!(
                    "both clusters have {words}, but neither cluster has been made active, so \
                     nothing is being mirrored"
                );
                let remedy = self.pairing.map(|pairing| {
                    let start = |mirror: &Arc<str>| pairing.start_step(mirror, for_command(topics));
                    pairing.names.starts(start).join("\n")
                });
                Finding::new(Obstacle, Code::Undecided, text, remedy.unwrap_or_default())
            }
            UnreadyCause::SourceGone => {
                let text = format!(
                    "{source} no longer has {words}, but {destination} still has the mirrored \
                     records"
                );
                self.gone_source_finding(text, topics).await
            }
            UnreadyCause::SourceRecreated => {
                let text = format!(
                    "someone deleted and recreated {words} on {source}\n\
                     {destination} still has the old records, and will not receive new ones until \
                     you delete the topic there"
                );
                self.gone_source_finding(text, topics).await
            }
            UnreadyCause::OnlyCopy => {
                let text =
                    format!("{source} still has {words}, which someone deleted on {destination}");
                self.start_or_delete(text, topics).await
            }
            UnreadyCause::OnlyAtStandby => {
                let text = format!("only the standby {source} has {words}");
                self.start_or_delete(text, topics).await
            }
            UnreadyCause::Ended => {
                let text = format!("both clusters have lost or replaced {words}");
                let remedy = "wait for metadata_refresh_interval to pass; truemirror then drops \
                              its state for the old topic";
                Finding::new(Obstacle, Code::TopicEnded, text, remedy)
            }
            UnreadyCause::TooManyPartitions => {
                let text = format!("{destination} has more partitions of {words} than {source}");
                let deletion = self.deletion(Side::Destination, topics).await;
                let alternative = match &deletion {
                    Deletion::Harmless { command } => {
                        format!(
                            "or, if no client uses the topic on {destination}, delete it there: \
                             {command}"
                        )
                    }
                    Deletion::Destroys { records } => format!(
                        "keep the topic: {}. Once the partition counts match, status shows how to \
                         get these records to {source}",
                        Deletion::words_of_loss(*records, destination)
                    ),
                };
                let remedy = format!(
                    "add the partitions on {source}:\n{}\n{alternative}",
                    self.commands_that_add_partitions(topics).join("\n")
                );
                deletion.marking(Finding::new(
                    Obstacle,
                    Code::TooManyPartitions,
                    text,
                    remedy,
                ))
            }
            UnreadyCause::Paused => {
                let verb = if topics.len() == 1 { "is" } else { "are" };
                let text = format!("{words} {verb} paused");
                let remedy = format!("resume it first: {}", self.command("resume", topics));
                Finding::new(Obstacle, Code::TopicPaused, text, remedy)
            }
            UnreadyCause::NotCopied => {
                let text =
                    format!("mirroring of {words} to {destination} is not ready yet: {detail}");
                Finding::new(Wait, Code::NotCopied, text, self.await_mirroring())
            }
        }
    }

    /// The finding for topics that only the source has, and that the pair does not copy.
    async fn start_or_delete(&self, text: String, topics: &[Arc<str>]) -> Finding {
        let start = match self.pairing {
            Some(pairing) => pairing.start_step(self.mirror, for_command(topics)),
            None => format!("run {}", self.command("start", topics)),
        };

        let source = self.source.name();
        let destination = self.destination.name();
        let deletion = self.deletion(Side::Source, topics).await;
        let remedy = match &deletion {
            Deletion::Harmless { command } => {
                format!("if clients use {source}, {start}\notherwise delete it: {command}")
            }
            Deletion::Destroys { records } => format!(
                "{}. To mirror them to {destination}, {start}\n\
                 then, if the applications belong on {destination}, move the topic there: {}\n\
                 if the topic was deleted intentionally and its records are not needed, delete it \
                 on {source} too",
                Deletion::words_of_loss(*records, source),
                self.command("switch", topics)
            ),
        };
        // A switch refuses to leave a topic behind that a command has made active on the source.
        let is_active = topics
            .iter()
            .any(|name| self.active_at_source.contains(name));
        let severity = if is_active { Obstacle } else { Task };
        deletion.marking(Finding::new(severity, Code::Undecided, text, remedy))
    }

    /// The commands that give topics at the source as many partitions as the destination has.
    fn commands_that_add_partitions(&self, topics: &[Arc<str>]) -> Vec<String> {
        let tools = self.source.cluster.tools();
        let tool = tools.command("kafka-topics.sh");

        let commands = for_command(topics).iter().filter_map(|name| {
            let partitions = self.destination.listed_topic(name)?.partitions.len();
            let topic = quoted(&tools.topic(name).replace('.', "[.]"));
            Some(format!(
                "{tool} --alter --topic {topic} --partitions {partitions}"
            ))
        });
        commands.collect()
    }
}
