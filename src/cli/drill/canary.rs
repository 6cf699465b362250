//! The canary of `truemirror drill`: a temporary topic and a consumer group of the same name, with
//! which the drill tests a failover. This file creates, writes, reads and deletes them on both
//! clusters, like an ordinary Kafka client. It knows nothing about the mirroring in between.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::append::{AppendConfig, Comparison, producer_id};
use truemirror_domain::error_chain::chain;
use truemirror_domain::topics::read_only::rule;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_host::wall_clock_ms;
use truemirror_kafka::admin::acls::{delete_acls, describe_acls_like};
use truemirror_kafka::admin::negotiation::WantedTopic;
use truemirror_kafka::admin::{AdminError, NewTopic, delete_topic};
use truemirror_kafka::cluster::{Cluster, Lane, Topics};
use truemirror_kafka::consumer_groups::offsets::{
    Committed, commit_offsets, coordinators, fetch_offsets, logs,
};
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::records::append::{Appended, LogAppender, Standing};
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;

/// The name from which the drill's producer IDs are derived.
const OWNER: &str = "\u{0}drill";

/// How long a cluster may take for one change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause between two checks of a condition that a drill waits for.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The message of a failed step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StepError(pub(super) String);

impl<E: Error + 'static> From<E> for StepError {
    fn from(error: E) -> Self {
        Self(chain(&error).to_string())
    }
}

/// The topic and the group of a drill.
#[derive(Debug)]
pub(super) struct Canary {
    pub(super) source: Cluster,
    pub(super) destination: Cluster,
    /// The name of the topic and of the group.
    pub(super) name: Arc<str>,
    /// The state topic of the drill's own truemirror.
    pub(super) state_topic: Arc<str>,
    /// Whether the real mirror has `read_only = "acl"`.
    pub(super) denies_writes: bool,
    /// Whether the real mirror syncs consumer offsets.
    pub(super) copies_groups: bool,
    pub(super) request_timeout: Duration,
}

impl Canary {
    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition::new(&self.name, 0)
    }

    /// Deletes the topics of a drill on both clusters. Returns how many there were.
    pub(super) async fn remove(&self) -> Result<usize, StepError> {
        let mut removed = 0_usize;
        for cluster in [&self.source, &self.destination] {
            for topic in [&self.name, &self.state_topic] {
                removed = removed.saturating_add(usize::from(self.delete(cluster, topic).await?));
            }
        }

        // An interrupted drill leaves behind the ACL that denies writes to the topic. If the drill
        // has no permission to read ACLs, it has not created one either, so an error is ignored.
        if self.denies_writes && self.is_denied().await == Ok(true) {
            let connection = self.destination.any(Lane::Control).await?;
            let rules = [rule(&self.name)];
            for outcome in delete_acls(&connection, &rules, self.request_timeout).await? {
                outcome?;
            }
        }
        Ok(removed)
    }

    /// True if the destination has the ACL that denies writes to the topic.
    pub(super) async fn is_denied(&self) -> Result<bool, StepError> {
        let connection = self.destination.any(Lane::Control).await?;
        let rule = rule(&self.name);
        let rules = describe_acls_like(&connection, &rule, false, self.request_timeout).await?;
        Ok(rules.contains(&rule))
    }

    /// Deletes a topic and waits until it is gone. Returns whether it existed.
    async fn delete(&self, cluster: &Cluster, topic: &Arc<str>) -> Result<bool, StepError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let mut was_there = false;
        while let Some(topic_id) = topic_id(cluster, topic).await? {
            if Instant::now() >= deadline {
                let side = cluster.side();
                return Err(StepError(format!(
                    "the {side} still lists the deleted topic {topic}"
                )));
            }

            let connection = cluster.controller().await?;
            match delete_topic(&connection, topic, topic_id, self.request_timeout).await {
                Ok(()) => was_there = true,
                Err(error) if is_unknown_topic(&error) => {}
                Err(error) => return Err(refused(cluster, &error, "Delete")),
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(was_there)
    }

    /// Creates the topic at the source, with one partition.
    pub(super) async fn create(&self) -> Result<(), StepError> {
        let topic = NewTopic {
            name: Arc::clone(&self.name),
            partitions: 1,
            replication_factor: -1,
            // `LogAppender` would mistake a log append time in a produce response for a sign of a
            // duplicate batch.
            configs: vec![("message.timestamp.type".into(), "CreateTime".into())],
        };
        let connection = self.source.controller().await?;
        let created = WantedTopic::own(topic)
            .create(&connection, self.request_timeout)
            .await;
        created.map_err(|error| refused(&self.source, &error, "Create"))?;

        self.source.set_topics([Arc::clone(&self.name)]);
        self.destination.set_topics([Arc::clone(&self.name)]);
        Ok(())
    }

    async fn id(&self, cluster: &Cluster) -> Result<TopicId, StepError> {
        with_retries(|| async {
            let side = cluster.side();
            let topic = &self.name;
            let id = topic_id(cluster, topic).await?;
            id.ok_or_else(|| StepError(format!("the {side} does not list topic {topic}")))
        })
        .await
    }

    /// A producer for the topic of one cluster.
    pub(super) async fn writer(&self, cluster: &Cluster) -> Result<Writer, StepError> {
        let id = self.id(cluster).await?;
        let partition = self.partition();
        let owner = format!("{OWNER} {}", cluster.side());
        let config = AppendConfig::new(producer_id(&owner, &partition, 0));
        let limit = self.request_timeout;
        let appender =
            LogAppender::new(cluster.clone(), partition, id, config, limit, wall_clock_ms);
        Ok(Writer(appender))
    }

    /// The high watermark of the topic.
    pub(super) async fn end(&self, cluster: &Cluster) -> Result<i64, StepError> {
        with_retries(|| async {
            let (ranges, _) = logs(cluster, [self.partition()], self.request_timeout).await;
            let end = ranges.get(&self.partition()).map(|log| *log.end());
            end.ok_or_else(|| {
                cluster.request_refresh();
                let side = cluster.side();
                let topic = &self.name;
                StepError(format!(
                    "the {side} did not report the end offset of topic {topic}"
                ))
            })
        })
        .await
    }

    /// Commits an offset of the group.
    pub(super) async fn commit(&self, cluster: &Cluster, offset: i64) -> Result<(), StepError> {
        let committed = Committed {
            offset,
            metadata: "".into(),
        };
        let offsets = BTreeMap::from([(self.partition(), committed)]);

        with_retries(|| async {
            let connection = self.coordinator(cluster).await?;
            let limit = self.request_timeout;
            let response = commit_offsets(&connection, &self.name, &offsets, limit).await?;
            match response.into_iter().find(|(_, code)| !code.is_none()) {
                None => Ok(()),
                Some((_, code)) => Err(StepError(format!(
                    "offset commit for group {}: {code}",
                    self.name
                ))),
            }
        })
        .await
    }

    /// The offset that the group has committed.
    pub(super) async fn committed(&self, cluster: &Cluster) -> Result<i64, StepError> {
        with_retries(|| async {
            let connection = self.coordinator(cluster).await?;
            let groups = [Arc::clone(&self.name)];
            let response = fetch_offsets(&connection, &groups, self.request_timeout).await?;
            let offsets = response.into_iter().find_map(|(_, offsets)| offsets.ok());
            let offset = offsets.and_then(|offsets| Some(offsets.get(&self.partition())?.offset));

            let side = cluster.side();
            let group = &self.name;
            offset.ok_or_else(|| {
                StepError(format!(
                    "group {group} has no committed offset on the {side}"
                ))
            })
        })
        .await
    }

    async fn coordinator(&self, cluster: &Cluster) -> Result<Connection, StepError> {
        let groups = [Arc::clone(&self.name)];
        let by_group = coordinators(cluster, &groups, self.request_timeout).await?;
        match by_group.into_values().next() {
            Some(Ok(broker)) => Ok(cluster.broker(broker, Lane::Groups).await?),
            Some(Err(code)) => Err(StepError(format!(
                "coordinator of group {}: {code}",
                self.name
            ))),
            None => Err(StepError(format!("group {} has no coordinator", self.name))),
        }
    }

    /// Reads the topic as a consumer, from `from` to `end`.
    pub(super) async fn read(
        &self,
        cluster: &Cluster,
        from: i64,
        end: i64,
    ) -> Result<Vec<Record>, StepError> {
        let id = self.id(cluster).await?;
        let mut reader =
            Log::new(cluster, &self.partition(), id).read(from..end, IsolationLevel::ReadCommitted);

        let mut records = Vec::new();
        while let Some(batch) = reader.next().await? {
            records.extend(batch.records);
        }
        Ok(records)
    }
}

/// Writes numbered records.
#[derive(Debug)]
pub(super) struct Writer(LogAppender);

impl Writer {
    /// Appends `count` records, each with its own offset as its value. Returns the next offset once
    /// all in-sync replicas have them.
    pub(super) async fn write(&mut self, count: i64) -> Result<i64, StepError> {
        let written = timeout(CHANGE_TIMEOUT, self.try_to_write(count)).await;
        written
            .unwrap_or_else(|_| Err(StepError("the cluster is not accepting records".to_owned())))
    }

    async fn try_to_write(&mut self, count: i64) -> Result<i64, StepError> {
        loop {
            let cursor = match self.0.settle().await {
                Standing::Ready { cursor } => cursor,
                Standing::Compare { .. } => {
                    self.0.compared(Comparison::Equal);
                    continue;
                }
                Standing::Failed(failure) => return Err(failure.into()),
            };

            let end = cursor.saturating_add(count);
            let records = (cursor..end).map(|offset| Record {
                offset,
                timestamp: -1,
                key: None,
                value: Some(offset.to_string().into()),
                headers: Vec::new(),
            });

            match self.0.append_now(records.collect()).await {
                Appended::Yes { .. } => return Ok(end),
                // The outcome of the append is unknown. The next `settle` reads the log end offset
                // again.
                Appended::Uncertain => {}
                Appended::Failed(failure) => return Err(failure.into()),
                Appended::Impossible(error) => return Err(error.into()),
            }
        }
    }
}

/// Retries a request. Brokers learn of a new topic, leader or coordinator after the controller has
/// responded.
async fn with_retries<T, F: Future<Output = Result<T, StepError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, StepError> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            response => return response,
        }
    }
}

/// The id of a topic; `None` if there is no such topic.
async fn topic_id(cluster: &Cluster, topic: &Arc<str>) -> Result<Option<TopicId>, StepError> {
    let metadata = cluster
        .refresh(Topics::Named(vec![Arc::clone(topic)]))
        .await?;
    let topic = metadata.topics.get(topic);
    Ok(topic
        .filter(|topic| topic.error.is_none())
        .map(|topic| topic.topic_id))
}

fn is_unknown_topic(error: &AdminError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    )
}

fn refused(cluster: &Cluster, error: &AdminError, operation: &str) -> StepError {
    let message = chain(error);
    match error.code() {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            StepError(format!(
                "{message}; a drill needs {operation} on topics with the prefix truemirror-drill- \
                 on the {}. To print all required ACLs, run: truemirror check --grants --for drill",
                cluster.side()
            ))
        }
        _ => StepError(message.to_string()),
    }
}
