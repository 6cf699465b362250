//! Checks one last time for late writes. truemirror monitors the old cluster for them, but only
//! once per refresh interval, and `truemirror finish` ends that monitoring.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::source_watch::SourceWatch;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::types::TopicPartition;

use crate::facts::mirror::MirrorFacts;
use crate::rules::sites::clusters::unreachable_after_move;
use crate::rules::words::in_words;
use crate::verdict::{Finding, Severity};

/// Returns the old cluster of a topic, which applications have left or may have left. `None` for a
/// one-way mirror whose source is still active, because applications have never used its
/// destination.
fn old_side(facts: &MirrorFacts<'_>, active: Side) -> Option<Side> {
    (facts.pairing.is_some() || active == Side::Destination).then_some(active.other())
}

/// Returns the topics whose end offsets on the old cluster are unknown, each with the cause. A
/// deleted topic has no partitions, so it is never among them.
pub(crate) fn unread_old_logs(
    facts: &MirrorFacts<'_>,
    due: &Finished,
) -> BTreeMap<Arc<str>, Unread> {
    let unread = due.topics.iter().filter_map(|(topic, active)| {
        let side = old_side(facts, *active)?;

        // An unreachable cluster has a finding of its own.
        facts.cluster(side).metadata()?;
        let cause = facts.end_offsets(side, topic).err()?;
        Some((Arc::clone(topic), cause))
    });
    unread.collect()
}

pub(crate) fn old_log_findings(facts: &MirrorFacts<'_>, due: &Finished) -> Vec<Finding> {
    let mut findings = Vec::from_iter(unread_finding(facts, due));

    // In a pair, the old cluster's logs grow anyway because the reverse mirror appends to them. Its
    // own readiness report names any other producer.
    if facts.pairing.is_some() {
        return findings;
    }

    // The old cluster of a completed migration may be shut down already, so this only warns.
    findings.extend(unreachable_after_move(facts, Side::Source));

    let written = due
        .active_on(Side::Destination)
        .filter(|topic| has_late_writes(facts, topic));
    let (unwatched, watched): (Vec<_>, Vec<_>) = written
        .cloned()
        .partition(|topic| watch_of(facts, topic).is_some_and(|watch| watch.is_over));

    let old = facts.source.name();
    if !watched.is_empty() {
        let text = format!(
            "{}: {old} has received writes since the switch or failover",
            in_words(&watched)
        );
        let remedy =
            "wait a minute, resolve any issues reported by truemirror status, and try again";
        findings.push(
            Finding::new(Severity::Blocker, Code::WritesAfterStop, text, remedy).about(watched),
        );
    }

    // The watch on these topics has ended. An operator may have dealt with their records long ago,
    // so they do not block the command.
    if !unwatched.is_empty() {
        let text = format!(
            "{}: {old} has records beyond the offset at which mirroring stopped",
            in_words(&unwatched)
        );
        let remedy = format!("make sure that no application needs them before you delete {old}");
        findings.push(
            Finding::new(Severity::ActionNeeded, Code::WritesAfterStop, text, remedy)
                .about(unwatched),
        );
    }
    findings
}

fn unread_finding(facts: &MirrorFacts<'_>, due: &Finished) -> Option<Finding> {
    let accepted = facts
        .states
        .noted_topics(NoteKind::UnreadEndsAccepted, facts.mirror);
    let mut unread = unread_old_logs(facts, due);
    unread.retain(|topic, _| !accepted.contains(topic));
    let topics: Vec<_> = unread.keys().cloned().collect();

    let text = format!(
        "truemirror could not check {} for late writes\n{}",
        in_words(&topics),
        unread.values().next()?
    );
    // The command names all topics instead of the usual first few, because a single lost broker can
    // affect all of them.
    let remedy = format!(
        "start the brokers that host these partitions, and try again\n\
         or accept that they may have records that were not mirrored: truemirror recover \
         --mirror {} --topics {}",
        facts.mirror,
        topics.join(",")
    );
    Some(Finding::new(Severity::Blocker, Code::NotChecked, text, remedy).about(topics))
}

fn watch_of(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> Option<SourceWatch> {
    facts.states.topic(facts.mirror, topic)?.source_watch
}

/// True if a partition on the old cluster has records that have not been reported yet. Only the
/// partitions that could be read count; [`unread_old_logs`] reports the others.
fn has_late_writes(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> bool {
    let watch = watch_of(facts, topic);
    facts.source.listed_partitions(topic).iter().any(|name| {
        let checked_end = checked_end(facts, name, watch.as_ref());
        facts
            .log(Side::Source, name)
            .is_ok_and(|log| checked_end.is_some_and(|checked| checked < *log.end()))
    })
}

/// Returns the offset up to which the old cluster's records are accounted for: they were mirrored,
/// or already reported as late writes. `None` for a topic that was only deselected, and never
/// switched or failed over.
fn checked_end(
    facts: &MirrorFacts<'_>,
    name: &TopicPartition,
    watch: Option<&SourceWatch>,
) -> Option<i64> {
    let Some(watch) = watch else {
        return facts
            .states
            .switched_at(facts.mirror, name, facts.topic_ids(&name.topic));
    };
    if watch.is_over {
        let key = MirrorPartition::new(facts.mirror, &name.topic, name.partition);
        return Some(
            facts
                .states
                .history(&key)
                .map_or(0, |history| history.copied_end),
        );
    }

    // All records of a new partition or of a recreated topic are late writes.
    let is_same_topic = !is_gone(watch.topic_id, facts.source.topic_id(&name.topic));
    let watched = usize::try_from(name.partition)
        .ok()
        .and_then(|index| watch.partitions.get(index));
    Some(
        watched
            .filter(|_| is_same_topic)
            .map_or(0, |watched| watched.end),
    )
}
