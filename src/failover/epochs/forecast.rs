//! Predicts what raising the leader epochs would do for each partition: how far its leader epoch must
//! rise, what blocks that, and how many offsets a running consumer would reread if it moved to the
//! destination now. It changes nothing, and any process can run it for a whole mirror.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::epochs::epoch_of_consumer;
use truemirror_domain::types::{LeaderEpoch, TopicPartition};
use truemirror_kafka::admin::log_dirs::cordoned_brokers;
use truemirror_kafka::consumer_groups::offsets::logs;
use truemirror_kafka::offsets::epoch_ends::{EpochQuery, epoch_ends};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::mirror_rpc::{EpochForecast, EpochForecastPartition};

use super::survey::{PartitionEpochs, Survey, TIMEOUT, survey};

/// Reported if the number of offsets that would be reread is unknown.
const UNKNOWN_OFFSETS: i64 = -1;

const CORDON_WAIT: Duration = Duration::from_secs(1);

/// Returns the forecast for the topics that are still mirrored, or are not yet fully writable on
/// the destination.
pub async fn forecast(context: &MirrorContext) -> EpochForecast {
    let mut forecast = EpochForecast {
        mirror_name: Arc::clone(&context.mirror),
        ..EpochForecast::default()
    };
    match forecast_partitions(context).await {
        Ok(partitions) => forecast.partitions = partitions,
        Err(reason) => forecast.error_message = Some(reason.into()),
    }
    forecast
}

async fn forecast_partitions(
    context: &MirrorContext,
) -> Result<Vec<EpochForecastPartition>, String> {
    let model = context.states.model();
    let mut records = model.topics(&context.mirror);
    records.retain(|_, record| record.is_unfinished());
    if !model.is_loaded() {
        return Err("the state topic is not loaded yet".to_owned());
    }

    let mut survey = survey(context, &records).await?;
    add_cordons(context, &mut survey).await;
    let mut repeats = repeated_offsets(context, &survey).await;

    let partitions = survey.into_iter().map(|(partition, epochs)| {
        let blocker = epochs.blocker();
        let steps = if blocker.is_none() {
            epochs.missing_steps()
        } else {
            0
        };
        EpochForecastPartition {
            steps,
            obstacle: blocker.map(Arc::from),
            repeated_offsets: repeats.remove(&partition).unwrap_or(UNKNOWN_OFFSETS),
            topic_name: partition.topic,
            partition_index: partition.partition,
        }
    });
    Ok(partitions.collect())
}

/// Marks the partitions with a replica on a cordoned broker. Real elections need not ask, because
/// the controller names the cause when it rejects them.
async fn add_cordons(context: &MirrorContext, survey: &mut Survey) {
    if !survey.values().any(PartitionEpochs::can_rise) {
        return;
    }

    for broker in cordoned_brokers(&context.destination, CORDON_WAIT).await {
        let on_broker = survey
            .values_mut()
            .filter(|one| one.copy.replicas.contains(&broker));
        for epochs in on_broker {
            epochs.barrier = Some(format!(
                "an election reorders the replicas, which the controller rejects while broker \
                 {broker} is cordoned; remove its cordoned.log.dirs"
            ));
        }
    }
}

/// How many offsets the destination would rewind a consumer that has read all mirrored records on
/// the source. Omits partitions for which this is unknown.
async fn repeated_offsets(
    context: &MirrorContext,
    survey: &Survey,
) -> BTreeMap<TopicPartition, i64> {
    let partitions: Vec<TopicPartition> = survey.keys().cloned().collect();
    let source_queries = previous_epoch_queries(survey);
    let ((copies, _), previous_epochs) = tokio::join!(
        logs(&context.destination, partitions, TIMEOUT),
        epoch_ends(&context.source, &source_queries, TIMEOUT),
    );

    // A consumer whose last leader epoch is below the destination's current one asks the
    // destination where that epoch ends, and rewinds to there. The same query shows how far it
    // would rewind.
    let mut repeats = BTreeMap::new();
    let mut consumer_queries = Vec::new();
    for (partition, epochs) in survey {
        let (Some(copy), Some(leader)) = (copies.get(partition), epochs.copy.leader) else {
            continue;
        };
        let previous_epoch = previous_epochs.get(partition).copied();
        let consumer_epoch = epoch_of_consumer(epochs.source_epoch, previous_epoch, *copy.end());
        if consumer_epoch >= epochs.copy.epoch {
            repeats.insert(partition.clone(), 0);
        } else {
            consumer_queries.push(EpochQuery {
                partition: partition.clone(),
                leader,
                current_leader_epoch: epochs.copy.epoch,
                epoch: consumer_epoch,
            });
        }
    }

    let responses = epoch_ends(&context.destination, &consumer_queries, TIMEOUT).await;
    for (partition, (_, epoch_end)) in responses {
        if let Some(copy) = copies.get(&partition) {
            repeats.insert(partition, copy.end().saturating_sub(epoch_end).max(0));
        }
    }
    repeats
}

/// Builds the queries that ask each source leader where the epoch before its current one ends.
fn previous_epoch_queries(survey: &Survey) -> Vec<EpochQuery> {
    let mut queries = Vec::new();
    for (partition, epochs) in survey {
        if let Some((leader, epoch)) = epochs.source_leader
            && epoch.0 > 0
        {
            queries.push(EpochQuery {
                partition: partition.clone(),
                leader,
                current_leader_epoch: epoch,
                epoch: LeaderEpoch(epoch.0.saturating_sub(1)),
            });
        }
    }
    queries
}
