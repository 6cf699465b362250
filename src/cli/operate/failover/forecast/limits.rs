//! Compares the forecast of a failover with `--max-loss` and `--max-lag`. An unknown loss exceeds
//! every limit.

use super::Forecast;
use super::text::seconds;
use crate::operate::arguments::LimitArgs;

impl Forecast {
    /// Returns a phrase for each limit that the failover may exceed.
    pub(in crate::operate::failover) fn exceeded_limits(&self, limits: &LimitArgs) -> Vec<String> {
        let loss = self.losses.total();
        let records = loss.records();

        let mut exceeded = Vec::new();
        if let Some(limit) = limits.max_loss.filter(|limit| !records.is_within(*limit)) {
            exceeded.push(format!("missing records: {records}, --max-loss is {limit}"));
        }
        if limits.max_loss == Some(0) && records.most.is_some() {
            exceeded.extend(self.undecided_topic());
        }
        if let Some(limit) = limits.max_lag.filter(|limit| !loss.is_within_time(*limit)) {
            let limit = humantime::format_duration(limit);
            exceeded.push(format!("seconds: {}, --max-lag is {limit}", seconds(loss)));
        }
        exceeded
    }

    /// A transaction's commit is acknowledged to the producer before its markers reach the
    /// partitions. A transaction that looks open may therefore be committed already, and losing it
    /// would violate `--max-loss 0`.
    fn undecided_topic(&self) -> Option<String> {
        self.losses.by_topic().find_map(|(topic, loss)| {
            let has = match self.open_transactions(topic, loss) {
                Some(0) => return None,
                Some(_) => "has",
                None => "may have",
            };
            Some(format!(
                "{topic} {has} an open transaction that may still commit, --max-loss is 0"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use truemirror_domain::failover::forecast::Count;
    use truemirror_readiness::TopicLosses;

    use super::super::example::{forecast, losses};
    use super::*;

    fn is_within(forecast: &Forecast, max_loss: Option<u64>, max_lag: Option<u64>) -> bool {
        let limits = LimitArgs {
            max_loss,
            max_lag: max_lag.map(Duration::from_secs),
        };
        forecast.exceeded_limits(&limits).is_empty()
    }

    #[test]
    fn max_loss_zero_rejects_a_topic_whose_transactions_are_open_or_unknown() {
        for (topic, within) in [("orders", false), ("quiet", true), ("unread", false)] {
            let forecast = Forecast {
                losses: losses(topic, Count::exactly(0)),
                ..forecast()
            };
            assert_eq!(is_within(&forecast, Some(0), None), within, "{topic}");
        }
    }

    #[test]
    fn a_loss_that_the_process_has_not_reported_exceeds_both_limits() {
        let forecast = Forecast {
            losses: TopicLosses::default(),
            ..forecast()
        };
        assert!(!is_within(&forecast, Some(u64::MAX), None));
        assert!(!is_within(&forecast, None, Some(u64::MAX)));
    }

    #[test]
    fn loss_limits_are_enforced_and_an_unknown_loss_exceeds_every_limit() {
        let known = Count::exactly(12);
        for (records, max_loss, max_lag, within) in [
            (known, None, None, true),
            (known, Some(12), Some(60), true),
            (known, Some(11), None, false),
            (known, None, Some(59), false),
            (Count::UNKNOWN, None, None, true),
            (Count::UNKNOWN, Some(u64::MAX), None, false),
            // The lag is known even if the source does not respond.
            (Count::UNKNOWN, None, Some(60), true),
            (Count::UNKNOWN, None, Some(59), false),
        ] {
            let forecast = Forecast {
                losses: losses("orders", records),
                ..forecast()
            };
            let checked = is_within(&forecast, max_loss, max_lag);
            assert_eq!(checked, within, "{records} {max_loss:?} {max_lag:?}");
        }
    }
}
