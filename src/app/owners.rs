//! Asks every truemirror process about the partitions that it replicates for a mirror. Only the
//! owner knows how old a copy is and how its partition was stopped. These observations are only
//! collected here; the callers evaluate them.

use std::sync::Arc;

use truemirror_domain::failover::observation::Observations;
use truemirror_mirror::observer::Observer;
use truemirror_wire::mirror_rpc::DescribeCopiesRequest;

use crate::other_processes::OtherProcesses;

/// The processes that can own partitions of one mirror. Cheap to clone.
#[derive(Clone)]
pub(super) struct Owners {
    pub(super) mirror: Arc<str>,
    /// Reports on the partitions that this process replicates itself.
    pub(super) observer: Observer,
    pub(super) others: OtherProcesses,
}

impl Owners {
    /// The partitions of a process that does not respond are left without an observation.
    pub(super) async fn observe(&self) -> Observations {
        let request = DescribeCopiesRequest {
            mirror_name: Arc::clone(&self.mirror),
            is_forwarded: true,
        };
        let (mut observations, responses) =
            tokio::join!(self.observer.observe(), self.others.ask(&request));

        for response in responses {
            observations.extend(response.into_observations());
        }
        observations
    }
}
