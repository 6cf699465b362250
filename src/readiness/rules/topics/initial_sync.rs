//! The readiness rule for topics whose initial sync is not complete. It is complete once the
//! destination has reached the end offsets that the source had when mirroring began.

use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;

use crate::facts::mirror::{MirrorFacts, sum_of_ends};
use crate::facts::situation::TopicNames;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{describe_command, in_words};
use crate::verdict::{Finding, Severity};

const INITIAL_SYNC: Check = Check {
    severity: Severity::Wait,
    subject: "the progress of the initial sync",
};

/// The sum of the end offsets of all mirrored partitions on the destination.
pub(crate) fn copied_offsets(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Result<i64, Unread> {
    facts.source.listing.require()?;

    moving.iter().try_fold(0_i64, |sum, topic| {
        let ends = facts.end_offsets(Side::Destination, topic)?;
        Ok(sum.saturating_add(sum_of_ends(&ends)))
    })
}

pub(crate) fn initial_sync_finding(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
    unchecked: &mut Unchecked,
) -> Option<Finding> {
    let mut topics = Vec::new();
    let mut missing = 0_i64;
    for (topic, first_ends) in facts.states.first_ends(facts.mirror) {
        if moving.contains(&topic)
            && !facts.destination.lacks_topic(&topic)
            && let Some(rest @ 1..) = unchecked.known_of(
                INITIAL_SYNC,
                &topic,
                rest_of_initial_sync(facts, &topic, &first_ends),
            )
        {
            missing = missing.saturating_add(rest);
            topics.push(topic);
        }
    }
    if topics.is_empty() {
        return None;
    }

    let text = format!(
        "the initial sync of {} has {missing} offsets to go, and a failover now may lose their \
         records",
        in_words(&topics)
    );
    let remedy = format!(
        "wait for it to complete. To follow it, run: {}",
        describe_command(facts)
    );
    Some(Finding::new(Severity::Wait, Code::FirstCopy, text, remedy).about(topics))
}

/// Returns how many offsets the destination is still missing below the first ends.
fn rest_of_initial_sync(
    facts: &MirrorFacts<'_>,
    topic: &Arc<str>,
    first_ends: &OffsetsByPartition,
) -> Result<i64, Unread> {
    let mut copy_ends = facts.end_offsets(Side::Destination, topic)?;
    // Until the source is the topic's active cluster, the destination's topic can hold other
    // records than mirrored ones, so its end offsets do not count as progress.
    if !facts.active_at_source.contains(topic) {
        copy_ends.clear();
    }

    // A source that has lost its last records ends below the first ends, which the destination can
    // then never reach. So the sync also counts as complete once the destination has caught up with
    // the source.
    let source_ends = facts.end_offsets(Side::Source, topic);
    if source_ends.is_ok_and(|ends| missing_below(&ends, &copy_ends) == 0) {
        return Ok(0);
    }
    Ok(missing_below(first_ends, &copy_ends))
}

fn missing_below(ends: &OffsetsByPartition, copy_ends: &OffsetsByPartition) -> i64 {
    let missing = ends.iter().map(|(index, end)| {
        let copy_end = copy_ends.get(index).copied().unwrap_or(0);
        end.saturating_sub(copy_end).max(0)
    });
    missing.fold(0, i64::saturating_add)
}
