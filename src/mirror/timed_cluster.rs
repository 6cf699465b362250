//! A cluster with the time limit for its requests.

use std::time::Duration;

use truemirror_kafka::cluster::Cluster;

/// A cluster and the time limit of one request to it. A request's future owns this value.
#[derive(Clone, Debug)]
pub(crate) struct TimedCluster {
    pub(crate) cluster: Cluster,
    pub(crate) timeout: Duration,
}
