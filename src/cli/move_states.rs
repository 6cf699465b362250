//! `truemirror move-states`: copies the records of the state topic into a new topic, partition by
//! partition. Must not change the old topic, nor decode a record.

use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_config::Config;
use truemirror_domain::append::{AppendConfig, Comparison, producer_id};
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::values::{new_configs, new_replicas};
use truemirror_domain::types::TopicPartition;
use truemirror_host::wall_clock_ms;
use truemirror_kafka::admin::{NewTopic, create_topic};
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane, Topics};
use truemirror_kafka::consumer_groups::offsets::list_groups;
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::records::append::{Appended, LogAppender, Standing};
use truemirror_kafka::records::log::Log;
use truemirror_verify::{VerifyOptions, read_ends};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const POLL_PAUSE: Duration = Duration::from_millis(500);

/// Returns the text for the operator.
pub(crate) async fn run(config: &Config, to: &str) -> Result<String> {
    let destination = &config.destination;
    let from = config.state.topic.as_str();
    let limit = destination.connection.request_timeout;
    let secured = Secured::for_command(&destination.security, "destination", limit);
    let cluster = Cluster::new(ClusterOptions::configured(
        Side::Destination,
        &destination.bootstrap_servers,
        &secured,
        &destination.connection,
    ))?;
    let names: Vec<Arc<str>> = vec![from.into(), to.into()];
    cluster.set_topics(names.clone());
    let metadata = cluster.refresh(Topics::Named(names)).await?;
    let Some(old) = metadata
        .topics
        .get(from)
        .filter(|topic| topic.error.is_none())
    else {
        return Err(format!(
            "the destination does not show the state topic {from}; state.topic must still have \
             the old name"
        )
        .into());
    };
    if metadata
        .topics
        .get(to)
        .is_some_and(|topic| topic.error.is_none() || topic.is_internal)
    {
        return Err(format!(
            "topic {to} exists or is reserved; choose another name, or delete the remains of an \
             interrupted move"
        )
        .into());
    }
    wait_for_empty_group(&cluster, config).await?;
    let new = NewTopic {
        name: to.into(),
        partitions: old.partitions.len().try_into()?,
        replication_factor: new_replicas(config.state.replication_factor, metadata.brokers.len()),
        configs: new_configs(),
    };
    let before = logs(&cluster, from, new.partitions).await?;
    create_topic(&cluster.controller().await?, &new, false, limit).await?;
    let copying = async {
        // This waits for the leaders of the new topic.
        logs(&cluster, to, new.partitions).await?;
        let mut records = 0_i64;
        for (partition, range) in before.clone() {
            records = records.saturating_add(copy(&cluster, partition, range, to, limit).await?);
        }
        match logs(&cluster, from, new.partitions).await? == before {
            true => Result::Ok(records),
            false => {
                Err(format!("a process has written to {from} meanwhile; end all processes").into())
            }
        }
    };
    let records = Box::pin(copying).await.map_err(|error| {
        format!(
            "{}. Topic {to} is incomplete: delete it, and repeat the command",
            chain(&*error)
        )
    })?;
    Ok(format!(
        "copied {records} records from {from} to {to}\nSet topic = \"{to}\" in [state] of each \
         process, and then start the processes. Mirrors that read this cluster need the same \
         state.topic: move their states too."
    ))
}

/// A process that was killed stays a member until its session ends.
async fn wait_for_empty_group(cluster: &Cluster, config: &Config) -> Result<()> {
    let group = &config.group.id;
    let deadline = Instant::now() + config.group.session_timeout + 4 * POLL_PAUSE;
    for broker in cluster.leaders().brokers.keys() {
        let connection = cluster.broker(*broker, Lane::Groups).await?;
        loop {
            let listed =
                list_groups(&connection, config.destination.connection.request_timeout).await?;
            let found = listed.iter().find(|one| one.group_id.as_str() == group);
            if found.is_none_or(|found| matches!(found.group_state.as_str(), "Empty" | "Dead")) {
                break;
            }
            if Instant::now() > deadline {
                return Err(format!(
                    "group {group} still has members; end all truemirror processes of this \
                     destination first"
                )
                .into());
            }
            sleep(POLL_PAUSE).await;
        }
    }
    Ok(())
}

async fn logs(
    cluster: &Cluster,
    topic: &str,
    partitions: i32,
) -> Result<Vec<(TopicPartition, Range<i64>)>> {
    let names: Vec<_> = (0..partitions)
        .map(|index| TopicPartition::new(topic, index))
        .collect();
    let mut all = Vec::new();
    for (name, ends) in read_ends(cluster, &names, &VerifyOptions::default()).await {
        let ends = ends.map_err(|error| format!("cannot read the ends of {name}: {error}"))?;
        all.push((name, ends.log_start..ends.high_watermark));
    }
    all.sort_by_key(|(name, _)| name.partition);
    Ok(all)
}

/// Returns the number of records.
async fn copy(
    cluster: &Cluster,
    old: TopicPartition,
    range: Range<i64>,
    to: &str,
    limit: Duration,
) -> Result<i64> {
    let new = TopicPartition::new(to, old.partition);
    let known = cluster.leaders();
    let config = AppendConfig::new(producer_id("move-states", &new, 0));
    let mut appender = LogAppender::new(
        cluster.clone(),
        new.clone(),
        known.topic_id(to),
        config,
        limit,
        wall_clock_ms,
    );
    let mut reader = Log::new(cluster, &old, known.topic_id(&old.topic)).read(range, true);
    let mut copied = 0_i64;
    while let Some(mut batch) = reader.next().await? {
        let end = copied.saturating_add(batch.records.len().try_into()?);
        // Brokers can refuse old times, and accept a record without a time.
        batch
            .records
            .iter_mut()
            .for_each(|record| record.timestamp = -1);
        let appending = async {
            loop {
                match appender.settle().await {
                    Standing::Compare { .. } => appender.compared(Comparison::Equal),
                    Standing::Ready { cursor } if cursor == end => return Ok(()),
                    Standing::Ready { cursor } if cursor != copied => {
                        return Err("another program writes to it".to_owned());
                    }
                    Standing::Ready { .. } => match appender.append(batch.records.clone()).await {
                        Appended::Yes { .. } | Appended::Doubt => {}
                        Appended::Failed(failure) => return Err(failure.to_string()),
                        Appended::Impossible(error) => return Err(error.to_string()),
                    },
                    Standing::Failed(failure) => return Err(failure.to_string()),
                }
            }
        };
        let appended = timeout(limit, appending)
            .await
            .unwrap_or_else(|_| Err("its leader does not respond".to_owned()));
        appended.map_err(|error| format!("cannot write to {new}: {error}"))?;
        copied = end;
    }
    Ok(copied)
}
