//! What a mirror shows to operators: status, gauges, and a summary in the log every minute. Must not change anything in the mirror.

use std::sync::Arc;

use tokio::time::Instant;
use tracing::info;

use super::partition::{Partition, PartitionKey};
use super::{Mirror, REPORT_EVERY, SUMMARY_EVERY};
use crate::domain::desired::TopicGate;
use crate::domain::state::PartitionState;
use crate::domain::status::{ClusterStatus, MirrorStatus, PartitionStatus, TopicError};
use crate::kafka::contact::ContactView;

/// The health of a cluster, with its configured addresses.
pub(crate) fn cluster_status(
    bootstrap_servers: Vec<String>,
    cluster_id: Option<Arc<str>>,
    view: ContactView,
) -> ClusterStatus {
    ClusterStatus {
        bootstrap_servers,
        cluster_id: cluster_id.map(|id| id.to_string()),
        reachable: view.reachable,
        last_contact_seconds: view.since_last_answer.map(|since| since.as_secs_f64()),
        last_error: view.error,
    }
}

impl Mirror {
    pub(super) fn report(&mut self, now: Instant) {
        // An idle source answers when the wait of a fetch is over, and a little later under load.
        let long_poll = self
            .parts
            .config
            .fetch
            .max_wait
            .saturating_add(REPORT_EVERY);
        let (mut states, mut mirrored_bytes) = (Vec::new(), 0_u64);
        for partition in self.partitions.values_mut() {
            states.push(partition.state());
            mirrored_bytes = mirrored_bytes.saturating_add(partition.metrics.bytes_mirrored.get());
            let lag = partition.lag(now, long_poll);
            partition.metrics.lag_seconds.set(lag.as_secs_f64());
            if let Some(records) = partition.logs.lag() {
                partition.metrics.lag_records.set(records);
            }
            if let Some(records) = partition.logs.undecided() {
                partition.metrics.undecided_records.set(records);
            }
        }
        states.extend(self.refused_partitions().map(|status| status.state));
        self.look_for_missed_deletions(now, long_poll);
        self.earn_verification(mirrored_bytes);
        let metrics = &self.parts.metrics;
        metrics.count_partitions(&self.name, states);
        self.held_bytes.report(metrics, self.budget.held_bytes());
        self.publish(now);
        if now.saturating_duration_since(self.summary_at) >= SUMMARY_EVERY {
            self.summary_at = now;
            self.summarize();
        }
    }

    /// Publishes changed states at once, because operators wait for them.
    pub(super) fn show_changed_states(&self, busy: &[PartitionKey], now: Instant) {
        let states = self.in_order().map(Partition::state);
        let is_news = {
            let shown = self.parts.status.borrow();
            let owned = shown
                .partitions
                .len()
                .saturating_sub(self.refused_partitions().count());
            let mut shown = shown
                .partitions
                .iter()
                .take(owned)
                .map(|partition| partition.state);
            if busy.is_empty() {
                shown.len() != self.partitions.len()
                    || shown.any(|state| state != PartitionState::Mirroring)
            } else {
                states.ne(shown)
            }
        };
        if is_news {
            self.publish(now);
        }
    }

    /// The partitions by topic and index, as they are shown.
    fn in_order(&self) -> impl Iterator<Item = &Partition> {
        self.keys
            .values()
            .filter_map(|key| self.partitions.get(key))
    }

    /// The partitions of the source that the destination refuses to create.
    fn refused_partitions(&self) -> impl Iterator<Item = PartitionStatus> {
        let topics = self.topics.topics.iter();
        let refused = topics.filter_map(|(topic, entry)| Some((topic, entry.refused.as_ref()?)));
        refused.flat_map(|(topic, refused)| {
            refused.partitions.clone().map(|index| PartitionStatus {
                reason: Some(refused.reason.clone()),
                ..PartitionStatus::new(Arc::clone(topic), index, PartitionState::Failed)
            })
        })
    }

    fn publish(&self, now: Instant) {
        let errors = self
            .topics
            .topics
            .iter()
            .filter_map(|(topic, entry)| match &entry.gate {
                TopicGate::Failed { reason, .. } => Some(TopicError {
                    topic: Arc::clone(topic),
                    reason: reason.clone(),
                }),
                TopicGate::Unheld | TopicGate::Held(_) => None,
            });
        let servers: Vec<String> = self
            .parts
            .config
            .source
            .bootstrap_servers
            .iter()
            .map(ToString::to_string)
            .collect();
        let source = servers.join(",");
        let contact = self.parts.source_contact.view();
        let limit = self.limit_at_work(now);
        let explained = |partition: &Partition| {
            let mut status = partition.status(now, &source);
            if status.reason.is_none() && status.lag_records.is_some_and(|lag| lag > 0) {
                status.reason = limit.clone().or_else(|| self.backs_off(partition, &status));
            }
            status
        };
        self.parts.status.send_replace(Arc::new(MirrorStatus {
            name: self.name.clone(),
            source: cluster_status(servers, self.parts.source.cluster_id(), contact),
            topic_errors: errors.collect(),
            partitions: self
                .in_order()
                .map(|partition| {
                    let status = explained(partition);
                    partition.metrics.set_state(status.state);
                    status
                })
                .chain(self.refused_partitions())
                .collect(),
            // The caller fills in the other fields.
            ..MirrorStatus::default()
        }));
    }

    fn summarize(&self) {
        let count = |state| {
            self.partitions
                .values()
                .filter(|partition| partition.state() == state)
                .count()
        };
        let lag: i64 = self
            .partitions
            .values()
            .filter_map(|partition| partition.logs.lag())
            .sum();
        let mirrored: u64 = self
            .partitions
            .values()
            .map(|partition| partition.metrics.records_mirrored.get())
            .sum();
        info!(
            mirror = %self.name,
            topics = self.topics.topics.len(),
            mirroring = count(PartitionState::Mirroring),
            aligning = count(PartitionState::LogTruncation),
            failed = count(PartitionState::Failed),
            lag_records = lag,
            records_mirrored = mirrored,
            "summary"
        );
    }
}
