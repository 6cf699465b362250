//! Leaves a receipt for a replay on the cluster that has the rescue topic.
//!
//! A replay records its progress in a journal topic on the active cluster, which is lost if that
//! cluster is rebuilt. The receipt, in the standby's journal, lasts as long as the rescue topic: it
//! says that a replay has begun, and later that both clusters have its records.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use truemirror_domain::types::TopicId;

use super::error::ReplayError;
use super::journal::{Journal, Step};
use super::place::{ClusterTopic, PAUSE, Route};
use super::sender::Session;

/// How long to wait until the replayed records are mirrored to the standby.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Receipt<'r>(Session<'r>);

impl<'r> Receipt<'r> {
    /// Records on the standby that a replay has begun. `progress_in` is the topic ID of the journal
    /// on the active cluster.
    pub(super) async fn begin(
        route: &'r Route,
        rescue: &'r ClusterTopic,
        replicas: i16,
        progress_in: TopicId,
    ) -> Result<Self, ReplayError> {
        // Initialize the producer before creating the journal. Every later replay needs a
        // transactional producer on each cluster that has a journal, so a cluster that cannot run
        // transactions must not get one.
        let producer = Session::take_producer(&route.standby, &route.standby_topic).await?;
        let journal =
            Journal::create(&route.standby, replicas.max(rescue.replication_factor)).await?;

        let mut session = Session {
            producer,
            journal,
            route,
            rescue,
        };
        session.commit(Step::begun(progress_in)).await?;
        Ok(Self(session))
    }

    /// Records on the standby that the replay is complete, after waiting until the replayed records
    /// are mirrored there. Without that wait, losing the active cluster would leave a rescue topic
    /// that counts as replayed but has the only copy of its records.
    pub(super) async fn complete(&mut self, step: Step) -> Result<(), ReplayError> {
        let route = self.0.route;
        match timeout(COPY_TIMEOUT, until_copied(route)).await {
            Ok(copied) => copied?,
            Err(_) => {
                return Err(ReplayError::NotCopied {
                    standby: Arc::clone(&route.standby.name),
                });
            }
        }
        self.0.commit(step).await
    }
}

async fn until_copied(route: &Route) -> Result<(), ReplayError> {
    let originals = route.target.all_bounds().await?;
    loop {
        if let Some(copy) = route.standby.describe(&route.standby_topic).await? {
            let copies = copy.all_bounds().await?;
            let mut pairs = copies.iter().zip(&originals);
            if copies.len() >= originals.len()
                && pairs.all(|(copy, original)| copy.end >= original.end)
            {
                return Ok(());
            }
        }
        sleep(PAUSE).await;
    }
}
