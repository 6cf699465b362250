//! Keeps the destination's log start offset in line with the source's. It starts filling the
//! lead-in, trims the records that the source has deleted, and detects records and tombstones that
//! were removed too early.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::Instant;
use tracing::{error, info};
use truemirror_domain::fill::{FillStage, Method};
use truemirror_domain::gate::Clearance;
use truemirror_domain::partition::{Beginning, Cause, Event, LeadIn, Trim};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::{OffsetKind, PartitionError, delete_records};
use truemirror_wire::error_code::ErrorCode;

use super::context::Context;
use super::effects::{Effects, PartitionAction};
use super::keys::{PartitionKey, Tag};
use super::offsets::read_log;
use super::ownership::WritePermit;
use super::partition::{Partition, Partitions};
use super::response::{PartitionResponse, Response};
use super::timed_cluster::TimedCluster;
use crate::append::foreign_writes;
use crate::offsets::read_several;

/// The pause after a rejected DeleteRecords request.
const TRIM_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Trimmer {
    /// Topics for which the destination rejects DeleteRecords. This is logged once per topic.
    denied: HashSet<Arc<str>>,
}

/// One trim: deletes the offsets of a partition below `start`.
struct TrimRequest {
    tag: Tag,
    permit: WritePermit,
    partition: TopicPartition,
    start: i64,
    clearance: Clearance,
}

/// Decides how mirroring begins once both logs agree up to the next offset to append. If the
/// source's log starts after that offset, the offsets in between must be filled or skipped first.
pub(crate) fn begin(partition: &mut Partition, cx: &Context, effects: &mut Effects) {
    let Some(cursor) = partition.machine().cursor() else {
        return;
    };

    let name = partition.name();
    let topic = cx.parts.states.model().topic(&cx.name, &name.topic);
    let is_added = topic.is_some_and(|topic| topic.has_added(name.partition));
    let is_new = partition.recorded.value().is_new() && !is_added;
    let limit = cx.parts.config.fill.prefix_limit;
    // With the `takeover` method, truemirror skips the lead-in. That costs the same for any size,
    // so `prefix_limit` does not apply.
    let skips_by_takeover = cx.parts.config.fill.method == Method::Takeover;
    let is_gap = partition.fill_stage() == FillStage::Gap;

    let state = partition.state();
    let beginning = if is_gap {
        state.beginning_in_gap(cursor, &partition.logs)
    } else {
        state.beginning(cursor, &partition.logs, is_new)
    };

    match beginning {
        // Nothing needs filling. Clear any lead-in that the partition still remembers: its fillers
        // may have been deleted although the DeleteRecords response was lost.
        Beginning::Record => partition.on(Event::LeadIn(None), cx, effects),
        Beginning::Gap { end_offset } => {
            if !partition.bridge_gap(end_offset, cx, effects) {
                return;
            }
        }
        Beginning::LeadIn {
            offsets,
            end_offset: start,
        } if !is_gap && !skips_by_takeover && offsets > limit => {
            let reason = Reason::new(
                Code::PrefixLimit,
                format!(
                    "the source's log starts at offset {start}: truemirror would have to fill \
                     {offsets} offsets in front of it, more than mirror.fill.prefix_limit \
                     allows ({limit})"
                ),
            )
            .with_remedy(format!(
                "raise this limit or set mirror.fill.method = \"takeover\", then run \
                     {}, or exclude the topic",
                partition.recover_command(cx)
            ));
            return partition.fail("prefix", reason, Cause::Permanent, cx, effects);
        }
        Beginning::LeadIn {
            offsets,
            end_offset,
        } => {
            if offsets > 0 {
                info!(
                    mirror = %cx.name,
                    topic = %name.topic,
                    partition = name.partition,
                    offset = cursor,
                    start = end_offset,
                    "the source's log starts after the end of the destination's log; truemirror is \
                     filling or skipping the offsets in between"
                );
            }
            if is_gap && !is_new {
                partition.widen_gap(cursor, end_offset, cx, effects);
            }
            let lead_in = LeadIn {
                first_offset: cursor,
                begun_at: Instant::now(),
                end_offset,
            };
            partition.on(Event::LeadIn(Some(lead_in)), cx, effects);
        }
    }

    effects.schedule(partition.key(), PartitionAction::Copy);
}

/// Sends the trims that are due, in one request for each broker. `Partition::trim_target` decides
/// what is safe to delete. `raise_start` can only lower that target, so its clearance still holds.
pub(crate) fn trim(
    partitions: &mut Partitions,
    keys: &[PartitionKey],
    cx: &Context,
    effects: &mut Effects,
) {
    let mut trims: BTreeMap<BrokerId, Vec<TrimRequest>> = BTreeMap::new();
    partitions.each(keys, |partition| {
        if let Some(broker) = partition.destination.broker()
            && let Some((target, clearance)) = partition.trim_target(cx)
            && let Some(start) = partition.raise_start(target)
        {
            partition.on(Event::Trim(Trim::InFlight), cx, effects);
            trims.entry(broker).or_default().push(TrimRequest {
                tag: partition.tag(),
                permit: partition.permit(cx),
                partition: partition.name().clone(),
                start,
                clearance,
            });
        }
    });

    for (broker, trims) in trims {
        let TimedCluster { cluster, timeout } = cx.destination();
        effects.send(send_trims(cluster, broker, trims, timeout));
    }
}

/// Sends the delayed trims as soon as a planned switch allows them. The switch must trim before it
/// stops mirroring, and would otherwise wait for the next timer tick.
pub(crate) fn trim_for_switch(partitions: &mut Partitions, cx: &Context, effects: &mut Effects) {
    let switch = cx.parts.states.model().switch(&cx.name);
    if switch.is_none_or(|switch| switch.step.is_over()) {
        return;
    }

    let busy = partitions.iter().filter(|partition| !partition.is_idle());
    let keys: Vec<_> = busy.map(Partition::key).collect();
    trim(partitions, &keys, cx, effects);
}

async fn send_trims(
    cluster: Cluster,
    broker: BrokerId,
    trims: Vec<TrimRequest>,
    timeout: Duration,
) -> Response {
    let connection = cluster.broker(broker, Lane::Control).await;

    // The partition may have been reassigned while the connection was being opened. Its new owner
    // may even have stopped it, and brokers cannot reject a late DeleteRecords request. So the
    // ownership is checked again, just before sending.
    let (sent, outdated): (Vec<_>, Vec<_>) = trims
        .iter()
        .partition(|trim| trim.permit.covers(&trim.partition));
    let starts: Vec<_> = sent
        .iter()
        .map(|trim| (trim.partition.clone(), trim.start, trim.clearance))
        .collect();

    let responses = match connection {
        Ok(connection) if !starts.is_empty() => {
            delete_records(&connection, starts, timeout).await.ok()
        }
        _ => None,
    };

    // The responses are in the order of `sent`. A trim without one counts as failed, and the next
    // tick decides it again.
    let mut responses = responses.unwrap_or_default().into_iter();
    let outcomes = sent.into_iter().chain(outdated).map(|trim| {
        let outcome = responses
            .next()
            .map_or(Err(None), |(_, outcome)| outcome.map_err(Some));
        (trim.tag, PartitionResponse::Trimmed(outcome))
    });
    Response::Partitions(outcomes.collect())
}

impl Trimmer {
    /// Handles the outcome of a trim: the new log start offset, or the broker's error, if any.
    pub(crate) fn trimmed(
        &mut self,
        partition: &mut Partition,
        outcome: Result<i64, Option<PartitionError>>,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let topic = &partition.name().topic;
        let event = match outcome {
            Ok(start) => {
                let lead_in = partition.state().lead_in();
                if lead_in.is_some_and(|lead_in| start >= lead_in.end_offset) {
                    self.denied.remove(topic);
                }
                partition.logs.destination_start = Some(start);
                Event::Trimmed(start)
            }
            Err(Some(PartitionError::Refused {
                code: code @ (ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::POLICY_VIOLATION),
                ..
            })) => {
                if self.denied.insert(Arc::clone(topic)) {
                    let remedy = if code == ErrorCode::POLICY_VIOLATION {
                        "add delete to cleanup.policy of the topic".to_owned()
                    } else {
                        let tools = cx.parts.destination.tools();
                        tools.remedy(&["Delete"], &["--topic", topic])
                    };
                    error!(
                        mirror = %cx.name,
                        %topic,
                        %code,
                        "the destination rejects DeleteRecords, so its log starts at a lower \
                         offset than the source's; {remedy}; truemirror retries automatically"
                    );
                }
                Event::Trim(Trim::Refused {
                    until: Instant::now() + TRIM_PAUSE,
                })
            }
            // The next tick tries again. By then the leader may have moved, or the high watermark
            // may have risen.
            Err(_) => Event::Trim(Trim::Idle),
        };

        partition.on(event, cx, effects);
        effects.schedule(partition.key(), PartitionAction::Advance);
    }
}

/// Reads the bounds of the destination's logs. Retention or another program may have removed or
/// added records there.
pub(crate) fn read_bounds(partitions: &Partitions, cx: &Context, effects: &mut Effects) {
    let mut by_broker: FxHashMap<BrokerId, Vec<_>> = FxHashMap::default();
    for partition in partitions.iter().filter(|partition| partition.is_copied()) {
        if let Some(broker) = partition.destination.broker() {
            by_broker
                .entry(broker)
                .or_default()
                .push(partition.target());
        }
    }

    for (broker, targets) in by_broker {
        let TimedCluster { cluster, timeout } = cx.destination();
        effects.send(async move {
            let kinds = [OffsetKind::LogStart, OffsetKind::HighWatermark];
            let logs = read_several(&cluster, broker, kinds, targets, timeout).await;
            let responses = logs.into_iter().map(|(tag, [start, high_watermark])| {
                (
                    tag,
                    PartitionResponse::Bounds {
                        start,
                        high_watermark,
                    },
                )
            });
            Response::Partitions(responses.collect())
        });
    }
}

/// Handles the log start offset and high watermark that were read from the destination. If its log
/// starts after the source's last known log start offset, reads the source's again, because that
/// value may just be outdated.
pub(crate) fn bounds_read(
    partition: &mut Partition,
    start: i64,
    high_watermark: i64,
    cx: &Context,
    effects: &mut Effects,
) {
    foreign_writes::end_read(partition, high_watermark, cx, effects);
    partition.review_source_retention(cx);

    if !partition.logs.seems_deleted_by_others(start) {
        let source_start = partition.logs.source_start;
        compare_starts(partition, start, source_start, cx, effects);
    } else if partition.source.broker().is_some() {
        let TimedCluster { cluster, timeout } = cx.source();
        let (tag, name) = partition.target();
        effects.send_for(tag, async move {
            let log = read_log(&cluster, name, timeout).await;
            PartitionResponse::Starts {
                destination: start,
                source: log.map(|log| log.start),
            }
        });
    }
}

/// Fails the partition if the source still has copied records below `start`, the destination's log
/// start offset. That means that another program has removed them from the copy.
pub(crate) fn compare_starts(
    partition: &mut Partition,
    start: i64,
    source_start: Option<i64>,
    cx: &Context,
    effects: &mut Effects,
) {
    // If the check cannot be made now, it is repeated when the log start offsets are next read.
    if !partition.is_copied() || source_start.is_none() || !cx.ownership.owns(partition.name()) {
        return;
    }

    // The destination's records are deleted up to `source_start`. So this read raises it only as
    // far as the destination's own start; only a Fetch response may raise it further.
    let logs = &mut partition.logs;
    logs.source_start = logs.source_start.max(source_start.min(Some(start)));

    // Some missing records are expected. The destination's own retention applies until truemirror
    // overrides the topic's configs, which happens only after both logs are compared.
    if let Err(missing) = logs.found_start(start)
        && start > partition.newest_turn(cx).removable_below()
    {
        let cause = Cause::of_difference(missing.diverged_at());
        let reason = missing.reason(&partition.recover_command(cx));
        partition.fail("diverged", reason, cause, cx, effects);
    }
}

/// Checks whether a compacted partition has lagged for longer than the source keeps tombstones. The
/// copy may then have missed deletions.
pub(crate) fn find_missed_deletions(
    partitions: &mut Partitions,
    now: Instant,
    cx: &Context,
    effects: &mut Effects,
) {
    let compacted = cx
        .topics
        .topics
        .keys()
        .filter(|topic| cx.topics.tombstones_kept(topic).is_some());
    let keys: Vec<_> = compacted
        .flat_map(|topic| partitions.keys_of_topic(topic))
        .collect();

    partitions.each(&keys, |partition| {
        let name = partition.name();
        let recorded = &partition.recorded;
        let labels = [&*cx.name, &name.topic, &name.partition.to_string()];
        let gauge = cx.parts.metrics.uncertain.with_label_values(&labels);
        gauge.set(i64::from(
            recorded.value().data_loss.uncertain_from.is_some(),
        ));

        if recorded.data_loss().uncertain_from.is_none()
            && partition.follows_source()
            // If the partition has moved, another process may have kept it up to date, and the lag
            // that this process sees means nothing.
            && cx.ownership.owns(name)
        {
            partition.check_missed_deletions(partition.lag(now), cx, effects);
        }
    });
}
