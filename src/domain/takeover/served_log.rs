//! The log that truemirror serves to the real brokers in a takeover that extends a partition. It
//! either makes the followers restart at a later log start offset (a *jump*), or sends them
//! *chunks* of batches that may skip offsets. This file tracks the followers and picks the response
//! to each Fetch. Chunks are opaque to it.
//!
//! A follower does not check what it is sent: it accepts any skipped offsets, and empties its log
//! for any later log start offset. So nothing is served until all followers have fetched at the
//! expected offset, the log end that was compared with the source beforehand. This condition is the
//! *gate*. After that, a follower is served only at offsets to which this log has brought it. All
//! followers receive the same chunks, so each replica always matches the longest one as far as it
//! reaches.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use thiserror::Error;

use super::cut_log::FollowerRequest;
use crate::types::{BrokerId, LeaderEpoch};

/// The maximum number of chunks in a log: the one that the followers are appending, and the next.
const CHUNKS: usize = 2;

/// Why the followers do not receive the whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Unserved {
    #[error(
        "the log of broker {broker} ends at the unexpected offset {offset}: stop the program that \
         writes to it"
    )]
    Elsewhere { broker: BrokerId, offset: i64 },
    #[error("another leader election intervened")]
    Reelected,
    #[error(
        "the brokers did not fetch from truemirror in time: check that they can reach the address \
         in [destination.takeover]"
    )]
    Late,
    #[error("this process is no longer allowed to write to it")]
    Withdrawn,
    #[error("the batches from the source do not continue its log")]
    Damaged,
}

/// The response to a follower. All but the first two carry the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served<C> {
    NotLeader,
    /// OFFSET_OUT_OF_RANGE, for a jump. The follower then asks for our log start offset, empties
    /// its own log and restarts there.
    OutOfRange,
    Chunk(C),
    /// The follower does not know this high watermark yet.
    HighWatermark,
    /// The response is sent when the follower's request has waited long enough.
    NothingNew,
}

/// Whether a log accepts another chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// It accepts a chunk whose batches have this leader epoch.
    Now(LeaderEpoch),
    Later,
    Never,
}

#[derive(Clone, Copy, Debug)]
struct Follower {
    has_fetched: bool,
    /// The end of its log, according to its last Fetch request.
    at: i64,
    /// The end that its log will have once it has applied our last response.
    sent_to: i64,
    /// The high watermark in our last response to it.
    told: Option<i64>,
    /// The high watermark that it has certainly received, because it has fetched again since.
    knows: Option<i64>,
}

/// A *stride* is one jump or one chunk. It takes a follower from the end of the previous stride to
/// `end`.
#[derive(Clone, Debug)]
struct Stride<C> {
    end: i64,
    /// `None` for a jump.
    chunk: Option<C>,
}

/// The log of one partition that truemirror is to lead, or leads. `C` is a chunk.
#[derive(Clone, Debug)]
pub struct ServedLog<C> {
    /// The epoch of the leader before us.
    followed: LeaderEpoch,
    /// The epoch in which we lead. We learn it from the first follower request.
    leads_in: Option<LeaderEpoch>,
    followers: BTreeMap<BrokerId, Follower>,
    /// The end of the shortest replica.
    high_watermark: i64,
    /// The strides that end above the high watermark.
    strides: VecDeque<Stride<C>>,
    /// True while more chunks can come.
    is_fed: bool,
    failure: Option<Unserved>,
}

impl<C: Clone> ServedLog<C> {
    /// Creates a log for chunks after `end`, where the logs of all `replicas` end. `followed` is
    /// the current epoch of their leader.
    pub fn new(end: i64, replicas: &[BrokerId], followed: LeaderEpoch) -> Self {
        let follower = Follower {
            has_fetched: false,
            at: end,
            sent_to: end,
            told: None,
            knows: None,
        };
        Self {
            followed,
            leads_in: None,
            followers: replicas.iter().map(|id| (*id, follower)).collect(),
            high_watermark: end,
            strides: VecDeque::new(),
            is_fed: true,
            failure: None,
        }
    }

    /// Makes the followers empty their logs and restart at the offset `start`. Call it only on a
    /// new log. No chunks can follow.
    pub fn jump(&mut self, start: i64) {
        self.add(self.high_watermark..start, None);
        self.end_feed();
    }

    /// Adds a chunk. Its first batch begins at the start of `offsets`, and its last batch ends at
    /// their end.
    pub fn push(&mut self, offsets: Range<i64>, chunk: C) {
        self.add(offsets, Some(chunk));
    }

    fn add(&mut self, offsets: Range<i64>, chunk: Option<C>) {
        if !self.is_fed {
            return;
        }

        let log_end = self
            .strides
            .back()
            .map_or(self.high_watermark, |last| last.end);
        if offsets.is_empty() || offsets.start < log_end {
            self.fail(Unserved::Damaged);
            return;
        }

        let end = offsets.end;
        self.strides.push_back(Stride { end, chunk });
    }

    pub fn demand(&self) -> Demand {
        match self.leads_in {
            _ if !self.is_fed => Demand::Never,
            Some(epoch) if self.is_gate_open() && self.strides.len() < CHUNKS => Demand::Now(epoch),
            _ => Demand::Later,
        }
    }

    /// Declares that no more chunks will come. The followers still get all that the log has.
    pub const fn end_feed(&mut self) {
        self.is_fed = false;
    }

    /// Ends the log early: starts no further jump or chunk. All followers still receive the strides
    /// that one of them has received, so that their logs are equal. Fails with this `reason` if the
    /// gate is still closed, or if a jump has not been sent to any follower.
    pub fn finish(&mut self, reason: Unserved) {
        let sent_ends = self.followers.values().map(|follower| follower.sent_to);
        let sent_end = sent_ends.max().unwrap_or(self.high_watermark);
        let is_unsent_jump = |stride: &Stride<C>| stride.chunk.is_none() && stride.end > sent_end;
        if !self.is_gate_open() || self.strides.iter().any(is_unsent_jump) {
            self.fail(reason);
        }

        // No follower has received the later strides, so all logs stay equal without them.
        self.strides.retain(|stride| stride.end <= sent_end);

        self.end_feed();
    }

    /// Ends our leadership: from now on every follower gets `NotLeader`.
    pub fn fail(&mut self, reason: Unserved) {
        self.failure.get_or_insert(reason);
        self.strides.clear();
        self.end_feed();
    }

    pub const fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// `Ok` when all followers have all of the log, and know that it is replicated. `None` while
    /// the log is served.
    pub fn outcome(&self) -> Option<Result<(), Unserved>> {
        let knows = |follower: &Follower| follower.knows == Some(self.high_watermark);
        let is_done = !self.is_fed && self.strides.is_empty() && self.followers.values().all(knows);
        self.failure.map(Err).or_else(|| is_done.then_some(Ok(())))
    }

    /// True once all followers have fetched at the expected log end offset. Until then nothing is
    /// served.
    fn is_gate_open(&self) -> bool {
        self.followers.values().all(|follower| follower.has_fetched)
    }

    /// The follower, if we lead in this epoch.
    fn follower(&self, broker: BrokerId, epoch: LeaderEpoch) -> Option<Follower> {
        if self.failure.is_some() || self.leads_in != Some(epoch) {
            return None;
        }
        self.followers.get(&broker).copied()
    }

    /// Records a request; call it once for each. Frees the chunks that all followers have.
    pub fn fetched(&mut self, broker: BrokerId, request: FollowerRequest) {
        let epoch = request.leader_epoch;
        let offset = request.offset;
        if self.failure.is_some() || epoch <= self.followed {
            return;
        }

        let own_epoch = *self.leads_in.get_or_insert(epoch);
        if epoch > own_epoch {
            self.fail(Unserved::Reelected);
        }
        if epoch != own_epoch {
            return;
        }

        let is_expected =
            |follower: &&mut Follower| offset == follower.at || offset == follower.sent_to;
        let Some(follower) = self.followers.get_mut(&broker).filter(is_expected) else {
            self.fail(Unserved::Elsewhere { broker, offset });
            return;
        };

        follower.has_fetched = true;
        follower.at = offset;
        follower.knows = follower.told;

        // Every follower has the strides below the lowest end, so none asks for them again.
        let ends = self.followers.values().map(|follower| follower.at);
        let lowest = ends.min().unwrap_or(offset);
        self.high_watermark = lowest;
        self.strides.retain(|stride| stride.end > lowest);
    }

    /// Answers a request that [`ServedLog::fetched`] has seen. Can be called again while the result
    /// is `NothingNew`. Gives a chunk only if the response `has_room`.
    pub fn answer(
        &mut self,
        broker: BrokerId,
        request: FollowerRequest,
        has_room: bool,
    ) -> Served<C> {
        let Some(mut follower) = self.follower(broker, request.leader_epoch) else {
            return Served::NotLeader;
        };
        if !follower.has_fetched || follower.at != request.offset {
            return Served::NotLeader;
        }

        let next_stride = if self.is_gate_open() {
            self.strides.iter().find(|stride| stride.end > follower.at)
        } else {
            None
        };
        let response = match next_stride {
            // The follower empties its log for this response. The gate is open, so its log ends
            // where it was compared, and has no record that another writer has added since.
            Some(Stride { end, chunk: None }) => {
                follower.sent_to = *end;
                Served::OutOfRange
            }
            Some(Stride {
                end,
                chunk: Some(chunk),
            }) if has_room => {
                follower.sent_to = *end;
                Served::Chunk(chunk.clone())
            }
            _ if follower.told == Some(self.high_watermark) => Served::NothingNew,
            _ => Served::HighWatermark,
        };

        if !matches!(response, Served::OutOfRange) {
            follower.told = Some(self.high_watermark);
        }
        self.followers.insert(broker, follower);
        response
    }

    /// Returns the offset to report as both the start and the end of the log to a follower that got
    /// `OutOfRange`. Returns `None` for any other follower, which might delete records because of
    /// that response.
    pub fn start_for(&self, broker: BrokerId, epoch: LeaderEpoch) -> Option<i64> {
        let follower = self.follower(broker, epoch)?;
        let jump = self.strides.front().filter(|first| first.chunk.is_none())?;
        (follower.sent_to == jump.end).then_some(jump.end)
    }
}

#[cfg(test)]
mod tests {
    use super::Served::{Chunk, HighWatermark, NotLeader, NothingNew, OutOfRange};
    use super::*;

    const ONE: BrokerId = BrokerId(1);
    const TWO: BrokerId = BrokerId(2);
    const OURS: LeaderEpoch = LeaderEpoch(6);

    type Log = ServedLog<char>;

    fn request(leader_epoch: LeaderEpoch, offset: i64) -> FollowerRequest {
        FollowerRequest {
            leader_epoch,
            offset,
            last_epoch: LeaderEpoch(3),
        }
    }

    fn log() -> Log {
        Log::new(70, &[ONE, TWO], LeaderEpoch(5))
    }

    fn fetch(log: &mut Log, broker: BrokerId, offset: i64) -> Served<char> {
        log.fetched(broker, request(OURS, offset));
        log.answer(broker, request(OURS, offset), true)
    }

    fn assert_responses(log: &mut Log, table: &[(BrokerId, i64, Served<char>)]) {
        for (row, (broker, offset, response)) in table.iter().enumerate() {
            assert_eq!(log.outcome(), None, "row {row}");
            assert_eq!(fetch(log, *broker, *offset), *response, "row {row}");
        }
    }

    /// Both followers have fetched, and the log has two chunks.
    fn fed() -> Log {
        let mut log = log();
        assert_responses(
            &mut log,
            &[(ONE, 70, HighWatermark), (TWO, 70, HighWatermark)],
        );
        log.push(100..110, 'a');
        log.push(500..501, 'b');
        log
    }

    #[test]
    fn offsets_are_skipped_only_after_every_follower_has_fetched_at_the_expected_end() {
        let mut log = log();
        log.jump(9_000);
        assert_responses(&mut log, &[(ONE, 70, HighWatermark), (ONE, 70, NothingNew)]);
        assert_eq!(log.start_for(ONE, OURS), None);
        assert_eq!(fetch(&mut log, TWO, 70), OutOfRange);
        assert_eq!(log.start_for(TWO, OURS), Some(9_000));
        assert_eq!(log.start_for(TWO, LeaderEpoch(7)), None);
        assert_eq!(log.start_for(ONE, OURS), None);
        // The first follower's request is still waiting, and is now answered with the jump.
        assert_eq!(log.answer(ONE, request(OURS, 70), false), OutOfRange);
        assert_responses(
            &mut log,
            &[
                (TWO, 9_000, HighWatermark),
                (ONE, 70, OutOfRange),
                (ONE, 9_000, HighWatermark),
                (TWO, 9_000, HighWatermark),
                (ONE, 9_000, NothingNew),
                (TWO, 9_000, NothingNew),
            ],
        );
        assert_eq!((log.outcome(), log.high_watermark()), (Some(Ok(())), 9_000));
    }

    #[test]
    fn followers_get_the_same_batches_and_the_slowest_sets_the_high_watermark() {
        assert_eq!(log().demand(), Demand::Later);
        let mut log = fed();
        assert_eq!(log.answer(ONE, request(OURS, 70), false), NothingNew);
        assert_responses(
            &mut log,
            &[
                (ONE, 70, Chunk('a')),
                // The response was lost.
                (ONE, 70, Chunk('a')),
                (ONE, 110, Chunk('b')),
                (ONE, 501, NothingNew),
                (TWO, 70, Chunk('a')),
            ],
        );
        assert_eq!((log.demand(), log.high_watermark()), (Demand::Later, 70));
        assert_eq!(fetch(&mut log, TWO, 110), Chunk('b'));
        assert_eq!(log.demand(), Demand::Now(OURS));
        assert_eq!(log.start_for(TWO, OURS), None);
        log.end_feed();
        assert_responses(
            &mut log,
            &[
                (TWO, 501, HighWatermark),
                (TWO, 501, NothingNew),
                (ONE, 501, HighWatermark),
                (ONE, 501, NothingNew),
            ],
        );
        assert_eq!((log.outcome(), log.demand()), (Some(Ok(())), Demand::Never));
    }

    #[test]
    fn a_follower_fetch_with_an_unexpected_epoch_or_offset_gets_no_records() {
        let elsewhere = |broker, offset| Some(Err(Unserved::Elsewhere { broker, offset }));
        for (broker, epoch, offset, outcome) in [
            // The request is meant for an earlier leader.
            (ONE, 5, 70, None),
            (ONE, 7, 70, Some(Err(Unserved::Reelected))),
            (ONE, 6, 60, elsewhere(ONE, 60)),
            (ONE, 6, 71, elsewhere(ONE, 71)),
            // A chunk ends here, but this follower has not received it from us.
            (ONE, 6, 110, elsewhere(ONE, 110)),
            (BrokerId(3), 6, 70, elsewhere(BrokerId(3), 70)),
        ] {
            let mut log = fed();
            let requested = request(LeaderEpoch(epoch), offset);
            log.fetched(broker, requested);
            assert_eq!(log.answer(broker, requested, true), NotLeader);
            assert_eq!(log.outcome(), outcome, "{requested:?}");
            let other = fetch(&mut log, TWO, 70);
            assert_eq!(other == NotLeader, outcome.is_some(), "{requested:?}");
        }
    }

    #[test]
    fn ending_the_log_early_sends_the_other_followers_only_what_one_has_already_received() {
        let mut records = fed();
        assert_eq!(fetch(&mut records, ONE, 70), Chunk('a'));
        records.finish(Unserved::Withdrawn);
        records.push(600..601, 'c');
        assert_responses(
            &mut records,
            &[
                (ONE, 110, NothingNew),
                (TWO, 70, Chunk('a')),
                (TWO, 110, HighWatermark),
                (ONE, 110, HighWatermark),
                (TWO, 110, NothingNew),
                (ONE, 110, NothingNew),
            ],
        );
        assert_eq!(records.outcome(), Some(Ok(())));
        // (followers that have fetched, the last one was answered, outcome)
        for (fetched, is_answered, outcome) in [
            (&[ONE][..], true, Some(Err(Unserved::Late))),
            (&[ONE, TWO], false, Some(Err(Unserved::Late))),
            (&[ONE, TWO], true, None),
        ] {
            let mut log = log();
            log.jump(9_000);
            for broker in fetched {
                log.fetched(*broker, request(OURS, 70));
            }
            if is_answered {
                log.answer(*fetched.last().unwrap(), request(OURS, 70), true);
            }
            log.finish(Unserved::Late);
            assert_eq!(log.outcome(), outcome, "{fetched:?} {is_answered}");
            let response = fetch(&mut log, ONE, 70);
            assert_eq!(response == OutOfRange, outcome.is_none());
        }
    }

    #[test]
    fn the_log_served_to_followers_rejects_new_offsets_below_its_end() {
        let damaged = Some(Err(Unserved::Damaged));
        for (offsets, outcome) in [(501..502, None), (500..502, damaged), (600..600, damaged)] {
            let mut log = fed();
            log.push(offsets, 'c');
            assert_eq!(log.outcome(), outcome);
        }
        for (start, outcome) in [(71, None), (70, damaged), (0, damaged)] {
            let mut log = log();
            log.jump(start);
            assert_eq!(log.outcome(), outcome, "{start}");
        }
    }
}
