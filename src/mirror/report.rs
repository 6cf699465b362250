//! What a mirror shows to operators: status, gauges, and a summary in the log every minute. Must not change anything in the mirror.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::info;

use super::partition::{Partition, PartitionKey};
use super::shortfall::UNKNOWN;
use super::{Mirror, REPORT_EVERY, SUMMARY_EVERY};
use crate::domain::state_topic::state::PartitionState;
use crate::domain::status::{ClusterStatus, MirrorStatus, PartitionStatus, TopicError};
use crate::domain::topics::desired::TopicGate;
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
            if let Some(records) = partition.lag_records() {
                partition.metrics.lag_records.set(records);
            }
            if let Some(records) = partition.logs.undecided() {
                partition.metrics.undecided_records.set(records);
            }
        }
        states.extend(self.refused_partitions().map(|status| status.state));
        self.look_for_missed_deletions(now, long_poll);
        self.look_for_standstills(now, long_poll);
        self.earn_verification(mirrored_bytes);
        let metrics = &self.parts.metrics;
        metrics.count_partitions(&self.name, states);
        self.held_bytes.report(metrics, self.budget.held_bytes());
        self.publish(now);
        if now.saturating_duration_since(self.summary_at) >= SUMMARY_EVERY {
            self.summary_at = now;
            self.summarize(now, long_poll);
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

    pub(super) fn source_servers(&self) -> Vec<String> {
        let servers = &self.parts.config.source.bootstrap_servers;
        servers.iter().map(ToString::to_string).collect()
    }

    /// The status of a partition, with the reasons that only the mirror knows.
    pub(super) fn explained(
        &self,
        partition: &Partition,
        now: Instant,
        source: &str,
    ) -> PartitionStatus {
        let mut status = partition.status(now, source);
        if status.reason.is_none() && partition.life.has_work() && status.lag_records > Some(0) {
            let limit = self.limit_at_work(now);
            status.reason = limit.or_else(|| self.backs_off(partition, &status));
        }
        if partition.motion.stands_still() && partition.waits_for(now, source).is_none() {
            let reasons = [self.obstacle(partition)].into_iter().chain(status.reason);
            status.reason = Some(reasons.collect::<Vec<_>>().join("; "));
        }
        status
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
        let servers = self.source_servers();
        let source = servers.join(",");
        let contact = self.parts.source_contact.view();
        self.parts.status.send_replace(Arc::new(MirrorStatus {
            name: self.name.clone(),
            source: cluster_status(servers, self.parts.source.cluster_id(), contact),
            topic_errors: errors.collect(),
            partitions: self
                .in_order()
                .map(|partition| {
                    let status = self.explained(partition, now, &source);
                    partition.metrics.set_state(status.state);
                    status
                })
                .chain(self.refused_partitions())
                .collect(),
            // The caller fills in the other fields.
            ..MirrorStatus::default()
        }));
    }

    fn summarize(&self, now: Instant, long_poll: Duration) {
        let summary = self.summary(now, long_poll);
        let lag = summary.lag_records;
        info!(
            mirror = %self.name,
            topics = self.topics.topics.len(),
            source_reachable = summary.source_reachable,
            mirroring = summary.mirroring,
            waiting = summary.waiting,
            aligning = summary.aligning,
            failed = summary.failed,
            lag_records = summary.is_lag_known.then_some(lag),
            lag = (!summary.is_lag_known).then(|| display(UNKNOWN)),
            lag_records_at_least = (!summary.is_lag_known && lag > 0).then_some(lag),
            records_mirrored = summary.records_mirrored,
            "summary"
        );
    }

    fn summary(&self, now: Instant, long_poll: Duration) -> Summary {
        let source_reachable = self.parts.source_contact.view().reachable;
        let mut sum = Summary {
            source_reachable,
            is_lag_known: source_reachable,
            ..Summary::default()
        };
        for partition in self.partitions.values() {
            let mirrored = partition.metrics.records_mirrored.get();
            sum.records_mirrored = sum.records_mirrored.saturating_add(mirrored);
            let lag = partition.lag_records();
            // A partition with a backlog waits for its turn, so its silence is normal.
            let is_unheard = lag <= Some(0) && partition.is_unheard(now, long_poll);
            let waits = is_unheard || !source_reachable || partition.motion.stands_still();
            match partition.state() {
                PartitionState::Stopped => continue,
                PartitionState::Mirroring if waits => sum.waiting += 1,
                PartitionState::Mirroring => sum.mirroring += 1,
                PartitionState::LogTruncation => sum.aligning += 1,
                PartitionState::Failed => sum.failed += 1,
                _ => {}
            }
            sum.is_lag_known &= lag.is_some() && !is_unheard;
            sum.lag_records = sum.lag_records.saturating_add(lag.unwrap_or(0));
        }
        sum
    }
}

/// The partitions of a mirror in this process, in numbers.
#[derive(Debug, Default)]
struct Summary {
    source_reachable: bool,
    mirroring: usize,
    /// Partitions that are MIRRORING, but stand still or hear nothing from the source.
    waiting: usize,
    aligning: usize,
    failed: usize,
    /// A minimum, unless the lag is known.
    lag_records: i64,
    is_lag_known: bool,
    records_mirrored: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::partition::{Cause, SourceEnds};
    use crate::mirror::Event;
    use crate::mirror::resting::RestingEnds;
    use crate::mirror::rig::{Rig, answer};

    #[tokio::test(start_paused = true)]
    async fn the_summary_does_not_call_a_copy_complete_while_the_source_is_silent() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        rig.fetched(key, answer(10, 10, Vec::new()));
        for (silent_for, wanted) in [(0, (1, 0, true)), (5, (0, 1, false))] {
            rig.pass(Duration::from_secs(silent_for));
            let sum = rig.mirror.summary(Instant::now(), REPORT_EVERY);
            assert_eq!((sum.mirroring, sum.waiting, sum.is_lag_known), wanted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_lag_of_a_failed_partition_follows_the_source_and_begins_at_a_difference() {
        for (cause, lag) in [
            (Cause::Permanent, 488),
            (Cause::Diverged { offset: 7 }, 493),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            rig.mirror.fail(key, "diverged", "broken".to_owned(), cause);
            let generation = rig.partition(key).generation;
            let ends = SourceEnds {
                last_stable_offset: 500,
                high_watermark: 500,
            };
            rig.hear(Event::RestingEnds(RestingEnds {
                source: vec![(key, generation, ends)],
                destination: vec![((key, generation), 12)],
            }));
            let status = rig.partition(key).status(Instant::now(), "");
            assert_eq!(status.lag_records, Some(lag), "{cause:?}");
        }
    }
}
