//! The readiness rule for topics that are mirrored from a later offset than the earliest, because
//! of `topics.start`. A consumer group whose committed offset is before that start would skip
//! records on the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::late_start::LateStart;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{group_list, in_words};
use crate::verdict::{Finding, Severity};

const READERS: Check = Check {
    severity: Severity::ActionNeeded,
    subject: "which groups still need records from before mirroring started",
};

pub(crate) fn late_starts(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
) -> BTreeMap<Arc<str>, LateStart> {
    let mut notes = facts.states.late_starts(facts.mirror);
    notes.retain(|name, note| moving.contains(name) && !note.first_offsets.is_empty());
    notes
}

pub(crate) fn late_start_finding(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
    unchecked: &mut Unchecked,
) -> Option<Finding> {
    let notes = late_starts(facts, moving);
    if notes.is_empty() {
        return None;
    }

    // If the source is unreachable, use the offsets that were synced to the destination.
    let side = if facts.source.listing.is_known() {
        Side::Source
    } else {
        Side::Destination
    };
    let listed = facts.details.groups[side].all();

    let mut groups = BTreeSet::new();
    let mut topics = BTreeSet::new();
    for (group, state) in listed.filter_map(|group| unchecked.known(READERS, group)) {
        for (partition, committed) in state.committed_offsets() {
            let Some(note) = notes.get(&partition.topic) else {
                continue;
            };

            let ids =
                BySide::from_fn(|side| facts.cluster(side).last_listing.topic_id(&partition.topic));
            let copy_start = note.first_offset(partition.partition, ids.source, ids.destination);
            if can_skip_records(side, committed, copy_start) {
                groups.insert(group);
                topics.insert(partition.topic);
            }
        }
    }
    if groups.is_empty() {
        return None;
    }

    let groups = group_list(groups);
    let topics = Vec::from_iter(topics);
    let text = format!(
        "the older records of {} were not mirrored, so these groups may skip records on {}: \
         {groups}",
        in_words(&topics),
        facts.destination.name()
    );
    let remedy = format!(
        "let them catch up on {}, or delete them",
        facts.source.name()
    );
    Some(Finding::new(Severity::ActionNeeded, Code::LateStart, text, remedy).about(topics))
}

/// True if a group that has committed this offset on `side` may need records before `copy_start`,
/// the first mirrored offset.
fn can_skip_records(side: Side, committed: i64, copy_start: i64) -> bool {
    let is_before_start = match side {
        Side::Source => committed < copy_start,
        // The sync raises an offset before `copy_start` to `copy_start`. So on the destination, an
        // offset equal to it may stand for an earlier one.
        Side::Destination => committed <= copy_start,
    };
    copy_start > 0 && is_before_start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_committed_offset_at_the_mirroring_start_may_hide_a_skip_only_on_the_destination() {
        let cases = [
            (Side::Source, 99, 100, true),
            (Side::Source, 100, 100, false),
            (Side::Destination, 100, 100, true),
            (Side::Destination, 101, 100, false),
            (Side::Destination, 0, 0, false),
        ];
        for (side, committed, copy_start, expected) in cases {
            assert_eq!(
                can_skip_records(side, committed, copy_start),
                expected,
                "{side} {committed}"
            );
        }
    }
}
