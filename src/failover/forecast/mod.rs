//! Forecasts what a failover would cost if the source failed now: the records that have not been
//! mirrored yet, and those that consumer groups would reprocess. It changes nothing, and any
//! process can run it for a whole mirror. `readiness::loss` counts the missing records.

mod groups;
mod scope;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::NameFilter;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::forecast::{Count, FailoverTime, Forecast, Repeat, Uncopied};
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::{Copies, Originals, read_copies, read_originals};
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_readiness::loss::{Effort, LossMeter};
use truemirror_sync::jobs::context::MirrorContext;

use self::scope::{Partitions, covered_partitions};
use crate::listing::Lister;

/// The timeout for each response. The caller waits for the forecast.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for counting the records of all partitions.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes forecasts for one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Forecaster {
    lister: Lister,
    /// The groups whose offsets are synced; `None` if offset sync is off.
    groups: Option<NameFilter>,
    long_poll: Duration,
}

impl Forecaster {
    /// `groups` selects the consumer groups whose offsets are copied. `long_poll` is
    /// `mirror.fetch.max_wait`.
    pub fn new(lister: Lister, groups: Option<NameFilter>, long_poll: Duration) -> Self {
        Self {
            lister,
            groups,
            long_poll,
        }
    }

    /// Estimates how long a failover would take to make all topics writable. Sends no request.
    pub fn failover_time(&self) -> FailoverTime {
        FailoverTime::of(self.partitions(BTreeMap::new()).len(), self.long_poll)
    }

    /// Reads both clusters, and returns the forecast. Takes less than 30 s, even if a cluster is
    /// unreachable.
    #[truemirror_host::boxed]
    pub async fn forecast(&self) -> Forecast {
        let context = &self.lister.context;
        let mut forecast = Forecast {
            at_ms: (context.wall_clock_ms)(),
            long_poll: self.long_poll,
            partitions: BTreeMap::new(),
            groups: Ok(Vec::new()),
        };

        let metadata = match self.list_topics().await {
            Ok(metadata) => metadata,
            Err(reason) => {
                forecast.groups = Err(reason);
                return forecast;
            }
        };
        self.lister.selector.catch_up(&context.source).await;
        let states = self.partitions(self.lister.selected_topics(&metadata.source));
        let partitions: Vec<_> = states.keys().cloned().collect();
        let copies = read_copies(&context.destination, &partitions, RESPONSE_TIMEOUT)
            .await
            .into_known();

        (forecast.partitions, forecast.groups) = tokio::join!(
            self.losses(&partitions, &copies, &metadata.destination),
            self.repeats(&copies)
        );

        // The command that prints the forecast shows a partition's loss as unknown if a truemirror
        // process reports the partition, but the forecast has no count for it. No process reports a
        // partition that is not mirrored yet, so the command would miss it. Such a partition is
        // marked as unknown here instead.
        for (partition, state) in states {
            if state == PartitionState::Unknown {
                let unknown = Uncopied {
                    records: Count::UNKNOWN,
                    ..Uncopied::default()
                };
                forecast.partitions.entry(partition).or_insert(unknown);
            }
        }
        forecast
    }

    /// Fetches fresh metadata from both clusters, because the cached metadata may lack the newest
    /// topics and partitions.
    async fn list_topics(&self) -> Result<BySide<Arc<Metadata>>, String> {
        let context = &self.lister.context;
        if !context.states.model().is_loaded() {
            return Err("the state topic is not loaded yet".to_owned());
        }

        let responses = tokio::join!(
            timeout(RESPONSE_TIMEOUT, context.source.refresh(Topics::All)),
            timeout(RESPONSE_TIMEOUT, context.destination.refresh(Topics::All)),
        );
        match responses {
            (Ok(Ok(source)), Ok(Ok(destination))) => Ok(BySide {
                source,
                destination,
            }),
            (Ok(Err(error)), _) | (_, Ok(Err(error))) => Err(chain(&error).to_string()),
            (Err(_), _) => Err(format!("{} is unreachable", context.source.name())),
            (_, Err(_)) => Err(format!("{} is unreachable", context.destination.name())),
        }
    }

    /// Returns the partitions that the forecast covers. `partition_counts` has the selected topics
    /// from the source's fresh metadata.
    fn partitions(&self, partition_counts: BTreeMap<Arc<str>, i32>) -> Partitions {
        let context = &self.lister.context;
        let model = context.states.model();
        let topic_records = model.topics(&context.mirror);
        let states = model
            .partitions_of(&context.mirror)
            .into_iter()
            .map(|(key, value)| (key.partition, value.state));
        covered_partitions(partition_counts, &topic_records, states)
    }

    /// Counts the unmirrored records of each partition whose offsets both clusters have reported.
    async fn losses(
        &self,
        partitions: &[TopicPartition],
        copies: &Copies,
        destination_listing: &Metadata,
    ) -> BTreeMap<TopicPartition, Uncopied> {
        let context = &self.lister.context;
        let originals = read_originals(&context.source, partitions, RESPONSE_TIMEOUT)
            .await
            .into_known();
        count_missing(
            context,
            destination_listing,
            copies,
            &originals,
            COUNTING_TIMEOUT,
        )
        .await
    }

    /// The groups that would read records again.
    async fn repeats(&self, copies: &Copies) -> Result<Vec<Repeat>, String> {
        let Some(filter) = &self.groups else {
            return Err(
                "mirror.groups.sync is false, so consumer offsets are not synced".to_owned(),
            );
        };
        groups::read_repeats(&self.lister.context, filter, copies, RESPONSE_TIMEOUT).await
    }
}

/// Counts the records that only the source has, by reading them for at most `reading_timeout`.
/// `copies` and `originals` are the start and end offsets on the destination and on the source.
pub(crate) async fn count_missing(
    context: &MirrorContext,
    destination_listing: &Metadata,
    copies: &Copies,
    originals: &Originals,
    reading_timeout: Duration,
) -> BTreeMap<TopicPartition, Uncopied> {
    // `Effort::Count` compares the records themselves. So it needs neither the reverse mirror's
    // stored state (`pair_states`) nor the reports of the processes that mirror the partitions
    // (`observations`).
    let meter = LossMeter {
        mirror: &context.mirror,
        states: context.states.model(),
        pair_states: None,
        clusters: BySide {
            source: &context.source,
            destination: &context.destination,
        },
        destination_listing,
        has_process: true,
        observations: &Observations::new(),
        effort: Effort::Count,
        response_timeout: RESPONSE_TIMEOUT,
        reading_timeout,
    };
    meter.measure(copies, originals).await
}
