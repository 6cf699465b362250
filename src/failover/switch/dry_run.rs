//! The check of a switch alone, with the producers and groups that are active at the source. Must
//! not change anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::{Event, Logs, Progress, Task};
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep};
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::consumer_groups::offsets::{GroupCallError, has_members, list_groups};
use truemirror_kafka::offsets::OffsetKind::LogEnd;
use truemirror_kafka::offsets::transactions;
use truemirror_sync::groups::read_all;
use truemirror_wire::switch_record::SwitchResult;

use super::context::Switcher;
use super::ends::{read_ends, read_offsets};

/// The time limit of a dry run. It is below that of a forwarded call.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The pause between two readings of the ends.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Producers without an id show only in the ends, which are watched for this time.
const WATCH_TIME: Duration = Duration::from_secs(1);

/// A producer is listed if the timestamp of its last record is younger.
const RECENT_MS: i64 = 60_000;

/// What one producer has lately done in the topics of a switch.
#[derive(Default)]
struct ProducerActivity {
    topics: BTreeSet<Arc<str>>,
    has_open_transaction: bool,
}

fn in_words(topics: &BTreeSet<Arc<str>>) -> String {
    let names: Vec<&str> = topics.iter().map(|name| &**name).collect();
    abridged(&names, 5)
}

impl Switcher {
    /// Fills in the obstacle and the active clients.
    #[truemirror_host::boxed]
    pub async fn dry_run(&self, options: SwitchOptions, mut result: SwitchResult) -> SwitchResult {
        let options = SwitchOptions {
            timeout: TIMEOUT,
            ..options
        };
        let mut progress = Progress::new(SwitchStep::Check, &options, Duration::ZERO);
        let (checked, active) = tokio::join!(
            timeout(
                TIMEOUT,
                self.run_check(&result.topics, &options, &mut progress)
            ),
            timeout(TIMEOUT, self.active_clients(&result.topics, &options)),
        );

        // The commits of thousands of busy groups can take longer.
        let (task, remedy) = match checked {
            Ok(task) => (task, ""),
            Err(_) => (
                progress.timed_out(),
                "; switch --yes makes the same check within its --timeout",
            ),
        };
        if let Task::GiveUp(reason) = task {
            result.obstacle = Some(format!("{reason}{remedy}").into());
        }

        let active = active.unwrap_or_else(|_| Err("the source responds too slowly".to_owned()));
        let active = active.unwrap_or_else(|reason| vec![format!("unknown: {reason}")]);
        result.active = active.into_iter().map(Arc::from).collect();
        result
    }

    /// Returns the first task behind the check. New partitions are no obstacle: a switch copies
    /// them first.
    async fn run_check(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        progress: &mut Progress,
    ) -> Task {
        let begun = Instant::now();
        let mut task = Task::Read;

        while progress.step() == SwitchStep::Check && !matches!(task, Task::GiveUp(_)) {
            if task == Task::ReadLater {
                sleep(POLL_PAUSE).await;
            }

            let asked_at = begun.elapsed();
            let event = if task == Task::CheckRights {
                self.check_rights(topics, options).await
            } else {
                match self.read_logs(topics, options).await {
                    Ok(logs) => Event::Read { asked_at, logs },
                    Err(event) => event,
                }
            };
            task = progress.on(event, begun.elapsed());
        }
        task
    }

    async fn read_logs(&self, topics: &[Arc<str>], options: &SwitchOptions) -> Result<Logs, Event> {
        let partitions = self.list_partitions(topics, &options.patterns).await?;
        read_ends(self.context(), &partitions.mirroring).await
    }

    /// One line for each fact that an operator should know before the switch.
    async fn active_clients(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<Vec<String>, String> {
        let partitions = self.list_partitions(topics, &options.patterns).await;
        let partitions = partitions.map_err(|_| "not all partitions are MIRRORING".to_owned())?;

        let context = self.context();
        let (losses, writes, producers, source_groups, destination_groups) = tokio::join!(
            self.losses(topics),
            self.growing_topics(&partitions.mirroring),
            self.active_producers(&partitions.mirroring),
            self.groups_with_members(&context.source, topics),
            self.groups_with_members(&context.destination, topics),
        );

        let sections = [
            ("writes", writes),
            ("producers", producers),
            ("groups at the source", source_groups),
            ("groups at the destination", destination_groups),
        ];
        let mut lines = Vec::new();
        for (subject, section) in sections {
            match section {
                Ok(section) => lines.extend(section),
                Err(reason) => lines.push(format!("{subject} unknown: {reason}")),
            }
        }

        let not_begun = partitions
            .not_begun
            .into_iter()
            .map(|partition| partition.topic);
        let new_topics: BTreeSet<_> = not_begun.chain(partitions.added_topics).collect();
        if !new_topics.is_empty() {
            lines.push(format!(
                "new partitions in {}; the switch copies them first",
                in_words(&new_topics)
            ));
        }

        lines.extend(losses.iter().map(|loss| format!("WARNING: {loss}")));
        Ok(lines)
    }

    async fn growing_topics(&self, partitions: &[TopicPartition]) -> Result<Vec<String>, String> {
        let context = self.context();
        let read_log_ends =
            || read_offsets(&context.source, partitions, LogEnd, context.request_timeout);
        let before = read_log_ends().await?;
        sleep(WATCH_TIME).await;
        let after = read_log_ends().await?;

        let topics: BTreeSet<_> = after
            .iter()
            .filter(|(partition, end)| before.get(*partition) != Some(*end))
            .map(|(partition, _)| Arc::clone(&partition.topic))
            .collect();
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        Ok(vec![format!(
            "records still arrive in {}",
            in_words(&topics)
        )])
    }

    async fn active_producers(&self, partitions: &[TopicPartition]) -> Result<Vec<String>, String> {
        let context = self.context();
        let states_by_partition =
            transactions::producers(&context.source, partitions, context.request_timeout)
                .await
                .map_err(|error| error.to_string())?;
        let since_ms = (context.wall_clock_ms)().saturating_sub(RECENT_MS);

        let mut producers: BTreeMap<i64, ProducerActivity> = BTreeMap::new();
        for (partition, states) in states_by_partition {
            for state in states {
                let has_open_transaction = state.current_txn_start_offset >= 0;
                if has_open_transaction || state.last_timestamp >= since_ms {
                    let activity = producers.entry(state.producer_id.0).or_default();
                    activity.topics.insert(Arc::clone(&partition.topic));
                    activity.has_open_transaction |= has_open_transaction;
                }
            }
        }

        let lines = producers.into_iter().map(|(id, activity)| {
            let does = if activity.has_open_transaction {
                "has an open transaction"
            } else {
                "has written within the last minute"
            };
            format!("producer {id} {does}: {}", in_words(&activity.topics))
        });
        Ok(lines.collect())
    }

    /// The groups with members that have commits in these sorted topics.
    async fn groups_with_members(
        &self,
        cluster: &Cluster,
        topics: &[Arc<str>],
    ) -> Result<Vec<String>, String> {
        let side = cluster.side();
        let request_timeout = self.context().request_timeout;
        let error_text = |error: GroupCallError| chain(&error).to_string();

        let brokers: Vec<_> = cluster.leaders().brokers.keys().copied().collect();
        let requests = brokers.into_iter().map(|broker| async move {
            let connection = cluster.broker(broker, Lane::Groups).await?;
            list_groups(&connection, request_timeout).await
        });
        let mut active: BTreeSet<String> = BTreeSet::new();
        for groups in join_all(requests).await {
            let groups = groups.map_err(error_text)?.into_iter().filter(has_members);
            active.extend(groups.map(|group| group.group_id.as_str().to_owned()));
        }

        let responses = read_all(cluster, |group| active.contains(group), request_timeout).await;
        let mut lines = Vec::new();
        for (_, response) in responses {
            for (group, offsets) in response.map_err(error_text)?.offsets {
                let consumed_topics: BTreeSet<_> = offsets
                    .unwrap_or_default()
                    .into_keys()
                    .map(|partition| partition.topic)
                    .filter(|topic| topics.binary_search(topic).is_ok())
                    .collect();
                if !consumed_topics.is_empty() {
                    let group = in_prose(&group);
                    lines.push(format!(
                        "group {group} has members at the {side}: {}",
                        in_words(&consumed_topics)
                    ));
                }
            }
        }
        lines.sort();
        Ok(lines)
    }
}
