//! Extends the randomized tests of `AppendMachine` to overlapped fillers. This file acts as the
//! machine's driver, which learns their outcome from the leader's log end offset. The tests check
//! that any damage is detected.

use std::ops::Range;

use super::{
    Connection, Faults, NO_LATE_REQUESTS, PendingResponse, Request, SCHEDULES_EACH, World,
    schedules,
};
use crate::append::unconfirmed::{TailFinding, check_tail};
use crate::append::{Effect, OverlappedFill};
use crate::types::{LeaderEpoch, ProducerEpoch};

/// Overlapped fillers, sent on a dedicated connection.
#[derive(Clone, Debug)]
pub(super) struct SentFillers {
    pub(super) connection: usize,
    offsets: Range<i64>,
    leader_epoch: LeaderEpoch,
}

impl World {
    pub(super) fn send_overlapped(
        &mut self,
        writer: usize,
        epoch: ProducerEpoch,
        count: i64,
    ) -> Effect {
        let writer = &mut self.writers[writer];
        let leader_epoch = writer
            .machine
            .overlap_epoch()
            .filter(|_| self.rng.chance(95));
        let Some(leader_epoch) = leader_epoch else {
            return writer.machine.fillers_decided(OverlappedFill::NotSent);
        };

        let first_offset = writer.machine.acknowledged_end();
        writer.undecided = Some(SentFillers {
            connection: self.connections.len(),
            offsets: first_offset..first_offset + count,
            leader_epoch,
        });
        self.connections.push(Connection {
            requests: [Request::fillers(epoch, count)].into(),
            ..Connection::default()
        });
        self.has_overlapped = true;
        Effect::None
    }

    /// Reads the log end to learn the outcome of the pending fillers, or abandons them.
    pub(super) fn read_overlapped(&mut self, writer: usize) {
        let Some(sent) = self.writers[writer].undecided.clone() else {
            return;
        };
        if self.rng.chance(50) {
            return self.handle_request(sent.connection);
        }

        let outcome = if sent.leader_epoch.0 != self.log.leader_epoch || self.rng.chance(5) {
            self.lose_connection(sent.connection, self.faults.late);
            OverlappedFill::Unknown
        } else if self.log.end() >= sent.offsets.end {
            self.writers[writer].unanswered.push(sent);
            OverlappedFill::LogEndsAt(self.log.end())
        } else {
            return;
        };

        self.writers[writer].undecided = None;
        let effect = self.writers[writer].machine.fillers_decided(outcome);
        self.take_effect(writer, effect);
    }

    pub(super) fn answer_overlapped(&mut self, writer: usize) {
        let writer = &mut self.writers[writer];
        for sent in &writer.unanswered {
            let responses = &mut self.connections[sent.connection].responses;
            if self.rng.chance(50)
                && let Some(PendingResponse::Fillers(response)) = responses.pop_front()
            {
                writer
                    .machine
                    .fillers_answered(sent.offsets.clone(), response);
            }
        }
    }

    /// True if a new process would suspect from the log alone that `offset` holds a misplaced
    /// request, and no writer counts the offset as replicated.
    pub(super) fn is_unconfirmed(&self, offset: i64) -> bool {
        let is_named = matches!(
            check_tail(&self.log.newest_first()),
            TailFinding::Unconfirmed(offsets) if offsets.first_offset <= offset
        );
        is_named
            && self
                .writers
                .iter()
                .all(|writer| writer.machine.replicated_end <= offset)
    }
}

const OVERLAP: Faults = Faults {
    holes: true,
    overlap: true,
    ..NO_LATE_REQUESTS
};

#[test]
fn filling_holes_without_awaiting_replication_is_safe_unless_a_leader_is_reelected() {
    let with_shrinking_logs = Faults {
        deletions: true,
        shrinking_isr: true,
        ..OVERLAP
    };
    let with_old_records = Faults {
        old_records: true,
        ..OVERLAP
    };
    for faults in [with_shrinking_logs, with_old_records] {
        let counts = schedules("an overlap", faults);
        assert_eq!(counts.failed, 0);
        assert!(counts.overlapped > SCHEDULES_EACH / 3);
    }
}

#[test]
fn a_request_misplaced_by_a_reelected_leader_is_always_detected() {
    let faults = Faults {
        returning_leaders: true,
        ..OVERLAP
    };
    let counts = schedules("an overlap and leaders that return", faults);
    assert!(counts.failed > 0);
}

#[test]
fn damage_from_late_requests_that_skipped_the_replication_wait_is_detected() {
    let counts = schedules(
        "an overlap and late requests",
        Faults {
            late: true,
            ..OVERLAP
        },
    );
    assert!(counts.overlapped > SCHEDULES_EACH / 3);
}
