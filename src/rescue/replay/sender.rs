//! The transactional producer of a replay, which sends one partition at a time. Each transaction
//! also writes its progress to the journal, so that an interrupted replay resumes without
//! duplicates.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::topics::rescue::TRANSACTIONAL_PREFIX;
use truemirror_domain::types::{Codec, ProducerId};
use truemirror_kafka::record_format::describe;
use truemirror_kafka::records::transactional::{ProducerError, TransactionalProducer};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;

use super::error::ReplayError;
use super::journal::{Entry, Sent, Step};
use super::place::{ClusterTopic, NamedCluster, Route};
use crate::batch::Batcher;

/// A transaction ends after so many batches, or at this age. read_committed consumers of the
/// partition wait while it is open.
const BATCHES_OF_TRANSACTION: usize = 16;
const TRANSACTION_AGE: Duration = Duration::from_secs(2);

/// The producer of a replay, with the topics of its transactions.
pub(super) struct Session<'r> {
    pub(super) producer: TransactionalProducer,
    pub(super) journal: ClusterTopic,
    pub(super) route: &'r Route,
    pub(super) rescue: &'r ClusterTopic,
}

impl Session<'_> {
    /// Initializes the topic's transactional ID, which fences every earlier replay into this topic.
    pub(super) async fn take_producer(
        site: &NamedCluster,
        topic: &str,
    ) -> Result<TransactionalProducer, ProducerError> {
        TransactionalProducer::take(
            &site.cluster,
            format!("{TRANSACTIONAL_PREFIX}{topic}").into(),
        )
        .await
    }
    /// Adds a journal entry for `step` to the open transaction, and commits it.
    pub(super) async fn commit(&mut self, step: Step) -> Result<(), ReplayError> {
        let records = [Entry::new(&self.route.target, self.rescue, step).record()];
        let journal = self.journal.partition(0);
        self.producer.send(&journal, &records, Codec::None).await?;
        Ok(self.producer.commit().await?)
    }
}

/// The open transaction.
#[derive(Default)]
struct Transaction {
    begun_at: Option<Instant>,
    batches: usize,
    offsets: Vec<Range<i64>>,
}

pub(super) struct Sender<'s, 'r> {
    session: &'s mut Session<'r>,
    index: i32,
    /// The first rescue topic that held the queued records, if they were replayed once, lost in
    /// another failover and saved again. Otherwise `None`.
    pub(super) origin: Option<&'s str>,
    batcher: Batcher,
    open: Transaction,
    /// The offsets that the committed transactions have taken in the target partition.
    committed: Vec<Range<i64>>,
}

impl<'s, 'r> Sender<'s, 'r> {
    pub(super) fn new(session: &'s mut Session<'r>, index: i32) -> Self {
        Self {
            session,
            index,
            origin: None,
            batcher: Batcher::default(),
            open: Transaction::default(),
            committed: Vec::new(),
        }
    }

    pub(super) const fn producer_id(&self) -> ProducerId {
        self.session.producer.producer_id()
    }

    /// Returns what has been committed since the last call.
    pub(super) fn take_committed(&mut self) -> Vec<Range<i64>> {
        std::mem::take(&mut self.committed)
    }

    /// Queues the record that the rescue partition has at `position`.
    pub(super) async fn push(&mut self, position: i64, record: Record) -> Result<(), ReplayError> {
        let record = Record {
            offset: position,
            ..record
        };
        match self.batcher.push(record) {
            Some(batch) => self.send(&batch).await,
            None => Ok(()),
        }
    }

    pub(super) fn is_due(&self) -> bool {
        let longest = TRANSACTION_AGE.min(self.session.producer.transaction_timeout() / 4);
        let is_old = |begun_at: Instant| begun_at.elapsed() >= longest;
        self.open.batches >= BATCHES_OF_TRANSACTION || self.open.begun_at.is_some_and(is_old)
    }

    /// Sends the queued records and commits them, with a journal entry that the rescue partition is
    /// done below `position`.
    pub(super) async fn flush(&mut self, position: i64) -> Result<(), ReplayError> {
        if let Some(batch) = std::mem::take(&mut self.batcher).finish() {
            self.send(&batch).await?;
        }
        self.commit(position).await
    }

    /// Aborts the open transaction after an error, to unblock read_committed consumers. If this
    /// fails too, Kafka's transaction coordinator aborts it when it times out.
    pub(super) async fn abort(&mut self) {
        self.session.producer.abort().await.ok();
    }

    async fn commit(&mut self, position: i64) -> Result<(), ReplayError> {
        let Transaction { offsets, .. } = std::mem::take(&mut self.open);
        let rescue_topics = &self.session.route.rescue_topics;
        let newest = rescue_topics.last().unwrap_or(self.session.rescue);
        let step = Step::Sent(Sent {
            partition: self.index,
            position,
            producer_id: self.producer_id().0,
            offsets: offsets.clone(),
            origin: self.origin.unwrap_or(&self.session.rescue.topic).to_owned(),
            newest_rescue_topic: newest.topic.to_string(),
            rescue_topics: rescue_topics
                .iter()
                .map(|place| place.topic.to_string())
                .collect(),
        });
        self.session.commit(step).await?;

        self.committed.extend(offsets);
        Ok(())
    }

    /// Sends the records. A broker rejects a batch as a whole, so each rejection halves the batch,
    /// until it is accepted or is a single record.
    async fn send(&mut self, mut unsent: &[Record]) -> Result<(), ReplayError> {
        let mut most_records = unsent.len();
        let mut codec = Codec::None;
        while let Some((batch, rest)) = unsent.split_at_checked(most_records.min(unsent.len()))
            && let Some(first) = batch.first()
        {
            if self.session.producer.is_stalled() {
                self.commit(first.offset).await?;
            }

            match self.append(batch, codec).await {
                Ok(()) => (unsent, codec) = (rest, Codec::None),
                Err(ProducerError::BatchRefused { .. }) if batch.len() > 1 => {
                    most_records = batch.len() / 2;
                }
                // The record may only have fit originally because its producer compressed it, so
                // try compression.
                Err(error) if is_too_large(&error) && codec == Codec::None => codec = Codec::Gzip,
                Err(error) if is_too_large(&error) && codec == Codec::Gzip => codec = Codec::Zstd,
                Err(refusal @ ProducerError::BatchRefused { code, .. }) => {
                    // Commit the records before this one, so that the next replay begins with it.
                    self.commit(first.offset).await?;
                    return Err(ReplayError::RecordRefused {
                        target: self.session.route.target.partition(self.index),
                        position: first.offset,
                        record: describe(first),
                        code,
                        refusal: refusal.to_string(),
                    });
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn append(&mut self, batch: &[Record], codec: Codec) -> Result<(), ProducerError> {
        self.open.begun_at.get_or_insert_with(Instant::now);
        let partition = self.session.route.target.partition(self.index);
        let start = self.session.producer.send(&partition, batch, codec).await?;
        let end = start.saturating_add(i64::try_from(batch.len()).unwrap_or(i64::MAX));
        match self.open.offsets.last_mut() {
            Some(last) if last.end == start => last.end = end,
            _ => self.open.offsets.push(start..end),
        }
        self.open.batches += 1;
        Ok(())
    }
}

const fn is_too_large(error: &ProducerError) -> bool {
    matches!(
        error,
        ProducerError::BatchRefused {
            code: ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE,
            ..
        }
    )
}
