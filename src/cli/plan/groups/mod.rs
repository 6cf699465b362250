//! The offsets and configs of groups that `run` would change. Must not change a group.

mod configs;
mod offsets;

use std::sync::Arc;

use self::offsets::Restarts;
use super::existing;
use super::rows::{Action, Row};
use crate::cli::survey::topics::MirrorTopics;
use crate::cli::survey::{self, Pair};

/// The rows of all groups. `earlier` are the rows of the topics.
pub(super) async fn rows(pair: &Pair<'_>, topics: &MirrorTopics, earlier: &[Row]) -> Vec<Row> {
    let mut rows = offsets::rows(pair, topics, restarts(pair, earlier).await).await;
    if pair.mirror.groups.sync && super::topics::any_goes_on(topics) {
        rows.extend(configs::rows(pair).await);
    }
    rows
}

/// The effects of the rows about existing topics on the commits at the destination.
async fn restarts(pair: &Pair<'_>, rows: &[Row]) -> Restarts {
    let (mut restarts, mut continued) = (Restarts::default(), Vec::new());
    for row in rows.iter().filter(|row| row.what == existing::WHAT) {
        let topic: Arc<str> = row.name.as_str().into();
        match row.action {
            Action::Recreate => restarts.deleted.extend([topic]),
            Action::Truncate => restarts
                .inherited
                .entry(topic)
                .or_default()
                .extend(cut(row)),
            Action::Continue if pair.mirror.groups.sync => continued.push(topic),
            _ => {}
        }
    }
    let mirror = pair.mirror.name.as_str().into();
    continued.retain(|topic| {
        pair.states
            .topic(&mirror, topic)
            .is_none_or(|known| known.was_with_clients())
    });
    if continued.is_empty() {
        return restarts;
    }
    let there = survey::state::read(&pair.config.state, pair.source).await;
    let there = there.unwrap_or_default();
    for topic in continued {
        let sides = [(&there, pair.source), (pair.states, pair.destination)];
        if (sides.iter())
            .any(|(model, side)| model.has_copied_into(&topic, side.metadata.topic_id(&topic)))
        {
            restarts.inherited.entry(topic).or_default();
        }
    }
    restarts
}

/// The partition and the new end in the row of a truncation.
fn cut(row: &Row) -> Option<(i32, i64)> {
    let (partition, _) = row.remark.strip_prefix("partition ")?.split_once(':')?;
    Some((partition.parse().ok()?, row.to.as_ref()?.parse().ok()?))
}
