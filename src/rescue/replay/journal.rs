//! The replay *journal*: a topic that records how far each rescue topic has been replayed. Every
//! transaction of a replay writes one entry along with its records, so no record is sent twice.
//!
//! A committed offset would not do, because it expires after a week and a second run would then
//! send everything again. The journal is not mirrored. Each cluster has the entries for the records
//! that it has received, so readers combine the journals of both clusters.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::topics::replication::{BROKER_DEFAULT, Replication};
use truemirror_domain::topics::rescue::{JOURNAL_TOPIC, rescue_time, rescued_topic};
use truemirror_domain::types::{ProducerId, TopicId};
use truemirror_host::boxed;
use truemirror_kafka::admin::NewTopic;
use truemirror_kafka::admin::negotiation::WantedTopic;
use truemirror_kafka::admin::replication::choose_replication_factor;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_kafka::records::reader::VisibleBatch;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;

use super::error::ReplayError;
use super::place::{ClusterTopic, NamedCluster, PAUSE, RETRY_TIMEOUT};

/// This config is optional: if a topic creation policy rejects it, the journal also works with
/// create times.
const TIMESTAMP_TYPE: &str = "message.timestamp.type";

/// With these configs, brokers never delete an entry, and never reject one because our host's clock
/// is wrong.
const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    (TIMESTAMP_TYPE, "LogAppendTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// The value of a record of the journal, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The topic that receives the records.
    topic: String,
    rescue_topic: String,
    rescue_topic_id: String,
    #[serde(flatten)]
    step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub(super) enum Step {
    /// A replay has begun, and records its progress in the active cluster's journal, which has this
    /// topic ID. This step is written only on the cluster that has the rescue topic.
    Begun {
        journal_id: String,
    },
    Sent(Sent),
    /// All partitions have been sent, and the operator has been told of any keys that clients wrote
    /// during the replay. `sum_of_ends` is the sum of the rescue topic's end offsets at that time.
    Complete {
        sum_of_ends: i64,
    },
    /// A step that only a later version knows.
    #[serde(other)]
    Other,
}

impl Step {
    pub(super) fn begun(journal_id: TopicId) -> Self {
        Self::Begun {
            journal_id: hexadecimal(journal_id),
        }
    }
}

/// One transaction with records of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sent {
    pub(super) partition: i32,
    /// Each record of the rescue partition below this offset has been sent or deliberately skipped.
    pub(super) position: i64,
    pub(super) producer_id: i64,
    /// The offsets that the records of this transaction received.
    pub(super) offsets: Vec<Range<i64>>,
    /// The first rescue topic that held these records, which tells their age. Usually it is the
    /// entry's own rescue topic. It is an older one if the records were replayed once, lost in
    /// another failover, and saved again.
    pub(super) origin: String,
    /// The last of `rescue_topics`. Version 0.4.0 reads and writes only this name.
    pub(super) newest_rescue_topic: String,
    /// All rescue topics that the topic had at the time of the transaction. One that is not in this
    /// list was created later, whatever timestamp its name contains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) rescue_topics: Vec<String>,
}

impl Entry {
    pub(super) fn new(target: &ClusterTopic, rescue: &ClusterTopic, step: Step) -> Self {
        Self {
            topic: target.topic.to_string(),
            rescue_topic: rescue.topic.to_string(),
            rescue_topic_id: hexadecimal(rescue.topic_id),
            step,
        }
    }

    fn is_of(&self, rescue_topic: &str, topic_id: TopicId) -> bool {
        self.rescue_topic == rescue_topic && is_recorded_as(topic_id, &self.rescue_topic_id)
    }

    pub(super) fn record(&self) -> Record {
        Record {
            offset: 0,
            timestamp: truemirror_host::wall_clock_ms(),
            key: Some(self.rescue_topic.clone().into()),
            // Serialization can fail only for a map with non-string keys.
            value: serde_json::to_vec(self).ok().map(Into::into),
            headers: Vec::new(),
        }
    }
}

fn hexadecimal(topic_id: TopicId) -> String {
    format!("{:032x}", u128::from_be_bytes(topic_id.0))
}

fn is_recorded_as(listed: TopicId, hexadecimal: &str) -> bool {
    u128::from_str_radix(hexadecimal, 16).is_ok_and(|id| TopicId(id.to_be_bytes()).may_be(listed))
}

/// How far to read a journal that has an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadUpTo {
    /// Stop at that transaction, which may miss the newest entries.
    Decided,
    /// Wait for that transaction to end.
    Everything,
}

/// The entries of the journals of some clusters.
#[derive(Debug, Default)]
pub struct Journal {
    entries: Vec<StoredEntry>,
}

#[derive(Debug)]
struct StoredEntry {
    cluster_id: Option<Arc<str>>,
    entry: Entry,
}

/// A replay's transaction, as its journal entry describes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transaction<'j> {
    stored: &'j StoredEntry,
    pub(super) sent: &'j Sent,
}

impl Transaction<'_> {
    pub(super) fn is_of(&self, rescue: &ClusterTopic) -> bool {
        self.stored.entry.is_of(&rescue.topic, rescue.topic_id)
    }

    pub(super) fn went_to(&self, site: &NamedCluster) -> bool {
        self.stored.cluster_id == site.cluster.cluster_id()
    }

    pub(super) fn is_older_than(&self, rescue: &ClusterTopic) -> bool {
        match self.sent.rescue_topics.as_slice() {
            // A journal of 0.4.0 names only the newest rescue topic of its time.
            [] => rescue_time(&self.sent.newest_rescue_topic) < rescue_time(&rescue.topic),
            known => known.iter().all(|name| **name != *rescue.topic),
        }
    }

    /// True if the records of this transaction may have been saved again in `rescue`: they were
    /// sent to its cluster before it was created.
    pub(super) fn may_be_in(&self, rescue: &ClusterTopic) -> bool {
        self.went_to(&rescue.site) && self.is_older_than(rescue)
    }
}

impl Journal {
    /// Looks up the journal topic of a cluster, if it has one.
    pub(super) async fn find(site: &NamedCluster) -> Result<Option<ClusterTopic>, ReplayError> {
        site.describe(JOURNAL_TOPIC).await
    }

    /// Returns the journal topic of a cluster, and creates it if it is missing.
    pub(super) async fn create(
        site: &NamedCluster,
        replicas: i16,
    ) -> Result<ClusterTopic, ReplayError> {
        if let Some(place) = Self::find(site).await? {
            return Ok(place);
        }

        let cluster = &site.cluster;
        let controller = cluster.controller().await?;
        let name = Arc::from(JOURNAL_TOPIC);
        let replication = Replication {
            configured: BROKER_DEFAULT,
            original: replicas,
            replaced: 0,
        };
        let topic = NewTopic {
            replication_factor: choose_replication_factor(cluster, &controller, &name, replication)
                .await,
            name,
            partitions: 1,
            configs: Vec::from(CONFIGS.map(|(key, value)| (key.into(), value.into()))),
        };
        let mut wanted = WantedTopic::own(topic);
        wanted.required.remove(TIMESTAMP_TYPE);

        let timeout = cluster.options().request_timeout;
        if let Err(error) = wanted.create(&controller, timeout).await
            && error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)
        {
            return Err(ReplayError::NoJournal(Box::new(error)));
        }

        // Brokers learn of the topic a moment later.
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let found = Self::find(site).await;
            if let Ok(Some(place)) = found {
                return Ok(place);
            }
            if Instant::now() >= deadline {
                found?;
                return Err(site.hides(JOURNAL_TOPIC, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
            }
            sleep(PAUSE).await;
        }
    }

    /// Adds the entries of a cluster, if it has a journal.
    #[boxed]
    pub async fn read_at(
        &mut self,
        site: &NamedCluster,
        reach: ReadUpTo,
    ) -> Result<(), ReplayError> {
        match Self::find(site).await? {
            Some(place) => self.read(&place, reach).await,
            None => Ok(()),
        }
    }

    pub(super) async fn read(
        &mut self,
        place: &ClusterTopic,
        reach: ReadUpTo,
    ) -> Result<(), ReplayError> {
        let bounds = place.bounds(0).await?;
        let end = match reach {
            ReadUpTo::Decided => bounds.stable,
            ReadUpTo::Everything => bounds.end,
        };

        let mut reader = place.log(0).read(bounds.start..end, ReadCommitted);
        while let Some(batch) = reader.next().await? {
            for record in batch.records {
                let value = record.value.unwrap_or_default();
                let entry = serde_json::from_slice(&value);
                let entry = entry.map_err(|_| ReplayError::BadEntry {
                    partition: place.partition(0),
                    offset: record.offset,
                })?;
                let cluster_id = place.site.cluster.cluster_id();
                self.entries.push(StoredEntry { cluster_id, entry });
            }
        }
        Ok(())
    }

    /// True if a replay has completed, and the rescue topic has received no record since.
    pub fn is_complete(&self, rescue_topic: &str, topic_id: TopicId, sum_of_ends: i64) -> bool {
        let complete = Step::Complete { sum_of_ends };
        self.steps_of(rescue_topic, topic_id)
            .any(|step| *step == complete)
    }

    /// True if a replay has recorded its progress in a journal that no longer exists. `other_journal`
    /// is the id of the journal on the cluster that does not have the rescue topic.
    pub fn has_lost_progress(&self, rescue: &ClusterTopic, other_journal: Option<TopicId>) -> bool {
        let journals =
            self.steps_of(&rescue.topic, rescue.topic_id)
                .filter_map(|step| match step {
                    Step::Begun { journal_id } => Some(journal_id),
                    Step::Sent(_) | Step::Complete { .. } | Step::Other => None,
                });
        journals
            .last()
            .is_some_and(|used| !other_journal.is_some_and(|id| is_recorded_as(id, used)))
    }

    /// True if a replay has sent records to the topic since `rescue` was created, either from
    /// `rescue` or from another rescue topic that may hold the same records.
    pub(super) fn has_sent_since(&self, rescue: &ClusterTopic) -> bool {
        let mut transactions =
            (0..rescue.partitions).flat_map(|index| self.transactions(rescue, index));
        transactions.any(|transaction| !transaction.is_older_than(rescue))
    }

    fn steps_of(&self, rescue_topic: &str, topic_id: TopicId) -> impl Iterator<Item = &Step> {
        let entries = self.entries.iter().map(|stored| &stored.entry);
        entries
            .filter(move |entry| entry.is_of(rescue_topic, topic_id))
            .map(|entry| &entry.step)
    }

    /// Returns the transactions that replays have written to one partition of the topic that
    /// `rescue` belongs to, from any of its rescue topics. Those of one cluster are in
    /// chronological order.
    pub(super) fn transactions(&self, rescue: &ClusterTopic, index: i32) -> Vec<Transaction<'_>> {
        // Entries are matched by the topic name within their rescue topic's name, because with a
        // topic prefix `Entry::topic` differs between the two clusters. It only expands a long name,
        // which old and new rescue topics shorten differently.
        let is_sibling = |entry: &Entry| {
            let known = [entry.topic.as_str().into()];
            rescued_topic(&entry.rescue_topic, &known) == rescued_topic(&rescue.topic, &known)
        };

        let mut transactions = Vec::new();
        for stored in &self.entries {
            if let Step::Sent(sent) = &stored.entry.step
                && sent.partition == index
                && is_sibling(&stored.entry)
            {
                transactions.push(Transaction { stored, sent });
            }
        }
        transactions
    }

    /// Returns the offset in a rescue partition at which its replay resumes.
    pub(super) fn position(&self, rescue: &ClusterTopic, index: i32) -> i64 {
        position_after(&self.transactions(rescue, index), rescue)
    }

    /// Returns the first offset in a partition of `sibling`, another rescue topic of the same
    /// topic, whose record may be a mere duplicate of one in `rescue`.
    ///
    /// Usually that is 0. But a replay may have written to their cluster between the creation of
    /// `sibling` and that of `rescue`. A record that it sent from `sibling` can have landed at its
    /// original offset, been lost in another failover, and been saved in `rescue`. It then looks
    /// like a duplicate but must be sent again, so the records that were sent by then are excluded.
    pub(super) fn first_possible_duplicate(
        &self,
        sibling: &ClusterTopic,
        rescue: &ClusterTopic,
        index: i32,
    ) -> i64 {
        let mut older = self.transactions(rescue, index);
        older.retain(|transaction| transaction.is_older_than(rescue));

        let is_between = |transaction: &Transaction<'_>| {
            transaction.may_be_in(rescue) && !transaction.is_older_than(sibling)
        };
        if older.iter().any(is_between) {
            position_after(&older, sibling)
        } else {
            0
        }
    }
}

fn position_after(transactions: &[Transaction<'_>], rescue: &ClusterTopic) -> i64 {
    let own = transactions.iter().filter(|one| one.is_of(rescue));
    own.map(|one| one.sent.position).max().unwrap_or(0)
}

/// Who has put replayed records into a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writer {
    Replay(ProducerId),
    /// A mirror has copied them here from the other cluster, which was active during the replay.
    Mirror,
}

/// The offsets of one log that hold replayed records. An offset alone proves nothing: after a
/// failover that has lost these records, clients write to the same offsets. So the producer must
/// match too.
#[derive(Clone, Debug, Default)]
pub(super) struct Replayed {
    spans: Vec<(Writer, Range<i64>)>,
}

impl Replayed {
    /// Collects the offsets that the records of these transactions have in the log on `site`.
    pub(super) fn at<'j>(
        site: &NamedCluster,
        transactions: impl Iterator<Item = Transaction<'j>>,
    ) -> Self {
        let mut replayed = Self::default();
        for transaction in transactions {
            let writer = if transaction.went_to(site) {
                Writer::Replay(ProducerId(transaction.sent.producer_id))
            } else {
                Writer::Mirror
            };
            replayed.add(writer, &transaction.sent.offsets);
        }
        replayed
    }

    pub(super) fn add(&mut self, writer: Writer, offsets: &[Range<i64>]) {
        let spans = offsets.iter().map(|range| (writer, range.clone()));
        self.spans.extend(spans);
    }

    /// Returns a predicate that tells whether an offset of this batch holds a replayed record. It
    /// is needed per offset, because a mirror may have merged replayed records and clients' records
    /// into one batch.
    pub(super) fn in_batch(&self, batch: &VisibleBatch) -> impl Fn(i64) -> bool + use<> {
        let writer = if is_of_truemirror(batch.producer_id) {
            Writer::Mirror
        } else {
            Writer::Replay(batch.producer_id)
        };

        let mut ranges = Vec::new();
        for (span_writer, range) in &self.spans {
            let overlaps = range.start < batch.end_offset && batch.base_offset < range.end;
            if *span_writer == writer && overlaps {
                ranges.push(range.clone());
            }
        }
        move |offset| ranges.iter().any(|range| range.contains(&offset))
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::append::producer_id;
    use truemirror_domain::types::{LeaderEpoch, TopicPartition};

    use super::*;

    #[test]
    fn journal_entries_of_older_and_newer_versions_stay_readable() {
        let sent = Step::Sent(Sent {
            partition: 2,
            position: 40,
            producer_id: 7,
            offsets: vec![100..130, 135..145],
            origin: "q".to_owned(),
            newest_rescue_topic: "s".to_owned(),
            rescue_topics: Vec::new(),
        });
        for (step, json) in [
            (
                sent,
                r#""step":"sent","partition":2,"position":40,"producer_id":7,
                "offsets":[{"start":100,"end":130},{"start":135,"end":145}],
                "origin":"q","newest_rescue_topic":"s""#,
            ),
            (
                Step::Complete { sum_of_ends: 9 },
                r#""step":"complete","sum_of_ends":9,"later_field":1"#,
            ),
            (Step::Other, r#""step":"later_step","later_field":1"#),
        ] {
            let json =
                format!(r#"{{"topic":"t","rescue_topic":"r","rescue_topic_id":"1",{json}}}"#);
            let entry: Entry = serde_json::from_str(&json).unwrap();
            assert_eq!(entry.step, step);

            let written = entry.record().value.unwrap();
            assert_eq!(serde_json::from_slice::<Entry>(&written).unwrap(), entry);
        }
    }

    #[test]
    fn a_record_counts_as_replayed_only_if_offset_and_producer_match_the_journal() {
        let mut replayed = Replayed::default();
        replayed.add(Writer::Replay(ProducerId(7)), &[10..12, 14..15]);
        replayed.add(Writer::Mirror, &[11..13, 30..40]);

        let of_mirror = producer_id("m", &TopicPartition::new("t", 0), 0);
        for (producer_id, offsets) in [
            (ProducerId(7), vec![10, 11, 14]),
            (ProducerId(8), vec![]),
            (of_mirror, vec![11, 12]),
        ] {
            let is_replayed = replayed.in_batch(&VisibleBatch {
                base_offset: 10,
                end_offset: 20,
                producer_id,
                leader_epoch: LeaderEpoch::NONE,
                transactional: true,
                aborts: None,
                is_aborted: false,
                size_bytes: 0,
                records: Vec::new(),
            });
            let found: Vec<i64> = (10..20).filter(|offset| is_replayed(*offset)).collect();
            assert_eq!(found, offsets, "{producer_id}");
        }
    }
}
