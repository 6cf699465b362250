//! Records the leader epochs of the source, because a stop needs them when the source is dead. Must
//! not send a request to the source.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use truemirror_domain::failover::epochs::to_record;
use truemirror_domain::shard::EpochChange;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_kafka::cluster::Leaders;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic};
use truemirror_sync::jobs::source_topics::is_same;

/// The pause between two writes. The elections of a broker's restart then need few writes.
const PAUSE: Duration = Duration::from_secs(1);

/// Follows the metadata of the source that the other parts request.
pub(super) struct Recording<'c>(
    pub(super) &'c MirrorContext,
    pub(super) watch::Receiver<Arc<Leaders>>,
);

impl Periodic for Recording<'_> {
    async fn round(&mut self) -> Pause {
        let changes = changes(self.0);
        let MirrorContext { states, mirror, .. } = self.0;
        match changes.is_empty() || states.change_epochs(mirror, changes).await.is_ok() {
            true => Pause::UntilChange(PAUSE, None),
            false => Pause::For(PAUSE),
        }
    }

    async fn changed(&mut self) {
        self.1.changed().await.ok();
    }
}

/// The held topics whose records have other epochs than the source.
fn changes(context: &MirrorContext) -> Vec<(Arc<str>, EpochChange)> {
    if !context.states.coordinates(&context.mirror) {
        return Vec::new();
    }
    let leaders = context.source.leaders();
    let records = context.states.model().topics(&context.mirror).into_iter();
    let changes = records.filter_map(|(topic, record)| {
        let is_held = record.desired != DesiredState::Stopped && !record.was_with_clients();
        let found = leaders.topics.get(&topic);
        let found = found.filter(|found| is_held && is_same(record.source_topic_id, found))?;
        let recorded = &*record.leader_epochs.source;
        let seen = found.partitions.values().map(|one| one.leader_epoch);
        let epochs = to_record(recorded, seen);
        (epochs != recorded).then_some((topic, EpochChange::Source(epochs)))
    });
    changes.collect()
}
