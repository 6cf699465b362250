//! The regular checks of a mirror: leaders that move, partitions that stall, watermarks that rise. Must not fetch or append.

use futures::FutureExt;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::partition::{Partition, PartitionKey};
use super::{Alarm, Event, Mirror, OLD_LEADER_GRACE, reads};
use crate::domain::append::Response;
use crate::domain::partition::{Cause, State};
use crate::domain::state_topic::state::PartitionState;
use crate::domain::types::BrokerId;
use crate::kafka::offsets::OffsetKind;

impl Partition {
    /// True if the copy is complete and waits for nothing, so that no check of a tick has work. Most partitions of a cluster are idle.
    fn is_idle(&self) -> bool {
        matches!(
            self.life,
            State::Copying {
                held_back: None,
                ..
            }
        ) && self.recorded.value.state == PartitionState::Mirroring
            && self.source.unconfirmed_since.is_none()
            && self.queue.is_idle()
            && self.logs.destination_high_watermark >= Some(self.machine.acknowledged_end())
            && self.logs.undecided() == Some(0)
            && self
                .life
                .wanted_start(&self.logs, PartitionState::Mirroring)
                .is_none()
    }
}

impl Mirror {
    pub(super) fn tick(&mut self, now: Instant) {
        let busy = self.partitions.iter().filter(|(_, one)| !one.is_idle());
        let keys: &[_] = &busy.map(|(key, _)| *key).collect::<Vec<_>>();
        self.look_for_stalls(keys, now);
        self.note_fencing(keys, now);
        // Fetchers may go on without an answer that says so: memory was freed, or a partition was given up.
        self.eager_fetchers.extend(self.fetchers.keys().copied());
        self.look_for_holes(keys);
        self.ask_watermarks(keys);
        self.trim(keys);
        self.look_for_transactions(keys, now);
        // Asks again for partitions that still wait for their topic's configs to be held. The queue to `sync` was full, or the topic came
        // late.
        for key in self.keys_where(keys, |partition| {
            matches!(partition.life, State::Aligning { .. }) && partition.machine.cursor().is_some()
        }) {
            self.begin_mirroring(key);
        }
        self.go_on_all(keys);
        self.verify_next(now);
        self.show_changed_states(keys, now);
    }

    /// The partitions with these keys.
    pub(super) fn among<'a>(
        &'a self,
        keys: &'a [PartitionKey],
    ) -> impl Iterator<Item = (&'a PartitionKey, &'a Partition)> {
        keys.iter()
            .filter_map(|key| self.partitions.get_key_value(key))
    }

    /// The keys of the partitions for which `is_meant` is true.
    pub(super) fn keys_where(
        &self,
        keys: &[PartitionKey],
        is_meant: impl Fn(&Partition) -> bool,
    ) -> Vec<PartitionKey> {
        self.among(keys)
            .filter(|(_, partition)| is_meant(partition))
            .map(|(key, _)| *key)
            .collect()
    }

    pub(super) fn follow_destination_leaders(&mut self) {
        let leaders = self.destination_leaders.borrow_and_update().clone();
        let mut moved = Vec::new();
        for (key, partition) in &mut self.partitions {
            let found = leaders.leader(&partition.name);
            if found.is_some() && partition.leader != found {
                let was_known = partition.leader.is_some();
                partition.leader = found;
                moved.push((
                    *key,
                    partition.round,
                    partition.machine.in_flight() > 0 && was_known,
                ));
            }
        }
        for (key, round, awaits) in moved {
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            let effect = partition.machine.leader_moved();
            self.effects.push_back((key, partition.generation, effect));
            if awaits {
                self.wake_in(OLD_LEADER_GRACE, Alarm::GiveUpAnswers(key, round));
            }
        }
        self.follow_source_leaders();
    }

    /// Gives up the answers of a deposed leader that does not answer. The batches sent to it have an unknown outcome.
    pub(super) fn give_up_answers(&mut self, key: PartitionKey, round: u64) {
        let Some(partition) = self.partitions.get_mut(&key).filter(|p| p.round == round) else {
            return;
        };
        for first_offset in partition.machine.unanswered() {
            let effect = partition.machine.answered(first_offset, Response::Lost);
            self.effects.push_back((key, partition.generation, effect));
        }
    }

    /// Partitions that cannot append for some time drop their queue to free its memory. A hole stays if this process may not fill it now.
    pub(super) fn look_for_stalls(&mut self, keys: &[PartitionKey], now: Instant) {
        for key in keys {
            let Some(partition) = self.partitions.get_mut(key) else {
                continue;
            };
            let comes_first = partition.machine.cursor().is_none()
                || partition.machine.in_flight() > 0
                || partition.queue.next_hole().is_some();
            let is_stalled = comes_first || partition.source.unconfirmed_since.is_some();
            let cursor = partition.machine.cursor();
            partition
                .queue
                .look_for_stall(is_stalled, comes_first, cursor, now);
        }
    }

    /// Asks for the high watermark of partitions whose appended records may not be replicated yet.
    pub(super) fn ask_watermarks(&mut self, keys: &[PartitionKey]) {
        let mut wanted: FxHashMap<BrokerId, Vec<_>> = FxHashMap::default();
        for (key, partition) in self.among(keys) {
            if let Some((broker, _)) = partition.leader
                && partition.life.has_work()
                && partition.logs.destination_high_watermark
                    < Some(partition.machine.acknowledged_end())
            {
                wanted
                    .entry(broker)
                    .or_default()
                    .push((*key, partition.name.clone()));
            }
        }
        for (broker, wanted) in wanted {
            if !self.asking_watermarks.insert(broker) {
                continue;
            }
            let (cluster, timeout) = (self.parts.destination.clone(), self.parts.request_timeout);
            self.asked.push(
                async move {
                    let kind = OffsetKind::HighWatermark;
                    let answers =
                        reads::read_offsets(&cluster, broker, kind, wanted, timeout).await;
                    Event::Watermarks { broker, answers }
                }
                .boxed(),
            );
        }
    }

    /// Asks each destination broker where the logs that it leads start. Retention or another program may have removed records there.
    pub(super) fn ask_starts(&mut self) {
        let mut wanted: FxHashMap<BrokerId, Vec<_>> = FxHashMap::default();
        for (key, partition) in &self.partitions {
            if let Some((broker, _)) = partition.leader.filter(|_| partition.is_copied()) {
                let name = partition.name.clone();
                let asked = (*key, partition.generation);
                wanted.entry(broker).or_default().push((asked, name));
            }
        }
        for (broker, wanted) in wanted {
            let (cluster, timeout) = (self.parts.destination.clone(), self.parts.request_timeout);
            self.asked.push(
                async move {
                    let kind = OffsetKind::LogStart;
                    Event::Starts(
                        reads::read_offsets(&cluster, broker, kind, wanted, timeout).await,
                    )
                }
                .boxed(),
            );
        }
    }

    /// Takes the start of the destination's log. If it is above the last known start of the source, reads the source's start again.
    pub(super) fn take_start(&mut self, key: PartitionKey, generation: u64, start: i64) {
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        if !partition.logs.seems_cut(start) {
            return self.compare_starts(key, generation, start, partition.logs.source_start);
        }
        let Some(fetcher) = partition.source.fetcher else {
            return;
        };
        let (cluster, timeout) = (self.parts.source.clone(), self.parts.request_timeout);
        let name = partition.name.clone();
        let read = async move {
            let ends = reads::locate(&cluster, fetcher.source, name, timeout).await;
            Event::StartsCompared {
                key,
                generation,
                destination_start: start,
                source_start: ends.map(|(start, _)| start),
            }
        };
        self.asked.push(read.boxed());
    }

    /// If the source still has copied records below the destination's `start`, another program has removed them from the copy.
    pub(super) fn compare_starts(
        &mut self,
        key: PartitionKey,
        generation: u64,
        start: i64,
        source_start: Option<i64>,
    ) {
        let partition = self.partitions.get_mut(&key);
        let Some(partition) =
            partition.filter(|one| one.generation == generation && one.is_copied())
        else {
            return;
        };
        // The next look at the starts asks again.
        if source_start.is_none() || !self.ownership.holds(&partition.name) {
            return;
        }
        // Only a fetch may raise the start beyond the copy's: the destination's records are deleted up to it.
        let needed = source_start.min(Some(start));
        partition.logs.source_start = partition.logs.source_start.max(needed);
        if let Err(missing) = partition.logs.found_start(start) {
            let cause = Cause::of_difference(missing.diverged_at());
            self.fail(key, "diverged", missing.to_string(), cause);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::domain::append::{DRAIN, EndRead, FillResponse};
    use crate::kafka::cluster::Side;
    use crate::kafka::fetcher::FetchOutcome;
    use crate::mirror::appender::LaneKey;
    use crate::mirror::rig::Rig;

    /// A partition with a hole from 10 to 20, and records behind it that take all the room that it has.
    fn hole_and_records(rig: &mut Rig) -> PartitionKey {
        rig.mirror.parts.config.fetch.partition_max_bytes = 1;
        let key = rig.mirroring(10);
        let epoch = rig.partition(key).source.epoch;
        rig.partition(key).push_hole(20, epoch);
        rig.queue(key, 1_000);
        rig.fetched(key, FetchOutcome::default());
        rig.pass(Duration::from_millis(500));
        assert!(!rig.is_fetching(key));
        key
    }

    /// The number of queued entries, and their bytes.
    fn queued(rig: &mut Rig, key: PartitionKey) -> (usize, usize) {
        let partition = rig.partition(key);
        (partition.queue.len(), partition.queue.bytes())
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_given_back_while_a_hole_was_filled_is_fetched_once_it_is() {
        let mut rig = Rig::new();
        let key = hole_and_records(&mut rig);
        rig.begin_fill(key);
        rig.pass(Duration::from_secs(5));
        assert_eq!(queued(&mut rig, key), (1, 0));
        assert!(!rig.is_fetching(key), "nothing could be done with it");
        // Silence, the fence, and the rest.
        rig.end_read(key, 10);
        rig.filled(key, FillResponse::Written);
        rig.end_read(key, 11);
        rig.filled(key, FillResponse::Written);
        rig.end_read(key, 20);
        assert_eq!(queued(&mut rig, key), (0, 0));
        assert!(rig.is_fetching(key));
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_deposed_leader_says_of_its_log_is_not_taken_for_the_next_ones() {
        for is_deposed in [false, true] {
            let mut rig = Rig::new();
            let key = hole_and_records(&mut rig);
            rig.begin_fill(key);
            rig.pass_at_once(DRAIN);
            let asked = rig.partition(key).leader;
            if is_deposed {
                // The new leader may lack records that only the old one had acknowledged.
                rig.lead(Side::Destination, 2, 2);
                rig.mirror.follow_destination_leaders();
            }
            let read = EndRead {
                leader_epoch: asked.unwrap().1,
                log_end_offset: 10,
                high_watermark: 10,
            };
            let generation = rig.partition(key).generation;
            rig.hear(Event::EndsRead(vec![(key, generation, Some(read))]));
            assert_eq!(rig.partition(key).machine.is_filling(), !is_deposed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hole_that_may_not_be_filled_holds_no_memory_and_is_not_forgotten() {
        let mut rig = Rig::with_session(Duration::ZERO);
        let key = hole_and_records(&mut rig);
        rig.pass(Duration::from_secs(5));
        assert_eq!(queued(&mut rig, key), (1, 0));
        assert!(!rig.is_fetching(key));
        assert_eq!(rig.partition(key).queue.next_hole().unwrap().end_offset, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn records_that_others_removed_from_the_copy_are_missed() {
        for (source_start, read_again, removed_by_us, start, is_missed) in [
            (0, Some(0), 0, 0, false),
            (0, Some(0), 0, 5, true),
            (0, Some(0), 0, 10, true),
            // Removed there as well.
            (5, Some(5), 0, 5, false),
            // The last fetch is older than the removal.
            (0, Some(5), 0, 5, false),
            (0, None, 0, 5, false),
            // A new leader of the source shows what the one before had removed.
            (3, Some(3), 5, 5, false),
            (3, Some(3), 5, 6, true),
        ] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            let partition = rig.partition(key);
            partition.logs.source_start = Some(source_start);
            partition.logs.removed_below = Some(removed_by_us);
            let generation = partition.generation;
            rig.hear(Event::Starts(vec![((key, generation), start)]));
            assert!(rig.partition(key).life.failure().is_none());
            rig.hear(Event::StartsCompared {
                key,
                generation,
                destination_start: start,
                source_start: read_again,
            });
            let partition = rig.partition(key);
            let failure = partition.life.failure();
            let reason = failure
                .map(|failure| failure.reason.clone())
                .unwrap_or_default();
            assert_eq!(failure.is_some(), is_missed, "{start}: {reason}");
            if is_missed {
                let words = format!("starts at offset {start}, the source at {source_start}");
                assert!(reason.contains(&words), "{reason}");
                assert!(reason.contains("truemirror recover"), "{reason}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_mirror_without_topics_to_come_waits_for_its_answers_and_ends() {
        let mut rig = Rig::new();
        let lane = LaneKey {
            broker: BrokerId(1),
            number: 0,
        };
        rig.mirror.lanes.entry(lane).or_default().in_flight = 1;
        let (gone, topics) = tokio::sync::watch::channel(std::sync::Arc::default());
        drop(gone);
        rig.mirror.parts.topics = topics;
        // The clock goes on only while the mirror sleeps.
        rig.mirror
            .run(&tokio_util::sync::CancellationToken::new())
            .await;
        assert!(rig.mirror.stopping);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fetcher_that_found_no_memory_looks_again() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        let all = rig.mirror.budget.share_bytes();
        let held = rig.mirror.budget.hold(BrokerId(1), all);
        rig.fetched(key, FetchOutcome::default());
        rig.pass(Duration::from_secs(5));
        assert!(!rig.is_fetching(key));
        drop(held);
        rig.pass(Duration::from_secs(1));
        assert!(rig.is_fetching(key));
    }
}
