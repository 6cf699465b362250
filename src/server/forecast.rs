//! Provides the forecast of a failover's loss in a DescribeClusterMirrors response. The mirror
//! computes the forecast; this file converts it to the wire format.

use std::sync::Arc;

use futures::future::join_all;
use truemirror_domain::failover::forecast::{Forecast, Repeat, UncommittedTransaction, Uncopied};
use truemirror_domain::types::TopicPartition;
use truemirror_wire::mirror_rpc::{
    ForecastGroup, ForecastPartition, ForecastTransaction, MirrorForecast,
};

use super::mirror_service::MirrorService;

impl MirrorService {
    /// Computes the forecasts of these mirrors. Leaves out mirrors that this process does not have.
    pub(super) async fn forecasts(
        &self,
        mirrors: impl Iterator<Item = &Arc<str>>,
    ) -> Vec<MirrorForecast> {
        let pending = mirrors.filter_map(|mirror| {
            let forecaster = self.running(mirror)?.forecaster;
            Some(async move {
                describe_forecast(Arc::clone(mirror), Box::pin(forecaster.forecast()).await)
            })
        });
        join_all(pending).await
    }
}

fn describe_forecast(mirror_name: Arc<str>, forecast: Forecast) -> MirrorForecast {
    let (groups, groups_unknown) = match forecast.groups {
        Ok(groups) => (groups, None),
        Err(reason) => (Vec::new(), Some(reason.into())),
    };

    // If one partition's loss has no upper bound, the response cannot express that. Omitting only
    // its entry would not do, because the command would not notice the omission if the partition is
    // new. So send no entries at all, which every version of the command treats as an unknown loss.
    let losses = forecast.partitions.into_iter();
    let partitions: Option<Vec<_>> = losses
        .map(|(name, loss)| describe_loss(forecast.at_ms, name, loss))
        .collect();

    MirrorForecast {
        mirror_name,
        partitions: partitions.unwrap_or_default(),
        groups: groups.into_iter().map(describe_repeat).collect(),
        groups_unknown,
        long_poll_ms: i64::try_from(forecast.long_poll.as_millis()).unwrap_or(i64::MAX),
    }
}

/// `None` if the loss has no upper bound.
fn describe_loss(at_ms: i64, name: TopicPartition, loss: Uncopied) -> Option<ForecastPartition> {
    let transaction = |open: UncommittedTransaction| ForecastTransaction {
        producer_id: open.producer_id,
        start_offset: open.start_offset,
        records: open.records.unwrap_or(-1),
    };
    Some(ForecastPartition {
        topic_name: name.topic,
        partition_index: name.partition,
        least_records: loss.records.least,
        most_records: loss.records.most?,
        waiting_ms: loss
            .waiting_since_ms
            .map_or(-1, |since_ms| at_ms.saturating_sub(since_ms).max(0)),
        transactions: loss
            .open
            .map(|open| open.into_iter().map(transaction).collect()),
    })
}

fn describe_repeat(repeat: Repeat) -> ForecastGroup {
    ForecastGroup {
        group_id: repeat.group,
        records: repeat.records,
        without_offset: repeat.without_offset,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use truemirror_domain::failover::forecast::Count;

    use super::*;

    #[test]
    fn the_forecast_loss_is_unknown_if_one_partition_has_no_upper_bound() {
        for (second, expected) in [(Count::up_to(5), vec![3, 5]), (Count::UNKNOWN, vec![])] {
            let partitions = (0..).zip([Count::exactly(3), second]);
            let partitions = partitions.map(|(index, records)| {
                let loss = Uncopied {
                    records,
                    ..Uncopied::default()
                };
                (TopicPartition::new("orders", index), loss)
            });
            let forecast = Forecast {
                at_ms: 0,
                partitions: partitions.collect(),
                groups: Ok(Vec::new()),
                long_poll: Duration::ZERO,
            };

            let described = describe_forecast("east".into(), forecast).partitions;

            let bounds: Vec<_> = described.iter().map(|loss| loss.most_records).collect();
            assert_eq!(bounds, expected);
        }
    }
}
