//! The readiness rule for a conflict, in which both clusters are active for the same topic. To help
//! the operator choose a cluster, it reports each site's last switch or failover, and how many
//! records exist only on each cluster.

use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::commands::{Promotion, PromotionCause};

use crate::facts::mirror::MirrorFacts;
use crate::rules::words::in_words;
use crate::utc_time::utc_time;
use crate::verdict::{Finding, Severity};

/// A conflict concerns the mirrors in both directions, so it is reported only once, for this site's
/// mirror.
pub(crate) fn conflict_finding(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let (pairing, plan) = facts.pairing.zip(facts.plan)?;
    if !facts.is_local || facts.conflicts.is_empty() {
        return None;
    }
    let topics: Vec<Arc<str>> = facts.conflicts.iter().cloned().collect();

    let planned = || topics.iter().filter_map(|name| plan.topics.get(name));
    let source_commands = planned().filter_map(|topic| topic.source_command);
    let destination_commands = planned().filter_map(|topic| topic.destination_command);

    let mut sites = [
        describe_site(facts, Side::Source, latest_command(source_commands)),
        describe_site(
            facts,
            Side::Destination,
            latest_command(destination_commands),
        ),
    ];
    // Sort by name, so that both sites show the same text.
    sites.sort();

    let words = in_words(&topics);
    let cause = match planned().find_map(|topic| topic.lost_records_at) {
        Some(side) => format!(
            "the state topic on {} has lost the state of {words}, so the active cluster is \
             unknown",
            facts.cluster(side).name()
        ),
        None => format!("split brain: both clusters became active for {words}"),
    };
    let text = format!(
        "{cause}\nboth remain writable, and nothing is being mirrored\n{}",
        sites.join("\n")
    );
    let mut clusters = [facts.source, facts.destination].into_iter();
    let remedy = match clusters.find(|cluster| cluster.listing.is_unknown()) {
        // `truemirror start` is rejected until both clusters are reachable.
        Some(silent) => format!(
            "move all clients to one cluster\n\
             when {} is reachable again, get the command that resolves the conflict from: \
             truemirror status",
            silent.name()
        ),
        None => pairing
            .names
            .choice(|mirror| pairing.start_step(mirror, &topics))
            .join("\n"),
    };
    Some(Finding::new(Severity::Blocker, Code::Conflict, text, remedy).about(topics))
}

fn describe_site(facts: &MirrorFacts<'_>, side: Side, command: String) -> String {
    let name = facts.cluster(side).name();
    match count_unshared_offsets(facts, side) {
        Some(0) => format!("{name}: {command}; no records exist only on this cluster"),
        Some(1) => format!("{name}: {command}; at most 1 record exists only on this cluster"),
        Some(count) => {
            format!("{name}: {command}; at most {count} records exist only on this cluster")
        }
        None => {
            format!("{name}: {command}; its records cannot be counted because it is unreachable")
        }
    }
}

/// The number of offsets on one cluster after the last record that both are known to have. Control
/// records count too, so this is an upper bound on records. `None` if an end offset is unknown.
fn count_unshared_offsets(facts: &MirrorFacts<'_>, side: Side) -> Option<i64> {
    let mut count = 0_i64;
    for name in facts.conflicts {
        let ends = facts.end_offsets(side, name).ok()?;
        let partitions = i32::try_from(ends.len()).ok()?;
        let ids = facts.topic_ids(name);
        let common_records = facts.ask_earlier(|earlier| earlier.shared(name, ids, partitions));

        for (end, common) in ends.values().zip(common_records) {
            count = count.saturating_add(end.saturating_sub(common.shared_end).max(0));
        }
    }
    Some(count)
}

/// Describes the latest of one site's switches and failovers.
fn latest_command(commands: impl Iterator<Item = Promotion>) -> String {
    let Some(last) = commands.max_by_key(|command| command.time_ms) else {
        return "no switch or failover recorded".to_owned();
    };

    let time = utc_time(last.time_ms);
    match last.cause {
        PromotionCause::Switch => format!("switch at {time}"),
        PromotionCause::Failover | PromotionCause::NeedlessFailover => {
            format!("failover at {time}")
        }
        PromotionCause::Release => format!("made writable manually, detected at {time}"),
    }
}
