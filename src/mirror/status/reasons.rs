//! Builds the status of one partition that operators see: its offsets, its lag, and the reason why
//! it has failed, is waiting or is lagging.
//!
//! Each function below recognizes one cause, and the first that applies is shown. Several causes
//! concern fills, which can take a long time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use tokio::time::Instant;
use truemirror_domain::append::ResumeCause;
use truemirror_domain::comparison::clock::LONGEST_TRANSACTION;
use truemirror_domain::failback::history::behind_stop;
use truemirror_domain::failover::observation::Stall;
use truemirror_domain::fill::progress;
use truemirror_domain::partition::{Failure, Gate, State};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::PartitionStatus;
use truemirror_domain::throughput::memory_need::memory_need;
use truemirror_domain::topics::read_only::LIFTING;
use truemirror_domain::types::BrokerId;
use truemirror_takeover::stuck_watermarks::StuckWatermark;
use truemirror_wire::error_code::ErrorCode;

use crate::audience;
use crate::context::Context;
use crate::keys::{FetcherKey, LaneKey};
use crate::partition::Partition;

/// Progress is shown for holes of at least this many offsets, because filling them takes a while.
const WIDE: i64 = 10_000;

/// A lag is attributed to the back-off, the memory limit or a slow broker only above this duration.
const EXPLAINED_LAG: Duration = Duration::from_secs(60);

/// The limits that are currently slowing the mirror down.
#[derive(Debug, Default)]
pub(crate) struct Limits {
    /// The explanation to show if `max_bytes_per_second` is delaying requests.
    pub(crate) rate: Option<String>,
    /// The brokers whose client quota is throttling the mirror.
    pub(crate) throttling: BySide<BTreeSet<BrokerId>>,
    pub(crate) backing_off: BTreeSet<LaneKey>,
    /// The round-trip times of the fetchers whose catch-up is limited by network latency.
    pub(crate) round_trips: BTreeMap<FetcherKey, Duration>,
}

pub(super) fn source_servers(cx: &Context) -> Vec<String> {
    cx.parts
        .config
        .source
        .bootstrap_servers
        .iter()
        .map(ToString::to_string)
        .collect()
}

pub(super) fn status(
    partition: &Partition,
    limits: &Limits,
    now: Instant,
    cx: &Context,
) -> PartitionStatus {
    let name = partition.name();
    let logs = partition.shown_logs();
    let state = partition.state();
    let retry_at = state.failure().and_then(Failure::retry_at);
    let acknowledged = partition.machine().acknowledged_end();
    let reason = waits_for(partition, now, cx).or_else(|| {
        let loss_or_lag_cause = loss_or_lag_cause(partition, limits, now, cx);
        let stall_cause = is_stalled(partition).then(|| stall_cause(partition, cx));
        Reason::join(
            stall_cause
                .map(Reason::without_code)
                .into_iter()
                .chain(loss_or_lag_cause),
        )
    });

    PartitionStatus {
        reason: reason.map(Arc::new),
        retry_attempt: partition.lifecycle().attempts(),
        next_retry_seconds: retry_at.map(|at| at.saturating_duration_since(now).as_secs_f64()),
        permanent: match state {
            State::Failed(failure) => failure.is_permanent(),
            _ => *state == State::Resting && partition.recorded.value().has_failed_for_good(),
        },
        source_log_start_offset: logs.source_start,
        source_last_stable_offset: logs.source_ends.map(|ends| ends.last_stable_offset),
        source_high_watermark: logs.source_ends.map(|ends| ends.high_watermark),
        destination_log_end_offset: logs
            .destination_high_watermark
            .map(|replicated| replicated.max(acknowledged)),
        destination_high_watermark: logs.destination_high_watermark,
        lag_records: partition.lag_records(),
        undecided_records: logs.undecided(),
        open_transaction: state.held_back_by().cloned(),
        verified: partition
            .samples
            .status(partition.destination_topic_id(), &partition.logs, now),
        records_mirrored: partition.metrics().records_mirrored.get(),
        // If the source has never responded, the time since startup must not be reported as the
        // lag, because it would be mistaken for the potential data loss.
        lag_seconds: match logs.source_ends {
            Some(_) => Some(partition.lag(now).as_secs_f64()),
            None => partition.known_lag(now).map(|lag| lag.as_secs_f64()),
        },
        ..PartitionStatus::new(
            Arc::clone(&name.topic),
            name.partition,
            partition.shown_state(),
        )
    }
}

pub(super) fn stall(
    partition: &Partition,
    limits: &Limits,
    now: Instant,
    cx: &Context,
) -> Option<Stall> {
    let is_retrying = partition.lifecycle().attempts() > 1 && partition.lag_records() != Some(0);
    if let Some(reason) = partition.last_failure.clone().filter(|_| is_retrying) {
        return Some(Stall {
            reason,
            needs_operator: true,
        });
    }
    if !partition.stands_still() {
        let reason = audience::reason(partition, cx)
            .or_else(|| loss_or_lag_cause(partition, limits, now, cx))
            .filter(|reason| {
                reason.is(Code::GroupOnStandby) || reason.is(Code::SlowTransactions)
            })?;
        return Some(Stall {
            reason: reason.into(),
            needs_operator: false,
        });
    }

    // A coordinator would have aborted a transaction that has been idle for this long.
    let last_write_ms = partition
        .state()
        .held_back_by()
        .and_then(|open| open.last_write_at_ms);
    let idle_ms = last_write_ms.map_or(0, |ms| (cx.parts.wall_clock_ms)().saturating_sub(ms));
    let hangs = Duration::from_millis(idle_ms.try_into().unwrap_or(0)) > LONGEST_TRANSACTION;

    let reason = waits_for(partition, now, cx).unwrap_or_else(|| stall_cause(partition, cx).into());
    Some(Stall {
        needs_operator: hangs || reason.label.is_some(),
        reason: reason.into(),
    })
}

/// Why the partition is FAILED, or what it is waiting for.
fn waits_for(partition: &Partition, now: Instant, cx: &Context) -> Option<Reason> {
    let failure = partition
        .state()
        .failure()
        .map(|failure| failure.reason.clone());
    failure
        .or_else(|| takeover(partition, now))
        .or_else(|| audience::reason(partition, cx))
        .or_else(|| bulk_fill(partition, now, cx))
        .or_else(|| partition.gap_reason(now))
        .or_else(|| filling(partition, now).map(Reason::without_code))
        .or_else(|| reason_of_state(partition, cx))
}

fn reason_of_state(partition: &Partition, cx: &Context) -> Option<Reason> {
    let facts = match partition.shown_state() {
        PartitionState::Failed => {
            return partition.recorded.value().reason.as_deref().cloned();
        }
        PartitionState::Unknown => {
            "waiting for the state topic on the destination: truemirror is loading it or cannot \
             read it"
                .to_owned()
        }
        PartitionState::Stopping if partition.is_stopped_but_write_denied() => LIFTING.to_owned(),
        PartitionState::EpochFencing => {
            "waiting for the new source leader to confirm that it has the mirrored records"
                .to_owned()
        }
        _ => {
            let incomparable = partition.state().incomparable();
            incomparable
                .map(|incomparable| incomparable.reason.clone())
                .or_else(|| missing_batch(partition))
                .or_else(|| open_transaction(partition, cx))?
        }
    };
    Some(Reason::without_code(facts))
}

/// The reason if the partition is waiting for a takeover, is in one, or needs one that has failed.
fn takeover(partition: &Partition, now: Instant) -> Option<Reason> {
    let reason = partition.takeover().reason(now)?;
    if partition.takeover().is_led() {
        return Some(reason);
    }
    if partition.fill_range().is_none() || !partition.state().works() {
        return None;
    }
    let filling = filling(partition, now).map(Reason::without_code);
    Reason::join([reason].into_iter().chain(filling))
}

/// The progress of a bulk fill, the fast way to fill the holes of a compacted topic with
/// placeholder data records. If that is not possible, the reason why slower control records are
/// used instead.
fn bulk_fill(partition: &Partition, now: Instant, cx: &Context) -> Option<Reason> {
    if partition.state().incomparable().is_some() {
        return None;
    }

    let blocker = partition.bulk_fill_blocker(cx);
    let blocker = blocker.map(|text| {
        Reason::new(
            Code::SlowHoles,
            format!("control records fill the holes, which is slow: {text}"),
        )
    });
    let progress = partition.bulk.reason(now);
    if progress.is_none() && blocker.is_none() {
        return None;
    }

    let is_blocked = is_stalled(partition)
        && partition.bulk.gate() != Gate::Shut
        && partition.state().copies()
        && partition.lag_records() > Some(0);
    let stall_cause = is_blocked.then(|| Reason::without_code(stall_cause(partition, cx)));
    let progress = progress.or_else(|| filling(partition, now).map(Reason::without_code));
    Reason::join([progress, stall_cause, blocker].into_iter().flatten())
}

/// Additional information on a working partition: data that it has missed, or the cause of its lag.
fn loss_or_lag_cause(
    partition: &Partition,
    limits: &Limits,
    now: Instant,
    cx: &Context,
) -> Option<Reason> {
    let state = partition.state();
    let data_loss = partition.recorded.value().data_loss;
    if let Some(loss) = data_loss.reason(&cx.name, &partition.name().topic) {
        return Some(loss);
    }
    if state.copies()
        && let Some(offset) = partition.source_ends_at()
    {
        return Some(Reason::without_code(behind_stop(offset)));
    }

    let lags = state.has_work() && partition.lag_records() > Some(0);
    if !lags {
        return None;
    }
    if let Some(quota) = quota(partition, limits, cx) {
        return Some(quota);
    }
    if let Some(rate_limit) = &limits.rate {
        return Some(Reason::without_code(rate_limit));
    }

    partition.slow_transactions(cx).or_else(|| {
        let facts = back_off(partition, limits, now, cx)
            .or_else(|| distant_source(partition, limits, now, cx))
            .or_else(|| slow_side(partition, now, cx));
        facts.map(Reason::without_code)
    })
}

/// The reason if a leader of the partition is throttling the mirror. The destination comes first,
/// because it also holds back the fetches.
fn quota(partition: &Partition, limits: &Limits, cx: &Context) -> Option<Reason> {
    let leaders = [
        (
            &cx.parts.destination,
            partition.destination.broker(),
            "producer_byte_rate",
        ),
        (
            &cx.parts.source,
            partition.source.broker(),
            "consumer_byte_rate",
        ),
    ];
    leaders.into_iter().find_map(|(cluster, leader, rate)| {
        let broker = leader.filter(|broker| limits.throttling[cluster.side()].contains(broker))?;
        let name = cluster.name();
        let facts = format!("a quota on {name} is throttling truemirror at broker {broker}");
        let remedy = format!("raise {rate} or request_percentage for its user or client ID there");
        Some(Reason::new(Code::Throttled, facts).with_remedy(remedy))
    })
}

/// The reason if catch-up is being throttled because the destination broker responds slowly.
fn back_off(partition: &Partition, limits: &Limits, now: Instant, cx: &Context) -> Option<String> {
    let is_behind =
        partition.is_copied() && !partition.queue.is_empty() && partition.lag(now) > EXPLAINED_LAG;
    let lane = partition.lane(cx)?;
    if !is_behind || !limits.backing_off.contains(&lane) {
        return None;
    }

    Some(format!(
        "catching up slowly because destination broker {} is responding slowly; set \
         mirror.append.back_off = false for full speed",
        lane.broker
    ))
}

/// Which cluster is the bottleneck when no setting limits the partition. Records in the queue mean
/// that it is the destination.
fn slow_side(partition: &Partition, now: Instant, cx: &Context) -> Option<String> {
    if !partition.is_copied() || is_stalled(partition) || partition.lag(now) <= EXPLAINED_LAG {
        return None;
    }

    let has_records = !partition.queue.is_empty() || !partition.is_drained();
    if has_records {
        let broker = partition.destination.broker()?;
        return Some(format!(
            "limited by the append rate of destination broker {broker}"
        ));
    }

    let source = &partition.source;
    if source.is_silent(now, cx.parts.config.fetch.max_wait) {
        return None;
    }
    let broker = source.broker()?;
    Some(format!(
        "limited by source broker {broker} or the network link to it"
    ))
}

/// The reason if `limits.memory` is too small for the round-trip time to the source.
fn distant_source(
    partition: &Partition,
    limits: &Limits,
    now: Instant,
    cx: &Context,
) -> Option<String> {
    let round_trip = limits.round_trips.get(&partition.source.fetcher()?)?;
    if !partition.is_copied() || partition.lag(now) <= EXPLAINED_LAG {
        return None;
    }

    // This mirror has only a share of the process's memory, but the advice is about
    // `limits.memory`, the limit of the whole process. That value is read from its metrics gauge.
    let share_bytes = cx.parts.memory_bytes.load(Ordering::Relaxed).max(1);
    let limit_bytes = usize::try_from(cx.parts.metrics.memory_limit_bytes.get()).unwrap_or(0);
    let limit_bytes = limit_bytes.max(share_bytes);
    let need = memory_need(*round_trip, limit_bytes, limit_bytes / share_bytes)?;
    Some(format!("{}; {}", need.found, need.remedy))
}

/// A stuck high watermark counts at once, so that the lag is not attributed to a slow leader.
fn is_stalled(partition: &Partition) -> bool {
    partition.stands_still() || stuck_watermark(partition).is_some()
}

/// The cause from the last check, unless the partition has caught up since or has no work.
fn stuck_watermark(partition: &Partition) -> Option<&StuckWatermark> {
    let waits = partition.state().has_work() && !partition.is_settled_on_destination();
    partition.destination.stuck_watermark().filter(|_| waits)
}

/// The first stage of the data path at which a stalled partition is blocked.
fn stall_cause(partition: &Partition, cx: &Context) -> String {
    let name = partition.name();
    let machine = partition.machine();
    let Some((broker, _)) = cx.parts.destination.leader(name) else {
        return "waiting for a leader on the destination".to_owned();
    };
    if let Some(stuck) = stuck_watermark(partition) {
        return stuck.to_string();
    }
    if !cx.ownership.owns(name) {
        return "waiting to reach the group coordinator on the destination".to_owned();
    }
    if !partition.recorded.is_settled() {
        return "waiting for the coordinator of the state topic to write its state".to_owned();
    }
    if partition.state().works() && !cx.topics.is_held(&name.topic) {
        return "waiting for the config overrides of the destination topic".to_owned();
    }

    if !machine.is_positioned()
        && let ResumeCause::Transient(code) = machine.resume_cause()
    {
        let code = ErrorCode(code);
        return format!(
            "waiting for destination broker {broker}, which responded to an append with {code}"
        );
    }

    if !partition.is_settled_on_destination() || !partition.queue.is_empty() {
        return format!("waiting for destination broker {broker} or its followers");
    }

    match cx.parts.source.leader(name) {
        Some((broker, _)) => format!("waiting for a response from source broker {broker}"),
        None => "waiting for a leader on the source".to_owned(),
    }
}

/// The reason if the source has further offsets but returns no usable batch for them.
fn missing_batch(partition: &Partition) -> Option<String> {
    let ends = partition.logs.source_ends?;
    let reading = partition.queue.reading();
    if reading.is_at_fillers() {
        return Some(format!(
            "waiting for the upstream mirror to remove its fillers from offset {} onward; if that \
             mirror is gone, remove them with kafka-delete-records.sh, or wait for the log cleaner",
            reading.offset
        ));
    }
    reading.lacks_batch().then(|| {
        format!(
            "waiting for the source, which has offsets up to {} but returns no batch at offset {}; \
             truemirror retries",
            ends.last_stable_offset.saturating_sub(1),
            reading.offset
        )
    })
}

/// The reason if an open transaction holds the partition back, including the command that aborts
/// it.
fn open_transaction(partition: &Partition, cx: &Context) -> Option<String> {
    let transaction = partition.state().held_back_by()?;
    let name = partition.name();
    let since = transaction.started_at_ms.map_or_else(String::new, |ms| {
        let at = UNIX_EPOCH + Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        format!(" since {}", humantime::format_rfc3339_seconds(at))
    });
    let offset = transaction.start_offset;
    let command = cx.parts.source.tools().abort_transaction(name, offset);
    Some(format!(
        "waiting for a transaction that producer id {} (epoch {}) has open on the source from \
         offset {offset}{since}; if it is hanging, abort it: {command}",
        transaction.producer_id, transaction.producer_epoch,
    ))
}

/// The offsets that the partition is filling, how many are left, and how long they may take.
fn filling(partition: &Partition, now: Instant) -> Option<String> {
    let reached = partition.machine().acknowledged_end();
    let describe = |activity: &str, first: i64, end: i64, since: Instant| {
        let spent = now.saturating_duration_since(since);
        (end.saturating_sub(first) >= WIDE).then(|| progress(activity, first, reached, end, spent))
    };

    if let Some(lead_in) = partition.state().lead_in() {
        let activity = "filling the offsets before the source's log start offset";
        return describe(
            activity,
            lead_in.first_offset,
            lead_in.end_offset,
            lead_in.begun_at,
        );
    }

    let hole = partition.queue.next_hole()?;
    let (first, since) = hole.begun?;
    describe(
        "filling offsets without records",
        first,
        hole.end_offset,
        since,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Harness, response};

    #[tokio::test(start_paused = true)]
    async fn the_status_names_each_cause_of_lag() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        tokio::time::advance(2 * EXPLAINED_LAG).await;
        harness.fetched(key, response(1_000, 1_000, Vec::new()));
        let assert_names = |harness: &mut Harness, limits: Limits, wanted: &str| {
            let found = harness
                .with(key, |partition, cx, _| {
                    loss_or_lag_cause(partition, &limits, Instant::now(), cx)
                })
                .unwrap_or_default();
            let found = found.message();
            assert!(found.contains(wanted), "{wanted}: {found}");
        };
        assert_names(
            &mut harness,
            Limits::default(),
            "source broker 1 or the network link",
        );
        let round_trips = [(
            harness.partition(key).source.fetcher().unwrap(),
            Duration::from_secs(1),
        )]
        .into();
        assert_names(
            &mut harness,
            Limits {
                round_trips,
                ..Limits::default()
            },
            "limits.memory",
        );
        assert_names(
            &mut harness,
            Limits {
                rate: Some("the limit".into()),
                ..Limits::default()
            },
            "the limit",
        );
        // A partition with a full queue is not fetched, so it receives no response from the source.
        harness.queue(key, 20);
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_names(
            &mut harness,
            Limits::default(),
            "the append rate of destination broker 1",
        );
        let backing_off = [harness.lane(key)].into();
        assert_names(
            &mut harness,
            Limits {
                backing_off,
                ..Limits::default()
            },
            "back_off = false",
        );
    }
}
