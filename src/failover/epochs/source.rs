//! Records the source's leader epochs in the state topic, because a failover needs them
//! even when the source is down. It sends no requests to the source, and only watches the metadata
//! that other components fetch.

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

/// The minimum pause between two writes, so that the elections during a broker restart cause only a
/// few writes.
const PAUSE: Duration = Duration::from_secs(1);

/// The job that keeps the recorded epochs up to date with the source's metadata.
pub(super) struct RecordJob<'c> {
    context: &'c MirrorContext,
    source_leaders: watch::Receiver<Arc<Leaders>>,
}

impl<'c> RecordJob<'c> {
    pub(super) fn new(context: &'c MirrorContext) -> Self {
        Self {
            context,
            source_leaders: context.source.watch(),
        }
    }
}

impl Periodic for RecordJob<'_> {
    async fn round(&mut self) -> Pause {
        let MirrorContext { states, mirror, .. } = self.context;
        let changes = changed_epochs(self.context);
        if !changes.is_empty() && states.change_epochs(mirror, changes).await.is_err() {
            return Pause::For(PAUSE);
        }
        Pause::UntilChange(PAUSE, None)
    }

    async fn changed(&mut self) {
        self.source_leaders.changed().await.ok();
    }
}

/// The mirrored topics whose recorded epochs differ from the source's current ones.
fn changed_epochs(context: &MirrorContext) -> Vec<(Arc<str>, EpochChange)> {
    if !context.states.coordinates(&context.mirror) {
        return Vec::new();
    }

    let leaders = context.source.leaders();
    let mut changes = Vec::new();
    for (topic, record) in context.records() {
        let Some(metadata) = leaders.topics.get(&topic) else {
            continue;
        };
        let is_held = record.desired != DesiredState::Stopped && !record.belongs_to_clients();
        if !is_held || !is_same(record.source_topic_id, metadata) {
            continue;
        }

        let recorded = &*record.leader_epochs.source;
        let seen = metadata
            .partitions
            .values()
            .map(|partition| partition.leader_epoch);
        let epochs = to_record(recorded, seen);
        if epochs != recorded {
            changes.push((topic, EpochChange::Source(epochs)));
        }
    }
    changes
}
