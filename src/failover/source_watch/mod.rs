//! Detects the late writes of forgotten producers. The mirror's coordinator polls the source's end
//! offsets, samples any new records to identify their producers, and stores the result in the state
//! topic as the topic's *watch*. `domain::failover::forgotten_producers` plans these reads and
//! interprets them. A stop never waits for this job.

mod reads;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, info, warn};
use truemirror_coordinator::TopicSelector;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::forgotten_producers::{
    PartitionCheck, Successor, add_producers, aged, deleted, listed, rotate_to,
};
use truemirror_domain::reasons::recover_command;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::source_watch::{LateWrites, SourceWatch};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_domain::types::{ProducerId, TopicPartition};
use truemirror_kafka::cluster::{Metadata, TopicMetadata, Topics};
use truemirror_kafka::offsets::transactions::transactional_ids;
use truemirror_kafka::records::log::Log;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};
use truemirror_wire::error_code::ErrorCode;

use self::reads::{read_ends, read_sample};

/// The least time between two rounds.
const SPACING: Duration = Duration::from_millis(200);

/// The timeout for the reads of one round. The next round starts with the partitions that are left.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The logs that are read at the same time.
const READ_AT_ONCE: usize = 8;

/// The most characters of a `transactional.id` that are recorded.
const NAME_CHARS: usize = 200;

/// Runs the job until the mirror shuts down. Topics that the mirror does not select are not
/// watched, because they were not stopped by a failover. `upstream` is the state topic on the
/// source.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, selector: TopicSelector) {
    let job = WatchJob {
        context: context.clone(),
        next_full_round: Instant::now(),
        selector,
        watched_since: BTreeMap::new(),
        missing: BTreeSet::new(),
        first_unread: None,
    };
    repeat(&context, job).await;
}

struct WatchJob {
    context: MirrorContext,
    /// The time of the next round that reads all watched topics. Rounds before it only begin the
    /// watches of newly stopped topics.
    next_full_round: Instant,
    selector: TopicSelector,
    /// When this process started watching each topic.
    watched_since: BTreeMap<Arc<str>, Instant>,
    /// The topics that the source did not have when it was last asked.
    missing: BTreeSet<Arc<str>>,
    /// The partition at which the time of a round last ran out. The next round begins with it.
    first_unread: Option<TopicPartition>,
}

/// A topic in one round.
struct WatchedTopic {
    /// The topic's entry in the state topic, with the watch as it was before this round.
    record: TopicValue,
    watch: SourceWatch,
    /// The number of unmirrored records that were on the source before the watch began, but that
    /// could not be counted at the stop because the source was unreachable. Counts only those found
    /// in this round.
    old_tail: i64,
}

type WatchedTopics = BTreeMap<Arc<str>, WatchedTopic>;

impl Periodic for WatchJob {
    async fn round(&mut self) -> Pause {
        let is_full_round = Instant::now() >= self.next_full_round;
        let mut topics = self.topics_of_round(is_full_round);
        if !topics.is_empty() {
            Box::pin(self.observe(&mut topics)).await;
            self.record(topics).await;
        }

        if is_full_round {
            self.next_full_round = Instant::now() + self.context.refresh_interval;
        }
        // A change of the state topic starts a round too, so that the watch of a newly stopped
        // topic learns at once where the source's logs end.
        Pause::UntilChange(SPACING, Some(self.next_full_round))
    }
}

impl WatchJob {
    /// Returns the state records of the stopped topics whose watch is running or has yet to begin.
    /// Returns none unless this process coordinates the mirror.
    fn records_to_watch(&self) -> BTreeMap<Arc<str>, TopicValue> {
        let MirrorContext { mirror, states, .. } = &self.context;
        let model = states.model();
        if !states.coordinates(mirror) || !model.is_loaded() {
            return BTreeMap::new();
        }

        let mut records = model.pick_topics(mirror, |record| {
            (!record.is_unfinished()).then(|| record.clone())
        });
        records.retain(|name, record| match &record.source_watch {
            Some(watch) => !watch.is_over,
            None => self.selector.selects_name(name) && !is_of_drill(name),
        });
        records
    }

    /// Returns true for a topic that was switched without a reverse mirror, as in a migration. A
    /// migration takes weeks, and no reverse mirror would notice a late record. So this watch
    /// starts at the offset of the switch, and does not end after a day as other watches do.
    fn is_migrated(&self, topic: &Arc<str>) -> bool {
        let MirrorContext { mirror, states, .. } = &self.context;
        states.pairing(mirror).is_none() && states.model().is_switched(mirror, topic)
    }

    /// Returns the topics to check in this round: the stopped topics that have no watch yet and, in
    /// a full round, also those with a running watch.
    fn topics_of_round(&mut self, is_full_round: bool) -> WatchedTopics {
        let records = self.records_to_watch();
        self.watched_since.retain(|name, _| {
            let record = records.get(name);
            record.is_some_and(|record| record.source_watch.is_some())
        });
        self.missing.retain(|name| records.contains_key(name));

        let now_ms = (self.context.wall_clock_ms)();
        let mut topics = WatchedTopics::new();
        for (name, record) in records {
            let is_due = match record.source_watch {
                Some(_) => is_full_round,
                None => is_stopped(&self.context, &name),
            };
            if !is_due {
                continue;
            }

            let since = self.watched_since.entry(Arc::clone(&name));
            let watched_for = since.or_insert_with(Instant::now).elapsed();
            let watch = match &record.source_watch {
                // The operator has given the topic up. `finish` still lists its late records.
                Some(running) if !self.selector.filter().matches(&name) => running.ended(),
                Some(running) if self.is_migrated(&name) => running.clone(),
                recorded => aged(recorded.as_ref(), now_ms, watched_for),
            };
            let topic = WatchedTopic {
                watch,
                record,
                old_tail: 0,
            };
            topics.insert(name, topic);
        }
        topics
    }

    /// Brings the watches up to date. A partition without a response stays as it is.
    async fn observe(&mut self, topics: &mut WatchedTopics) {
        let Some(metadata) = self.list_source(topics).await else {
            return;
        };
        let source = &self.context.source;
        let ends = read_ends(source, &metadata, self.context.request_timeout).await;

        // After a failback, clients may write to the source again, and their records are not late
        // writes. A failback is stored in the source's state topic before clients can write. So
        // reading that topic after the end offsets reveals any failback that explains records below
        // them.
        if has_changed_end_offsets(topics, &ends) {
            self.context.upstream.catch_up(source).await;
        }

        let looks = self.plan_reads(topics, &ends);
        let unnamed_producers = self.run_reads(topics, looks).await;
        self.name_producers(topics, unnamed_producers).await;
    }

    /// Reads the logs until the timeout. Returns the producers whose transactional ID is not known
    /// yet.
    async fn run_reads(
        &mut self,
        topics: &mut WatchedTopics,
        mut looks: Vec<(Log, PartitionCheck)>,
    ) -> Vec<ProducerId> {
        rotate_to(&mut looks, self.first_unread.as_ref(), |(log, _)| {
            &log.partition
        });
        let mut reads = Vec::new();
        let mut unread = VecDeque::new();
        for (log, look) in looks {
            unread.push_back(log.partition.clone());
            reads.push(async move {
                let sample = Box::pin(read_sample(&log, &look)).await;
                (log.partition, look, sample)
            });
        }

        let mut reads = stream::iter(reads).buffer_unordered(READ_AT_ONCE);
        let deadline = Instant::now() + READ_TIMEOUT;
        let mut unnamed_producers = BTreeSet::new();
        while let Ok(Some((partition, look, sample))) = timeout_at(deadline, reads.next()).await {
            // Reads finish in any order, and each result removes the first entry, whichever log it
            // belongs to. So the queue moves past a log that never responds, and the next round
            // starts after it.
            unread.pop_front();

            let sample = match sample {
                Ok(sample) => sample,
                Err(error) => {
                    debug!(
                        %partition,
                        error = %chain(&error),
                        "new records of the source are not counted yet"
                    );
                    continue;
                }
            };
            let Some(topic) = topics.get_mut(&partition.topic) else {
                continue;
            };

            let index = usize::try_from(partition.partition).ok();
            if let Some(watched) = index.and_then(|index| topic.watch.partitions.get_mut(index)) {
                *watched = look.result(&sample);
            }
            if look.is_old_tail {
                topic.old_tail = topic.old_tail.saturating_add(sample.records());
            } else {
                unnamed_producers.extend(add_producers(&mut topic.watch, &sample));
            }
        }

        if let Some(partition) = unread.pop_front() {
            self.first_unread = Some(partition);
        }
        unnamed_producers.into_iter().collect()
    }

    /// Fetches the metadata of the watched topics if the source is reachable, and updates the topic
    /// IDs and partitions in their watches.
    async fn list_source(&mut self, topics: &mut WatchedTopics) -> Option<Arc<Metadata>> {
        let running = topics.iter().filter(|(_, topic)| !topic.watch.is_over);
        let names: Vec<_> = running.map(|(name, _)| Arc::clone(name)).collect();
        let context = &self.context;
        if names.is_empty()
            || !context.source_contact.view().reachable
            || !context.has_topic(|desired| desired == DesiredState::Stopped)
        {
            return None;
        }

        let metadata = context.source.refresh(Topics::Named(names)).await.ok()?;
        for (name, at_source) in &metadata.topics {
            if let Some(topic) = topics.get_mut(name) {
                note_listing(&mut topic.watch, &mut self.missing, name, at_source);
            }
        }
        Some(metadata)
    }

    /// Plans the reads for all logs with a known end offset. Ends the watch of a topic that has
    /// moved back to the source, where producers may now write again.
    fn plan_reads(
        &self,
        topics: &mut WatchedTopics,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Vec<(Log, PartitionCheck)> {
        let MirrorContext {
            mirror,
            source,
            destination,
            states,
            request_timeout,
            ..
        } = &self.context;
        let model = states.model();
        let cluster_id = destination.cluster_id();

        let mut looks = Vec::new();
        for (name, WatchedTopic { record, watch, .. }) in topics {
            let ids = BySide {
                source: watch.topic_id,
                destination: record.destination_topic_id,
            };
            let count = i32::try_from(watch.partitions.len()).unwrap_or(0);

            let successors = self.context.upstream.successors(
                mirror,
                model,
                cluster_id.as_ref(),
                name,
                ids,
                count,
            );
            if successors.contains(&Successor::HasReturned) {
                *watch = watch.ended();
            }

            for ((index, watched), successor) in (0..).zip(&watch.partitions).zip(successors) {
                let key = MirrorPartition::new(mirror, name, index);
                let Some(end) = ends.get(&key.partition) else {
                    continue;
                };
                // `tail_start` is where mirroring ended, so that the unmirrored records after it
                // can be counted. It is `None` for a watch that begins in this round: the source is
                // then reachable at the stop, whose result already reports those records.
                let tail_start = record.source_watch.as_ref().map(|_| {
                    let copy = model.history(&key).filter(|copy| copy.ids() == ids);
                    copy.map_or(0, |copy| copy.copied_end)
                });
                let mut watched = *watched;
                if watched.end < 0
                    && self.is_migrated(name)
                    && let Some(offset) = model.switched_at(mirror, &key.partition, ids)
                {
                    watched.end = offset;
                }

                let log = Log::new(source, &key.partition, watch.topic_id).within(*request_timeout);
                looks.push((
                    log,
                    PartitionCheck::new(watched, *end, successor, tail_start),
                ));
            }
        }
        looks
    }

    async fn name_producers(&self, topics: &mut WatchedTopics, unnamed: Vec<ProducerId>) {
        if unnamed.is_empty() {
            return;
        }

        let context = &self.context;
        let names = transactional_ids(&context.source, &unnamed, context.request_timeout).await;
        let producers = topics
            .values_mut()
            .flat_map(|topic| &mut topic.watch.producers);
        for producer in producers {
            if let Some(name) = names.get(&producer.producer_id) {
                let name: String = name.chars().take(NAME_CHARS).collect();
                producer.transactional_id = Some(name.into());
            }
        }
    }

    /// Writes the watches that have changed, and then logs the changes. If the write fails, the
    /// next round finds the same changes again.
    async fn record(&self, mut topics: WatchedTopics) {
        let MirrorContext { mirror, states, .. } = &self.context;
        let mut changed = Vec::new();
        topics.retain(|name, WatchedTopic { record, watch, .. }| {
            if watch.late_writes().is_none() {
                watch.producers.clear();
            }
            let has_changed = record.source_watch.as_ref() != Some(&*watch);
            if has_changed {
                changed.push((Arc::clone(name), record.state_epoch, watch.clone()));
            }
            has_changed
        });

        if changed.is_empty() {
            return;
        }

        let recording = states.decide(mirror, move |draft, mirror| {
            let record = |(topic, epoch, watch)| draft.record_watch(mirror, &topic, epoch, watch);
            Vec::from_iter(changed.into_iter().map(record))
        });
        let written = recording.await;
        let mut begun = 0_usize;
        for ((name, topic), is_written) in topics.iter().zip(written.unwrap_or_default()) {
            if is_written {
                begun = begun.saturating_add(usize::from(topic.record.source_watch.is_none()));
                log_changes(mirror, name, topic);
            }
        }
        if begun > 0 {
            info!(
                %mirror,
                topics = begun,
                "watching the source of stopped topics for late writes"
            );
        }
    }
}

/// Updates a watch from the source's metadata. `missing` has the topics that the source did not
/// know when it was last asked.
fn note_listing(
    watch: &mut SourceWatch,
    missing: &mut BTreeSet<Arc<str>>,
    name: &Arc<str>,
    at_source: &TopicMetadata,
) {
    if at_source.error.is_none() {
        missing.remove(name);
        listed(watch, at_source.topic_id, at_source.partitions.len());
    } else if at_source.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        // A single such response can come from a broker that has just started.
        let was_missing_before = !missing.insert(Arc::clone(name));
        if was_missing_before {
            deleted(watch);
        }
    }
}

/// True if any end offset differs from the one recorded in its watch.
fn has_changed_end_offsets(topics: &WatchedTopics, ends: &BTreeMap<TopicPartition, i64>) -> bool {
    let watched_end = |partition: &TopicPartition| {
        let partitions = &topics.get(&partition.topic)?.watch.partitions;
        let index = usize::try_from(partition.partition).ok()?;
        Some(partitions.get(index)?.end)
    };
    ends.iter()
        .any(|(partition, end)| watched_end(partition) != Some(*end))
}

/// True if the mirror has copied the topic, and all of its partitions are STOPPED.
fn is_stopped(context: &MirrorContext, topic: &Arc<str>) -> bool {
    let key = |index| MirrorPartition::new(&context.mirror, topic, index);
    let states = (0..i32::MAX).map_while(|index| context.states.model().partition(&key(index)));
    let mut states = states.peekable();
    states.peek().is_some() && states.all(|value| value.state == PartitionState::Stopped)
}

/// A change in the late-writes alarm that is worth logging.
#[derive(Debug, PartialEq, Eq)]
enum AlarmChange {
    /// The first late records, or a different number of producers. More records alone do not count
    /// as a change.
    Raised(LateWrites),
    /// The alarm ends because the topic is no longer watched.
    EndedWithWatch,
    /// The alarm ends because the source no longer has the late records.
    RecordsGone,
}

impl AlarmChange {
    fn of(topic: &WatchedTopic) -> Option<Self> {
        match (topic.record.late_writes(), topic.watch.late_writes()) {
            (Some(before), Some(now)) if before.producers.len() == now.producers.len() => None,
            (_, Some(now)) => Some(Self::Raised(now)),
            (Some(_), None) if topic.watch.is_over => Some(Self::EndedWithWatch),
            (Some(_), None) => Some(Self::RecordsGone),
            (None, None) => None,
        }
    }
}

fn log_changes(mirror: &str, topic: &str, watched: &WatchedTopic) {
    if watched.old_tail > 0 {
        warn!(
            mirror,
            topic,
            records = watched.old_tail,
            "the source is reachable again and has records in this stopped topic that are missing \
             on the destination; truemirror does not mirror them; on_divergence of the reverse \
             mirror determines what happens to them"
        );
    }

    match AlarmChange::of(watched) {
        Some(AlarmChange::Raised(now)) => {
            let recover = recover_command(mirror, topic);
            warn!(
                mirror,
                topic,
                records = now.records,
                "{now}; truemirror does not mirror them; move the producers to the destination; \
                 if the source is still in use intentionally, {recover} acknowledges this"
            );
        }
        Some(AlarmChange::EndedWithWatch) => {
            info!(
                mirror,
                topic, "no longer watching the source for late writes"
            );
        }
        Some(AlarmChange::RecordsGone) => {
            info!(mirror, topic, "the source no longer has the late writes");
        }
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::source_watch::{LateProducer, WatchedPartition};
    use truemirror_domain::types::TopicId;

    use super::*;

    const TOPIC_ID: TopicId = TopicId([1; 16]);

    /// The watch of one partition that ends at offset 10.
    fn watch(records: i64, producers: i64) -> SourceWatch {
        let producer = |id| LateProducer {
            producer_id: ProducerId(id),
            transactional_id: None,
        };
        SourceWatch {
            topic_id: TOPIC_ID,
            partitions: vec![WatchedPartition {
                end: 10,
                records,
                first_offset: 0,
            }],
            producers: (0..producers).map(producer).collect(),
            ..SourceWatch::default()
        }
    }

    fn topic(before: SourceWatch, now: SourceWatch) -> WatchedTopic {
        WatchedTopic {
            record: TopicValue {
                source_watch: Some(before),
                ..TopicValue::default()
            },
            watch: now,
            old_tail: 0,
        }
    }

    #[test]
    fn logs_new_late_producers_but_not_every_new_record() {
        let raised = |watch: SourceWatch| watch.late_writes().map(AlarmChange::Raised);
        let cases = [
            (watch(0, 0), watch(0, 0), None),
            (watch(0, 0), watch(3, 0), raised(watch(3, 0))),
            (watch(3, 1), watch(9, 1), None),
            (watch(3, 1), watch(9, 2), raised(watch(9, 2))),
            (watch(3, 1), watch(0, 0), Some(AlarmChange::RecordsGone)),
            (
                watch(3, 1),
                watch(3, 1).ended(),
                Some(AlarmChange::EndedWithWatch),
            ),
            (watch(0, 0), watch(0, 0).ended(), None),
        ];
        for (row, (before, now, expected)) in cases.into_iter().enumerate() {
            assert_eq!(AlarmChange::of(&topic(before, now)), expected, "row {row}");
        }
    }

    #[test]
    fn detects_a_source_end_offset_that_differs_from_the_recorded_one() {
        let topics = WatchedTopics::from([("orders".into(), topic(watch(0, 0), watch(0, 0)))]);
        let cases = [(0, 10, false), (0, 11, true), (0, 9, true), (1, 0, true)];
        for (index, end, expected) in cases {
            let ends = BTreeMap::from([(TopicPartition::new("orders", index), end)]);
            assert_eq!(
                has_changed_end_offsets(&topics, &ends),
                expected,
                "{ends:?}"
            );
        }
    }

    #[test]
    fn a_topic_counts_as_deleted_after_two_consecutive_unknown_topic_errors() {
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let cases = [
            (vec![unknown], false),
            (vec![unknown, unknown], true),
            (vec![unknown, ErrorCode::NONE, unknown], false),
            (vec![denied, denied], false),
        ];
        for (errors, is_deleted) in cases {
            let mut watch = watch(3, 1);
            let mut missing = BTreeSet::new();
            for error in &errors {
                let at_source = TopicMetadata {
                    topic_id: TOPIC_ID,
                    is_internal: false,
                    error: *error,
                    partitions: BTreeMap::new(),
                };
                note_listing(&mut watch, &mut missing, &"orders".into(), &at_source);
            }
            assert_eq!(watch.late_writes().is_none(), is_deleted, "{errors:?}");
        }
    }
}
