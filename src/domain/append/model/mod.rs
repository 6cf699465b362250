//! Tests `AppendMachine` against a model of a broker partition. It runs many random interleavings
//! of events (*schedules*). The log must never differ from the source, unless the machine has
//! reported a failure. The machine learns only what a real broker would report.
//!
//! The model covers the duplicate window of five batches per producer, unknown and expired
//! producers, epochs, control batches without a sequence, retriable errors, too few in-sync
//! replicas, elections that lose the tail above the high watermark (even unnoticed by the writer),
//! lost connections, killed processes whose requests arrive late, two concurrent writers, a foreign
//! writer, and an advancing log start offset. Writers merge and split the source's batches at
//! random.
//!
//! No schedule has these combinations:
//! - holes with several writers, or with requests that arrive late after an election: fillers have
//!   no sequence, so the broker cannot reject them;
//! - holes with a foreign writer or a rejected batch;
//! - a foreign writer with several writers or a rejected batch;
//! - old records with late requests, several writers, a foreign writer or a rejected batch;
//! - a re-elected leader with any fault other than holes, deletions and too few in-sync replicas.

#![cfg(test)]
#![expect(clippy::as_conversions, reason = "test code over small numbers")]

mod log;
mod overlap;
mod overlapping;

use std::collections::VecDeque;
use std::time::Duration;

use self::log::{Content, INVALID_PRODUCER_EPOCH, Log};
use self::overlapping::SentFillers;
use super::*;
use crate::rng::Rng;

const OURS: ProducerId = ProducerId(1 << 62);
const NOT_ENOUGH_REPLICAS: i16 = 19;
const NOT_ENOUGH_REPLICAS_AFTER_APPEND: i16 = 20;
const REQUEST_TIMED_OUT: i16 = 7;
const NOW: i64 = 1_700_000_000_000;
const DAY_MS: i64 = 86_400_000;
/// The number of schedules for each set of faults.
const SCHEDULES_EACH: u64 = 10_000;

#[derive(Clone, Debug)]
enum Request {
    Produce {
        span: Span,
        send: Send,
    },
    Fillers {
        epoch: ProducerEpoch,
        left: i64,
        refused: bool,
        single: bool,
    },
    /// Applied; the response waits for the high watermark.
    Replicating {
        until: i64,
        answer: PendingResponse,
    },
}

impl Request {
    fn fillers(epoch: ProducerEpoch, count: i64) -> Self {
        Self::Fillers {
            epoch,
            left: count,
            refused: false,
            single: count == 1,
        }
    }
}

#[derive(Clone, Debug)]
enum PendingResponse {
    Produce(i64, Response),
    Fillers(FillResponse),
}

#[derive(Debug, Default)]
struct Connection {
    /// The writer that is still waiting for responses.
    owner: Option<usize>,
    requests: VecDeque<Request>,
    responses: VecDeque<PendingResponse>,
}

#[derive(Debug)]
struct Writer {
    machine: AppendMachine,
    todo: Effect,
    connection: usize,
    failed: Option<AppendFailure>,
    /// The leader epoch of the last read of the log end.
    leader_epoch: LeaderEpoch,
    /// Fillers that did not wait for replication, and that the log end does not show yet.
    undecided: Option<SentFillers>,
    /// Such fillers once the log end has shown them. Their responses arrive later.
    unanswered: Vec<SentFillers>,
}

/// The faults that a schedule may have.
#[derive(Clone, Copy, Debug)]
struct Faults {
    holes: bool,
    writers: usize,
    /// Some records are old, and the source may be idle for a day, so the broker expires producers.
    old_records: bool,
    /// An unrelated producer may append one record.
    foreign: bool,
    /// The broker always rejects the batch that contains one particular offset.
    poison: bool,
    /// Requests of dead connections may be handled any time later.
    late: bool,
    /// Requests of dead connections may be handled even after an election.
    late_after_election: bool,
    /// A leader is deposed and elected again. Its connections stay open, and their requests wait
    /// meanwhile.
    returning_leaders: bool,
    /// Writers delete the replicated records.
    deletions: bool,
    /// At times the partition has fewer in-sync replicas than `min.insync.replicas`.
    shrinking_isr: bool,
    /// Most holes are filled in an overlap, and faults start with the first such hole.
    overlap: bool,
}

struct World {
    rng: Rng,
    faults: Faults,
    /// `true` where the source has a record.
    source: Vec<bool>,
    /// The end offset of each source batch or hole, with the timestamp of its records.
    batch_ends: Vec<(i64, i64)>,
    now: i64,
    poison: Option<i64>,
    log: Log,
    /// The leader accepts only batches with acks=1, and its high watermark does not advance.
    has_too_few_replicas: bool,
    connections: Vec<Connection>,
    writers: Vec<Writer>,
    foreign_at: Option<i64>,
    /// True if the log has differed from the source at any time. An election may have removed the
    /// difference since, but the writer that saw it has failed.
    differed: bool,
    has_overlapped: bool,
    /// A leader has lost its tail and was re-elected, unnoticed by a writer that did not wait for
    /// replication.
    has_returned_in_overlap: bool,
}

impl World {
    fn new(seed: u64, faults: Faults) -> Self {
        let mut rng = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        let mut source = Vec::new();
        let mut batch_ends = Vec::new();
        for _ in 0..rng.below(14) + 3 {
            let record = !(faults.holes && rng.chance(35));
            let len = rng.below(if record { 6 } else { 4 }) + 1;
            source.extend(std::iter::repeat_n(record, len as usize));
            let is_old = faults.old_records && rng.chance(50);
            let age = if is_old { DAY_MS } else { 1000 };
            batch_ends.push((source.len() as i64, NOW - age));
        }
        let poison = faults.poison.then(|| rng.index(source.len()) as i64);
        let mut world = Self {
            rng,
            faults,
            source,
            batch_ends,
            now: NOW,
            poison,
            log: Log::default(),
            has_too_few_replicas: false,
            connections: Vec::new(),
            writers: Vec::new(),
            foreign_at: None,
            differed: false,
            has_overlapped: false,
            has_returned_in_overlap: false,
        };
        for index in 0..faults.writers {
            let writer = world.new_writer(index);
            world.writers.push(writer);
        }
        world
    }

    fn new_writer(&mut self, index: usize) -> Writer {
        let mut machine = AppendMachine::new(AppendConfig {
            max_in_flight: 1 + self.rng.index(5),
            producer_expiration: Duration::from_millis(DAY_MS as u64),
            max_batch_bytes: 1000,
            ..AppendConfig::new(OURS)
        });
        let todo = machine.start();
        Writer {
            machine,
            todo,
            connection: self.connect(index),
            failed: None,
            leader_epoch: LeaderEpoch::NONE,
            undecided: None,
            unanswered: Vec::new(),
        }
    }

    fn connect(&mut self, owner: usize) -> usize {
        self.connections.push(Connection {
            owner: Some(owner),
            ..Connection::default()
        });
        self.connections.len() - 1
    }

    fn source_end(&self) -> i64 {
        self.source.len() as i64
    }

    fn expected(&self, offset: i64) -> Option<Content> {
        let record = *self.source.get(usize::try_from(offset).ok()?)?;
        Some(if record {
            Content::Record(offset)
        } else {
            Content::Filler
        })
    }

    /// The first offset at which the log differs from the source.
    fn first_difference(&self) -> Option<i64> {
        self.log
            .contents()
            .find(|(offset, content)| self.expected(*offset) != Some(*content))
            .map(|(offset, _)| offset)
    }

    // ---- the broker

    fn produce(&mut self, span: Span, send: Send) -> Response {
        if self
            .poison
            .is_some_and(|at| span.first_offset <= at && at < span.end_offset)
        {
            return Response::Refused(87);
        }
        if self.rng.chance(4) || (send.acks_all && self.has_too_few_replicas) {
            return Response::Transient(NOT_ENOUGH_REPLICAS);
        }
        self.log.produce(span, send)
    }

    fn handle_request(&mut self, at: usize) {
        let Some(request) = self.connections[at].requests.pop_front() else {
            return;
        };
        match request {
            Request::Produce { span, send } => {
                let answer = self.produce(span, send);
                let response = PendingResponse::Produce(span.first_offset, answer);
                if send.acks_all && matches!(answer, Response::Appended { .. }) {
                    let until = self.log.end();
                    self.connections[at]
                        .requests
                        .push_front(Request::Replicating {
                            until,
                            answer: response,
                        });
                } else {
                    self.connections[at].responses.push_back(response);
                }
            }
            Request::Fillers {
                epoch,
                left,
                refused,
                single,
            } => {
                // The broker writes one filler at a time, so requests of other connections can get
                // in between.
                let refused = refused
                    || self.has_too_few_replicas
                    || self.rng.chance(2)
                    || !self.log.write_filler(epoch, self.now);
                if left > 1 {
                    self.connections[at].requests.push_front(Request::Fillers {
                        epoch,
                        left: left - 1,
                        refused,
                        single,
                    });
                    return;
                }
                // One result covers all fillers, so a success may hide a rejection unless there was
                // only one.
                let answer = if refused && (single || self.rng.chance(50)) {
                    FillResponse::Error(INVALID_PRODUCER_EPOCH)
                } else {
                    FillResponse::Written
                };
                let until = if refused { 0 } else { self.log.end() };
                let answer = PendingResponse::Fillers(answer);
                self.connections[at]
                    .requests
                    .push_front(Request::Replicating { until, answer });
            }
            Request::Replicating { until, answer } if self.log.high_watermark >= until => {
                self.connections[at].responses.push_back(answer);
            }
            Request::Replicating { until, answer } => {
                if self.rng.chance(10) {
                    let code = if self.has_too_few_replicas {
                        NOT_ENOUGH_REPLICAS_AFTER_APPEND
                    } else {
                        REQUEST_TIMED_OUT
                    };
                    let answer = match answer {
                        PendingResponse::Produce(offset, _) => {
                            PendingResponse::Produce(offset, Response::Transient(code))
                        }
                        PendingResponse::Fillers(_) => {
                            PendingResponse::Fillers(FillResponse::Error(code))
                        }
                    };
                    self.connections[at].responses.push_back(answer);
                } else {
                    self.connections[at]
                        .requests
                        .push_front(Request::Replicating { until, answer });
                }
            }
        }
    }

    fn replicate(&mut self) {
        let ends = self.log.unreplicated_ends();
        if !ends.is_empty() && !self.has_too_few_replicas {
            self.log.high_watermark = ends[self.rng.index(ends.len())];
        }
    }

    fn election(&mut self) {
        let old_end = self.log.end();
        let ends = self.log.ends_after_election();
        self.log.elect(ends[self.rng.index(ends.len())]);
        if self.faults.returning_leaders && self.rng.chance(70) {
            // A second election brings the old leader back.
            self.log.leader_epoch += 1;
            let overlaps = self
                .writers
                .iter()
                .any(|writer| writer.machine.is_overlapping());
            self.has_returned_in_overlap |= overlaps && self.log.end() < old_end;
            return self.refuse_replicating();
        }
        for at in 0..self.connections.len() {
            self.connections[at]
                .requests
                .retain(|r| !matches!(r, Request::Replicating { .. }));
            self.lose_connection(at, self.faults.late_after_election);
        }
    }

    /// A deposed leader fails the requests that are waiting for its followers with
    /// NOT_LEADER_OR_FOLLOWER.
    fn refuse_replicating(&mut self) {
        for request in self
            .connections
            .iter_mut()
            .flat_map(|one| &mut one.requests)
        {
            if let Request::Replicating { until, answer } = request {
                *until = 0;
                match answer {
                    PendingResponse::Produce(_, answer) => *answer = Response::Transient(6),
                    PendingResponse::Fillers(answer) => *answer = FillResponse::Error(6),
                }
            }
        }
    }

    /// The broker expires producers that have been inactive for a day. If nothing is in flight, a
    /// day may pass first.
    fn forget_producers(&mut self) {
        let idle = self
            .connections
            .iter()
            .all(|one| one.requests.is_empty() && one.responses.is_empty());
        if idle && self.rng.chance(50) {
            self.now += DAY_MS;
        }
        self.log.expire_producer(self.now - DAY_MS);
    }

    // ---- connections and processes

    /// The writer gets `Lost` for every request in flight. Requests that the broker has not handled
    /// yet may still arrive.
    fn lose_connection(&mut self, at: usize, late: bool) {
        self.connections[at].responses.clear();
        if !(late && self.rng.chance(60)) {
            let kept = if late {
                self.rng.index(self.connections[at].requests.len() + 1)
            } else {
                0
            };
            self.connections[at].requests.truncate(kept);
        }
        let Some(owner) = self.connections[at].owner.take() else {
            return;
        };
        self.writers[owner].connection = self.connect(owner);
        let out: Vec<i64> = self.writers[owner]
            .machine
            .in_flight
            .iter()
            .map(|sent| sent.span.first_offset)
            .collect();
        for first_offset in out {
            let effect = self.writers[owner]
                .machine
                .answered(first_offset, Response::Lost);
            self.take_effect(owner, effect);
        }
        let effect = self.writers[owner].machine.filled(FillResponse::Lost);
        self.take_effect(owner, effect);
        let effect = self.writers[owner].machine.leader_moved();
        self.take_effect(owner, effect);
    }

    fn kill(&mut self, writer: usize) {
        let at = self.writers[writer].connection;
        self.connections[at].owner = None;
        self.connections[at].responses.clear();
        if !self.faults.late {
            self.connections[at].requests.clear();
        }
        if let Some(sent) = self.writers[writer].undecided.take() {
            self.lose_connection(sent.connection, self.faults.late);
        }
        let failed = self.writers[writer].failed.take();
        if failed
            .as_ref()
            .is_none_or(|failure| !failure.is_permanent())
        {
            self.writers[writer] = self.new_writer(writer);
        } else {
            self.writers[writer].failed = failed;
        }
    }

    fn take_effect(&mut self, writer: usize, effect: Effect) {
        match effect {
            Effect::None => {}
            Effect::Fail(failure) => {
                self.writers[writer].failed = Some(failure);
                self.writers[writer].todo = Effect::None;
            }
            other => self.writers[writer].todo = other,
        }
    }

    /// Carries out what the machine asked for.
    fn carry_out(&mut self, writer: usize) {
        self.read_overlapped(writer);

        let todo = std::mem::replace(&mut self.writers[writer].todo, Effect::None);
        if todo == Effect::ReadEnd {
            self.writers[writer].leader_epoch = LeaderEpoch(self.log.leader_epoch);
        }
        let hiccup = self.rng.chance(3);
        let machine = &mut self.writers[writer].machine;
        let effect = match todo {
            Effect::ReadProducer | Effect::ReadEnd if hiccup => machine.read_failed(),
            Effect::ReadProducer => machine.producer_read(self.log.producer_entry()),
            Effect::ReadEnd => machine.end_read(EndRead {
                leader_epoch: LeaderEpoch(self.log.leader_epoch),
                log_end_offset: self.log.end(),
                high_watermark: self.log.high_watermark,
            }),
            Effect::Wait { id, .. } => machine.waited(id),
            Effect::Compare { .. } if hiccup => machine.compared(Comparison::Unavailable),
            Effect::Compare { log_end_offset } => {
                let comparison = match self.first_difference() {
                    Some(offset) if offset < log_end_offset => Comparison::Differs {
                        reason: format!("differs at {offset}").into(),
                        offset: Some(offset),
                    },
                    _ => Comparison::Equal,
                };
                self.writers[writer].machine.compared(comparison)
            }
            Effect::SendFillers {
                producer_epoch,
                count,
            } if machine.is_overlapping() => self.send_overlapped(writer, producer_epoch, count),
            Effect::SendFillers {
                producer_epoch,
                count,
            } => {
                let at = self.writers[writer].connection;
                self.connections[at]
                    .requests
                    .push_back(Request::fillers(producer_epoch, count));
                Effect::None
            }
            Effect::None | Effect::Ready { .. } | Effect::Acknowledged { .. } | Effect::Fail(_) => {
                Effect::None
            }
        };
        self.take_effect(writer, effect);
    }

    /// Offers the next batch or hole at the cursor.
    fn offer(&mut self, writer: usize) {
        let Some(cursor) = self.writers[writer].machine.cursor() else {
            return;
        };
        if cursor >= self.source_end() {
            return;
        }
        let (end, max_timestamp) = *self
            .batch_ends
            .iter()
            .find(|(cut, _)| *cut > cursor)
            .expect("a cut behind every offset");
        if self.expected(cursor) == Some(Content::Filler) {
            let writes_barrier = self.rng.chance(10);
            let leader_epoch = self.writers[writer].leader_epoch;
            let machine = &mut self.writers[writer].machine;
            let effect = if writes_barrier {
                machine.write_barrier()
            } else if self.faults.overlap && self.rng.chance(90) {
                machine.fill_overlapped(end, leader_epoch)
            } else {
                machine.fill(end, self.rng.chance(30))
            };
            return self.take_effect(writer, effect);
        }
        let mut span = Span {
            first_offset: cursor,
            end_offset: end,
            max_timestamp,
            size_bytes: 100,
            batches: 1,
        };
        if self.rng.chance(20) {
            span.end_offset = cursor + 1 + self.rng.below((end - cursor) as u64) as i64;
        } else if self.writers[writer].machine.may_join() {
            self.join(&mut span);
        }
        let now = self.now;
        if !self.writers[writer].machine.admits(&span, now) {
            return;
        }
        // The real caller of the machine does not always know that a hole follows.
        let ends_at_hole = self.expected(span.end_offset) == Some(Content::Filler);
        let machine = &mut self.writers[writer].machine;
        let appended = match ends_at_hole && self.rng.chance(50) {
            true => machine.append_replicated(&span, now),
            false => machine.append(&span, now),
        };
        match appended {
            Ok(send) => {
                let at = self.writers[writer].connection;
                self.connections[at]
                    .requests
                    .push_back(Request::Produce { span, send });
            }
            Err(effect) => self.take_effect(writer, effect),
        }
    }

    /// Merges some of the following batches into `span`, up to the next hole.
    fn join(&mut self, span: &mut Span) {
        while span.batches < 10 && self.rng.chance(60) {
            let Some(Content::Record(_)) = self.expected(span.end_offset) else {
                return;
            };
            let next = self
                .batch_ends
                .iter()
                .find(|(cut, _)| *cut > span.end_offset);
            let (end, timestamp) = *next.expect("a cut behind every offset");
            span.end_offset = end;
            span.max_timestamp = span.max_timestamp.max(timestamp);
            span.size_bytes += 100;
            span.batches += 1;
        }
    }

    fn delete_records(&mut self, writer: usize) {
        let machine = &mut self.writers[writer].machine;
        let start = machine.raise_start(self.log.high_watermark, self.log.high_watermark);
        self.log.start = self.log.start.max(start);
    }

    fn deliver_response(&mut self, writer: usize) {
        self.answer_overlapped(writer);

        let at = self.writers[writer].connection;
        let Some(response) = self.connections[at].responses.pop_front() else {
            return;
        };
        let effect = match response {
            PendingResponse::Produce(first_offset, result) => {
                self.writers[writer].machine.answered(first_offset, result)
            }
            PendingResponse::Fillers(result) => self.writers[writer].machine.filled(result),
        };
        self.take_effect(writer, effect);
    }

    fn step(&mut self, faults: bool) {
        let writer = self.rng.index(self.writers.len());
        let connection = self.rng.index(self.connections.len());
        match self.rng.below(100) {
            0..=24 => self.carry_out(writer),
            25..=49 => self.offer(writer),
            50..=64 => self.handle_request(connection),
            65..=79 => self.handle_request(self.writers[writer].connection),
            80..=89 => self.deliver_response(writer),
            90..=92 => self.replicate(),
            93 => {
                // Simulates a partition that is paused or reassigned in the middle of a hole.
                if self.rng.chance(20) {
                    self.writers[writer].machine.end_fill();
                } else {
                    self.replicate();
                }
            }
            94 if faults => self.lose_connection(self.writers[writer].connection, self.faults.late),
            95 if faults => self.kill(writer),
            96 if faults => self.election(),
            97 if faults && self.faults.old_records => self.forget_producers(),
            98 if faults && self.faults.foreign && self.foreign_at.is_none() => {
                self.foreign_at = Some(self.log.write_foreign());
            }
            99 if faults && self.faults.shrinking_isr => {
                self.has_too_few_replicas = self.rng.chance(40);
            }
            97..=99 if self.faults.deletions => self.delete_records(writer),
            _ => {}
        }
    }

    fn settled(&self) -> bool {
        self.writers.iter().all(|writer| {
            writer.failed.is_some()
                || (writer.machine.cursor() == Some(self.source_end())
                    && writer.machine.in_flight() == 0)
        })
    }

    fn failure_of(&self, writer: usize) -> Option<&AppendFailure> {
        self.writers[writer].failed.as_ref()
    }
}

/// Runs one schedule. Asserts that a writer fails only if the injected faults justify it.
fn run(seed: u64, faults: Faults) -> World {
    let mut world = World::new(seed, faults);
    let says = |world: &World, what: &str| {
        format!(
            "seed {seed}: {what}\n{faults:?}\nsource {:?}\nlog {:?}\nwriters {:?}",
            world.source, world.log, world.writers
        )
    };
    // A late filler can arrive between the last read of the log end and the filler that bumps the
    // producer epoch. The hole then gets too many fillers. This is detected, not prevented.
    let overfill_possible = faults.holes && faults.late;
    while faults.overlap && !world.has_overlapped && !world.settled() {
        world.step(false);
    }
    for step in 0..600 {
        let end_before = world.log.end();
        world.step(true);
        if world.log.end() > end_before {
            let difference = world.first_difference();
            world.differed |= difference.is_some();
            let is_misplaced =
                |offset| world.has_returned_in_overlap && world.is_unconfirmed(offset);
            assert!(
                difference.is_none_or(is_misplaced) || faults.foreign || overfill_possible,
                "{}",
                says(&world, &format!("wrong log after step {step}"))
            );
        }
    }
    world.has_too_few_replicas = false;
    for _ in 0..40_000 {
        if world.settled() {
            break;
        }
        world.step(false);
    }
    assert!(world.settled(), "{}", says(&world, "no end"));
    if world.has_returned_in_overlap && world.first_difference().is_some() {
        assert!(
            world.failure_of(0).is_some(),
            "{}",
            says(&world, "the writer went on behind a misplaced request")
        );
    }
    if let Some(poison) = world.poison {
        assert!(
            world.log.end() <= poison,
            "{}",
            says(&world, "log goes beyond a refused batch")
        );
    }
    // A final check by a new process, which finds what the running one could not see.
    while world
        .connections
        .iter()
        .any(|connection| !connection.requests.is_empty())
    {
        world.replicate();
        for at in 0..world.connections.len() {
            world.handle_request(at);
        }
    }
    world.log.high_watermark = world.log.end();
    for writer in 0..world.writers.len() {
        world.kill(writer);
    }
    for _ in 0..40_000 {
        if world.settled() {
            break;
        }
        world.step(false);
    }
    assert!(
        world.settled(),
        "{}",
        says(&world, "no end after the last look")
    );
    let difference = world.first_difference();
    for writer in 0..world.writers.len() {
        match world.failure_of(writer) {
            None => {
                assert_eq!(
                    difference,
                    None,
                    "{}",
                    says(&world, "a wrong log that nobody noticed")
                );
                assert_eq!(
                    world.log.end(),
                    world.source_end(),
                    "{}",
                    says(&world, "not everything arrived")
                );
            }
            Some(AppendFailure::Refused { offset, code: 87 }) => {
                let poison = world.poison.expect("only a poisoned batch is refused");
                let ends = world.batch_ends.iter().map(|(end, _)| *end);
                let first_offset = ends.filter(|end| *end <= poison).max().unwrap_or(0);
                assert!(
                    (first_offset..=poison).contains(offset) && world.log.end() >= first_offset,
                    "{}",
                    says(&world, "another batch was refused")
                );
            }
            Some(_) => {
                let legitimate = world.foreign_at.is_some()
                    || (world.has_returned_in_overlap && difference.is_some())
                    || (overfill_possible && (world.differed || difference.is_some()));
                assert!(legitimate, "{}", says(&world, "FAILED without a reason"));
            }
        }
    }
    if let Some(at) = world.foreign_at
        && world
            .log
            .contents()
            .any(|(_, content)| content == Content::Foreign)
    {
        assert!(
            world.writers.iter().all(|w| w.failed.is_some()),
            "{}",
            says(&world, "a foreign record unnoticed")
        );
        let displaced = world
            .log
            .batches
            .iter()
            .filter(|batch| batch.base > at)
            .count();
        assert!(
            displaced <= 5 * faults.writers,
            "{}",
            says(&world, "went on behind a foreign record")
        );
    }
    world
}

/// The numbers of schedules in which a writer failed, and in which fillers did not wait for
/// replication.
#[derive(Debug, Default)]
struct Counts {
    failed: u64,
    overlapped: u64,
}

/// Runs the schedules for one set of faults.
fn schedules(name: &str, faults: Faults) -> Counts {
    let first: u64 = std::env::var("TRUEMIRROR_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or(1);

    let mut counts = Counts::default();
    for seed in first..first + SCHEDULES_EACH {
        let world = run(seed, faults);
        counts.failed += u64::from(world.writers.iter().any(|writer| writer.failed.is_some()));
        counts.overlapped += u64::from(world.has_overlapped);
    }
    println!("{name}: {SCHEDULES_EACH} schedules from seed {first}, {counts:?}");
    counts
}

const BASE_FAULTS: Faults = Faults {
    holes: false,
    writers: 1,
    old_records: false,
    foreign: false,
    poison: false,
    late: true,
    late_after_election: true,
    returning_leaders: false,
    deletions: false,
    shrinking_isr: false,
    overlap: false,
};

/// A request of a dead connection never arrives after the writer has finished waiting for late
/// requests.
const NO_LATE_REQUESTS: Faults = Faults {
    late: false,
    late_after_election: false,
    ..BASE_FAULTS
};

#[test]
fn the_log_matches_the_source_with_one_writer() {
    schedules("one writer", BASE_FAULTS);
}

#[test]
fn the_log_matches_the_source_with_two_writers() {
    schedules(
        "two writers",
        Faults {
            writers: 2,
            ..BASE_FAULTS
        },
    );
}

#[test]
fn the_log_matches_the_source_with_three_writers() {
    schedules(
        "three writers",
        Faults {
            writers: 3,
            ..BASE_FAULTS
        },
    );
}

#[test]
fn the_log_never_advances_past_a_rejected_batch() {
    schedules(
        "a refused batch",
        Faults {
            poison: true,
            ..BASE_FAULTS
        },
    );
}

#[test]
fn two_writers_never_advance_past_a_rejected_batch() {
    schedules(
        "two writers and a refused batch",
        Faults {
            poison: true,
            writers: 2,
            ..BASE_FAULTS
        },
    );
}

#[test]
fn a_record_from_another_producer_fails_the_partition() {
    schedules(
        "a foreign writer",
        Faults {
            foreign: true,
            ..BASE_FAULTS
        },
    );
}

#[test]
fn the_log_matches_a_source_with_holes() {
    schedules(
        "holes",
        Faults {
            holes: true,
            ..NO_LATE_REQUESTS
        },
    );
}

#[test]
fn holes_are_filled_correctly_when_a_leader_is_reelected() {
    schedules(
        "holes and leaders that return",
        Faults {
            holes: true,
            returning_leaders: true,
            ..NO_LATE_REQUESTS
        },
    );
}

#[test]
fn holes_are_filled_correctly_with_too_few_in_sync_replicas() {
    for returning_leaders in [false, true] {
        schedules(
            "holes and too few replicas",
            Faults {
                holes: true,
                shrinking_isr: true,
                returning_leaders,
                ..NO_LATE_REQUESTS
            },
        );
    }
}

#[test]
fn the_log_matches_the_source_after_delete_records_and_reelections() {
    for holes in [false, true] {
        schedules(
            "deletions and leaders that return",
            Faults {
                holes,
                returning_leaders: true,
                deletions: true,
                ..NO_LATE_REQUESTS
            },
        );
    }
}

#[test]
fn late_requests_never_fill_more_offsets_than_a_hole_has_without_being_detected() {
    schedules(
        "holes and late requests",
        Faults {
            holes: true,
            late_after_election: false,
            ..BASE_FAULTS
        },
    );
}

#[test]
fn the_log_matches_the_source_when_the_producer_expires() {
    schedules(
        "old records",
        Faults {
            old_records: true,
            ..NO_LATE_REQUESTS
        },
    );
}

#[test]
fn holes_are_filled_correctly_when_the_producer_expires() {
    schedules(
        "old records and holes",
        Faults {
            old_records: true,
            holes: true,
            ..NO_LATE_REQUESTS
        },
    );
}
