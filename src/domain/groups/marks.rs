//! Delays the sync of consumer offsets until the records that applications produced before
//! committing them have been mirrored. This file tracks only log offsets and times; the caller
//! holds the consumer offsets.
//!
//! An application commits its input after its output was acknowledged. The output is therefore
//! below the marks of that commit. If an offset is synced only once all copies have reached its
//! marks, a failover repeats work but skips none.
//!
//! The high watermarks would not do: a leader acknowledges `acks=1` at its log end, and its high
//! watermark stands still while a replica is missing.
//!
//! truemirror does not know which topics a group writes to, so one lagging partition holds back the
//! offsets of all groups. To bound the delay, a partition can be *released*: offsets are then
//! synced without waiting for it, and are said to *pass* its marks. Its topic is reported to the
//! operator until the copy has reached those marks.

use std::collections::{BTreeMap, VecDeque};

use crate::types::TopicPartition;

/// The maximum number of marks per partition. Beyond that, the newest mark is moved up to the new
/// log end offset instead, which only makes the sync wait longer.
const MOST_MARKS: usize = 128;

/// The marks that the copies of one mirror have not reached. `T` is a point in time.
#[derive(Debug)]
pub struct Marks<T> {
    behind: BTreeMap<TopicPartition, Behind<T>>,
}

/// A partition with at least one mark that its copy has not reached.
#[derive(Debug)]
struct Behind<T> {
    /// The oldest comes first.
    marks: VecDeque<Mark<T>>,
    /// The sync does not wait for this partition, because it is in its initial copy, or is not
    /// being mirrored.
    is_exempt: bool,
    /// The sync does not wait for this partition until its copy has reached all marks whose
    /// `read_at` is at or before this time.
    released_until: Option<T>,
    /// Consumer offsets were synced without waiting for the marks whose `read_at` is at or before
    /// this time.
    passed_until: Option<T>,
}

#[derive(Clone, Copy, Debug)]
struct Mark<T> {
    /// When the consumer offsets for this mark were read.
    read_at: T,
    /// The source's log end offset; `None` until the source has responded. It may be read much
    /// later than the consumer offsets, because a later log end offset is not lower.
    offset: Option<i64>,
}

impl<T: Copy + Ord> Behind<T> {
    fn oldest(&self) -> Option<T> {
        self.marks.front().map(|mark| mark.read_at)
    }

    fn is_released(&self) -> bool {
        self.oldest() <= self.released_until
    }
}

impl<T> Default for Marks<T> {
    fn default() -> Self {
        Self {
            behind: BTreeMap::new(),
        }
    }
}

impl<T: Copy + Ord> Marks<T> {
    pub fn is_empty(&self) -> bool {
        self.behind.is_empty()
    }

    /// The partitions with a mark that is not reached.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.behind.keys()
    }

    /// The partitions whose log end offset must still be read from the source.
    pub fn unread(&self) -> impl Iterator<Item = &TopicPartition> {
        let partitions = self.behind.iter();
        partitions
            .filter(|(_, behind)| behind.marks.iter().any(|mark| mark.offset.is_none()))
            .map(|(name, _)| name)
    }

    /// Returns the partitions that hold back consumer offsets, each with the time when the oldest
    /// of those offsets were read.
    pub fn holders(&self) -> impl Iterator<Item = (&TopicPartition, T)> {
        let partitions = self.behind.iter();
        partitions
            .filter(|(_, behind)| !behind.is_exempt && !behind.is_released())
            .filter_map(|(name, behind)| Some((name, behind.oldest()?)))
    }

    /// True if a partition holds back consumer offsets, and its oldest mark is not read yet.
    pub fn has_unread_holder(&self) -> bool {
        self.holders().any(|(name, _)| {
            let oldest = self
                .behind
                .get(name)
                .and_then(|behind| behind.marks.front());
            oldest.is_some_and(|mark| mark.offset.is_none())
        })
    }

    /// The partitions whose copies may be missing output that belongs to an offset already synced.
    pub fn passed(&self) -> impl Iterator<Item = &TopicPartition> {
        let partitions = self.behind.iter();
        partitions
            .filter(|(_, behind)| behind.oldest() <= behind.passed_until)
            .map(|(name, _)| name)
    }

    /// Adds a mark for consumer offsets that were read at `read_at`. Its offset is set later by
    /// `set_log_end`.
    pub fn expect(&mut self, name: &TopicPartition, read_at: T) {
        self.with_new_mark(name, read_at);
    }

    /// Called when an earlier process has synced offsets without waiting for this partition. Its
    /// marks are unknown, but none lies above the next log end offset that is read. So one new
    /// mark, which counts as already passed, stands in for them.
    pub fn expect_passed(&mut self, name: &TopicPartition, now: T) {
        let behind = self.with_new_mark(name, now);
        behind.released_until = Some(now);
        behind.passed_until = Some(now);
    }

    fn with_new_mark(&mut self, name: &TopicPartition, read_at: T) -> &mut Behind<T> {
        let behind = self.behind.entry(name.clone()).or_insert_with(|| Behind {
            marks: VecDeque::with_capacity(1),
            is_exempt: false,
            released_until: None,
            passed_until: None,
        });

        let is_full = behind.marks.len() >= MOST_MARKS;
        match behind.marks.back_mut() {
            Some(newest) if is_full || newest.offset.is_none() => newest.offset = None,
            _ => behind.marks.push_back(Mark {
                read_at,
                offset: None,
            }),
        }
        behind
    }

    /// Sets the offset of the marks that have none yet. `log_end` must have been requested from the
    /// source after the last mark was added.
    pub fn set_log_end(&mut self, name: &TopicPartition, log_end: i64) {
        let marks = self.behind.get_mut(name).map(|behind| &mut behind.marks);
        for mark in marks.into_iter().flatten() {
            // If the source's log was truncated, it ends below its earlier marks. No copy could
            // reach these, so they are lowered.
            let offset = mark.offset.unwrap_or(log_end);
            mark.offset = Some(offset.min(log_end));
        }
    }

    /// Drops the marks that the copy has reached, now that it has all offsets below `end`.
    pub fn set_copy_end(&mut self, name: &TopicPartition, end: i64) {
        let Some(behind) = self.behind.get_mut(name) else {
            return;
        };

        behind.is_exempt = false;
        let is_reached = |mark: &Mark<T>| mark.offset.is_some_and(|offset| offset <= end);
        while behind.marks.front().is_some_and(is_reached) {
            behind.marks.pop_front();
        }
        if behind.marks.is_empty() {
            self.behind.remove(name);
        }
    }

    /// Stops waiting for a partition that is in its initial copy, or is not being mirrored. Its log
    /// may be replaced to repair a divergence, so its log end offset is read again later.
    pub fn set_exempt(&mut self, name: &TopicPartition) {
        if let Some(behind) = self.behind.get_mut(name) {
            behind.is_exempt = true;
            behind.marks.truncate(1);
            behind.marks.iter_mut().for_each(|mark| mark.offset = None);
        }
    }

    /// Releases the exempt partitions, and those whose oldest mark is overdue. Returns the read
    /// time of the oldest consumer offsets that must still wait. The caller may sync all earlier
    /// ones, once it has written the [passed](Self::passed) partitions to the state topic.
    pub fn release(
        &mut self,
        now: T,
        is_overdue: impl Fn(&TopicPartition, T) -> bool,
    ) -> Option<T> {
        for (name, behind) in &mut self.behind {
            if behind.is_exempt || behind.oldest().is_some_and(|at| is_overdue(name, at)) {
                behind.released_until = Some(now);
            }
            if behind.is_released() {
                behind.passed_until = Some(now);
            }
        }
        self.holders().map(|(_, read_at)| read_at).min()
    }

    /// Called when an offset was synced without waiting for any mark. All marks count as passed,
    /// but no partition is released, so other offsets still wait.
    pub fn pass_all(&mut self, now: T) {
        for behind in self.behind.values_mut() {
            behind.passed_until = Some(now);
        }
    }

    /// Keeps only the partitions for which `fits` is true.
    pub fn retain(&mut self, fits: impl Fn(&TopicPartition) -> bool) {
        self.behind.retain(|name, _| fits(name));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const LIMIT: u32 = 60;

    fn output() -> TopicPartition {
        TopicPartition::new("invoices", 0)
    }

    /// Simulates a sync round with new consumer offsets. Returns the read time of the oldest
    /// offsets that wait, and whether the topic is reported. Without a `copy_end` the partition is
    /// exempt.
    fn round(
        marks: &mut Marks<u32>,
        now: u32,
        log_end: Option<i64>,
        copy_end: Option<i64>,
    ) -> (Option<u32>, bool) {
        marks.expect(&output(), now);
        if let Some(log_end) = log_end {
            marks.set_log_end(&output(), log_end);
        }
        match copy_end {
            Some(end) => marks.set_copy_end(&output(), end),
            None => marks.set_exempt(&output()),
        }

        let waiting_from = marks.release(now, |_, read_at| read_at + LIMIT <= now);
        (waiting_from, marks.passed().next().is_some())
    }

    #[test]
    fn a_lagging_partition_delays_the_offset_sync_only_up_to_the_time_limit() {
        let mut marks = Marks::default();
        // (case, time, log end, end of the copy, oldest waiting offsets, is reported)
        for (case, now, log_end, copy_end, waiting_from, is_named) in [
            ("equal logs", 0, Some(10), Some(10), None, false),
            ("a lag", 1, Some(20), Some(15), Some(1), false),
            ("a steady lag", 2, Some(30), Some(25), Some(2), false),
            ("a silent source", 3, None, Some(30), Some(3), false),
            ("a later answer", 4, Some(50), Some(45), Some(3), false),
            (
                "just below the limit",
                62,
                Some(60),
                Some(45),
                Some(3),
                false,
            ),
            ("the limit", 63, Some(70), Some(45), None, true),
            ("not caught up", 64, Some(80), Some(65), None, true),
            ("caught up", 65, Some(90), Some(70), Some(64), true),
            (
                "passed marks reached",
                66,
                Some(99),
                Some(80),
                Some(65),
                false,
            ),
            ("a lost tail", 67, Some(80), Some(80), None, false),
            ("paused", 68, Some(85), None, None, true),
            ("resumed", 69, Some(95), Some(90), None, true),
            ("caught up again", 70, Some(99), Some(95), Some(70), false),
        ] {
            let outcome = round(&mut marks, now, log_end, copy_end);
            assert_eq!(outcome, (waiting_from, is_named), "{case}");
        }
    }

    #[test]
    fn after_a_restart_a_lagging_partition_is_reported_until_it_catches_up() {
        let mut marks = Marks::default();
        marks.expect_passed(&output(), 0);
        assert_eq!(round(&mut marks, 0, Some(10), Some(9)), (None, true));
        assert_eq!(round(&mut marks, 1, Some(20), Some(10)), (Some(1), false));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(7),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        /// Each step has a pause, new records, copied records, and a chance of a fault.
        #[test]
        fn a_consumer_offset_is_synced_after_earlier_records_are_mirrored_or_the_topic_is_reported(
            steps in prop::collection::vec((0..3_u32, 0..9_i64, 0..8_i64, 0..40_u8), 1..400),
        ) {
            let mut marks = Marks::default();
            let mut output_ends = Vec::new();
            let (mut now, mut source_end, mut copy_end, mut written_end) = (0, 0, 0, 0);

            for (pause, new, copied, fault) in steps {
                now += pause;
                source_end += new;
                copy_end = source_end.min(copy_end + copied);
                output_ends.push((now, source_end));

                let log_end = (fault > 3).then_some(source_end);
                let shown_end = (fault != 39).then_some(copy_end);
                let (waiting_from, is_named) = round(&mut marks, now, log_end, shown_end);

                let written = output_ends
                    .iter()
                    .filter(|(read_at, _)| waiting_from.is_none_or(|from| *read_at < from));
                written_end = written.map(|(_, end)| *end).fold(written_end, i64::max);
                prop_assert!(written_end <= copy_end || is_named);
                prop_assert!(waiting_from.is_none_or(|from| now < from + LIMIT));
            }
        }
    }
}
