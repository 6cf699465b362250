//! Reports on a running mirror: the status of its partitions, the lag gauges, and a summary in the
//! log every minute. It only observes the partitions.

mod open_transactions;
mod reasons;
mod resting;
mod standstill;
mod unfetched;
mod unreplaced;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::info;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::{ClusterStatus, MirrorStatus, PartitionStatus, TopicError};
use truemirror_domain::topics::desired::TopicGate;
use truemirror_kafka::cluster::contact::ContactView;

pub(super) use self::open_transactions::{OpenTransactions, open_transaction_read};
pub(super) use self::reasons::Limits;
use self::reasons::{source_servers, status};
pub(super) use self::resting::{read_resting_ends, resting_ends_read};
pub(super) use self::unfetched::{read_unfetched_ends, unfetched_ends_read};
use self::unreplaced::UnreplacedPartitions;
use super::context::Context;
use super::partition::{Partition, Partitions, UNKNOWN};

/// How often the status and gauges are updated. These updates account for half of the work of an
/// idle process. A state change is published at the next tick regardless.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The minimum interval of the summary in the log.
const SUMMARY_EVERY: Duration = Duration::from_secs(60);

/// The health of a cluster, with its configured addresses.
pub fn cluster_status(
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

#[derive(Debug)]
pub(super) struct Reporter {
    /// The bytes that this mirror has added to the memory gauge, which all mirrors of the process
    /// share.
    held_bytes: i64,
    summary_at: Instant,
    unreplaced: UnreplacedPartitions,
}

/// Returns how long a healthy source may take to respond to a fetch. An idle source responds when
/// the fetch's maximum wait is over, and a little later under load.
fn long_poll(cx: &Context) -> Duration {
    cx.parts.config.fetch.max_wait.saturating_add(REPORT_EVERY)
}

/// Returns the time until the next report. It is longer if there are thousands of partitions and
/// all are idle. A new state is published at once anyway.
pub(super) fn report_pause(partitions: &Partitions) -> Duration {
    if partitions.len() > 2_000 && partitions.iter().all(Partition::is_idle) {
        3 * REPORT_EVERY
    } else {
        REPORT_EVERY
    }
}

/// Updates the lag of each partition, and the gauges.
pub(super) fn measure(partitions: &mut Partitions, now: Instant, cx: &Context) {
    let noted = cx.parts.states.model().differences(&cx.name).into_keys();
    let unreplicated: BTreeSet<_> = noted
        .filter(|subject| subject.kind == DifferenceKind::Unreplicated)
        .filter_map(|subject| subject.topic)
        .collect();
    let is_source_reachable = cx.parts.source_contact.view().reachable;

    for partition in partitions.iter_mut() {
        let is_noted = unreplicated.contains(&partition.name().topic);
        partition.follow_unreplicated(is_noted, is_source_reachable);
        partition.update_lag(now, long_poll(cx));
        let metrics = partition.metrics();
        // An unknown lag is reported as infinite, so that it exceeds the threshold of any alert.
        let lag = partition.known_lag(now);
        metrics
            .lag_seconds
            .set(lag.map_or(f64::INFINITY, |lag| lag.as_secs_f64()));
        if let Some(records) = partition.lag_records() {
            metrics.lag_records.set(records);
        }
        if let Some(records) = partition.shown_logs().undecided() {
            metrics.undecided_records.set(records);
        }
    }
}

pub(super) fn observations(
    partitions: &mut Partitions,
    limits: &Limits,
    cx: &Context,
) -> Observations {
    let now = Instant::now();
    let is_source_reachable = cx.parts.source_contact.view().reachable;
    partitions
        .iter_mut()
        .map(|partition| {
            let stall = reasons::stall(partition, limits, now, cx);
            let observation = partition.observe(now, is_source_reachable, stall);
            (partition.name().clone(), observation)
        })
        .collect()
}

impl Reporter {
    pub(super) fn new() -> Self {
        Self {
            held_bytes: 0,
            summary_at: Instant::now(),
            unreplaced: UnreplacedPartitions::default(),
        }
    }

    pub(super) fn report_memory(&mut self, bytes: usize, cx: &Context) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let before = std::mem::replace(&mut self.held_bytes, bytes);
        cx.parts
            .metrics
            .memory_held_bytes
            .add(bytes.saturating_sub(before));
    }

    fn count_partitions(&mut self, partitions: &Partitions, cx: &Context) {
        self.unreplaced.update(partitions, cx);

        let owned = partitions.iter().map(Partition::shown_state);
        let refused = refused_partitions(cx).map(|status| status.state);
        let states = owned.chain(refused).chain(self.unreplaced.states());
        cx.parts.metrics.count_partitions(&cx.name, states);
    }

    pub(super) fn report(
        &mut self,
        partitions: &mut Partitions,
        limits: &Limits,
        now: Instant,
        cx: &Context,
    ) {
        self.count_partitions(partitions, cx);
        standstill::log(partitions, limits, long_poll(cx), now, cx);
        publish(partitions, limits, now, cx);

        if now.saturating_duration_since(self.summary_at) < SUMMARY_EVERY {
            return;
        }

        self.summary_at = now;
        let summary = Summary::of(partitions, now, cx);
        let lag = summary.lag_records;
        info!(
            mirror = %cx.name,
            topics = cx.topics.topics.len(),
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
}

/// True if the published states are outdated. If `all_are_idle`, every partition is taken to be
/// MIRRORING without looking at it.
pub(super) fn has_new_states(partitions: &Partitions, all_are_idle: bool, cx: &Context) -> bool {
    let shown = cx.parts.status.borrow();
    let owned = shown
        .partitions
        .len()
        .saturating_sub(refused_partitions(cx).count());
    let mut shown = shown
        .partitions
        .iter()
        .take(owned)
        .map(|partition| partition.state);

    if all_are_idle {
        shown.len() != partitions.len() || shown.any(|state| state != PartitionState::Mirroring)
    } else {
        partitions.sorted().map(Partition::shown_state).ne(shown)
    }
}

/// The source partitions whose creation the destination has rejected.
fn refused_partitions(cx: &Context) -> impl Iterator<Item = PartitionStatus> {
    let topics = cx.topics.topics.iter();
    let refused = topics.filter_map(|(topic, entry)| Some((topic, entry.refused.as_ref()?)));
    refused.flat_map(|(topic, refused)| {
        refused.partitions.clone().map(|index| PartitionStatus {
            reason: Some(refused.reason.clone().into()),
            ..PartitionStatus::new(Arc::clone(topic), index, PartitionState::Failed)
        })
    })
}

pub(super) fn publish(partitions: &Partitions, limits: &Limits, now: Instant, cx: &Context) {
    let errors = cx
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

    let owned = partitions.sorted().map(|partition| {
        partition.metrics().set_state(partition.shown_state());
        status(partition, limits, now, cx)
    });

    // Growing this list step by step would take twice its memory, every few seconds.
    let mut shown = Vec::with_capacity(partitions.len());
    shown.extend(owned.chain(refused_partitions(cx)));

    let contact = cx.parts.source_contact.view_of_responses();
    cx.parts.status.send_replace(Arc::new(MirrorStatus {
        name: cx.name.to_string(),
        source: cluster_status(source_servers(cx), cx.parts.source.cluster_id(), contact),
        topic_errors: errors.collect(),
        partitions: shown,
        // The caller fills in the other fields.
        ..MirrorStatus::default()
    }));
}

/// The totals over a mirror's partitions in this process, for the summary in the log.
#[derive(Debug, Default)]
struct Summary {
    source_reachable: bool,
    mirroring: usize,
    /// Partitions that are MIRRORING, but are stalled or get no response from the source.
    waiting: usize,
    aligning: usize,
    failed: usize,
    /// Only a lower bound, unless `is_lag_known`.
    lag_records: i64,
    is_lag_known: bool,
    records_mirrored: u64,
}

impl Summary {
    fn of(partitions: &Partitions, now: Instant, cx: &Context) -> Self {
        let source_reachable = cx.parts.source_contact.view().reachable;
        let mut sum = Self {
            source_reachable,
            is_lag_known: source_reachable,
            ..Self::default()
        };

        for partition in partitions.iter() {
            let mirrored = partition.metrics().records_mirrored.get();
            sum.records_mirrored = sum.records_mirrored.saturating_add(mirrored);
            let lag = partition.lag_records();
            // Only a partition without lag counts as unresponsive here. Partitions with a backlog
            // are fetched one after another, so it is normal that they have no recent response.
            let is_silent = lag <= Some(0) && partition.source.is_silent(now, long_poll(cx));
            let waits = is_silent || !source_reachable || partition.stands_still();

            match partition.shown_state() {
                PartitionState::Stopped => continue,
                PartitionState::Mirroring if waits => sum.waiting += 1,
                PartitionState::Mirroring => sum.mirroring += 1,
                PartitionState::LogTruncation => sum.aligning += 1,
                PartitionState::Failed => sum.failed += 1,
                _ => {}
            }
            sum.is_lag_known &= lag.is_some() && !is_silent;
            sum.lag_records = sum.lag_records.saturating_add(lag.unwrap_or(0));
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::partition::{Cause, SourceEnds};

    use super::*;
    use crate::response::Response;
    use crate::tests::{Harness, response};

    #[tokio::test(start_paused = true)]
    async fn the_summary_reports_an_unknown_lag_while_the_source_is_not_responding() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        harness.fetched(key, response(10, 10, Vec::new()));
        for (unresponsive_for, wanted) in [(0, (1, 0, true)), (5, (0, 1, false))] {
            harness.pass(Duration::from_secs(unresponsive_for));
            let sum = Summary::of(
                &harness.mirror.partitions,
                Instant::now(),
                &harness.mirror.cx,
            );
            assert_eq!((sum.mirroring, sum.waiting, sum.is_lag_known), wanted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_lag_of_a_failed_partition_stays_current_and_counts_from_the_divergence() {
        for (cause, lag) in [
            (Cause::Permanent, 488),
            (Cause::Diverged { offset: 7 }, 493),
        ] {
            let mut harness = Harness::new();
            let key = harness.mirroring(10);
            harness.with(key, |partition, cx, effects| {
                partition.fail("diverged", "broken".to_owned().into(), cause, cx, effects)
            });
            let ends = SourceEnds {
                last_stable_offset: 500,
                high_watermark: 500,
            };
            let tag = harness.partition(key).tag();
            harness.handle(Response::RestingEnds {
                source_ends: vec![(tag, ends)],
                destination_high_watermarks: vec![(tag, 12)],
            });
            let status = harness.status(key);
            assert_eq!(status.lag_records, Some(lag), "{cause:?}");
        }
    }
}
