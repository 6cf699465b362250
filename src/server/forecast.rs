//! Reports what a failover would lose if the source died now. Must not send requests: the source of
//! forecasts does.

use std::fmt;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use truemirror_domain::failover::forecast::{Forecast, Repeat, UncommittedTransaction, Uncopied};
use truemirror_domain::types::TopicPartition;
use truemirror_wire::mirror_rpc::{
    ForecastGroup, ForecastPartition, ForecastTransaction, MirrorForecast,
};

/// Makes the forecast for the mirror of this name; `None` if this process does not have the mirror.
type Source = dyn Fn(&str) -> Option<BoxFuture<'static, Forecast>> + Send + Sync;

/// Makes forecasts. Cheap to clone.
#[derive(Clone)]
pub struct Forecasts(Arc<Source>);

impl fmt::Debug for Forecasts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forecasts")
    }
}

impl Forecasts {
    /// Calls `source` for each forecast.
    pub fn new(
        source: impl Fn(&str) -> Option<BoxFuture<'static, Forecast>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(source))
    }

    /// No forecast for any mirror.
    pub fn none() -> Self {
        Self::new(|_| None)
    }

    /// The forecasts of these mirrors. Leaves out mirrors that this process does not have.
    pub(super) async fn of(&self, mirrors: impl Iterator<Item = &Arc<str>>) -> Vec<MirrorForecast> {
        let pending = mirrors.filter_map(|mirror| {
            let forecast = (self.0)(mirror)?;
            Some(async move { describe_forecast(Arc::clone(mirror), forecast.await) })
        });
        join_all(pending).await
    }
}

fn describe_forecast(mirror_name: Arc<str>, forecast: Forecast) -> MirrorForecast {
    let (groups, groups_unknown) = match forecast.groups {
        Ok(groups) => (groups, None),
        Err(reason) => (Vec::new(), Some(reason.into())),
    };
    let partitions = forecast.partitions.into_iter();
    MirrorForecast {
        mirror_name,
        partitions: partitions
            .map(|(name, loss)| describe_loss(forecast.at_ms, name, loss))
            .collect(),
        groups: groups.into_iter().map(describe_repeat).collect(),
        groups_unknown,
        long_poll_ms: i64::try_from(forecast.long_poll.as_millis()).unwrap_or(i64::MAX),
    }
}

fn describe_loss(at_ms: i64, name: TopicPartition, loss: Uncopied) -> ForecastPartition {
    let transaction = |open: UncommittedTransaction| ForecastTransaction {
        producer_id: open.producer_id,
        start_offset: open.start_offset,
        records: open.records.unwrap_or(-1),
    };
    ForecastPartition {
        topic_name: name.topic,
        partition_index: name.partition,
        least_records: loss.records.least,
        most_records: loss.records.most.unwrap_or(i64::MAX),
        waiting_ms: loss
            .waiting_since_ms
            .map_or(-1, |since_ms| at_ms.saturating_sub(since_ms).max(0)),
        transactions: loss
            .open
            .map(|open| open.into_iter().map(transaction).collect()),
    }
}

fn describe_repeat(repeat: Repeat) -> ForecastGroup {
    ForecastGroup {
        group_id: repeat.group,
        records: repeat.records,
        without_offset: repeat.without_offset,
    }
}
