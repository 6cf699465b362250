//! `truemirror move-states`: copies the state topic to a topic with a new name. Records are copied
//! partition by partition without being decoded, and the old topic is left unchanged.

use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_config::Config;
use truemirror_domain::append::{AppendConfig, Comparison, is_of_truemirror, producer_id};
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::name::candidates;
use truemirror_domain::types::TopicPartition;
use truemirror_host::wall_clock_ms;
use truemirror_kafka::admin::negotiation::WantedTopic;
use truemirror_kafka::cluster::state_topic::listed_name;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane, Metadata, Topics};
use truemirror_kafka::consumer_groups::offsets::list_groups;
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::records::append::{Appended, LogAppender, Standing};
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_verify::{VerifyOptions, read_ends};
use truemirror_wire::records::Record;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const POLL_PAUSE: Duration = Duration::from_millis(500);

/// Copies the state topic to the topic `to`, and returns the text for the operator.
pub(crate) async fn run(config: &Config, to: &str) -> Result<String> {
    let request_timeout = config.destination.connection.request_timeout;
    let cluster = destination_cluster(config)?;

    let known = candidates(&config.state.topic).into_iter().map(Arc::from);
    let metadata = cluster.refresh(Topics::Named(known.collect())).await?;
    let from = listed_name(&metadata.topics, &config.state.topic);

    let names: Vec<Arc<str>> = vec![from.into(), to.into()];
    cluster.set_topics(names.clone());
    let metadata = cluster.refresh(Topics::Named(names)).await?;
    let partitions = check_topics(&metadata, from, to)?;
    wait_for_empty_group(&cluster, config).await?;

    let partitions = partitions.try_into()?;
    let before = log_ranges(&cluster, from, partitions).await?;
    let factor = config.state.replication_factor;
    WantedTopic::state_topic(to, partitions, factor, metadata.brokers.len())
        .create(&cluster.controller().await?, request_timeout)
        .await?;

    let copying = async {
        // This waits for the leaders of the new topic.
        log_ranges(&cluster, to, partitions).await?;

        let mut records = 0_i64;
        for (partition, range) in before.clone() {
            let copied = copy_partition(&cluster, partition, range, to, request_timeout).await?;
            records = records.saturating_add(copied);
        }

        let after = log_ranges(&cluster, from, partitions).await?;
        if after != before {
            let text = format!("a process wrote to {from} during the move; stop all processes");
            return Err(text.into());
        }
        Result::Ok(records)
    };
    let records = Box::pin(copying).await.map_err(|error| {
        format!(
            "{}. Topic {to} is incomplete: delete it and try again",
            chain(&*error)
        )
    })?;

    Ok(format!(
        "copied {records} records from {from} to {to}\nSet topic = \"{to}\" in [state] of each \
         process, and then start the processes. Mirrors that read this cluster need the same \
         state.topic: move their states too."
    ))
}

fn destination_cluster(config: &Config) -> Result<Cluster> {
    let destination = &config.destination;
    let request_timeout = destination.connection.request_timeout;
    let secured = Secured::for_command(&destination.security, "destination", request_timeout)
        .with_label(destination.name.as_deref(), &destination.security);
    let options = ClusterOptions::configured(
        Side::Destination,
        &destination.bootstrap_servers,
        &secured,
        &destination.connection,
    );
    Ok(Cluster::new(options)?)
}

/// Returns the partition count of the old topic. Fails if that topic is missing, or if the new name
/// is taken.
fn check_topics(metadata: &Metadata, from: &str, to: &str) -> Result<usize> {
    let old = metadata.topics.get(from);
    let Some(old) = old.filter(|topic| topic.error.is_none()) else {
        return Err(format!(
            "the destination does not have the state topic {from}; state.topic must still be set \
             to the old name"
        )
        .into());
    };

    let new = metadata.topics.get(to);
    if new.is_some_and(|topic| topic.error.is_none() || topic.is_internal) {
        return Err(format!(
            "topic {to} already exists or is reserved; choose a different name, or delete what an \
             interrupted move left behind"
        )
        .into());
    }
    Ok(old.partitions.len())
}

/// Waits until the truemirror processes have left their group. A process that was killed remains a
/// member until its session times out.
async fn wait_for_empty_group(cluster: &Cluster, config: &Config) -> Result<()> {
    let group = &config.group.id;
    let deadline = Instant::now() + config.group.session_timeout + 4 * POLL_PAUSE;
    let request_timeout = config.destination.connection.request_timeout;

    for broker in cluster.leaders().brokers.keys() {
        let connection = cluster.broker(*broker, Lane::Groups).await?;
        loop {
            let listed = list_groups(&connection, request_timeout).await?;
            let entry = listed.iter().find(|entry| entry.group_id.as_str() == group);
            if entry.is_none_or(|entry| matches!(entry.group_state.as_str(), "Empty" | "Dead")) {
                break;
            }

            if Instant::now() > deadline {
                return Err(format!(
                    "group {group} still has members; stop all truemirror processes for this \
                     destination first"
                )
                .into());
            }
            sleep(POLL_PAUSE).await;
        }
    }
    Ok(())
}

/// The offsets of each partition, in the order of the partitions.
async fn log_ranges(
    cluster: &Cluster,
    topic: &str,
    partitions: i32,
) -> Result<Vec<(TopicPartition, Range<i64>)>> {
    let names: Vec<_> = (0..partitions)
        .map(|index| TopicPartition::new(topic, index))
        .collect();

    let mut ranges = Vec::new();
    for (name, ends) in read_ends(cluster, &names, &VerifyOptions::default()).await {
        let ends = ends
            .map_err(|error| format!("cannot read the end offsets of {name}: {}", chain(&error)))?;
        ranges.push((name, ends.log_start..ends.high_watermark));
    }
    ranges.sort_by_key(|(name, _)| name.partition);
    Ok(ranges)
}

/// Copies one partition to the topic `to`, and returns the number of records copied.
async fn copy_partition(
    cluster: &Cluster,
    old: TopicPartition,
    range: Range<i64>,
    to: &str,
    request_timeout: Duration,
) -> Result<i64> {
    let new = TopicPartition::new(to, old.partition);
    let metadata = cluster.leaders();
    let config = AppendConfig::new(producer_id("move-states", &new, 0));
    let mut appender = LogAppender::new(
        cluster.clone(),
        new.clone(),
        metadata.topic_id(to),
        config,
        request_timeout,
        wall_clock_ms,
    );
    let mut reader = Log::new(cluster, &old, metadata.topic_id(&old.topic))
        .read(range, IsolationLevel::ReadCommitted);
    let listed = metadata.topics.get(&old.topic);
    let is_internal = listed.is_some_and(|topic| topic.is_internal);
    let mut copied = 0_i64;

    while let Some(mut batch) = reader.next().await? {
        // In a reserved topic, Kafka's own mirroring may have written records too.
        if is_internal && !is_of_truemirror(batch.producer_id) {
            continue;
        }
        // Brokers may reject old timestamps, but accept a record without one.
        for record in &mut batch.records {
            record.timestamp = -1;
        }

        let end = copied.saturating_add(batch.records.len().try_into()?);
        let appending = append_once(&mut appender, &batch.records, copied..end);
        let appended = timeout(request_timeout, appending)
            .await
            .unwrap_or_else(|_| Err("its leader is not responding".to_owned()));
        appended.map_err(|error| format!("cannot write to {new}: {error}"))?;
        copied = end;
    }
    Ok(copied)
}

/// Appends `records` at `offsets`. After an append with an unknown outcome, the log end offset
/// shows whether it succeeded, so no record is written twice.
async fn append_once(
    appender: &mut LogAppender,
    records: &[Record],
    offsets: Range<i64>,
) -> std::result::Result<(), String> {
    loop {
        match appender.settle().await {
            Standing::Compare { .. } => appender.compared(Comparison::Equal),
            Standing::Ready { cursor } if cursor == offsets.end => return Ok(()),
            Standing::Ready { cursor } if cursor != offsets.start => {
                return Err("another producer is writing to it".to_owned());
            }
            Standing::Ready { .. } => match appender.append(records.to_vec()).await {
                Appended::Yes { .. } | Appended::Uncertain => {}
                Appended::Failed(failure) => return Err(failure.to_string()),
                Appended::Impossible(error) => return Err(error.to_string()),
            },
            Standing::Failed(failure) => return Err(failure.to_string()),
        }
    }
}
