//! Estimates how many offsets of the source's topics are holes. It extrapolates from a few small
//! fetches rather than reading whole logs. `cost` turns the result into a time estimate.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use truemirror_domain::fill::Sample;
use truemirror_domain::records::aborted::Aborted;
use truemirror_domain::records::plan::{Action, Seen, plan};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::records::fetch_session::Wanted;
use truemirror_kafka::records::fetcher::Fetched;
use truemirror_kafka::records::prefetch::{PREFETCHED_AT_ONCE, fetch_starts};
use truemirror_wire::records::is_abort_marker;

use super::Connected;

/// Time limit for all reads. The largest topics are read first.
const SAMPLING_TIMEOUT: Duration = Duration::from_secs(15);

/// How many partitions of a topic are sampled, if its longest partition has a hole.
const PARTITIONS: usize = 8;

/// A log is divided into this many slices, and the start of each is read, because compaction leaves
/// more holes in the older ones.
const SLICES: i64 = 8;

/// The size of one read. It is also the size limit for decoding the record in a control batch.
const READ_BYTES: u16 = 16 * 1024;

/// The size of the only read of `holes_in`. Transaction markers come in bursts, so it must cover
/// many transactions to be representative.
const SINGLE_READ_BYTES: i32 = 256 * 1024;

/// The offsets of a topic that are not copied yet.
#[derive(Debug)]
pub(super) struct Uncopied {
    pub(super) topic: Arc<str>,
    pub(super) is_compacted: bool,
    /// The offset range of each partition, the longest first.
    pub(super) ranges: Vec<(i32, Range<i64>)>,
}

/// One slice of a log.
#[derive(Clone, Debug)]
struct Slice {
    partition: TopicPartition,
    offsets: Range<i64>,
    is_compacted: bool,
    read_bytes: i32,
}

/// Samples the `topics`, and returns the counts for each. A topic is missing from the result if the
/// source rejects every read, or if time runs out.
pub(super) async fn read(source: &Connected, topics: &[Uncopied]) -> BTreeMap<Arc<str>, Sample> {
    let deadline = Instant::now() + SAMPLING_TIMEOUT;
    let mut samples = BTreeMap::<Arc<str>, Sample>::new();

    // First the longest partition of each topic, then more partitions of the topics with holes.
    for partitions in [0..1, 1..PARTITIONS] {
        for number in 0..SLICES {
            let mut by_broker: BTreeMap<BrokerId, Vec<Slice>> = BTreeMap::new();
            for topic in topics {
                let has_holes = samples
                    .get(&topic.topic)
                    .is_some_and(|sample| sample.holes > 0);
                if partitions.start > 0 && !has_holes {
                    continue;
                }

                let ranges = topic.ranges.iter().take(partitions.end);
                for (index, range) in ranges.skip(partitions.start) {
                    let slice = Slice {
                        partition: TopicPartition::of(&topic.topic, *index),
                        offsets: slice_of(range, number),
                        is_compacted: topic.is_compacted,
                        read_bytes: READ_BYTES.into(),
                    };
                    if let Some((broker, _)) = source.cluster.leader(&slice.partition)
                        && !slice.offsets.is_empty()
                    {
                        by_broker.entry(broker).or_default().push(slice);
                    }
                }
            }

            let mut reads = Vec::new();
            for (broker, slices) in by_broker {
                reads.push(read_at(source, broker, slices, deadline));
            }
            for (topic, more) in join_all(reads).await.into_iter().flatten() {
                let sample = samples.entry(topic).or_default();
                sample.offsets = sample.offsets.saturating_add(more.offsets);
                sample.missing = sample.missing.saturating_add(more.missing);
                sample.holes = sample.holes.saturating_add(more.holes);
            }
        }
    }
    samples
}

/// The holes in an offset range of a partition, estimated from one read.
pub(crate) async fn holes_in(
    source: &Connected,
    partition: TopicPartition,
    offsets: Range<i64>,
) -> Option<Sample> {
    let (broker, _) = source.cluster.leader(&partition)?;
    let slice = Slice {
        partition,
        offsets,
        is_compacted: false,
        read_bytes: SINGLE_READ_BYTES,
    };

    let deadline = Instant::now() + SAMPLING_TIMEOUT;
    let (_, sample) = read_at(source, broker, vec![slice], deadline).await.pop()?;
    Some(sample)
}

fn slice_of(range: &Range<i64>, number: i64) -> Range<i64> {
    let width = (range.end.saturating_sub(range.start) / SLICES).saturating_add(1);
    let start = range.start.saturating_add(width.saturating_mul(number));
    start..start.saturating_add(width).min(range.end)
}

/// Reads slices that `broker` leads.
async fn read_at(
    source: &Connected,
    broker: BrokerId,
    slices: Vec<Slice>,
    deadline: Instant,
) -> Vec<(Arc<str>, Sample)> {
    let mut samples = Vec::new();
    let mut requests: Vec<Vec<Slice>> = slices
        .chunks(PREFETCHED_AT_ONCE)
        .rev()
        .map(Vec::from)
        .collect();
    while let Some(request) = requests.pop() {
        for fetched in fetch(source, broker, &request, deadline).await {
            let mut slices = request.iter();
            let Some(slice) = slices.find(|slice| slice.partition == fetched.partition) else {
                continue;
            };

            // A broker returns a batch that exceeds the fetch size only for the first partition of
            // a response, so an empty slice is fetched again on its own. That is needed only for a
            // compacted topic: in any other, large batches mean that there are few holes.
            if fetched.batches.is_empty() && slice.is_compacted && request.len() > 1 {
                requests.insert(0, vec![slice.clone()]);
            } else {
                let sample = sample_of_response(&slice.offsets, &fetched);
                samples.push((Arc::clone(&slice.partition.topic), sample));
            }
        }
    }
    samples
}

/// Fetches the start of each slice, and returns the partitions of the response that have no error.
async fn fetch(
    source: &Connected,
    broker: BrokerId,
    slices: &[Slice],
    deadline: Instant,
) -> Vec<Fetched> {
    if Instant::now() >= deadline {
        return Vec::new();
    }

    let mut partitions = Vec::new();
    for slice in slices {
        partitions.push(Wanted {
            partition: slice.partition.clone(),
            topic_id: source.listing.topic_id(&slice.partition.topic),
            fetch_offset: slice.offsets.start,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            partition_max_bytes: slice.read_bytes,
        });
    }

    let cluster = source.cluster.clone();
    let fetching = fetch_starts(
        cluster,
        broker,
        Lane::Compare,
        partitions,
        source.time_limit,
    );
    timeout_at(deadline, fetching).await.unwrap_or_default()
}

fn sample_of_response(slice: &Range<i64>, fetched: &Fetched) -> Sample {
    let batches = fetched.batches.iter().map(|batch| Seen {
        header: &batch.header,
        abort_marker: is_abort_marker(batch, usize::from(READ_BYTES)).unwrap_or(false),
    });
    let aborted = Aborted::new(fetched.aborted.iter().copied());
    sample_of(slice, &batches.collect::<Vec<_>>(), aborted)
}

/// Extrapolates the whole slice from the headers of its first batches. If there is no batch, the
/// slice is assumed to have no holes.
fn sample_of(slice: &Range<i64>, batches: &[Seen<'_>], aborted: Aborted) -> Sample {
    let (actions, _) = plan(slice.start, batches.iter().copied(), aborted);
    let mut read = Sample::default();
    let mut next = slice.start;

    for action in actions {
        if next >= slice.end {
            break;
        }
        match action {
            Action::Fill { end_offset, .. } => {
                read.add_hole(end_offset.min(slice.end).saturating_sub(next));
                next = end_offset;
            }
            Action::Append { index } | Action::Recode { index } => {
                let Some(seen) = batches.get(index) else {
                    break;
                };
                let offsets = i64::from(seen.header.last_offset_delta).saturating_add(1);
                let records = i64::from(seen.header.record_count);
                let missing = offsets.saturating_sub(records);
                read.add_records(records);
                read.add_hole(missing);
                // Estimate the number of holes inside the batch. If its records are spread randomly
                // over its offsets, this many of them follow a hole.
                let holes = records.saturating_mul(missing).checked_div(offsets);
                let more = holes.unwrap_or(0).saturating_sub(1);
                read.holes = read.holes.saturating_add(u64::try_from(more).unwrap_or(0));
                next = seen.header.end_offset();
            }
        }
    }

    let width = slice.end.saturating_sub(slice.start);
    let whole = read.fill_range(width);
    Sample {
        offsets: u64::try_from(width).unwrap_or(0),
        missing: whole.missing,
        holes: whole.holes,
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::{BatchHeader, ProducerEpoch, ProducerId};

    use super::*;

    fn header(&(base_offset, offsets, record_count, attributes): &Batch) -> BatchHeader {
        BatchHeader {
            base_offset,
            partition_leader_epoch: LeaderEpoch(0),
            attributes,
            last_offset_delta: offsets - 1,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            base_sequence: 0,
            record_count,
            size_bytes: 100,
        }
    }

    /// The first offset, the number of offsets and of records, and the attributes.
    type Batch = (i64, i32, i32, i16);

    #[test]
    fn offset_holes_in_a_log_slice_are_extrapolated_from_its_first_batches() {
        let open = BatchHeader::TRANSACTIONAL;
        let marker = BatchHeader::TRANSACTIONAL | BatchHeader::CONTROL;
        // Each case has the batches, whether their transaction is aborted, and the expected numbers
        // of missing offsets and of holes in 10,000 offsets.
        let cases: [(&[Batch], bool, (u64, u64)); 7] = [
            (&[], false, (0, 0)),
            (&[(0, 10, 10, 0)], false, (0, 0)),
            (&[(999, 1, 1, 0), (1_999, 1, 1, 0)], false, (9_990, 10)),
            (&[(5_000_000, 1, 1, 0)], false, (10_000, 1)),
            (&[(0, 100, 10, 0)], false, (9_000, 900)),
            (&[(0, 9, 9, open), (9, 1, 1, marker)], false, (1_000, 1_000)),
            (&[(0, 9, 9, open), (9, 1, 1, marker)], true, (10_000, 1_000)),
        ];
        for (batches, is_aborted, wanted) in cases {
            let headers: Vec<_> = batches.iter().map(header).collect();
            let seen = headers.iter().map(|header| Seen {
                header,
                abort_marker: is_aborted && header.has(BatchHeader::CONTROL),
            });
            let aborted = Aborted::new(is_aborted.then_some((ProducerId(7), 0)));
            let sample = sample_of(&(0..10_000), &seen.collect::<Vec<_>>(), aborted);
            assert_eq!(sample.offsets, 10_000);
            assert_eq!((sample.missing, sample.holes), wanted, "{batches:?}");
        }
    }

    #[test]
    fn slices_cover_each_offset_of_the_log_once() {
        for range in [5..8, 0..80, 3..i64::MAX] {
            let mut next = range.start;
            let slices = (0..SLICES).map(|number| slice_of(&range, number));
            for slice in slices.filter(|slice| !slice.is_empty()) {
                assert_eq!(slice.start, next);
                next = slice.end;
            }
            assert_eq!(next, range.end);
        }
    }
}
