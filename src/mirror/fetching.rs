//! The source side of a mirror: which fetcher fetches which partition, and what happens with the answers. Must not append.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;

use super::budget::Held;
use super::partition::{Partition, PartitionKey};
use super::seat::{Asked, Backlog, Ended, FetcherSeat, Order};
use super::source_leader::FetcherKey;
use super::{Alarm, Event, Mirror, leaders_of, reads};
use crate::domain::error_chain::chain;
use crate::domain::failover::source_liveness;
use crate::domain::partition::{Cause, SourceEnds};
use crate::domain::throughput::fetch_sizes::Distance;
use crate::domain::topics::desired::TopicSet;
use crate::domain::types::{LeaderEpoch, TopicPartition};
use crate::kafka::cluster::{Lane, Side};
use crate::kafka::fetch_session::{FetchLimits, Wanted};
use crate::kafka::fetcher::{FetchError, FetchOutcome, Fetched, Fetcher};
use crate::wire::batch::RawBatch;
use crate::wire::error_code::ErrorCode;

/// The pause before a partition is fetched again that its leader could not serve.
const DELAY: Duration = Duration::from_millis(200);

/// The pause of a fetcher after an early answer that brought nothing.
const EMPTY_PAUSE: Duration = Duration::from_millis(50);

/// The wait of a long poll that leaves out a partition with a full queue or a backlog. The partition may return at any moment.
const CROWDED_WAIT: Duration = Duration::from_millis(20);

impl Partition {
    pub(super) fn may_fetch(&self, topics: &TopicSet) -> bool {
        self.machine.is_positioned()
            && self.life.copies()
            && !self.source.is_delayed
            && self.queue.reading.blocked().is_none()
            && self.queue.reading.offset < self.fetch_end()
            // Only the answer to a fetch ends the wait for a new leader of the source.
            && (!self.queue.gave_back() || self.source.unconfirmed_since.is_some())
            && topics.is_held(&self.name.topic)
    }
}

impl Mirror {
    /// Assigns every partition to the fetcher of its two leaders.
    pub(super) fn follow_source_leaders(&mut self) {
        let source = self.source_leaders.borrow_and_update().clone();
        let destination = self.parts.destination.leaders();
        let per_broker = self.parts.config.fetch.fetchers_per_broker.max(1);
        let mut members: BTreeMap<FetcherKey, BTreeSet<PartitionKey>> = BTreeMap::new();
        for (key, partition) in &mut self.partitions {
            let leaders = source
                .leader(&partition.name)
                .zip(destination.leader(&partition.name));
            let Some(((source_leader, epoch), (destination_leader, _))) = leaders else {
                partition.source.fetcher = None;
                continue;
            };
            let index = usize::try_from(partition.name.partition).unwrap_or(0);
            let fetcher = FetcherKey {
                source: source_leader,
                destination: destination_leader,
                number: u16::try_from(index % per_broker).unwrap_or(0),
                undecided: partition.undecided().is_some(),
            };
            if partition.source.fetcher != Some(fetcher) || partition.source.epoch != epoch {
                if partition.source.epoch != LeaderEpoch::NONE && partition.source.epoch != epoch {
                    partition
                        .source
                        .unconfirmed_since
                        .get_or_insert_with(Instant::now);
                }
                partition.source.fetcher = Some(fetcher);
                partition.source.epoch = epoch;
                partition.source.is_delayed = false;
                self.eager_fetchers.insert(fetcher);
            }
            members.entry(fetcher).or_default().insert(*key);
        }
        self.fetchers.retain(|key, seat| {
            members.contains_key(key) || seat.fetcher.is_none() || seat.backlog.in_flight > 0
        });
        for seat in self.fetchers.values_mut() {
            seat.members.clear();
        }
        for (key, members) in members {
            if let Some(seat) = self.fetchers.get_mut(&key) {
                seat.members = members;
                continue;
            }
            let seat = FetcherSeat {
                lane: self.next_lane(),
                members,
                fetcher: Some(Fetcher::default()),
                asked_at: Instant::now(),
                backlog: Backlog::default(),
            };
            self.fetchers.insert(key, seat);
        }
        self.budget
            .set_brokers(leaders_of(&self.parts.destination, self.keys.keys()));
    }

    pub(super) fn next_lane(&mut self) -> Lane {
        self.next_fetch_lane = self.next_fetch_lane.wrapping_add(1);
        Lane::Fetch(self.next_fetch_lane)
    }

    /// Wakes the fetcher of a partition that may be fetched again.
    pub(super) fn want_fetch(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        match partition.source.fetcher {
            // Another fetcher reads behind the last stable offset, or does not do it any more.
            Some(fetcher) if fetcher.undecided != partition.undecided().is_some() => {
                self.follow_source_leaders();
            }
            Some(fetcher) => {
                self.eager_fetchers.insert(fetcher);
            }
            None => {}
        }
    }

    pub(super) fn fetch_all(&mut self) {
        if self.stopping || self.eager_fetchers.is_empty() || self.must_wait(Side::Source) {
            return;
        }
        self.fetch_backlogs();
        // If memory is short, the fetcher that has waited longest gets it.
        let eager = std::mem::take(&mut self.eager_fetchers).into_iter();
        let turns = eager.filter_map(|key| Some((self.fetchers.get(&key)?.asked_at, key)));
        for (_, key) in turns.collect::<BTreeSet<_>>() {
            self.poll(key);
        }
    }

    /// Sends the long poll for the partitions that keep up, if it is due.
    fn poll(&mut self, key: FetcherKey) -> Option<()> {
        let config = self.parts.config.fetch;
        self.fetchers.get(&key)?.fetcher.as_ref()?;
        let rivals = self
            .fetchers
            .keys()
            .filter(|one| one.destination == key.destination);
        let bytes = self.budget.poll_bytes() / rivals.count().max(1);
        let (max_bytes, partition_bytes) = config.sizes(self.fetch_pace.request_bytes(bytes));
        if !self.budget.has_room_for_poll(key.destination, max_bytes) {
            // The next acknowledgement of the destination broker wakes the fetcher, or the next tick.
            return None;
        }
        let seat = self.fetchers.get_mut(&key)?;
        let mut max_wait = config.max_wait;
        let mut members = Vec::new();
        for member in &seat.members {
            let partition = self.partitions.get(member);
            let Some(partition) = partition.filter(|one| one.may_fetch(&self.topics)) else {
                continue;
            };
            if partition.queue.bytes() >= partition_bytes || seat.backlog.has(*member) {
                max_wait = max_wait.min(CROWDED_WAIT);
            } else {
                members.push(*member);
            }
        }
        if members.is_empty() {
            return None;
        }
        seat.asked_at = Instant::now();
        let (lane, fetcher) = (seat.lane, seat.fetcher.take()?);
        let order = Order {
            members,
            max_bytes,
            partition_bytes,
            min_bytes: config.min_bytes,
            max_wait,
        };
        self.send_fetch(key, lane, fetcher, order);
        Some(())
    }

    /// Sends a Fetch, and holds the memory for its answer.
    pub(super) fn send_fetch(
        &mut self,
        key: FetcherKey,
        lane: Lane,
        fetcher: Fetcher,
        order: Order,
    ) {
        let Order {
            members,
            max_bytes,
            partition_bytes,
            min_bytes,
            max_wait,
        } = order;
        let number = |bytes| i32::try_from(bytes).unwrap_or(i32::MAX);
        let describe = |member: &PartitionKey| {
            let partition = self.partitions.get(member)?;
            let reading = &partition.queue.reading;
            let asked = Asked {
                key: *member,
                offset: reading.offset,
                epoch: partition.source.epoch,
            };
            let wanted = Wanted {
                partition: partition.name.clone(),
                topic_id: partition.source_topic_id,
                fetch_offset: partition.source_ends_at.unwrap_or(reading.offset),
                current_leader_epoch: partition.source.epoch,
                last_fetched_epoch: reading.epoch,
                partition_max_bytes: number(partition_bytes),
            };
            Some((asked, wanted))
        };
        let (asked, wanted) = members.iter().filter_map(describe).unzip();
        let limits = FetchLimits {
            max_wait_ms: i32::try_from(max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: min_bytes.min(number(max_bytes)),
            max_bytes: number(max_bytes),
            read_committed: !key.undecided,
        };
        let reserved = self.budget.hold(key.destination, max_bytes);
        let cluster = self.parts.source.clone();
        let timeout = self.parts.request_timeout.saturating_add(max_wait);
        let contact = Arc::clone(&self.parts.source_contact);
        let patience = self
            .parts
            .config
            .fetch
            .max_wait
            .saturating_add(source_liveness::REFUSED);
        self.asked.push(
            async move {
                let asked_at = Instant::now();
                let (fetcher, outcome) = fetcher
                    .fetch(cluster.clone(), key.source, lane, wanted, limits, timeout)
                    .await;
                drop(reserved);
                if matches!(outcome, Err(FetchError::Connect { .. })) {
                    reads::look_for_life(&cluster, &contact, patience).await;
                }
                Event::Fetched(Box::new(Ended {
                    key,
                    lane,
                    fetcher,
                    wanted: asked,
                    took: asked_at.elapsed(),
                    outcome,
                }))
            }
            .boxed(),
        );
    }

    pub(super) fn fetched(&mut self, ended: Ended) {
        let Ended {
            key,
            lane,
            mut fetcher,
            wanted,
            took,
            outcome,
        } = ended;
        let throttled = fetcher.take_throttled();
        if !throttled.is_zero() {
            self.parts
                .metrics
                .throttle_seconds
                .with_label_values(&[self.name.as_str(), "source"])
                .inc_by(throttled.as_secs_f64());
        }
        let Some(seat) = self.fetchers.get_mut(&key) else {
            return;
        };
        let distance = &mut seat.backlog.distance;
        match &outcome {
            Ok(outcome) => {
                distance.measured(fetcher.round_trip().unwrap_or(took).min(took));
                let batches = outcome.partitions.iter().flat_map(|one| &one.batches);
                if let Some(largest) = batches.map(|batch| batch.bytes.len()).max() {
                    distance.answered(outcome.record_bytes, largest, took);
                }
            }
            Err(_) => *distance = Distance::default(),
        }
        let is_poll = lane == seat.lane;
        if is_poll {
            seat.fetcher = Some(fetcher);
        } else {
            seat.backlog.release(lane, fetcher);
        }
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(fault) => {
                let label = fault.label();
                self.parts
                    .metrics
                    .fetch_errors
                    .with_label_values(&[self.name.as_str(), label])
                    .inc();
                tracing::debug!(mirror = %self.name, broker = %key.source, error = %chain(&fault), "fetch failed");
                self.parts.source.request_refresh();
                self.wake_in(DELAY, Alarm::Fetch(key));
                if !is_poll {
                    self.end_turn(key, &wanted, false);
                }
                return;
            }
        };
        // A broker that refuses all partitions may belong to another cluster. Such an answer does not show that the source is reachable.
        // OFFSET_OUT_OF_RANGE does: only the leader of the partition knows its offsets.
        let codes = outcome.partitions.iter().map(|p| p.error_code);
        let refused =
            codes.filter(|code| !code.is_none() && *code != ErrorCode::OFFSET_OUT_OF_RANGE);
        if refused.count() < wanted.len() {
            self.parts.source_contact.answered();
        }
        self.parts
            .metrics
            .fetch_requests
            .with_label_values(&[self.name.as_str()])
            .inc();
        self.hear_source(&outcome, &wanted);
        self.fetch_pace.count(outcome.record_bytes);
        let mut held = self.budget.hold(key.destination, outcome.record_bytes);
        held.is_backlog = !is_poll;
        let held = Arc::new(held);
        let mut useful = false;
        let mut by_key = wanted.clone();
        by_key.sort_unstable_by_key(|asked| asked.key);
        for fetched in outcome.partitions {
            let Some(member) = self.keys.get(&fetched.partition).copied() else {
                continue;
            };
            let place = by_key.binary_search_by_key(&member, |asked| asked.key);
            let Some(asked) = place.ok().and_then(|place| by_key.get(place)) else {
                continue;
            };
            useful |= self.take_fetched(key, *asked, fetched, &held);
        }
        if is_poll {
            for asked in &wanted {
                self.note_silence(asked.key, asked.offset);
            }
            if outcome.record_bytes > 0 {
                self.enter_backlog(key, &wanted);
            }
        } else {
            self.end_turn(key, &wanted, true);
        }
        if useful || took >= CROWDED_WAIT.min(self.parts.config.fetch.max_wait) / 2 {
            self.eager_fetchers.insert(key);
        } else {
            self.wake_in(EMPTY_PAUSE, Alarm::Fetch(key));
        }
    }

    /// Notes for which partitions the source has answered. The answer of a fetch session leaves out partitions with nothing new.
    fn hear_source(&mut self, outcome: &FetchOutcome, wanted: &[Asked]) {
        let now = Instant::now();
        let refused: BTreeSet<&TopicPartition> = outcome
            .partitions
            .iter()
            .filter(|fetched| !fetched.error_code.is_none())
            .map(|fetched| &fetched.partition)
            .collect();
        let diverged: BTreeSet<&TopicPartition> = outcome
            .partitions
            .iter()
            .filter(|fetched| fetched.diverging.is_some())
            .map(|fetched| &fetched.partition)
            .collect();
        let mut agreed = Vec::new();
        for asked in wanted {
            if let Some(partition) = self.partitions.get_mut(&asked.key)
                && !refused.contains(&partition.name)
            {
                partition.source_heard_at = now;
                // The request had the epoch of our last record. A leader without this record would have answered that the logs diverge.
                if asked.epoch == partition.source.epoch
                    && !diverged.contains(&partition.name)
                    && partition.source.unconfirmed_since.take().is_some()
                {
                    agreed.push(asked.key);
                }
            }
        }
        for key in agreed {
            self.list(key);
        }
    }

    /// Takes the answer for one partition. True if the partition advanced.
    fn take_fetched(
        &mut self,
        fetcher: FetcherKey,
        Asked { key, offset, .. }: Asked,
        mut fetched: Fetched,
        held: &Arc<Held>,
    ) -> bool {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return false;
        };
        if let Some(end) = partition.source_ends_at
            && [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE].contains(&fetched.error_code)
            && (fetched.high_watermark > end
                || fetched.diverging.is_some()
                || !fetched.error_code.is_none())
        {
            // The source has gone on where the destination has a control record. Only a comparison shows whether both still agree.
            if partition.machine.is_positioned() && partition.life.copies() {
                self.look_anew(key);
            }
            return false;
        }
        if !fetched.error_code.is_none() {
            self.fetch_refused(key, offset, fetched.error_code);
            return false;
        }
        let ends = SourceEnds {
            last_stable_offset: fetched.last_stable_offset,
            high_watermark: fetched.high_watermark,
        };
        partition.logs.fetched(fetched.log_start_offset, ends);
        // Since the request, the partition was rewound, or its machine reads the destination's log again.
        if !partition.machine.is_positioned()
            || partition.queue.reading.offset != offset
            || partition.queue.reading.blocked().is_some()
            || partition.undecided().is_some() != fetcher.undecided
        {
            return false;
        }
        if let Some((epoch, end)) = fetched.diverging {
            if self.fetches_queue_anew(key) {
                return false;
            }
            let Some(partition) = self.partitions.get_mut(&key) else {
                return false;
            };
            if end >= offset {
                // The leader has the records but does not know the epoch, so both logs are compared by their records.
                partition.queue.reading.epoch_is_unknown();
                let effect = partition.machine.leader_moved();
                self.effects.push_back((key, partition.generation, effect));
                return false;
            }
            let reason = format!(
                "the source's log was replaced from offset {end} on: epoch {epoch} ends there at the source, but truemirror copied \
                 records up to offset {} of epoch {}",
                offset.saturating_sub(1),
                partition.queue.reading.epoch
            );
            self.fail(key, "diverged", reason, Cause::Diverged { offset: end });
            return false;
        }
        // The first batch behind the undecided offsets. It proves that no record is missing in front of it.
        let mut behind = None;
        if let Some(undecided) = partition.undecided() {
            // A stop does not copy the batches behind the undecided offsets, whose transactions were not read.
            let end = undecided.end_offset;
            fetched.aborted = undecided.aborted_from(offset);
            let is_wanted = |batch: &RawBatch| batch.header.base_offset < end;
            let later = fetched.batches.iter().find(|batch| !is_wanted(batch));
            behind = later.map(|batch| (end, batch.header.partition_leader_epoch));
            fetched.batches.retain(is_wanted);
        }
        let before = partition.queue.reading.offset;
        if let Some(first) = fetched
            .batches
            .first()
            .filter(|_| partition.queue.continues)
        {
            self.look_back(key, first.header.max_timestamp);
        }
        if let Err(failure) = self.take_batches(key, fetched.batches, &fetched.aborted, held) {
            if let Some(partition) = self.partitions.get_mut(&key) {
                partition.queue.reading.block("unfaithful", failure);
            }
        } else if let Some(fault) = fetched.fault {
            self.take_damage(key, &fault);
        } else if let (Some((end, epoch)), Some(partition)) =
            (behind, self.partitions.get_mut(&key))
        {
            partition.push_hole(end, epoch);
        }
        self.fail_if_blocked(key);
        self.list(key);
        let after = self
            .partitions
            .get(&key)
            .map(|partition| partition.queue.reading.offset);
        after.is_some_and(|after| after > before)
    }

    fn fetch_refused(&mut self, key: PartitionKey, offset: i64, code: ErrorCode) {
        let label = code.name().unwrap_or("unknown");
        self.parts
            .metrics
            .fetch_errors
            .with_label_values(&[self.name.as_str(), label])
            .inc();
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        tracing::debug!(
            mirror = %self.name, topic = %partition.name.topic, partition = partition.name.partition, offset, %code,
            "source refuses a fetch"
        );
        match code {
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                let (name, generation) = (partition.name.clone(), partition.generation);
                let Some(fetcher) = partition.source.fetcher else {
                    return;
                };
                let (cluster, timeout) = (self.parts.source.clone(), self.parts.request_timeout);
                self.delay(key);
                self.asked.push(
                    async move {
                        let ends = reads::locate(&cluster, fetcher.source, name, timeout).await;
                        Event::Located {
                            key,
                            generation,
                            offset,
                            ends,
                        }
                    }
                    .boxed(),
                );
            }
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                let reason = format!(
                    "the source refuses Fetch with {code}; grant READ on the source topic to truemirror's principal"
                );
                self.fail(key, "refused", reason, Cause::Passing);
            }
            _ => {
                self.parts.source.request_refresh();
                self.delay(key);
            }
        }
    }

    /// Takes start and end of the source's log, after the source refused `offset` as out of range.
    pub(super) fn located(
        &mut self,
        key: PartitionKey,
        generation: u64,
        offset: i64,
        ends: Option<(i64, i64)>,
    ) {
        // While the machine reads the destination's log, the next offset is not known.
        let Some(partition) = self
            .partitions
            .get_mut(&key)
            .filter(|p| p.generation == generation && p.machine.is_positioned())
        else {
            return;
        };
        // The ends say nothing about a later offset, nor about a copy that another owner has continued. The next fetch asks again.
        let is_current =
            partition.queue.reading.offset == offset && self.ownership.holds(&partition.name);
        let Some((start, end)) = ends.filter(|_| is_current) else {
            return;
        };
        partition.logs.source_start = Some(start);
        if start > offset {
            self.gap(key, start);
        } else if end < offset && !self.fetches_queue_anew(key) {
            let reason = format!(
                "the source's log ends at offset {end}, but truemirror copied records up to offset {}: the log was replaced or lost \
                 its tail",
                offset.saturating_sub(1)
            );
            self.fail(key, "diverged", reason, Cause::Diverged { offset: end });
        }
    }

    /// Drops the queue, because the source's log was replaced after the fetch. True if the queue had batches: then the next fetch shows
    /// whether the source still has the copied records.
    fn fetches_queue_anew(&mut self, key: PartitionKey) -> bool {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return false;
        };
        let fetched_up_to = partition.queue.reading.offset;
        partition.drop_queue();
        let was_ahead = partition.queue.reading.offset < fetched_up_to;
        if was_ahead {
            self.want_fetch(key);
        }
        was_ahead
    }

    /// Leaves a partition out of the fetches for a moment.
    pub(super) fn delay(&mut self, key: PartitionKey) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.source.is_delayed = true;
            self.wake_in(DELAY, Alarm::Undelay(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::cluster::Side;
    use crate::mirror::rig::{Rig, answer};
    use crate::wire::empties::Empties;

    /// An answer of a source whose log was replaced from `end` on.
    fn replaced_from(end: i64) -> FetchOutcome {
        let mut outcome = answer(end, end, Vec::new());
        outcome.partitions[0].diverging = Some((LeaderEpoch(1), end));
        outcome
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_does_not_know_an_epoch_has_not_lost_its_records() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        rig.fetched(key, replaced_from(10));
        assert!(rig.partition(key).life.failure().is_none());
        assert!(!rig.partition(key).machine.is_positioned(), "compared anew");
        rig.end_read(key, 10);
        rig.agree(key, 10);
        let partition = rig.partition(key);
        assert_eq!(
            partition.queue.reading.epoch,
            LeaderEpoch::NONE,
            "not asked with it again"
        );
        assert!(rig.is_fetching(key));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_is_not_asked_for_the_epoch_of_records_that_were_removed() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        rig.lead(Side::Source, 1, 2);
        rig.mirror.follow_source_leaders();
        let generation = rig.partition(key).generation;
        let offset = rig.partition(key).queue.reading.offset;
        rig.mirror.located(key, generation, offset, Some((20, 30)));
        let reading = &rig.partition(key).queue.reading;
        assert_eq!((reading.offset, reading.epoch), (20, LeaderEpoch::NONE));
        assert!(!rig.partition(key).may_append());
        rig.fetched(key, answer(30, 30, Vec::new()));
        assert!(rig.partition(key).may_append(), "the gap can be filled");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_broker_that_has_the_partition_shows_that_the_source_is_reachable() {
        for (code, is_reachable) in [
            (ErrorCode::NONE, true),
            (ErrorCode::OFFSET_OUT_OF_RANGE, true),
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, false),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            let contact = Arc::clone(&rig.mirror.parts.source_contact);
            contact.failed(&std::io::Error::other("connection lost"));
            let mut outcome = answer(10, 10, Vec::new());
            outcome.partitions[0].error_code = code;
            rig.fetched(key, outcome);
            assert_eq!(contact.view().reachable, is_reachable, "{code}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_gap_is_recorded_before_it_is_filled() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        let generation = rig.partition(key).generation;
        let offset = rig.partition(key).queue.reading.offset;
        rig.mirror.located(key, generation, offset, Some((20, 30)));
        let write = rig.partition(key).recorded.wanted.clone().unwrap();
        rig.mirror.save_all();
        let hole = rig.partition(key).queue.next_hole().unwrap();
        rig.mirror.fill(key, hole);
        assert!(!rig.partition(key).machine.is_filling());
        rig.mirror.saved(key, write, Ok(Ok(1)));
        rig.mirror.fill(key, hole);
        assert!(rig.partition(key).machine.is_filling());
    }

    /// The offsets to fill next: first and end.
    fn hole(rig: &mut Rig, key: PartitionKey) -> Option<(i64, i64)> {
        let hole = rig.partition(key).queue.next_hole()?;
        Some((hole.first_offset, hole.end_offset))
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_batch_behind_it_proves_a_hole() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        for _ in 0..20 {
            rig.fetched(key, answer(30, 30, Vec::new()));
            rig.pass(crate::mirror::TICK);
            assert_eq!(hole(&mut rig, key), None);
            assert!(rig.is_fetching(key), "asked again");
        }
        let status = rig.partition(key).status(Instant::now(), "source");
        let reason = status.reason.unwrap();
        assert!(reason.contains("no batch from offset 10 on"), "{reason}");
        assert_eq!(status.source_last_stable_offset, Some(30));
        let behind = Empties::default().batch(20, 30, usize::MAX, 0).unwrap();
        rig.fetched(key, answer(30, 30, vec![behind]));
        assert_eq!(hole(&mut rig, key), Some((10, 20)));
        let status = rig.partition(key).status(Instant::now(), "source");
        assert_eq!(status.reason, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_transaction_behind_a_hole_is_looked_for() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        for is_open in [false, true] {
            let end = if is_open { 40 } else { 30 };
            for _ in 0..3 {
                rig.fetched(key, answer(30, end, Vec::new()));
                rig.pass(crate::mirror::TICK);
            }
            assert_eq!(rig.partition(key).queue.reading.is_probed(), is_open);
        }
        let generation = rig.partition(key).generation;
        for (end_offset, found) in [(10, None), (30, Some((10, 30)))] {
            rig.hear(Event::Probed {
                key,
                generation,
                offset: 10,
                end_offset,
            });
            assert_eq!(hole(&mut rig, key), found);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_lost_only_what_was_not_copied_yet_is_copied_on() {
        for by_offset in [false, true] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            rig.queue(key, 50);
            let answer = |rig: &mut Rig, end| {
                if by_offset {
                    let generation = rig.partition(key).generation;
                    let offset = rig.partition(key).queue.reading.offset;
                    rig.mirror.located(key, generation, offset, Some((0, end)));
                } else {
                    rig.fetched(key, replaced_from(end));
                }
                let partition = rig.partition(key);
                let failure = partition.life.failure();
                let is_permanent = failure.map(|failure| failure.is_permanent());
                (partition.queue.reading.offset, is_permanent)
            };
            let machine = rig.partition(key).machine.clone();
            rig.partition(key).machine.leader_moved();
            assert_eq!(answer(&mut rig, 30), (50, None), "{by_offset}");
            rig.partition(key).machine = machine;
            assert_eq!(answer(&mut rig, 30), (10, None), "{by_offset}");
            let (_, failure) = answer(&mut rig, 5);
            assert_eq!(failure, Some(true), "{by_offset}");
        }
    }
}
