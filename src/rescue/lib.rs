//! Saves records before a repair destroys them. They are copied to a rescue topic on the same
//! cluster, from which `replay` can send them to the active cluster. In this crate, the destination
//! is the cluster under repair, and the source is the cluster that keeps its log.
//!
//! The rescue topic has the same partitions as the topic. The last record of a rescue partition
//! tells how far the original partition was saved, so that another process can continue after a
//! crash. Each record is saved only once, because the writer tracks the end offset of each rescue
//! partition and rereads its last record whenever the outcome of a write is unknown.

mod batch;
mod headers;
mod logs;
pub mod replay;
mod shifted;
mod topic;
mod writer;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;
use truemirror_domain::append::AppendFailure;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::cluster::{Cluster, ClusterError, Topics};
use truemirror_kafka::network::connect::BadAddress;
use truemirror_kafka::records::isolation::IsolationLevel::{ReadCommitted, ReadUncommitted};
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;
use truemirror_verify::PARTITIONS_AT_ONCE;
use truemirror_verify::zip::ZipReader;
use truemirror_wire::encode::EncodeError;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;

use self::batch::{Batcher, largest_size};
use self::logs::LogBounds;
use self::shifted::Originals;
pub use self::topic::RescueTopic;
use self::writer::Writer;

/// The maximum number of passes over a topic. Each pass saves what other programs have written
/// since the previous one.
const MAX_PASSES: u32 = 10;

/// Why records could not be saved. Nothing may be deleted or truncated then.
#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    /// One of the logs cannot be read.
    #[error("cannot read the records to save")]
    Read(#[from] ReadError),
    /// A leader did not report its start and end offsets.
    #[error("{partition}: the leader did not report the end offset")]
    Ends {
        /// The partition.
        partition: TopicPartition,
    },
    /// The rescue topic cannot be created.
    #[error("cannot create the rescue topic")]
    Create(#[from] AdminError),
    /// The destination cannot be reached.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The destination rejects writes to the rescue topic, or another program writes to it.
    #[error("cannot write to {partition}")]
    Append {
        /// The partition of the rescue topic.
        partition: TopicPartition,
        /// The cause.
        #[source]
        source: AppendFailure,
    },
    /// A record does not fit into a batch.
    #[error("{partition}: a record cannot be written")]
    Encode {
        /// The partition of the rescue topic.
        partition: TopicPartition,
        /// The cause.
        #[source]
        source: EncodeError,
    },
    /// The rescue topic did not accept the records in time.
    #[error("{partition} did not accept the records within {after:?}")]
    Late {
        /// The partition of the rescue topic.
        partition: TopicPartition,
        /// The time limit.
        after: Duration,
    },
    /// Other programs keep writing to the topic.
    #[error("other programs keep writing to the destination topic {topic}; stop them")]
    Busy {
        /// The topic.
        topic: Arc<str>,
    },
    /// A configured address is wrong.
    #[error(transparent)]
    Address(#[from] BadAddress),
}

/// The logs to compare, and the topic that gets the records.
#[derive(Debug)]
pub struct RescueParts {
    /// The cluster that keeps its log.
    pub source: Cluster,
    /// The cluster whose log is to be deleted or truncated.
    pub destination: Cluster,
    /// The topic.
    pub topic: Arc<str>,
    /// Its id at the source.
    pub source_topic_id: TopicId,
    /// Its id at the destination.
    pub destination_topic_id: TopicId,
    /// Its number of partitions at the destination.
    pub partitions: i32,
    /// For each partition that may have missed tombstones, the offset from which it has.
    pub stale_below: BTreeMap<i32, i64>,
    /// The name of the rescue topic, as built by
    /// [`rescue_topic`](truemirror_domain::topics::rescue::rescue_topic). A process that continues
    /// after a crash must use the same name.
    pub rescue_topic: Arc<str>,
    /// The number of replicas of the rescue topic; -1 for the broker's default.
    pub replication_factor: i16,
    /// The time limit of each response.
    pub request_timeout: Duration,
    /// The wall clock, in milliseconds since 1970.
    pub wall_clock_ms: fn() -> i64,
}

/// The caller's choice of what to do with a record that only the destination has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    Save,
    Skip,
    /// The rescue of the partition ends before this record.
    Stop,
}

type Picker<'p> = &'p mut (dyn FnMut(&Record) -> Pick + Send);

/// The result of one pass over a partition.
struct SavedPartition {
    index: i32,
    /// The end offset of the partition at the destination. All records below it that need saving
    /// are saved.
    end: i64,
    records: u64,
}

/// Saves the records of one topic.
#[derive(Debug)]
pub struct Rescue {
    parts: RescueParts,
    /// A client of the destination for writing to the rescue topic; `None` if records are only
    /// counted. It is separate from `parts.destination`, because a mirror's client drops the
    /// metadata of topics that are not mirrored, such as the rescue topic.
    write_cluster: Option<Cluster>,
    /// The id of the rescue topic, once it exists.
    rescue_topic_id: OnceCell<TopicId>,
    /// False if the source has deleted the topic, so that it has none of the records.
    has_original: bool,
}

impl Rescue {
    /// Creates a rescue. This sends no request yet.
    ///
    /// # Errors
    /// If an address of the destination is wrong.
    pub fn new(parts: RescueParts) -> Result<Self, RescueError> {
        let write_cluster = parts.destination.anew()?;
        write_cluster.set_topics([Arc::clone(&parts.rescue_topic)]);
        Ok(Self {
            write_cluster: Some(write_cluster),
            ..Self::counting(parts)
        })
    }

    /// Saves records without consulting the source, which has deleted the topic.
    #[must_use]
    pub fn without_original(self) -> Self {
        Self {
            has_original: false,
            ..self
        }
    }

    /// Creates a rescue that only counts the records that it would save, and writes nothing.
    pub fn counting(parts: RescueParts) -> Self {
        Self {
            write_cluster: None,
            rescue_topic_id: OnceCell::new(),
            has_original: true,
            parts,
        }
    }

    /// Saves all partitions, each from its offset in `differs_at`, or from its log start if it has
    /// none there. Repeats this for newly written records until a pass finds that no end offset has
    /// changed. Returns the number of saved records, once all in-sync replicas have them. If there
    /// is nothing to save, no rescue topic is created.
    ///
    /// # Errors
    /// See [`RescueError`]. Calling it again continues after the records that are already saved.
    pub async fn save_topic(&self, differs_at: &BTreeMap<i32, i64>) -> Result<u64, RescueError> {
        let mut saved_ends: BTreeMap<i32, i64> = BTreeMap::new();
        let mut records = 0_u64;

        for _ in 0..MAX_PASSES {
            let saves = stream::iter(0..self.parts.partitions).map(async |index| {
                let partition = TopicPartition::new(&self.parts.topic, index);
                let bounds = self.read_bounds(&partition).await?;
                let from = saved_ends.get(&index).or_else(|| differs_at.get(&index));
                let from = from.copied().unwrap_or(bounds.destination_start);
                let records = self
                    .save(&partition, &bounds, from, &mut |_| Pick::Save)
                    .await?;
                Ok::<_, RescueError>(SavedPartition {
                    index,
                    end: bounds.destination_end,
                    records,
                })
            });
            let pass: Vec<_> = saves
                .buffer_unordered(PARTITIONS_AT_ONCE)
                .try_collect()
                .await?;

            let mut has_new_ends = false;
            for saved in pass {
                let previous_end = saved_ends.insert(saved.index, saved.end);
                has_new_ends |= previous_end != Some(saved.end);
                records = records.saturating_add(saved.records);
            }
            if !has_new_ends {
                return Ok(records);
            }
        }

        Err(RescueError::Busy {
            topic: Arc::clone(&self.parts.topic),
        })
    }

    /// Closes the connections to the rescue topic.
    pub async fn close(&self) {
        if let Some(write_cluster) = &self.write_cluster {
            write_cluster.close().await;
        }
    }

    /// Saves the records of one partition from the offset `from` on, to the end of its log. Leaves
    /// out records that the source has. Returns the number of saved records, once all in-sync
    /// replicas have them.
    ///
    /// # Errors
    /// See [`RescueError`]. Calling it again continues after the records that are already saved.
    pub async fn save_partition(&self, index: i32, from: i64) -> Result<u64, RescueError> {
        self.save_picked(index, from, &mut |_| Pick::Save).await
    }

    /// Like [`Rescue::save_partition`], for the records that `pick` selects.
    pub async fn save_picked(
        &self,
        index: i32,
        from: i64,
        pick: Picker<'_>,
    ) -> Result<u64, RescueError> {
        let partition = TopicPartition::new(&self.parts.topic, index);
        let bounds = self.read_bounds(&partition).await?;
        self.save(&partition, &bounds, from, pick).await
    }

    /// Saves the records at these `offsets` as long as they fit into the byte budget `room`, and
    /// subtracts their size from it. Several partitions can share the budget. Returns the offset up
    /// to which this partition is saved.
    pub async fn save_within(
        &self,
        index: i32,
        offsets: Range<i64>,
        room: &AtomicU64,
    ) -> Result<i64, RescueError> {
        let mut saved_end = offsets.end;
        let mut while_it_fits = |record: &Record| {
            let size = u64::try_from(largest_size(record)).unwrap_or(u64::MAX);
            let take_room = || {
                room.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |room| {
                    room.checked_sub(size)
                })
            };
            if record.offset < offsets.end && take_room().is_ok() {
                return Pick::Save;
            }
            saved_end = saved_end.min(record.offset);
            Pick::Stop
        };

        self.save_picked(index, offsets.start, &mut while_it_fits)
            .await?;
        Ok(saved_end)
    }

    /// Like [`Rescue::save_partition`], for each partition and first offset in `starts`. Saves
    /// several partitions at a time, because the writer of each one first waits half a second, so
    /// that any request still in flight from an earlier process can land.
    pub async fn save_partitions(&self, starts: Vec<(i32, i64)>) -> Result<u64, RescueError> {
        let saves = stream::iter(starts).map(|(index, from)| self.save_partition(index, from));
        let counts: Vec<u64> = saves
            .buffer_unordered(PARTITIONS_AT_ONCE)
            .try_collect()
            .await?;
        Ok(counts.into_iter().fold(0, u64::saturating_add))
    }

    async fn save(
        &self,
        partition: &TopicPartition,
        bounds: &LogBounds,
        from: i64,
        pick: Picker<'_>,
    ) -> Result<u64, RescueError> {
        let logs = BySide::from_fn(|side| self.parts.log(side, partition));
        // A foreign record is one that another program, not truemirror, wrote to the destination.
        // Once one is found, this reads the source's records from that offset on.
        let mut originals = None;
        // A second reader of the source. It starts at a mirrored batch that may have landed before
        // its correct offset, and is kept for as long as the destination's records match it.
        let mut misplaced = None;
        let mut batcher = Batcher::default();
        let mut writer = None;
        let mut records = 0_u64;

        // Above the last stable offset the log is read uncommitted. No consumer has seen the
        // records of an open transaction, but they are saved too, because nobody can commit them
        // after the repair.
        let from = from.max(bounds.destination_start);
        let decided = from..bounds.destination_stable;
        let undecided = from.max(bounds.destination_stable)..bounds.destination_end;

        let stale_below = self.parts.stale_below.get(&partition.partition);
        let stale_end = stale_below.map_or(0, |offset| bounds.source_end.min(*offset));

        // The source is always read as its consumers see it.
        let read_source = |range| logs.source.read(range, ReadCommitted).sparing();

        'log: for (range, isolation) in [(decided, ReadCommitted), (undecided, ReadUncommitted)] {
            let at_source = range.start.max(bounds.source_start)..range.end.min(bounds.source_end);
            let copy = logs.destination.read(range, isolation).sparing();
            let mut pairs = ZipReader::new(read_source(at_source), [copy]);

            while let Some(pair) = pairs.next_pair().await.map_err(|unread| unread.error)? {
                if originals.is_none()
                    && let Some(offset) = pair.early_copy()
                {
                    misplaced = Some(originals_from(offset, &logs.source, bounds));
                }
                if let (Some(at_source), (_, Some(record))) = (&mut misplaced, pair.records()) {
                    if at_source.take(record).await? {
                        continue;
                    }
                    misplaced = None;
                }

                let Some(record) = pair.to_rescue().cloned() else {
                    continue;
                };

                // The source has compacted such a record away. If its tombstone was missed, a replay
                // would bring a deleted key back.
                if pair.is_copy() && pair.records().0.is_none() && record.offset < stale_end {
                    continue;
                }

                // A foreign record takes up an offset, so the mirrored records after it have other
                // offsets than their originals. Such a record is skipped only if the source has one
                // with the same content.
                if !pair.is_copy() {
                    originals
                        .get_or_insert_with(|| originals_from(record.offset, &logs.source, bounds));
                } else if let Some(originals) = &mut originals
                    && originals.take(&record).await?
                {
                    continue;
                }

                match pick(&record) {
                    Pick::Save => records = records.saturating_add(1),
                    Pick::Skip => continue,
                    Pick::Stop => break 'log,
                }
                if let Some(batch) = batcher.push(record) {
                    self.write(&mut writer, partition, bounds, batch).await?;
                }
            }
        }

        if let Some(batch) = batcher.finish() {
            self.write(&mut writer, partition, bounds, batch).await?;
        }
        Ok(records)
    }

    /// Writes a batch to the rescue topic. The writer is opened only with the first batch, so that
    /// no empty rescue topic is created.
    async fn write(
        &self,
        writer: &mut Option<Writer>,
        partition: &TopicPartition,
        bounds: &LogBounds,
        records: Vec<Record>,
    ) -> Result<(), RescueError> {
        let Some(write_cluster) = &self.write_cluster else {
            return Ok(());
        };

        let writer = match writer {
            Some(writer) => writer,
            None => writer.insert(self.open_writer(write_cluster, partition, bounds).await?),
        };
        writer.write(records).await
    }

    /// Opens a writer that continues after the records that an earlier attempt has saved.
    async fn open_writer(
        &self,
        write_cluster: &Cluster,
        partition: &TopicPartition,
        bounds: &LogBounds,
    ) -> Result<Writer, RescueError> {
        let creating = self
            .rescue_topic_id
            .get_or_try_init(|| self.create_topic(write_cluster));
        let topic_id = *creating.await?;
        let mut writer = Writer::new(write_cluster, &self.parts, partition.partition, topic_id);

        if let Some(offset) = writer.last_saved_offset().await? {
            let start = offset.max(bounds.destination_start);
            let end = offset.saturating_add(1).min(bounds.destination_end);
            let log = self.parts.log(Side::Destination, partition);
            let batch = log
                .read(start..end, ReadUncommitted)
                .sparing()
                .next()
                .await?;
            writer.confirm_last_saved(batch.as_ref().and_then(|batch| batch.records.first()));
        }
        Ok(writer)
    }

    /// Creates the rescue topic, unless an earlier process has done so.
    async fn create_topic(&self, write_cluster: &Cluster) -> Result<TopicId, RescueError> {
        let parts = &self.parts;
        let name = &parts.rescue_topic;
        let topic = RescueTopic {
            name,
            partitions: parts.partitions,
            replication_factor: parts.replication_factor,
        };
        let wanted = topic.wanted();

        let controller = write_cluster.controller().await?;
        match wanted.create(&controller, parts.request_timeout).await {
            Ok(topic_id) if !topic_id.is_zero() => return Ok(topic_id),
            Ok(_) => {}
            Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
            Err(error) => return Err(error.into()),
        }

        // The topic existed already, or the CreateTopics response had no topic id. Get the id from
        // the metadata.
        let topics = Topics::Named(vec![Arc::clone(name)]);
        Ok(write_cluster.refresh(topics).await?.topic_id(name))
    }
}

fn originals_from(offset: i64, source: &Log, bounds: &LogBounds) -> Originals {
    Originals::new(source, offset.max(bounds.source_start)..bounds.source_end)
}
