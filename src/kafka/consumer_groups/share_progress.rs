//! Measures how far share groups have progressed. A group's start offset can trail behind what it
//! has really processed, so this takes three readings in order: the group's start offset and lag,
//! the high watermarks, and the start offset and lag again. `domain::groups::shares` derives the
//! position from them, and explains why this order is safe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::groups::shares::{ShareProgress, ShareReading};
use truemirror_domain::types::TopicPartition;
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Cluster, Lane, Leaders};
use crate::consumer_groups::share_offsets::{ShareStates, describe_shares};
use crate::network::connection::{Connection, RequestError};
use crate::offsets::OffsetKind;
use crate::offsets::log_ends::{EndsError, EndsResult, LogEnds};

/// The progress of a share group in each of its partitions, or why it is unknown.
pub type GroupProgress = Result<BTreeMap<TopicPartition, ShareProgress>, ErrorCode>;

type HighWatermarks = BTreeMap<TopicPartition, EndsResult<1>>;

/// Reads the progress of share groups of `cluster`. `coordinator` is a connection to the broker
/// that coordinates them.
///
/// # Errors
/// [`RequestError`] if the coordinator does not respond.
#[truemirror_host::boxed]
pub async fn read_share_progress(
    cluster: &Cluster,
    coordinator: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, GroupProgress>, RequestError> {
    let before = describe_shares(coordinator, groups, timeout).await?;

    let states = before.values().flatten();
    let partitions: BTreeSet<_> = states.flat_map(BTreeMap::keys).cloned().collect();
    let partitions = Vec::from_iter(partitions);
    let ends = LogEnds::new(cluster, Lane::Groups, timeout, [OffsetKind::HighWatermark]);
    let high_watermarks = ends.of_all(&partitions).await;

    let after = describe_shares(coordinator, groups, timeout).await?;

    cluster.finished_ranges().drop_old();
    let mut by_group = BTreeMap::new();
    for (group, after) in after {
        let Some(before) = before.get(&group) else {
            continue;
        };
        let readings = readings(before, &high_watermarks, after, &cluster.leaders());
        if readings.is_err() {
            cluster.request_refresh();
        }
        let progress = readings.map(|readings| note_progress(cluster, &group, readings));
        by_group.insert(group, progress);
    }
    Ok(by_group)
}

/// Combines the three responses about one group.
fn readings(
    before: &ShareStates,
    high_watermarks: &HighWatermarks,
    after: ShareStates,
    leaders: &Leaders,
) -> Result<BTreeMap<TopicPartition, ShareReading>, ErrorCode> {
    let before = before.as_ref().map_err(|code| *code)?;

    let mut readings = BTreeMap::new();
    for (partition, after) in after? {
        let is_known = leaders.partition(&partition).is_some();
        let high_watermark = match high_watermarks.get(&partition) {
            Some(Ok([end])) => Some(*end),
            // The client caches only the leaders of mirrored topics. For any other topic, a missing
            // leader is not an error.
            Some(Err(EndsError::NoLeader(_))) if !is_known => None,
            None => None,
            // Without the high watermark, the group's position could fall back to its start offset.
            // So the group has an error until a later reading succeeds.
            Some(Err(_)) => return Err(ErrorCode::LEADER_NOT_AVAILABLE),
        };
        let reading = ShareReading {
            before: before.get(&partition).copied(),
            high_watermark,
            after,
        };
        readings.insert(partition, reading);
    }
    Ok(readings)
}

/// Returns the progress of a group, and caches the ranges that it has fully processed for the next
/// reading.
fn note_progress(
    cluster: &Cluster,
    group: &Arc<str>,
    readings: BTreeMap<TopicPartition, ShareReading>,
) -> BTreeMap<TopicPartition, ShareProgress> {
    let mut known = cluster.finished_ranges();

    let mut by_partition = BTreeMap::new();
    let mut ranges = BTreeMap::new();
    for (partition, reading) in readings {
        let progress = reading.progress(known.of(group, &partition));
        ranges.extend(progress.finished.map(|range| (partition.clone(), range)));
        by_partition.insert(partition, progress);
    }

    known.replace(group, ranges);
    by_partition
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::MetadataResponse;
    use kafka_protocol::messages::metadata_response::{
        MetadataResponsePartition, MetadataResponseTopic,
    };
    use truemirror_domain::groups::shares::ShareState;
    use truemirror_domain::side::Side;
    use truemirror_wire::api::admin::text;

    use super::*;
    use crate::cluster::Metadata;

    #[test]
    fn a_missing_leader_is_an_error_only_for_a_mirrored_partition() {
        let leaderless = MetadataResponsePartition::default().with_leader_id((-1).into());
        let mirrored = MetadataResponseTopic::default()
            .with_name(Some(text("mirrored")))
            .with_partitions(vec![leaderless]);
        let response = MetadataResponse::default().with_topics(vec![mirrored]);
        let mut leaders = Leaders::default();
        leaders.absorb(&Metadata::from_response(response), true);

        for (topic, error) in [
            ("mirrored", Some(ErrorCode::LEADER_NOT_AVAILABLE)),
            ("other", None),
        ] {
            let partition = TopicPartition::new(topic, 0);
            let state = ShareState {
                start_offset: 0,
                lag: Some(0),
            };
            let states: ShareStates = Ok([(partition.clone(), state)].into());
            let ends = [(partition, Err(EndsError::NoLeader(Side::Source)))].into();

            let found = readings(&states, &ends, states.clone(), &leaders);
            assert_eq!(found.err(), error, "{topic}");
        }
    }
}
