//! Forecasts a stop with `--raise-epochs`. Any process can do so for a whole mirror. Must not
//! change anything.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::failover::epochs::of_consumer;
use truemirror_domain::types::{LeaderEpoch, TopicPartition};
use truemirror_kafka::consumer_groups::offsets::logs;
use truemirror_kafka::offsets::epoch_ends::{EpochQuery, epoch_ends};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::mirror_rpc::{EpochForecast, EpochForecastPartition};

use super::survey::{Surveyed, TIMEOUT, survey};

/// The forecast for the topics that still belong to the mirror.
pub async fn forecast(context: &MirrorContext) -> EpochForecast {
    let mut forecast = EpochForecast {
        mirror_name: Arc::clone(&context.mirror),
        ..EpochForecast::default()
    };
    let mut records = context.states.model().topics(&context.mirror);
    records.retain(|_, record| record.is_unfinished());
    let surveyed = match context.states.model().is_loaded() {
        true => survey(context, &records).await,
        false => Err("the state topic is not loaded yet".to_owned()),
    };
    let surveyed = match surveyed {
        Ok(surveyed) => surveyed,
        Err(reason) => {
            forecast.error_message = Some(reason.into());
            return forecast;
        }
    };
    let mut repeats = repeats(context, &surveyed).await;
    for (partition, one) in surveyed {
        let obstacle = one.obstacle();
        forecast.partitions.push(EpochForecastPartition {
            steps: match obstacle {
                None => one.now.steps_to(one.needed),
                Some(_) => 0,
            },
            obstacle: obstacle.map(Arc::from),
            repeated_offsets: repeats.remove(&partition).unwrap_or(-1),
            topic_name: partition.topic,
            partition_index: partition.partition,
        });
    }
    forecast
}

/// How far the destination would send a consumer back that has read the whole copy at the source.
/// Leaves out unknown partitions.
async fn repeats(
    context: &MirrorContext,
    surveyed: &BTreeMap<TopicPartition, Surveyed>,
) -> BTreeMap<TopicPartition, i64> {
    let names: Vec<TopicPartition> = surveyed.keys().cloned().collect();
    let mut queries = Vec::new();
    for (partition, one) in surveyed {
        if let Some(leader) = one.source_leader.filter(|(_, epoch)| epoch.0 > 0) {
            queries.push(EpochQuery {
                partition: partition.clone(),
                leader,
                epoch: LeaderEpoch(leader.1.0.saturating_sub(1)),
            });
        }
    }
    let ((copies, _), before) = tokio::join!(
        logs(&context.destination, names, TIMEOUT),
        epoch_ends(&context.source, &queries, TIMEOUT),
    );
    queries.clear();
    let mut repeats = BTreeMap::new();
    for (partition, one) in surveyed {
        let (Some(copy), Some(leader)) = (copies.get(partition), one.now.leader) else {
            continue;
        };
        let epoch = of_consumer(
            one.source_epoch,
            before.get(partition).copied(),
            *copy.end(),
        );
        if epoch >= one.now.epoch {
            repeats.insert(partition.clone(), 0);
        } else {
            queries.push(EpochQuery {
                partition: partition.clone(),
                leader: (leader, one.now.epoch),
                epoch,
            });
        }
    }
    for (partition, (_, end)) in epoch_ends(&context.destination, &queries, TIMEOUT).await {
        if let Some(copy) = copies.get(&partition) {
            repeats.insert(partition, copy.end().saturating_sub(end).max(0));
        }
    }
    repeats
}
