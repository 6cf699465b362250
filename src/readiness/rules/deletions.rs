//! Decides whether a readiness finding may suggest a command that deletes topics. The command is
//! offered only if the [gate](truemirror_domain::gate), which guards every destructive action,
//! confirms that the other cluster has all their records.

use std::sync::Arc;

use truemirror_domain::gate::{Clearance, Destruction};
use truemirror_domain::side::Side;

use super::words::{for_command, rest_notice};
use crate::facts::mirror::MirrorFacts;
use crate::verdict::Finding;

/// The effect of deleting some topics on one cluster.
#[derive(Debug)]
pub(crate) enum Deletion {
    /// The other cluster has all of their records. This command deletes them.
    Harmless { command: String },
    /// At most this many records exist only in these topics; `None` if the number is unknown.
    Destroys { records: Option<u64> },
}

impl Deletion {
    /// Sets `advises_deletion` on the finding if this deletion is harmless, because its remedy then
    /// suggests it.
    pub(crate) fn marking(&self, finding: Finding) -> Finding {
        Finding {
            advises_deletion: matches!(self, Self::Harmless { .. }),
            ..finding
        }
    }

    /// Describes the `records` that a deletion on `cluster` could destroy, which is why no command
    /// is offered.
    pub(crate) fn describe_loss(records: Option<u64>, cluster: &str) -> String {
        match records {
            Some(1) => format!("1 record may exist only on {cluster}"),
            Some(records) => format!("up to {records} records exist only on {cluster}"),
            None => format!("truemirror cannot tell whether some records exist only on {cluster}"),
        }
    }
}

/// Evaluates deleting these topics, or as many of them as fit into one command.
pub(crate) fn judge_deletion(facts: &MirrorFacts<'_>, side: Side, topics: &[Arc<str>]) -> Deletion {
    let rest = rest_notice(topics.len());
    let topics = for_command(topics);
    let own_records = topics.iter().try_fold(0_u64, |sum, topic| {
        let count = facts.details.own_records[side].require(topic).ok()?;
        Some(sum.saturating_add(*count))
    });

    match (Destruction::AdvisedDeletion { own_records }).clearance() {
        Some(clearance) => Deletion::Harmless {
            command: facts.cluster(side).tools.delete_topics(topics, clearance) + &rest,
        },
        None => Deletion::Destroys {
            records: own_records,
        },
    }
}

/// Returns those of `topics` whose deletion the gate clears, or `None` if it clears none. Each
/// topic comes with the number of records that only this copy has, if that is known.
pub(crate) fn cleared_topics<T>(
    topics: impl IntoIterator<Item = (T, Option<u64>)>,
) -> Option<(Vec<T>, Clearance)> {
    let cleared = topics.into_iter().filter_map(|(name, own_records)| {
        let clearance = Destruction::AdvisedDeletion { own_records }.clearance()?;
        Some((name, clearance))
    });
    let (names, clearances): (Vec<_>, Vec<_>) = cleared.unzip();
    Some((names, *clearances.first()?))
}
