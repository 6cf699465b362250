//! Detects producers that still write to the old cluster (the source) after a switch or failover.
//! For one day after the stop, the source watch periodically checks the source's logs for new
//! records. This file decides which offsets to read and counts the results; the caller sends the
//! requests.
//!
//! The log end offsets at the first check after the stop are the baseline, so records that the stop
//! left unmirrored raise no alarm. After the baseline every record counts, unless its batch has one
//! of truemirror's producer IDs, which the reverse mirror uses when it copies the topic back to the
//! source. Transaction markers do not count.

use std::ops::Range;
use std::time::Duration;

use crate::append::is_of_truemirror;
use crate::state_topic::source_watch::{LateProducer, SourceWatch, WatchedPartition};
use crate::state_topic::state::PartitionState;
use crate::state_topic::turn::{Author, AuthoredTurn};
use crate::state_topic::values::PartitionValue;
use crate::topics::desired::{TopicIdentity, compare_topic_ids};
use crate::types::{ProducerId, TopicId};

/// How long a watch lasts.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The tolerated clock skew between two processes that run the same watch one after the other, in
/// milliseconds.
const CLOCK_SKEW_MS: i64 = 60_000;

/// The maximum number of producers that a watch lists.
const NAMED_PRODUCERS: usize = 5;

/// Returns the state of the watch at `now_ms`, starting or ending it as needed. This process has
/// run it for `watched`, by a monotonic clock.
pub fn aged(recorded: Option<&SourceWatch>, now_ms: i64, watched: Duration) -> SourceWatch {
    let mut watch = recorded.cloned().unwrap_or_default();
    if recorded.is_none() || watch.began_ms > now_ms.saturating_add(CLOCK_SKEW_MS) {
        watch.began_ms = now_ms.max(0);
    }

    let age_ms = u64::try_from(now_ms.saturating_sub(watch.began_ms)).unwrap_or(0);
    if watched.max(Duration::from_millis(age_ms)) >= DAY {
        return watch.ended();
    }
    watch
}

/// Updates the watch with the topic ID and partition count that the source reports. All records in
/// a new partition or topic were written after the stop.
pub fn listed(watch: &mut SourceWatch, topic_id: TopicId, partitions: usize) {
    let is_first = watch.partitions.is_empty();
    // The counted records were deleted along with the earlier topic of this name.
    if compare_topic_ids(watch.topic_id, Some(topic_id), 0) != TopicIdentity::Same {
        watch.partitions.clear();
    }
    watch.topic_id = topic_id;

    // When the topic is first seen, the baseline is still unknown (-1). A partition that appears
    // later has the baseline 0.
    let added = WatchedPartition::at(if is_first { -1 } else { 0 });
    let count = partitions.max(watch.partitions.len());
    watch.partitions.resize(count, added);
}

/// Called when the source topic was deleted. Resets the counts, because its records are gone. The
/// watch continues, because a producer can create the topic again.
pub fn deleted(watch: &mut SourceWatch) {
    for partition in &mut watch.partitions {
        *partition = WatchedPartition::at(partition.end);
    }
}

/// Rotates sorted `logs` so that they begin at `first`. A round of checks that runs out of time can
/// so be continued by the next, and every log is reached.
pub fn rotate_to<T, K: Ord>(logs: &mut [T], first: Option<&K>, name: impl Fn(&T) -> &K) {
    let before = logs.partition_point(|log| Some(name(log)) < first);
    logs.rotate_left(before);
}

/// What a later mirror does with a partition that this mirror has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The state topics show no later mirror, although a reverse mirror may still exist.
    Unseen,
    /// A reverse mirror has compared both logs and is replicating. It notices another writer's
    /// record only at its next append.
    Mirrors,
    /// A reverse mirror exists, but is not replicating. Both logs are identical below this offset.
    NotMirroring(i64),
    /// Producers are supposed to use the source again: the topic has failed back, or another mirror
    /// replicates from there.
    HasReturned,
}

impl Successor {
    /// `newest` is the latest turn in the state topic of either cluster. `state` is the partition's
    /// state in the source's state topic.
    pub fn of(newest: Option<AuthoredTurn>, state: Option<&PartitionValue>) -> Self {
        let Some(AuthoredTurn { history, author }) = newest else {
            return Self::Unseen;
        };

        match (author, history.log_end, state) {
            (Author::Another, None, _) => Self::HasReturned,
            (Author::Itself | Author::Another, ..) => Self::Unseen,
            // A stopped first turn with an empty log is only a placeholder, stored for a partition
            // that the reverse mirror never mirrored.
            (Author::Reverse, Some(0), _) if history.number == 1 => Self::Unseen,
            (Author::Reverse, Some(_), _) => Self::HasReturned,
            (Author::Reverse, None, Some(value)) if value.state == PartitionState::Mirroring => {
                Self::Mirrors
            }
            (Author::Reverse, None, _) => {
                let divergence = state.and_then(|value| value.divergence);
                let differs_at = divergence
                    .map(|divergence| divergence.offset)
                    .filter(|offset| *offset >= 0);
                Self::NotMirroring(differs_at.unwrap_or(history.copied_end))
            }
        }
    }
}

/// One check of a partition: which offsets to read, and how to interpret them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionCheck {
    /// The partition's state after the check, before the results of the reads are applied.
    next: WatchedPartition,
    /// The offsets to count.
    pub range: Range<i64>,
    /// The range is below the baseline, so its records raise no alarm.
    pub is_old_tail: bool,
    /// A reverse mirror is replicating, and no record has been counted. If the last batch in the
    /// range was mirrored, the range needs no further read, because that mirror would have noticed
    /// another writer's record before it.
    pub expects_copies: bool,
}

impl PartitionCheck {
    /// Plans the check of a log that ends at `end`. `tail_start` is the end of the copy, if the
    /// source was unreachable during the stop.
    pub fn new(
        watched: WatchedPartition,
        end: i64,
        successor: Successor,
        tail_start: Option<i64>,
    ) -> Self {
        let is_old_tail = watched.end < 0;
        // A log that ends at or below the first counted record has lost the counted records.
        let is_truncated = end <= watched.first_offset;
        let kept = if is_truncated {
            WatchedPartition::at(end)
        } else {
            WatchedPartition { end, ..watched }
        };

        let (next, start) = match successor {
            Successor::Unseen if is_old_tail => (kept, tail_start.unwrap_or(end)),
            _ if is_old_tail => (kept, end),
            Successor::HasReturned => (WatchedPartition::at(watched.end.min(end)), end),
            Successor::NotMirroring(equal_end) => (kept, watched.end.max(equal_end)),
            Successor::Unseen | Successor::Mirrors => (kept, watched.end),
        };

        Self {
            next,
            range: start.min(end)..end,
            is_old_tail,
            expects_copies: successor == Successor::Mirrors && next.records == 0,
        }
    }

    /// Returns the offsets from the first counted record on, for the caller to check again. If the
    /// first of them is now a mirrored record, a failback has removed the counted records.
    pub fn counted(&self) -> Option<Range<i64>> {
        (self.next.records > 0).then_some(self.next.first_offset..self.next.end)
    }

    /// Returns the partition's new state, given the results of the reads.
    pub fn result(&self, sample: &Sample) -> WatchedPartition {
        if self.expects_copies && sample.late().next().is_none() {
            // Do not advance the checked end. What we know of the reverse mirror may be outdated,
            // so another writer's record may lie below the last mirrored one. A later check must
            // still cover it.
            return WatchedPartition::at(self.range.start);
        }

        let mut next = self.next;
        if sample.first_counted.is_some_and(is_of_truemirror) {
            next = WatchedPartition::at(next.end);
        }

        if !self.is_old_tail
            && let Some(first) = sample.late().next()
        {
            if next.records == 0 {
                next.first_offset = first.first_offset;
            }
            next.records = next.records.saturating_add(sample.records());
        }
        next
    }
}

/// A batch of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    pub producer_id: ProducerId,
    pub transactional: bool,
    pub first_offset: i64,
    /// 0 for a control batch.
    pub records: i64,
}

/// The results of the reads of a [`PartitionCheck`]. A long range is read only at both ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The producer of the first batch in [`PartitionCheck::counted`].
    pub first_counted: Option<ProducerId>,
    pub head: Vec<Written>,
    /// The offsets between head and tail.
    pub unread: i64,
    pub tail: Vec<Written>,
}

impl Sample {
    /// The batches with records that truemirror did not write.
    pub fn late(&self) -> impl Iterator<Item = &Written> {
        let batches = self.head.iter().chain(&self.tail);
        batches.filter(|batch| batch.records > 0 && !is_of_truemirror(batch.producer_id))
    }

    /// The number of records from other writers. Unread offsets count too, unless they are next to
    /// a mirrored batch.
    pub fn records(&self) -> i64 {
        let counts = self.late().map(|batch| batch.records);
        let read_records = counts.fold(0, i64::saturating_add);

        let mut borders = self.head.last().into_iter().chain(self.tail.first());
        if read_records == 0 || borders.any(|batch| is_of_truemirror(batch.producer_id)) {
            return read_records;
        }
        read_records.saturating_add(self.unread)
    }
}

/// Adds the producers of a sample to the watch, and returns the ids of the transactional ones whose
/// `transactional.id` is still unknown.
pub fn add_producers(watch: &mut SourceWatch, sample: &Sample) -> Vec<ProducerId> {
    let mut unnamed = Vec::new();
    for batch in sample.late().filter(|batch| batch.producer_id.0 >= 0) {
        let wrote_batch = |producer: &LateProducer| producer.producer_id == batch.producer_id;
        if !watch.producers.iter().any(wrote_batch) && watch.producers.len() < NAMED_PRODUCERS {
            watch.producers.push(LateProducer {
                producer_id: batch.producer_id,
                transactional_id: None,
            });
        }

        let lacks_name =
            |producer: &LateProducer| wrote_batch(producer) && producer.transactional_id.is_none();
        if batch.transactional
            && watch.producers.iter().any(lacks_name)
            && !unnamed.contains(&batch.producer_id)
        {
            unnamed.push(batch.producer_id);
        }
    }

    unnamed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::turn::History;

    const OURS: i64 = 1 << 62;
    const DAY_MS: i64 = 86_400_000;

    fn batch(producer: i64, first_offset: i64, records: i64) -> Written {
        Written {
            producer_id: ProducerId(producer),
            transactional: producer == 8,
            first_offset,
            records,
        }
    }

    fn alarmed(end: i64, records: i64, first_offset: i64) -> WatchedPartition {
        WatchedPartition {
            end,
            records,
            first_offset,
        }
    }

    #[test]
    fn a_round_of_checks_resumes_at_the_partition_where_the_last_round_ended() {
        for (first, expected) in [
            (None, [1, 3, 5]),
            (Some(3), [3, 5, 1]),
            (Some(4), [5, 1, 3]),
            (Some(6), [1, 3, 5]),
        ] {
            let mut logs = [1_i32, 3, 5];
            rotate_to(&mut logs, first.as_ref(), |log| log);
            assert_eq!(logs, expected, "{first:?}");
        }
    }

    #[test]
    fn watching_for_writes_to_the_old_cluster_ends_after_a_day_even_if_the_clock_jumps() {
        assert_eq!(aged(None, 7, Duration::ZERO).began_ms, 7);
        for (began_ms, now_ms, watched, expected) in [
            (5, DAY_MS + 4, Duration::ZERO, (5, false)),
            (5, DAY_MS + 5, Duration::ZERO, (5, true)),
            (5, 5, DAY, (5, true)),
            (1_000, 5, Duration::ZERO, (1_000, false)),
            (900 * DAY_MS, 5, Duration::ZERO, (5, false)),
        ] {
            let known = SourceWatch {
                began_ms,
                ..SourceWatch::default()
            };
            let watch = aged(Some(&known), now_ms, watched);
            assert_eq!((watch.began_ms, watch.is_over), expected, "{now_ms}");
        }
    }

    #[test]
    fn all_records_in_new_partitions_and_recreated_topics_are_late_writes() {
        let at = WatchedPartition::at;
        let mut watch = SourceWatch::default();
        listed(&mut watch, TopicId([1; 16]), 1);
        assert_eq!(watch.partitions, [at(-1)]);
        watch.partitions[0] = alarmed(9, 2, 7);
        listed(&mut watch, TopicId([1; 16]), 2);
        assert_eq!(watch.partitions, [alarmed(9, 2, 7), at(0)]);
        deleted(&mut watch);
        assert_eq!(watch.late_writes(), None);
        listed(&mut watch, TopicId([2; 16]), 1);
        assert_eq!(watch.partitions, [at(0)]);
    }

    #[test]
    fn the_latest_mirroring_period_of_a_partition_shows_whether_a_failback_has_begun() {
        use PartitionState::{Failed, Mirroring, Stopped};
        for (author, number, log_end, state, expected) in [
            (Author::Itself, 2, Some(9), Mirroring, Successor::Unseen),
            (Author::Another, 2, None, Stopped, Successor::HasReturned),
            (Author::Reverse, 2, None, Mirroring, Successor::Mirrors),
            (Author::Reverse, 2, None, Failed, Successor::NotMirroring(7)),
            (Author::Reverse, 2, Some(0), Stopped, Successor::HasReturned),
            (Author::Reverse, 1, Some(0), Stopped, Successor::Unseen),
        ] {
            let history = History {
                number,
                log_end,
                copied_end: 7,
                ..History::unknown(Default::default())
            };
            let value = PartitionValue {
                state,
                ..PartitionValue::default()
            };
            assert_eq!(
                Successor::of(Some(AuthoredTurn { history, author }), Some(&value)),
                expected
            );
        }
    }

    #[test]
    fn a_check_for_late_writes_reads_only_new_unmirrored_offsets() {
        use Successor::{Mirrors, NotMirroring, Unseen};
        let at = WatchedPartition::at;
        for (known, end, successor, tail_start, range, next) in [
            (at(-1), 15, Unseen, None, 15..15, at(15)),
            (at(-1), 15, Unseen, Some(10), 10..15, at(15)),
            (at(-1), 15, Mirrors, Some(10), 15..15, at(15)),
            (at(15), 20, Unseen, Some(10), 15..20, at(20)),
            (at(15), 90, Mirrors, None, 15..90, at(15)),
            (at(15), 90, NotMirroring(80), None, 80..90, at(90)),
            (
                alarmed(20, 5, 15),
                20,
                NotMirroring(10),
                None,
                20..20,
                alarmed(20, 5, 15),
            ),
            (alarmed(20, 5, 15), 10, Unseen, None, 10..10, at(10)),
            (
                alarmed(20, 5, 15),
                30,
                Mirrors,
                None,
                20..30,
                alarmed(30, 5, 15),
            ),
        ] {
            let look = PartitionCheck::new(known, end, successor, tail_start);
            let found = (look.range.clone(), look.result(&Sample::default()));
            assert_eq!(found, (range, next), "{known:?} {successor:?}");
        }
    }

    #[test]
    fn a_late_write_during_failback_counts_until_a_mirrored_record_replaces_it() {
        let look = |known| PartitionCheck::new(known, 22, Successor::Mirrors, None);
        let written = Sample {
            head: vec![batch(OURS, 15, 5), batch(7, 20, 2)],
            ..Sample::default()
        };
        let known = look(WatchedPartition::at(15)).result(&written);
        assert_eq!(known, alarmed(22, 2, 20));
        let replaced = Sample {
            first_counted: Some(ProducerId(OURS)),
            ..Sample::default()
        };
        assert_eq!(look(known).result(&replaced), WatchedPartition::at(22));
    }

    #[test]
    fn records_written_by_truemirror_are_not_late_writes() {
        let at = WatchedPartition::at;
        for (known, first_counted, head, unread, tail, expected) in [
            (at(10), None, vec![batch(7, 10, 0)], 0, vec![], at(99)),
            (at(-1), None, vec![batch(7, 10, 5)], 0, vec![], at(99)),
            (
                at(10),
                None,
                vec![batch(OURS, 10, 5)],
                80,
                vec![batch(OURS, 95, 4)],
                at(99),
            ),
            (
                at(10),
                None,
                vec![batch(OURS, 10, 5)],
                80,
                vec![batch(7, 95, 4)],
                alarmed(99, 4, 95),
            ),
            (
                at(10),
                None,
                vec![batch(-1, 10, 5)],
                80,
                vec![batch(7, 95, 4)],
                alarmed(99, 89, 10),
            ),
            (
                alarmed(20, 5, 15),
                Some(7),
                vec![batch(7, 20, 2)],
                0,
                vec![],
                alarmed(99, 7, 15),
            ),
            (
                alarmed(20, 5, 15),
                Some(OURS),
                vec![batch(OURS, 20, 2)],
                0,
                vec![],
                at(99),
            ),
        ] {
            let sample = Sample {
                first_counted: first_counted.map(ProducerId),
                head,
                unread,
                tail,
            };
            let look = PartitionCheck::new(known, 99, Successor::Unseen, Some(10));
            assert_eq!(look.result(&sample), expected, "{sample:?}");
        }
    }

    #[test]
    fn the_late_write_alarm_lists_producers_and_escapes_transactional_ids() {
        let head = [-1, 7, OURS, 8, 8].map(|id| batch(id, 0, 1)).to_vec();
        let sample = Sample {
            head,
            ..Sample::default()
        };
        let mut watch = SourceWatch {
            partitions: vec![alarmed(5, 4, 0)],
            ..SourceWatch::default()
        };
        assert_eq!(add_producers(&mut watch, &sample), [ProducerId(8)]);
        watch.producers[1].transactional_id = Some("a\"\n".into());
        assert_eq!(
            watch.late_writes().unwrap().to_string(),
            r#"the source received 4 records after the stop, from producer id 7, producer id 8 (transactional.id "a\"\n")"#
        );
        assert_eq!(watch.ended().late_writes(), None);
    }
}
