//! The readiness rule for *late groups*: consumer groups that move to the new cluster later than
//! one of their topics did. The source is the old cluster, and the destination is the new one.
//!
//! For example, `billing` consumes `orders` and `payments`. A switch moves `orders`, but the group
//! stays on the old cluster until `payments` moves too. It should then resume `orders` where it
//! left off on the old cluster. It would skip records instead if, since the first switch, someone
//! has committed a higher offset for it on the new cluster, retention has deleted records there, or
//! partitions were added. This rule reports those cases, and changes nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::GroupState;
use truemirror_kafka::cluster::tools::in_prose;

use super::left_groups::switched_topics;
use super::skips::{Skip, accept_step, rewind_step};
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{group_list, in_words, topics_of};
use crate::verdict::{Finding, Severity};

const LATE_GROUPS: Check = Check {
    severity: Severity::Wait,
    subject: "the offsets of groups in topics that have already moved",
};

/// Why a late group would skip records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// The group's offset is higher on the new cluster.
    Ahead,
    /// The new cluster has deleted the records.
    Deleted,
    /// Like `Ahead`, but only the new cluster has the skipped records. A group also looks like this
    /// if its consumers of the topic have moved and are now stopped.
    AheadInNewRecords,
    /// The group has no offset in a partition that was added on the new cluster.
    NewPartition,
}

/// A group that has yet to move, so that its position in a switched topic is still the one on the
/// old cluster.
pub(crate) struct LateGroup<'f> {
    name: &'f Arc<str>,
    pub(crate) topic: &'f Arc<str>,
    states: BySide<&'f GroupState>,
}

/// Returns each late group once for every switched topic in which it has offsets.
pub(crate) fn late_groups<'f>(facts: &MirrorFacts<'f>) -> Vec<LateGroup<'f>> {
    let switched = switched_topics(facts);
    if switched.is_empty() || !facts.setup.mirror.groups.sync {
        return Vec::new();
    }

    let mut late = Vec::new();
    for (name, source) in facts.details.groups.source.listed.known() {
        // `left_groups` reports a group that could not be read.
        let Ok(destination) = facts.details.groups.destination.require(name) else {
            continue;
        };

        let states = BySide {
            source,
            destination,
        };
        let topics = source
            .offsets
            .keys()
            .filter(|topic| switched.contains(*topic));
        late.extend(
            topics
                .map(|topic| LateGroup {
                    name,
                    topic,
                    states,
                })
                .filter(|group| has_yet_to_move(facts, group)),
        );
    }
    late
}

/// True if the group's position in the topic is still the one on the old cluster. Nothing records
/// that a group has moved, so this is inferred from its members and offsets.
fn has_yet_to_move(facts: &MirrorFacts<'_>, group: &LateGroup<'_>) -> bool {
    let BySide {
        source: old,
        destination: new,
    } = group.states;

    // A group that runs on the new cluster, and no longer reads the topic on the old one, has
    // moved.
    let has_readers_on_old = old.readers_of(group.topic).is_some();
    if new.active.is_some() && !has_readers_on_old {
        return false;
    }

    // Once a group has moved, the reverse mirror syncs its offsets back to the old cluster, with a
    // delay. A synced offset that trails the new cluster's therefore means that the group has
    // moved.
    let trails_new_cluster = |(name, old_offset): (TopicPartition, i64)| {
        let is_synced_back =
            facts
                .pairing
                .zip(facts.pair_states)
                .is_some_and(|(pairing, states)| {
                    states.is_own_offset(&pairing.names.pair, group.name, &name, old_offset)
                });
        is_synced_back && new.offset(&name) > Some(old_offset)
    };
    let committed_offsets = || {
        old.committed_offsets()
            .filter(|(name, _)| name.topic == *group.topic)
    };
    if !has_readers_on_old && committed_offsets().any(trails_new_cluster) {
        return false;
    }

    // Otherwise the group has yet to move if it has consumed more on the old cluster, or if one of
    // its topics is still active there.
    let is_ahead_on_old =
        committed_offsets().any(|(name, old_offset)| Some(old_offset) > new.offset(&name));
    let has_topic_left_on_old = old
        .offsets
        .keys()
        .any(|topic| facts.active_at_source.contains(topic));
    is_ahead_on_old || has_topic_left_on_old
}

/// Returns one finding for each cause.
pub(crate) fn late_group_findings(
    facts: &MirrorFacts<'_>,
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let mut by_cause = BTreeMap::<Cause, (Vec<Skip>, TopicNames)>::new();
    for group in late_groups(facts) {
        for partition in facts.destination.listed_partitions(group.topic) {
            let skipped = unchecked.known(LATE_GROUPS, skipped_offsets(facts, &group, &partition));
            let Some((cause, offsets)) = skipped.flatten() else {
                continue;
            };

            // The group can move with the switch of any topic that it consumes, so the finding
            // applies to all of them.
            let (skips, topics) = by_cause.entry(cause).or_default();
            let consumed = group.states.source.offsets.keys();
            topics.extend(
                consumed
                    .filter(|topic| facts.active_side_of(topic).is_some())
                    .cloned(),
            );
            skips.push(Skip {
                group: Arc::clone(group.name),
                partition,
                offsets,
            });
        }
    }

    let findings = by_cause.into_iter().filter_map(|(cause, (skips, topics))| {
        Some(skip_finding(facts, cause, &skips)?.about(topics))
    });
    findings.collect()
}

/// Returns the offsets of a partition that the group would skip if it moved now, and why.
fn skipped_offsets(
    facts: &MirrorFacts<'_>,
    group: &LateGroup<'_>,
    name: &TopicPartition,
) -> Result<Option<(Cause, Range<i64>)>, Unread> {
    let new_log = facts.log(Side::Destination, name)?;
    let new_offset = group.states.destination.offset(name);
    let Some(old_offset) = group.states.source.offset(name) else {
        // A partition without a state record was never mirrored, so it was added after the switch.
        // Without an offset there, `auto.offset.reset` may skip all its records.
        let is_added = facts
            .states
            .partition(&MirrorPartition::new(
                facts.mirror,
                &name.topic,
                name.partition,
            ))
            .is_none();
        let records = *new_log.start()..*new_log.end();
        return Ok((is_added && new_offset.is_none() && !records.is_empty())
            .then_some((Cause::NewPartition, records)));
    };

    let old_log = facts.log(Side::Source, name)?;
    // The group would read from `position` on the old cluster. On the new one it resumes at its
    // committed offset, or at best at the log start offset.
    let position = old_offset
        .max(*old_log.start())
        .max(facts.configured_start(name));
    let skipped = position..new_offset.unwrap_or(0).max(*new_log.start());

    let old_has_next_record = position < *old_log.end();
    let is_retained_on_new = position >= *new_log.start();
    let cause = match (old_has_next_record, is_retained_on_new) {
        (true, true) => Some(Cause::Ahead),
        (true, false) => Some(Cause::Deleted),
        (false, true) => Some(Cause::AheadInNewRecords),
        // The group has consumed the whole old log. The records that it misses were written to the
        // new cluster and have expired there, so no step can bring them back.
        (false, false) => None,
    };
    Ok(cause
        .filter(|_| !skipped.is_empty())
        .map(|cause| (cause, skipped)))
}

fn skip_finding(facts: &MirrorFacts<'_>, cause: Cause, skips: &[Skip]) -> Option<Finding> {
    let BySide {
        source,
        destination,
    } = facts.names();
    let Skip {
        group,
        partition,
        offsets,
    } = skips.first()?;
    let Range { start, end } = offsets;

    let higher_offset = format!(
        "has committed offset {start} for {partition} on {source}, but {end} on {destination}"
    );
    let (severity, detail, remedy) = match cause {
        Cause::Ahead => (
            Severity::Blocker,
            higher_offset,
            format!(
                "{}\n{}",
                rewind_step(facts, skips),
                accept_step(facts, skips)
            ),
        ),
        Cause::Deleted => (
            Severity::Blocker,
            format!(
                "needs {partition} from offset {start}, but would resume at {end} on \
                 {destination}, which has deleted the oldest records"
            ),
            format!(
                "let the group consume these records on {source}\n{}",
                accept_step(facts, skips)
            ),
        ),
        Cause::AheadInNewRecords => (
            Severity::Note,
            higher_offset,
            format!(
                "unless its consumers have processed these records, {}",
                rewind_step(facts, skips)
            ),
        ),
        Cause::NewPartition => (
            Severity::ActionNeeded,
            format!("has no offset for {partition}, which was added after the switch"),
            rewind_step(facts, skips),
        ),
    };

    let text = format!(
        "these groups may skip records of the moved {} when they follow to {destination}: {}\n\
         {} {detail}",
        in_words(&topics_of(skips.iter().map(|skip| &skip.partition))),
        group_list(skips.iter().map(|skip| &skip.group)),
        in_prose(group)
    );
    Some(Finding::new(severity, Code::OffsetsDiffer, text, remedy))
}
