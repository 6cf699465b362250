//! The source and destination clusters for the schedules. Each has two brokers and the topic `t`
//! with up to three partitions. Log faults hit partition 0; the other partitions are its
//! *neighbours*.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::sleep;
use truemirror_domain::side::Side;
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId, TopicId};
use truemirror_host::random::random;
use truemirror_host::simulated::connect;
use truemirror_kafka::network::connect::{Address, BoxStream, Closing, Connect, ConnectError};
use truemirror_mirror::example::{DESTINATION_TOPIC_ID, SOURCE_TOPIC_ID};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

use crate::kafka::log::Log;
use crate::kafka::{Configs, Kafka, State};

pub(super) const BROKERS: [i32; 2] = [1, 2];

/// The wall clock time at which the simulated clusters start.
const TIME: i64 = 1_700_000_000_000;

pub(super) fn cluster(side: Side, neighbours: usize) -> Kafka {
    let (kafka, id) = match side {
        Side::Source => (Kafka::new("source", 9_092, 2), SOURCE_TOPIC_ID),
        Side::Destination => (Kafka::new("destination", 9_093, 2), DESTINATION_TOPIC_ID),
    };

    kafka.change(|state| {
        state.create_topic("t", 1 + neighbours, Configs::new());
        state.topics.get_mut("t").unwrap().id = id;
        state.clock_behind_ms = state.now_ms() - TIME;
        state.short_fetches = 25;
        // Only the destination loses unreplicated records in an election. If the source lost
        // records, the logs would diverge.
        state.loses_unreplicated = side == Side::Destination;
    });
    kafka.delay_followers();
    kafka
}

impl Kafka {
    pub(super) fn topic_id(&self) -> TopicId {
        self.state().topics["t"].id
    }

    /// Stops all brokers. None comes back until `revive` is called.
    pub(super) fn die(&self) {
        self.change(|state| BROKERS.map(|id| state.stop_broker(id)));
    }

    pub(super) fn revive(&self) {
        self.change(State::start_brokers);
    }

    pub(super) fn elect(&self) {
        self.change(State::elect_others);
    }
}

impl State {
    pub(super) fn log(&self) -> &Log {
        &self.topics["t"].partitions[0].log
    }

    pub(super) fn log_mut(&mut self) -> &mut Log {
        &mut self.partition("t", 0).unwrap().log
    }

    pub(super) fn neighbours(&self) -> impl Iterator<Item = &Log> {
        self.topics["t"].partitions[1..]
            .iter()
            .map(|partition| &partition.log)
    }
}

impl Log {
    /// Appends one batch that spans the next `count` offsets, with a record at each one that
    /// `is_there` selects.
    pub(super) fn write(
        &mut self,
        count: i64,
        is_there: impl Fn(i64) -> bool,
        producer: Option<ProducerId>,
    ) {
        let record = |offset| {
            let number = random::<u32>();
            Record {
                offset,
                timestamp: TIME + self.end() + offset,
                key: (!number.is_multiple_of(3)).then(|| format!("k{number}").into()),
                value: Some(format!("value {number}").into()),
                headers: Vec::new(),
            }
        };

        let records: Vec<_> = (0..count)
            .filter(|delta| is_there(*delta))
            .map(record)
            .collect();

        let mut options = BatchOptions::plain(Codec::None);
        options.last_offset_delta = Some(i32::try_from(count - 1).unwrap());
        if let Some(producer_id) = producer {
            options.flags = BatchHeader::TRANSACTIONAL;
            options.base_sequence = 0;
            options.producer_id = producer_id;
            options.producer_epoch = ProducerEpoch(0);
        }

        self.append(&encode_batch(&records, 0, &options).unwrap());
    }

    /// The producers with an open transaction.
    pub(super) fn open(&self) -> Vec<ProducerId> {
        self.producers()
            .iter()
            .filter_map(|(id, known)| known.open_from.map(|_| *id))
            .collect()
    }

    pub(super) fn decide(&mut self, producer: ProducerId, commits: bool) {
        self.end_transaction(producer, ProducerEpoch(0), commits, TIME)
            .unwrap();
    }
}

/// A network in which connecting to a dead broker fails as if its name did not resolve. So when
/// mirroring is stopped, truemirror never learns from a rejected connection that the source is
/// down. The end-to-end simulations in `journey` cover that case.
#[derive(Debug)]
pub(super) struct Network;

impl Connect for Network {
    fn connect<'a>(
        &'a self,
        address: &'a Address,
        _: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        async move {
            sleep(Duration::from_millis(1)).await;
            let host = Arc::clone(&address.host);
            let stream: BoxStream =
                Box::new(connect(address.port).map_err(|_| ConnectError::NoAddress { host })?);
            Ok(stream)
        }
        .boxed()
    }
}
