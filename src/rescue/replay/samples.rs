//! Samples the active topic before a replay. The samples warn of two surprises for consumers: the
//! replay's transactions may add the topic's first transaction markers, or an application may have
//! produced the same records again since the failover.

use std::collections::{BTreeMap, BTreeSet};

use truemirror_host::boxed;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;

use super::error::ReplayError;
use super::journal::Journal;
use super::originals::RescueReader;
use super::place::ClusterTopic;

const SAMPLED_PARTITIONS: usize = 4;
const SAMPLED_RECORDS: i64 = 20;

/// The limit of a search in one partition.
const SEARCHED_BYTES: usize = 1 << 20;

/// The offsets at the end of a partition in which markers are looked for.
const TAIL_OFFSETS: i64 = 100;

/// True if the topic is known to have transaction markers, so its consumers can deal with them.
pub(super) async fn has_markers(target: &ClusterTopic) -> Result<bool, ReplayError> {
    let mut partitions = Vec::from_iter((0..).zip(target.all_bounds().await?));
    partitions.retain(|(_, bounds)| bounds.start < bounds.stable);
    partitions.truncate(SAMPLED_PARTITIONS);

    for (index, bounds) in partitions {
        let start = bounds.start.max(bounds.stable.saturating_sub(TAIL_OFFSETS));
        let mut reader = target
            .log(index)
            .read(start..bounds.stable, ReadCommitted)
            .sparing();

        // A single transactional batch proves nothing, because it can be the control record that
        // truemirror wrote during a failover.
        let mut transactional = 0_usize;
        while let Some(batch) = reader.next().await? {
            transactional += usize::from(batch.transactional);
            if transactional > 1 {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// True if an application has written most of the first rescued records to the active topic again.
///
/// An application that reprocesses its input writes its lost output again right after the failover,
/// so the search starts there. Output that differs from run to run is not recognised. Once a replay
/// has begun the result is always false, because replayed records would look the same.
#[boxed]
pub(super) async fn are_produced_again(
    rescue: &ClusterTopic,
    active: &ClusterTopic,
    journal: &Journal,
) -> Result<bool, ReplayError> {
    if journal.has_sent_since(rescue) {
        return Ok(false);
    }

    let mut partitions = Vec::from_iter((0..active.partitions).zip(rescue.all_bounds().await?));
    partitions.retain(|(_, bounds)| bounds.start < bounds.end);
    partitions.truncate(SAMPLED_PARTITIONS);

    // Equal records count once, so a topic of identical heartbeats is not mistaken for repeated
    // output.
    let mut contents = BTreeSet::new();
    let mut sampled = 0_usize;
    let mut old_offsets = BTreeMap::new();
    for (index, bounds) in partitions {
        let end = bounds.end.min(bounds.start.saturating_add(SAMPLED_RECORDS));
        let mut reader = RescueReader::new(&rescue.log(index), bounds.start..end);
        while let Some(rescued) = reader.next().await? {
            let record = rescued.original;
            old_offsets.entry(index).or_insert(record.offset);
            contents.insert((record.key, record.value));
            sampled += 1;
        }
    }

    let mut repeated = 0_usize;
    for (index, old_offset) in old_offsets {
        let bounds = active.bounds(index).await?;
        let offsets = old_offset.max(bounds.start)..bounds.stable;
        let mut reader = active.log(index).read(offsets, ReadCommitted).sparing();

        let mut searched = 0_usize;
        while searched < SEARCHED_BYTES
            && let Some(batch) = reader.next().await?
        {
            searched = searched.saturating_add(batch.size_bytes);
            for record in batch.records {
                repeated += usize::from(contents.remove(&(record.key, record.value)));
            }
        }
    }
    Ok(repeated > sampled / 2)
}
