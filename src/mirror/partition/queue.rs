//! The queue of one partition: what has been fetched from the source but not yet acknowledged by
//! the destination, in offset order. An entry is a batch or a hole. Batches that a worker is still
//! re-encoding keep their position through a placeholder.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::append::Span;
use truemirror_domain::fill::{FillRange, Kind, Sample};
use truemirror_domain::partition::{Hidden, Reading};
use truemirror_domain::reasons::Reason;
use truemirror_domain::types::LeaderEpoch;
use truemirror_wire::batch::RawBatch;

use crate::memory::Reservation;

/// A partition with more queued bytes has a backlog, even if all its records are fetched.
const BACKLOG_BYTES: usize = 256 * 1024;

/// A partition that cannot append for this time frees the memory of its queue.
const STALL_LIMIT: Duration = Duration::from_secs(1);

/// A batch between its fetch and its acknowledgement. It keeps a share of the memory that was
/// reserved for its Fetch response.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) span: Span,
    pub(crate) batch: RawBatch,
    pub(crate) reservation: Arc<Reservation>,
    /// The number of its offsets that contain the fillers of a bulk fill.
    pub(crate) fillers: u64,
}

impl Queued {
    pub(crate) fn new(batch: RawBatch, reservation: Arc<Reservation>) -> Self {
        let header = batch.header;
        let span = Span {
            first_offset: header.base_offset,
            end_offset: header.end_offset(),
            max_timestamp: header.max_timestamp,
            size_bytes: header.size_bytes,
            batches: 1,
        };
        Self {
            span,
            batch,
            reservation,
            fillers: 0,
        }
    }
}

/// Offsets at which consumers of the source see no record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hole {
    /// The first offset of the hole, inclusive.
    pub(crate) first_offset: i64,
    /// The next offset after the hole.
    pub(crate) end_offset: i64,
    /// The source's leader epoch at the end of the hole.
    pub(crate) epoch: LeaderEpoch,
    /// The offset at which filling this hole began, and when. `None` until it begins.
    pub(crate) begun: Option<(i64, Instant)>,
}

/// An entry of the queue.
#[derive(Debug)]
pub(crate) enum Entry {
    Batch(Queued),
    Hole(Hole),
}

impl Entry {
    pub(crate) fn first_offset(&self) -> i64 {
        match self {
            Self::Batch(queued) => queued.span.first_offset,
            Self::Hole(hole) => hole.first_offset,
        }
    }

    pub(crate) fn end_offset(&self) -> i64 {
        match self {
            Self::Batch(queued) => queued.span.end_offset,
            Self::Hole(hole) => hole.end_offset,
        }
    }

    fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Batch(queued) => queued.batch.header.partition_leader_epoch,
            Self::Hole(hole) => hole.epoch,
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            Self::Batch(queued) => queued.span.size_bytes,
            Self::Hole(_) => 0,
        }
    }
}

/// Fetched offsets that cannot be appended yet.
#[derive(Debug)]
enum Deferred {
    /// The position of a Fetch response's batches while a worker re-encodes them.
    Job {
        id: u64,
        first_offset: i64,
        /// The source's leader epoch of the batch before `first_offset`.
        epoch: LeaderEpoch,
        bytes: usize,
    },
    /// An entry that waits for an earlier job.
    Entry(Entry),
}

impl Deferred {
    fn first_offset(&self) -> i64 {
        match self {
            Self::Job { first_offset, .. } => *first_offset,
            Self::Entry(entry) => entry.first_offset(),
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            Self::Job { bytes, .. } => *bytes,
            Self::Entry(entry) => entry.size_bytes(),
        }
    }

    fn is_job(&self, job_id: u64) -> bool {
        matches!(self, Self::Job { id, .. } if *id == job_id)
    }
}

/// Whether the queue is making progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Free,
    /// The partition has been unable to append since this time.
    Stalled(Instant),
    /// The queue was dropped to free its memory. The partition is not fetched until it can append
    /// again.
    Dropped,
}

/// The offsets and bytes of an acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Acknowledged {
    /// The number of offsets that were filled with placeholders.
    pub(crate) filled: u64,
    /// The number of offsets in copied batches, without placeholders.
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) batches: u64,
}

impl Acknowledged {
    fn add(&mut self, sent: &Queued) {
        let span = sent.span;
        let offsets = span.end_offset.saturating_sub(span.first_offset);
        let offsets = u64::try_from(offsets).unwrap_or(0);
        let records = offsets.saturating_sub(sent.fillers);
        let bytes = u64::try_from(span.size_bytes).unwrap_or(0);

        self.records = self.records.saturating_add(records);
        self.filled = self.filled.saturating_add(sent.fillers);
        self.bytes = self.bytes.saturating_add(bytes);
        self.batches = self.batches.saturating_add(u64::from(span.batches));
    }
}

/// The queue of a partition. The memory of its batches is bounded by `limits.memory`.
#[derive(Debug)]
pub(crate) struct Queue {
    entries: VecDeque<Entry>,
    /// The offsets after `entries`. This is empty, or begins with a job.
    later: VecDeque<Deferred>,
    /// The size of the batches in `entries` and `later`.
    bytes: usize,
    /// The highest value of `bytes` since the queue was last empty.
    peak_bytes: usize,
    /// Batches that were sent and are not acknowledged yet. They are kept so that their memory
    /// stays reserved, and so that the metrics can count them once they are acknowledged.
    in_flight: VecDeque<Queued>,
    flow: Flow,
    /// The next offset to fetch.
    reading: Reading,
    /// The source's leader epoch of the batch before the cursor.
    cursor_epoch: LeaderEpoch,
    /// Source transactions whose first records were skipped by an attempt to stop mirroring that
    /// was then interrupted. Their remaining records are skipped too.
    left_out: Vec<Hidden>,
    /// The next batch continues a copy that existed before, so its timestamp tells how far that
    /// copy is behind.
    continues_copy: bool,
    /// The proportion of records and holes in the last response that had any. It is kept after the
    /// entries are gone, to estimate the holes in the rest of the log.
    sample: Sample,
}

impl Queue {
    /// An empty queue. `cursor_epoch` is the source's epoch of the last batch before it.
    pub(super) fn new(cursor_epoch: LeaderEpoch) -> Self {
        Self {
            entries: VecDeque::new(),
            later: VecDeque::new(),
            bytes: 0,
            peak_bytes: 0,
            in_flight: VecDeque::new(),
            flow: Flow::Free,
            reading: Reading::at(0, LeaderEpoch::NONE),
            cursor_epoch,
            left_out: Vec::new(),
            continues_copy: false,
            sample: Sample::default(),
        }
    }

    pub(crate) fn reading(&self) -> &Reading {
        &self.reading
    }

    pub(crate) fn reading_mut(&mut self) -> &mut Reading {
        &mut self.reading
    }

    pub(crate) fn cursor_epoch(&self) -> LeaderEpoch {
        self.cursor_epoch
    }

    /// True if records from `offset` on may belong to a transaction that is left out.
    pub(crate) fn leaves_out_from(&self, offset: i64) -> bool {
        let mut left_out = self.left_out.iter();
        left_out.any(|transaction| transaction.end_offset.is_none_or(|end| end > offset))
    }

    pub(crate) fn left_out_mut(&mut self) -> &mut [Hidden] {
        &mut self.left_out
    }

    /// Returns true once, for the first batch that continues an existing copy.
    pub(crate) fn take_continues_copy(&mut self) -> bool {
        std::mem::take(&mut self.continues_copy)
    }

    /// Called when a comparison has found the same records in both logs. `source_epoch` is the
    /// source's leader epoch of the last of them. If the source's leader does not know that epoch,
    /// the next fetch sends no epoch.
    pub(super) fn apply_alignment(&mut self, source_epoch: LeaderEpoch, left_out: Vec<Hidden>) {
        self.cursor_epoch = if self.reading.has_unknown_epoch() {
            LeaderEpoch::NONE
        } else {
            source_epoch
        };
        self.left_out = left_out;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.later.is_empty()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.is_empty() && self.flow == Flow::Free
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len().saturating_add(self.later.len())
    }

    /// The first queued offset, even if a worker is still re-encoding its batch.
    fn first_offset(&self) -> Option<i64> {
        let first = self.front().map(Entry::first_offset);
        first.or_else(|| self.later.front().map(Deferred::first_offset))
    }

    /// True if the queue still waits for the worker's job `id`. False if the queue was dropped
    /// since the job began.
    pub(crate) fn awaits(&self, id: u64) -> bool {
        self.later.iter().any(|later| later.is_job(id))
    }

    /// The size of the queued batches, without those in flight.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// True from the moment the queue exceeds `BACKLOG_BYTES` until it is empty. Its last few
    /// batches still count as backlog, because the last batches of thousands of queues together
    /// would strain a broker.
    pub(crate) fn is_backlog(&self) -> bool {
        self.peak_bytes > BACKLOG_BYTES
    }

    pub(crate) fn front(&self) -> Option<&Entry> {
        self.entries.front()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// The batches before the next hole.
    pub(crate) fn batches(&self) -> impl Iterator<Item = &RawBatch> {
        self.entries.iter().map_while(|entry| match entry {
            Entry::Batch(queued) => Some(&queued.batch),
            Entry::Hole(_) => None,
        })
    }

    /// The first entry, if it is a batch.
    pub(crate) fn next_span(&self) -> Option<Span> {
        match self.entries.front() {
            Some(Entry::Batch(queued)) => Some(queued.span),
            Some(Entry::Hole(_)) | None => None,
        }
    }

    /// The first batch, even if a hole precedes it.
    pub(crate) fn next_batch(&self) -> Option<Span> {
        self.entries.iter().find_map(|entry| match entry {
            Entry::Batch(queued) => Some(queued.span),
            Entry::Hole(_) => None,
        })
    }

    /// The first entry, if it is a hole.
    pub(crate) fn next_hole(&self) -> Option<Hole> {
        match self.entries.front() {
            Some(Entry::Hole(hole)) => Some(*hole),
            Some(Entry::Batch(_)) | None => None,
        }
    }

    /// True if the second entry is a hole.
    pub(crate) fn hole_follows(&self) -> bool {
        matches!(self.entries.get(1), Some(Entry::Hole(_)))
    }

    /// True if the queue was dropped to free its memory, and the partition cannot append again yet.
    pub(crate) fn was_dropped(&self) -> bool {
        self.flow == Flow::Dropped
    }

    /// Estimates the holes from the front of the queue up to `end_offset`, assuming that the log
    /// continues like the last response. The estimate is never smaller than the hole at the front
    /// of the queue, which may come from an earlier response.
    pub(super) fn holes_up_to(&self, end_offset: i64) -> Option<FillRange> {
        let fetched = self.reading.offset;
        let first = self.first_offset().unwrap_or(fetched);
        let remaining = end_offset.max(fetched).saturating_sub(first);
        let sampled = self.sample.fill_range(remaining);

        let hole_end = self.next_hole().map_or(first, |hole| hole.end_offset);
        let certain = FillRange::between(Kind::Holes, first, hole_end);
        let fill_range = FillRange {
            missing: sampled.missing.max(certain.missing),
            holes: sampled.holes.max(certain.holes),
            ..sampled
        };
        (fill_range.missing > 0).then_some(fill_range)
    }

    // ---- input

    /// Called when a response has added the entries from `first_offset` on. Counts their records
    /// and holes as the sample for later estimates.
    pub(crate) fn sample_from(&mut self, first_offset: i64) {
        let mut sample = Sample::default();
        let entries = self.entries.iter().rev();
        for entry in entries.take_while(|entry| entry.end_offset() > first_offset) {
            let from = entry.first_offset().max(first_offset);
            let offsets = entry.end_offset().saturating_sub(from);
            match entry {
                Entry::Batch(_) => sample.add_records(offsets),
                Entry::Hole(_) => sample.add_hole(offsets),
            }
        }

        if sample.offsets > 0 {
            self.sample = sample;
        }
    }

    pub(crate) fn push(&mut self, queued: Queued) {
        if self.is_empty() {
            self.peak_bytes = 0;
        }
        // The flag only keeps a hole from growing, so it does not matter for a batch.
        let is_filling = false;
        self.push_entry(Entry::Batch(queued), is_filling);
        self.peak_bytes = self.peak_bytes.max(self.bytes);
    }

    /// Adds a hole from the next offset to fetch up to `end_offset`. Adjacent holes become one. But
    /// if `is_filling`, the hole at the front must not grow, because the append state machine is
    /// already filling it with its current width.
    pub(super) fn push_hole(&mut self, end_offset: i64, epoch: LeaderEpoch, is_filling: bool) {
        let first_offset = self.reading.offset;
        if end_offset <= first_offset {
            return;
        }

        let hole = Hole {
            first_offset,
            end_offset,
            epoch,
            begun: None,
        };
        self.push_entry(Entry::Hole(hole), is_filling);
    }

    fn push_entry(&mut self, entry: Entry, is_filling: bool) {
        self.reading = Reading::at(entry.end_offset(), entry.epoch());
        self.bytes = self.bytes.saturating_add(entry.size_bytes());
        if self.later.is_empty() {
            self.place(entry, is_filling);
        } else {
            self.later.push_back(Deferred::Entry(entry));
        }
    }

    /// Adds an entry to `entries`. A hole is merged with the preceding hole, unless that one is the
    /// first entry and `is_filling`.
    fn place(&mut self, entry: Entry, is_filling: bool) {
        let last_may_grow = self.entries.len() > usize::from(is_filling);
        if last_may_grow
            && let Entry::Hole(hole) = &entry
            && let Some(Entry::Hole(last)) = self.entries.back_mut()
        {
            last.end_offset = hole.end_offset;
            last.epoch = hole.epoch;
            return;
        }
        self.entries.push_back(entry);
    }

    /// Adds a placeholder for a worker's job, from the next offset to fetch up to `end_offset`.
    pub(crate) fn await_job(&mut self, id: u64, end_offset: i64, epoch: LeaderEpoch, bytes: usize) {
        if self.is_empty() {
            self.peak_bytes = 0;
        }

        self.later.push_back(Deferred::Job {
            id,
            first_offset: self.reading.offset,
            epoch: self.reading.epoch,
            bytes,
        });
        self.reading = Reading::at(end_offset, epoch);
        self.bytes = self.bytes.saturating_add(bytes);
        self.peak_bytes = self.peak_bytes.max(self.bytes);
    }

    /// Replaces a job's placeholder with its entries. A `failure` means that the batch after these
    /// entries cannot be copied, so everything queued after them is dropped.
    pub(crate) fn end_job(
        &mut self,
        id: u64,
        entries: Vec<Entry>,
        failure: Option<Reason>,
        is_filling: bool,
    ) {
        let Some(index) = self.later.iter().position(|later| later.is_job(id)) else {
            return;
        };
        let mut following = self.later.split_off(index);
        let Some(Deferred::Job {
            first_offset,
            epoch,
            mut bytes,
            ..
        }) = following.pop_front()
        else {
            return;
        };

        if let Some(reason) = failure {
            bytes = bytes.saturating_add(following.drain(..).map(|later| later.size_bytes()).sum());
            self.reading = match entries.last() {
                Some(last) => Reading::at(last.end_offset(), last.epoch()),
                None => Reading::at(first_offset, epoch),
            };
            self.reading.block("unfaithful", reason);
        }

        let new_bytes = entries.iter().map(Entry::size_bytes).sum();
        self.bytes = self.bytes.saturating_sub(bytes).saturating_add(new_bytes);

        self.later
            .extend(entries.into_iter().map(Deferred::Entry).chain(following));
        self.place_up_to_next_job(is_filling);

        self.later.shrink_to_fit();
        self.sample_from(first_offset);
    }

    fn place_up_to_next_job(&mut self, is_filling: bool) {
        while let Some(next) = self.later.pop_front() {
            match next {
                Deferred::Entry(entry) => self.place(entry, is_filling),
                job @ Deferred::Job { .. } => {
                    self.later.push_front(job);
                    break;
                }
            }
        }
    }

    /// Drops the leading entries that end at or below `end_offset`.
    fn pop_below(&mut self, end_offset: i64) {
        while self
            .front()
            .is_some_and(|entry| entry.end_offset() <= end_offset)
        {
            self.pop();
        }
    }

    // ---- output

    fn pop(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        self.bytes = self.bytes.saturating_sub(entry.size_bytes());
        Some(entry)
    }

    /// Replaces the first `count` batches with `joined`, the batch that they were merged into.
    pub(crate) fn join(&mut self, count: usize, joined: Queued) {
        for _ in 0..count {
            self.pop();
        }
        self.bytes = self.bytes.saturating_add(joined.span.size_bytes);
        self.entries.push_front(Entry::Batch(joined));
    }

    /// Puts `filled`, a batch that includes placeholder records, at the front, and removes the
    /// entries whose offsets it covers. It can end inside a hole, which then shrinks.
    pub(crate) fn replace_front(&mut self, filled: Queued) {
        let end_offset = filled.span.end_offset;
        self.pop_below(end_offset);

        if let Some(Entry::Hole(hole)) = self.entries.front_mut() {
            hole.first_offset = hole.first_offset.max(end_offset);
        }

        self.bytes = self.bytes.saturating_add(filled.span.size_bytes);
        self.entries.push_front(Entry::Batch(filled));
    }

    /// Moves the first batch to the batches in flight.
    pub(crate) fn send(&mut self) {
        self.flow = Flow::Free;
        if let Some(Entry::Batch(queued)) = self.pop() {
            self.cursor_epoch = queued.batch.header.partition_leader_epoch;
            self.in_flight.push_back(queued);
        }
    }

    /// Notes that the filling of the first hole has begun.
    pub(crate) fn begin_hole(&mut self, now: Instant) {
        if let Some(Entry::Hole(hole)) = self.entries.front_mut() {
            hole.begun.get_or_insert((hole.first_offset, now));
        }
    }

    /// Frees the batches and fillers below `end_offset`, which are acknowledged, and counts them.
    pub(super) fn acknowledge(&mut self, end_offset: i64) -> Acknowledged {
        if self.flow == Flow::Dropped {
            self.flow = Flow::Free;
        }

        let mut counted = Acknowledged {
            filled: self.trim_hole(end_offset),
            ..Acknowledged::default()
        };

        let is_acknowledged = |sent: &Queued| sent.span.end_offset <= end_offset;
        while self.in_flight.front().is_some_and(is_acknowledged)
            && let Some(sent) = self.in_flight.pop_front()
        {
            counted.add(&sent);
        }

        self.shrink();
        counted
    }

    /// Frees unused capacity. Otherwise each partition would keep the capacity of its longest queue
    /// forever.
    fn shrink(&mut self) {
        if self.entries.len() <= self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
        }
        if self.later.is_empty() {
            self.later.shrink_to_fit();
        }
        if self.entries.is_empty() && self.in_flight.is_empty() {
            self.in_flight.shrink_to_fit();
        }
    }

    /// Removes the offsets below `end_offset` from the hole in front, because they are filled.
    /// Returns their number.
    fn trim_hole(&mut self, end_offset: i64) -> u64 {
        let Some(Entry::Hole(hole)) = self.entries.front_mut() else {
            return 0;
        };
        let end_offset = end_offset.min(hole.end_offset);
        let filled = end_offset.saturating_sub(hole.first_offset);
        if filled <= 0 {
            return 0;
        }

        hole.first_offset = end_offset;
        if hole.first_offset == hole.end_offset {
            self.cursor_epoch = hole.epoch;
            self.pop();
        }
        self.flow = Flow::Free;
        u64::try_from(filled).unwrap_or(0)
    }

    // ---- fetching again

    /// Called when the append state machine has found that the destination's log continues at
    /// `cursor`. The queue is kept if it continues there too, and is otherwise fetched again.
    /// Returns the number of offsets of the leading hole that turn out to be filled already.
    pub(super) fn position(&mut self, cursor: i64, continues_copy: bool) -> u64 {
        self.continues_copy |= continues_copy;
        self.in_flight.clear();
        if self.flow == Flow::Dropped {
            self.flow = Flow::Free;
        }

        self.pop_below(cursor);
        let filled = self.trim_hole(cursor);

        if self.first_offset() != Some(cursor) {
            self.keep_first(0, Some(cursor));
        }
        filled
    }

    /// Drops all entries to free their memory, but keeps a leading hole if `is_filling`. The
    /// batches are fetched again from `cursor`, or from the end of that hole.
    pub(super) fn clear(&mut self, cursor: Option<i64>, is_filling: bool) {
        // `is_filling` does not imply a hole in front. The append state machine also reports it
        // while it checks the log after a series of appends that did not wait for the followers.
        let keeps_hole = is_filling && self.next_hole().is_some();
        self.keep_first(usize::from(keeps_hole), cursor);
    }

    /// Drops all but the first `entries`, which may only be holes. No record is lost: the next
    /// fetch begins after the kept hole, or at the `cursor`.
    fn keep_first(&mut self, entries: usize, cursor: Option<i64>) {
        self.entries.truncate(entries);
        self.later.clear();
        self.shrink();
        self.bytes = 0;
        self.flow = Flow::Free;

        if let Some(hole) = self.entries.front() {
            self.reading = Reading::at(hole.end_offset(), hole.epoch());
        } else if let Some(cursor) = cursor {
            self.reading = Reading::at(cursor, self.cursor_epoch);
        }
    }

    /// Called when the partition can append again, so that a dropped queue is fetched again.
    pub(super) fn end_stall(&mut self) {
        self.flow = Flow::Free;
    }

    /// Frees the memory of a queue that has been stalled for too long. With `comes_first`, other
    /// work must complete before the batches can be appended, and they are not fetched again until
    /// then. A leading hole stays, because it takes no memory and still has to be filled.
    pub(super) fn check_stall(
        &mut self,
        is_stalled: bool,
        comes_first: bool,
        cursor: Option<i64>,
        now: Instant,
    ) {
        let since = match self.flow {
            Flow::Dropped if self.bytes == 0 => return,
            _ if !is_stalled || self.entries.is_empty() => {
                self.flow = Flow::Free;
                return;
            }
            Flow::Stalled(since) => since,
            Flow::Free | Flow::Dropped => now,
        };

        self.flow = Flow::Stalled(since);
        if now.saturating_duration_since(since) > STALL_LIMIT {
            self.keep_first(usize::from(self.next_hole().is_some()), cursor);
            if comes_first {
                self.flow = Flow::Dropped;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Harness;

    #[tokio::test(start_paused = true)]
    async fn a_queue_frees_the_capacity_of_acknowledged_and_dropped_entries() {
        for is_dropped in [false, true] {
            let mut harness = Harness::new();
            let key = harness.mirroring(0);
            for end_offset in 1..=100 {
                harness.queue(key, end_offset);
            }
            let queue = &mut harness.partition(key).queue;
            if is_dropped {
                queue.clear(Some(0), false);
            }
            while let Some(Span { end_offset, .. }) = queue.next_span() {
                queue.send();
                queue.acknowledge(end_offset);
                assert!(queue.entries.capacity() <= 4 * queue.len());
            }
            let room = (queue.entries.capacity(), queue.in_flight.capacity());
            assert_eq!(room, (0, 0));
        }
    }
}
