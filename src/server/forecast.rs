//! Provides the forecast of a failover in a DescribeClusterMirrors response: a readiness report that
//! counts the missing records, and what consumer groups would reprocess.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use truemirror_domain::failover::forecast::{Repeat, UncommittedTransaction, Uncopied};
use truemirror_domain::types::TopicPartition;
use truemirror_failover::forecast::RESPONSE_TIMEOUT;
use truemirror_readiness::Depth;
use truemirror_wire::mirror_rpc::{
    DescribeReadinessRequest, ForecastGroup, ForecastPartition, ForecastTransaction, MirrorForecast,
};

use super::mirror_service::MirrorService;

impl MirrorService {
    /// Computes the forecasts of these mirrors. Leaves out mirrors that this process does not have.
    pub(super) async fn forecasts(
        &self,
        mirrors: impl Iterator<Item = &Arc<str>>,
    ) -> Vec<MirrorForecast> {
        let forecasts = join_all(mirrors.map(|mirror| self.forecast(mirror))).await;
        forecasts.into_iter().flatten().collect()
    }

    async fn forecast(&self, mirror: &Arc<str>) -> Option<MirrorForecast> {
        let forecaster = &self.running(mirror)?.forecaster;

        // The report of another process would not have the partitions.
        let request = DescribeReadinessRequest {
            is_forwarded: true,
            ..Depth::Records.request(Some(mirror), RESPONSE_TIMEOUT)
        };
        let (report, repeats) = tokio::join!(self.process.report(request), forecaster.repeats());
        let verdict = report.mirrors.iter().find(|own| *own.mirror == **mirror)?;

        let (groups, groups_unknown) = match repeats {
            Ok(groups) => (groups, None),
            Err(reason) => (Vec::new(), Some(reason.into())),
        };
        Some(MirrorForecast {
            mirror_name: Arc::clone(mirror),
            partitions: describe_partitions(&verdict.uncopied),
            groups: groups.into_iter().map(describe_repeat).collect(),
            groups_unknown,
            long_poll_ms: i64::try_from(forecaster.long_poll().as_millis()).unwrap_or(i64::MAX),
            report: serde_json::to_vec(&report).unwrap_or_default().into(),
        })
    }
}

/// If one partition's loss has no upper bound, the response cannot express that. Omitting only its
/// entry would not do, because a client would not notice the omission if the partition is new. So
/// there are no entries at all then, which means that the counts are unknown.
fn describe_partitions(partitions: &BTreeMap<TopicPartition, Uncopied>) -> Vec<ForecastPartition> {
    let described: Option<Vec<_>> = partitions
        .iter()
        .map(|(name, loss)| describe_loss(name, loss))
        .collect();
    described.unwrap_or_default()
}

/// `None` if the loss has no upper bound.
fn describe_loss(name: &TopicPartition, loss: &Uncopied) -> Option<ForecastPartition> {
    let transaction = |open: &UncommittedTransaction| ForecastTransaction {
        producer_id: open.producer_id,
        start_offset: open.start_offset,
        records: open.records.unwrap_or(-1),
    };
    let open = loss.open.as_ref();

    Some(ForecastPartition {
        topic_name: Arc::clone(&name.topic),
        partition_index: name.partition,
        least_records: loss.records.least,
        most_records: loss.records.most?,
        transactions: open.map(|open| open.iter().map(transaction).collect()),
        ..ForecastPartition::default()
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

            let described = describe_partitions(&partitions.collect());

            let bounds: Vec<_> = described.iter().map(|loss| loss.most_records).collect();
            assert_eq!(bounds, expected);
        }
    }
}
