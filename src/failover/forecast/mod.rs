//! Forecasts what a failover would cost besides lost records, which `readiness` reports: how long it
//! takes, and what consumer groups would reprocess. It changes nothing, and any process can run it.

mod groups;

use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::NameFilter;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::forecast::{FailoverTime, Repeat};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::read_copies;
use truemirror_kafka::cluster::Topics;
use truemirror_sync::jobs::context::MirrorContext;

/// The timeout for each response. The caller waits for the forecast.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes forecasts for one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Forecaster {
    context: MirrorContext,
    /// The groups whose offsets are synced; `None` if offset sync is off.
    groups: Option<NameFilter>,
    long_poll: Duration,
}

impl Forecaster {
    /// `groups` selects the consumer groups whose offsets are copied. `long_poll` is
    /// `mirror.fetch.max_wait`.
    pub fn new(context: MirrorContext, groups: Option<NameFilter>, long_poll: Duration) -> Self {
        Self {
            context,
            groups,
            long_poll,
        }
    }

    /// How long a broker of the source may hold back the response to a fetch.
    pub const fn long_poll(&self) -> Duration {
        self.long_poll
    }

    /// Estimates how long a failover would take to make all topics writable. Sends no request.
    pub fn failover_time(&self) -> FailoverTime {
        FailoverTime::of(self.unstopped_partitions().len(), self.long_poll)
    }

    /// The groups that would read records again, or why they are unknown.
    #[truemirror_host::boxed]
    pub async fn repeats(&self) -> Result<Vec<Repeat>, String> {
        let context = &self.context;
        let Some(filter) = &self.groups else {
            return Err(
                "mirror.groups.sync is false, so consumer offsets are not synced".to_owned(),
            );
        };
        if !context.states.model().is_loaded() {
            return Err("the state topic is not loaded yet".to_owned());
        }

        // Reading the groups of a hanging cluster would outlast the command's timeout.
        for cluster in [&context.source, &context.destination] {
            let contact = timeout(RESPONSE_TIMEOUT, cluster.refresh(Topics::Named(Vec::new())));
            let response = contact
                .await
                .map_err(|_| format!("{} is unreachable", cluster.name()))?;
            response.map_err(|error| chain(&error).to_string())?;
        }

        let partitions = self.unstopped_partitions();
        let copies = read_copies(&context.destination, &partitions, RESPONSE_TIMEOUT).await;
        groups::read_repeats(context, filter, copies.known(), RESPONSE_TIMEOUT).await
    }

    fn unstopped_partitions(&self) -> Vec<TopicPartition> {
        let model = self.context.states.model();
        let unstopped = model.pick_partitions(&self.context.mirror, |value| {
            (value.state != PartitionState::Stopped).then_some(())
        });
        unstopped.into_keys().map(|key| key.partition).collect()
    }
}
