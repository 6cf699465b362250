//! Fetches partitions that are behind, in turns and on connections of their own. So the long poll of all other partitions stays small and
//! quick. Must not choose the sizes of requests: `domain::throughput::fetch_sizes` does.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::Mirror;
use super::partition::{Partition, PartitionKey};
use super::seat::{Asked, Order};
use super::source_leader::FetcherKey;
use crate::kafka::fetcher::Fetcher;

/// The partitions that have their turn in a request. A broker looks at each of them, even if the answer is full.
const PARTITIONS_PER_REQUEST: usize = 32;

/// A request names all waiting partitions this often, so that their lag stays current.
const ENDS_EVERY: Duration = Duration::from_secs(1);

impl Partition {
    /// The decided offsets of the source that are not fetched yet.
    pub(super) fn unfetched(&self) -> i64 {
        let end = self.logs.source_ends.map(|ends| ends.last_stable_offset);
        end.map_or(0, |end| end.saturating_sub(self.queue.reading.offset))
    }
}

impl Mirror {
    /// True if the source has records of the partition ready, and the partition waits for its turn.
    pub(super) fn is_in_backlog(&self, key: PartitionKey) -> bool {
        let fetcher = self.partitions.get(&key).and_then(|one| one.source.fetcher);
        let seat = fetcher.and_then(|fetcher| self.fetchers.get(&fetcher));
        seat.is_some_and(|seat| seat.backlog.has(key))
    }

    /// Takes over the partitions for which a long poll has left records behind. The smallest backlog has the next turn.
    pub(super) fn enter_backlog(&mut self, key: FetcherKey, wanted: &[Asked]) {
        let Some(seat) = self.fetchers.get_mut(&key) else {
            return;
        };
        let behind = wanted.iter().filter_map(|asked| {
            let partition = self.partitions.get(&asked.key)?;
            let is_behind = partition.unfetched() > 0 && !partition.queue.reading.lacks_batch();
            is_behind.then(|| (partition.unfetched(), asked.key))
        });
        for (_, member) in behind.collect::<BTreeSet<_>>().into_iter().rev() {
            if seat.backlog.members.insert(member) {
                seat.backlog.waiting.push_front(member);
            }
        }
    }

    /// Sends as many requests as the memory allows. Source brokers take turns.
    pub(super) fn fetch_backlogs(&mut self) {
        let seats = self.fetchers.iter();
        let turns: BTreeSet<_> = seats
            .filter(|(_, seat)| !seat.backlog.members.is_empty())
            .map(|(key, seat)| (seat.backlog.asked_at, *key))
            .collect();
        for (_, key) in &turns {
            let rivals = turns
                .iter()
                .filter(|(_, one)| one.destination == key.destination);
            let memory_bytes = self.fetch_pace.request_bytes(self.budget.backlog_bytes());
            let memory_bytes = memory_bytes / rivals.count().max(1);
            while self.fetch_backlog(*key, memory_bytes).is_some() {}
        }
    }

    /// Sends the next request of a backlog, if a request is due.
    fn fetch_backlog(&mut self, key: FetcherKey, memory_bytes: usize) -> Option<()> {
        let config = self.parts.config.fetch;
        let backlog = &mut self.fetchers.get_mut(&key)?.backlog;
        let requests = backlog
            .distance
            .requests(backlog.members.len(), memory_bytes);
        let turns = backlog
            .members
            .len()
            .div_ceil(requests.count)
            .clamp(1, PARTITIONS_PER_REQUEST);
        let (max_bytes, partition_bytes) = config.backlog_sizes(requests.bytes, turns);
        if backlog.in_flight >= requests.count
            || !self.budget.has_room_for_backlog(key.destination, max_bytes)
        {
            return None;
        }
        let now = Instant::now();
        let asks_all = backlog.members.len() > requests.count.saturating_mul(turns)
            && backlog.all_asked_at.is_none_or(|at| at + ENDS_EVERY <= now);
        let mut members = Vec::new();
        for _ in 0..backlog.waiting.len() {
            let member = backlog.waiting.pop_front()?;
            let partition = self.partitions.get(&member).filter(|partition| {
                partition.source.fetcher == Some(key)
                    && partition.unfetched() > 0
                    && partition.may_fetch(&self.topics)
            });
            match partition {
                None => {
                    backlog.members.remove(&member);
                    self.eager_fetchers.insert(key);
                }
                Some(partition) if partition.queue.bytes() > partition_bytes => {
                    backlog.waiting.push_back(member)
                }
                Some(_) => members.push(member),
            }
            if members.len() >= turns && !asks_all {
                break;
            }
        }
        if members.is_empty() {
            return None;
        }
        if asks_all {
            backlog.all_asked_at = Some(now);
        }
        backlog.asked_at = Some(now);
        backlog.in_flight = backlog.in_flight.saturating_add(1);
        let idle = backlog.idle.pop();
        let (lane, fetcher) =
            idle.unwrap_or_else(|| (self.next_lane(), Fetcher::without_session()));
        let order = Order {
            members,
            max_bytes,
            partition_bytes,
            min_bytes: 1,
            max_wait: config.max_wait,
        };
        self.send_fetch(key, lane, fetcher, order);
        Some(())
    }

    /// Gives the partitions of an ended request their next turn, or returns them to the long poll.
    pub(super) fn end_turn(&mut self, key: FetcherKey, wanted: &[Asked], is_answered: bool) {
        let Some(seat) = self.fetchers.get_mut(&key) else {
            return;
        };
        let backlog = &mut seat.backlog;
        let (mut crowded_out, mut left, mut is_filling) = (Vec::new(), Vec::new(), false);
        for asked in wanted {
            let partition = self.partitions.get(&asked.key).filter(|_| is_answered);
            let advanced = partition.is_some_and(|one| one.queue.reading.offset > asked.offset);
            let is_behind = partition.is_some_and(|one| one.unfetched() > 0);
            // A broker fills its answer in the order of the request.
            is_filling |= advanced;
            if is_behind && advanced {
                backlog.waiting.push_back(asked.key);
            } else if is_behind && is_filling {
                crowded_out.push(asked.key);
            } else {
                backlog.members.remove(&asked.key);
                left.push(asked);
            }
        }
        for member in crowded_out.into_iter().rev() {
            backlog.waiting.push_front(member);
        }
        for asked in left.into_iter().filter(|_| is_answered) {
            self.note_silence(asked.key, asked.offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::state_topic::state::PartitionState;
    use crate::domain::types::BrokerId;
    use crate::kafka::cluster::Lane;
    use crate::kafka::fetcher::FetchOutcome;
    use crate::mirror::Event;
    use crate::mirror::rig::{Rig, answer};
    use crate::mirror::seat::Ended;
    use crate::wire::empties::Empties;

    /// An answer with these offsets of a log that ends at 40.
    fn with(first: i64, end: i64) -> FetchOutcome {
        let batch = Empties::default().batch(first, end, usize::MAX, 0).unwrap();
        FetchOutcome {
            record_bytes: batch.bytes.len(),
            ..answer(40, 40, vec![batch])
        }
    }

    /// The source answers the request for a backlog that begins at offset 20.
    fn answer_turn(rig: &mut Rig, key: PartitionKey, outcome: FetchOutcome) {
        let source = &rig.partition(key).source;
        let ended = Ended {
            key: source.fetcher.unwrap(),
            lane: Lane::Fetch(99),
            fetcher: Fetcher::without_session(),
            wanted: vec![Asked {
                key,
                offset: 20,
                epoch: source.epoch,
            }],
            took: Duration::from_secs(1),
            outcome: Ok(outcome),
        };
        rig.hear(Event::Fetched(Box::new(ended)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_backlog_backs_off_and_a_small_answer_of_the_long_poll_does_not() {
        for is_backlog in [false, true] {
            let mut rig = Rig::new();
            let key = rig.mirroring(20);
            match is_backlog {
                true => answer_turn(&mut rig, key, with(20, 40)),
                false => rig.fetched(key, with(20, 40)),
            }
            let lane = &rig.mirror.lanes[&rig.mirror.lane_of(key).unwrap()];
            assert!(!lane.is_empty());
            assert_eq!(lane.listed.is_empty(), is_backlog);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_queue_is_a_backlog_until_its_last_batch() {
        let mut rig = Rig::new();
        let key = rig.mirroring(0);
        let mut end = 0;
        while !rig.partition(key).queue.is_backlog() {
            end += 1_000;
            rig.queue(key, end);
        }
        let queue = &mut rig.partition(key).queue;
        while !queue.is_empty() {
            assert!(queue.is_backlog());
            queue.send();
        }
        rig.queue(key, end + 1);
        assert!(!rig.partition(key).queue.is_backlog());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_the_back_off() {
        let mut rig = Rig::new();
        let key = rig.mirroring(20);
        answer_turn(&mut rig, key, with(20, 40));
        rig.partition(key).recorded.value.previous_state = PartitionState::Mirroring;
        rig.mirror.stop(key);
        assert_eq!(
            rig.mirror.lanes[&rig.mirror.lane_of(key).unwrap()].listed,
            [key]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_partition_stays_in_the_backlog_while_it_advances_and_is_behind() {
        let empty = answer(40, 40, Vec::new());
        for (outcome, stays) in [(with(20, 30), true), (with(20, 40), false), (empty, false)] {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            rig.fetched(key, with(10, 20));
            assert!(rig.mirror.is_in_backlog(key) && !rig.is_fetching(key));
            answer_turn(&mut rig, key, outcome);
            assert_eq!(rig.mirror.is_in_backlog(key), stays);
            assert_eq!(rig.is_fetching(key), !stays, "in the long poll");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn backlogs_leave_memory_for_long_polls() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        let (budget, mut held) = (&mut rig.mirror.budget, Vec::new());
        while budget.has_room_for_backlog(BrokerId(1), 1 << 20) {
            held.push(budget.hold(BrokerId(1), 1 << 20));
        }
        rig.fetched(key, with(10, 40));
        assert!(rig.is_fetching(key));
    }
}
