//! Keeps the high watermarks of the state topic moving. A stuck one would keep a coordinator from
//! loading its partition, and hide the last states from the read model of every process.

use std::sync::Arc;

use tokio::time::sleep;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, PartitionMetadata};
use truemirror_takeover::stuck_watermarks::{CHECK_PAUSE, WatermarkWatch};

use crate::view::View;

/// Watches the state partitions that this process coordinates. Runs until it is dropped.
pub(super) async fn watch_state_watermarks(view: View, cluster: Cluster) {
    let mut watch = WatermarkWatch::new(cluster.clone());
    loop {
        sleep(CHECK_PAUSE).await;
        if !view.group.lease().may_decide() {
            continue;
        }

        // A coordinator reloads its partition after an append has timed out. An idle one notices
        // nothing, so the cached metadata is consulted too.
        let is_loading = !view.states.is_ready();
        let leaders = cluster.leaders();
        let may_be_stuck = |partition: &TopicPartition| {
            let shown = leaders.partition(partition);
            is_loading || shown.is_some_and(PartitionMetadata::is_under_replicated)
        };

        let membership = Arc::clone(&view.group.membership().borrow());
        let coordinated = membership.state.iter();
        let partitions: Vec<_> = coordinated
            .map(|index| TopicPartition::of(&view.states.model().topic_name(), *index))
            .filter(may_be_stuck)
            .collect();
        watch.check(&partitions).await;
    }
}
