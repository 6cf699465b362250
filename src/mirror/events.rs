//! The answers that a mirror waits for, and the part of the mirror that takes each answer. Must not ask a cluster.

use std::ops::Range;
use std::time::Duration;

use super::appender::{LaneKey, Produced};
use super::filling::Trimmed;
use super::markers::MarkerLane;
use super::partition::PartitionKey;
use super::reads::NoEnds;
use super::resting::RestingEnds;
use super::seat::Ended;
use super::source_leader::FetcherKey;
use super::{Mirror, transactions};
use crate::coordinator::{Unavailable, WriteResponse};
use crate::domain::append::{EndRead, FillResponse, PRODUCER_EXPIRATION, ProducerEntry};
use crate::domain::partition::{SourceEnds, Undecided};
use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::values::PartitionValue;
use crate::domain::types::{BrokerId, ProducerId};
use crate::kafka::connect::ConnectError;
use crate::kafka::connection::Connection;
use crate::verify::PartitionReport;
use crate::verify::alignment::Alignment;

/// The result of a future in `Mirror::asked`.
pub(super) enum Event {
    Fetched(Box<Ended>),
    Produced(Produced),
    Timed(LaneKey, Option<Duration>),
    Looked(LaneKey, i64),
    Connected {
        lane: LaneKey,
        connection: Result<Connection, ConnectError>,
    },
    ProducersRead(Vec<(PartitionKey, u64, Option<Option<ProducerEntry>>)>),
    EndsRead(Vec<(PartitionKey, u64, Option<EndRead>)>),
    Filled {
        lane: MarkerLane,
        answers: Vec<(PartitionKey, u64, FillResponse)>,
    },
    Watermarks {
        broker: BrokerId,
        answers: Vec<(PartitionKey, i64)>,
    },
    Aligned {
        pair: FetcherKey,
        key: PartitionKey,
        generation: u64,
        alignment: Alignment,
    },
    Located {
        key: PartitionKey,
        generation: u64,
        /// The offset that the source refused.
        offset: i64,
        ends: Option<(i64, i64)>,
    },
    /// Where both logs start. The source was asked last.
    StartsCompared {
        key: PartitionKey,
        generation: u64,
        destination_start: i64,
        source_start: Option<i64>,
    },
    RestingEnds(RestingEnds),
    Identified {
        key: PartitionKey,
        generation: u64,
        expected: i64,
        reason: String,
        producer_id: Option<ProducerId>,
    },
    Expiration(Option<Duration>),
    Saved(Vec<(PartitionKey, PartitionWrite, WriteResponse)>),
    StateRead(PartitionKey, Result<Option<PartitionValue>, Unavailable>),
    StopEnds(Vec<(PartitionKey, u64, Result<SourceEnds, NoEnds>)>),
    Probed {
        key: PartitionKey,
        generation: u64,
        offset: i64,
        end_offset: i64,
    },
    /// Where the logs of the destination start.
    Starts(Vec<((PartitionKey, u64), i64)>),
    Trimmed(Vec<Trimmed>),
    OpenTransactions(Vec<transactions::Answer>),
    Undecided {
        key: PartitionKey,
        generation: u64,
        found: Option<Undecided>,
    },
    /// `report` is missing if the comparison panicked.
    Verified {
        key: PartitionKey,
        generation: u64,
        offsets: Range<i64>,
        report: Option<PartitionReport>,
    },
}

impl Mirror {
    pub(super) fn hear(&mut self, event: Event) {
        match event {
            Event::Fetched(ended) => self.fetched(*ended),
            Event::Produced(produced) => self.produced(produced),
            Event::Timed(lane, took) => self.timed(lane, took),
            Event::Looked(lane, others_end) => self.looked(lane, others_end),
            Event::Connected { lane, connection } => self.connected(lane, connection),
            Event::ProducersRead(answers) => {
                for (key, generation, entry) in answers {
                    self.tell(key, generation, |machine| match entry {
                        Some(entry) => machine.producer_read(entry),
                        None => machine.read_failed(),
                    });
                }
            }
            Event::EndsRead(answers) => {
                for (key, generation, end) in answers {
                    // A deposed leader may not know its successor. Its answer is ignored, because control batches go to the successor,
                    // whose log may differ.
                    let leader = self.partitions.get(&key).and_then(|one| one.leader);
                    let end = end.filter(|end| {
                        leader.is_some_and(|(_, leader_epoch)| leader_epoch == end.leader_epoch)
                    });
                    if let (Some(end), Some(partition)) = (end, self.partitions.get_mut(&key)) {
                        partition.logs.destination_high_watermark = Some(end.high_watermark);
                        self.go_on(key);
                    }
                    self.tell(key, generation, |machine| match end {
                        Some(end) => machine.end_read(end),
                        None => machine.read_failed(),
                    });
                }
            }
            Event::Filled { lane, answers } => {
                self.markers.answered(lane);
                for (key, generation, answer) in answers {
                    self.tell(key, generation, |machine| machine.filled(answer));
                }
            }
            Event::Watermarks { broker, answers } => {
                self.asking_watermarks.remove(&broker);
                let keys: Vec<_> = answers.iter().map(|(key, _)| *key).collect();
                for (key, high_watermark) in answers {
                    if let Some(partition) = self.partitions.get_mut(&key) {
                        partition.logs.destination_high_watermark = Some(high_watermark);
                        self.go_on(key);
                    }
                }
                self.trim(&keys);
            }
            Event::Aligned {
                pair,
                key,
                generation,
                alignment,
            } => self.aligned(pair, key, generation, alignment),
            Event::Located {
                key,
                generation,
                offset,
                ends,
            } => self.located(key, generation, offset, ends),
            Event::StartsCompared {
                key,
                generation,
                destination_start,
                source_start,
            } => self.compare_starts(key, generation, destination_start, source_start),
            Event::RestingEnds(ends) => self.resting_ends_read(ends),
            Event::Identified {
                key,
                generation,
                expected,
                reason,
                producer_id,
            } => {
                self.identified(key, generation, expected, reason, producer_id);
            }
            Event::Saved(answers) => {
                for (key, write, answer) in answers {
                    self.saved(key, write, answer);
                }
            }
            Event::StateRead(key, found) => self.state_read(key, found),
            Event::StopEnds(answers) => {
                if answers.iter().any(|(_, _, ends)| ends.is_ok()) {
                    self.parts.source_contact.answered();
                }
                for (key, generation, ends) in answers {
                    self.stop_target(key, generation, ends);
                }
            }
            Event::Probed {
                key,
                generation,
                offset,
                end_offset,
            } => self.probed(key, generation, offset, end_offset),
            Event::Undecided {
                key,
                generation,
                found,
            } => self.undecided_read(key, generation, found),
            Event::Verified {
                key,
                generation,
                offsets,
                report,
            } => self.verified(key, generation, offsets, report),
            Event::OpenTransactions(answers) => {
                for answer in answers {
                    self.open_transaction(answer);
                }
            }
            Event::Starts(answers) => {
                for ((key, generation), start) in answers {
                    self.take_start(key, generation, start);
                }
            }
            Event::Trimmed(answers) => {
                for answer in answers {
                    self.trimmed(answer);
                }
            }
            Event::Expiration(found) => {
                if self.expiration.is_none() {
                    self.expiration = Some(found.unwrap_or(PRODUCER_EXPIRATION));
                    self.look_at_states();
                }
            }
        }
    }
}
