//! Shows what a failover would lose if the source cluster were gone, and checks this against
//! `--max-loss` and `--max-lag`. The loss has two measures: the number of records that have not
//! been mirrored, and their age in seconds. A loss that cannot be bounded is unknown, and exceeds
//! every limit. The figures come from the running truemirror processes; this file changes nothing.

mod losses;

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribeCopiesRequest, DescribeCopiesResponse, DescribedMirror,
    DescribedMirrorPartition, DescribedMirrorTopic, MirrorForecast,
};

pub(super) use self::losses::Losses;
use self::losses::{UNKNOWN, losses_by_partition, missing_records};
use crate::operate::connection::members::{find_mirror, gather, merge};
use crate::operate::connection::server::{OperateError, Server, ServerArgs};
use crate::operate::output::causes::{by_cause, in_state};
use crate::operate::output::show::state_of;

/// A mirror as all processes describe it, and the loss forecast of the process that the command
/// talks to (the server).
#[derive(Debug)]
pub(super) struct Forecast {
    mirror: DescribedMirror,
    forecast: Option<MirrorForecast>,
    /// The mirror's `metadata_refresh_interval`.
    refresh_interval: Option<Duration>,
    observations: Observations,
    /// The topics that are no longer mirrored, and that the command names.
    unmirrored: Vec<String>,
}

/// How much a forecast finds out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForecastScope {
    /// Only how far behind in time each partition is, which needs no request to the source.
    Ages,
    /// Also the missing records, the open transactions and the groups.
    Records,
}

/// Requests a forecast from the server, and the states and ages of the partitions from all
/// processes. Fails if `selection` matches no topic.
pub(super) async fn fetch(
    args: &ServerArgs,
    name: &str,
    selection: &Selection,
    extent: ForecastScope,
) -> Result<Forecast, OperateError> {
    let request = DescribeClusterMirrorsRequest {
        mirror_names: vec![Arc::from(name)],
        forecast: extent == ForecastScope::Records,
        ..DescribeClusterMirrorsRequest::default()
    };
    let call = async { Server::connect(args).await?.describe(&request).await };
    let (response, mut gathered) = tokio::try_join!(call, gather(args, Some(name)))?;
    let copies = describe_copies(args, name).await?;

    let mut forecasts = response.forecasts.into_iter();
    let forecast = forecasts.find(|forecast| *forecast.mirror_name == *name);
    if let Some(forecast) = &forecast {
        // The source may have new partitions that no process has discovered yet. They appear only
        // in the forecast, so add them to the description.
        gathered.mirrors = merge(vec![gathered.mirrors, vec![as_description(forecast)]]);
    }

    let mirror = find_mirror(&gathered, name)?.clone();
    let unmirrored = copies.unmirrored_topics.iter();
    let unmirrored: Vec<_> = unmirrored
        .filter(|topic| selection.name_set.contains(*topic))
        .map(ToString::to_string)
        .collect();

    let mut topics = mirror.topics.iter();
    if unmirrored.is_empty() && !topics.any(|topic| selection.contains(&topic.topic_name)) {
        return Err(OperateError::NoTopic {
            mirror: name.to_owned(),
            patterns: selection.quoted_patterns(),
        });
    }

    Ok(Forecast {
        mirror,
        forecast,
        refresh_interval: copies.refresh_interval(),
        observations: copies.into_observations(),
        unmirrored,
    })
}

/// Asks how old the copy of each partition is.
async fn describe_copies(
    args: &ServerArgs,
    mirror: &str,
) -> Result<DescribeCopiesResponse, OperateError> {
    let request = DescribeCopiesRequest {
        mirror_name: mirror.into(),
        is_forwarded: false,
    };
    let server = Server::connect(args).await?;
    server.call_checked("forecast", &request).await
}

/// The partitions of a forecast, without states.
fn as_description(forecast: &MirrorForecast) -> DescribedMirror {
    let topics = forecast
        .partitions
        .iter()
        .map(|partition| DescribedMirrorTopic {
            topic_name: Arc::clone(&partition.topic_name),
            partitions: vec![DescribedMirrorPartition {
                partition_index: partition.partition_index,
                state_value: PartitionState::Unknown.name().into(),
                ..DescribedMirrorPartition::default()
            }],
            ..DescribedMirrorTopic::default()
        });
    DescribedMirror {
        mirror_name: Arc::clone(&forecast.mirror_name),
        topics: topics.collect(),
        ..DescribedMirror::default()
    }
}

/// A line for each cause of FAILED partitions, and one for the paused topics. A failover does not
/// mirror their remaining records.
pub(super) fn halted(
    topics: &[&DescribedMirrorTopic],
    forecast: Option<&MirrorForecast>,
    source: &str,
) -> Vec<String> {
    let losses = losses_by_partition(forecast);
    let missing_in = |topic: &str, index| missing_records(losses.get(&(topic, index)).copied());
    let loses = |missing: Count| {
        format!(
            "a failover would lose any unmirrored records (currently {missing}) even if {source} \
             is reachable"
        )
    };

    let mut lines = Vec::new();
    for cause in by_cause(topics, |one| state_of(one) == PartitionState::Failed) {
        let partitions = cause.partitions.iter();
        let missing = partitions.map(|name| missing_in(&name.topic, name.partition));
        let reason = cause.reason.as_deref().unwrap_or(UNKNOWN);
        lines.push(format!(
            "{}: {}; reason: {reason}",
            cause.subject(),
            loses(missing.sum())
        ));
    }

    let mut paused = Vec::new();
    let mut missing = Vec::new();
    for topic in topics {
        if topic.desired_state == PartitionState::Paused.number() {
            let name = &topic.topic_name;
            paused.push(name);
            missing.extend(
                topic
                    .partitions
                    .iter()
                    .map(|one| missing_in(name, one.partition_index)),
            );
        }
    }
    if !paused.is_empty() {
        lines.push(format!(
            "{}: {}; run truemirror resume to mirror them",
            in_state(&paused, "PAUSED"),
            loses(missing.into_iter().sum())
        ));
    }
    lines
}

impl Forecast {
    /// Whether the source responded with its partitions for this forecast.
    pub(super) fn is_listed(&self) -> bool {
        self.forecast
            .as_ref()
            .is_some_and(|forecast| !forecast.partitions.is_empty())
    }

    /// The topics whose mirroring an earlier command has stopped.
    pub(super) fn stopped_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.mirror
            .topics
            .iter()
            .filter(|topic| topic.desired_state == PartitionState::Stopped.number())
            .map(|topic| &topic.topic_name)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use truemirror_domain::failover::observation::Observation;
    use truemirror_domain::reasons::Reason;
    use truemirror_domain::types::TopicPartition;

    use truemirror_domain::side::BySide;
    use truemirror_readiness::{FailoverVerdict, SourceContact};
    use truemirror_wire::mirror_rpc::{
        ForecastGroup, ForecastPartition, ForecastTransaction, HeldConfig,
    };

    use super::losses::rows;
    use super::*;
    use crate::operate::arguments::LimitArgs;

    const NAMES: BySide<&str> = BySide {
        source: "eu",
        destination: "us",
    };

    fn partition(partition_index: i32, state: PartitionState) -> DescribedMirrorPartition {
        DescribedMirrorPartition {
            partition_index,
            state_value: state.name().into(),
            ..DescribedMirrorPartition::default()
        }
    }

    fn topic(name: &str, partitions: Vec<DescribedMirrorPartition>) -> DescribedMirrorTopic {
        DescribedMirrorTopic {
            topic_name: name.into(),
            partitions,
            ..DescribedMirrorTopic::default()
        }
    }

    fn loss(topic: &str, partition_index: i32, records: i64, waiting_ms: i64) -> ForecastPartition {
        ForecastPartition {
            topic_name: topic.into(),
            partition_index,
            least_records: records,
            most_records: records,
            waiting_ms,
            transactions: Some(Vec::new()),
        }
    }

    fn mirror() -> DescribedMirror {
        use PartitionState::{Mirroring, Stopped};
        let mut orders = topic(
            "orders",
            vec![partition(0, Mirroring), partition(1, Mirroring)],
        );
        orders.held_configs = vec![HeldConfig {
            name: "retention.ms".into(),
            restored_value: Some("5".into()),
        }];
        orders.write_denied = true;
        DescribedMirror {
            topics: vec![
                topic("done", vec![partition(0, Stopped)]),
                orders,
                topic("quiet", vec![partition(0, Mirroring)]),
            ],
            ..DescribedMirror::default()
        }
    }

    #[test]
    fn the_loss_of_a_starting_topic_is_unknown_even_if_a_new_partition_has_none() {
        use PartitionState::{Stopped, Unknown};
        let orders = topic("orders", vec![partition(0, Stopped), partition(1, Unknown)]);
        let forecast = Forecast {
            mirror: DescribedMirror {
                topics: vec![orders],
                ..DescribedMirror::default()
            },
            forecast: Some(MirrorForecast {
                partitions: vec![loss("orders", 1, 0, 0)],
                ..MirrorForecast::default()
            }),
            refresh_interval: None,
            unmirrored: Vec::new(),
            observations: Observations::new(),
        };
        let verdict = FailoverVerdict {
            incomplete: ["orders".to_owned()].into(),
            ..FailoverVerdict::default()
        };

        let losses = forecast.losses(&Selection::from_lists_or_all(&[]), &verdict);
        assert_eq!(losses.total().records().most, None);
    }

    fn observations() -> Observations {
        let ages = [
            ("orders", 0, 60_000),
            ("orders", 1, 1_500),
            ("quiet", 0, 900),
        ];
        let observations = ages.map(|(topic, index, age_ms)| {
            let observation = Observation {
                age: Some(Duration::from_millis(age_ms)),
                ..Observation::default()
            };
            (TopicPartition::new(topic, index), observation)
        });
        observations.into()
    }

    fn forecast() -> MirrorForecast {
        let mut waiting = loss("orders", 0, 7, 60_000);
        waiting.transactions = Some(vec![ForecastTransaction {
            producer_id: truemirror_domain::types::ProducerId(9),
            start_offset: 40,
            records: 3,
        }]);
        MirrorForecast {
            partitions: vec![waiting, loss("orders", 1, 5, -1), loss("quiet", 0, 0, -1)],
            groups: vec![ForecastGroup {
                group_id: "billing".into(),
                records: 12,
                without_offset: 2,
            }],
            long_poll_ms: 500,
            ..MirrorForecast::default()
        }
    }

    #[test]
    fn the_forecast_shows_every_figure_and_omits_stopped_topics() {
        let mirror = mirror();
        let forecast = forecast();
        let losses = Losses {
            rows: rows(&mirror, Some(&forecast), &observations(), |_| true),
            forecast: Some(&forecast),
            ..Losses::default()
        };
        let text = losses.text(NAMES, SourceContact::Reachable) + &losses.left_out("eu").join("\n");
        let squeezed: Vec<String> = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        for line in [
            "orders 12 60.0 1",
            "quiet 0 0.0 0",
            "time until us is writable: about 14 s if eu fails now, and 10 s less if it has been \
             silent for that long (estimate)",
            "total 12 60.0 1",
            "orders, partition 0: producer id 9 has an open transaction starting at offset 40, 3 \
             records; a failover drops it",
            "group billing would reprocess 12 records; auto.offset.reset applies to 2 of its \
             partitions, for which no offset has been synced yet",
            "orders: configs that will change: retention.ms=5",
            "orders: ACL that will be removed: deny Write to User:*",
        ] {
            assert!(
                squeezed.iter().any(|found| found == line),
                "{line} in {text}"
            );
        }
        assert!(!text.contains("done"), "{text}");
    }

    #[test]
    fn failed_partitions_with_the_same_cause_share_one_line_with_their_loss() {
        let mut failed = partition(1, PartitionState::Failed);
        failed.reason = Some(Reason::without_code("the logs differ").into());
        let mirror = DescribedMirror {
            topics: vec![topic(
                "orders",
                vec![
                    DescribedMirrorPartition {
                        partition_index: 0,
                        ..failed.clone()
                    },
                    failed,
                ],
            )],
            ..DescribedMirror::default()
        };
        let forecast = forecast();
        let losses = Losses {
            rows: rows(&mirror, Some(&forecast), &observations(), |_| true),
            forecast: Some(&forecast),
            ..Losses::default()
        };
        let line = "orders-0, orders-1 are FAILED: a failover would lose any unmirrored records \
                    (currently 12) even if eu is reachable; reason: the logs differ";
        assert_eq!(losses.left_out("eu")[0], line);
    }

    #[test]
    fn max_loss_zero_rejects_a_topic_with_an_open_transaction() {
        let mirror = mirror();
        let mut forecast = forecast();
        for partition in &mut forecast.partitions {
            partition.least_records = 0;
            partition.most_records = 0;
        }
        let limits = LimitArgs {
            max_loss: Some(0),
            max_lag: None,
        };
        for (topic, within) in [("orders", false), ("quiet", true)] {
            let losses = Losses {
                rows: rows(&mirror, Some(&forecast), &observations(), |name| {
                    name == topic
                }),
                forecast: Some(&forecast),
                ..Losses::default()
            };
            assert_eq!(losses.check_limits(&limits).is_ok(), within, "{topic}");
        }
    }

    #[test]
    fn a_topic_without_an_estimate_makes_the_total_loss_unknown() {
        let losses = Losses {
            uncounted: vec!["invoices".to_owned()],
            ..Losses::default()
        };
        let limits = LimitArgs {
            max_loss: Some(u64::MAX),
            max_lag: None,
        };
        assert!(losses.check_limits(&limits).is_err());
        assert!(
            losses
                .text(NAMES, SourceContact::Unreachable)
                .contains("invoices")
        );
    }

    #[test]
    fn the_total_loss_is_unbounded_if_the_source_may_have_unknown_topics() {
        let forecast = Forecast {
            mirror: mirror(),
            forecast: Some(forecast()),
            refresh_interval: None,
            unmirrored: Vec::new(),
            observations: observations(),
        };
        let verdict = FailoverVerdict {
            uncertainty: Some("the state topic of eu is not read".to_owned()),
            ..FailoverVerdict::default()
        };

        let losses = forecast.losses(&Selection::from_lists_or_all(&[]), &verdict);
        assert_eq!(losses.total().records().most, None);
        assert_eq!(losses.total().time(), None);

        let limits = LimitArgs {
            max_loss: None,
            max_lag: Some(Duration::MAX),
        };
        let error = losses.check_limits(&limits).unwrap_err().to_string();
        assert!(error.contains("the state topic of eu"), "{error}");
    }

    #[test]
    fn the_loss_is_unbounded_for_topics_that_the_readiness_check_could_not_read() {
        let forecast = Forecast {
            mirror: mirror(),
            forecast: Some(forecast()),
            refresh_interval: None,
            unmirrored: Vec::new(),
            observations: observations(),
        };
        let selection = Selection::from_lists_or_all(&[]);
        let bounded_topics = |verdict: &FailoverVerdict| -> BTreeSet<String> {
            let rows = forecast.losses(&selection, verdict).rows.into_iter();
            rows.filter(|row| row.loss.records().most.is_some())
                .map(|row| row.topic.topic_name.to_string())
                .collect()
        };

        let verdict = FailoverVerdict {
            unchecked: bounded_topics(&FailoverVerdict::default()),
            ..FailoverVerdict::default()
        };
        assert!(!verdict.unchecked.is_empty());
        assert!(bounded_topics(&verdict).is_empty());
    }

    #[test]
    fn max_lag_fails_if_the_lag_of_the_partitions_is_unknown() {
        let mirror = mirror();
        let losses = Losses {
            rows: rows(&mirror, None, &Observations::new(), |_| true),
            forecast: None,
            ..Losses::default()
        };
        let limits = LimitArgs {
            max_loss: None,
            max_lag: Some(Duration::MAX),
        };
        assert!(losses.check_limits(&limits).is_err());
    }

    #[test]
    fn loss_limits_are_enforced_and_an_unknown_loss_exceeds_every_limit() {
        let mirror = mirror();
        let forecast = forecast();
        let limits = |max_loss, max_lag: Option<u64>| LimitArgs {
            max_loss,
            max_lag: max_lag.map(Duration::from_secs),
        };
        for (known, max_loss, max_lag, within) in [
            (true, None, None, true),
            (true, Some(12), Some(60), true),
            (true, Some(11), None, false),
            (true, None, Some(59), false),
            (false, None, None, true),
            (false, Some(u64::MAX), None, false),
            // The lag is known even if the source does not respond.
            (false, None, Some(60), true),
            (false, None, Some(59), false),
        ] {
            let forecast = known.then_some(&forecast);
            let losses = Losses {
                rows: rows(&mirror, forecast, &observations(), |_| true),
                forecast,
                ..Losses::default()
            };
            let checked = losses.check_limits(&limits(max_loss, max_lag));
            assert_eq!(checked.is_ok(), within, "{known} {max_loss:?} {max_lag:?}");
        }
    }
}
