//! A mirrored topic can be larger than its source, because of its fillers. A stop restores the
//! source's `retention.bytes`, which could then delete real records. This file measures the excess
//! while the source is still available, and raises the limit at the stop if necessary.
//! `domain::topics::size_limit` calculates the limit. A limit is only ever raised here, which costs
//! disk space but no records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::warn;
use truemirror_coordinator::ReadModel;
use truemirror_domain::gate::Destruction;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::size_limit::{RaisedLimit, RaisedRetention};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::topics::restoration::Restoration;
use truemirror_domain::topics::size_limit::{PartitionSizes, RETENTION_BYTES, is_negligible};
use truemirror_domain::topics::tiering::Tiering;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::admin::effective;
use truemirror_kafka::admin::log_dirs::log_sizes;
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;

use crate::configs::final_changes::Restorations;
use crate::topics::context::Context;
use crate::topics::describe::destination_defaults;
use crate::topics::step_error::StepError;

/// The longest wait for a size or an offset. Applications wait for the stop to complete, so a value
/// that takes longer is treated as unknown, and the topic gets a higher limit instead.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(1);

type Sizes = BTreeMap<TopicPartition, i64>;

/// Returns the `retention.bytes` that a stop restores; `None` if mirroring does not override this
/// config.
fn restored_limit(record: &TopicValue) -> Option<ConfigChange> {
    let mut configs = record.restored_configs.iter();
    configs.find(|(key, _)| &**key == RETENTION_BYTES).cloned()
}

/// `None` for an unlimited size.
fn parse_limit(value: &str) -> Option<i64> {
    value.parse().ok().filter(|limit| *limit >= 0)
}

/// Returns, for each topic, the size limit that applies once its `retention.bytes` is restored.
/// Leaves out topics without a limit.
async fn limits(
    context: &Context,
    restored: BTreeMap<Arc<str>, ConfigChange>,
) -> Result<BTreeMap<Arc<str>, i64>, StepError> {
    let mut default = None;
    if restored.values().any(|(_, value)| value.is_none()) {
        default = effective(&destination_defaults(context).await?).remove(RETENTION_BYTES);
    }

    let limits = restored.into_iter().filter_map(|(name, (_, value))| {
        Some((name, parse_limit(value.as_ref().or(default.as_ref())?)?))
    });
    Ok(limits.collect())
}

/// Records by how many bytes each destination topic with a size limit exceeds its source topic.
/// This is done in advance, because the source is unreachable during a failover.
pub(crate) async fn note_excess(
    context: &Context,
    listings: BySide<Arc<Metadata>>,
) -> Result<(), StepError> {
    let restored = context.pick(|record| {
        if record.is_held() {
            restored_limit(record)
        } else {
            None
        }
    });
    let limits = limits(context, restored).await?;
    let topics: Vec<_> = limits.keys().cloned().collect();

    // The destination is measured first. Records that arrive in between then cannot make it seem
    // larger than the source.
    let time_limit = context.request_timeout;
    let copies = log_sizes(
        &context.destination,
        &listings.destination.topics,
        &topics,
        time_limit,
    )
    .await;
    let originals = log_sizes(
        &context.source,
        &listings.source.topics,
        &topics,
        time_limit,
    )
    .await;

    let model = context.states.model();
    let noted = model.note_values::<kinds::ExcessBytes>(&context.mirror);
    let mut changed = Vec::new();
    for (name, limit) in limits {
        let Some(copy) = listings.destination.topics.get(&name) else {
            continue;
        };

        // `retention.bytes` applies to each partition, so the largest excess counts. If a size is
        // unknown, the previous note stays.
        let excess = copy.partitions.keys().try_fold(0_i64, |largest, index| {
            let partition = TopicPartition::of(&name, *index);
            Some(
                largest.max(
                    copies
                        .get(&partition)?
                        .saturating_sub(*originals.get(&partition)?),
                ),
            )
        });

        // Sizes change all the time, so a small change is not worth a write.
        let is_noted = |excess: &i64| {
            noted
                .get(&name)
                .is_some_and(|noted| is_negligible(excess.saturating_sub(*noted), limit))
        };
        if let Some(excess) = excess.filter(|excess| !is_noted(excess)) {
            changed.push((name, Note::ExcessBytes(excess)));
        }
    }

    if !changed.is_empty() {
        context
            .states
            .set_each_note(&context.mirror, changed)
            .await?;
    }
    Ok(())
}

/// The facts about the stopped topics that have a limit.
struct TopicMeasurements {
    listing: Arc<Metadata>,
    sizes: BySide<Sizes>,
    starts: BTreeMap<Arc<str>, OffsetsByPartition>,
    ends: BTreeMap<Arc<str>, OffsetsByPartition>,
}

/// Raises the planned `retention.bytes` of those `topics` that need more room than they did on the
/// source.
pub(crate) async fn raise_retention_bytes(
    context: &Context,
    topics: Vec<Arc<str>>,
    plans: &mut Restorations,
) -> Result<(), StepError> {
    let limits = topics.into_iter().filter_map(|name| {
        let limit = parse_limit(&plans.get(&name)?.intended(RETENTION_BYTES)?)?;
        Some((name, limit))
    });
    let limits: BTreeMap<_, _> = limits.collect();
    if limits.is_empty() {
        return Ok(());
    }

    let mut measured = Box::pin(measure(context, limits.keys().cloned().collect())).await?;
    // Ignore the destination's sizes for topics with tiered storage: brokers report only local
    // bytes, while retention also counts remote ones. The source's sizes can stay. If they are too
    // small, that only raises the limit further.
    measured.sizes.destination.retain(|partition, _| {
        let current = plans.get(&partition.topic).map(Restoration::current);
        current.is_some_and(|configs| !configs.is_empty() && Tiering::of(configs) == Tiering::Off)
    });

    let mut notes = Vec::new();
    for (name, plan) in plans {
        let limit = limits.get(name);
        let Some(raised) = limit.and_then(|limit| raised_limit(context, name, *limit, &measured))
        else {
            continue;
        };

        warn!(
            mirror = %context.mirror, topic = %name,
            limit = raised.original, raised_to = raised.raised,
            "the mirrored topic may be larger than its source, so truemirror is raising \
             retention.bytes; truemirror status shows when the limit can be restored"
        );
        plan.set(RETENTION_BYTES, raised.raised);

        // The same note has the `retention.ms` that `time_limit` has suspended, which must be kept.
        let key = NoteKind::LimitRaised.of(&context.mirror, name);
        let earlier = context.states.model().note(&key);
        let raised = RaisedRetention {
            size: Some(raised),
            time: earlier.and_then(|note| note.value::<kinds::LimitRaised>()?.time),
        };
        notes.push((Arc::clone(name), Note::LimitRaised(raised)));
    }

    if !notes.is_empty() {
        context.states.set_each_note(&context.mirror, notes).await?;
    }
    Ok(())
}

async fn measure(context: &Context, topics: Vec<Arc<str>>) -> Result<TopicMeasurements, StepError> {
    let destination = &context.destination;
    let listing = destination.refresh(Topics::Named(topics.clone())).await?;

    // Without its partitions, a topic would seem to fit under any limit.
    let has_partitions = |name| {
        listing
            .topics
            .get(name)
            .is_some_and(|copy| !copy.partitions.is_empty())
    };
    if let Some(name) = topics.iter().find(|name| !has_partitions(*name)) {
        let cluster = destination.name();
        return Err(StepError::Waiting(format!(
            "{cluster} has not listed the partitions of topic {name}"
        )));
    }

    let offsets = async |kind| {
        let reading = topic_ends(destination, &listing, &topics, kind);
        timeout(MEASUREMENT_TIMEOUT, reading)
            .await
            .unwrap_or_default()
    };

    // Do not ask the source about topics that were stopped without it. It is probably still
    // unreachable, and a failover must not wait for it.
    let stops = context.states.model().failover_notes(&context.mirror);
    let mut with_source = topics.clone();
    with_source.retain(|name| {
        stops
            .get(name)
            .is_none_or(|stop| stop.source_has_answered && !stop.is_abandoned)
    });
    let source_leaders = context.source.leaders();

    let (source_sizes, destination_sizes, starts, ends) = tokio::join!(
        log_sizes(
            &context.source,
            &source_leaders.topics,
            &with_source,
            MEASUREMENT_TIMEOUT
        ),
        log_sizes(destination, &listing.topics, &topics, MEASUREMENT_TIMEOUT),
        offsets(OffsetKind::LogStart),
        offsets(OffsetKind::HighWatermark),
    );
    Ok(TopicMeasurements {
        listing,
        sizes: BySide {
            source: source_sizes,
            destination: destination_sizes,
        },
        starts,
        ends,
    })
}

/// The limit that the topic needs; `None` if `domain::gate` finds `limit` safe.
fn raised_limit(
    context: &Context,
    name: &Arc<str>,
    limit: i64,
    measured: &TopicMeasurements,
) -> Option<RaisedLimit> {
    let model = context.states.model();
    let last_excess = model.note_value::<kinds::ExcessBytes>(&context.mirror, name);
    let copy = measured.listing.topics.get(name)?;

    let mut needed = limit;
    let mut oversized_ends = OffsetsByPartition::new();
    for index in copy.partitions.keys() {
        let partition = TopicPartition::of(name, *index);
        let offset_in = |offsets: &BTreeMap<Arc<str>, OffsetsByPartition>| {
            offsets.get(name)?.get(index).copied()
        };

        // An unknown offset is replaced by the value that makes the log longest, and so the limit
        // highest.
        let start = offset_in(&measured.starts).unwrap_or(0);
        let end = offset_in(&measured.ends).or_else(|| context.stopped_end(name, *index));

        let sizes = PartitionSizes {
            copy: measured.sizes.destination.get(&partition).copied(),
            original: measured.sizes.source.get(&partition).copied(),
            last_excess,
            offsets: end.unwrap_or(i64::MAX).saturating_sub(start),
        };
        let needed_by_partition = sizes.needed_limit(limit);
        if needed_by_partition > limit {
            needed = needed.max(needed_by_partition);
            oversized_ends.insert(*index, end.unwrap_or(i64::MAX));
        }
    }

    // The original limit is safe if every partition keeps under it what the source would keep.
    let restore = Destruction::SizeLimit { limit, needed };
    if restore.clearance().is_some() {
        return None;
    }
    Some(RaisedLimit {
        original: limit_before_raises(context, name, limit),
        raised: needed,
        log_ends: LogOffsets::new(copy.topic_id, oversized_ends),
    })
}

/// Returns the limit that the topic's administrator has chosen. That is not always `limit`, which
/// an earlier stop on either cluster may have raised, without anybody lowering it again.
fn limit_before_raises(context: &Context, name: &Arc<str>, limit: i64) -> i64 {
    let noted = |model: &ReadModel, mirror| model.note_value::<kinds::LimitRaised>(mirror, name);
    let ours = noted(context.states.model(), &context.mirror);
    let pair = context.upstream.model().zip(context.pair());
    let theirs = pair.and_then(|(model, pair)| noted(model, pair));
    let mut earlier = ours.into_iter().chain(theirs).filter_map(|note| note.size);
    earlier
        .find(|earlier| earlier.raised == limit)
        .map_or(limit, |earlier| earlier.original)
}
