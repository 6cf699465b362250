//! Shows why mirroring a transaction waits for replication twice: before its records, and before
//! the filler that takes the offset of its marker. The tests search all event orders for a writer
//! that skips one wait or both, so that its requests overlap with replication. They do not use the
//! append machine.
//!
//! This writer knows more than a real one can: when it sends a request, it knows the leader's epoch
//! and log end offset, and whether its last request was handled. So no extra read or timeout could
//! protect a real writer from a sequence of events that this search finds.

use std::collections::{HashSet, VecDeque};

use super::NOW;
use super::log::{Content, Log};
use crate::append::{Response, Send, Span};
use crate::types::{ProducerEpoch, Sequence};

/// The source has four transactions, each with a record and a marker.
const SOURCE_END: i64 = 8;

fn source_at(offset: i64) -> Content {
    match offset % 2 {
        0 => Content::Record(offset),
        _ => Content::Filler,
    }
}

/// Which requests wait until the log before them is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Waiting {
    /// Batches and fillers both wait, as they normally do in the real writer, `AppendMachine`.
    Both,
    OnlyBatches,
    OnlyFillers,
    Neither,
}

impl Waiting {
    const OVERLAPS: [Self; 3] = [Self::OnlyBatches, Self::OnlyFillers, Self::Neither];

    fn includes(self, content: Content) -> bool {
        match self {
            Self::Both => true,
            Self::OnlyBatches => content != Content::Filler,
            Self::OnlyFillers => content == Content::Filler,
            Self::Neither => false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Fault {
    /// An appended control record gets REQUEST_TIMED_OUT or NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    /// perhaps after later batches.
    ErrorAfterAppend,
    /// For some time the leader rejects control records, and accepts batches with acks=1.
    TooFewReplicas,
    /// Another broker leads. A request to the deposed leader never reaches its log.
    Election,
    /// The leader is deposed, loses its tail and leads again. Its connections stay open.
    ReturningLeader,
    /// The process or its connection dies. Its request is lost, or arrives while the restarted
    /// writer waits for the log end to stop moving.
    Kill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Sent(Content),
    Handled,
    Lost,
    ReplicatedTo(i64),
    ReplicasReturn,
    Resumed,
    /// After the fault, the leader's log ends at this offset.
    Fault(Fault, i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Request {
    content: Content,
    epoch: ProducerEpoch,
    /// Ignored for a control record, which has no sequence number.
    sequence: Sequence,
}

impl Request {
    /// The request that continues `log`.
    fn continuing(log: &Log) -> Self {
        let entry = log.producer_entry();
        let last_sequence = entry.and_then(|entry| entry.last_sequence);
        Self {
            content: source_at(log.end()),
            epoch: entry.map_or(ProducerEpoch(0), |entry| entry.epoch),
            sequence: last_sequence.map_or(Sequence(0), |last| last.plus(1)),
        }
    }

    /// True if the leader appends the request.
    fn append_to(self, log: &mut Log) -> bool {
        let Content::Record(offset) = self.content else {
            return log.write_filler(self.epoch, NOW);
        };

        let span = Span {
            first_offset: offset,
            end_offset: offset + 1,
            max_timestamp: NOW,
            size_bytes: 100,
            batches: 1,
        };
        let send = Send {
            producer_epoch: self.epoch,
            base_sequence: self.sequence,
            acks_all: false,
        };
        matches!(
            log.produce(span, send),
            Response::Appended {
                repeated: false,
                ..
            }
        )
    }
}

/// A log with the first transaction, which is replicated. So every leader knows the producer.
fn initial_log() -> Log {
    let mut log = Log::default();
    while log.end() < 2 {
        assert!(Request::continuing(&log).append_to(&mut log));
    }
    log.high_watermark = log.end();
    log
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    waiting: Waiting,
    log: Log,
    has_too_few_replicas: bool,
    /// The request that the leader has not handled yet. No other one is sent meanwhile.
    undecided: Option<Request>,
    /// After an error, the writer sends nothing until it has reread the state of the log.
    must_resume: bool,
    faults_left: Vec<Fault>,
}

impl World {
    fn possible_events(&self) -> Vec<Event> {
        let log = &self.log;
        let is_replicated = log.high_watermark == log.end();
        let next = source_at(log.end());
        let may_send = log.end() < SOURCE_END && (is_replicated || !self.waiting.includes(next));

        let mut events = match (self.undecided, self.must_resume) {
            (Some(_), true) => vec![Event::Handled, Event::Lost],
            (Some(_), false) => vec![Event::Handled],
            (None, true) if is_replicated => vec![Event::Resumed],
            (None, false) if may_send => vec![Event::Sent(next)],
            (None, _) => Vec::new(),
        };

        if self.has_too_few_replicas {
            events.push(Event::ReplicasReturn);
        } else {
            events.extend(log.unreplicated_ends().into_iter().map(Event::ReplicatedTo));
        }

        for fault in &self.faults_left {
            let ends = match fault {
                Fault::Election | Fault::ReturningLeader => log.ends_after_election(),
                Fault::ErrorAfterAppend | Fault::TooFewReplicas | Fault::Kill => vec![log.end()],
            };
            events.extend(ends.into_iter().map(|end| Event::Fault(*fault, end)));
        }
        events
    }

    fn after(mut self, event: Event) -> Self {
        match event {
            Event::Sent(_) => self.undecided = Some(Request::continuing(&self.log)),
            Event::Handled => {
                let request = self.undecided.take().unwrap();
                let lacks_replicas =
                    self.has_too_few_replicas && request.content == Content::Filler;
                self.must_resume |= lacks_replicas || !request.append_to(&mut self.log);
            }
            Event::Lost => self.undecided = None,
            Event::ReplicatedTo(end) => self.log.high_watermark = end,
            Event::ReplicasReturn => self.has_too_few_replicas = false,
            Event::Resumed => self.must_resume = false,
            Event::Fault(fault, end) => self.inject(fault, end),
        }
        self
    }

    fn inject(&mut self, fault: Fault, log_end: i64) {
        self.faults_left.retain(|left| *left != fault);
        match fault {
            Fault::TooFewReplicas => self.has_too_few_replicas = true,
            Fault::ErrorAfterAppend | Fault::Kill => self.must_resume = true,
            Fault::Election | Fault::ReturningLeader => {
                self.log.elect(log_end);
                self.undecided.take_if(|_| fault == Fault::Election);
                self.must_resume = true;
            }
        }
    }
}

/// Returns the shortest sequence of events after which the log differs from the source. No client
/// can truncate a log, so such damage is permanent, and can at best be detected. Each of the
/// `faults` happens at most once.
fn shortest_damage(waiting: Waiting, faults: &[Fault]) -> Option<Vec<Event>> {
    let first = World {
        waiting,
        log: initial_log(),
        has_too_few_replicas: false,
        undecided: None,
        must_resume: false,
        faults_left: faults.to_vec(),
    };

    let mut seen = HashSet::new();
    let mut queue = VecDeque::from([(first, Vec::new())]);
    while let Some((world, history)) = queue.pop_front() {
        let differs = |(offset, content)| content != source_at(offset);
        if world.log.contents().any(differs) {
            return Some(history);
        }

        let events = world.possible_events();
        let is_complete = world.log.high_watermark == SOURCE_END;
        assert!(
            is_complete || !events.is_empty(),
            "stands still: {history:?}"
        );
        for event in events {
            let next = world.clone().after(event);
            if seen.insert(next.clone()) {
                queue.push_back((next, [&history[..], &[event]].concat()));
            }
        }
    }
    None
}

const ALL_BUT_A_RETURNING_LEADER: [Fault; 4] = [
    Fault::ErrorAfterAppend,
    Fault::TooFewReplicas,
    Fault::Election,
    Fault::Kill,
];

#[test]
fn waiting_for_replication_keeps_the_log_identical_under_all_faults() {
    let faults = [&ALL_BUT_A_RETURNING_LEADER[..], &[Fault::ReturningLeader]].concat();
    assert_eq!(shortest_damage(Waiting::Both, &faults), None);
}

#[test]
fn skipping_the_replication_wait_is_safe_unless_a_leader_is_reelected() {
    for waiting in Waiting::OVERLAPS {
        let damage = shortest_damage(waiting, &ALL_BUT_A_RETURNING_LEADER);
        assert_eq!(damage, None, "{waiting:?}");
    }
}

#[test]
fn a_control_batch_sent_before_replication_can_take_the_offset_of_a_lost_record() {
    let history = [
        Event::Sent(Content::Record(2)),
        Event::Handled,
        Event::Sent(Content::Filler),
        Event::Fault(Fault::ReturningLeader, 2),
        Event::Handled,
    ];
    for waiting in [Waiting::OnlyBatches, Waiting::Neither] {
        let damage = shortest_damage(waiting, &[Fault::ReturningLeader]);
        assert_eq!(damage.unwrap(), history, "{waiting:?}");
    }
}

#[test]
fn a_batch_sent_before_replication_can_take_the_offset_of_a_lost_control_batch() {
    let history = [
        Event::Sent(Content::Record(2)),
        Event::Handled,
        Event::ReplicatedTo(3),
        Event::Sent(Content::Filler),
        Event::Handled,
        Event::Sent(Content::Record(4)),
        Event::Fault(Fault::ReturningLeader, 3),
        Event::Handled,
    ];
    let damage = shortest_damage(Waiting::OnlyFillers, &[Fault::ReturningLeader]);
    assert_eq!(damage.unwrap(), history);
}

/// Each request with a low epoch and sequence that `log` would accept next, and the resulting log.
fn continuations(log: &Log) -> Vec<(Request, Log)> {
    let mut continuations = Vec::new();
    for epoch in (0..4).map(ProducerEpoch) {
        for sequence in (0..4).map(Sequence) {
            let request = Request {
                content: source_at(log.end()),
                epoch,
                sequence,
            };
            let mut longer = log.clone();
            if request.append_to(&mut longer) {
                continuations.push((request, longer));
            }
        }
    }
    continuations
}

/// The leader accepts the request that follows a lost one, whatever epochs and sequences the two
/// have. So a writer that raises its epoch with each request is not safe either.
#[test]
fn no_epoch_or_sequence_makes_the_leader_reject_the_request_after_a_truncated_one() {
    let after_filler = initial_log();
    let mut after_batch = initial_log();
    assert!(Request::continuing(&after_batch).append_to(&mut after_batch));

    for log in [after_filler, after_batch] {
        let mut tried = 0;
        for (lost, longer) in continuations(&log) {
            for (late, _) in continuations(&longer) {
                let mut cut = longer.clone();
                cut.elect(log.end());
                assert!(late.append_to(&mut cut), "{late:?} behind {lost:?}");
                tried += 1;
            }
        }
        assert!(tried > 0);
    }
}
