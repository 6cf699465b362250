//! The first step of the readiness rules. For each source topic that the mirror selects or already
//! replicates, it determines whether a switch would move it, and whether it has a problem. The
//! other rules work from the resulting `TopicSurvey`.

pub(crate) mod causes;
pub(crate) mod deny_acls;
pub(crate) mod excluded_topics;
pub(crate) mod failover_loss;
pub(crate) mod failures;
pub(crate) mod hidden_topics;
pub(crate) mod initial_sync;
pub(crate) mod late_start;
pub(crate) mod partition_counts;
pub(crate) mod probes;
pub(crate) mod slow_partitions;
pub(crate) mod stalls;
pub(crate) mod topic_findings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::reasons::Reason;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::BySide;
use truemirror_domain::standing::{Standing, TopicUsage};
use truemirror_domain::state_topic::differences::{DifferenceKind, Subject};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::ending::{has_ended, is_kept_copy_gone};
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_domain::topics::unmirrored::Survivor;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Metadata;

use self::causes::{PlannedRole, Problem, TopicFacts, UnreadyCause};
use self::hidden_topics::{HiddenTopics, hidden_topics};
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;

#[derive(Default)]
pub(crate) struct TopicSurvey {
    /// The topics that would move with a switch.
    pub(crate) moving: TopicNames,
    /// The topics whose mirroring has not ended, for example because a failover is still running.
    pub(crate) unstopped: TopicNames,
    pub(crate) problems: BTreeMap<UnreadyCause, AffectedTopics>,
    /// The selected topics that the source may be hiding from truemirror.
    pub(crate) hidden: HiddenTopics,
    /// The active topics of the source that this mirror of a pair does not select.
    pub(crate) excluded: Vec<Arc<str>>,
    /// The topics that were recreated on the source. They would move once their old copies on the
    /// destination are replaced. No rule compares their logs.
    pub(crate) recreated: TopicNames,
}

impl TopicSurvey {
    /// The topics in which a failover can lose records.
    pub(crate) fn at_risk(&self) -> impl Iterator<Item = &Arc<str>> {
        self.moving.union(&self.unstopped)
    }

    pub(crate) fn topics_with(&self, fits: impl Fn(&UnreadyCause) -> bool) -> BTreeSet<&Arc<str>> {
        let problems = self.problems.iter().filter(|(cause, _)| fits(cause));
        problems
            .flat_map(|(_, affected)| &affected.topics)
            .collect()
    }

    /// The moving topics without a problem.
    pub(crate) fn mirrored(&self) -> BTreeSet<&Arc<str>> {
        &BTreeSet::from_iter(&self.moving) - &self.topics_with(|_| true)
    }

    /// Returns the topics that seem to be deleted or recreated on the source. That may be expected:
    /// a failover may have happened since the state topic's snapshot, and the opposite mirror may
    /// be recreating the diverged source topics. So the caller must read their state again.
    pub(crate) fn without_original(&self) -> BTreeSet<&Arc<str>> {
        self.topics_with(|cause| {
            matches!(
                cause,
                UnreadyCause::SourceGone | UnreadyCause::Deleted | UnreadyCause::Recreated
            )
        })
    }
}

/// The topics that share a cause.
pub(crate) struct AffectedTopics {
    /// The problem of the first topic.
    pub(crate) first: Problem,
    pub(crate) topics: Vec<Arc<str>>,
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

pub(crate) fn survey_topics(facts: &MirrorFacts<'_>) -> TopicSurvey {
    let mut problems = Problems::default();
    let recreated = facts
        .states
        .recreated_topics(facts.mirror, facts.source.metadata());
    let mut moving = facts.active_at_source - &recreated;
    let mut ended = ended_topics(facts);
    ended.extend(ended_in_reverse(facts));

    if let (Some(source), Some(_)) = (facts.source.metadata(), facts.destination.metadata()) {
        match facts.plan {
            Some(plan) if facts.is_local || facts.states.is_loaded() => {
                apply_plan(facts, plan, &ended, &mut moving, &mut problems);
            }
            None if facts.leads() => moving.extend(new_topics(facts, source)),
            Some(_) | None => {}
        }
        leave_out_refused(facts, &mut moving, &mut problems);
    }

    if facts.is_local {
        moving.extend(facts.situation.selector.reselected(facts.states));
    }

    let excluded = excluded_topics(facts);
    moving.retain(|name| excluded.binary_search(name).is_err());

    // A topic that truemirror may not describe looks like a deleted one. It must not be reported as
    // deleted, because the remedy for that would delete the destination topic.
    let hidden = hidden_topics(facts);
    let explained = ended.union(&hidden.may_exist).cloned().collect();
    check_copies(facts, &moving, &explained, &mut problems);
    for name in &ended {
        problems.add(name, UnreadyCause::Ended.into());
    }

    // A topic that exists only on the source, while that is the standby, has no copy to check. But
    // clients may use it there, so it counts as moving.
    if let Some(only_at_source) = problems.by_cause.get(&UnreadyCause::OnlyAtStandby) {
        moving.extend(only_at_source.topics.iter().cloned());
    }
    if facts.source.listing.is_unknown() && facts.leads() {
        moving.extend(topics_without_direction(facts));
    }
    moving.retain(|name| !facts.source.lacks_topic(name));

    TopicSurvey {
        moving,
        unstopped: unstopped_topics(facts),
        problems: problems.by_cause,
        hidden,
        excluded,
        recreated,
    }
}

fn unstopped_topics(facts: &MirrorFacts<'_>) -> TopicNames {
    let has_stopped = |topic: &Arc<str>| {
        let copies = facts.destination.listed_partitions(topic);
        let mut states = copies.iter().map(|copy| facts.state_of(copy));
        !copies.is_empty() && states.all(|state| state == PartitionState::Stopped)
    };
    let failing_over = facts.states.running_failovers(facts.mirror).into_keys();

    let mut topics = facts.states.unstopped_topics(facts.mirror);
    topics.extend(failing_over.filter(|topic| !has_stopped(topic)));
    topics
}

/// The source's active topics that this mirror of a pair does not select, in sorted order.
fn excluded_topics(facts: &MirrorFacts<'_>) -> Vec<Arc<str>> {
    let filter = match facts.pairing {
        Some(_) if facts.is_local => Some(facts.situation.selector.filter().clone()),
        pairing => pairing.and_then(|pairing| pairing.recorded_filter(facts.mirror)),
    };
    let Some(filter) = filter else {
        return Vec::new();
    };

    let copied = facts.states.unstopped_topics(facts.mirror);
    let uncopied = facts.active_at_source.difference(&copied);
    uncopied
        .filter(|name| !filter.matches(name) && !facts.source.lacks_topic(name))
        .cloned()
        .collect()
}

/// Returns the selected topics of a pair that neither mirror replicates, as happens after the loss
/// of a state topic. An unreachable source may have unmirrored records of any age in them, so they
/// count toward the potential data loss.
fn topics_without_direction(facts: &MirrorFacts<'_>) -> impl Iterator<Item = Arc<str>> {
    let planned = facts.plan.into_iter().flat_map(|plan| &plan.topics);
    planned
        .filter(|(_, topic)| topic.direction == Direction::Open)
        .map(|(name, _)| Arc::clone(name))
        .filter(|name| facts.situation.selector.selects_name(name))
}

fn apply_plan(
    facts: &MirrorFacts<'_>,
    plan: &Plan,
    ended: &TopicNames,
    moving: &mut TopicNames,
    problems: &mut Problems,
) {
    for (name, topic) in &plan.topics {
        let is_selected = facts.situation.selector.selects_name(name);
        if !is_selected || ended.contains(name) || facts.source.lacks_topic(name) {
            continue;
        }

        match PlannedRole::of(topic.act, topic.direction, topic.phase, facts.leads()) {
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

/// Returns the selected topics of the source for which the mirror has no state record yet.
fn new_topics(facts: &MirrorFacts<'_>, source: &Metadata) -> Vec<Arc<str>> {
    let selected = facts.situation.selector.selected(source).into_iter();
    selected
        .map(|(name, _)| Arc::clone(name))
        .filter(|name| facts.states.topic(facts.mirror, name).is_none())
        .collect()
}

/// Returns the first partition of each topic that the unreachable source is known to have, and
/// whose mirroring has never started. The source's last metadata can have partitions that do not
/// exist on the destination yet, and the destination can have partitions without a state.
pub(crate) fn unstarted_partitions(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
) -> BTreeMap<Arc<str>, TopicPartition> {
    let last_listed = &facts.source.last_listing.topics;
    let is_new = |name: &&Arc<str>| {
        facts.destination.listed_topic(name).is_none()
            && facts.situation.selector.selects_name(name)
    };

    let first_unstarted = |name: &Arc<str>| {
        let copies = facts.destination.listed_partitions(name);
        let originals = last_listed.get(name).into_iter();
        let originals = originals.flat_map(|topic| topic.partitions.keys());
        let uncreated = originals.skip(copies.len());
        let uncreated = uncreated.map(|index| TopicPartition::of(name, *index));

        // A topic without a state record is not mirrored in this direction, and its loss is unknown
        // in any case. The destination may well have its records.
        let is_mirrored = facts.states.topic(facts.mirror, name).is_some();
        let stateless = copies.into_iter().filter(|copy| {
            let key = MirrorPartition::new(facts.mirror, name, copy.partition);
            is_mirrored && facts.states.partition(&key).is_none()
        });
        let partition = stateless.chain(uncreated).next()?;
        Some((Arc::clone(name), partition))
    };
    let topics = moving.iter().chain(last_listed.keys().filter(is_new));
    topics.filter_map(first_unstarted).collect()
}

/// Removes from `moving` the new topics that the mirror may not start mirroring.
fn leave_out_refused(facts: &MirrorFacts<'_>, moving: &mut TopicNames, problems: &mut Problems) {
    let recorded = facts.states.pick_topics(facts.mirror, |_| Some(()));
    moving.retain(|name| {
        if !recorded.contains_key(name)
            && let Standing::Refused(blocker) = standing(facts, name)
        {
            problems.add(name, UnreadyCause::Refused(blocker).into());
            return false;
        }
        true
    });
}

fn standing(facts: &MirrorFacts<'_>, name: &Arc<str>) -> Standing {
    // Look for a separate reverse mirror only for a one-way mirror. In a pair, the plan already
    // says which of the two mirrors replicates a topic.
    let source_states = facts
        .situation
        .upstream
        .model()
        .filter(|_| facts.pairing.is_none());
    let reverse_mirror = source_states
        .zip(facts.destination.cluster_id.clone())
        .and_then(|(states, id)| states.mirrors_from(&id, name).pop());

    let usage = TopicUsage {
        copy: Seen::found(facts.destination.topic_id(name)),
        reverse_mirror,
        on_divergence: Some(facts.setup.mirror.policy.on_divergence),
        ..facts.states.topic_usage(facts.mirror, name)
    };
    usage.standing()
}

/// Finds the problems of the topics that would move, and of those that the mirror copies.
/// The `explained` topics have another finding.
fn check_copies(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
    explained: &TopicNames,
    problems: &mut Problems,
) {
    let partitions = facts.states.partitions_of(facts.mirror);
    let mut records = facts.states.topics(facts.mirror);
    records.retain(|name, record| {
        record.desired != DesiredState::Stopped && !facts.conflicts.contains(name)
    });

    let names: BTreeSet<_> = moving.iter().chain(records.keys()).collect();
    let preparation_errors = preparation_errors(facts);
    let survivor = facts.source.metadata().map_or(Survivor::None, |source| {
        facts.states.survivor(facts.mirror, facts.pairing, source)
    });
    for name in names.into_iter().filter(|name| !explained.contains(*name)) {
        // The opposite mirror's state record matters only for a topic that the source does not
        // have.
        let pair_record = facts
            .source
            .lacks_topic(name)
            .then(|| facts.pair_record(name))
            .flatten();
        let topic = TopicFacts {
            preparation_error: preparation_errors.get(name),
            mirror: facts.mirror,
            name,
            record: records.get(name),
            pair_record: pair_record.as_ref(),
            survivor,
            partitions: &partitions,
            listings: BySide {
                source: facts.source.metadata(),
                destination: facts.destination.metadata(),
            },
        };
        match topic.problem() {
            Some(_) if facts.details.outdated_topics.contains(name) => {
                let detail = format!("the latest state of {name} has not been read yet");
                problems.add(
                    name,
                    Problem {
                        detail,
                        ..UnreadyCause::NotCopied.into()
                    },
                );
            }
            Some(mut problem) => {
                if problem.cause == UnreadyCause::NotCopied && topic.record.is_none() {
                    problem.detail.extend(unknown_origin(facts, name));
                }
                problems.add(name, problem);
            }
            None => {}
        }
    }
}

/// Returns, for each topic, why truemirror cannot create or configure it on the destination. The
/// process that coordinates the mirror sees these errors directly, and saves them in the state
/// topic for the other processes.
fn preparation_errors(facts: &MirrorFacts<'_>) -> BTreeMap<Arc<str>, Reason> {
    let error_of = |subject: &Subject, detail: &Reason| {
        let topic = subject
            .name
            .clone()
            .filter(|_| subject.kind == DifferenceKind::TopicFailed)?;
        Some((topic, detail.clone()))
    };

    if let Some(jobs) = &facts.measured.jobs {
        return jobs
            .differences
            .iter()
            .filter_map(|one| error_of(&one.subject, &one.detail))
            .collect();
    }
    let noted = facts.states.differences(facts.mirror);
    noted
        .iter()
        .filter_map(|(subject, noted)| error_of(subject, &noted.detail))
        .collect()
}

/// Returns an extra line for the message about a topic that may never be mirrored, because it might
/// itself have been mirrored from the destination.
fn unknown_origin(facts: &MirrorFacts<'_>, name: &str) -> Option<String> {
    let selection = facts
        .situation
        .selector
        .selection(name, facts.source.listing.value()?);
    (selection == TopicSelection::OriginUnknown).then(|| {
        format!(
            "\ntruemirror has not read the state topic on {}, so it cannot tell whether this \
             topic was mirrored from {}",
            facts.source.name(),
            facts.destination.name()
        )
    })
}

/// Returns the topics that were deleted or replaced on both clusters, and whose stale state records
/// remain.
fn ended_topics(facts: &MirrorFacts<'_>) -> TopicNames {
    let noted = facts.states.noted_topics(NoteKind::Ended, facts.mirror);
    let mut records = facts.states.topics(facts.mirror);
    records.retain(|name, record| {
        let source_id = facts.source.topic_id(name);
        let destination_id = facts.destination.topic_id(name);
        let is_name_in_use = source_id.is_some() || destination_id.is_some();
        if record.desired == DesiredState::Stopped && !is_name_in_use {
            return false;
        }

        let listed_source = facts.source.listing.is_known().then_some(source_id);
        let has_pair = facts.pairing.is_some();
        noted.contains(name) || has_ended(record, listed_source, destination_id, has_pair)
    });
    records.into_keys().collect()
}

/// Returns the source's topics whose names the reverse mirror still holds for an earlier topic.
/// They are not mirrored until its state records have ended, so a switch would leave them behind.
fn ended_in_reverse(facts: &MirrorFacts<'_>) -> TopicNames {
    let Some((states, pairing)) = facts.pair_states.zip(facts.pairing.as_ref()) else {
        return TopicNames::new();
    };
    let reverse_mirror = &pairing.names.pair;
    let has_pair = true;

    let mut records = states.topics(reverse_mirror);
    records.retain(|name, record| {
        let is_listed = facts.destination.listing.is_known();
        let original = is_listed.then(|| facts.destination.topic_id(name));
        record.desired != DesiredState::Stopped
            && has_ended(record, original, facts.source.topic_id(name), has_pair)
    });

    let mut kept_copies = states.unmirrored(reverse_mirror);
    kept_copies.retain(|name, note| {
        note.has_lost_original() && is_kept_copy_gone(note, facts.source.topic_id(name), has_pair)
    });

    let names = records.into_keys().chain(kept_copies.into_keys());
    names
        .filter(|name| facts.source.topic_id(name).is_some())
        .filter(|name| facts.situation.selector.selects_name(name))
        .collect()
}
