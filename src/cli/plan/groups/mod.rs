//! The offsets and configs of groups that `run` would change. Must not change a group.

mod configs;
mod offsets;

use self::offsets::Restarts;
use super::rows::Row;
use crate::cli::survey::Pair;
use crate::cli::survey::topics::MirrorTopics;

/// The rows of all groups.
pub(super) async fn rows(pair: &Pair<'_>, topics: &MirrorTopics) -> Vec<Row> {
    let mut rows = offsets::rows(pair, topics, Restarts::default()).await;
    if pair.mirror.groups.sync && super::topics::any_goes_on(topics) {
        rows.extend(configs::rows(pair).await);
    }
    rows
}
