//! Reads, during a failover, which consumer groups on the source subscribe to topics that were
//! deleted there. `domain::failover::waiting_consumers` says why that matters.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::failover::waiting_consumers::WaitingConsumers;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::readers::active_groups;

use crate::topics::discovery::listing::unknown_topics;

/// The operator waits for the read.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the groups that subscribe to those `topics` that the source does not have. `None` if
/// the source does not tell in time.
#[truemirror_host::boxed]
pub async fn read(source: &Cluster, topics: Vec<Arc<str>>) -> Option<WaitingConsumers> {
    let reading = async {
        let mut waiting = WaitingConsumers {
            cluster: source.name().to_string(),
            ..WaitingConsumers::default()
        };
        let deleted = unknown_topics(source, topics).await.ok()?;
        if deleted.is_empty() {
            return Some(waiting);
        }

        let request_timeout = source.options().request_timeout;
        let groups = active_groups(source, &|_| true, request_timeout).await;
        for (name, group) in groups.ok()? {
            for topic in group.subscribed.intersection(&deleted) {
                let of_topic = waiting.groups.entry(Arc::clone(topic)).or_default();
                of_topic.insert(in_prose(&name));
            }
        }
        Some(waiting)
    };
    timeout(READ_TIMEOUT, reading).await.ok()?
}
