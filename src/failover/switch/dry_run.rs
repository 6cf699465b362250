//! The check of a switch alone, with the producers and groups that are active at the source. Must
//! not change anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::{Event, Progress, Task};
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep};
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::consumer_groups::offsets::{GroupCallError, has_members, list_groups};
use truemirror_kafka::offsets::{OffsetKind, transactions};
use truemirror_sync::groups::read_all;
use truemirror_wire::switch_record::SwitchResult;

use super::context::Switcher;
use super::logs::offsets;

/// Below the time limit of a forwarded call.
const LIMIT: Duration = Duration::from_secs(8);

/// The pause between two readings of the ends.
const PAUSE: Duration = Duration::from_millis(100);

/// Producers without an id show only in the ends, which are watched for this time.
const WATCH: Duration = Duration::from_secs(1);

/// A producer is listed if the timestamp of its last record is younger.
const RECENT_MS: i64 = 60_000;

fn listed(names: &BTreeSet<Arc<str>>) -> String {
    let names: Vec<&str> = names.iter().map(|name| &**name).collect();
    abridged(&names, 5)
}

impl Switcher {
    /// Fills in the obstacle and the active clients.
    #[truemirror_host::boxed]
    pub async fn dry_run(&self, options: SwitchOptions, mut result: SwitchResult) -> SwitchResult {
        let options = SwitchOptions {
            timeout: LIMIT,
            ..options
        };
        let mut progress = Progress::new(SwitchStep::Check, &options, Duration::ZERO);
        let (checked, active) = tokio::join!(
            timeout(LIMIT, self.check(&result.topics, &options, &mut progress)),
            timeout(LIMIT, self.active(&result.topics, &options)),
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
    async fn check(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        progress: &mut Progress,
    ) -> Task {
        let begun = Instant::now();
        let mut task = Task::Read;
        while progress.step() == SwitchStep::Check && !matches!(task, Task::GiveUp(_)) {
            if task == Task::ReadLater {
                sleep(PAUSE).await;
            }
            let asked_at = begun.elapsed();
            let read = async {
                let listed = self.list(topics, &options.patterns).await?;
                let logs = self.logs(&listed.partitions).await?;
                Ok::<_, Event>(Event::Read { asked_at, logs })
            };
            let event = match task {
                Task::CheckRights => self.check_rights(topics, options).await,
                _ => read.await.unwrap_or_else(|event| event),
            };
            task = progress.on(event, begun.elapsed());
        }
        task
    }

    async fn active(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<Vec<String>, String> {
        let found = self.list(topics, &options.patterns).await;
        let found = found.map_err(|_| "not all partitions are MIRRORING".to_owned())?;
        let context = self.context();
        let (losses, growing, producers, groups, moved) = tokio::join!(
            self.losses(topics),
            self.growing(&found.partitions),
            self.producers(&found.partitions),
            self.groups_with_members(&context.source, topics),
            self.groups_with_members(&context.destination, topics),
        );
        let mut lines = Vec::new();
        for (what, found) in [
            ("writes", growing),
            ("producers", producers),
            ("groups at the source", groups),
            ("groups at the destination", moved),
        ] {
            lines.extend(found.unwrap_or_else(|reason| vec![format!("{what} unknown: {reason}")]));
        }
        let lacking = found.lacking.into_iter().map(|name| name.topic);
        let new: BTreeSet<_> = lacking.chain(found.added).collect();
        if !new.is_empty() {
            lines.push(format!(
                "new partitions in {}; the switch copies them first",
                listed(&new)
            ));
        }
        lines.extend(losses.iter().map(|loss| format!("WARNING: {loss}")));
        Ok(lines)
    }

    async fn growing(&self, names: &[TopicPartition]) -> Result<Vec<String>, String> {
        let context = self.context();
        let limit = context.request_timeout;
        let before = offsets(&context.source, names, OffsetKind::LogEnd, limit).await?;
        sleep(WATCH).await;
        let after = offsets(&context.source, names, OffsetKind::LogEnd, limit).await?;
        let grown = after
            .iter()
            .filter(|(name, end)| before.get(*name) != Some(*end));
        let topics: BTreeSet<_> = grown.map(|(name, _)| Arc::clone(&name.topic)).collect();
        let line = format!("records still arrive in {}", listed(&topics));
        Ok((!topics.is_empty()).then_some(line).into_iter().collect())
    }

    async fn producers(&self, names: &[TopicPartition]) -> Result<Vec<String>, String> {
        let context = self.context();
        let known =
            transactions::producers(&context.source, names, context.request_timeout).await?;
        let since_ms = (context.wall_clock_ms)().saturating_sub(RECENT_MS);
        let mut producers: BTreeMap<i64, (BTreeSet<Arc<str>>, bool)> = BTreeMap::new();
        for (name, states) in known {
            for state in states {
                let is_open = state.current_txn_start_offset >= 0;
                if is_open || state.last_timestamp >= since_ms {
                    let (topics, open) = producers.entry(state.producer_id.0).or_default();
                    topics.insert(Arc::clone(&name.topic));
                    *open |= is_open;
                }
            }
        }
        let lines = producers.into_iter().map(|(id, (topics, is_open))| {
            let does = match is_open {
                true => "has an open transaction",
                false => "has written within the last minute",
            };
            format!("producer {id} {does}: {}", listed(&topics))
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
        let limit = self.context().request_timeout;
        let failed = |error: GroupCallError| chain(&error).to_string();
        let brokers: Vec<_> = cluster.leaders().brokers.keys().copied().collect();
        let requests = brokers.into_iter().map(|broker| async move {
            let connection = cluster.broker(broker, Lane::Groups).await?;
            list_groups(&connection, limit).await
        });
        let mut active: BTreeSet<String> = BTreeSet::new();
        for groups in join_all(requests).await {
            let groups = groups.map_err(failed)?.into_iter().filter(has_members);
            active.extend(groups.map(|group| group.group_id.as_str().to_owned()));
        }
        let mut lines = Vec::new();
        for (_, found) in read_all(cluster, |group| active.contains(group), limit).await {
            for (group, offsets) in found.map_err(failed)?.offsets {
                let read = offsets.unwrap_or_default().into_keys();
                let read = read.map(|name| name.topic);
                let read: BTreeSet<_> = read
                    .filter(|topic| topics.binary_search(topic).is_ok())
                    .collect();
                if !read.is_empty() {
                    let group = in_prose(&group);
                    lines.push(format!(
                        "group {group} has members at the {side}: {}",
                        listed(&read)
                    ));
                }
            }
        }
        lines.sort();
        Ok(lines)
    }
}
