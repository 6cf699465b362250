//! Reads the configs of an arbitrary broker, for settings that are expected to be the same on all
//! brokers of a cluster.

use super::{Configs, describe_broker_configs};
use crate::cluster::{Cluster, Lane};

/// Returns the effective configs of one broker. `None` if the broker is unreachable, or if
/// DescribeConfigs on the cluster is denied.
#[truemirror_host::boxed]
pub async fn broker_settings(cluster: &Cluster) -> Option<Configs> {
    let broker = *cluster.leaders().brokers.keys().next()?;
    let connection = cluster.broker(broker, Lane::Control).await.ok()?;
    describe_broker_configs(&connection, broker, cluster.options().request_timeout)
        .await
        .ok()
}
