//! Reads a cluster's state topic once from start to end. This gives commands a snapshot. A running
//! process follows the topic continuously instead.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use truemirror_coordinator::{ReadModel, read_elsewhere};
use truemirror_domain::seen::{Seen, Unread};
use truemirror_kafka::cluster::state_topic::listed_name;
use truemirror_kafka::cluster::{Cluster, Metadata};

const LONGEST_TIMEOUT: Duration = Duration::from_secs(15);

#[truemirror_host::boxed]
pub(crate) async fn read_states(
    cluster: &Cluster,
    listing: &Metadata,
    configured: &str,
    time_limit: Duration,
) -> Seen<ReadModel> {
    let name = listed_name(&listing.topics, configured);
    let Some(topic) = listing.id_of(name).and_then(|_| listing.topics.get(name)) else {
        return Seen::Absent;
    };
    if topic.partitions.is_empty() {
        return Seen::Unknown(Unread::Blocked(format!("{name}: {}", topic.error)));
    }

    let (model, reading) = read_elsewhere(
        cluster.clone(),
        name.into(),
        i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        time_limit,
        // Never cancelled: the reader is dropped when this function returns.
        CancellationToken::new(),
    );
    tokio::select! {
        _ = timeout(time_limit.min(LONGEST_TIMEOUT), model.until_loaded()) => {}
        () = reading => {}
    }

    if model.is_loaded() {
        Seen::Is(model)
    } else {
        Seen::Unknown(Unread::Incomplete(format!(
            "{} was not read completely",
            model.topic_name()
        )))
    }
}
