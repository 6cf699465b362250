//! Kafka has no API to truncate the end of a log, but a follower truncates to match its leader. So
//! in a takeover, truemirror briefly becomes the partition's leader and presents a log that ends
//! earlier than the real brokers' logs. This file computes its responses to their Fetch requests.
//! It holds no records.
//!
//! The responses follow the rules of a real leader (`Partition.fetchRecords`,
//! `LeaderEpochFileCache.endOffsetFor`). A follower with records that the leader does not have gets
//! the last epoch that both have, and the end of that epoch in the leader's log. The follower
//! truncates to that offset, and fetches again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::types::{BrokerId, LeaderEpoch};

/// A partition's part of a follower's Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerRequest {
    /// The epoch of the leader that the follower asks.
    pub leader_epoch: LeaderEpoch,
    /// The end of the follower's log.
    pub offset: i64,
    /// The epoch of the follower's last record; -1 without records.
    pub last_epoch: LeaderEpoch,
}

/// The response to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerResponse {
    /// truemirror does not lead the partition.
    NotLeader,
    /// The follower must truncate its log to the end of this epoch.
    Diverges {
        /// The last epoch that both logs have.
        epoch: LeaderEpoch,
        /// The next offset after this epoch.
        end: i64,
    },
    /// The follower's log ends where ours ends. All of it is replicated.
    AtEnd,
    /// The follower has already received `AtEnd`. The response is sent when its request has waited
    /// long enough.
    NothingNew,
}

/// How far a follower has confirmed the new log end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FollowerProgress {
    /// It was told that its log has the right end.
    Notified,
    /// It has fetched again, so it has received that response.
    Confirmed,
}

/// The shortened log of one partition that truemirror leads, or is about to lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutLog {
    end: i64,
    /// The records below this offset were compared with the source's, and rescued if necessary.
    compared_end: i64,
    /// The replicas that have not shown, since the election, that they end at or below
    /// `compared_end`. A record with `acks=1` can arrive up to the election.
    unchecked: BTreeSet<BrokerId>,
    /// The end of a replica that has such a record.
    stray_end: Option<i64>,
    /// The epoch of the last record below `end`; `None` without such a record.
    last_epoch: Option<LeaderEpoch>,
    /// The epoch of the real leader that truemirror has followed.
    followed: LeaderEpoch,
    /// The epoch in which we lead. We learn it from the first follower request.
    leads_in: Option<LeaderEpoch>,
    followers: BTreeMap<BrokerId, FollowerProgress>,
    /// truemirror has ended its leadership.
    closed: bool,
}

impl CutLog {
    /// A log without the offsets `cut`, which are the last ones of the `replicas`. `followed` is the
    /// current epoch of the leader.
    pub fn new(
        cut: Range<i64>,
        last_epoch: Option<LeaderEpoch>,
        replicas: &[BrokerId],
        followed: LeaderEpoch,
    ) -> Self {
        Self {
            end: cut.start,
            compared_end: cut.end,
            unchecked: replicas.iter().copied().collect(),
            stray_end: None,
            last_epoch,
            followed,
            leads_in: None,
            followers: BTreeMap::new(),
            closed: false,
        }
    }

    /// The next offset of the log.
    pub const fn end(&self) -> i64 {
        self.end
    }

    /// True once a follower has fetched from us as its leader.
    pub const fn leads(&self) -> bool {
        self.leads_in.is_some()
    }

    /// True if the logs of all these brokers end at `end`, and they have confirmed it.
    pub fn is_cut_at(&self, brokers: &[BrokerId]) -> bool {
        let knows = |id: &BrokerId| self.followers.get(id) == Some(&FollowerProgress::Confirmed);
        self.leads() && brokers.iter().all(knows)
    }

    /// Ends our leadership: from now on every follower gets `NotLeader`.
    pub const fn close(&mut self) {
        self.closed = true;
    }

    /// The end of a replica that has records which nobody has compared. No log is truncated then.
    pub const fn stray_end(&self) -> Option<i64> {
        self.stray_end
    }

    /// Notes where the log of a follower ends.
    pub fn fetched(&mut self, follower: BrokerId, request: FollowerRequest) {
        if request.leader_epoch <= self.followed {
            return;
        }

        if request.offset > self.compared_end {
            self.stray_end = Some(request.offset);
            self.close();
        } else {
            self.unchecked.remove(&follower);
        }
    }

    /// Answers a follower.
    pub fn answer(&mut self, follower: BrokerId, request: FollowerRequest) -> FollowerResponse {
        self.fetched(follower, request);

        // No follower may truncate before all are checked. It could be elected after an abort, and
        // would then make the others drop their stray records.
        if self.closed || request.leader_epoch <= self.followed || !self.unchecked.is_empty() {
            return FollowerResponse::NotLeader;
        }

        match self.leads_in {
            Some(own_epoch) if request.leader_epoch < own_epoch => {
                return FollowerResponse::NotLeader;
            }
            Some(own_epoch) if request.leader_epoch == own_epoch => {}
            // Another election has made us the leader again. The followers' state from before that
            // election does not count.
            _ => {
                self.leads_in = Some(request.leader_epoch);
                self.followers.clear();
            }
        }

        // This response makes the follower truncate to `end`. It never names an end below
        // `self.end`: if we do not know where an epoch ends, we respond with `NotLeader`.
        if request.last_epoch != LeaderEpoch::NONE {
            let Some((epoch, end)) = self.end_of(request.last_epoch) else {
                return FollowerResponse::NotLeader;
            };
            if epoch < request.last_epoch || end < request.offset {
                self.followers.remove(&follower);
                return FollowerResponse::Diverges { epoch, end };
            }
        }

        // We have no records for a follower that ends below our end. Another replica has them, and
        // will soon be the leader.
        if request.offset != self.end {
            self.followers.remove(&follower);
            return FollowerResponse::NotLeader;
        }

        // A follower that fetches a second time has received our first response.
        if let Some(progress) = self.followers.get_mut(&follower) {
            *progress = FollowerProgress::Confirmed;
            return FollowerResponse::NothingNew;
        }
        self.followers.insert(follower, FollowerProgress::Notified);
        FollowerResponse::AtEnd
    }

    /// The last epoch of our log up to `epoch`, and its end. `None` if we do not know.
    fn end_of(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, i64)> {
        match self.last_epoch {
            _ if self.leads_in.is_none_or(|own_epoch| epoch > own_epoch) => None,
            Some(last) if epoch < last => None,
            Some(last) if self.leads_in != Some(epoch) => Some((last, self.end)),
            // Kafka answers the requested epoch if the log has no earlier one.
            _ => Some((epoch, self.end)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: BrokerId = BrokerId(1);
    const TWO: BrokerId = BrokerId(2);

    fn request(leader_epoch: i32, offset: i64, last_epoch: i32) -> FollowerRequest {
        FollowerRequest {
            leader_epoch: LeaderEpoch(leader_epoch),
            offset,
            last_epoch: LeaderEpoch(last_epoch),
        }
    }

    fn log(last_epoch: Option<i32>) -> CutLog {
        CutLog::new(70..100, last_epoch.map(LeaderEpoch), &[ONE], LeaderEpoch(5))
    }

    fn diverges(epoch: i32) -> FollowerResponse {
        FollowerResponse::Diverges {
            epoch: LeaderEpoch(epoch),
            end: 70,
        }
    }

    #[test]
    fn a_follower_gets_the_same_responses_as_from_a_leader_with_the_truncated_log() {
        // (epoch of the last record that stays, request, answer)
        for (last, request, response) in [
            // We are still a follower, or the request is for an earlier leader.
            (Some(3), request(5, 100, 3), FollowerResponse::NotLeader),
            (Some(3), request(4, 70, 3), FollowerResponse::NotLeader),
            // The follower has more records, of the same epoch or of later ones.
            (Some(3), request(6, 100, 3), diverges(3)),
            (Some(3), request(6, 100, 5), diverges(3)),
            // It has no more records, but its last one has an epoch that we do not have.
            (Some(3), request(6, 70, 4), diverges(3)),
            (Some(3), request(6, 70, 3), FollowerResponse::AtEnd),
            // It lacks records that we cannot send, or has an epoch that we know nothing of.
            (Some(3), request(6, 60, 3), FollowerResponse::NotLeader),
            (Some(3), request(6, 60, 2), FollowerResponse::NotLeader),
            (Some(3), request(6, 100, 7), FollowerResponse::NotLeader),
            // No record stays: the whole log is truncated.
            (None, request(6, 100, 3), diverges(3)),
            (None, request(6, 70, -1), FollowerResponse::AtEnd),
            (None, request(6, 100, -1), FollowerResponse::NotLeader),
        ] {
            assert_eq!(
                log(last).answer(ONE, request),
                response,
                "{last:?} {request:?}"
            );
        }
    }

    #[test]
    fn no_follower_truncates_if_one_has_a_record_beyond_the_compared_end() {
        for (end_of_two, response, stray_end) in [
            (100, diverges(3), None),
            (101, FollowerResponse::NotLeader, Some(101)),
        ] {
            let mut log = CutLog::new(70..100, Some(LeaderEpoch(3)), &[ONE, TWO], LeaderEpoch(5));
            let first = request(6, 100, 5);
            assert_eq!(log.answer(ONE, first), FollowerResponse::NotLeader);

            assert_eq!(log.answer(TWO, request(6, end_of_two, 5)), response);
            assert_eq!(log.answer(ONE, first), response);
            assert_eq!(log.stray_end(), stray_end);
        }
    }

    #[test]
    fn the_truncation_is_complete_when_every_follower_has_confirmed_the_new_end() {
        let mut log = log(Some(3));
        let at_end = request(6, 70, 3);
        assert_eq!(log.answer(ONE, at_end), FollowerResponse::AtEnd);
        assert!(!log.is_cut_at(&[ONE]), "the answer may be lost");
        assert_eq!(log.answer(ONE, at_end), FollowerResponse::NothingNew);
        assert!(log.is_cut_at(&[ONE]));
        assert!(!log.is_cut_at(&[ONE, TWO]));
        assert_eq!(log.answer(TWO, at_end), FollowerResponse::AtEnd);
        assert_eq!(log.answer(TWO, at_end), FollowerResponse::NothingNew);
        assert!(log.is_cut_at(&[ONE, TWO]));
        // Another broker has been the leader in between.
        assert_eq!(log.answer(TWO, request(8, 90, 7)), diverges(3));
        assert!(!log.is_cut_at(&[ONE]));
        log.close();
        assert_eq!(
            log.answer(ONE, request(8, 70, 3)),
            FollowerResponse::NotLeader
        );
    }
}
