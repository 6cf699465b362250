//! Copies the records that only the destination has to a rescue topic there, before their log is
//! deleted or cut. Must not delete or cut a log, and not decide when to do so.
//!
//! The rescue topic has the same partitions. Its last record says how far a partition was saved, so
//! that another process continues after a crash. A record is saved once, because the appender knows
//! the end of each rescue partition.

mod logs;
mod shifted;
mod topic;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;
use truemirror_domain::append::AppendFailure;
use truemirror_domain::side::Side;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::cluster::{Cluster, ClusterError, Topics};
use truemirror_kafka::network::connect::BadAddress;
use truemirror_kafka::records::reader::ReadError;
use truemirror_verify::zip::ZipReader;
use truemirror_wire::encode::EncodeError;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;

use self::logs::Ends;
use self::shifted::Originals;
pub use self::topic::create_rescue_topic;
use self::writer::Writer;

/// Partitions that are saved at the same time. Each holds a batch of both logs and one to write.
const SAVED_AT_ONCE: usize = 4;

/// How often the ends of the logs are looked at until nobody writes any more.
const PASSES: u32 = 10;

/// The bytes of one batch of the rescue topic. A larger record has a batch of its own.
const BATCH_BYTES: usize = 512 * 1024;

/// The most bytes that a record needs besides key, value and its own headers: lengths, deltas and
/// our three headers.
const RECORD_OVERHEAD: usize = 160;

/// The most bytes for the two lengths of a header.
const HEADER_OVERHEAD: usize = 10;

/// Why records could not be saved. Nothing may be deleted or cut then.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RescueError {
    /// One of the logs cannot be read.
    #[error("cannot read the records to save")]
    Read(#[from] ReadError),
    /// A leader does not say where its log begins and ends.
    #[error("{partition}: the leader does not say where the log ends")]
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
    /// The destination refuses records in the rescue topic, or another program writes there.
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
    /// The rescue topic did not take the records in time.
    #[error("{partition} did not take the records within {after:?}")]
    Late {
        /// The partition of the rescue topic.
        partition: TopicPartition,
        /// The time limit.
        after: Duration,
    },
    /// Other programs write to the topic without a pause.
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
    /// The cluster whose log is to be deleted or cut.
    pub destination: Cluster,
    /// The topic.
    pub topic: Arc<str>,
    /// Its id at the source.
    pub source_topic_id: TopicId,
    /// Its id at the destination.
    pub destination_topic_id: TopicId,
    /// Its number of partitions at the destination.
    pub partitions: i32,
    /// The name of the rescue topic, by
    /// [`rescue_topic`](truemirror_domain::topics::rescue::rescue_topic). After a crash it must be
    /// the same again.
    pub rescue_topic: Arc<str>,
    /// The number of replicas of the rescue topic; -1 for the broker's default.
    pub replication_factor: i16,
    /// The time limit of each response.
    pub request_timeout: Duration,
    /// The wall clock, in milliseconds since 1970.
    pub wall_clock_ms: fn() -> i64,
}

/// Saves the records of one topic.
#[derive(Debug)]
pub struct Rescue {
    parts: RescueParts,
    /// Connections of its own: the background refresh of a mirror forgets topics that are not
    /// mirrored. `None` if records are only counted.
    writing: Option<Cluster>,
    /// The id of the rescue topic, once it exists.
    created: OnceCell<TopicId>,
}

impl Rescue {
    /// Sends no request yet.
    ///
    /// # Errors
    /// If an address of the destination is wrong.
    pub fn new(parts: RescueParts) -> Result<Self, RescueError> {
        let writing = parts.destination.anew()?;
        writing.set_topics([Arc::clone(&parts.rescue_topic)]);
        Ok(Self {
            writing: Some(writing),
            ..Self::counting(parts)
        })
    }

    /// A rescue that counts its records and writes nothing.
    #[doc(hidden)]
    pub fn counting(parts: RescueParts) -> Self {
        Self {
            writing: None,
            created: OnceCell::new(),
            parts,
        }
    }

    /// Saves all partitions, each from its offset in `differs_at`, or from its log start if it has
    /// none there. Goes over the ends of the logs again until nobody writes any more. Returns the
    /// number of saved records. All of them are replicated then. Without such records there is no
    /// rescue topic.
    ///
    /// # Errors
    /// See [`RescueError`]. The next call continues.
    pub async fn save_topic(&self, differs_at: &BTreeMap<i32, i64>) -> Result<u64, RescueError> {
        let mut done: BTreeMap<i32, i64> = BTreeMap::new();
        let mut records = 0_u64;
        for _ in 0..PASSES {
            let pass = stream::iter(0..self.parts.partitions).map(async |index| {
                let partition = TopicPartition::new(&self.parts.topic, index);
                let ends = self.parts.ends(&partition).await?;
                let from = done.get(&index).or_else(|| differs_at.get(&index));
                let from = from.copied().unwrap_or(ends.destination_start);
                let saved = self.save(&partition, &ends, from).await?;
                Ok::<_, RescueError>((index, ends.destination_end, saved))
            });
            let pass = pass.buffer_unordered(SAVED_AT_ONCE);
            let pass: Vec<_> = pass.try_collect().await?;
            let is_still = pass
                .iter()
                .all(|(index, end, _)| done.get(index) == Some(end));
            for (index, end, saved) in pass {
                done.insert(index, end);
                records = records.saturating_add(saved);
            }
            if is_still {
                return Ok(records);
            }
        }
        Err(RescueError::Busy {
            topic: Arc::clone(&self.parts.topic),
        })
    }

    /// Closes the connections to the rescue topic.
    pub async fn close(&self) {
        if let Some(writing) = &self.writing {
            writing.close().await;
        }
    }

    /// Saves the records of one partition from the offset `from` on, to the end of its log. Leaves
    /// out records that the source has. Returns the number of saved records. All of them are
    /// replicated then.
    ///
    /// # Errors
    /// See [`RescueError`]. The next call continues.
    pub async fn save_partition(&self, index: i32, from: i64) -> Result<u64, RescueError> {
        let partition = TopicPartition::new(&self.parts.topic, index);
        let ends = self.parts.ends(&partition).await?;
        self.save(&partition, &ends, from).await
    }

    async fn save(
        &self,
        partition: &TopicPartition,
        ends: &Ends,
        from: i64,
    ) -> Result<u64, RescueError> {
        let from = from.max(ends.destination_start);
        let [there, here] =
            [Side::Source, Side::Destination].map(|at| self.parts.log(at, partition));
        let mut batch = Vec::new();
        let mut bytes = 0_usize;
        let mut found = 0_u64;
        let mut writer = None;
        let mut originals = None::<Originals>;
        // Consumers have seen no record of an open transaction. Its records are saved, because
        // nobody can commit them later.
        let stable = ends.destination_stable;
        let end = ends.destination_end;
        for (range, read_committed) in [(from..stable, true), (from.max(stable)..end, false)] {
            let both = range.start.max(ends.source_start)..range.end.min(ends.source_end);
            let copy = here.read(range, read_committed).sparing();
            let mut logs = ZipReader::new(there.read(both, true).sparing(), [copy]);
            while let Some(pair) = logs.next_pair().await.map_err(|unread| unread.error)? {
                let Some(record) = pair.to_rescue().cloned() else {
                    continue;
                };
                if !pair.is_copy() {
                    originals.get_or_insert_with(|| {
                        Originals::new(
                            &there,
                            record.offset.max(ends.source_start)..ends.source_end,
                        )
                    });
                } else if let Some(originals) = &mut originals
                    && originals.take(&record).await?
                {
                    continue;
                }
                found = found.saturating_add(1);
                let size = size_of(&record);
                if !batch.is_empty() && bytes.saturating_add(size) > BATCH_BYTES {
                    let full = std::mem::take(&mut batch);
                    self.write(&mut writer, partition, ends, full).await?;
                    bytes = 0;
                }
                bytes = bytes.saturating_add(size);
                batch.push(record);
            }
        }
        if !batch.is_empty() {
            self.write(&mut writer, partition, ends, batch).await?;
        }
        Ok(found)
    }

    async fn write(
        &self,
        writer: &mut Option<Writer>,
        partition: &TopicPartition,
        ends: &Ends,
        records: Vec<Record>,
    ) -> Result<(), RescueError> {
        let Some(writing) = &self.writing else {
            return Ok(());
        };
        let writer = match writer {
            Some(writer) => writer,
            None => {
                let topic_id = *self
                    .created
                    .get_or_try_init(|| self.create(writing))
                    .await?;
                let new = Writer::new(writing, &self.parts, partition.partition, topic_id);
                let writer = writer.insert(new);
                if let Some(offset) = writer.last_offset().await? {
                    let end = offset.saturating_add(1).min(ends.destination_end);
                    let range = offset.max(ends.destination_start)..end;
                    let log = self.parts.log(Side::Destination, partition);
                    let batch = log.read(range, false).sparing().next().await?;
                    writer.compare_last(batch.as_ref().and_then(|batch| batch.records.first()));
                }
                writer
            }
        };
        writer.write(records).await
    }

    /// Creates the rescue topic, unless an earlier process has done so.
    async fn create(&self, writing: &Cluster) -> Result<TopicId, RescueError> {
        let name = &self.parts.rescue_topic;
        let connection = writing.controller().await?;
        let parts = &self.parts;
        let timeout = self.parts.request_timeout;
        let shape = (parts.partitions, parts.replication_factor);
        let created =
            create_rescue_topic(&connection, &parts.topic, name, shape, false, timeout).await;
        match created {
            Ok(topic_id) if !topic_id.is_zero() => return Ok(topic_id),
            Ok(_) => {}
            Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
            Err(error) => return Err(error.into()),
        }
        let metadata = writing
            .refresh(Topics::Named(vec![Arc::clone(name)]))
            .await?;
        Ok(metadata.topic_id(name))
    }
}

fn size_of(record: &Record) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter();
    let headers = headers.flat_map(|one| [HEADER_OVERHEAD, one.key.len(), length(&one.value)]);
    let content = length(&record.key).saturating_add(length(&record.value));
    headers.fold(
        content.saturating_add(RECORD_OVERHEAD),
        usize::saturating_add,
    )
}
