//! The batches and holes of a partition between their fetch and their acknowledgement, in the order of their offsets. Must not fetch or send.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::time::Instant;

use super::STALL;
use super::budget::Held;
use crate::domain::append::Span;
use crate::domain::partition::{Hidden, Reading};
use crate::domain::types::LeaderEpoch;
use crate::wire::batch::RawBatch;

/// A partition with more queued bytes has a backlog, even if all its records are fetched.
const BACKLOG_BYTES: usize = 256 * 1024;

/// A batch between its fetch and its acknowledgement, with its share of the memory of its frame.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) span: Span,
    pub(super) batch: RawBatch,
    pub(super) held: Arc<Held>,
}

impl Queued {
    pub(super) fn new(batch: RawBatch, held: Arc<Held>) -> Self {
        let header = batch.header;
        let span = Span {
            first_offset: header.base_offset,
            end_offset: header.end_offset(),
            max_timestamp: header.max_timestamp,
            size_bytes: header.size_bytes,
            batches: 1,
        };
        Self { span, batch, held }
    }
}

/// Offsets at which consumers of the source see no record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hole {
    /// The first offset of the hole, inclusive.
    pub(super) first_offset: i64,
    /// The next offset after the hole.
    pub(super) end_offset: i64,
    /// The source's leader epoch at the end of the hole.
    pub(super) epoch: LeaderEpoch,
    /// The first offset that was filled, and when.
    pub(super) begun: Option<(i64, Instant)>,
}

/// An entry of the queue.
#[derive(Debug)]
pub(super) enum Next {
    Batch(Queued),
    Hole(Hole),
}

impl Next {
    fn first_offset(&self) -> i64 {
        match self {
            Self::Batch(queued) => queued.span.first_offset,
            Self::Hole(hole) => hole.first_offset,
        }
    }

    fn end_offset(&self) -> i64 {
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

/// Whether the queue moves on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Free,
    /// The partition cannot append since this time.
    Stalled(Instant),
    /// The queue was dropped to free its memory. The partition is not fetched until its appends go on.
    GaveBack,
}

/// What an acknowledgement covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Acknowledged {
    /// Offsets of holes.
    pub(super) filled: u64,
    /// Offsets of batches.
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) batches: u64,
}

/// The queue of a partition. The memory of its batches is bounded by `limits.memory`.
#[derive(Debug)]
pub(super) struct Queue {
    entries: VecDeque<Next>,
    bytes: usize,
    /// The highest value of `bytes` since the queue was last empty.
    peak_bytes: usize,
    /// Batches that were sent and not answered. They count for the metrics and for the memory.
    in_flight: VecDeque<Queued>,
    flow: Flow,
    /// The next offset to fetch.
    pub(super) reading: Reading,
    /// The source's epoch of the batch before the append machine's cursor.
    pub(super) cursor_epoch: LeaderEpoch,
    /// Transactions whose first records an interrupted stop left out. Their other records are left out too.
    pub(super) left_out: Vec<Hidden>,
    /// The next batch continues an older copy, so its timestamp tells how far the copy is behind.
    pub(super) continues: bool,
}

impl Queue {
    /// An empty queue. `cursor_epoch` is the source's epoch of the last batch before it.
    pub(super) fn new(cursor_epoch: LeaderEpoch) -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            peak_bytes: 0,
            in_flight: VecDeque::new(),
            flow: Flow::Free,
            reading: Reading::at(0, LeaderEpoch::NONE),
            cursor_epoch,
            left_out: Vec::new(),
            continues: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_empty() && self.flow == Flow::Free
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The size of the queued batches, without those in flight.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// True from a long queue until its last batch. The ends of thousands of queues would strain a broker too.
    pub(super) fn is_backlog(&self) -> bool {
        self.peak_bytes > BACKLOG_BYTES
    }

    pub(super) fn front(&self) -> Option<&Next> {
        self.entries.front()
    }

    /// The batches in front of the next hole.
    pub(super) fn batches(&self) -> impl Iterator<Item = &RawBatch> {
        self.entries.iter().map_while(|next| match next {
            Next::Batch(queued) => Some(&queued.batch),
            Next::Hole(_) => None,
        })
    }

    /// The first entry, if it is a batch.
    pub(super) fn next_span(&self) -> Option<Span> {
        match self.entries.front() {
            Some(Next::Batch(queued)) => Some(queued.span),
            Some(Next::Hole(_)) | None => None,
        }
    }

    /// The first entry, if it is a hole.
    pub(super) fn next_hole(&self) -> Option<Hole> {
        match self.entries.front() {
            Some(Next::Hole(hole)) => Some(*hole),
            Some(Next::Batch(_)) | None => None,
        }
    }

    /// True if the second entry is a hole.
    pub(super) fn hole_follows(&self) -> bool {
        matches!(self.entries.get(1), Some(Next::Hole(_)))
    }

    /// True if the queue was dropped to free its memory, and the appends do not go on yet.
    pub(super) fn gave_back(&self) -> bool {
        self.flow == Flow::GaveBack
    }

    // ---- what comes in

    pub(super) fn push(&mut self, queued: Queued) {
        if self.is_empty() {
            self.peak_bytes = 0;
        }
        self.push_next(Next::Batch(queued));
        self.peak_bytes = self.peak_bytes.max(self.bytes);
    }

    /// Adds a hole from the next offset to fetch up to `end_offset`. Adjacent holes become one, but a hole that `is_filling` must not grow,
    /// because the machine already knows its width.
    pub(super) fn push_hole(&mut self, end_offset: i64, epoch: LeaderEpoch, is_filling: bool) {
        let first_offset = self.reading.offset;
        if end_offset <= first_offset {
            return;
        }
        let open = self.entries.len() > usize::from(is_filling);
        if let Some(Next::Hole(last)) = self.entries.back_mut().filter(|_| open) {
            last.end_offset = end_offset;
            last.epoch = epoch;
            self.reading = Reading::at(end_offset, epoch);
            return;
        }
        self.push_next(Next::Hole(Hole {
            first_offset,
            end_offset,
            epoch,
            begun: None,
        }));
    }

    fn push_next(&mut self, next: Next) {
        self.reading = Reading::at(next.end_offset(), next.epoch());
        self.bytes = self.bytes.saturating_add(next.size_bytes());
        self.entries.push_back(next);
    }

    // ---- what goes out

    fn pop(&mut self) -> Option<Next> {
        let next = self.entries.pop_front()?;
        self.bytes = self.bytes.saturating_sub(next.size_bytes());
        Some(next)
    }

    /// Puts a joined batch in the place of the first `count` batches.
    pub(super) fn join(&mut self, count: usize, joined: Queued) {
        for _ in 0..count {
            self.pop();
        }
        self.bytes = self.bytes.saturating_add(joined.span.size_bytes);
        self.entries.push_front(Next::Batch(joined));
    }

    /// Moves the first batch to the batches in flight.
    pub(super) fn send(&mut self) {
        self.flow = Flow::Free;
        if let Some(Next::Batch(queued)) = self.pop() {
            self.cursor_epoch = queued.batch.header.partition_leader_epoch;
            self.in_flight.push_back(queued);
        }
    }

    /// Notes that the filling of the first hole has begun.
    pub(super) fn begin_hole(&mut self, now: Instant) {
        if let Some(Next::Hole(hole)) = self.entries.front_mut() {
            hole.begun.get_or_insert((hole.first_offset, now));
        }
    }

    /// Frees the batches and fillers below `end_offset`, which are acknowledged, and counts them.
    pub(super) fn acknowledge(&mut self, end_offset: i64) -> Acknowledged {
        if self.flow == Flow::GaveBack {
            self.flow = Flow::Free;
        }
        let mut counted = Acknowledged {
            filled: self.trim_hole(end_offset),
            ..Acknowledged::default()
        };
        while self
            .in_flight
            .front()
            .is_some_and(|sent| sent.span.end_offset <= end_offset)
        {
            let Some(Queued { span, .. }) = self.in_flight.pop_front() else {
                break;
            };
            let offsets = span.end_offset.saturating_sub(span.first_offset);
            let offsets = u64::try_from(offsets).unwrap_or(0);
            let bytes = u64::try_from(span.size_bytes).unwrap_or(0);
            counted.records = counted.records.saturating_add(offsets);
            counted.bytes = counted.bytes.saturating_add(bytes);
            let batches = u64::from(span.batches);
            counted.batches = counted.batches.saturating_add(batches);
        }
        counted
    }

    /// Removes the offsets below `end_offset` from the hole in front, because they are filled. Returns their number.
    fn trim_hole(&mut self, end_offset: i64) -> u64 {
        let Some(Next::Hole(hole)) = self.entries.front_mut() else {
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

    // ---- what is fetched again

    /// The append machine is ready at `cursor`. The queue stays if it continues there. Returns the number of offsets that were filled.
    pub(super) fn position(&mut self, cursor: i64) -> u64 {
        self.in_flight.clear();
        if self.flow == Flow::GaveBack {
            self.flow = Flow::Free;
        }
        while self
            .entries
            .front()
            .is_some_and(|next| next.end_offset() <= cursor)
        {
            self.pop();
        }
        let filled = self.trim_hole(cursor);
        let next = self.entries.front();
        if next.is_none_or(|next| next.first_offset() != cursor) {
            self.clear(Some(cursor), false);
        }
        filled
    }

    /// Drops all entries to free their memory, but keeps a hole that `is_filling`. The batches are fetched again from the machine's cursor, or
    /// from the end of the hole.
    pub(super) fn clear(&mut self, cursor: Option<i64>, is_filling: bool) {
        self.keep(usize::from(is_filling), cursor);
    }

    fn keep(&mut self, entries: usize, cursor: Option<i64>) {
        self.entries.truncate(entries);
        self.bytes = 0;
        self.flow = Flow::Free;
        if let Some(hole) = self.entries.front() {
            self.reading = Reading::at(hole.end_offset(), hole.epoch());
        } else if let Some(cursor) = cursor {
            self.reading = Reading::at(cursor, self.cursor_epoch);
        }
    }

    /// Frees the memory of a queue that stands still for too long. If `comes_first`, something in front of the batches has to be done before
    /// they can be appended, and they are not fetched until then. A hole in front stays: it takes no memory, and it still has to be filled.
    pub(super) fn look_for_stall(
        &mut self,
        is_stalled: bool,
        comes_first: bool,
        cursor: Option<i64>,
        now: Instant,
    ) {
        let since = match self.flow {
            Flow::GaveBack if self.bytes == 0 => return,
            _ if !is_stalled || self.entries.is_empty() => {
                self.flow = Flow::Free;
                return;
            }
            Flow::Stalled(since) => since,
            Flow::Free | Flow::GaveBack => now,
        };
        self.flow = Flow::Stalled(since);
        if now.saturating_duration_since(since) > STALL {
            self.keep(usize::from(self.next_hole().is_some()), cursor);
            if comes_first {
                self.flow = Flow::GaveBack;
            }
        }
    }
}
